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
use super::compare::{Comparer, withheld_offsets};
use super::discovery::{DELETION_DELAY_MS, Discovery, settings_to_copy};
use super::ends::LocalOffsets;
use super::filter::Filter;
use super::offsets::{
    CopiedOffsets, Group, LocalGroup, Position, Positions, Snapshot, Target, Targets,
};
use super::stalls::{STALL_MS, Stalls};
use super::writes::{MIN_QUIET_MS, Writes};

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
        |offset| Positions::from([(partition(), Position { offset, ..Position::default() })]);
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
fn a_waiting_snapshot_does_not_apply_to_a_new_copy_with_the_same_name() {
    let snapshot_with = |id| {
        let mut snapshot = Snapshot {
            partitions: vec![partition()],
            topic_ids: [(partition().topic, ID)].into(),
            groups: vec![billing(20)],
            ..Snapshot::default()
        };
        let topic = MetadataRecord::Topic(TopicRecord { name: partition().topic, topic_id: id });
        snapshot.forget_deleted(&MetadataImage::default().apply(&[topic]).unwrap().0);
        (snapshot.partitions.len(), snapshot.groups[0].positions.len())
    };
    assert_eq!(snapshot_with(ID), (1, 1));
    assert_eq!(snapshot_with(Uuid::from_u128(2)), (0, 0));
}

#[test]
fn a_late_commit_applies_only_while_neither_cluster_has_moved_on() {
    let promoted = |end| targets(Target::Promoted(vec![20])).without_diverged(&at(end));
    assert!(is_written(&promoted(20), 15, 10));
    assert!(!is_written(&promoted(20), 15, 0), "a reset here");
    assert!(!is_written(&promoted(21), 15, 10));
}

#[test]
fn a_late_commit_that_another_topic_withholds_is_reported() {
    let mut targets = targets(Target::Promoted(vec![20]));
    targets.0.insert("canary".into(), Target::Promoted(vec![0]));
    let mut copied = CopiedOffsets::default();
    copied.on_written(&billing(10), billing(10).positions);
    let withheld = |canary_end, orders_end, here| {
        let mut ends = at(orders_end);
        ends.insert(TopicPartition::new("canary", 0), canary_end);
        let source = Snapshot { groups: vec![billing(20)], ends, ..Snapshot::default() };
        let local = [("billing".to_owned(), LocalGroup::with(&billing(here).positions))].into();
        withheld_offsets(&source, &targets, &local, &copied)
    };
    assert!(withheld(1, 20, 10)[0].what.contains("orders-0 (20 there, 10 here)"));
    assert!(withheld(0, 20, 10).is_empty(), "nothing has diverged");
    assert!(withheld(1, 20, 12).is_empty(), "the group has moved on here");
    assert!(withheld(1, 21, 10).is_empty(), "its own topic has diverged, which is reported");
}

#[test]
fn unchanged_offsets_are_renewed_while_the_source_is_in_charge_of_them() {
    let (same, none) = (billing(8).positions, Positions::new());
    let (copy, promoted) = (targets(Target::Copy), targets(Target::Promoted(vec![8])));
    let active = Group { state: "Stable".to_owned(), ..billing(8) };
    assert_eq!(copy.to_renew(&billing(8), &same, &none), same);
    assert_eq!(copy.to_renew(&billing(9), &same, &same), none);
    assert_eq!(promoted.to_renew(&active, &same, &same), same);
    assert_eq!(promoted.to_renew(&active, &same, &none), none);
    assert_eq!(promoted.to_renew(&billing(8), &same, &same), none);
}

#[test]
fn a_promoted_topic_that_the_source_has_created_again_is_noticed() {
    let orders = MetadataRecord::Topic(TopicRecord { name: "orders".into(), topic_id: ID });
    let image = image(TopicState::Promoted).apply(&[orders]).unwrap().0;
    for (id, is_recreated) in [(ID, false), (Uuid::from_u128(9), true)] {
        let topics = [listed("orders").with_topic_id(id)];
        let found = Discovery::default().on_metadata(0, &image, "old", &filter(), &topics);
        assert_eq!(found.in_both["orders"], is_recreated);
    }
}

fn local(end: i64, stable: i64) -> LocalOffsets {
    LocalOffsets { ends: at(end), stable: at(stable) }
}

#[test]
fn offsets_wait_until_the_copies_are_stable() {
    let holds_up = |end, local| Stalls::default().holds_up(&partition(), &at(end), &local);
    assert!(!holds_up(5, local(5, 5)));
    assert!(holds_up(5, local(5, 4)) && holds_up(0, LocalOffsets::default()));
}

