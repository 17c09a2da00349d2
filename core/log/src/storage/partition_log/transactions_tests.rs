//! Tests that open and aborted transactions match the records on leaders and followers, across
//! crashes, truncation, deletion and damaged indexes.

use std::collections::BTreeMap;
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::{LeaderEpoch, ProducerEpoch};
use ottla_wire::record::{BatchBuilder, BatchIter, Compression};
use proptest::prelude::*;

use super::super::tests::{append, batch, fresh, open, open_with, try_open};
use super::*;
use crate::partition::SequenceError;
use crate::storage::crash::{CrashDisk, ErrnoDisk, Fault, Survival};
use crate::storage::{
    AppendContext, AppendError, AppendOrigin, AppendOutcome, Disk, LogState, OpenMode,
};

const DIR: &str = "/logs/t-0";
const NOW: Tick = Tick { monotonic_ms: 1000, wall_ms: 1000 };

pub(in crate::storage::partition_log) fn verified() -> AppendContext {
    AppendContext { is_verified: true, ..AppendContext::new(LeaderEpoch(0), AppendOrigin::Client) }
}

pub(in crate::storage::partition_log) fn transactional(
    id: i64,
    epoch: i16,
    sequence: i32,
) -> Bytes {
    let builder = BatchBuilder::new().producer(ProducerId(id), ProducerEpoch(epoch), sequence);
    let mut builder = builder.transactional();
    builder.push(1000, None, Some(b"some value"), &[]);
    builder.build(Offset(0), LeaderEpoch::NONE, Compression::None)
}

/// Appends the producer's next batch in epoch 0.
pub(in crate::storage::partition_log) fn write(log: &mut PartitionLog, id: i64) -> AppendOutcome {
    let sequence = log.producers().get(ProducerId(id)).map_or(0, |it| it.last_sequence() + 1);
    log.append_as_leader(NOW, transactional(id, 0, sequence), verified())
}

fn marker(id: i64, epoch: i16, commit: bool) -> Marker {
    let (producer_id, producer_epoch) = (ProducerId(id), ProducerEpoch(epoch));
    Marker { producer_id, producer_epoch, coordinator_epoch: 3, commit }
}

fn mark(log: &mut PartitionLog, marker: Marker, bumps_epoch: bool) -> AppendOutcome {
    let context = AppendContext::new(LeaderEpoch(0), AppendOrigin::Coordinator);
    log.append_as_leader(NOW, marker.to_batch(1000), AppendContext { bumps_epoch, ..context })
}

pub(in crate::storage::partition_log) fn end(
    log: &mut PartitionLog,
    id: i64,
    commit: bool,
) -> AppendOutcome {
    mark(log, marker(id, 0, commit), false)
}

fn flush(log: &mut PartitionLog) -> Result<(), StorageError> {
    if let Some(job) = log.take_flush_job(NOW)? {
        log.flushed(job.run()?);
    }
    Ok(())
}

fn close(mut log: PartitionLog) -> LogState {
    if let Some(job) = log.close(NOW).unwrap() {
        job.run().unwrap();
    }
    LogState { clean: true, log_start: log.log().log_start_offset(), ..LogState::default() }
}

fn records(log: &mut PartitionLog, from: Offset) -> Vec<u8> {
    let (mut bytes, mut next, end) = (Vec::new(), from, log.log().log_end_offset());
    while next < end {
        let read = log.read(next, u32::MAX, end).unwrap().read_to_vec().unwrap();
        next = BatchIter::new(&read).last().unwrap().unwrap().header.next_offset();
        bytes.extend(read);
    }
    bytes
}

/// A transaction as the records show it: producer, first offset, and the marker if there is one.
type Txn = (ProducerId, Offset, Option<(Offset, bool)>);

fn transactions_in(bytes: &[u8]) -> Vec<Txn> {
    let (mut open, mut all) = (BTreeMap::new(), Vec::new());
    for batch in BatchIter::new(bytes).map(Result::unwrap) {
        let (id, offset) = (batch.header.producer_id, batch.header.base_offset);
        match Marker::parse(&batch) {
            Some(marker) => {
                all.extend(
                    open.remove(&id).map(|first| (id, first, Some((offset, marker.commit)))),
                );
            }
            None if batch.header.is_transactional() => _ = open.entry(id).or_insert(offset),
            None => {}
        }
    }
    all.extend(open.into_iter().map(|(id, first)| (id, first, None)));
    all
}

