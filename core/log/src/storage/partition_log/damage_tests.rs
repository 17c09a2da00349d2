//! Tests that no damage to one file of a log changes what it serves or deletes, unless the log
//! reports that damage.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use fastrand::Rng;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};
use rustix::io::Errno;

use super::*;
use crate::partition::SequenceError;
use crate::storage::crash::{CrashDisk, Survival};
use crate::storage::{
    DamageCause, DirHealth, Disk, DiskFile, DiskLayer, ErrorClass, FileCall, LogEnv, LogState,
    OpenLog, OpenMode, Problem, RecoveryProgress, ScrubStep, names,
};

const DIR: &str = "/logs/t-0";
const NOW: Tick = Tick { monotonic_ms: 0, wall_ms: 1_000_000 };
/// Records from before this time have expired.
const CUTOFF_MS: i64 = 500_000;

fn config() -> LogConfig {
    LogConfig {
        replicated: true,
        segment_bytes: 10_000,
        index_interval_bytes: 400,
        retention_ms: NOW.wall_ms - CUTOFF_MS,
        ..LogConfig::default()
    }
}

fn try_open(
    disk: Arc<dyn Disk>,
    config: LogConfig,
    state: LogState,
) -> Result<PartitionLog, StorageError> {
    let open = OpenLog {
        env: LogEnv { disk, health: DirHealth::new(Path::new("/logs")) },
        dir: Path::new(DIR),
        partition: TopicPartition::new("t", 0),
        config: Arc::new(config),
        state,
        now: NOW,
        progress: &RecoveryProgress::default(),
    };
    let rules = PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 1 << 40 };
    PartitionLog::open(&open, rules).map(|(log, _)| log)
}

/// A batch as it was written.
struct Written {
    header: BatchHeader,
    bytes: Vec<u8>,
    is_aborted: bool,
}

/// A log, and all that was written to it.
struct Replica {
    disk: CrashDisk,
    log: PartitionLog,
    written: Vec<Written>,
    /// The indexes in `written` of the batches of each open transaction.
    open: BTreeMap<i64, Vec<usize>>,
}

impl Replica {
    fn new(config: LogConfig) -> Self {
        let disk = CrashDisk::new();
        let log = try_open(Arc::new(disk.clone()), config, LogState::default()).unwrap();
        Self { disk, log, written: Vec::new(), open: BTreeMap::new() }
    }

    fn end(&self) -> Offset {
        self.log.log().log_end_offset()
    }

    fn append(&mut self, batch: &[u8]) {
        let mut bytes = batch.to_vec();
        bytes[..8].copy_from_slice(&self.end().0.to_be_bytes());
        bytes[12..16].fill(0);
        self.log.append_as_follower(NOW, &bytes).unwrap();
        let header = BatchHeader::parse(&bytes).unwrap();
        self.written.push(Written { header, bytes, is_aborted: false });
    }

    /// Appends two records, in a transaction if there is a `producer`.
    fn write(&mut self, producer: Option<i64>, timestamp: i64, value: &[u8]) {
        let mut builder = BatchBuilder::new();
        if let Some(id) = producer {
            let state = self.log.producers().get(ProducerId(id));
            let sequence = state.map_or(0, |it| it.last_sequence() + 1);
            builder = builder.producer(ProducerId(id), ProducerEpoch(0), sequence).transactional();
            self.open.entry(id).or_default().push(self.written.len());
        }
        builder.push(timestamp, None, Some(value), &[]);
        builder.push(timestamp, None, None, &[]);
        self.append(&builder.build(Offset(0), LeaderEpoch(0), Compression::None));
    }

    fn end_transaction(&mut self, id: i64, commit: bool) {
        let marker = Marker {
            producer_id: ProducerId(id),
            producer_epoch: ProducerEpoch(0),
            coordinator_epoch: 0,
            commit,
        };
        self.append(&marker.to_batch(1));
        for at in self.open.remove(&id).unwrap_or_default() {
            self.written[at].is_aborted = !commit;
        }
    }

