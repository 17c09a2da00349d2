//! Tests of replacing segments: a crash at every call, stale work, and what goes with the segments.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::{BatchBuilder, BatchHeader, BatchIter, Compression, write_empty_batch};
use uuid::Uuid;

use super::*;
use crate::storage::TruncationReason::Diverged;
use crate::storage::check::{Severity, check_dir};
use crate::storage::crash::{CrashDisk, Fault, Survival};
use crate::storage::{
    BatchMeta, CleanerState, Disk, LogConfig, LogDir, OpenLog, Owner, PartitionLogRules, Problem,
    ScanDecision, SegmentSnapshot, SegmentWriter, names,
};

pub(in crate::storage) const NOW: Tick = Tick { monotonic_ms: 100_000, wall_ms: 100_000 };
const DIR: &str = "/logs/t-0";

/// What a pass does with a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in crate::storage) enum Fate {
    Kept,
    Emptied,
    Removed,
    /// Kept, as the first batch of another segment.
    Split,
}

/// A compacted log in a log directory. Its batches have one record each, and four fill a segment.
pub(in crate::storage) struct Rig {
    pub(in crate::storage) disk: CrashDisk,
    pub(in crate::storage) dir: LogDir,
    pub(in crate::storage) log: PartitionLog,
}

pub(in crate::storage) fn config() -> LogConfig {
    let sizes = LogConfig { segment_bytes: 300, index_interval_bytes: 1, ..LogConfig::default() };
    LogConfig { compact: true, delete: false, segment_ms: -1, ..sizes }
}

pub(in crate::storage) fn rules() -> PartitionLogRules {
    PartitionLogRules { validation: Arc::default(), producer_expiration_ms: 86_400_000 }
}

/// The batch at `offset`: its timestamp is 1,000 more, and its sequence number is the offset.
pub(in crate::storage) fn batch(offset: i64, epoch: i32) -> bytes::Bytes {
    let sequence = i32::try_from(offset % 1_000).unwrap();
    let mut batch = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(0), sequence);
    batch.push(1_000 + offset, Some(b"k"), Some(b"v"), &[]);
    batch.build(Offset(offset), LeaderEpoch(epoch), Compression::None)
}

impl Rig {
    pub(in crate::storage) fn open(disk: &CrashDisk) -> Result<Self, StorageError> {
        let owner = Owner { node_id: 1, cluster_id: "AAAAAAAAAAAAAAAAAAAAAA".to_owned() };
        let (path, id) = (Path::new("/logs"), Uuid::from_u128(7));
        let dir = LogDir::open(Arc::new(disk.clone()), path, &owner, id, NOW)?;
        let partition = TopicPartition::new("t", 0);
        let open = OpenLog {
            env: dir.env().clone(),
            dir: Path::new(DIR),
            state: dir.state_of(&partition),
            partition,
            config: Arc::new(config()),
            now: NOW,
            progress: dir.progress(),
        };
        let log = PartitionLog::open(&open, rules())?.0;
        Ok(Self { disk: disk.clone(), dir, log })
    }

    /// A synced log with the offsets below `end`, in epoch 0.
    pub(in crate::storage) fn filled(end: i64) -> Self {
        let mut rig = Self::open(&CrashDisk::new()).unwrap();
        rig.append(0..end, 0);
        rig
    }

    pub(in crate::storage) fn append(&mut self, offsets: impl Iterator<Item = i64>, epoch: i32) {
        for offset in offsets {
            self.log.append_as_follower(NOW, &batch(offset, epoch)).unwrap();
        }
        self.sync();
    }

    pub(in crate::storage) fn sync(&mut self) {
        if let Some(job) = self.log.take_flush_job(NOW).unwrap() {
            self.log.flushed(job.run().unwrap());
        }
    }

    pub(in crate::storage) fn checkpoint(&self) {
        self.dir.update_log_checkpoints(self.log.log());
        self.dir.write_checkpoints().unwrap();
    }

    pub(in crate::storage) fn restart(&self, survival: Survival) -> Self {
        Self::open(&self.disk.restart(survival)).unwrap()
    }

    fn commit(&mut self, replacement: Replacement) -> Result<(), ReplaceError> {
        let done = self.log.begin_replace(replacement)?.run(Some(&self.dir));
        self.log.complete_replace(NOW, done)
    }

    /// Replaces the closed segments with these indexes.
    pub(in crate::storage) fn compact(
        &mut self,
        segments: Range<usize>,
        fate: impl Fn(i64) -> Fate,
    ) -> Result<(), ReplaceError> {
        let replacement = prepare(&self.log.log().segment_snapshot(), segments, fate)?;
        self.commit(replacement)
    }

