//! Tests that checkpoints and the producer history spare reads, and that the state which they give
//! matches the records after any crash or truncation.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use ottla_wire::base::ProducerId;
use proptest::prelude::*;

use super::super::replay::Replay;
use super::super::tests::{append, batch, fresh, open_with, try_open_with};
use super::super::transactions::tests::{
    assert_matches_records, end, transactional, verified, write,
};
use super::*;
use crate::partition::ProducerStates;
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::{AppendError, Disk, DiskFile, DiskLayer, FileCall, LogConfig, LogState};

const NOW: Tick = Tick { monotonic_ms: 1000, wall_ms: 1000 };
const INTERVAL_MS: u64 = 60_000;

fn config(segment_bytes: u32) -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes, index_interval_bytes: 200, ..LogConfig::default() })
}

fn one_segment() -> Arc<LogConfig> {
    config(1 << 30)
}

fn new_log(config: Arc<LogConfig>) -> (CrashDisk, PartitionLog) {
    let (disk, _) = fresh();
    let log = open_with(&disk, LogState::default(), config);
    (disk, log)
}

/// Flushes as the broker does: only if that is due.
fn flush_if_due(log: &mut PartitionLog) -> Result<(), StorageError> {
    if log.log().flush_due(NOW)
        && let Some(job) = log.take_records_flush_job(NOW)?
    {
        log.flushed(job.run()?);
    }
    Ok(())
}

fn checkpoint(log: &mut PartitionLog) -> Result<(), StorageError> {
    log.begin_checkpoint(&[log.log().log_end_offset()])?;
    flush_if_due(log)
}

fn after_crash(recovery_point: Offset, survival: Survival) -> LogState {
    let lost_power = survival != Survival::Written;
    LogState { recovery_point, end: recovery_point, lost_power, ..LogState::default() }
}

/// Compares the producers, the transactions and the leader epochs with a replay of the whole log.
#[track_caller]
fn assert_state_matches(log: &mut PartitionLog) {
    let mut replay = Replay::new(NOW, Offset::ZERO, ProducerStates::new(86_400_000));
    log.log.visit(Offset::ZERO, &mut replay).unwrap();
    let essence = |producers: &ProducerStates| {
        let mut all: Vec<_> = producers.iter().collect();
        all.sort_by_key(|(id, _)| *id);
        let each = all.into_iter().map(|(id, it)| {
            (
                id,
                it.epoch(),
                it.batches().to_vec(),
                it.current_txn_first_offset,
                it.coordinator_epoch,
            )
        });
        (each.collect::<Vec<_>>(), producers.first_open_offset())
    };
    assert_eq!(essence(log.producers()), essence(&replay.producers));
    assert_matches_records(log);
    for offset in (0..log.log().log_end_offset().0).map(Offset) {
        let written = log.log.batch_from(offset).unwrap().map(|batch| batch.leader_epoch);
        assert_eq!(log.epochs().epoch_for_offset(offset), written);
    }
}

/// A disk that counts the bytes read from segments.
#[derive(Clone, Debug)]
struct CountingDisk {
    disk: CrashDisk,
    bytes: Arc<AtomicUsize>,
}

impl DiskLayer for CountingDisk {
    fn inner(&self) -> &dyn Disk {
        &self.disk
    }

    fn before_file(&self, path: &Path, _: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        if let FileCall::Read(_, bytes) = call
            && path.extension().is_some_and(|it| it == "log")
        {
            self.bytes.fetch_add(bytes, Ordering::Relaxed);
        }
        Ok(())
    }
}

/// Opens a log, and returns it with a function that takes the count of the bytes read.
fn open_counting(disk: &CrashDisk, state: LogState) -> (PartitionLog, impl Fn() -> usize + use<>) {
    let disk = CountingDisk { disk: disk.clone(), bytes: Arc::default() };
    let bytes = Arc::clone(&disk.bytes);
    let log = try_open_with(Arc::new(disk), state, one_segment()).unwrap();
    (log, move || bytes.swap(0, Ordering::Relaxed))
}

