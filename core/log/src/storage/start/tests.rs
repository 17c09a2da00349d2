//! Tests of every way in which disk and metadata can disagree, and that data in use is never
//! abandoned.
#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::IoSlice;
use std::path::Path;

use ottla_metadata::{
    MetadataImage, MetadataRecord, PartitionRecord, RegisterBrokerRecord, TopicRecord,
};
use ottla_wire::base::{BrokerId, LeaderEpoch};
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};
use proptest::prelude::*;

use super::*;
use crate::storage::crash::CrashDisk;
use crate::storage::{Disk, MetadataFault, OpenMode};

const A: Uuid = Uuid::from_u128(0xa);
const B: Uuid = Uuid::from_u128(0xb);

fn topic_id(topic: u128) -> TopicId {
    TopicId::from_u128(0x700 + topic)
}

/// Builds metadata for topics `t0`, `t1` …, with their partitions assigned to the given
/// directories.
fn metadata(topics: &[&[Uuid]]) -> MetadataScan {
    replicated(topics, 1)
}

/// Like [`metadata`], with replicas on brokers 1 to `replicas`.
fn replicated(topics: &[&[Uuid]], replicas: i32) -> MetadataScan {
    with_isr(topics, replicas, 1)
}

fn with_isr(topics: &[&[Uuid]], replicas: i32, in_sync: i32) -> MetadataScan {
    let mut records = Vec::new();
    for (topic, directories) in (0..).zip(topics) {
        let topic_id = topic_id(topic);
        let name = format!("t{topic}").into();
        records.push(MetadataRecord::Topic(TopicRecord { name, topic_id }));
        for (partition_id, directory) in (0..).zip(*directories) {
            records.push(MetadataRecord::Partition(PartitionRecord {
                isr: (1..=in_sync).map(BrokerId).collect(),
                leader: BrokerId(if in_sync == 0 { -1 } else { 1 }),
                directories: (1..=replicas)
                    .map(|id| if id == 1 { *directory } else { Uuid::nil() })
                    .collect(),
                ..PartitionRecord::new(
                    topic_id,
                    partition_id,
                    (1..=replicas).map(BrokerId).collect(),
                )
            }));
        }
    }
    let image = MetadataImage::default().apply(&records).unwrap().0;
    MetadataScan { image, ..MetadataScan::default() }
}

fn partition(topic: u128, index: i32) -> TopicPartition {
    TopicPartition::new(format!("t{topic}"), index)
}

/// A directory of node 1 with partitions of these topics.
fn dir(path: &str, id: Uuid, partitions: &[(u128, i32)]) -> DirInventory {
    let of = |(topic, index): &(u128, i32)| (partition(*topic, *index), Some(topic_id(*topic)));
    DirInventory {
        path: path.into(),
        real: path.into(),
        exists: true,
        meta: Some(MetaProperties { cluster_id: "c".into(), node_id: 1, directory_id: id }),
        partitions: partitions.iter().map(of).collect(),
        ..DirInventory::default()
    }
}

fn fresh(path: &str) -> DirInventory {
    DirInventory { path: path.into(), real: path.into(), exists: true, ..DirInventory::default() }
}

fn note(id: Uuid, path: &str) -> DirLocation {
    DirLocation { id, mounted_at: path.into(), path: path.into() }
}

fn asked() -> StartupSettings {
    StartupSettings { node_id: 1, ..StartupSettings::default() }
}

/// Decides as startup does, choosing the metadata log's directory first.
fn start(
    asked: &StartupSettings,
    dirs: Vec<DirInventory>,
    known: MetadataScan,
) -> Result<Plan, StartupConflict> {
    let metadata_dir = choose_metadata_dir(asked, &dirs, &|_| false)?;
    let metadata = dirs.iter().any(|dir| dir.has_metadata).then_some(known);
    let dir_locations = vec![note(A, "/a"), note(B, "/b")];
    decide(asked, &Inventory { dirs, metadata_dir, metadata, has_snapshot: false, dir_locations })
}

fn home_of(mut dir: DirInventory) -> DirInventory {
    dir.has_metadata = true;
    dir
}