    pub(in crate::storage) fn headers_from(&mut self, mut next: Offset) -> Vec<BatchHeader> {
        let (end, mut headers) = (self.log.log().log_end_offset(), Vec::new());
        while next < end {
            let bytes = self.log.read(next, u32::MAX, end).unwrap().read_to_vec().unwrap();
            assert!(!bytes.is_empty(), "nothing to read at {next}, below {end}");
            for batch in BatchIter::new(&bytes) {
                let header = batch.unwrap().header;
                assert!(header.base_offset >= next, "offset {next} is read twice");
                next = header.next_offset();
                headers.push(header);
            }
        }
        headers
    }

    /// The offsets that have records.
    pub(in crate::storage) fn offsets(&mut self) -> Vec<i64> {
        let headers = self.headers_from(self.log.log().log_start_offset());
        headers.iter().filter(|it| it.records_count > 0).map(|it| it.base_offset.0).collect()
    }

    fn names(&self) -> Vec<String> {
        self.disk.list(Path::new(DIR)).unwrap().into_iter().map(|file| file.name).collect()
    }

    /// The offsets in the names of the files with this suffix.
    pub(in crate::storage) fn files(&self, suffix: &str) -> Vec<i64> {
        let names = self.names();
        let parts = names.iter().filter_map(|name| name.split_once('.'));
        parts.filter(|(_, rest)| *rest == suffix).map(|(base, _)| base.parse().unwrap()).collect()
    }

    fn has_leftovers(&self) -> bool {
        let endings = [".cleaned", ".swap", ".aside"];
        self.names().iter().any(|name| endings.iter().any(|it| name.ends_with(it)))
    }

    /// Asserts that the offline check has nothing to warn about.
    pub(in crate::storage) fn assert_healthy(&mut self) {
        if let Some(job) = self.log.close(NOW).unwrap() {
            self.log.flushed(job.run().unwrap());
        }
        let report = check_dir(&self.disk.copy(Survival::Written), Path::new("/logs"));
        let warnings: Vec<_> =
            report.findings.iter().filter(|it| it.severity != Severity::Note).collect();
        assert!(warnings.is_empty(), "{warnings:?}");
    }
}

fn prepare(
    snapshot: &SegmentSnapshot,
    segments: Range<usize>,
    fate: impl Fn(i64) -> Fate,
) -> Result<Replacement, StorageError> {
    let old = &snapshot.segments()[segments];
    let (mut writer, mut new) = (SegmentWriter::create(snapshot, old[0].base_offset)?, Vec::new());
    for segment in old {
        let mut bytes = vec![0; segment.size as usize];
        let read = snapshot.open(segment)?.read_at(&mut bytes, 0);
        read.map_err(|error| StorageError::io("read", &snapshot.path(segment), error))?;
        for batch in BatchIter::new(&bytes).map(Result::unwrap) {
            let (mut header, mut bytes) = (batch.header, batch.bytes.to_vec());
            match fate(header.base_offset.0) {
                Fate::Removed => continue,
                Fate::Kept => {}
                Fate::Emptied => {
                    bytes.clear();
                    header = write_empty_batch(&batch.header, &mut bytes);
                }
                Fate::Split => {
                    let next = SegmentWriter::create(snapshot, writer.end_offset())?;
                    new.push(std::mem::replace(&mut writer, next).finish()?);
                }
            }
            writer.append(&bytes, &[BatchMeta::from(&header)])?;
        }
    }
    new.push(writer.finish()?);
    snapshot.replacement(old, new)
}

pub(in crate::storage) fn only(kept: &[i64]) -> impl Fn(i64) -> Fate + use<> {
    let kept = kept.to_vec();
    move |offset| if kept.contains(&offset) { Fate::Kept } else { Fate::Removed }
}

/// Passes over the offsets 0 to 11: a merge, a split in three, and one that leaves nothing.
const PASSES: [fn(i64) -> Fate; 3] = [
    |offset| if offset % 5 == 1 { Fate::Kept } else { Fate::Removed },
    |offset| match offset {
        1 | 7 => Fate::Kept,
        2 | 10 => Fate::Split,
        _ => Fate::Removed,
    },
    |_| Fate::Removed,
];

fn survivors(fate: fn(i64) -> Fate) -> Vec<i64> {
    (0..18).filter(|offset| *offset >= 12 || fate(*offset) != Fate::Removed).collect()
}

