//! Tests of share partitions that need control of the broker: its files, settings and metrics.
//! `group_protocol.rs` has the scenarios with other projects' clients.

use std::io::Read;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic,
};
use kafka_protocol::messages::{
    GroupId, ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest, TopicName,
};
use kafka_protocol::records::RecordBatchDecoder;
use ottla_integration::metrics::{Page, sum};
use ottla_integration::raw::{RawClient, batch};
use ottla_integration::{OttlaOptions, OttlaProcess, wait_for};
use ottla_wire::base::TopicId;

use crate::cluster_faults::command_output;

const PATIENCE: Duration = Duration::from_secs(60);

/// A broker with the topic `t`, which the group `g` reads from an hour ago on.
fn start(options: OttlaOptions) -> OttlaProcess {
    let options = options.set("offsets.topic.num.partitions", 1);
    let broker = options.set("share.coordinator.state.topic.num.partitions", 1).start();
    assert_eq!(RawClient::connect(broker.port()).unwrap().create_topic("t", 1).unwrap(), 0);
    configure(&broker, "--group g", "share.auto.offset.reset=by_duration:PT1H");
    configure(&broker, "--group g", "share.record.lock.duration.ms=7200000");
    broker
}

fn configure(broker: &OttlaProcess, entity: &str, setting: &str) {
    let command = format!("configs --alter {entity} --add-config {setting}");
    let output = command_output(&command, &broker.bootstrap());
    assert!(output.contains("Completed"), "{output}");
}

fn produce(broker: &OttlaProcess, count: usize) {
    let mut client = RawClient::connect(broker.port()).unwrap();
    client.send_batch("t", 0, -1, batch(None, &vec![Bytes::from(vec![0; 1_000]); count])).unwrap();
    client.produced().unwrap();
}

struct Member {
    client: RawClient,
    id: &'static str,
    topic_id: TopicId,
    epoch: i32,
    max_records: i32,
}

impl Member {
    fn join(broker: &OttlaProcess, id: &'static str) -> Self {
        let mut client = RawClient::connect(broker.port()).unwrap();
        let find = kafka_protocol::messages::FindCoordinatorRequest::default().with_key("g".into());
        let heartbeat = ShareGroupHeartbeatRequest::default()
            .with_group_id(GroupId("g".into()))
            .with_member_id(id.into())
            .with_subscribed_topic_names(Some(vec![TopicName("t".into())]));
        let topic_id = wait_for("an assignment", PATIENCE, || {
            client.call(2, &find).unwrap();
            Some(client.call(1, &heartbeat).unwrap().assignment?.topic_partitions.first()?.topic_id)
        });
        Self { client, id, topic_id, epoch: 0, max_records: 500 }
    }

    fn fetch(&mut self, acknowledgement_batches: Vec<AcknowledgementBatch>) -> ShareFetchResponse {
        let partition =
            FetchPartition::default().with_acknowledgement_batches(acknowledgement_batches);
        let topic = FetchTopic::default().with_topic_id(self.topic_id);
        let request = ShareFetchRequest::default()
            .with_group_id(Some(GroupId("g".into())))
            .with_member_id(Some(self.id.into()))
            .with_share_session_epoch(self.epoch)
            .with_max_wait_ms(50)
            .with_max_records(self.max_records)
            .with_share_acquire_mode(1)
            .with_topics(vec![topic.with_partitions(vec![partition])]);
        self.epoch += 1;
        self.client.call(2, &request).unwrap()
    }

    /// The first offset, last offset and delivery count of each range in the next delivery.
    fn acquire(&mut self) -> Vec<(i64, i64, i16)> {
        let ranges = wait_for("records", PATIENCE, || {
            let partition = self.fetch(Vec::new()).responses.pop()?.partitions.pop()?;
            Some(partition.acquired_records).filter(|it| !it.is_empty())
        });
        ranges.iter().map(|it| (it.first_offset, it.last_offset, it.delivery_count)).collect()
    }

    fn accept(&mut self, first_offset: i64, last_offset: i64) {
        let batch = AcknowledgementBatch::default()
            .with_first_offset(first_offset)
            .with_last_offset(last_offset)
            .with_acknowledge_types(vec![1]);
        assert_eq!(self.fetch(vec![batch]).responses[0].partitions[0].acknowledge_error_code, 0);
    }
}

