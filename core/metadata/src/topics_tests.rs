//! Tests of CreatePartitions and DeleteTopics, based on Kafka 4.3.0's responses to the same
//! requests.

use kafka_protocol::messages::create_partitions_request::{
    CreatePartitionsAssignment, CreatePartitionsTopic,
};
use kafka_protocol::messages::delete_topics_request::DeleteTopicState;
use kafka_protocol::messages::{
    BrokerId as WireBroker, CreatePartitionsRequest, DeleteTopicsRequest,
};
use kafka_protocol::protocol::StrBytes;
use uuid::Uuid;

use super::testing::{FixedRng, cluster, context};
use super::*;

const ID: Uuid = Uuid::from_u128(7);

fn name(s: &str) -> kafka_protocol::messages::TopicName {
    StrBytes::from_string(s.to_owned()).into()
}

/// One broker, topic `t` with three partitions.
fn image() -> MetadataImage {
    let mut records = vec![MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: ID })];
    for index in 0..3 {
        let image = cluster(1);
        let replicas = vec![ottla_wire::base::BrokerId(1)];
        let partition = assignment::new_partition(&image, ID, index, replicas).unwrap();
        records.push(MetadataRecord::Partition(partition));
    }
    cluster(1).apply(&records).unwrap().0
}

fn grow(topic: &str, count: i32, brokers: Option<&[&[i32]]>) -> (i16, Option<String>) {
    let assignments = brokers.map(|brokers| {
        let one = |ids: &&[i32]| {
            CreatePartitionsAssignment::default()
                .with_broker_ids(ids.iter().map(|id| WireBroker(*id)).collect())
        };
        brokers.iter().map(one).collect()
    });
    let topic = CreatePartitionsTopic::default()
        .with_name(name(topic))
        .with_count(count)
        .with_assignments(assignments);
    let request = CreatePartitionsRequest::default().with_topics(vec![topic]);
    let image = image();
    let decision = create_partitions(&mut context(&image, &mut FixedRng::default()), &request);
    let after = image.apply(&decision.records).unwrap().0;
    let result = &decision.response.results[0];
    if result.error_code == 0 {
        assert_eq!(after.topic("t").unwrap().partitions.len(), usize::try_from(count).unwrap());
    } else {
        assert!(decision.records.is_empty());
    }
    (result.error_code, result.error_message.as_ref().map(ToString::to_string))
}

#[test]
fn growth_is_refused_with_a_reason() {
    type Brokers = Option<&'static [&'static [i32]]>;
    let cases: [(i32, Brokers, i16, &str); 8] = [
        (3, None, 37, "topic t already has a partition count of 3"),
        (2, None, 37, "cannot reduce the partition count of t from 3 to 2"),
        (-1, None, 37, "cannot reduce the partition count of t from 3 to -1"),
        (6, Some(&[&[1]]), 39, "new partitions: 3, but replica assignments: 1"),
        (4, Some(&[&[1], &[1]]), 39, "new partitions: 1, but replica assignments: 2"),
        (4, Some(&[&[99]]), 39, "broker 99 is not registered"),
        (4, Some(&[&[]]), 39, "a partition needs at least one broker"),
        (4, Some(&[&[1, 1]]), 39, "broker 1 appears twice in the replica assignment"),
    ];
    for (count, brokers, code, message) in cases {
        assert_eq!(grow("t", count, brokers), (code, Some(message.to_owned())));
    }
    assert_eq!(grow("nope", 5, None), (3, None));
}

#[test]
fn growth_adds_partitions_at_the_end() {
    assert_eq!(grow("t", 5, None), (0, None));
    assert_eq!(grow("t", 4, Some(&[&[1]])), (0, None));
}

/// Requests a second partition for a topic whose first one is `partition`.
fn add_second(topic: &str, partition: PartitionRecord) -> Decision<i16> {
    let record = MetadataRecord::Topic(TopicRecord { name: topic.into(), topic_id: ID });
    let image = cluster(3).apply(&[record, MetadataRecord::Partition(partition)]).unwrap().0;
    let topic = CreatePartitionsTopic::default().with_name(name(topic)).with_count(2);
    let request =
        CreatePartitionsRequest::default().with_topics(vec![topic.with_assignments(None)]);
    let decision = create_partitions(&mut context(&image, &mut FixedRng::default()), &request);
    Decision { records: decision.records, response: decision.response.results[0].error_code }
}