/// Checks the last stable offset, and the aborted list of a small read at every offset.
#[track_caller]
fn assert_matches(log: &mut PartitionLog, transactions: &[Txn]) {
    let (start, end) = (log.log().log_start_offset(), log.log().log_end_offset());
    let first_open = transactions.iter().filter(|txn| txn.2.is_none()).map(|txn| txn.1).min();
    assert_eq!(log.last_stable_offset(end), first_open.unwrap_or(end).max(start));
    assert_eq!(log.unstable_offsets(None).first_open(), first_open);
    for from in (start.0..end.0).map(Offset) {
        let slice = log.read(from, 250, end).unwrap();
        let bytes = slice.read_to_vec().unwrap();
        let upto = BatchIter::new(&bytes).last().unwrap().unwrap().header.next_offset();
        let expected = transactions.iter().filter_map(|(id, first, marker)| match marker {
            Some((last, false)) if *last >= from && *first < upto => Some((*id, *first, *last)),
            _ => None,
        });
        let found = log.aborted_in(from, &slice).unwrap();
        let found = found.iter().map(|txn| (txn.producer_id, txn.first_offset, txn.last_offset));
        assert_eq!(found.collect::<Vec<_>>(), expected.collect::<Vec<_>>(), "from {from}");
    }
}

#[track_caller]
pub(in crate::storage::partition_log) fn assert_matches_records(log: &mut PartitionLog) {
    let transactions = transactions_in(&records(log, Offset::ZERO));
    assert_matches(log, &transactions);
}

/// Several segments of interleaved transactions. Producer 9 aborts one that spans all of them, and
/// producer 8 leaves one open.
fn fill(log: &mut PartitionLog, flushes: bool) -> Result<(), AppendError> {
    write(log, 9)?;
    for round in 0..8 {
        write(log, 1)?;
        write(log, 2)?;
        end(log, 1, round % 3 == 0 || round > 4)?;
        end(log, 2, round != 1)?;
        if flushes && round % 2 == 1 {
            flush(log)?;
        }
    }
    write(log, 8)?;
    end(log, 9, false).map(drop)
}

fn txn_indexes(disk: &CrashDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let paths = disk.list(Path::new(DIR)).unwrap().into_iter();
    let paths = paths.filter(|it| it.name.ends_with(".txnindex"));
    let read = |path: PathBuf| (path.clone(), disk.read_small(&path, 1 << 20).unwrap().unwrap());
    paths.map(|it| read(Path::new(DIR).join(it.name))).collect()
}

#[track_caller]
fn rejection(outcome: AppendOutcome) -> SequenceError {
    match outcome {
        Err(AppendError::Sequence(error)) => error,
        other => panic!("expected a rejection by the producer state, got {other:?}"),
    }
}

