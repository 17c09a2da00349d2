//! Tests of CreateTopics errors, based on Kafka 4.3.0's responses to the same requests.

use kafka_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreatableTopicConfig,
};
use kafka_protocol::messages::{BrokerId as WireBroker, CreateTopicsRequest};
use ottla_wire::codec::text;

use super::super::testing::{FixedRng, cluster, context};
use super::super::*;

fn topic(name: &str, partitions: i32, replication_factor: i16) -> CreatableTopic {
    CreatableTopic::default()
        .with_name(text(name).into())
        .with_num_partitions(partitions)
        .with_replication_factor(replication_factor)
}

fn assigned(partitions: &[(i32, &[i32])]) -> CreatableTopic {
    let assignment = |(index, brokers): &(i32, &[i32])| {
        CreatableReplicaAssignment::default()
            .with_partition_index(*index)
            .with_broker_ids(brokers.iter().map(|id| WireBroker(*id)).collect())
    };
    topic("t", -1, -1).with_assignments(partitions.iter().map(assignment).collect())
}

fn with_config(key: &str, value: Option<&str>) -> CreatableTopic {
    let config = CreatableTopicConfig::default().with_name(text(key)).with_value(value.map(text));
    topic("t", 1, 1).with_configs(vec![config])
}

fn run(image: &MetadataImage, topics: Vec<CreatableTopic>) -> (MetadataImage, Vec<(i16, String)>) {
    let request = CreateTopicsRequest::default().with_topics(topics);
    let decision = create_topics(&mut context(image, &mut FixedRng::default()), &request);
    let results = decision.response.topics.iter().map(|t| {
        (t.error_code, t.error_message.as_ref().map(ToString::to_string).unwrap_or_default())
    });
    (image.apply(&decision.records).unwrap().0, results.collect())
}

fn refusal(topic: CreatableTopic) -> (i16, String) {
    let (_, mut results) = run(&cluster(1), vec![topic]);
    results.remove(0)
}

fn assert_rejected(topic: CreatableTopic, code: i16, message: &str) {
    assert_eq!(refusal(topic), (code, message.to_owned()));
}

#[test]
fn a_request_creates_nothing_while_a_topic_waits_for_the_default_replication_factor() {
    let (image, rng) = (cluster(1), &mut FixedRng::default());
    let context = &mut context(&image, rng);
    context.defaults.replication_factor = None;
    let request = |topics| CreateTopicsRequest::default().with_topics(topics);
    let early = create_topics(context, &request(vec![topic("a", 1, 1), topic("b", 1, -1)]));
    let codes = Vec::from_iter(early.response.topics.iter().map(|it| it.error_code));
    assert_eq!((codes, early.records), (vec![TopicDefaults::TOO_EARLY.code(); 2], Vec::new()));
    let own = create_topics(context, &request(vec![topic("a", 1, 1), assigned(&[(0, &[1])])]));
    assert!(own.response.topics.iter().all(|it| it.error_code == 0));
}

#[test]
fn numbers_are_refused_with_a_reason() {
    assert_rejected(topic("t", 1, 2), 38, "replication factor 2 exceeds the broker count of 1");
    let factor = "replication factor must be at least 1 (-1: the default)";
    assert_rejected(topic("t", 1, 0), 38, factor);
    assert_rejected(topic("t", 1, -2), 38, factor);
    assert_rejected(topic("t", 0, 0), 38, factor);
    let partitions = "partition count must be at least 1 (-1: the default)";
    assert_rejected(topic("t", 0, 1), 37, partitions);
    assert_rejected(topic("t", -2, 1), 37, partitions);
    assert_rejected(topic("t", 100_000, 1), 44, "too many partitions for one request");
}

#[test]
fn names_are_refused_with_a_reason() {
    let invalid = "Topic name is invalid: ";
    let illegal = "may have only letters (a to z), digits, '.', '_' and '-'";
    let long = "x".repeat(250);
    let cases = [
        ("", format!("{invalid}it is empty")),
        (".", format!("{invalid}'.' is not allowed")),
        ("..", format!("{invalid}'..' is not allowed")),
        ("a b", format!("{invalid}'a b' {illegal}")),
        ("é", format!("{invalid}'é' {illegal}")),
        (long.as_str(), format!("{invalid}'{long}' has more than 249 characters")),
    ];
    for (name, message) in cases {
        assert_rejected(topic(name, 1, 1), 17, &message);
    }
    assert_eq!(refusal(topic(&long[..249], 1, 1)).0, 0);
    assert_rejected(
        topic("__cluster_metadata", 1, 1),
        42,
        "__cluster_metadata is reserved for internal use",
    );
}