#[test]
fn replicas_in_transit_do_not_raise_the_replication_factor_of_new_partitions() {
    let moving = PartitionRecord {
        adding_replicas: testing::ids(&[3]),
        removing_replicas: testing::ids(&[2]),
        ..testing::placed(ID, 0, &[1, 3, 2])
    };
    let records = add_second("t", moving).records;
    assert!(matches!(&records[..], [MetadataRecord::Partition(new)] if new.replicas.len() == 2));
}

#[test]
fn the_offsets_topic_gets_no_more_partitions() {
    let decision = add_second(CONSUMER_OFFSETS, testing::placed(ID, 0, &[1]));
    assert_eq!((decision.records, decision.response), (Vec::new(), 37));
}

type TopicResult = (Option<String>, Uuid, i16, Option<String>);

fn delete_results(request: &DeleteTopicsRequest) -> Vec<TopicResult> {
    let decision = delete_topics(&image(), request);
    let mut out: Vec<TopicResult> = decision
        .response
        .responses
        .iter()
        .map(|r| {
            let name = r.name.as_ref().map(|n| n.to_string());
            (name, r.topic_id, r.error_code, r.error_message.as_ref().map(ToString::to_string))
        })
        .collect();
    out.sort();
    out
}

fn state(topic: Option<&str>, id: Uuid) -> DeleteTopicState {
    DeleteTopicState::default().with_name(topic.map(name)).with_topic_id(id)
}

fn by_state(states: Vec<DeleteTopicState>) -> Vec<TopicResult> {
    delete_results(&DeleteTopicsRequest::default().with_topics(states))
}

#[test]
fn deletion_by_name_and_by_id() {
    let nil = Uuid::nil();
    let by_name = DeleteTopicsRequest::default().with_topic_names(vec![name("t"), name("nope")]);
    let unknown = "topic nope does not exist".to_owned();
    assert_eq!(
        delete_results(&by_name),
        [(Some("nope".into()), nil, 3, Some(unknown)), (Some("t".into()), ID, 0, None)]
    );
    assert_eq!(by_state(vec![state(None, ID)]), [(Some("t".into()), ID, 0, None)]);
    let other = Uuid::from_u128(5);
    let unknown = "no topic has this id".to_owned();
    assert_eq!(by_state(vec![state(None, other)]), [(None, other, 100, Some(unknown))]);
}

#[test]
fn deletion_is_refused_with_a_reason() {
    let nil = Uuid::nil();
    let t = || Some("t".to_owned());
    let invalid = |name, id, text: &str| vec![(name, id, 42, Some(text.to_owned()))];
    assert_eq!(
        by_state(vec![state(None, nil)]),
        invalid(None, nil, "specify a topic name or a topic id")
    );
    assert_eq!(
        by_state(vec![state(Some("t"), ID)]),
        invalid(t(), ID, "specify a topic name or a topic id, not both")
    );
    assert_eq!(
        by_state(vec![state(None, ID), state(None, ID)]),
        invalid(None, ID, "the topic id appears twice in the request")
    );
    assert_eq!(
        by_state(vec![state(Some("t"), nil), state(Some("t"), nil)]),
        invalid(t(), nil, "the topic appears twice in the request")
    );
    assert_eq!(
        by_state(vec![state(None, ID), state(Some("t"), nil)]),
        invalid(t(), ID, "the topic appears in the request both by name and by id")
    );
}

#[test]
fn disabled_deletion_refuses_every_topic_without_a_text() {
    let request = DeleteTopicsRequest::default().with_topic_names(vec![name("t"), name("nope")]);
    for (version, code) in [(1, 42), (2, 42), (3, 73), (5, 73), (6, 73)] {
        let response = deletion_disabled(&request, version);
        assert_eq!(response.responses.len(), 2);
        for result in response.responses {
            assert_eq!((result.error_code, result.error_message), (code, None));
        }
    }
}