#[test]
fn bad_writes_and_markers_change_nothing() {
    let (_, mut log) = fresh();
    let client = AppendContext::new(LeaderEpoch(0), AppendOrigin::Client);
    log.append_as_leader(NOW, transactional(1, 4, 0), verified()).unwrap();
    mark(&mut log, marker(1, 5, true), true).unwrap();
    log.append_as_leader(NOW, transactional(1, 5, 0), verified()).unwrap();
    let before = (log.log().log_end_offset(), log.producers().clone());
    let mut append = |records, context| log.append_as_leader(NOW, records, context);

    assert!(matches!(append(transactional(1, 5, 1), client), Err(AppendError::NoTransaction)));
    let own_marker = append(marker(1, 5, true).to_batch(1000), verified());
    assert!(matches!(own_marker, Err(AppendError::Invalid(_))));
    let plain = rejection(append(batch(1, 5, 1, 1), client));
    assert!(matches!(plain, SequenceError::OpenTransaction { .. }));
    let gap = rejection(append(transactional(1, 5, 2), verified()));
    assert!(matches!(gap, SequenceError::OutOfOrder { .. }));
    let from_zero = AppendContext { first_sequence: Some(0), ..verified() };
    let unknown = rejection(append(transactional(2, 0, 1), from_zero));
    assert!(matches!(unknown, SequenceError::OutOfOrder { .. }));
    let coordinator = AppendContext::new(LeaderEpoch(0), AppendOrigin::Coordinator);
    let fenced = [
        append(transactional(1, 4, 1), verified()),
        append(transactional(1, 4, 0), coordinator),
        mark(&mut log, marker(1, 4, false), false),
        // A late copy of the previous transaction's marker.
        mark(&mut log, marker(1, 5, true), true),
    ];
    for outcome in fenced {
        assert!(matches!(rejection(outcome), SequenceError::InvalidProducerEpoch { .. }));
    }
    let zombie = mark(&mut log, Marker { coordinator_epoch: 2, ..marker(1, 6, true) }, true);
    assert_eq!(rejection(zombie), SequenceError::CoordinatorFenced { current: 3, incoming: 2 });
    assert_eq!((log.log().log_end_offset(), log.producers().clone()), before);
}

#[test]
fn a_marker_may_be_repeated_and_restarts_the_sequence_if_it_bumps_the_epoch() {
    let (_, mut log) = fresh();
    for epoch in 32_760..i16::MAX {
        let continued = log.append_as_leader(NOW, transactional(1, epoch, 1), verified());
        assert!(continued.is_err() || epoch == 32_760);
        let sequence = if continued.is_ok() { 2 } else { 0 };
        log.append_as_leader(NOW, transactional(1, epoch, sequence), verified()).unwrap();
        let ended = [(); 2].map(|()| mark(&mut log, marker(1, epoch + 1, false), true).unwrap());
        assert_eq!(ended.map(|info| info.transactions.completed.is_some()), [true, false]);
    }
    // No marker can have a higher epoch than the last one.
    log.append_as_leader(NOW, transactional(1, i16::MAX, 0), verified()).unwrap();
    mark(&mut log, marker(1, i16::MAX, false), true).unwrap();
    assert_eq!(log.producers().first_open_offset(), None);
    assert_matches_records(&mut log);
}

#[test]
fn a_marker_above_the_high_watermark_does_not_count_after_a_restart() {
    let (disk, mut log) = fresh();
    fill(&mut log, false).unwrap();
    let last = end(&mut log, 8, true).unwrap();
    let (first, marker) = (last.transactions.completed.unwrap().first_offset, last.last_offset);
    assert_eq!(log.last_stable_offset(marker), first);
    let state = close(log);
    let mut log = open(&disk.restart(Survival::Synced), state);
    log.load_unreplicated(NOW, marker).unwrap();
    assert_eq!(log.last_stable_offset(marker), first);
    assert_eq!(log.last_stable_offset(marker.plus(1)), marker.plus(1));
}

#[test]
fn the_indexes_match_the_records_after_a_crash_at_any_call() {
    let (disk, mut log) = fresh();
    let first = disk.calls();
    fill(&mut log, true).unwrap();
    for call in first..=disk.calls() {
        let (disk, mut log) = fresh();
        disk.fault_at(call, Fault::PowerLoss);
        drop(fill(&mut log, true));
        let recovery_point = log.log().recovery_point();
        for survival in [Survival::Written, Survival::Synced, Survival::Random(call)] {
            let lost_power = survival != Survival::Written;
            let disk = disk.copy(survival);
            let mut log =
                open(&disk, LogState { recovery_point, lost_power, ..LogState::default() });
            assert_matches_records(&mut log);
            // What recovery has repaired must be durable once the recovery point has passed it.
            write(&mut log, 3).unwrap();
            let state = close(log);
            assert_matches_records(&mut open(&disk.restart(Survival::Synced), state));
        }
    }
}