    fn flush(&mut self) {
        if let Some(job) = self.log.take_flush_job(NOW).unwrap() {
            self.log.flushed(job.run().unwrap());
        }
    }

    /// Stops the process, and returns what the checkpoints say.
    fn stop(&mut self, clean: bool) -> LogState {
        if clean && let Some(job) = self.log.close(NOW).unwrap() {
            self.log.flushed(job.run().unwrap());
        }
        self.disk = self.disk.restart(Survival::Written);
        let recovery_point = self.log.log().recovery_point();
        LogState { clean, recovery_point, end: recovery_point, ..LogState::default() }
    }

    fn start(&mut self, state: LogState) {
        let config = self.log.log().config().clone();
        self.log = try_open(Arc::new(self.disk.clone()), config, state).unwrap();
    }

    fn file(&self, path: &Path) -> Arc<dyn DiskFile> {
        self.disk.open(path, OpenMode::Write).unwrap()
    }

    fn flip(&self, path: &Path, position: u64, bit: u8) {
        let mut byte = [0];
        self.file(path).read_at(&mut byte, position).unwrap();
        self.file(path).write_at(&[IoSlice::new(&[byte[0] ^ (1 << bit)])], position).unwrap();
    }

    /// The position of a written batch in a log with one segment.
    fn position(&self, batch: usize) -> u64 {
        self.written[..batch].iter().map(|it| it.bytes.len() as u64).sum()
    }

    /// Reacts to an error as the broker does. Returns whether to try again.
    fn handle(&mut self, error: &StorageError) -> bool {
        if let Some(base) = error.corrupt_txn_index() {
            self.log.rebuild_txn_index(NOW, base).unwrap();
            return true;
        }
        let ScanDecision::Start(job) = self.log.request_scan(NOW, error).unwrap() else {
            assert!(matches!(error, StorageError::Damaged { .. }), "{error}");
            return false;
        };
        self.log.complete_scan(NOW, job.run()).unwrap();
        true
    }

    fn retain(&mut self) {
        while let Err(error) = self.log.apply_retention(NOW, self.end()) {
            assert!(self.handle(&error));
        }
    }

    fn scrub(&mut self) {
        let mut from = Offset::ZERO;
        while let Some(mut job) = self.log.scrub_job(from) {
            from = job.end_offset();
            let ScrubStep::Found(finding) = job.step() else { continue };
            if let Some(base) = finding.corrupt_txn_index() {
                self.log.rebuild_txn_index(NOW, base).unwrap();
            } else if let Some(error) = self.log.note_finding(finding) {
                self.handle(&error);
            }
        }
    }

    /// The batch at `start` and whether it is aborted; `None` if the log withholds it.
    fn fetch(&mut self, start: Offset) -> Option<(Vec<u8>, bool)> {
        let end = self.end();
        let log = &mut self.log;
        let fetched = log.read(start, 1, end).and_then(|mut slice| {
            log.check_withheld(start, &slice)?;
            log.verify(start, &mut slice)?;
            Ok((log.aborted_in(start, &slice)?, slice.read_to_vec().unwrap()))
        });
        match fetched {
            Ok((aborted, bytes)) => {
                let header = BatchHeader::parse(&bytes).ok()?;
                let is_aborted = aborted
                    .iter()
                    .any(|it| it.producer_id == header.producer_id && it.first_offset <= start);
                Some((bytes, is_aborted && !header.is_control()))
            }
            Err(error) if self.handle(&error) => self.fetch(start),
            Err(_) => None,
        }
    }

