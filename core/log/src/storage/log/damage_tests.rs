//! Tests that, under any corruption, every valid batch is served and no segment file is truncated
//! except for a torn tail that was never synced.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::collections::{BTreeMap, BTreeSet};
use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, BatchHeader, BatchIter, Compression};
use proptest::prelude::*;

use super::*;
use crate::storage::check::find_corruption;
use crate::storage::crash::CrashDisk;
use crate::storage::{BatchMeta, OpenLog, OpenMode, Problem, RecoveryProgress, names};

const DIR: &str = "/data/t-0";

/// The valid batches of a log by base offset.
type Batches = BTreeMap<i64, Bytes>;

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 4_000, index_interval_bytes: 300, ..LogConfig::default() })
}

struct Fixture {
    disk: CrashDisk,
    log: Log,
    batches: Batches,
}

impl Fixture {
    /// Creates a log of 60 batches, of one to three records each, in four segments.
    fn new() -> Self {
        let disk = CrashDisk::new();
        let env = LogEnv { disk: Arc::new(disk.clone()), health: DirHealth::new("/data".as_ref()) };
        let name = TopicPartition::new("t", 0);
        let log = Log::create(env, DIR.as_ref(), name, config(), Tick::at(1)).unwrap();
        let mut this = Self { disk, log, batches: Batches::new() };
        (0..60).for_each(|at| this.append(at));
        assert_eq!(this.log.segment_count(), 4);
        this
    }

    fn append(&mut self, at: i64) {
        self.append_at(at, self.log.log_end_offset());
    }

    fn append_at(&mut self, at: i64, base: Offset) {
        let mut builder = BatchBuilder::new();
        for record in 0..=at % 3 {
            builder.push(1_000 + at, Some(&record.to_be_bytes()), Some(&[7; 80]), &[]);
        }
        let bytes = builder.build(base, LeaderEpoch(3), Compression::None);
        let meta = BatchMeta::from(&BatchHeader::parse(&bytes).unwrap());
        self.log.append(Tick::at(1), &bytes, &[meta]).unwrap();
        self.batches.insert(base.0, bytes);
    }

    /// Reopens the log, as after a clean shutdown or a process kill.
    fn reopen(&mut self, state: LogState) {
        if state.clean {
            self.log.close(Tick::at(2)).unwrap();
        }
        let open = OpenLog {
            env: LogEnv {
                disk: Arc::new(self.disk.clone()),
                health: DirHealth::new("/data".as_ref()),
            },
            dir: Path::new(DIR),
            partition: TopicPartition::new("t", 0),
            config: config(),
            state,
            now: Tick::at(3),
            progress: &RecoveryProgress::default(),
        };
        self.log = Log::open(&open, &mut ()).unwrap().0;
    }

    fn file(&self, base: Offset, suffix: &str) -> PathBuf {
        Path::new(DIR).join(names::segment_file(base, suffix))
    }

    fn content(&self, path: &Path) -> Vec<u8> {
        self.disk.read_small(path, 1 << 20).unwrap().unwrap_or_default()
    }

    fn write(&self, path: &Path, at: usize, bytes: &[u8]) {
        let file = self.disk.open(path, OpenMode::Write).unwrap();
        file.write_at(&[IoSlice::new(bytes)], at as u64).unwrap();
    }

    fn flip(&self, path: &Path, at: usize, by: u8) {
        let byte = self.content(path)[at];
        self.write(path, at, &[byte ^ by]);
    }

    /// The sizes of all segment files.
    fn sizes(&self) -> BTreeMap<String, u64> {
        let files = self.disk.list(DIR.as_ref()).unwrap();
        let logs = files.into_iter().filter(|file| file.name.ends_with(".log"));
        logs.map(|file| (file.name, file.len)).collect()
    }

    /// Returns the batches received by a consumer that skips unreadable ranges.
    fn consume(&mut self) -> Batches {
        let end = self.log.log_end_offset();
        let mut next = self.log.log_start_offset();
        let mut got = Batches::new();
        while next < end {
            let slice = match self.log.read(next, 1_000, end, true) {
                Ok(slice) if slice.is_empty() => break,
                Ok(slice) => slice,
                Err(StorageError::Damaged { next: behind, from, .. }) => {
                    assert!(from <= next && behind > next, "{from}..{behind} at {next}");
                    next = behind;
                    continue;
                }
                Err(error) => {
                    self.handle_read_error(&error);
                    continue;
                }
            };
            let bytes = slice.read_to_vec().unwrap();
            let before = next;
            for batch in BatchIter::new(&bytes) {
                let Ok(batch) = batch else { break };
                if ottla_wire::record::verify_crc(batch.bytes).is_err()
                    || batch.next_offset() <= next
                {
                    break;
                }
                next = batch.next_offset();
                got.insert(batch.header.base_offset.0, Bytes::copy_from_slice(batch.bytes));
            }
            if next == before {
                // The client reports corrupt records, and `ottla doctor` gives the offset to resume
                // at.
                let known = find_corruption(&self.disk, DIR.as_ref()).unwrap();
                let here = known.into_iter().find(|damage| damage.next.is_none_or(|to| to > next));
                next = here.unwrap().next.unwrap_or(end).max(next.plus(1));
            }
        }
        got
    }