#[test]
fn the_order_of_directories_means_nothing() {
    let old = || home_of(dir("/a", A, &[(0, 0)]));
    for dirs in [vec![old(), fresh("/new")], vec![fresh("/new"), old()]] {
        let plan = start(&asked(), dirs, metadata(&[&[A]])).unwrap();
        assert_eq!(plan.metadata_dir, Path::new("/a"));
        assert!(plan.deleted_logs.is_empty() && plan.recreate.is_empty());
    }
}

#[test]
fn logs_without_metadata_are_not_hidden() {
    let without = || vec![dir("/a", A, &[(0, 0), (1, 0)]), fresh("/new")];
    let refused = start(&asked(), without(), MetadataScan::default()).unwrap_err();
    let text = refused.to_string();
    assert!(
        text.starts_with(
            "there is no metadata log that knows the topics of 2 partitions (t0-0, t1-0)"
        ),
        "{text}"
    );

    let take_in = StartupSettings { unknown: UnknownLogsPolicy::TakeIn, ..asked() };
    let plan = start(&take_in, without(), MetadataScan::default()).unwrap();
    assert_eq!((plan.import.len(), plan.abandon.len()), (2, 0));
    let set_aside = StartupSettings { unknown: UnknownLogsPolicy::SetAside, ..asked() };
    let plan = start(&set_aside, without(), MetadataScan::default()).unwrap();
    assert_eq!((plan.import.len(), plan.abandon.len()), (0, 2));
}

#[test]
fn older_metadata_does_not_win_but_a_deletion_does() {
    let dirs = || vec![home_of(dir("/a", A, &[(0, 0), (1, 0)]))];
    let older = metadata(&[&[A]]);
    let refused = start(&asked(), dirs(), older.clone()).unwrap_err();
    assert!(
        refused.to_string().starts_with("the metadata in /a does not know the topics of 1 "),
        "{refused}"
    );
    let deleted = MetadataScan { deleted: [topic_id(1)].into_iter().collect(), ..older };
    let plan = start(&asked(), dirs(), deleted).unwrap();
    assert_eq!(plan.deleted_logs.len(), 1);
}

#[test]
fn a_deleted_log_whose_topic_id_was_never_synced_does_not_stop_the_start() {
    let mut home = home_of(dir("/a", A, &[(0, 0)]));
    home.partitions.insert(partition(1, 0), None);
    let mut known = metadata(&[&[A]]);
    assert!(start(&asked(), vec![home.clone()], known.clone()).is_err());

    known.deleted_names.insert(partition(1, 0).topic);
    let plan = start(&asked(), vec![home.clone()], known.clone()).unwrap();
    assert_eq!(plan.deleted_logs.len(), 1);
    let take_in = StartupSettings { unknown: UnknownLogsPolicy::TakeIn, ..asked() };
    assert_eq!(start(&take_in, vec![home], known).unwrap().import.len(), 1);
}

#[test]
fn a_deletion_that_a_snapshot_may_hide_does_not_stop_a_cluster_node() {
    for (brokers, has_snapshot, starts) in [(2, true, true), (2, false, false), (1, true, false)] {
        let registrations: Vec<_> = (1..=brokers)
            .map(|id| {
                let broker_id = BrokerId(id);
                MetadataRecord::RegisterBroker(RegisterBrokerRecord {
                    broker_id,
                    ..RegisterBrokerRecord::default()
                })
            })
            .collect();
        let image = metadata(&[&[A]]).image.apply(&registrations).unwrap().0;
        let seen = Inventory {
            dirs: vec![home_of(dir("/a", A, &[(0, 0), (1, 0)]))],
            metadata: Some(MetadataScan { image, ..MetadataScan::default() }),
            has_snapshot,
            ..Inventory::default()
        };
        let plan = decide(&asked(), &seen);
        assert_eq!(plan.is_ok(), starts, "{plan:?}");
        assert!(plan.iter().all(|plan| plan.abandon.is_empty() && plan.deleted_logs.is_empty()));
    }
}

#[test]
fn a_log_without_a_topic_id_whose_deletion_a_snapshot_hides_is_not_left_to_a_later_topic() {
    let mut home = home_of(dir("/a", A, &[(0, 0)]));
    home.partitions.insert(partition(1, 0), None);
    let known = registered(&registered(&metadata(&[&[A]]), 1, &[A]), 2, &[]);
    let seen = Inventory {
        dirs: vec![home],
        metadata: Some(known),
        has_snapshot: true,
        ..Inventory::default()
    };
    let plan = decide(&asked(), &seen).unwrap();
    let quarantined: Vec<_> = plan.quarantined().map(|log| log.partition.clone()).collect();
    assert_eq!(quarantined, [partition(1, 0)]);
}