/// Appends `count` batches of 1,000 records, about 18 kB each.
fn append_large(log: &mut PartitionLog, count: usize) {
    for _ in 0..count {
        let known = log.producers().get(ProducerId(7));
        let sequence = known.map_or(0, |it| it.last_sequence() + 1);
        append(log, 0, batch(7, 0, sequence, 1_000)).unwrap();
    }
}

#[test]
fn a_truncation_reads_only_the_end_of_the_segment() {
    let (mut log, take_count) = open_counting(&fresh().0, LogState::default());
    append_large(&mut log, 100);
    log.forget_replicated(Some(Offset(90_000)));
    for end in [97_000, 90_000] {
        take_count();
        let progress = log.log().health().progress_bytes();
        log.truncate_to(NOW, Offset(end)).unwrap();
        assert!(take_count() < 600_000 && log.log().size_in_bytes() > 1_500_000);
        assert!(log.log().health().progress_bytes() - progress < 300_000);
        let known = log.producers().get(ProducerId(7)).unwrap();
        assert_eq!((i64::from(known.last_sequence()), known.batches().len()), (end - 1, 5));
    }
    // Further back there is only the log itself, whose replay counts as progress.
    let progress = log.log().health().progress_bytes();
    log.truncate_to(NOW, Offset(50_000)).unwrap();
    assert_eq!(log.log().health().progress_bytes() - progress, log.log().size_in_bytes());
    assert_eq!(log.producers().get(ProducerId(7)).unwrap().last_sequence(), 49_999);
}

#[test]
fn a_start_reads_only_what_follows_the_checkpoints() {
    let (disk, mut log) = new_log(one_segment());
    append_large(&mut log, 60);
    checkpoint(&mut log).unwrap();
    let high_watermark = write(&mut log, 1).unwrap().log_end;
    end(&mut log, 1, true).unwrap();
    checkpoint(&mut log).unwrap();
    append_large(&mut log, 1);
    for survival in [Survival::Written, Survival::Synced] {
        let state = after_crash(log.log().recovery_point(), survival);
        let (mut log, take_count) = open_counting(&disk.copy(survival), state);
        log.load_unreplicated(NOW, high_watermark).unwrap();
        assert_eq!(log.last_stable_offset(high_watermark), Offset(60_000));
        log.truncate_to(NOW, high_watermark).unwrap();
        assert!(take_count() < 200_000 && log.log().size_in_bytes() > 1_000_000);
        assert!(append(&mut log, 0, batch(7, 0, 59_000, 1_000)).unwrap().duplicate);
    }
}

#[test]
fn a_checkpoint_is_due_by_size_and_age_and_after_a_recovery() {
    let (disk, mut log) = new_log(one_segment());
    let due_after_s = |log: &PartitionLog| {
        let after = |seconds: u64| Tick { monotonic_ms: NOW.monotonic_ms + seconds * 1_000, ..NOW };
        (0..1_000).find(|seconds| log.is_checkpoint_due(after(*seconds), INTERVAL_MS))
    };
    assert_eq!(due_after_s(&log), None);
    append_large(&mut log, 1);
    assert_eq!(due_after_s(&log), Some(600));
    append_large(&mut log, 8);
    assert_eq!(due_after_s(&log), Some(60));
    let recovered = open_with(&disk.copy(Survival::Written), LogState::default(), one_segment());
    assert_eq!(due_after_s(&recovered), Some(0));
    log.add_to_backlog(NOW, LARGE_BACKLOG_BYTES);
    assert_eq!(due_after_s(&log), Some(10));
    checkpoint(&mut log).unwrap();
    assert_eq!((due_after_s(&log), log.log().recovery_point()), (None, Offset(9_000)));
    assert!(!log.log().awaits_timed_flush());
}

#[test]
fn only_the_newest_snapshots_and_one_below_the_high_watermark_stay() {
    let (_, mut log) = new_log(one_segment());
    for _ in 0..9 {
        write(&mut log, 1).unwrap();
        log.begin_checkpoint(&[log.log().log_end_offset().min(Offset(3))]).unwrap();
    }
    assert!(log.snapshots.iter().map(|it| it.0).eq([3, 8, 9]));
}