#[test]
fn existing_colliding_and_duplicate_names_are_refused() {
    let (image, _) = run(&cluster(1), vec![topic("a_b", 1, 1)]);
    let (_, results) = run(&image, vec![topic("a_b", 1, 1), topic("a.b", 1, 1)]);
    assert_eq!(results[0], (36, "Topic 'a_b' already exists.".to_owned()));
    assert_eq!(results[1], (17, "Topic 'a.b' collides with existing topic: a_b".to_owned()));

    let (image, results) =
        run(&cluster(1), vec![topic("d", 2, 1), topic("d", 1, 1), topic("e", 1, 1)]);
    assert_eq!(results[0].0, 0);
    assert_eq!(results[1], (42, "the topic appears twice in the request".to_owned()));
    assert!(image.topic("d").is_none() && image.topic("e").is_some());

    // As in Kafka, two topics in one request that collide with each other are both created.
    let (image, _) = run(&cluster(1), vec![topic("c.x", 1, 1), topic("c_x", 1, 1)]);
    assert_eq!(image.topic_count(), 2);
}

#[test]
fn assignments_are_refused_with_a_reason() {
    assert_rejected(
        assigned(&[(0, &[1]), (2, &[1])]),
        39,
        "partitions must be numbered from 0, without gaps",
    );
    assert_rejected(
        assigned(&[(-1, &[1])]),
        39,
        "partitions must be numbered from 0, without gaps",
    );
    assert_rejected(
        assigned(&[(0, &[1]), (0, &[1])]),
        39,
        "duplicate replica assignment for partition 0",
    );
    assert_rejected(assigned(&[(0, &[99])]), 39, "broker 99 is not registered");
    assert_rejected(assigned(&[(0, &[])]), 39, "a partition needs at least one broker");
    assert_rejected(
        assigned(&[(0, &[1, 1])]),
        39,
        "broker 1 appears twice in the replica assignment",
    );
    let mut both = assigned(&[(0, &[1])]);
    both.replication_factor = 1;
    assert_rejected(
        both,
        42,
        "the replication factor must be -1 when replicas are assigned manually",
    );
    let mut both = assigned(&[(0, &[1])]);
    both.num_partitions = 1;
    assert_rejected(
        both,
        42,
        "the number of partitions must be -1 when replicas are assigned manually",
    );
}

#[test]
fn settings_are_refused_with_a_reason() {
    assert_rejected(with_config("retention.ms", None), 40, "configs without a value: retention.ms");
    assert_rejected(with_config("foo.bar", Some("1")), 40, "Unknown topic config name: foo.bar");
}

#[test]
fn defaults_fill_in_and_validate_only_writes_nothing() {
    let image = cluster(1);
    let (created, _) = run(&image, vec![topic("t", -1, -1)]);
    let partition = created.partition("t", 0).unwrap();
    assert_eq!(partition.leader.0, 1);
    assert_eq!(partition.isr, partition.replicas);
    assert_eq!(created.topic("t").unwrap().partitions.len(), 1);

    let request =
        CreateTopicsRequest::default().with_topics(vec![topic("t", 3, 1)]).with_validate_only(true);
    let decision = create_topics(&mut context(&image, &mut FixedRng::default()), &request);
    assert!(decision.records.is_empty());
    let response = &decision.response.topics[0];
    assert_eq!(
        (response.error_code, response.num_partitions, response.replication_factor),
        (0, 3, 1)
    );
}

#[test]
fn replicas_are_striped_over_the_brokers() {
    let (image, _) = run(&cluster(3), vec![topic("t", 3, 2)]);
    let placed = &image.topic("t").unwrap().partitions;
    let leaders: std::collections::BTreeSet<_> = placed.iter().map(|p| p.leader).collect();
    assert_eq!(leaders.len(), 3, "each broker leads one partition");
    for partition in placed {
        assert_eq!(partition.replicas.len(), 2);
        assert_ne!(partition.replicas[0], partition.replicas[1]);
    }
}