#[test]
fn a_torn_first_batch_stays_truncated_after_a_clean_shutdown() {
    for seed in 0..200 {
        let (disk, mut log) = fresh();
        write(&mut log, 1).unwrap();
        let disk = disk.restart(Survival::Random(seed));
        let log = open(&disk, LogState { lost_power: true, ..LogState::default() });
        let (end, state) = (log.log().log_end_offset(), close(log));
        let log = open(&disk.restart(Survival::Synced), state);
        assert_eq!(log.log().log_end_offset(), end, "seed {seed}");
    }
}

#[test]
fn an_abort_is_not_forgotten_when_its_index_entry_meets_a_full_disk() {
    let (disk, _) = fresh();
    for failing in 0..3 {
        let errors = ErrnoDisk::over(Arc::new(disk.copy_files()));
        let errors = Arc::new(errors);
        let mut log = try_open(errors.clone(), LogState::default()).unwrap();
        write(&mut log, 1).unwrap();
        errors.fail_writes(errors.calls() + failing, 1, 28);
        if end(&mut log, 1, false).is_err() {
            end(&mut log, 1, false).unwrap();
        }
        assert_matches_records(&mut log);
        errors.fail(0, 0, 28);
        let state = close(log);
        assert_matches_records(&mut try_open(errors, state).unwrap());
    }
}

#[test]
fn missing_and_torn_indexes_are_rebuilt_even_if_that_is_interrupted() {
    let (disk, mut log) = fresh();
    fill(&mut log, false).unwrap();
    let segments = log.log().segment_count();
    let state = close(log);
    let intact = txn_indexes(&disk);
    assert_eq!(intact.len(), segments);
    assert!(intact.values().any(Vec::is_empty) && segments > 3);
    let damages: [fn(&CrashDisk, &Path, u64); 4] = [
        |disk, path, _| disk.remove_file(path).unwrap(),
        // As Kafka leaves it: no file for a segment without an abort.
        |disk, path, size| {
            if size == 0 {
                disk.remove_file(path).unwrap();
            }
        },
        |disk, path, size| {
            disk.open(path, OpenMode::Write).unwrap().set_len(size.saturating_sub(5)).unwrap();
        },
        |disk, path, _| {
            let file = disk.open(path, OpenMode::Write).unwrap();
            file.write_at(&[IoSlice::new(&[0; AbortedTxn::SIZE])], 0).unwrap();
        },
    ];
    for damage in damages {
        let damaged = disk.copy(Survival::Written);
        intact.iter().for_each(|(path, bytes)| damage(&damaged, path, bytes.len() as u64));
        damaged.write_back();
        let repaired = damaged.copy(Survival::Written);
        assert_matches_records(&mut open(&repaired, state));
        assert_eq!(txn_indexes(&repaired), intact);
        for call in 0..repaired.calls() {
            let interrupted = damaged.copy(Survival::Written);
            interrupted.fault_at(call, Fault::PowerLoss);
            drop(try_open(Arc::new(interrupted.clone()), state));
            assert_matches_records(&mut open(&interrupted.restart(Survival::Random(call)), state));
        }
    }
}

#[test]
fn a_log_without_markers_gets_no_index() {
    let (disk, mut log) = fresh();
    for sequence in 0..30 {
        append(&mut log, 0, batch(7, 0, sequence, 1)).unwrap();
    }
    close(log);
    assert_eq!(txn_indexes(&disk), BTreeMap::new());
}

#[test]
fn transactions_outlive_the_deletion_of_their_first_records() {
    let (disk, mut log) = fresh();
    write(&mut log, 7).unwrap();
    fill(&mut log, true).unwrap();
    let transactions = transactions_in(&records(&mut log, Offset::ZERO));
    let start = log.advance_log_start(Offset(20)).unwrap();
    flush(&mut log).unwrap();
    assert!(log.apply_retention(NOW, log.log().log_end_offset()).unwrap().segments > 0);
    assert_eq!(log.expire_producers(Tick { wall_ms: i64::MAX, ..NOW }), 3);
    assert_matches(&mut log, &transactions);
    let (recovery_point, log_start) = (log.log().recovery_point(), log.log().log_start_offset());
    assert!(log_start >= start);
    let state = LogState { recovery_point, log_start, ..LogState::default() };
    assert_matches(&mut open(&disk.restart(Survival::Written), state), &transactions);
}