    /// Checks that each batch in the log is served as it was written, or reported as damaged.
    fn assert_serves(&mut self) {
        let first = self.log.log().log_start_offset();
        let end = self.log.log().lost_tail_start().unwrap_or(self.end());
        for at in 0..self.written.len() {
            let offset = self.written[at].header.base_offset;
            if !(first..end).contains(&offset) {
                continue;
            }
            let Some((bytes, is_aborted)) = self.fetch(offset) else {
                let damage = self.log.log().damage();
                assert!(damage.iter().any(|it| it.offsets.contains(&offset)), "offset {offset}");
                continue;
            };
            assert!(bytes == self.written[at].bytes, "offset {offset} has other bytes");
            // A transaction may also be open, or have its marker in a tail that is fetched again.
            let is_decided = offset < self.log.last_stable_offset(end)
                && self.log.log().lost_tail_start().is_none();
            if is_decided && !self.log.may_hide_abort(offset) {
                assert_eq!(is_aborted, self.written[at].is_aborted, "offset {offset}");
            }
        }
        assert!(!self.log.log().health().is_offline());
        self.log.validate_state();
    }
}

fn path(base: i64, suffix: &str) -> PathBuf {
    Path::new(DIR).join(names::segment_file(Offset(base), suffix))
}

/// Several segments of interleaved transactions and plain batches, a few of them not expired.
fn random_replica(rng: &mut Rng) -> Replica {
    let mut it = Replica::new(config());
    for step in 0..rng.i64(20..140) {
        let timestamp = if rng.u8(..40) == 0 { CUTOFF_MS + step } else { 100 + step };
        let value = vec![rng.u8(..2); rng.usize(..700)];
        match rng.u8(..20) {
            0..6 => it.write(None, timestamp, &value),
            6..13 => it.write(Some(rng.i64(1..4)), timestamp, &value),
            13..19 => it.end_transaction(rng.i64(1..4), rng.bool()),
            _ => it.flush(),
        }
    }
    it
}

/// Damages one file. Returns its name, and the position of the damage.
fn damage_any_file(it: &Replica, rng: &mut Rng) -> (String, u64) {
    let suffixes =
        [".log", ".log", ".index", ".timeindex", ".txnindex", ".snapshot", "segments", "checksums"];
    let mut files = it.disk.list(Path::new(DIR)).unwrap();
    files.retain(|file| file.len > 0);
    let file = loop {
        let suffix = suffixes[rng.usize(..suffixes.len())];
        let of_kind: Vec<_> = files.iter().filter(|file| file.name.ends_with(suffix)).collect();
        if let Some(file) = rng.choice(of_kind) {
            break file;
        }
    };
    let path = Path::new(DIR).join(&file.name);
    let mut position = rng.u64(..file.len);
    let content = it.disk.read_small(&path, usize::MAX).unwrap().unwrap();
    let boundary = match file.name.rsplit('.').next().unwrap() {
        names::LOG => {
            let starts = BatchIter::new(&content).map(|batch| batch.unwrap().position as u64);
            starts.filter(|start| *start <= position).last().unwrap()
        }
        names::INDEX => position - position % 8,
        names::TIME_INDEX => position - position % 12,
        names::TXN_INDEX => position - position % 34,
        _ => position,
    };
    match rng.u8(..8) {
        0 => it.flip(&path, position, rng.u8(..8)),
        1 | 2 => {
            position = (boundary + rng.u64(..BatchHeader::SIZE as u64)).min(file.len - 1);
            it.flip(&path, position, rng.u8(..8));
        }
        3 => {
            let zeros = vec![0; (file.len - boundary).min(4096) as usize];
            it.file(&path).write_at(&[IoSlice::new(&zeros)], boundary).unwrap();
        }
        4 => it.file(&path).set_len(if rng.bool() { boundary } else { position }).unwrap(),
        5 => it.disk.remove_file(&path).unwrap(),
        _ => it.disk.spoil_sector(&path, position).unwrap(),
    }
    (file.name.clone(), position)
}

