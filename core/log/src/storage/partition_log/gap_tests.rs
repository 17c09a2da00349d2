//! Tests of logs with offset gaps, empty batches and empty segments, as compaction leaves them.

use std::path::Path;

use super::replace::tests::{Fate, NOW, Rig, batch, config, only, rules};
use super::*;
use crate::storage::Disk;
use crate::storage::TruncationReason::Diverged;
use crate::storage::crash::Survival;

/// The offsets 0 to 21: an empty segment, one whose records start late and end early, one with an
/// empty batch, and two untouched ones.
fn compacted() -> Rig {
    let mut rig = Rig::filled(22);
    rig.compact(0..1, only(&[])).unwrap();
    rig.compact(1..3, only(&[6, 9])).unwrap();
    rig.compact(2..3, |offset| if offset == 14 { Fate::Emptied } else { Fate::Removed }).unwrap();
    rig
}

/// Fetches until the follower has caught up, and returns how often it truncated.
fn catch_up(leader: &mut Rig, follower: &mut Rig) -> usize {
    let (end, mut truncations) = (leader.log.log().log_end_offset(), 0);
    for _ in 0..100 {
        let from = follower.log.log().log_end_offset();
        let epoch = follower.log.last_epoch().unwrap_or(LeaderEpoch::NONE);
        match leader.log.read_after(from, epoch, 150, end).unwrap() {
            LogRead::Diverging { epoch, end_offset } => {
                truncations += 1;
                let common = follower.log.truncation_offset(epoch, end_offset).unwrap();
                follower.log.truncate_in(&follower.dir, NOW, common, Diverged).unwrap();
            }
            LogRead::Records(slice) if slice.is_empty() => return truncations,
            LogRead::Records(slice) => {
                follower.log.append_as_follower(NOW, &slice.read_to_vec().unwrap()).unwrap();
            }
        }
    }
    panic!("the follower never catches up");
}

#[test]
fn reads_and_timestamp_lookups_at_removed_offsets_find_the_next_record() {
    let mut rig = compacted();
    for survival in [Survival::Written, Survival::Synced, Survival::Written] {
        let batches = [6, 9, 14, 16, 17, 18, 19, 20, 21];
        for offset in 0..22 {
            let mut next = batches.into_iter().filter(|it| *it >= offset).map(Offset);
            let first = rig.headers_from(Offset(offset)).first().map(|it| it.base_offset);
            assert_eq!(first, next.clone().next());
            let found = rig.log.find_offset(OffsetQuery::Timestamp(1_000 + offset)).unwrap();
            assert_eq!(found.map(|it| it.offset), next.find(|it| *it != Offset(14)));
        }
        assert!(rig.log.read(Offset(10), 1_000, Offset(13)).unwrap().is_empty());
        rig = rig.restart(survival);
    }
    rig.assert_healthy();
}

#[test]
fn gaps_are_no_loss_when_the_recovery_points_are_gone_after_a_power_loss() {
    let mut rig = compacted();
    let state =
        crate::storage::CleanerState { first_dirty: Some(Offset(16)), ..Default::default() };
    rig.dir.set_cleaner_state(&rig.log.log().segment_snapshot(), state);
    rig.checkpoint();
    rig.disk.remove_file(Path::new("/logs/recovery-point-offset-checkpoint")).unwrap();
    rig.disk.sync_dir(Path::new("/logs")).unwrap();
    let before = rig.offsets();
    assert_eq!(rig.restart(Survival::Synced).offsets(), before);
}

#[test]
fn the_largest_timestamp_is_that_of_a_record_and_not_of_an_empty_batch() {
    let mut rig = Rig::filled(8);
    rig.log.roll_if_older(NOW.plus_ms(10), 1).unwrap();
    rig.sync();
    let fate = |offset| if offset == 7 { Fate::Emptied } else { only(&[2, 5])(offset) };
    rig.compact(1..2, fate).unwrap();
    let newest = |rig: &mut Rig| rig.log.find_offset(OffsetQuery::MaxTimestamp).unwrap();
    assert_eq!(newest(&mut rig).map(|it| it.offset), Some(Offset(5)));
    rig.compact(1..2, |offset| if offset == 7 { Fate::Kept } else { Fate::Removed }).unwrap();
    assert_eq!(newest(&mut rig).map(|it| it.offset), Some(Offset(3)));
}