/// Adds the registration of a broker with these log directories.
fn registered(known: &MetadataScan, broker: i32, log_dirs: &[Uuid]) -> MetadataScan {
    let record = MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: BrokerId(broker),
        log_dirs: log_dirs.to_vec(),
        ..RegisterBrokerRecord::default()
    });
    MetadataScan { image: known.image.apply(&[record]).unwrap().0, ..MetadataScan::default() }
}

#[test]
fn of_two_online_copies_only_that_of_an_earlier_topic_is_quarantined() {
    let (current, other) = (Some(topic_id(0)), Some(topic_id(9)));
    let set_aside = |asked: &StartupSettings, in_a, in_b, has_snapshot| {
        let with = |dir, id| DirInventory { partitions: [(partition(0, 0), id)].into(), ..dir };
        let known = registered(&registered(&metadata(&[&[A]]), 1, &[A, B]), 2, &[]);
        let seen = Inventory {
            dirs: vec![with(dir("/a", A, &[]), in_a), with(dir("/b", B, &[]), in_b)],
            metadata: Some(known),
            has_snapshot,
            ..Inventory::default()
        };
        let plan = decide(asked, &seen).ok()?;
        assert!(plan.recreate.is_empty(), "{plan:?}");
        Some(plan.deleted_logs.into_iter().chain(plan.abandon).map(|log| log.dir).collect())
    };
    let only = |dir: &str| Some(vec![PathBuf::from(dir)]);
    let cases = [
        (current, None, only("/b")),
        (None, None, only("/b")),
        (current, other, only("/b")),
        (None, other, only("/b")),
        (other, current, only("/a")),
        (current, current, None),
        (None, current, None),
        (other, other, None),
    ];
    for (in_a, in_b, expected) in cases {
        assert_eq!(set_aside(&asked(), in_a, in_b, true), expected, "{in_a:?}, {in_b:?}");
    }
    // Unless a snapshot may hide the other topic's deletion, the operator decides.
    assert_eq!(set_aside(&asked(), current, other, false), None);
    let abandon = StartupSettings { unknown: UnknownLogsPolicy::SetAside, ..asked() };
    assert_eq!(set_aside(&abandon, current, other, false), only("/b"));
    // Before 2.8, Kafka's logs have no topic id.
    let takeover = StartupSettings { is_takeover: true, ..asked() };
    assert_eq!(set_aside(&takeover, None, None, true), None);
}

#[test]
fn replicas_created_on_a_node_that_took_this_id_are_recreated() {
    let theirs = Uuid::from_u128(0xc);
    let recreated = |assigned, log_dirs: &[Uuid], replicas| {
        let known = registered(&replicated(&[&[A, assigned]], replicas), 1, log_dirs);
        let plan = start(&asked(), vec![home_of(dir("/a", A, &[(0, 0)]))], known).ok()?;
        assert_eq!(plan.lost_dirs, BTreeSet::from([assigned]));
        Some(plan.recreate)
    };
    assert_eq!(recreated(theirs, &[theirs], 3), Some(vec![partition(0, 1)]));
    assert_eq!(recreated(theirs, &[theirs], 1), None, "the other node has the only copy");
    assert_eq!(recreated(theirs, &[A, theirs], 3), None, "a directory of this node");
    assert_eq!(recreated(B, &[B], 3), None, "a directory that this node has had");
}

