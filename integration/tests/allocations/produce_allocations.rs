//! Tests that serving a single-partition produce request allocates only once, for the response.

use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use kafka_protocol::messages::ProduceRequest;
use kafka_protocol::messages::produce_request::{PartitionProduceData, TopicProduceData};
use kafka_protocol::protocol::{Encodable, StrBytes};
use ottla_log::storage::{
    AppendContext, AppendOrigin, DirHealth, LogConfig, LogEnv, LogState, OpenLog, PartitionLog,
    PartitionLogRules, RealDisk, RecoveryProgress,
};
use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicPartition};
use ottla_wire::codec::produce::{SingleProduced, decode_single, encode_single};
use ottla_wire::record::{BatchBuilder, Compression};

use super::CALLS;

const VERSION: i16 = 12;

fn request() -> Bytes {
    let mut builder = BatchBuilder::new();
    for _ in 0..20 {
        builder.push(1_000, None, Some(&[7; 500]), &[]);
    }
    let batch = builder.build(Offset(0), LeaderEpoch::NONE, Compression::None);
    let partition = PartitionProduceData::default().with_records(Some(batch));
    let topic = TopicProduceData::default()
        .with_name(StrBytes::from_static_str("orders").into())
        .with_partition_data(vec![partition]);
    let request = ProduceRequest::default().with_acks(1).with_topic_data(vec![topic]);
    let mut body = BytesMut::new();
    request.encode(&mut body, VERSION).expect("the request encodes");
    // Use an already shared buffer, like those that real frames are sliced from.
    Bytes::from_owner(body.freeze())
}

fn serve(log: &mut PartitionLog, body: &Bytes) {
    let single = decode_single(body, VERSION).expect("it is for one partition");
    let context = AppendContext::new(LeaderEpoch(0), AppendOrigin::Client);
    let info = log.append_as_leader(Tick::at(1_000), single.records, context).expect("appended");
    let produced = SingleProduced {
        partition: single.partition,
        base_offset: info.first_offset.0,
        log_append_time: info.log_append_time,
        log_start: info.log_start.0,
    };
    assert!(!encode_single(1, VERSION, &single.topic, &produced).is_empty());
}

#[test]
fn a_warm_produce_path_allocates_its_answer_only() {
    let dir = tempfile::tempdir().expect("a directory");
    let open = OpenLog {
        env: LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(dir.path()) },
        dir: &dir.path().join("orders-0"),
        partition: TopicPartition::new("orders", 0),
        config: Arc::new(LogConfig::default()),
        state: LogState::default(),
        now: Tick::at(1_000),
        progress: &RecoveryProgress::default(),
    };
    let rules =
        PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 86_400_000 };
    let mut log = PartitionLog::open(&open, rules).expect("opens").0;
    let body = request();
    for _ in 0..100 {
        serve(&mut log, &body);
    }
    let before = CALLS.get();
    for _ in 0..1_000 {
        serve(&mut log, &body);
    }
    let calls = CALLS.get() - before;
    // One allocation per request, plus a few for the occasional index entry.
    assert!(calls <= 1_000 + 150, "{calls} allocations for 1,000 requests");
}
