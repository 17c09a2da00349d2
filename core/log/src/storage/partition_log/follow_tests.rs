//! Tests that a follower's log converges to its leader's from any starting state.

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use proptest::prelude::*;

use super::super::tests::{append, batch, fresh, open, open_with, try_open};
use super::*;
use crate::storage::TruncationReason::Diverged;
use crate::storage::crash::{ErrnoDisk, Survival};
use crate::storage::{LogDir, LogState, Owner};

/// Fetches as a follower until caught up, and returns the number of truncations.
pub(in super::super) fn catch_up(
    dir: &LogDir,
    leader: &mut PartitionLog,
    follower: &mut PartitionLog,
) -> usize {
    let mut cuts = 0;
    for _ in 0..1_000 {
        let from = follower.log().log_end_offset();
        let last = follower.last_epoch().unwrap_or(LeaderEpoch::NONE);
        let end = leader.log().log_end_offset();
        match leader.read_after(from, last, 400, end).expect("the offset is in the leader's log") {
            super::super::LogRead::Diverging { epoch, end_offset } => {
                cuts += 1;
                let common = follower.truncation_offset(epoch, end_offset).expect("read");
                assert!(common < from, "every truncation makes progress");
                follower.truncate_in(dir, Tick::at(1), common, Diverged).expect("cut");
            }
            super::super::LogRead::Records(slice) if slice.is_empty() => return cuts,
            super::super::LogRead::Records(slice) => {
                let records = slice.read_to_vec().expect("read");
                let done = follower.append_as_follower(Tick::at(1), &records).expect("appended");
                assert_eq!(done.corruption, None);
            }
        }
    }
    panic!("the follower never catches up");
}

pub(in super::super) fn whole(log: &mut PartitionLog) -> Vec<u8> {
    let (from, end) = (log.log().log_start_offset(), log.log().log_end_offset());
    let mut bytes = Vec::new();
    let mut at = from;
    while at < end {
        let part = log.read(at, u32::MAX, end).expect("read").read_to_vec().expect("read");
        at = BatchIter::new(&part).last().expect("a batch").expect("whole").header.next_offset();
        bytes.extend(part);
    }
    bytes
}

pub(in super::super) fn dir(disk: &crate::storage::crash::CrashDisk) -> LogDir {
    let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
    let (path, id) = (Path::new("/logs"), uuid::Uuid::from_u128(7));
    LogDir::open(Arc::new(disk.clone()), path, &owner, id, Tick::at(1)).expect("opens")
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]

    /// Two brokers alternate as leader. The returning one has records that the other never saw, and
    /// must end up with the same bytes, epochs and producer state.
    #[test]
    fn divergent_logs_converge(
        terms in prop::collection::vec((any::<bool>(), 0..6usize, any::<bool>()), 1..12),
    ) {
        let (one, two) = (fresh(), fresh());
        let dirs = [dir(&one.0), dir(&two.0)];
        let mut logs = [one.1, two.1];
        let mut sequence = 0;
        for (epoch, (first_leads, batches, heard)) in (0..).zip(terms) {
            let [a, b] = &mut logs;
            let (leader, follower, at) =
                if first_leads { (a, b, &dirs[1]) } else { (b, a, &dirs[0]) };
            leader.begin_epoch(LeaderEpoch(epoch), true);
            for _ in 0..batches {
                // Use a new producer each time, so that records missing from the other log cause no
                // sequence gap.
                append(leader, epoch, batch(100 + sequence, 0, 0, 2)).expect("appended");
                sequence += 1;
            }
            if heard {
                catch_up(at, leader, follower);
            }
        }
        let [leader, follower] = &mut logs;
        leader.begin_epoch(LeaderEpoch(100), true);
        catch_up(&dirs[1], leader, follower);
        prop_assert_eq!(whole(leader), whole(follower));
        prop_assert_eq!(leader.log().log_end_offset(), follower.log().log_end_offset());
        for (id, state) in leader.producers().iter() {
            let known = follower.producers().get(id);
            prop_assert_eq!(Some(state.batches()), known.map(|known| known.batches()));
        }
        prop_assert_eq!(leader.producers().len(), follower.producers().len());
    }
}