#[test]
fn an_unused_log_is_deleted_only_on_proof() {
    use Disposition::{Delete, Keep, Quarantine};
    let image = metadata(&[&[A]]).image;
    let deleted = BTreeSet::from([topic_id(1)]);
    let judge = |image: &MetadataImage, broker, name, id: Option<u128>, epoch, unknown| {
        let reconciler = Reconciler { broker: BrokerId(broker), image, deleted: &deleted, unknown };
        let (partition, topic_id) = (partition(name, 0), id.map(topic_id));
        reconciler.judge(&FoundLog { dir: "/a".into(), partition, topic_id }, LeaderEpoch(epoch))
    };
    let refuse = UnknownLogsPolicy::Refuse;
    let cases = [
        (1, 0, Some(0), 0, Keep, "a replica of this broker"),
        (1, 0, None, 0, Keep, "a replica without a topic id"),
        (2, 0, Some(0), 0, Delete, "reassigned"),
        (2, 0, Some(0), 5, Quarantine, "newer than the metadata"),
        (2, 0, None, 0, Quarantine, "perhaps of another topic"),
        (1, 1, Some(1), 0, Delete, "deleted"),
        (1, 0, Some(1), 0, Delete, "deleted and created again"),
        (1, 0, Some(2), 0, Quarantine, "another topic has the name"),
        (1, 2, Some(2), 0, Quarantine, "unknown"),
    ];
    for (broker, name, id, epoch, expected, case) in cases {
        assert_eq!(judge(&image, broker, name, id, epoch, refuse), expected, "{case}");
    }
    assert_eq!(judge(&image, 1, 2, Some(2), 0, UnknownLogsPolicy::TakeIn), Keep);
    let imported_elsewhere = judge(&image, 2, 0, Some(0), 0, UnknownLogsPolicy::TakeIn);
    assert_eq!(imported_elsewhere, Keep);
}

#[test]
fn only_a_replaced_disk_is_initialised_again() {
    let known = || metadata(&[&[A, B]]);
    let a = || home_of(dir("/a", A, &[(0, 0)]));
    let plan = start(&asked(), vec![a(), fresh("/b")], known()).unwrap();
    assert_eq!((plan.recreate, plan.lost_dirs), (vec![partition(0, 1)], BTreeSet::from([B])));

    let refusals = [
        (vec![a()], "log.dirs does not list /b, which holds 1 partition (t0-1)"),
        (vec![a(), fresh("/c")], "log.dirs does not list /b, which holds 1 partition (t0-1)"),
        (
            vec![a(), DirInventory { exists: false, ..fresh("/b") }],
            "/b, which held 1 partition (t0-1), does not exist",
        ),
        (
            vec![a(), DirInventory { mounted_at: Some("/".into()), ..fresh("/b") }],
            "nothing is mounted at /b, so /b lacks 1 partition (t0-1): mount it",
        ),
        (
            vec![a(), DirInventory { mounted_at: Some("/b/new".into()), ..fresh("/b") }],
            "hidden by the file system now mounted at /b/new",
        ),
    ];
    for (dirs, expected) in refusals {
        let text = start(&asked(), dirs.clone(), known()).unwrap_err().to_string();
        assert!(text.contains(expected), "{text}");
        let anew = StartupSettings { missing: MissingLogsPolicy::MakeAnew, ..asked() };
        assert_eq!(start(&anew, dirs, known()).unwrap().recreate, [partition(0, 1)]);
    }
    // The partitions of a failed log directory are neither recreated nor treated as lost.
    let failed = DirInventory { unusable: Some("I/O error".into()), ..fresh("/b") };
    let plan = start(&asked(), vec![a(), failed], known()).unwrap();
    assert!(plan.recreate.is_empty() && plan.lost_dirs.is_empty());
}

#[test]
fn logs_removed_from_a_directory_are_detected() {
    let known = || metadata(&[&[A]]);
    let empty = || home_of(dir("/a", A, &[]));
    // After an unclean shutdown the partition is recreated, because its topic may have been
    // committed to the metadata just before the crash.
    assert_eq!(start(&asked(), vec![empty()], known()).unwrap().recreate, [partition(0, 0)]);
    let closed = DirInventory { was_closed: true, ..empty() };
    let flushed =
        DirInventory { checkpointed: BTreeMap::from([(partition(0, 0), Offset(3))]), ..empty() };
    for dir in [closed, flushed] {
        let text = start(&asked(), vec![dir], known()).unwrap_err().to_string();
        assert!(text.starts_with("/a is missing 1 partition (t0-0)"), "{text}");
    }
}

#[test]
fn only_a_recovery_point_of_the_same_topic_shows_that_a_log_was_removed() {
    let start_with = |topic| {
        let dir = DirInventory {
            checkpointed: [(partition(0, 0), Offset(3))].into(),
            checkpointed_topics: [(partition(0, 0), topic_id(topic))].into(),
            ..home_of(dir("/a", A, &[]))
        };
        start(&asked(), vec![dir], metadata(&[&[A]]))
    };
    assert!(matches!(start_with(0), Err(StartupConflict::Missing { .. })));
    assert_eq!(start_with(9).unwrap().recreate, [partition(0, 0)]);
}