#[test]
fn a_long_index_is_searched() {
    let disk = CrashDisk::new();
    let mut log = open_with(&disk, LogState::default(), Default::default());
    for _ in 0..500 {
        write(&mut log, 1).unwrap();
        end(&mut log, 1, false).unwrap();
    }
    assert_matches_records(&mut log);
}

#[test]
fn a_failed_coalesced_write_opens_no_transaction() {
    let (disk, mut log) = fresh();
    write(&mut log, 1).unwrap();
    end(&mut log, 1, true).unwrap();
    disk.fault_at(disk.calls(), Fault::NoSpace);
    let appends = [transactional(1, 0, 1), transactional(2, 0, 0)];
    let mut outcomes = Vec::new();
    log.append_gathered(NOW, appends.map(|it| (it.into(), verified())), &mut outcomes);
    assert!(outcomes.iter().all(Result::is_err));
    assert_eq!(log.producers().first_open_offset(), None);
    assert!(log.producers().iter().all(|(_, state)| state.current_txn_first_offset.is_none()));
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(i64),
    End(i64, bool),
    Flush,
    Truncate(i64),
    Crash(u64),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        10 => (0..4_i64).prop_map(Step::Write),
        8 => (0..4_i64, any::<bool>()).prop_map(|(id, commit)| Step::End(id, commit)),
        1 => Just(Step::Flush),
        1 => (1..12_i64).prop_map(Step::Truncate),
        1 => any::<u64>().prop_map(Step::Crash),
        1 => Just(Step::Restart),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn leader_and_follower_match_their_records(steps in prop::collection::vec(step(), 1..90)) {
        let (mut disk, mut log) = fresh();
        for step in steps {
            match step {
                Step::Write(id) => _ = write(&mut log, id).unwrap(),
                Step::End(id, commit) => _ = end(&mut log, id, commit).unwrap(),
                Step::Flush => flush(&mut log).unwrap(),
                Step::Truncate(count) => {
                    let to = log.log().log_end_offset().plus(-count).max(Offset::ZERO);
                    log.truncate_to(NOW, to).unwrap();
                    assert_matches_records(&mut log);
                }
                Step::Crash(seed) => {
                    let recovery_point = log.log().recovery_point();
                    disk = disk.restart(Survival::Random(seed));
                    let state =
                        LogState { recovery_point, lost_power: true, ..LogState::default() };
                    log = open(&disk, state);
                    assert_matches_records(&mut log);
                }
                Step::Restart => {
                    let state = close(log);
                    disk = disk.restart(Survival::Synced);
                    log = open(&disk, state);
                }
            }
        }
        assert_matches_records(&mut log);
        let (_, mut follower) = fresh();
        let bytes = records(&mut log, Offset::ZERO);
        follower.append_as_follower(NOW, &bytes).unwrap();
        assert_matches_records(&mut follower);
        let transactions = transactions_in(&bytes);
        for mark in (0..log.log().log_end_offset().0).map(Offset) {
            let pending = transactions.iter().filter(|it| it.2.is_none_or(|(at, _)| at >= mark));
            let expected = pending.map(|txn| txn.1).fold(mark, Offset::min);
            prop_assert_eq!(follower.last_stable_offset(mark), expected);
        }
    }
}

#[test]
fn a_later_epoch_neither_joins_nor_ends_a_transaction_that_lost_its_marker() {
    let (_, mut log) = fresh();
    write(&mut log, 7).unwrap();
    let next =
        |log: &mut PartitionLog| log.append_as_leader(NOW, transactional(7, 1, 0), verified());
    for early in [next(&mut log), next(&mut log), mark(&mut log, marker(7, 2, true), true)] {
        let expected = SequenceError::EarlierTransactionOpen { producer_id: ProducerId(7) };
        assert!(matches!(early, Err(AppendError::Sequence(error)) if error == expected));
    }
    end(&mut log, 7, false).unwrap();
    next(&mut log).unwrap();
    mark(&mut log, marker(7, 2, true), true).unwrap();
    assert_matches_records(&mut log);
}