#[test]
fn a_truncated_batch_is_written_again_whichever_call_of_the_truncation_has_failed() {
    const NO_SPACE: i32 = 28;
    let (disk, _) = fresh();
    let mut postponed_checkpoints = 0;
    for (failing, empties) in (0..60).flat_map(|call| [(call, false), (call, true)]) {
        let disk = disk.copy_files();
        let dir = dir(&disk);
        let errors = Arc::new(ErrnoDisk::over(Arc::new(disk)));
        let mut log = try_open(errors.clone(), LogState::default()).unwrap();
        append(&mut log, 0, batch(7, 0, 0, 1)).unwrap();
        append(&mut log, 1, batch(7, 0, 1, 1)).unwrap();
        log.take_snapshot().unwrap();
        let truncate = |log: &mut PartitionLog| match empties {
            true => log.truncate_fully_and_start_at(&dir, Tick::at(1), Offset(1), Diverged),
            false => log.truncate_in(&dir, Tick::at(1), Offset(1), Diverged).map(drop),
        };

        errors.fail(errors.calls() + failing, 1, NO_SPACE);
        let first_attempt = truncate(&mut log);
        errors.fail(0, 0, NO_SPACE);
        if log.log().health().is_offline() {
            continue;
        }
        if log.log().log_end_offset() > Offset(1) {
            assert!(first_attempt.is_err());
            truncate(&mut log).unwrap();
        }
        postponed_checkpoints += u32::from(!empties && log.epochs_dirty);
        log.validate_state();
        let retry = append(&mut log, 2, batch(7, 0, 1, 1)).unwrap();
        assert_eq!((retry.duplicate, retry.log_end), (false, Offset(2)), "call {failing}");
    }
    assert!(postponed_checkpoints > 0, "a full disk takes the directory offline");
}

#[test]
fn corrupt_fetched_batches_are_rejected() {
    let (_, mut leader) = fresh();
    let (_, mut follower) = fresh();
    for id in 0..3 {
        append(&mut leader, 1, batch(id, 0, 0, 2)).expect("appended");
    }
    let mut records = whole(&mut leader);
    let second = BatchIter::new(&records).nth(1).expect("three").expect("whole").position;
    *records.get_mut(second + 70).expect("a record") ^= 1;
    let done = follower.append_as_follower(Tick::at(1), &records).expect("appended");
    assert!(matches!(done.corruption, Some(RecordError::Crc { .. })));
    assert_eq!(follower.log().log_end_offset(), Offset(2));
    // An incomplete last batch arrives again with the next fetch, and existing batches are skipped.
    let records = Bytes::from(whole(&mut leader));
    let cut = records.slice(..records.len() - 1);
    assert_eq!(follower.append_as_follower(Tick::at(1), &cut).expect("appended").corruption, None);
    assert_eq!(follower.log().log_end_offset(), Offset(4));
    follower.append_as_follower(Tick::at(1), &records).expect("appended");
    assert_eq!(whole(&mut follower), records);
}

#[test]
fn batches_with_decreasing_offsets_are_rejected() {
    let (_, mut leader) = fresh();
    let (_, mut follower) = fresh();
    for id in 0..2 {
        append(&mut leader, 1, batch(id, 0, 0, 2)).expect("appended");
    }
    let records = whole(&mut leader);
    let twice = [records.as_slice(), &records].concat();
    assert!(follower.append_as_follower(Tick::at(1), &twice).is_err());
    assert!(records.starts_with(&whole(&mut follower)));
    // The rejected append leaves both the log and its directory usable.
    follower.append_as_follower(Tick::at(1), &records).expect("appended");
    assert_eq!(whole(&mut follower), records);
}

#[test]
fn a_follower_below_the_log_start_truncates_fully() {
    let (disk, mut follower) = fresh();
    append(&mut follower, 1, batch(5, 0, 0, 2)).expect("appended");
    follower
        .truncate_fully_and_start_at(&dir(&disk), Tick::at(1), Offset(40), Diverged)
        .expect("emptied");
    assert_eq!(follower.log().log_start_offset(), Offset(40));
    assert_eq!(follower.log().log_end_offset(), Offset(40));
    assert!(follower.producers().is_empty() && follower.epochs().entries().is_empty());
}