fn run_seed(seed: u64) {
    let rng = &mut Rng::with_seed(seed);
    let mut it = random_replica(rng);
    let end = it.end();
    let last_position = u64::from(it.log.log().segments().last().unwrap().size)
        - it.written.last().unwrap().bytes.len() as u64;
    let active = names::segment_file(it.log.log().active_base_offset(), names::LOG);
    if rng.bool() {
        it.flush();
    }
    let state = it.stop(rng.bool());
    let is_running = rng.u8(..4) == 0;
    if is_running {
        it.start(state);
    }
    let (name, position) = damage_any_file(&it, rng);
    eprintln!("seed {seed}: {name} at {position}, running: {is_running}, {state:?}");
    let is_in_last_offset =
        name == active && (last_position..last_position + 8).contains(&position);
    if is_in_last_offset && state.recovery_point < end {
        // Nothing can tell this from a gap.
        return;
    }
    if !is_running {
        it.start(state);
    }
    assert!((state.recovery_point..=end).contains(&it.end()) || !it.log.log().damage().is_empty());
    match rng.u8(..4) {
        0 => it.scrub(),
        1 if it.log.log().lost_tail_start().is_none() => {
            let cut = rng.choice(&it.written).unwrap().header.base_offset.min(it.end());
            let kept = it.log.log.verified_truncated_end(cut).unwrap();
            let damage = it.log.log().damage();
            assert!(kept == cut || damage.iter().any(|it| it.offsets.start == kept));
            it.log.truncate_to(NOW, kept).unwrap();
            assert_eq!(it.end(), kept);
        }
        _ => {}
    }
    let reached = it.log.log().lost_tail_start().unwrap_or(it.end());
    if rng.bool() {
        it.retain();
        let start = it.log.log().log_start_offset().min(reached);
        let mut deleted = it.written.iter().filter(|batch| batch.header.base_offset < start);
        assert!(deleted.all(|batch| batch.header.max_timestamp < CUTOFF_MS));
    }
    it.assert_serves();
    if !name.ends_with(names::LOG) {
        assert_eq!(it.log.log().damage(), []);
        if it.end() == end && it.log.log().log_start_offset() == Offset::ZERO {
            let first_open = it.open.values().map(|all| it.written[all[0]].header.base_offset);
            assert_eq!(it.log.producers().first_open_offset(), first_open.min());
        }
    }
}

#[test]
fn what_is_served_and_deleted_is_right_or_the_damage_is_reported() {
    let seeds = std::env::var("OTTLA_TEST_SEEDS").map_or(200, |it| it.parse().unwrap());
    let fails = |seed: &u64| std::panic::catch_unwind(|| run_seed(*seed)).is_err();
    assert_eq!((0..seeds).filter(fails).take(10).collect::<Vec<_>>(), [], "these seeds fail");
}

/// A closed segment of `count` batches, of which only the second last has not expired.
fn with_late_young_batch(count: i64, value_size: usize) -> Replica {
    let mut it = Replica::new(LogConfig { segment_bytes: 1 << 30, ..config() });
    for step in 0..count {
        let timestamp = if step == count - 2 { CUTOFF_MS } else { 100 + step };
        it.write(None, timestamp, &vec![1; value_size]);
    }
    it.log.roll_if_older(NOW, i64::MIN).unwrap();
    it
}

#[test]
fn a_time_index_without_its_last_entries_expires_nothing() {
    for (value_size, scrubs) in [(500, false), (20_000, false), (500, true)] {
        let mut it = with_late_young_batch(30, value_size);
        let state = it.stop(true);
        let index = it.file(&path(0, names::TIME_INDEX));
        let size = index.len().unwrap();
        index.write_at(&[IoSlice::new(&[0; 36])], size - 36).unwrap();
        it.start(state);
        if scrubs {
            it.scrub();
            assert_eq!(it.log.segment_timestamps(Offset(0)).unwrap().largest, CUTOFF_MS);
        }
        it.retain();
        assert_eq!(it.log.log().log_start_offset(), Offset(0));
    }
}