#[test]
fn a_checkpoint_that_a_truncation_overtakes_is_repeated() {
    let (_, mut log) = new_log(one_segment());
    append_large(&mut log, 3);
    log.begin_checkpoint(&[]).unwrap();
    let job = log.take_records_flush_job(NOW).unwrap().unwrap();
    log.truncate_to(NOW, Offset(2_000)).unwrap();
    append_large(&mut log, 2);
    log.flushed(job.run().unwrap());
    assert_eq!(log.log().recovery_point(), Offset::ZERO);
    assert!(log.log().flush_due(NOW) && log.awaits_checkpoint());
}

#[test]
fn a_power_loss_does_not_bring_back_the_snapshot_of_truncated_records() {
    let (disk, mut log) = new_log(one_segment());
    for id in [1, 2, 2] {
        write(&mut log, id).unwrap();
    }
    checkpoint(&mut log).unwrap();
    log.truncate_to(NOW, Offset(1)).unwrap();
    for _ in 0..3 {
        write(&mut log, 3).unwrap();
    }
    let job = log.take_flush_job(NOW).unwrap().unwrap();
    log.flushed(job.run().unwrap());
    let state = after_crash(log.log().recovery_point(), Survival::Synced);
    assert_state_matches(&mut open_with(&disk.restart(Survival::Synced), state, one_segment()));
}

/// Writes transactions across checkpoints, leader epochs and a truncation below a checkpoint.
/// `point` follows the recovery point as the directory's checkpoint file may.
fn run_with_checkpoints(log: &mut PartitionLog, point: &mut Offset) -> Result<(), AppendError> {
    write(log, 9)?;
    for round in 0..4 {
        write(log, 1)?;
        write(log, 2)?;
        end(log, 1, round % 2 == 0)?;
        log.begin_checkpoint(&[Offset(5)])?;
        end(log, 2, round == 1)?;
        flush_if_due(log)?;
        *point = log.log().recovery_point();
        if round == 2 {
            *point = point.plus(-3);
            log.truncate_to(NOW, *point)?;
        }
    }
    for epoch in 1..3 {
        append(log, epoch, batch(7, 0, epoch - 1, 1))?;
        checkpoint(log)?;
        *point = log.log().recovery_point();
    }
    Ok(())
}

#[test]
fn the_state_matches_the_records_after_a_crash_or_a_failure_at_any_call() {
    for config in [one_segment(), config(700)] {
        let (disk, mut log) = new_log(Arc::clone(&config));
        let first = disk.calls();
        run_with_checkpoints(&mut log, &mut Offset::default()).unwrap();
        for call in first..=disk.calls() {
            let fault = if call % 3 == 0 { Fault::Error } else { Fault::PowerLoss };
            let (disk, mut log) = new_log(Arc::clone(&config));
            disk.fault_at(call, fault);
            let mut point = Offset::ZERO;
            drop(run_with_checkpoints(&mut log, &mut point));
            for survival in [Survival::Written, Survival::Synced, Survival::Random(call)] {
                let disk = disk.copy(survival);
                let mut log = open_with(&disk, after_crash(point, survival), Arc::clone(&config));
                assert_eq!(log.log().lost_tail_start(), None, "call {call}");
                assert_state_matches(&mut log);
                // What recovery has rebuilt must be durable once the next checkpoint has passed it.
                checkpoint(&mut log).unwrap();
                let state = after_crash(log.log().log_end_offset(), Survival::Synced);
                let disk = disk.restart(Survival::Synced);
                let mut log = open_with(&disk, state, Arc::clone(&config));
                assert_eq!(log.log().lost_tail_start(), None, "call {call}");
                assert_state_matches(&mut log);
            }
        }
    }
}