#[test]
fn a_partition_that_was_assigned_during_a_clean_shutdown_is_created() {
    let closed = |listed: &[i32]| DirInventory {
        was_closed: true,
        checkpointed: listed.iter().map(|it| (partition(0, *it), Offset::ZERO)).collect(),
        ..dir("/a", A, &[(0, 0)])
    };
    let beside_metadata = |listed| vec![home_of(closed(listed))];
    let apart = |listed| vec![closed(listed), home_of(dir("/b", B, &[]))];
    let (sole, shared) = (|| with_isr(&[&[A, A]], 2, 1), || with_isr(&[&[A, A]], 2, 2));
    for (dirs, known) in [(beside_metadata(&[0]), sole()), (apart(&[0]), shared())] {
        assert_eq!(start(&asked(), dirs, known).unwrap().recreate, [partition(0, 1)]);
    }
    for (dirs, known) in [(beside_metadata(&[0, 1]), sole()), (apart(&[0]), sole())] {
        let text = start(&asked(), dirs, known).unwrap_err().to_string();
        assert!(text.starts_with("/a is missing 1 partition (t0-1)"), "{text}");
    }
}

#[test]
fn a_partition_missed_by_a_failed_disk_is_created_later() {
    for usable in [vec![A], vec![A, B]] {
        let known = registered(&metadata(&[&[B]]), 1, &usable);
        let closed = DirInventory { was_closed: true, ..home_of(dir("/a", A, &[])) };
        let plan = start(&asked(), vec![closed, dir("/b", B, &[])], known);
        match usable.contains(&B) {
            false => assert_eq!(plan.unwrap().recreate, [partition(0, 0)]),
            true => assert!(plan.unwrap_err().to_string().starts_with("/b is missing 1 partition")),
        }
    }
}

#[test]
fn a_log_that_was_replaced_while_its_directory_was_offline_is_quarantined() {
    let dirs = || vec![home_of(dir("/a", A, &[(0, 0)])), dir("/b", B, &[(0, 0)])];
    let old =
        FoundLog { dir: "/b".into(), partition: partition(0, 0), topic_id: Some(topic_id(0)) };
    // With an empty ISR, the partition had no leader when the broker stopped.
    for (assigned, in_sync) in [(A, 1), (Uuid::nil(), 1), (A, 0), (Uuid::nil(), 0)] {
        let known = registered(&with_isr(&[&[assigned]], 2, in_sync), 1, &[A]);
        let plan = start(&asked(), dirs(), known.clone()).unwrap();
        assert_eq!(plan.quarantined().collect::<Vec<_>>(), [&old]);
        assert_eq!(plan.recreate, []);

        let only_copy = vec![home_of(dir("/a", A, &[])), dir("/b", B, &[(0, 0)])];
        assert_eq!(start(&asked(), only_copy, known).unwrap().replaced, []);
    }
    let undecided = [
        ("both directories were online", registered(&replicated(&[&[A]], 2), 1, &[A, B])),
        ("the offline directory is assigned", registered(&replicated(&[&[B]], 2), 1, &[A])),
        ("there is no other replica", registered(&metadata(&[&[A]]), 1, &[A])),
    ];
    for (case, known) in undecided {
        let outcome = start(&asked(), dirs(), known);
        assert!(matches!(outcome, Err(StartupConflict::Twofold { .. })), "{case}: {outcome:?}");
    }
}