/// When records were deleted up to the middle of a batch, the follower takes the whole batch.
#[test]
fn a_log_that_begins_inside_a_batch_is_followed() {
    let (mut leader, follower) = (fresh().1, fresh());
    append(&mut leader, 0, batch(1, 0, 0, 3)).expect("appended");
    let records = leader.read(Offset(0), u32::MAX, Offset(3)).expect("read");
    let records = records.read_to_vec().expect("read");
    let (dir, mut log) = (dir(&follower.0), follower.1);
    log.truncate_fully_and_start_at(&dir, Tick::at(1), Offset(2), Diverged).expect("empty");
    assert_eq!(log.begins_inside(&records), Some(Offset(0)));
    log.truncate_fully_and_start_at(&dir, Tick::at(1), Offset(0), Diverged).expect("empty");
    assert_eq!(log.begins_inside(&records), None);
    log.append_as_follower(Tick::at(1), &records).expect("appended");
    assert_eq!(log.log().log_end_offset(), Offset(3));
    assert_eq!(log.begins_inside(&records), None, "the log is not empty");
}

/// A leader has lost its newest records, and no other replica has them. Followers must still be
/// able to reach its log end offset, because writes are rejected until enough of them do.
#[test]
fn followers_reach_an_end_that_was_lost() {
    let (disk, mut leader) = fresh();
    append(&mut leader, 1, batch(1, 0, 0, 3)).expect("appended");
    drop(leader);
    let state = LogState { end: Offset(9), ..LogState::default() };
    let mut leader = open(&disk.restart(Survival::Written), state);
    assert_eq!(leader.log().lost_tail_start(), Some(Offset(3)));
    let (disk, mut follower) = fresh();
    catch_up(&dir(&disk), &mut leader, &mut follower);
    assert_eq!(follower.log().log_end_offset(), Offset(3));

    let (now, epoch) = (Tick::at(1), LeaderEpoch(2));
    leader.begin_epoch(epoch, true);
    let mark =
        leader.mark_lost_tail(now, epoch, None).expect("written").expect("the tail was lost");
    assert_eq!((mark.first_offset, mark.log_end), (Offset(9), Offset(10)));
    assert_eq!(leader.mark_lost_tail(now, epoch, None).expect("nothing to do"), None);
    catch_up(&dir(&disk), &mut leader, &mut follower);
    assert_eq!(follower.log().log_end_offset(), Offset(10));
    assert_eq!(follower.last_epoch(), Some(epoch));

    // Whichever of them leads, a replica that returns with some of the lost records truncates them.
    for source in [&mut leader, &mut follower] {
        let (disk, mut absent) = fresh();
        for sequence in [0, 3] {
            append(&mut absent, 1, batch(1, 0, sequence, 3)).expect("appended");
        }
        assert_eq!(catch_up(&dir(&disk), source, &mut absent), 1);
        assert_eq!(whole(&mut absent), whole(source));
    }
}

#[test]
fn a_follower_that_is_ahead_of_a_mirrored_leader_truncates_only_the_excess() {
    use crate::mirror::MirrorWrite;

    let (disk, mut follower) = fresh();
    let (_, mut leader) = fresh();
    let mut builder = BatchBuilder::new();
    builder.push(1, None, Some(b"value"), &[]);
    let source =
        |offset, epoch| builder.build(Offset(offset), LeaderEpoch(epoch), Compression::None);
    follower.append_as_follower(Tick::at(1), &[source(0, 3), source(1, 7)].concat()).unwrap();
    let dir = dir(&disk);
    leader.begin_mirroring();
    // The second write was fetched for a longer log, and would leave a gap.
    for offset in [0, 2] {
        let write = MirrorWrite::Append { from: Offset(offset), records: source(offset, 3) };
        leader.write_mirrored(&dir, Tick::at(1), &write).unwrap();
    }
    assert_eq!(leader.epoch_end_for_consumer(LeaderEpoch(7)), Some((LeaderEpoch(3), Offset(1))));
    assert_eq!(catch_up(&dir, &mut leader, &mut follower), 1);
    assert_eq!(whole(&mut follower), source(0, 3));
}