#[test]
fn a_new_replica_crosses_gaps_and_keeps_them_through_a_power_loss() {
    let (mut leader, mut follower) = (Rig::filled(22), Rig::filled(0));
    leader.compact(0..5, only(&[1, 3, 5, 7, 13, 15, 19])).unwrap();
    assert_eq!(catch_up(&mut leader, &mut follower), 0);
    // Synced, but without a checkpoint that says so.
    follower.sync();
    let mut follower = follower.restart(Survival::Synced);
    assert_eq!(follower.offsets(), leader.offsets());
    assert_eq!(follower.log.extent(Offset(22)), leader.log.extent(Offset(22)));
    let sequence = |rig: &Rig| rig.log.producers().iter().next().map(|it| it.1.last_sequence());
    assert_eq!(sequence(&follower), Some(21));
}

#[test]
fn a_gap_wider_than_a_segment_can_span_starts_a_new_one() {
    let offsets = [3, 4, 1 << 31, (1 << 31) + 4, 1 << 33, (1 << 33) + 1];
    let mut rig = Rig::filled(0);
    let records = offsets.map(|offset| batch(offset, 0)).concat();
    rig.log.append_as_follower(NOW, &records).unwrap();
    rig.sync();
    rig.checkpoint();
    assert_eq!(rig.files("log"), [0, 5, 1 << 33]);
    let mut rig = rig.restart(Survival::Synced);
    assert_eq!(rig.offsets(), offsets);
    rig.assert_healthy();
}

/// The new leader has copied a log in which the first batches of epoch 1 were already gone.
#[test]
fn diverging_records_inside_the_leaders_gap_are_truncated() {
    let (mut old_leader, mut first) = (Rig::filled(9), Rig::filled(6));
    first.append(6..14, 1);
    first.compact(1..3, only(&[4, 11])).unwrap();
    let mut leader = Rig::filled(0);
    catch_up(&mut first, &mut leader);
    for restarts in [false, true] {
        if restarts {
            leader.sync();
            (leader, old_leader) = (leader.restart(Survival::Written), Rig::filled(9));
        }
        assert_eq!(catch_up(&mut leader, &mut old_leader), 1);
        assert_eq!(old_leader.offsets(), [0, 1, 2, 3, 4, 11, 12, 13]);
        // A consumer that has read offset 5 of epoch 0 is told of no truncation.
        let end = leader.log.epoch_end_for_consumer(LeaderEpoch(0));
        assert_eq!(end, Some((LeaderEpoch(0), Offset(11))));
    }
    let mut in_sync = Rig::filled(6);
    assert_eq!(catch_up(&mut first, &mut in_sync), 0, "a leader that saw the epoch start knows it");
}

#[test]
fn a_truncation_inside_a_gap_ends_the_log_at_its_last_batch() {
    for (offset, end) in [(16, 15), (13, 10), (12, 10), (8, 7), (5, 0), (2, 0)] {
        let mut rig = compacted().restart(Survival::Written);
        rig.log.truncate_in(&rig.dir, NOW, Offset(offset), Diverged).unwrap();
        assert_eq!(rig.log.log().log_end_offset(), Offset(end), "at {offset}");
        rig.checkpoint();
        let reopened = Rig::open(&rig.disk.copy(Survival::Synced)).unwrap();
        assert_eq!(reopened.log.log().log_end_offset(), Offset(end));
        assert_eq!(reopened.log.log().lost_tail_start(), None);
        rig.append(end..end + 6, 1);
        assert_eq!(rig.headers_from(Offset(end)).len(), 6);
    }
}

#[test]
fn retention_spares_a_compacted_log_and_takes_an_empty_segment_with_the_next() {
    let mut rig = compacted();
    let mut retain = |config: LogConfig| {
        rig.log.set_config(Arc::new(config), rules());
        rig.log.apply_retention(NOW, Offset(22)).unwrap();
        rig.log.log().log_start_offset()
    };
    assert_eq!(retain(LogConfig { retention_ms: 1, retention_bytes: 1, ..config() }), Offset(0));
    let expiring_before = |timestamp: i64| LogConfig {
        delete: true,
        retention_ms: NOW.wall_ms - timestamp,
        ..config()
    };
    assert_eq!(retain(expiring_before(1_009)), Offset(0));
    assert_eq!(retain(expiring_before(1_010)), Offset(12));
}