#[test]
fn a_long_check_of_timestamps_is_left_to_a_scan() {
    let mut it = Replica::new(LogConfig { segment_bytes: 1 << 30, ..config() });
    for _ in 0..6 {
        it.write(None, 100, &vec![1; 1 << 20]);
    }
    let state = it.stop(true);
    it.start(state);
    // Files on this disk count as written at time 0.
    let error = it.log.verify_largest_timestamp(Offset(0), 0).unwrap_err();
    assert!(matches!(error, StorageError::Unverified { .. }) && it.handle(&error));
    it.log.verify_largest_timestamp(Offset(0), 0).unwrap();
}

#[test]
fn retention_waits_for_the_repair_of_a_batch_of_unknown_age() {
    let mut it = with_late_young_batch(30, 500);
    let state = it.stop(true);
    it.flip(&path(0, names::LOG), it.position(28) + 100, 0);
    it.start(state);
    it.scrub();
    it.retain();
    assert_eq!(it.log.log().log_start_offset(), Offset(0));
    let damage = it.log.log().damage();
    it.log.abandon(&damage[0], None);
    it.retain();
    assert_eq!(it.log.log().log_start_offset(), it.end());
}

/// A batch of one record from an idempotent producer.
fn numbered(producer: i64, sequence: i32) -> bytes::Bytes {
    super::tests::batch((1 << 40) + producer, 0, sequence, 1)
}

/// Appends a client's batch. Returns its offset, and whether the log already had it.
fn produce(it: &mut Replica, now: Tick, batch: bytes::Bytes) -> Result<(i64, bool), AppendError> {
    let context = AppendContext::new(LeaderEpoch(0), AppendOrigin::Client);
    it.log.append_as_leader(now, batch, context).map(|info| (info.first_offset.0, info.duplicate))
}

#[test]
fn the_retry_of_a_batch_that_no_replica_has_is_written_once() {
    let mut it = Replica::new(config());
    for sequence in 0..3 {
        it.append(&numbered(1, sequence));
    }
    it.flip(&path(0, names::LOG), it.position(2) - 5, 0);
    assert_eq!(it.fetch(Offset(1)), None);
    assert_eq!(produce(&mut it, NOW, numbered(1, 1)).unwrap(), (1, true), "it may be repaired");
    let damage = it.log.log().damage();
    it.log.abandon(&damage[0], Some(Offset(1)));
    assert!(it.log.filler_for_lost(Offset(1), false).is_some(), "consumers skip the range");
    for (sequence, expected) in [(1, (3, false)), (1, (3, true)), (2, (2, true)), (3, (4, false))] {
        assert_eq!(produce(&mut it, NOW, numbered(1, sequence)).unwrap(), expected);
    }
}

#[test]
fn the_retry_of_a_batch_whose_gap_was_taken_over_is_written() {
    let mut it = Replica::new(config());
    it.append(&numbered(1, 0));
    let filler = BatchBuilder::new().build(Offset(1), LeaderEpoch(0), Compression::None);
    it.log.append_copied(NOW, &filler, Offset::ZERO).unwrap();
    // A snapshot from before the loss has the batch.
    let lost =
        BatchHeader { base_offset: Offset(1), ..BatchHeader::parse(&numbered(1, 1)).unwrap() };
    it.log.producers.apply(&(&lost).into());
    for expected in [(2, false), (2, true)] {
        assert_eq!(produce(&mut it, NOW, numbered(1, 1)).unwrap(), expected);
    }
}

/// A replica that has crashed, and has replayed its producers past the batch at offset 1, whose
/// byte at `position` is damaged.
fn with_skipped_batch(position: u64) -> Replica {
    let mut it = Replica::new(config());
    for (producer, sequence) in [(1, 0), (1, 1), (2, 0)] {
        it.append(&numbered(producer, sequence));
    }
    let state = it.stop(false);
    it.flip(&path(0, names::LOG), it.position(1) + position, 0);
    it.start(state);
    it
}