/// Asserts that a recovered log has all survivors, and that it lost the others from the front.
fn assert_recovered(mut rig: Rig, fate: fn(i64) -> Fate) {
    let (found, kept) = (rig.offsets(), survivors(fate));
    let stale = found.iter().find(|offset| !kept.contains(offset)).copied().unwrap_or(18);
    let expected: Vec<_> = (0..18).filter(|it| kept.contains(it) || *it >= stale).collect();
    assert_eq!(found, expected);
    assert_eq!(rig.log.log().log_start_offset(), Offset::ZERO);
    assert_eq!(rig.log.log().lost_tail_start(), None);
    assert!(!rig.has_leftovers(), "{:?}", rig.names());
    rig.assert_healthy();
}

#[test]
fn a_crash_at_any_call_of_a_replacement_or_of_its_recovery_loses_no_survivor() {
    for fate in PASSES {
        for call in 0.. {
            let mut rig = Rig::filled(18);
            rig.disk.fault_at(rig.disk.calls() + call, Fault::PowerLoss);
            if rig.compact(0..3, fate).is_ok() {
                assert!(call > 20, "only {call} calls");
                assert_eq!(rig.offsets(), survivors(fate));
                let mut restarted = rig.restart(Survival::Synced);
                assert_eq!(restarted.offsets(), survivors(fate), "a replacement is durable");
                assert_recovered(restarted, fate);
                break;
            }
            for survival in [Survival::Synced, Survival::Random(call), Survival::Written] {
                assert_recovered(Rig::open(&rig.disk.copy(survival)).unwrap(), fate);
            }
            for second in 0.. {
                let disk = rig.disk.copy(Survival::Written);
                disk.fault_at(second, Fault::PowerLoss);
                let has_swaps = |disk: &CrashDisk| {
                    disk.list(Path::new(DIR)).unwrap().iter().any(|it| it.name.ends_with(".swap"))
                };
                let opened = Rig::open(&disk);
                let is_done = opened.is_ok() || !has_swaps(&disk.copy(Survival::Written));
                assert_recovered(Rig::open(&disk.copy(Survival::Random(second))).unwrap(), fate);
                if is_done {
                    break;
                }
            }
        }
    }
}

#[test]
fn a_failed_call_leaves_the_log_as_it_was_or_takes_the_directory_offline() {
    let fate = PASSES[1];
    let mut survived = 0;
    for call in 0.. {
        let mut rig = Rig::filled(18);
        rig.disk.fault_at(rig.disk.calls() + call, Fault::NoSpace);
        if rig.compact(0..3, fate).is_ok() {
            break;
        }
        if !rig.dir.health().is_offline() {
            survived += 1;
            assert_eq!(rig.offsets(), (0..18).collect::<Vec<_>>());
            assert!(!rig.has_leftovers(), "{:?}", rig.names());
            rig.compact(0..3, fate).unwrap();
        }
        assert_recovered(rig.restart(Survival::Written), fate);
    }
    assert!(survived > 20, "{survived}");
}

/// Kafka renames a segment's `.log` before its indexes, and the last new segment first.
#[test]
fn a_replacement_that_kafka_left_at_any_step_is_completed_or_discarded() {
    let fate = PASSES[1];
    let kinds = [names::LOG, names::INDEX, names::TIME_INDEX];
    let renames = |bases: [i64; 3], from: &'static str, to: &'static str| {
        let path = |base, kind: &str, stage: &str| format!("{DIR}/{base:020}.{kind}{stage}");
        bases.map(|base| kinds.map(|kind| (path(base, kind, from), path(base, kind, to)))).concat()
    };
    let steps = [
        renames([8, 2, 0], ".cleaned", ".swap"),
        renames([0, 4, 8], "", ".deleted"),
        renames([0, 2, 8], ".swap", ""),
    ]
    .concat();
    for done in 0..=steps.len() {
        let rig = Rig::filled(18);
        rig.checkpoint();
        let _files = prepare(&rig.log.log().segment_snapshot(), 0..3, fate).unwrap();
        for (from, to) in &steps[..done] {
            rig.disk.rename(Path::new(from), Path::new(to)).unwrap();
        }
        let mut restarted = rig.restart(Survival::Written);
        let expected = if done < 9 { (0..18).collect() } else { survivors(fate) };
        assert_eq!(restarted.offsets(), expected, "after {done} renames");
        assert_recovered(restarted, fate);
    }
}