#[test]
fn directories_that_do_not_belong_together_are_refused() {
    let mut other = dir("/b", B, &[]);
    let meta = MetaProperties { cluster_id: "d".into(), node_id: 1, directory_id: B };
    other.meta = Some(meta);
    let twice = DirInventory { real: "/a".into(), ..fresh("/link") };
    let level = DirInventory { nearby_log_dir: Some("/b/data".into()), ..fresh("/b") };
    let a = || home_of(dir("/a", A, &[]));
    let refusals = [
        (vec![a(), other], "/a belongs to node 1 of cluster c, but /b to node 1 of cluster d"),
        (vec![a(), twice], "log.dirs lists one directory twice, as /a and as /link"),
        (vec![a(), level], "/b is new, but /b/data holds data"),
        (vec![a(), home_of(dir("/b", B, &[]))], "there is a metadata log in /a (0 topics) and in"),
        (
            vec![home_of(dir("/a", A, &[(0, 0)])), dir("/b", B, &[(0, 0)])],
            "partition t0-0 exists in both /a and /b; the metadata assigns it to /a",
        ),
    ];
    for (dirs, expected) in refusals {
        let text = start(&asked(), dirs, metadata(&[&[A]])).unwrap_err().to_string();
        assert!(text.starts_with(expected), "{text}");
    }
    let elsewhere = StartupSettings { node_id: 2, ..asked() };
    let text = start(&elsewhere, vec![a()], metadata(&[])).unwrap_err().to_string();
    assert!(text.starts_with("/a belongs to node 1, but node.id is 2"), "{text}");
    // A directory without data can change owner.
    start(&elsewhere, vec![dir("/a", A, &[])], metadata(&[])).unwrap();
    let named = StartupSettings { metadata_dir: Some("/new".into()), ..asked() };
    let text = start(&named, vec![a(), fresh("/new")], metadata(&[])).unwrap_err().to_string();
    assert!(text.starts_with("metadata.log.dir is /new, but the metadata log is in /a"), "{text}");
}

#[test]
fn corrupt_metadata_is_rebuilt_only_on_request() {
    let fault = MetadataFault::Missing { path: "/a/x.log".into() };
    let damaged = MetadataScan { fault: Some(fault.clone()), ..metadata(&[&[A]]) };
    let dirs = || vec![home_of(dir("/a", A, &[(0, 0), (1, 0)]))];
    let refused = start(&asked(), dirs(), damaged.clone()).unwrap_err();
    assert_eq!(refused, StartupConflict::Metadata(fault));
    let take_in = StartupSettings { unknown: UnknownLogsPolicy::TakeIn, ..asked() };
    let plan = start(&take_in, dirs(), damaged).unwrap();
    assert!(plan.renew_metadata && plan.import.len() == 1);
}

#[test]
fn metadata_that_may_be_old_does_not_judge_the_log_of_a_later_topic() {
    let dirs = || {
        let partitions = BTreeMap::from([(partition(0, 0), Some(topic_id(9)))]);
        vec![DirInventory { partitions, ..home_of(dir("/a", A, &[])) }]
    };
    let alone = StartupSettings { unknown: UnknownLogsPolicy::TakeIn, ..asked() };
    let refusal = start(&alone, dirs(), metadata(&[&[A]])).unwrap_err();
    assert!(matches!(refusal, StartupConflict::Namesakes { .. }), "{refusal}");
    let rolled_back = StartupSettings { has_peers: true, ..alone };
    let interrupted = StartupSettings { copies_metadata: true, ..asked() };
    for settings in [rolled_back, interrupted] {
        let plan = start(&settings, dirs(), metadata(&[&[A]])).unwrap();
        assert_eq!(plan.quarantined().count(), 0);
    }
}

#[test]
fn a_removed_log_is_recreated_only_if_another_replica_is_complete() {
    for was_closed in [false, true] {
        let checkpointed = BTreeMap::from([(partition(0, 0), Offset(3))]);
        let dirs = vec![DirInventory { was_closed, checkpointed, ..home_of(dir("/a", A, &[])) }];
        let plan = start(&asked(), dirs.clone(), with_isr(&[&[A]], 3, 2)).unwrap();
        assert_eq!(plan.recreate, [partition(0, 0)]);
        let refusal = start(&asked(), dirs, with_isr(&[&[A]], 3, 1)).unwrap_err();
        assert!(matches!(refusal, StartupConflict::Missing { .. }), "{refusal}");
    }
}