#[test]
fn only_the_retry_and_the_successor_of_a_skipped_batch_wait_for_the_repair() {
    // The length, the magic byte, the checksum, the producer id, the sequence and a record.
    for position in [8, 16, 17, 50, 56, 62] {
        let mut it = with_skipped_batch(position);
        for sequence in [1, 2] {
            let result = produce(&mut it, NOW, numbered(1, sequence));
            let waits = matches!(result, Err(AppendError::Sequence(SequenceError::AwaitsRepair)));
            assert!(waits, "byte {position}: {result:?}");
        }
        assert_eq!(produce(&mut it, NOW, numbered(1, 0)).unwrap(), (0, true));
        assert_eq!(produce(&mut it, NOW, numbered(2, 1)).unwrap(), (3, false));
        assert_eq!(produce(&mut it, NOW, numbered(3, 0)).unwrap(), (4, false));
    }
}

#[test]
fn a_retry_waits_until_the_repair_is_abandoned_or_five_minutes_are_over() {
    let mut it = with_skipped_batch(62);
    let damage = it.log.log().damage();
    it.log.abandon(&damage[0], None);
    assert_eq!(produce(&mut it, NOW, numbered(1, 1)).unwrap(), (3, false));

    let later = Tick { monotonic_ms: NOW.monotonic_ms + 300_000, ..NOW };
    assert_eq!(produce(&mut with_skipped_batch(62), later, numbered(1, 1)).unwrap(), (3, false));
}

/// One synced segment without replicas: five plain batches, then transactions that commit and abort
/// in turn.
fn with_transactions() -> Replica {
    let mut it = Replica::new(LogConfig { replicated: false, segment_bytes: 1 << 30, ..config() });
    for _ in 0..5 {
        it.write(None, 100, b"plain");
    }
    for round in 0..20 {
        it.write(Some(1), 100, &[1; 1_000]);
        it.end_transaction(1, round % 2 == 0);
    }
    it.flush();
    it
}

#[test]
fn no_wrong_bit_in_a_header_commits_an_aborted_transaction() {
    // A plain batch, a batch that is aborted, and its marker.
    for batch in [2, 7, 8] {
        for byte in (0..12).chain(16..BatchHeader::SIZE as u64) {
            let mut it = with_transactions();
            let state = it.stop(false);
            it.flip(&path(0, names::LOG), it.position(batch) + byte, 0);
            it.start(state);
            assert_eq!(it.log.log().damage().len(), 1, "batch {batch}, byte {byte}");
            it.assert_serves();
        }
    }
}

#[test]
fn no_wrong_bit_in_a_transaction_index_changes_an_outcome() {
    for byte in 34..68 {
        for is_running in [false, true] {
            let mut it = with_transactions();
            let state = (!is_running).then(|| it.stop(true));
            it.flip(&path(0, names::TXN_INDEX), byte, 1);
            if let Some(state) = state {
                it.start(state);
            }
            it.assert_serves();
        }
    }
}

#[test]
fn the_scrubber_restores_entries_that_an_index_without_a_checksum_has_lost() {
    let mut it = with_transactions();
    let state = it.stop(true);
    it.disk.remove_file(&Path::new(DIR).join(names::TXN_CHECKSUMS)).unwrap();
    it.file(&path(0, names::TXN_INDEX)).set_len(34).unwrap();
    it.start(state);
    it.scrub();
    it.assert_serves();
}

#[test]
fn an_open_transaction_survives_the_loss_of_the_only_snapshot() {
    let mut it = Replica::new(config());
    it.write(Some(1), 100, b"value");
    let state = it.stop(true);
    it.disk.remove_file(&path(2, names::SNAPSHOT)).unwrap();
    it.start(state);
    assert_eq!(it.log.producers().first_open_offset(), Some(Offset(0)));
}