    /// Handles a read error as the actor that owns a log does: runs a corruption scan of the
    /// segment and applies the result.
    fn handle_read_error(&mut self, error: &StorageError) {
        match self.log.request_scan(Tick::at(5), error).unwrap() {
            ScanDecision::Start(job) => {
                let again = self.log.request_scan(Tick::at(5), error).unwrap();
                assert!(matches!(again, ScanDecision::InFlight));
                self.log.complete_scan(Tick::at(5), job.run()).unwrap();
            }
            other => panic!("{other:?}: {error}"),
        }
    }
}

trait NextOffset {
    fn next_offset(&self) -> Offset;
}

impl NextOffset for ottla_wire::record::Batch<'_> {
    fn next_offset(&self) -> Offset {
        self.header.next_offset()
    }
}

#[test]
fn a_read_across_any_wrong_byte_loses_one_batch_and_changes_no_file() {
    let probe = Fixture::new();
    let base = probe.log.base_offsets().nth(1).unwrap();
    let hit: Vec<i64> = probe.batches.range(base.0..).map(|(base, _)| *base).take(9).collect();
    let (third, fourth) = (hit[2], hit[3]);
    let start: usize = hit[..2].iter().map(|base| probe.batches[base].len()).sum();
    let size = probe.batches[&third].len();
    for at in (0..size).filter(|at| *at < 70 || at % 40 == 0) {
        for by in [0x01, 0x40, 0xff] {
            let mut fixture = Fixture::new();
            let path = fixture.file(base, names::LOG);
            fixture.flip(&path, start + at, by);
            let (sizes, damaged) = (fixture.sizes(), fixture.content(&path));
            // Test a consumer that starts at the front, and one just after the corrupt batch.
            let behind = fixture.log.read(Offset(fourth), 1, Offset(i64::MAX), true);
            if let Err(error) = behind {
                fixture.handle_read_error(&error);
            }
            let end = fixture.log.log_end_offset();
            let slice = fixture.log.read(Offset(fourth), 1, end, true).unwrap();
            assert_eq!(slice.read_to_vec().unwrap(), fixture.batches[&fourth], "byte {at}");
            let mut got = fixture.consume();
            let mut rest = fixture.batches.clone();
            rest.remove(&third);
            got.remove(&third);
            assert!(got == rest, "byte {at} ^ {by:x}: {:?}", got.keys().collect::<Vec<_>>());
            assert_eq!(fixture.sizes(), sizes, "byte {at}");
            assert_eq!(fixture.content(&path), damaged, "byte {at}");
        }
    }
}

#[test]
fn a_read_at_a_corrupt_range_reports_its_end() {
    let mut fixture = Fixture::new();
    let last = *fixture.batches.last_key_value().unwrap().0;
    let base = fixture.log.active_base_offset();
    let path = fixture.file(base, names::LOG);
    let batches: Vec<i64> = fixture.batches.range(base.0..).map(|(base, _)| *base).collect();
    let second = fixture.batches[&batches[0]].len();
    // Corrupt the active segment.
    fixture.flip(&path, second + 16, 1);
    // Make the read locate the batch in the segment file, not through the in-memory list of
    // recently appended batches.
    fixture.log.release_closed_handles();
    let end = fixture.log.log_end_offset();
    let error = fixture.log.read(Offset(batches[1]), 1, end, true).unwrap_err();
    assert!(matches!(error, StorageError::Corrupt { problem: Problem::Header, .. }), "{error}");
    fixture.handle_read_error(&error);
    let error = fixture.log.read(Offset(batches[1]), 1, end, true).unwrap_err();
    let StorageError::Damaged { from, next, .. } = error else { panic!("{error}") };
    assert_eq!((from.0, next.0), (batches[1], batches[2]));
    // Appends continue in a new segment, at the next offset.
    assert_eq!(fixture.log.active_base_offset(), end);
    fixture.append(60);
    assert_eq!(fixture.consume().len(), fixture.batches.len() - 1);
    let newest = fixture.log.offset_of_max_timestamp().unwrap().unwrap();
    assert_eq!(newest.offset, end);
    let hit = fixture.log.offset_for_timestamp(1_059).unwrap().unwrap();
    assert_eq!(hit.offset.0, last);
}