#[test]
fn a_replacement_is_refused_after_a_change_of_its_segments() {
    let changes: [fn(&mut Rig); 4] = [
        |rig| assert!(rig.log.truncate_in(&rig.dir, NOW, Offset(17), Diverged).unwrap()),
        |rig| {
            rig.log.advance_log_start(Offset(4)).unwrap();
            assert_eq!(rig.log.apply_retention(NOW, Offset(18)).unwrap().segments, 1);
        },
        |rig| rig.compact(3..4, only(&[15])).unwrap(),
        |rig| *rig = Rig::filled(18),
    ];
    for change in changes {
        let mut rig = Rig::filled(18);
        let snapshot = rig.log.log().segment_snapshot();
        let replacement = prepare(&snapshot, 0..2, only(&[5])).unwrap();
        change(&mut rig);
        let before = rig.offsets();
        assert!(!snapshot.holds(&snapshot.segments()[0]));
        assert!(matches!(rig.log.replace_segments(NOW, replacement), Err(ReplaceError::Stale)));
        assert_eq!(rig.offsets(), before);
        assert!(!rig.has_leftovers());
    }
}

#[test]
fn one_snapshot_serves_a_whole_pass_and_merged_segments_leave_no_files() {
    let mut rig = Rig::filled(22);
    let snapshot = rig.log.log().segment_snapshot();
    let reader = rig.log.read(Offset(4), u32::MAX, Offset(22)).unwrap();
    let (size, expected) = (rig.log.log().size_in_bytes(), reader.read_to_vec().unwrap());
    rig.commit(prepare(&snapshot, 0..2, only(&[5])).unwrap()).unwrap();
    assert!(snapshot.is_current() && !snapshot.holds(&snapshot.segments()[1]));
    rig.commit(prepare(&snapshot, 2..5, only(&[19])).unwrap()).unwrap();
    assert_eq!(rig.offsets(), [5, 19, 20, 21]);
    assert_eq!(rig.log.log().size_in_bytes(), size / 22 * 4);
    rig.log.take_deletions(NOW.plus_ms(60_000)).unwrap().run().unwrap();
    assert_eq!(reader.read_to_vec().unwrap(), expected, "a read in flight keeps its file");
    for suffix in [names::LOG, names::INDEX, names::TIME_INDEX] {
        assert_eq!(rig.files(suffix), [0, 8, 20]);
    }
    assert_eq!(rig.files(names::SNAPSHOT), [8, 20]);
    assert!(!rig.names().iter().any(|name| name.ends_with(names::DELETED)));
}

#[test]
fn only_synced_segments_are_offered_for_replacement() {
    let mut rig = Rig::filled(5);
    for offset in 5..13 {
        rig.log.append_as_follower(NOW, &batch(offset, 0)).unwrap();
    }
    assert_eq!(rig.log.log().closed_segments().count(), 1);
    rig.sync();
    assert_eq!(rig.log.log().closed_segments().count(), 3);
}

#[test]
fn a_scan_of_a_replaced_segment_does_not_index_its_successor() {
    let mut rig = Rig::filled(10);
    let path = Path::new(DIR).join(names::segment_file(Offset::ZERO, names::INDEX));
    let error = StorageError::Corrupt { path, position: 0, problem: Problem::Index };
    let Ok(ScanDecision::Start(job)) = rig.log.request_scan(NOW, &error) else { panic!("no scan") };
    rig.compact(0..2, only(&[1, 2, 3, 5, 6, 7])).unwrap();
    let calls = rig.disk.calls();
    rig.log.complete_scan(NOW, job.run()).unwrap();
    assert_eq!(rig.disk.calls(), calls);
    assert_eq!(rig.offsets(), [1, 2, 3, 5, 6, 7, 8, 9]);
    assert!(matches!(rig.log.request_scan(NOW, &error), Ok(ScanDecision::Start(_))));
}

#[test]
fn a_flush_from_before_a_truncation_does_not_cover_the_records_after_it() {
    let mut rig = Rig::filled(2);
    rig.log.append_as_follower(NOW, &batch(2, 0)).unwrap();
    let done = rig.log.take_flush_job(NOW).unwrap().unwrap().run().unwrap();
    rig.log.truncate_in(&rig.dir, NOW, Offset(2), Diverged).unwrap();
    rig.log.append_as_follower(NOW, &batch(2, 1)).unwrap();
    rig.log.flushed(done);
    assert_eq!(rig.log.log().recovery_point(), Offset(2));
}

