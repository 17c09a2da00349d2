//! Tests of the coordinator's decisions.

use ottla_metadata::{MetadataRecord, PartitionRecord, TopicRecord};
use ottla_wire::base::Offset;
use uuid::Uuid;

use super::*;

const KEY: LogKey = LogKey { topic_id: Uuid::from_u128(7), partition: 0 };

/// An image with one partition, which broker 1 leads in epoch 5.
fn image() -> MetadataImage {
    let topic = TopicRecord { name: "orders".into(), topic_id: KEY.topic_id };
    let partition = PartitionRecord {
        leader_epoch: LeaderEpoch(5),
        ..PartitionRecord::new(KEY.topic_id, 0, vec![BrokerId(1), BrokerId(2)])
    };
    let records = [MetadataRecord::Topic(topic), MetadataRecord::Partition(partition)];
    MetadataImage::default().apply(&records).unwrap().0
}

fn report(collected: &mut Collected<'_>, broker: i32, epoch: i32, end: i64) {
    let mut led = Leaderships::new();
    note_leadership(&mut led, KEY, LeaderEpoch(epoch));
    let change = LogChange {
        key: KEY,
        start: Offset::ZERO,
        from: Offset::ZERO,
        min_end: Offset::ZERO,
        end: Offset(end),
        stable: Offset(end),
        expired: Default::default(),
        extents: Vec::new(),
    };
    collected.add(BrokerId(broker), &led, Changes { logs: vec![change], ..Changes::default() });
}

#[test]
fn only_the_leader_of_the_cut_speaks_for_a_partition() {
    let image = image();
    let mut collected = Collected::new(&image);
    report(&mut collected, 2, 4, 10);
    report(&mut collected, 1, 3, 20);
    report(&mut collected, 1, 6, 30);
    assert_eq!(collected.missing(), [TopicPartition::new("orders", 0)]);
    report(&mut collected, 1, 5, 40);
    assert!(collected.missing().is_empty());
    let logs = collected.into_changes(&Catalog::default(), true).logs;
    assert_eq!(logs.iter().map(|it| it.end).collect::<Vec<_>>(), [Offset(40)]);
}

#[test]
fn deleted_topics_are_removed_and_without_backup_untiered_ones_too() {
    let image = image();
    let deleted = LogKey { topic_id: Uuid::from_u128(8), partition: 0 };
    let logs = [KEY, deleted].into_iter().map(|key| (key, Default::default())).collect();
    let base = Catalog { logs, ..Catalog::default() };
    assert_eq!(Collected::new(&image).into_changes(&base, true).removed, [deleted]);
    assert_eq!(Collected::new(&image).into_changes(&base, false).removed, [KEY, deleted]);
}

#[test]
fn the_pause_limit_follows_the_speed_of_the_cluster() {
    let mut pacing = Pacing::default();
    pacing.on_cut(Duration::from_secs(1));
    assert!(pacing.pause_limit() > Duration::from_secs(2));
    pacing.on_cut(Duration::from_secs(100));
    assert_eq!(pacing.pause_limit(), MAX_PAUSE);
    pacing.on_cut(Duration::from_millis(1));
    assert_eq!(pacing.pause_limit(), MIN_PAUSE_LIMIT);
}

#[test]
fn failures_back_off_and_a_backlog_does_not() {
    let hour = Duration::from_secs(3_600);
    let mut pacing = Pacing::default();
    let mut delay_after = |ending| {
        pacing.on_ended(ending);
        pacing.delay(ending, hour, Duration::from_secs(1))
    };
    let delays: Vec<_> = (0..100).map(|_| delay_after(Ending::Failed)).collect();
    assert_eq!(
        [delays[0], delays[1], delays[99]],
        [BACKOFF.initial, 2 * BACKOFF.initial, BACKOFF.max]
    );
    assert_eq!(delay_after(Ending::Backlog), Duration::ZERO);
    assert_eq!(delay_after(Ending::Complete), Duration::from_secs(3_599));
    assert_eq!(delay_after(Ending::Failed), BACKOFF.initial);
}

#[test]
fn a_log_is_left_out_only_if_the_metadata_of_the_cut_says_so() {
    let included = image();
    let setting = [(ottla_metadata::BACKUP_EXCLUDE.to_owned(), "true".to_owned())].into();
    let (excluded, _) = included.apply(&included.override_topic_defaults(&setting)).unwrap();
    assert!(Collected::new(&excluded).missing().is_empty());

    let collect = |image| {
        let mut led = Leaderships::new();
        note_leadership(&mut led, KEY, LeaderEpoch(5));
        let logs = vec![LogChange::excluded(KEY, Offset(9))];
        let mut collected = Collected::new(image);
        collected.add(BrokerId(1), &led, Changes { logs, ..Changes::default() });
        collected
    };
    let empty = Catalog::default();
    assert_eq!(collect(&included).missing().len(), 1);
    assert!(collect(&included).into_changes(&empty, true).is_empty());

    let changes = collect(&excluded).into_changes(&empty, true);
    let commit = empty.next_commit(1, crate::Action::Save(changes));
    let catalog = empty.apply(&commit).unwrap();
    assert_eq!(catalog.log(KEY).unwrap().start, Offset(9));
    assert!(collect(&excluded).into_changes(&catalog, true).is_empty());
}