#[test]
fn a_slice_never_has_the_batches_that_have_replaced_its_own() {
    let (disk, mut log) = fresh();
    for _ in 0..3 {
        append(&mut log, 1, batch(-1, -1, -1, 1)).unwrap();
    }
    let read = |log: &mut PartitionLog, from, to| log.read(Offset(from), u32::MAX, Offset(to));
    let kept = read(&mut log, 0, 1).unwrap();
    let replaced = read(&mut log, 0, 3).unwrap();
    // The log opens the file again, so that the slices have another handle than it has.
    log.release_handles();
    log.truncate_in(&dir(&disk), Tick::at(1), Offset(1), Diverged).unwrap();
    for _ in 0..2 {
        append(&mut log, 2, batch(-1, -1, -1, 1)).unwrap();
    }
    assert!(replaced.read_to_vec().is_err() && replaced.check_not_truncated().is_err());
    for slice in [kept, read(&mut log, 0, 3).unwrap()] {
        assert!(slice.read_to_vec().is_ok() && slice.check_not_truncated().is_ok());
    }
}

#[test]
fn a_follower_may_lack_only_the_first_records_that_retention_may_delete() {
    use ottla_metadata::TieredRange;

    let size = batch(-1, -1, -1, 1).len() as i64;
    let keeps_all = LogConfig { retention_ms: -1, ..LogConfig::default() };
    let tiered = |end| Some(TieredRange { end: Offset(end), ..TieredRange::empty_at(Offset(0)) });
    let cases = [
        (keeps_all.clone(), false),
        (LogConfig { retention_ms: 5_000, ..keeps_all.clone() }, false),
        (LogConfig { retention_ms: 500, ..keeps_all.clone() }, true),
        (LogConfig { retention_ms: 500, delete: false, ..keeps_all.clone() }, false),
        (LogConfig { retention_bytes: 4 * size, ..keeps_all.clone() }, false),
        (LogConfig { retention_bytes: 3 * size, ..keeps_all.clone() }, true),
        (LogConfig { tiered: tiered(1), retention_ms: 500, ..keeps_all.clone() }, false),
        (LogConfig { tiered: tiered(2), ..keeps_all }, true),
    ];
    for (config, may_lack) in cases {
        let mut log = open_with(&fresh().0, LogState::default(), config.clone().into());
        for _ in 0..5 {
            append(&mut log, 1, batch(-1, -1, -1, 1)).unwrap();
        }
        let now = Tick::at(2_000);
        assert!(log.check_follower_start(now, Offset(0)).is_ok());
        assert_eq!(log.check_follower_start(now, Offset(2)).is_ok(), may_lack, "{config:?}");
    }
}

#[test]
fn a_segment_is_due_for_copying_by_its_age_or_by_the_bytes_after_it() {
    let size = batch(-1, -1, -1, 1).len() as i64;
    for (copy_lag_ms, copy_lag_bytes, start) in [
        (0, -1, None),
        (5_000, 0, None),
        (500, -1, None),
        (5_000, -1, Some(0)),
        (-1, -1, Some(0)),
        (5_000, 2 * size, Some(3)),
    ] {
        let segment_bytes = size as u32;
        let config = LogConfig { segment_bytes, copy_lag_ms, copy_lag_bytes, ..Default::default() };
        let mut log = open_with(&fresh().0, LogState::default(), config.clone().into());
        for _ in 0..5 {
            append(&mut log, 1, batch(-1, -1, -1, 1)).unwrap();
        }
        assert_eq!(log.copy_lag_start(Tick::at(2_000)), start.map(Offset), "{config:?}");
    }
}

#[test]
fn a_read_that_its_limit_stops_does_not_go_on_in_the_next_segment() {
    let (_, mut log) = fresh();
    for records in [1, 20, 20, 1] {
        append(&mut log, 1, batch(-1, -1, -1, records)).unwrap();
    }
    assert!(log.log().segment_count() > 1);
    // The limit has room for the first and the last batch, but not for those between them.
    let size = batch(-1, -1, -1, 1).len() as u32;
    assert_eq!(log.read(Offset(0), 2 * size, Offset(42)).unwrap().length, size);
}