#[test]
fn a_node_of_a_kafka_cluster_is_imported_only_if_no_other_broker_is_needed() {
    use UnknownLogsPolicy::{Refuse, SetAside, TakeIn};
    let cases = [
        ("all partitions were reassigned to it", 1, 1, true, true),
        ("it is in sync and starts alone", 1, 2, false, true),
        ("the other replica would join", 1, 2, true, false),
        ("it is out of sync", 2, 2, false, false),
        ("it has no replica", 3, 2, false, false),
    ];
    for (case, node_id, replicas, has_peers, is_safe) in cases {
        for unknown in [Refuse, TakeIn, SetAside] {
            let fault = Some(MetadataFault::Foreign { path: "/a/x.log".into() });
            let kafka = MetadataScan { fault, ..replicated(&[&[A]], replicas) };
            let home = DirInventory { meta: None, ..home_of(dir("/a", A, &[(0, 0)])) };
            let settings = StartupSettings { node_id, has_peers, unknown, ..asked() };
            match start(&settings, vec![home], kafka) {
                Ok(plan) => assert!(is_safe && plan.renew_metadata, "{case}"),
                Err(refusal) => {
                    assert!(!is_safe || unknown == Refuse, "{case}: {refusal}");
                    assert_eq!(refusal.to_string().contains("=import"), is_safe, "{case}");
                }
            }
        }
    }
}

#[test]
fn logs_are_not_imported_into_a_new_cluster_of_several_nodes() {
    let import = |has_peers, forms_cluster| {
        let unknown = UnknownLogsPolicy::TakeIn;
        let settings = StartupSettings { unknown, has_peers, forms_cluster, ..asked() };
        let plan = start(&settings, vec![dir("/a", A, &[(0, 1)])], MetadataScan::default());
        plan.map(|plan| plan.import.len())
    };
    assert_eq!(import(true, true), Err(StartupConflict::ImportWithPeers));
    assert_eq!(import(true, false), Ok(1), "the other nodes were started first");
    assert_eq!(import(false, true), Ok(1), "the node starts alone");
}

#[test]
fn mounting_or_repairing_a_volume_as_advised_lets_the_broker_start() {
    let home = || home_of(dir("/a", A, &[(0, 0)]));
    let other = || dir("/b", B, &[(0, 1)]);
    let mounted_at = |path: &str| DirInventory { mounted_at: Some(path.into()), ..fresh("/b") };
    let awaited = DirInventory { awaits_mount: Some("/b".into()), ..fresh("/b") };
    let failed = DirInventory { unusable: Some("I/O error".into()), ..fresh("/a") };
    let cases = [
        (vec![home(), mounted_at("/")], "mount it"),
        (vec![home(), mounted_at("/b/new")], "unmount that"),
        (vec![home(), awaited], "/etc/fstab lists: mount it"),
        (vec![failed, other()], "fix that"),
    ];
    for (dirs, advice) in cases {
        let text = start(&asked(), dirs, metadata(&[&[A, B]])).unwrap_err().to_string();
        assert!(text.contains(advice), "{text}");
    }
    let plan = start(&asked(), vec![home(), other()], metadata(&[&[A, B]])).unwrap();
    assert!(plan.recreate.is_empty() && plan.quarantined().next().is_none());
}

