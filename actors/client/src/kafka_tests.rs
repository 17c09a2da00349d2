//! Tests against a mock of what Kafka does and Ottla does not: quotas, and old API versions.

use std::collections::BTreeMap;
use std::time::Duration;

use kafka_protocol::messages::fetch_response::{FetchableTopicResponse, PartitionData};
use kafka_protocol::messages::offset_fetch_response::{
    OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use kafka_protocol::messages::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use kafka_protocol::messages::*;
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::BatchBuilder;

use crate::mock_broker::{MockBroker, metadata};
use crate::{
    Admin, ClientError, Compression, Connection, Consumer, ConsumerConfig, MembershipConfig,
    NewRecord, Offset, Producer, ProducerConfig, TopicPartition,
};

/// A throttle time that is longer than the request timeout.
const THROTTLE_MS: i32 = 45_000;
const THROTTLE: Duration = Duration::from_millis(THROTTLE_MS as u64);
const TIMEOUT: Duration = Duration::from_secs(30);

fn topic() -> TopicName {
    StrBytes::from_static_str("t").into()
}

async fn connect(broker: &MockBroker) -> Connection {
    Connection::connect(&*broker.config().transport, "mock", 1, "test", TIMEOUT).await.unwrap()
}

fn throttled_heartbeats() -> MockBroker {
    MockBroker::new().serve(4, |_: HeartbeatRequest| {
        HeartbeatResponse::default().with_throttle_time_ms(THROTTLE_MS)
    })
}

#[actix::test]
async fn a_connection_pauses_for_the_throttle_time_unless_the_broker_delays_responses() {
    tokio::time::pause();
    for (version, pauses) in [(4, true), (1, false)] {
        let broker = throttled_heartbeats();
        let connection = connect(&broker).await;
        for _ in 0..2 {
            connection.call(version, &HeartbeatRequest::default(), TIMEOUT).await.unwrap();
        }
        let received = broker.received(ApiKey::Heartbeat);
        assert_eq!(received[1] - received[0] >= THROTTLE, pauses, "version {version}");
    }
}

#[actix::test]
async fn requests_in_flight_do_not_time_out_while_the_connection_is_muted() {
    tokio::time::pause();
    let connection = connect(&throttled_heartbeats().mute_after(ApiKey::Heartbeat, THROTTLE)).await;
    let request = HeartbeatRequest::default();
    let calls = (0..3).map(|_| connection.call(4, &request, TIMEOUT));
    futures_util::future::try_join_all(calls).await.unwrap();
}

#[actix::test]
async fn a_request_times_out_if_the_broker_stays_silent_after_the_throttle_time() {
    tokio::time::pause();
    let broker = throttled_heartbeats().mute_after(ApiKey::Heartbeat, THROTTLE + 2 * TIMEOUT);
    let (connection, request) = (connect(&broker).await, HeartbeatRequest::default());
    connection.call(4, &request, TIMEOUT).await.unwrap();
    assert_eq!(connection.call(4, &request, TIMEOUT).await, Err(ClientError::TimedOut));
}

#[actix::test]
async fn a_producer_over_its_quota_sends_each_batch_once() {
    tokio::time::pause();
    let produced = |_: ProduceRequest| {
        let topic = TopicProduceResponse::default()
            .with_name(topic())
            .with_partition_responses(vec![PartitionProduceResponse::default()]);
        ProduceResponse::default().with_responses(vec![topic]).with_throttle_time_ms(THROTTLE_MS)
    };
    let broker = MockBroker::new().serve(9, produced).mute_after(ApiKey::Produce, THROTTLE);
    let mut config = ProducerConfig { client: broker.config(), ..ProducerConfig::new("mock:1") };
    config.batching.idempotent = false;
    config.batching.linger_ms = 0;
    let producer = Producer::start(config).unwrap();
    for _ in 0..2 {
        producer.send(NewRecord::new("t", "v")).await.unwrap().await.unwrap();
    }
    assert_eq!(broker.received(ApiKey::Produce).len(), 2);
    assert_eq!(broker.received(ApiKey::ApiVersions).len(), 1, "the connection stayed open");
}

#[actix::test]
async fn options_that_version_0_cannot_express_are_refused() {
    let broker = MockBroker::new()
        .serve(0, |_: ElectLeadersRequest| ElectLeadersResponse::default())
        .serve(0, |_: AlterPartitionReassignmentsRequest| Default::default());
    let admin = Admin::start(broker.config()).unwrap();
    let targets = BTreeMap::from([(TopicPartition::new("t", 0), Some(vec![1]))]);
    for refused in [admin.elect_leaders(None, true).await, admin.reassign(&targets, true).await] {
        assert!(matches!(refused, Err(ClientError::Unsupported { .. })), "{refused:?}");
    }
    assert_eq!(broker.received(ApiKey::ElectLeaders), []);
    assert_eq!(broker.received(ApiKey::AlterPartitionReassignments), []);
    assert_eq!(admin.elect_leaders(None, false).await, Ok(Vec::new()));
    assert_eq!(admin.reassign(&targets, false).await, Ok(Vec::new()));
}

#[actix::test]
async fn a_consumer_does_not_validate_its_position_at_kafka_2_2() {
    let committed = |_: OffsetFetchRequest| {
        let partition = OffsetFetchResponsePartition::default()
            .with_committed_offset(5)
            .with_committed_leader_epoch(1);
        let topic =
            OffsetFetchResponseTopic::default().with_name(topic()).with_partitions(vec![partition]);
        OffsetFetchResponse::default().with_topics(vec![topic])
    };
    let fetched = |request: FetchRequest| {
        let mut batch = BatchBuilder::new();
        batch.push(0, None, Some(b"v"), &[]);
        let from = Offset(request.topics.first().map_or(0, |it| it.partitions[0].fetch_offset));
        let records = batch.build(from, LeaderEpoch(3), Compression::None);
        let data = PartitionData::default().with_high_watermark(99).with_records(Some(records));
        let topic = FetchableTopicResponse::default().with_topic(topic());
        FetchResponse::default().with_responses(vec![topic.with_partitions(vec![data])])
    };
    let broker = MockBroker::new()
        .serve(7, |_: MetadataRequest| metadata(3))
        .serve(3, |_: FindCoordinatorRequest| {
            FindCoordinatorResponse::default().with_node_id(1.into())
        })
        .serve(5, committed)
        .serve(2, |_: OffsetForLeaderEpochRequest| Default::default())
        .serve(10, fetched);
    let mut config = ConsumerConfig { client: broker.config(), ..ConsumerConfig::new("mock:1") };
    config.group = Some(MembershipConfig::new("billing"));
    let consumer = Consumer::start(config).unwrap();
    consumer.assign(&[TopicPartition::new("t", 0)]);
    let record = tokio::time::timeout(TIMEOUT, consumer.next()).await.unwrap().unwrap();
    assert_eq!(record.offset, Offset(5));
    assert_eq!(broker.received(ApiKey::OffsetForLeaderEpoch), []);
}

#[actix::test]
async fn a_conditional_batch_is_not_sent_to_a_broker_that_would_ignore_the_condition() {
    let broker = MockBroker::new()
        .serve(4, |_: InitProducerIdRequest| {
            InitProducerIdResponse::default().with_producer_id(7.into())
        })
        .serve(9, |_: ProduceRequest| ProduceResponse::default());
    let config = ProducerConfig { client: broker.config(), ..ProducerConfig::new("") };
    let (producer, partition) = (Producer::start(config).unwrap(), TopicPartition::new("t", 0));
    let appended = producer.append_at(&partition, Offset(0), vec![NewRecord::new("t", "v")]).await;
    assert_eq!(appended, Err(crate::AppendAtError::Unsupported));
    assert!(broker.received(ApiKey::Produce).is_empty());
}
