//! The decisions about topics, group offsets and promotion.

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_client::admin::{ConfigEntry, ConfigSource};
use ottla_metadata::acl::Operation;
use ottla_metadata::mirror::{MirroredTopic, NameFilter, TopicState};
use ottla_metadata::{MetadataImage, MetadataRecord, TopicRecord};
use ottla_wire::base::TopicPartition;
use ottla_wire::codec::text;
use uuid::Uuid;

use super::Offsets;
use super::discovery::{DELETION_DELAY_MS, Discovery, settings_to_copy};
use super::ends::{IDLE_MS, Readiness, SourceEnds};
use super::filter::Filter;
use super::offsets::{CopiedOffsets, Group, Position, Positions, Target, Targets};

const ID: Uuid = Uuid::from_u128(1);

fn partition() -> TopicPartition {
    TopicPartition::new("orders", 0)
}

fn at(offset: i64) -> Offsets {
    [(partition(), offset)].into()
}

fn listed(name: &str) -> MetadataResponseTopic {
    MetadataResponseTopic::default()
        .with_name(Some(text(name).into()))
        .with_topic_id(ID)
        .with_partitions(vec![Default::default()])
}

/// An image in which the mirror `old` has the topic `orders`, and the topic `local` has no mirror.
fn image(state: TopicState) -> MetadataImage {
    let orders = MirroredTopic {
        id: ID,
        source_id: ID,
        name: "orders".into(),
        mirror: "old".to_owned(),
        state,
        ..MirroredTopic::default()
    };
    let local = TopicRecord { name: "local".into(), topic_id: Uuid::from_u128(2) };
    MetadataImage::default().apply(&[orders.into(), MetadataRecord::Topic(local)]).unwrap().0
}

fn filter() -> Filter {
    Filter::new(&NameFilter { include: Vec::new(), exclude: vec!["tmp".to_owned()] }).unwrap()
}

#[test]
fn new_topics_are_copied_unless_something_rules_them_out() {
    let names = ["__connect-configs", "_schemas", "local", "orders", "tmp", "tmp2"];
    let mut topics = names.map(listed).to_vec();
    topics.push(listed("secret").with_topic_authorized_operations(1 << Operation::Describe.code()));
    let image = image(TopicState::Promoted);
    let found = Discovery::default().on_metadata(0, &image, "old", &filter(), &topics);
    assert!(found.topics.iter().map(|it| &*it.name).eq(["_schemas", "tmp2"]));
    let errors = found.skipped.iter().filter(|it| it.is_error);
    assert!(errors.map(|it| it.name.as_str()).eq(["local", "secret"]));
    assert_eq!(found.promoted, [partition()]);
}

#[test]
fn a_topic_stops_when_it_is_recreated_or_stays_missing() {
    let image = image(TopicState::Mirroring);
    let mut discovery = Discovery::default();
    let mut stops = |delays: u64, topic| {
        let now_ms = delays * DELETION_DELAY_MS;
        !discovery.on_metadata(now_ms, &image, "old", &filter(), &[topic]).stops.is_empty()
    };
    let failed = |error: ResponseError| listed("orders").with_error_code(error.code());
    assert!(!stops(0, failed(ResponseError::UnknownTopicOrPartition)));
    assert!(!stops(1, failed(ResponseError::TopicAuthorizationFailed)));
    assert!(!stops(2, failed(ResponseError::UnknownTopicOrPartition)));
    assert!(stops(3, failed(ResponseError::UnknownTopicOrPartition)));
    assert!(!stops(4, listed("orders").with_topic_id(Uuid::nil())));
    assert!(stops(5, listed("orders").with_topic_id(Uuid::from_u128(9))));
}

#[test]
fn retention_is_copied_even_at_its_default_and_replication_never() {
    let entries = [
        ("retention.ms", ConfigSource::DEFAULT),
        ("message.timestamp.difference.max.ms", ConfigSource::DEFAULT),
        ("segment.ms", ConfigSource::DEFAULT),
        ("segment.bytes", ConfigSource::STATIC_BROKER),
        ("min.insync.replicas", ConfigSource::TOPIC),
    ];
    let entries = entries.map(|(name, source)| ConfigEntry {
        name: name.to_owned(),
        value: Some("1".to_owned()),
        source,
        sensitive: false,
        read_only: false,
        synonyms: Vec::new(),
    });
    let copied = [
        "message.timestamp.after.max.ms",
        "message.timestamp.before.max.ms",
        "retention.ms",
        "segment.bytes",
    ];
    assert!(settings_to_copy(entries.into()).keys().eq(copied));
}

fn targets(target: Target) -> Targets {
    Targets([("orders".into(), target)].into())
}

/// Whether the `source` offset replaces the `local` one, after both clusters had offset 10.
fn is_written(targets: &Targets, source: i64, local: i64) -> bool {
    let positions =
        |offset| Positions::from([(partition(), Position { offset, metadata: String::new() })]);
    let group = |offset| Group { positions: positions(offset), ..Group::default() };
    let mut copied = CopiedOffsets::default();
    assert!(copied.on_local(&group(10), &positions(10), targets).is_empty());
    !copied.on_local(&group(source), &positions(local), targets).is_empty()
}

#[test]
fn offsets_follow_the_source_but_never_undo_local_progress() {
    let copy = targets(Target::Copy);
    assert!(is_written(&copy, 15, 10));
    assert!(is_written(&copy, 3, 10), "a reset at the source");
    assert!(!is_written(&copy, 15, 20));
}

#[test]
fn a_late_commit_applies_only_while_neither_cluster_has_moved_on() {
    let promoted = |end| targets(Target::Promoted(vec![20])).without_diverged(&at(end));
    assert!(is_written(&promoted(20), 15, 10));
    assert!(!is_written(&promoted(20), 15, 0), "a reset here");
    assert!(!is_written(&promoted(21), 15, 10));
}

#[test]
fn offsets_wait_until_the_copies_are_stable() {
    let copy = targets(Target::Copy);
    assert!(copy.have_reached(&at(5), &at(5)));
    assert!(!copy.have_reached(&at(5), &at(4)) && !copy.have_reached(&at(0), &Offsets::new()));
}

#[test]
fn a_partition_is_idle_some_time_after_it_last_grew() {
    let mut ends = SourceEnds::default();
    for (now_ms, offset) in [(0, 1), (100, 2), (200, 2)] {
        ends.on_offsets(now_ms, &at(offset), false);
    }
    assert_eq!(ends.idle_at_ms(&[partition()]), 100 + IDLE_MS);
}

#[test]
fn only_an_idle_complete_and_stable_copy_is_promoted() {
    let obstacles = |offsets: [i64; 4]| {
        let [source_before, source, high_watermarks, stable] = offsets.map(at);
        Readiness { source_before, source, high_watermarks, stable }.obstacles(&[partition()])
    };
    assert!(obstacles([5, 5, 5, 5]).is_empty());
    assert_eq!(obstacles([4, 5, 5, 5]), ["producers still write to the source: orders-0"]);
    for offsets in [[5, 5, 4, 4], [5, 5, 6, 6], [5, 5, 5, 4]] {
        assert_eq!(obstacles(offsets).len(), 1);
    }
    assert_eq!(Readiness::default().obstacles(&[partition()]).len(), 1);
}