/// Generates directories with distinct ids, and partitions spread over them.
fn worlds() -> impl Strategy<Value = (Vec<DirInventory>, MetadataScan)> {
    let ids = [A, B, Uuid::from_u128(0xc)];
    let assigned = proptest::collection::vec(0..3_usize, 0..8);
    let found = proptest::collection::vec((0..4_u128, 0..3_i32, 0..3_usize), 0..10);
    let states = proptest::collection::vec(0..5_u8, 3);
    (assigned, found, states, 0..4_usize).prop_map(move |(assigned, found, states, home)| {
        let mut dirs = Vec::new();
        for (at, (id, state)) in ids.into_iter().zip(states).enumerate() {
            let path = ["/a", "/b", "/c"][at];
            let here: Vec<_> =
                found.iter().filter(|(_, _, dir)| *dir == at).map(|(t, p, _)| (*t, *p)).collect();
            let mut seen = match state {
                0 => fresh(path),
                1 => DirInventory { exists: false, ..fresh(path) },
                _ => dir(path, id, &here),
            };
            seen.was_closed = state == 2;
            seen.has_metadata = home == at && seen.meta.is_some();
            dirs.push(seen);
        }
        let topics: Vec<Vec<Uuid>> =
            assigned.chunks(2).map(|dirs| dirs.iter().map(|dir| ids[*dir]).collect()).collect();
        let topics: Vec<&[Uuid]> = topics.iter().map(Vec::as_slice).collect();
        (dirs, metadata(&topics))
    })
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(11),
        ..ProptestConfig::with_cases(2_000)
    })]

    /// With default settings, startup either finds every log in place or fails.
    #[test]
    fn no_log_is_discarded_automatically((dirs, known) in worlds()) {
        let has_metadata = dirs.iter().any(|dir| dir.has_metadata);
        if let Ok(plan) = start(&asked(), dirs.clone(), known.clone()) {
            prop_assert!(plan.deleted_logs.is_empty() && plan.import.is_empty());
            prop_assert!(!plan.renew_metadata);
            for (partition, _) in dirs.iter().flat_map(|dir| &dir.partitions) {
                prop_assert!(has_metadata, "{partition} is hidden");
                let claimed = known.image.partition(&partition.topic, partition.partition);
                prop_assert!(claimed.is_some(), "{partition} is hidden");
                prop_assert!(!plan.recreate.contains(partition), "{partition} is emptied");
            }
        }
    }

    /// Reversing the order of the directories gives the same outcome.
    #[test]
    fn order_decides_nothing((dirs, known) in worlds()) {
        let mut turned = dirs.clone();
        turned.reverse();
        let one = start(&asked(), dirs.clone(), known.clone());
        let other = start(&asked(), turned, known);
        prop_assert_eq!(one.is_ok(), other.is_ok(), "{:?} {:?}", one, other);
        if let (Ok(one), Ok(other)) = (one, other) {
            prop_assert_eq!(one.recreate, other.recreate);
            if dirs.iter().any(|dir| dir.has_metadata) {
                prop_assert_eq!(one.metadata_dir, other.metadata_dir);
            }
        }
    }

    /// The overrides that the error messages recommend do let the broker start.
    #[test]
    fn every_refusal_has_a_remedy((dirs, known) in worlds()) {
        let asked = StartupSettings {
            unknown: UnknownLogsPolicy::TakeIn,
            missing: MissingLogsPolicy::MakeAnew,
            ..asked()
        };
        match start(&asked, dirs, known) {
            Ok(_) | Err(StartupConflict::Twofold { .. }) => {}
            Err(refusal) => prop_assert!(false, "{refusal}"),
        }
    }
}

#[test]
fn a_log_without_its_epoch_checkpoint_is_imported_at_the_epoch_of_its_last_batch() {
    let (disk, dir) = (CrashDisk::new(), Path::new("/a/t-0"));
    disk.create_dir_all(dir).unwrap();
    let batches = [(0, 2), (1, 5)].map(|(offset, epoch)| {
        let mut builder = BatchBuilder::new();
        builder.push(0, None, Some(b"value"), &[]);
        let batch = builder.finish(Compression::None).to_bytes();
        let mut header = BatchHeader::parse(&batch).unwrap();
        (header.base_offset, header.partition_leader_epoch) = (Offset(offset), LeaderEpoch(epoch));
        [&header.encode(), &batch[BatchHeader::SIZE..]].concat()
    });
    for (base, bytes) in [(0, batches.concat()), (2, Vec::new())] {
        let file = disk.open(&dir.join(format!("{base:020}.log")), OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(&bytes)], 0).unwrap();
    }
    let log = FoundLog { dir: "/a".into(), partition: TopicPartition::new("t", 0), topic_id: None };
    assert_eq!(log.traces(&disk).epoch, LeaderEpoch(5));
}

#[test]
fn the_remnant_of_a_deleted_log_is_quarantined_but_a_foreign_directory_is_not() {
    let disk = CrashDisk::new();
    for dir in ["/a/t0-0", "/a/t1-0", "/a/t2-0", "/a/backup-2024"] {
        disk.create_dir_all(Path::new(dir)).unwrap();
    }
    for (path, text) in [
        ("/a/recovery-point-offset-checkpoint", "0\n1\nt0 0 13\n"),
        ("/a/t1-0/leader-epoch-checkpoint", "0\n0\n"),
        ("/a/log-start-offset-checkpoint", "0\n1\nt2 0 13\n"),
        ("/a/backup-2024/notes", "mine"),
    ] {
        let file = disk.open(Path::new(path), OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(text.as_bytes())], 0).unwrap();
    }
    let asked = StartupSettings { log_dirs: vec!["/a".into()], ..asked() };
    let plan = decide(&asked, &inspect(&disk, &asked).unwrap()).unwrap();
    let quarantined: Vec<_> = plan.quarantined().map(|log| log.partition.clone()).collect();
    assert_eq!(quarantined, [partition(0, 0), partition(1, 0), partition(2, 0)]);
}
