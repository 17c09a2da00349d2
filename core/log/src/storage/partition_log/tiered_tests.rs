//! Tests of local retention, and of what replicas know about the tiered records.

use std::sync::Arc;

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, Compression};

use super::super::tests::{append, batch, fresh, open_with, try_open_with};
use super::*;
use crate::storage::crash::{CrashDisk, ErrnoDisk};
use crate::storage::{LogConfig, LogState, Owner, TruncationReason};

fn open_tiered(disk: &CrashDisk, end: i64) -> PartitionLog {
    open_with_range(disk, TieredRange { start: Offset::ZERO, end: Offset(end) })
}

fn open_with_range(disk: &CrashDisk, range: TieredRange) -> PartitionLog {
    let tiered = Some(range);
    let config = LogConfig { tiered, retention_ms: 1_000, ..LogConfig::default() };
    open_with(disk, LogState::default(), Arc::new(config))
}

#[test]
fn a_replica_behind_the_tiered_range_keeps_the_epochs_of_its_records() {
    for (start, end) in [(3, 3), (3, 9), (4, 4), (7, 7), (7, 9)] {
        let (disk, mut log) = fresh();
        append(&mut log, 1, batch(7, 0, 0, 2)).unwrap();
        append(&mut log, 2, batch(7, 0, 2, 2)).unwrap();
        drop(log);
        let range = TieredRange { start: Offset(start), end: Offset(end) };
        let mut log = open_with_range(&disk, range);
        for local_start in [Offset(0), Offset(1)] {
            log.advance_log_start(local_start).unwrap();
            log.validate_state();
            assert_eq!(log.epochs.epoch_for_offset(local_start), Some(LeaderEpoch(1)));
            assert_eq!(log.last_epoch(), Some(LeaderEpoch(2)));
        }
    }
}

#[test]
fn a_checkpointed_epoch_beyond_the_end_is_dropped() {
    let (disk, mut log) = fresh();
    append(&mut log, 1, batch(7, 0, 0, 2)).unwrap();
    log.epochs.truncate_from_start(Offset(7));
    log.write_epochs().unwrap();
    drop(log);
    let log = open_with_range(&disk, TieredRange::empty_at(Offset(7)));
    log.validate_state();
    assert_eq!(log.unreached_tiered_end(), Some(Offset(7)));
}

#[test]
fn a_future_timestamp_delays_the_total_retention_but_not_the_local_one() {
    let (disk, _) = fresh();
    let mut log = open_tiered(&disk, 0);
    let later = Tick::at(60_000);
    let mut builder = BatchBuilder::new();
    builder.push(later.wall_ms + 86_400_000, None, Some(b"value"), &[]);
    let records = builder.build(Offset::ZERO, LeaderEpoch(0), Compression::None);
    log.append_as_follower(Tick::at(1_000), &records).unwrap();
    assert_eq!(log.apply_retention(later, Offset(1)).unwrap().segments, 0);
    let local = log.local_tier(later, 1_000, Offset(1)).unwrap();
    assert_eq!(local.segments.len(), 2, "the segment is closed, so that it is copied");
    assert_eq!(local.expired_segments, 0);

    drop(log);
    assert_eq!(open_tiered(&disk, 1).apply_retention(later, Offset(1)).unwrap().segments, 1);
}

#[test]
fn a_new_replica_knows_the_epochs_and_producers_of_the_tiered_records() {
    let (disk, _) = fresh();
    let mut leader = open_tiered(&disk, 4);
    append(&mut leader, 0, batch(7, 0, 0, 2)).unwrap();
    append(&mut leader, 1, batch(8, 0, 0, 2)).unwrap();
    append(&mut leader, 2, batch(8, 0, 2, 2)).unwrap();
    let start = leader.advance_log_start(Offset(4)).unwrap();
    let encoded = leader.tiered_history(start).encode();
    assert_eq!(TieredHistory::decode(&encoded.slice(..encoded.len() - 1), start), None);
    assert_eq!(TieredHistory::decode(&encoded, Offset(3)), None);
    let history = TieredHistory::decode(&encoded, start).unwrap();

    let (disk, _) = fresh();
    let now = Tick::at(1_000);
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let path = std::path::Path::new("/logs");
    let id = uuid::Uuid::from_u128(7);
    let dir = crate::storage::LogDir::open(Arc::new(disk.clone()), path, &owner, id, now).unwrap();
    let mut replica = open_tiered(&disk, 4);
    let config = Arc::new(replica.log().config().clone());
    replica.truncate_fully_and_start_at(&dir, now, start, TruncationReason::OutOfRange).unwrap();
    replica.adopt_tiered_history(now, &history).unwrap();
    let local = leader.read(start, u32::MAX, Offset(6)).unwrap().read_to_vec().unwrap();
    replica.append_as_follower(now, &local).unwrap();

    let check = |mut log: PartitionLog| {
        log.validate_state();
        assert_eq!(log.epoch_end_for_consumer(LeaderEpoch(0)), Some((LeaderEpoch(0), Offset(2))));
        for producer in [7, 8] {
            assert!(append(&mut log, 3, batch(producer, 0, 0, 2)).unwrap().duplicate);
        }
    };
    check(leader);
    check(replica);
    check(open_tiered(&disk, 4));

    let full = Arc::new(ErrnoDisk::over(Arc::new(fresh().0)));
    let mut replica = try_open_with(full.clone(), LogState::default(), config).unwrap();
    replica.truncate_fully_and_start_at(&dir, now, start, TruncationReason::OutOfRange).unwrap();
    full.fail_writes(full.calls(), u64::MAX, 28);
    replica.adopt_tiered_history(now, &history).unwrap_err();
    full.fail(0, 0, 28);
    replica.append_as_follower(now, &local).unwrap();
    check(replica);
}