#[test]
fn a_wrong_bit_in_the_last_header_does_not_move_the_log_end_offset() {
    for (clean, byte) in [(true, 5), (false, 5), (true, 24), (false, 24)] {
        let mut it = with_transactions();
        let end = it.end();
        let state = it.stop(clean);
        it.flip(&path(0, names::LOG), it.position(it.written.len() - 1) + byte, 0);
        it.start(state);
        assert_eq!((it.end(), it.log.log().lost_tail_start()), (end, Some(end.plus(-1))));
    }
}

#[test]
fn a_wrong_header_does_not_move_a_truncation() {
    let mut it = with_transactions();
    it.flip(&path(0, names::LOG), it.position(2) + 24, 0);
    let state = it.stop(true);
    it.start(state);
    assert_eq!(it.log.log.verified_truncated_end(Offset(8)).unwrap(), Offset(8));
    it.log.truncate_to(NOW, Offset(8)).unwrap();
    assert_eq!(it.end(), Offset(8));
    it.assert_serves();
}

#[test]
fn a_bad_sector_is_the_same_damage_whoever_finds_it() {
    let finders: [fn(&mut Replica, LogState); 4] = [
        |it, _| it.start(LogState::default()),
        |it, state| {
            it.start(state);
            it.assert_serves();
        },
        |it, state| {
            it.start(state);
            it.scrub();
        },
        |it, state| {
            it.start(state);
            it.retain();
        },
    ];
    for find in finders {
        let mut it = Replica::new(LogConfig { segment_bytes: 1 << 30, ..config() });
        // The zeros that stand for the sector would pass the checksum of these.
        for _ in 0..4 {
            it.write(None, 100, &[0; 10_000]);
        }
        let state = it.stop(true);
        it.disk.spoil_sector(&path(0, names::LOG), 3 * 4096).unwrap();
        find(&mut it, state);
        let damage = it.log.log().damage().into_iter().map(|it| (it.offsets, it.cause));
        let unreadable = DamageCause::Corrupt(Problem::Unreadable);
        assert_eq!(damage.collect::<Vec<_>>(), [(Offset(2)..Offset(4), unreadable)]);
        it.assert_serves();
    }
}

#[test]
fn unreadable_leader_epochs_are_rebuilt() {
    let mut it = with_transactions();
    let epochs = it.log.epochs().clone();
    let state = it.stop(true);
    it.disk.spoil_sector(&Path::new(DIR).join(names::LEADER_EPOCH_CHECKPOINT), 0).unwrap();
    it.start(state);
    assert_eq!(it.log.epochs(), &epochs);
}

/// A disk that takes writes, but returns nothing.
#[derive(Clone, Debug)]
struct WriteOnlyDisk(CrashDisk);

impl DiskLayer for WriteOnlyDisk {
    fn inner(&self) -> &dyn Disk {
        &self.0
    }

    fn before_file(&self, _: &Path, _: &dyn DiskFile, call: FileCall<'_>) -> io::Result<()> {
        if matches!(call, FileCall::Read { .. }) { Err(Errno::IO.into()) } else { Ok(()) }
    }
}

#[test]
fn a_disk_that_reads_nothing_fails_before_anything_is_truncated() {
    let mut it = with_transactions();
    it.stop(false);
    let disk = Arc::new(WriteOnlyDisk(it.disk.clone()));
    let error = try_open(disk, config(), LogState::default()).unwrap_err();
    assert_eq!(error.trouble(), Some(ErrorClass::Damage));
    assert_eq!(it.file(&path(0, names::LOG)).len().unwrap(), it.position(it.written.len()));
}

#[test]
fn a_disk_with_bad_sectors_everywhere_takes_its_directory_offline() {
    let mut it = Replica::new(LogConfig { segment_bytes: 100, ..config() });
    for base in (0..=200).step_by(2) {
        it.write(None, 100, b"value");
        it.flush();
        it.disk.spoil_sector(&path(base, names::LOG), 0).unwrap();
    }
    for base in (0..200).step_by(2) {
        assert!(!it.log.log().health().is_offline());
        assert_eq!(it.fetch(Offset(base)), None);
    }
    assert!(it.log.log().health().is_offline());
}