#[test]
fn a_failed_fsync_leaves_the_recovery_point() {
    for failing in 0.. {
        let (disk, mut log) = new_log(one_segment());
        write(&mut log, 1).unwrap();
        log.begin_checkpoint(&[]).unwrap();
        let job = log.take_records_flush_job(NOW).unwrap().unwrap();
        disk.fault_at(disk.calls() + failing, Fault::Error);
        if job.run().is_ok() {
            return assert!(failing >= 5, "the segment, two indexes, the snapshot, the directory");
        }
        assert_eq!(log.log().recovery_point(), Offset::ZERO);
        assert!(log.log().health().is_offline() && flush_if_due(&mut log).is_err());
    }
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Write(i64),
    WriteTogether,
    /// The next batch of a producer without transactions, and whether it has a new epoch.
    Plain(bool),
    End(i64, bool),
    /// Moves the high watermark to this far below the log end offset.
    Replicate(i64),
    BeginCheckpoint,
    Flush,
    Truncate(i64),
    Crash(u64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => (0..4_i64).prop_map(Step::Write),
        2 => Just(Step::WriteTogether),
        4 => prop::bool::weighted(0.2).prop_map(Step::Plain),
        6 => (0..4_i64, any::<bool>()).prop_map(|(id, commit)| Step::End(id, commit)),
        2 => (0..6_i64).prop_map(Step::Replicate),
        3 => Just(Step::BeginCheckpoint),
        2 => Just(Step::Flush),
        3 => (1..10_i64).prop_map(Step::Truncate),
        1 => any::<u64>().prop_map(Step::Crash),
    ]
}

/// Applies a step other than a crash.
fn take_step(log: &mut PartitionLog, step: Step) {
    let log_end = log.log().log_end_offset();
    let below_end = |count: i64| log_end.plus(-count).max(Offset::ZERO);
    let next_sequence =
        |id| log.producers().get(ProducerId(id)).map_or(0, |it| it.last_sequence() + 1);
    match step {
        Step::Write(id) => _ = write(log, id).unwrap(),
        Step::WriteTogether => {
            let appends =
                [0, 1].map(|id| (transactional(id, 0, next_sequence(id)).into(), verified()));
            let mut outcomes = Vec::new();
            log.append_gathered(NOW, appends, &mut outcomes);
            assert!(outcomes.iter().all(Result::is_ok));
        }
        Step::Plain(bumps) => {
            let epoch = log.producers().get(ProducerId(7)).map_or(0, |it| it.epoch().0);
            let sequence = if bumps { 0 } else { next_sequence(7) };
            let mut copied = batch(7, epoch + i16::from(bumps), sequence, 1).to_vec();
            copied.splice(..8, log_end.0.to_be_bytes());
            copied.splice(12..16, 0_i32.to_be_bytes());
            assert!(log.append_as_follower(NOW, &copied).unwrap().bytes > 0);
        }
        Step::End(id, commit) => _ = end(log, id, commit).unwrap(),
        Step::Replicate(lag) => log.forget_replicated(Some(below_end(lag))),
        Step::BeginCheckpoint => log.begin_checkpoint(&[below_end(4)]).unwrap(),
        Step::Flush => flush_if_due(log).unwrap(),
        Step::Crash(_) => unreachable!("a crash replaces the log"),
        Step::Truncate(count) => {
            log.truncate_to(NOW, below_end(count)).unwrap();
            assert_state_matches(log);
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn the_state_matches_the_records_after_any_steps(
        steps in prop::collection::vec(step(), 1..90),
        segment_bytes in prop::sample::select(vec![700, 1 << 30]),
    ) {
        let (mut disk, mut log) = new_log(config(segment_bytes));
        for step in steps {
            let Step::Crash(seed) = step else {
                take_step(&mut log, step);
                continue;
            };
            let survival = if seed % 3 == 0 { Survival::Written } else { Survival::Random(seed) };
            disk = disk.restart(survival);
            let state = after_crash(log.log().recovery_point(), survival);
            log = open_with(&disk, state, config(segment_bytes));
            assert_state_matches(&mut log);
        }
    }
}