#[test]
fn a_corrupt_index_neither_hides_nor_expires_records() {
    type Damage = fn(&Fixture, &Path);
    let damages: [Damage; 4] = [
        |fixture, path| fixture.disk.remove_file(path).unwrap(),
        |fixture, path| fixture.write(path, 0, &[0x7f; 8]),
        |fixture, path| fixture.disk.open(path, OpenMode::Write).unwrap().set_len(13).unwrap(),
        |fixture, path| {
            let last = fixture.content(path).len() - 12;
            fixture.write(path, last, &[0; 8]);
        },
    ];
    for (at, damage) in damages.into_iter().enumerate() {
        for suffix in [names::INDEX, names::TIME_INDEX] {
            let mut fixture = Fixture::new();
            fixture.reopen(LogState { clean: true, ..LogState::default() });
            let base = fixture.log.base_offsets().nth(1).unwrap();
            let path = fixture.file(base, suffix);
            damage(&fixture, &path);
            let context = format!("corruption {at} of the {suffix}");
            assert!(fixture.consume() == fixture.batches, "{context}");
            let wanted: Vec<i64> = fixture.batches.keys().copied().collect();
            for (at, base) in wanted.into_iter().enumerate() {
                let at = 1_000 + i64::try_from(at).unwrap();
                let hit = match fixture.log.offset_for_timestamp(at) {
                    Err(error) => {
                        fixture.handle_read_error(&error);
                        fixture.log.offset_for_timestamp(at).unwrap()
                    }
                    found => found.unwrap(),
                };
                assert_eq!(hit.map(|hit| hit.offset.0), Some(base), "{context}");
            }
        }
    }
}

/// A fault injected into a log's files.
#[derive(Clone, Copy, Debug)]
enum Injection {
    /// Bits of a segment are flipped.
    Flip { segment: usize, at: usize, by: u8 },
    /// A part of a segment reads as zeros.
    Zeros { segment: usize, at: usize, len: usize },
    /// Bits of an index are flipped.
    Index { segment: usize, at: usize, time: bool },
    /// An index is deleted.
    NoIndex { segment: usize, time: bool },
}

fn harm() -> impl Strategy<Value = Injection> {
    let segment = 0..4_usize;
    prop_oneof![
        4 => (segment.clone(), 0..4_000_usize, 1..=255_u8)
            .prop_map(|(segment, at, by)| Injection::Flip { segment, at, by }),
        1 => (segment.clone(), 0..4_000_usize, 1..600_usize)
            .prop_map(|(segment, at, len)| Injection::Zeros { segment, at, len }),
        1 => (segment.clone(), 0..200_usize, any::<bool>())
            .prop_map(|(segment, at, time)| Injection::Index { segment, at, time }),
        1 => (segment, any::<bool>())
            .prop_map(|(segment, time)| Injection::NoIndex { segment, time }),
    ]
}

impl Fixture {
    /// Adjusts a range so that it neither starts nor ends inside a batch's base offset field. No
    /// checksum covers that field, so a multi-batch read returns a wrong offset, as in Kafka.
    fn beside_offsets(&self, base: Offset, from: usize, to: usize) -> (usize, usize) {
        const OFFSET: usize = 8;
        let mut start = 0;
        let (mut begin, mut end) = (from, to);
        for batch in self.batches.range(base.0..).map(|(_, batch)| batch) {
            let field = start..start + OFFSET;
            if field.contains(&from) {
                begin = field.end;
            }
            if field.contains(&to) {
                end = field.start;
            }
            start += batch.len();
        }
        (begin, end.max(begin + 1))
    }