#[test]
fn records_that_replace_a_lost_tail_are_delivered() {
    let mut broker = start(OttlaOptions::default().set("ottla.metrics.listener", "127.0.0.1:0"));
    let segment = broker.data_dir().join("t-0/00000000000000000000.log");
    produce(&broker, 3);
    let kept = std::fs::metadata(&segment).unwrap().len();
    produce(&broker, 3);
    let mut member = Member::join(&broker, "one");
    assert_eq!(member.acquire(), [(0, 5, 1)]);
    member.accept(1, 5);
    broker.kill();
    broker.lose_checkpoints();
    std::fs::File::options().write(true).open(segment).unwrap().set_len(kept).unwrap();
    broker.start_again();
    produce(&broker, 5);
    let depth = r#"ottla_queue_depth{group="g",topic="t"}"#;
    assert_eq!(wait_for("the depth", PATIENCE, || sum(&Page::scrape(&mut broker), depth)), 6.0);
    assert_eq!(Member::join(&broker, "one").acquire(), [(0, 0, 1), (3, 7, 1)]);
}

#[test]
fn locks_outlast_the_idle_timeout_but_not_a_disconnect() {
    let broker = start(OttlaOptions::default().set("connections.max.idle.ms", 3_000));
    produce(&broker, 2);
    let mut member = Member::join(&broker, "one");
    assert_eq!(member.acquire(), [(0, 1, 1)]);
    let mut idle = RawClient::connect(broker.port()).unwrap().into_stream();
    assert_eq!(idle.read(&mut [0]).unwrap(), 0);
    member.accept(0, 0);
    drop(member);
    assert_eq!(Member::join(&broker, "two").acquire(), [(1, 1, 2)]);
}

#[test]
fn a_member_over_its_quota_acquires_nothing() {
    let broker = start(OttlaOptions::default());
    configure(&broker, "--client raw", "consumer_byte_rate=1");
    produce(&broker, 2);
    produce(&broker, 2);
    let (mut one, mut two) = (Member::join(&broker, "one"), Member::join(&broker, "two"));
    assert_eq!(one.acquire(), [(0, 1, 1)]);
    let response = two.fetch(Vec::new());
    assert!(response.throttle_time_ms > 0);
    assert!(response.responses[0].partitions[0].acquired_records.is_empty());
}

#[test]
fn a_fetch_without_room_fixes_the_start_of_a_new_group() {
    let mut broker = start(OttlaOptions::default().set("ottla.metrics.listener", "127.0.0.1:0"));
    produce(&broker, 2);
    let mut member = Member { max_records: 0, ..Member::join(&broker, "one") };
    wait_for("a start offset", PATIENCE, || {
        member.fetch(Vec::new());
        sum(&Page::scrape(&mut broker), "ottla_queue_depth").filter(|depth| *depth == 2.0)
    });
}

#[test]
fn a_few_records_of_a_batch_travel_without_the_rest() {
    let broker = start(OttlaOptions::default());
    produce(&broker, 8);
    let mut member = Member { max_records: 2, ..Member::join(&broker, "one") };
    assert_eq!(member.acquire(), [(0, 1, 1)]);
    let mut bytes = wait_for("records", PATIENCE, || {
        member.fetch(Vec::new()).responses.pop()?.partitions.pop()?.records
    });
    let records = RecordBatchDecoder::decode(&mut bytes).unwrap().records;
    assert_eq!(records.iter().map(|it| it.offset).collect::<Vec<_>>(), [2, 3]);
}

#[test]
fn a_stop_of_the_broker_costs_no_delivery() {
    let mut broker = start(OttlaOptions::default());
    produce(&broker, 1);
    let mut member = Member::join(&broker, "one");
    assert_eq!(member.acquire(), [(0, 0, 1)]);
    broker.restart();
    assert_eq!(Member::join(&broker, "two").acquire(), [(0, 0, 1)]);
}

#[test]
fn a_large_batch_is_cut_to_the_quota() {
    let broker = start(OttlaOptions::default());
    configure(&broker, "--client raw", "consumer_byte_rate=2000");
    produce(&broker, 200);
    let acquired = Member::join(&broker, "one").acquire();
    assert!(matches!(acquired[..], [(0, 0..20, 1)]), "{acquired:?}");
}