#[test]
fn the_cleaner_state_follows_truncation_and_ends_with_the_log() {
    let mut rig = Rig::filled(18);
    let state = |at| CleanerState { first_dirty: Some(Offset(at)), delete_horizon_ms: Some(5_000) };
    let snapshot = rig.log.log().segment_snapshot();
    assert!(rig.dir.set_cleaner_state(&snapshot, state(16)));
    rig.checkpoint();
    let file = rig.disk.read_small(Path::new("/logs/cleaner-offset-checkpoint"), 100).unwrap();
    assert_eq!(file.unwrap(), b"0\n1\nt 0 16\n");
    rig.log.truncate_in(&rig.dir, NOW, Offset(9), Diverged).unwrap();
    assert!(!rig.dir.set_cleaner_state(&snapshot, state(16)));
    let Rig { disk, dir, log } = rig.restart(Survival::Synced);
    assert_eq!(dir.cleaner_state(log.log()), state(9));
    dir.delete_log(log.into_log(), Uuid::nil(), NOW).unwrap();
    dir.clear_stale_checkpoints(&TopicPartition::new("t", 0)).unwrap();
    let mut rig = Rig::open(&disk.restart(Survival::Written)).unwrap();
    rig.append(0..18, 0);
    assert_eq!(rig.dir.cleaner_state(rig.log.log()), CleanerState::default());
}

#[test]
fn a_restart_does_not_make_the_active_segment_young_again() {
    // The only batch has the timestamp 1,000.
    let age_ms = NOW.wall_ms - 1_000;
    let rig = Rig::filled(1);
    assert!(!rig.log.log().is_active_older(NOW, 0), "the segment is new, unlike its record");
    let mut rig = rig.restart(Survival::Written);
    assert!(!rig.log.roll_if_older(NOW, age_ms).unwrap());
    assert!(rig.log.roll_if_older(NOW, age_ms - 1).unwrap());
}

#[test]
fn a_segment_without_a_usable_timestamp_is_as_old_as_its_file() {
    for timestamp in [-1, NOW.wall_ms + 1] {
        let mut rig = Rig::filled(0);
        let mut batch = BatchBuilder::new();
        batch.push(timestamp, Some(b"k"), Some(b"v"), &[]);
        let batch = batch.build(Offset::ZERO, LeaderEpoch(0), Compression::None);
        rig.log.append_as_follower(NOW, &batch).unwrap();
        // The simulated disk dates every file at 0.
        let rig = rig.restart(Survival::Written);
        assert!(rig.log.log().is_active_older(NOW, NOW.wall_ms - 1), "timestamp {timestamp}");
    }
}

#[test]
fn the_record_of_removals_is_not_believed_after_kafka_had_the_log() {
    let mut rig = Rig::filled(18);
    rig.compact(0..2, only(&[5])).unwrap();
    let state = CleanerState { first_dirty: Some(Offset(16)), delete_horizon_ms: None };
    rig.dir.set_cleaner_state(&rig.log.log().segment_snapshot(), state);
    rig.checkpoint();
    let rig = rig.restart(Survival::Written);
    assert_eq!(rig.log.expired().end, Offset::ZERO);
    LogDir::begin_takeover(&rig.disk, Path::new("/logs"), rig.dir.partitions().iter()).unwrap();
    assert_eq!(rig.restart(Survival::Written).log.expired().end, Offset(16));
}

/// A log whose pass has mapped the offsets below 16, and has replaced only the first two segments.
fn in_the_middle_of_a_pass() -> Result<Rig, ReplaceError> {
    let mut rig = Rig::filled(18);
    let mut replacement = prepare(&rig.log.log().segment_snapshot(), 0..2, only(&[5]))?;
    replacement.cleaned_end = Offset(16);
    rig.commit(replacement)?;
    Ok(rig)
}

#[test]
fn the_cleaned_end_is_durable_with_the_first_replacement() {
    let rig = in_the_middle_of_a_pass().unwrap().restart(Survival::Synced);
    assert_eq!(rig.dir.cleaner_state(rig.log.log()), CleanerState::default());
    assert_eq!(rig.log.cleaned_end(), Offset(16));
}

#[test]
fn the_cleaned_end_lasts_until_the_log_is_empty() {
    for survival in [Survival::Written, Survival::Synced] {
        for call in 0.. {
            let mut rig = in_the_middle_of_a_pass().unwrap();
            rig.disk.fault_at(rig.disk.calls() + call, Fault::PowerLoss);
            let emptied = rig.log.truncate_fully_and_start_at(&rig.dir, NOW, Offset(0), Diverged);
            let log = rig.restart(survival).log;
            if emptied.is_ok() {
                assert_eq!(log.cleaned_end(), Offset::ZERO);
                break;
            }
            let is_empty = log.log().size_in_bytes() == 0;
            assert!(is_empty || log.cleaned_end() == Offset(16), "call {call}");
        }
    }
}