#[test]
fn offsets_go_on_without_a_stuck_partition_but_not_without_a_slow_one() {
    let holds_up = |source: Offsets, local: LocalOffsets| {
        let mut stalls = Stalls::default();
        [0, STALL_MS].map(|now_ms| {
            stalls.on_poll(now_ms, &[partition()], &source, &local);
            stalls.holds_up(&partition(), &source, &local)
        })
    };
    assert_eq!(holds_up(at(5), local(5, 2)), [true, false], "a hanging transaction");
    assert_eq!(holds_up(Offsets::new(), local(5, 5)), [true, false], "offline in the source");
    assert_eq!(holds_up(at(5), LocalOffsets::default()), [true, false], "offline here");
    assert_eq!(holds_up(at(5), local(4, 4)), [true, true]);
}

fn billing(offset: i64) -> Group {
    let positions = [(partition(), Position { offset, ..Position::default() })].into();
    Group { id: "billing".to_owned(), positions, ..Group::default() }
}

#[test]
fn no_offset_is_set_beyond_an_incomplete_copy() {
    assert_eq!(billing(8).within(&targets(Target::Copy), &at(9), &at(4)), billing(4));
}

#[test]
fn a_partition_is_idle_some_time_after_it_last_grew() {
    let mut writes = Writes::default();
    for (now_ms, offset) in [(0, 1), (100, 2), (200, 2)] {
        writes.on_ends(now_ms, &at(offset), false);
    }
    assert_eq!(writes.activity(&[partition()]).remaining_ms, MIN_QUIET_MS - 100);
}

#[test]
fn a_topic_must_be_quiet_for_longer_than_its_producers_pause() {
    let activity = |seconds: &[i64], is_promotion| {
        let mut writes = Writes::default();
        for now in (0..=*seconds.last().unwrap()).step_by(2) {
            let end = seconds.iter().map(|it| i64::from(*it <= now)).sum();
            writes.on_ends(now * 1_000, &at(end), is_promotion);
        }
        writes.activity(&[partition()])
    };
    assert_eq!(activity(&[2, 4, 6, 8], false).quiet_ms, 4_000);
    assert_eq!(activity(&[2, 4, 6, 8], true).quiet_ms, 10_000);
    assert_eq!(activity(&[10, 20, 30], false).quiet_ms, 20_000);
    assert_eq!(activity(&[2, 4, 50, 52], false).quiet_ms, 8_000, "one restart");
    let rare = activity(&[300, 600, 900], false);
    assert_eq!((rare.quiet_ms, rare.rare_pause_ms), (MIN_QUIET_MS, Some(300_000)));

    let mut writes = Writes::default();
    writes.on_ends(0, &at(3), false);
    writes.on_timestamps(&partition(), &[-11_000, -6_000, -1_000]);
    assert_eq!(writes.activity(&[partition()]).remaining_ms, 9_000);
}

/// The obstacles, if the source ended at `before` and `billing` is at `committed` here.
fn obstacles(
    before: i64,
    source: &Snapshot,
    local: &LocalOffsets,
    committed: Offsets,
) -> Vec<String> {
    let mut writes = Writes::default();
    writes.on_ends(0, &at(before), false);
    writes.on_ends(MIN_QUIET_MS, &at(5), false);
    let comparer = Comparer {
        copies: &[partition()],
        source,
        local,
        local_groups: &[(
            "billing".to_owned(),
            LocalGroup { offsets: committed, ..LocalGroup::default() },
        )]
        .into(),
        writes: &writes,
        stalls: &Stalls::default(),
    };
    comparer.differences().iter().filter(|it| it.is_obstacle()).map(|it| it.name()).collect()
}

#[test]
fn only_an_idle_complete_and_stable_copy_is_promoted() {
    let source = Snapshot { ends: at(5), ..Snapshot::default() };
    let found = |before, local| obstacles(before, &source, &local, at(0));
    assert!(found(5, local(5, 5)).is_empty());
    assert_eq!(found(4, local(5, 5)), ["writes:orders"]);
    assert_eq!(found(5, local(4, 4)), ["lag:orders"]);
    assert_eq!(found(5, local(6, 6)), ["lag:orders"]);
    assert_eq!(found(5, local(5, 4)), ["transactions:orders"]);
    assert_eq!(found(5, LocalOffsets::default()), ["unavailable:orders"]);
    assert_eq!(obstacles(5, &Snapshot::default(), &local(5, 5), at(0)), ["unavailable:orders"]);
}

#[test]
fn a_group_that_would_skip_or_repeat_records_is_an_obstacle() {
    let mut source = Snapshot { ends: at(5), groups: vec![billing(2)], ..Snapshot::default() };
    let found = |source: &Snapshot, committed| obstacles(5, source, &local(5, 5), committed);
    assert!(found(&source, at(2)).is_empty() && found(&source, at(3)).is_empty());
    assert_eq!(found(&source, at(1)), ["offsets:billing"]);
    assert_eq!(found(&source, Offsets::new()), ["offsets:billing"]);
    source.expired.insert(partition(), 0..3);
    assert_eq!(found(&source, at(2)), ["missing-records:orders"]);
    assert!(found(&source, at(3)).is_empty(), "it has read them here");
}