    /// Injects the fault and records the batches that it hits.
    fn inject(&self, harm: Injection, hit: &mut BTreeSet<i64>) {
        let bases: Vec<Offset> = self.log.base_offsets().collect();
        let kind = |time| if time { names::TIME_INDEX } else { names::INDEX };
        let (base, at, len, by) = match harm {
            Injection::Flip { segment, at, by } => (bases[segment], at, 1, Some(by)),
            Injection::Zeros { segment, at, len } => (bases[segment], at, len, None),
            Injection::Index { segment, at, time } => {
                let path = self.file(bases[segment], kind(time));
                if at < self.content(&path).len() {
                    self.flip(&path, at, 0x55);
                }
                return;
            }
            Injection::NoIndex { segment, time } => {
                let _ = self.disk.remove_file(&self.file(bases[segment], kind(time)));
                return;
            }
        };
        let path = self.file(base, names::LOG);
        let size = self.content(&path).len();
        let (from, to) = self.beside_offsets(base, at % size, (at % size + len).min(size));
        match by {
            Some(by) => self.flip(&path, from, by),
            None => self.write(&path, from, &vec![0; to - from]),
        }
        let mut position = 0;
        for (offset, batch) in self.batches.range(base.0..) {
            if position < to && from < position + batch.len() {
                hit.insert(*offset);
            }
            position += batch.len();
            if position >= size {
                break;
            }
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, ..ProptestConfig::default() })]

    #[test]
    fn every_intact_batch_is_served_before_and_after_a_restart(
        harms in prop::collection::vec(harm(), 1..5),
        clean in any::<bool>(),
        synced in 0..120_i64,
    ) {
        let mut fixture = Fixture::new();
        fixture.reopen(LogState { clean: true, ..LogState::default() });
        let mut hit = BTreeSet::new();
        harms.iter().for_each(|harm| fixture.inject(*harm, &mut hit));
        let sizes = fixture.sizes();
        let mut whole = fixture.batches.clone();
        whole.retain(|at, _| !hit.contains(at));
        let missing = |got: &Batches| -> Vec<i64> {
            whole.iter().filter(|(at, b)| got.get(at) != Some(b)).map(|(at, _)| *at).collect()
        };
        let end = fixture.log.log_end_offset();
        let got = fixture.consume();
        prop_assert_eq!(missing(&got), Vec::<i64>::new(), "before: {:?} got {:?}", hit, got.keys());
        let after = fixture.sizes();
        for (name, size) in &sizes {
            prop_assert_eq!(after.get(name), Some(size), "{} after reads", name);
        }

        let state = LogState {
            recovery_point: Offset(synced),
            end: Offset(synced),
            clean,
            ..LogState::default()
        };
        fixture.reopen(state);
        let got = fixture.consume();
        prop_assert_eq!(missing(&got), Vec::<i64>::new(), "after: {:?} got {:?}", hit, got.keys());
        let last = whole.keys().next_back().copied().unwrap_or(0);
        prop_assert!(fixture.log.log_end_offset() >= Offset(synced.max(last)));
        prop_assert!(fixture.log.log_end_offset() <= end.plus(1));
        let newest = sizes.keys().next_back().unwrap();
        let after = fixture.sizes();
        for (name, size) in &sizes {
            let now = after[name];
            let torn = !clean && name == newest && now < *size;
            prop_assert!(now == *size || torn, "{} had {} bytes and has {}", name, size, now);
        }
        let newest = fixture.log.log_end_offset().0;
        fixture.append(60);
        prop_assert!(fixture.consume().contains_key(&newest));
    }
}

/// Asserts that a read from `start` is refused, both before and after the scan that it causes.
fn assert_not_skipped(it: &mut Fixture, start: Offset) {
    let end = it.log.log_end_offset();
    let error = it.log.read(start, 1_000, end, true).expect_err("the read skips records");
    it.handle_read_error(&error);
    let error = it.log.read(start, 1_000, end, true).expect_err("the read skips records");
    assert!(
        matches!(error, StorageError::Damaged { from, next, .. } if from <= start && start < next)
    );
}

#[test]
fn a_read_from_a_gap_does_not_skip_a_corrupt_batch_at_the_start_of_the_next_segment() {
    let mut it = Fixture::new();
    let gap = it.log.log_end_offset();
    let base = gap.plus(5);
    it.log.roll_at(Tick::at(1), base).unwrap();
    it.append_at(0, base);
    (1..30).for_each(|at| it.append(at));
    // The magic byte.
    it.flip(&it.file(base, names::LOG), 16, 0x40);
    assert_not_skipped(&mut it, gap);
}

#[test]
fn a_corrupt_last_offset_is_not_taken_for_a_gap() {
    let mut it = Fixture::new();
    // The third batch has the offsets 3 to 5. Its last offset delta becomes 0.
    it.flip(
        &it.file(Offset::ZERO, names::LOG),
        it.batches[&0].len() + it.batches[&1].len() + 26,
        2,
    );
    assert_not_skipped(&mut it, Offset(4));
}

#[test]
fn a_corrupt_length_that_ends_at_a_later_batch_is_not_taken_for_a_gap() {
    let mut it = Fixture::new();
    let length = i32::try_from(it.batches[&0].len() + it.batches[&1].len() - 12).unwrap();
    it.write(&it.file(Offset::ZERO, names::LOG), 8, &length.to_be_bytes());
    assert_not_skipped(&mut it, Offset(1));
}
