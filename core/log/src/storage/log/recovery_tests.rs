//! Tests of opening logs after an unclean shutdown, with corrupt indexes, or half cleaned by Kafka.

#![expect(clippy::indexing_slicing, reason = "a test may panic")]

use std::io::IoSlice;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::{BatchBuilder, BatchHeader, Compression};

use super::*;
use crate::storage::{
    BatchMeta, BatchVisitor, Disk, OpenLog, OpenMode, RealDisk, Recovery, RecoveryProgress, names,
};

fn config() -> Arc<LogConfig> {
    Arc::new(LogConfig { segment_bytes: 8000, index_interval_bytes: 500, ..LogConfig::default() })
}

fn append(log: &mut Log, timestamp: i64) {
    let mut builder = BatchBuilder::new();
    builder.push(timestamp, None, Some(&[7; 100]), &[]);
    builder.push(timestamp, None, Some(&[8; 20]), &[]);
    let bytes = builder.build(log.log_end_offset(), LeaderEpoch(3), Compression::None);
    let meta = BatchMeta::from(&BatchHeader::parse(&bytes).unwrap());
    log.append(Tick::at(1), &bytes, &[meta]).unwrap();
}

/// A log of 100 batches of 2 records, three segments, in a directory of its own.
struct Fixture {
    _dir: tempfile::TempDir,
    path: PathBuf,
    config: Arc<LogConfig>,
    seen: Seen,
}

#[derive(Default)]
struct Seen {
    from: Option<Offset>,
    batches: Vec<Offset>,
}

impl BatchVisitor for Seen {
    fn begin(&mut self, from: Offset) {
        self.from = Some(from);
    }

    fn visit(&mut self, header: &BatchHeader) {
        assert_eq!(header.partition_leader_epoch, LeaderEpoch(3));
        self.batches.push(header.base_offset);
    }
}

impl Fixture {
    fn new() -> (Self, Log) {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("t-0");
        let env = LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(dir.path()) };
        let partition = TopicPartition::new("t", 0);
        let mut log = Log::create(env, &path, partition, config(), Tick::at(1)).unwrap();
        (0..100).for_each(|at| append(&mut log, 1000 + at));
        assert_eq!(log.segment_count(), 3);
        (Self { _dir: dir, path, config: config(), seen: Seen::default() }, log)
    }

    fn open(&mut self, recovery_point: i64, clean: bool) -> (Log, Recovery) {
        let recovery_point = Offset(recovery_point);
        self.open_as(LogState { recovery_point, clean, ..LogState::default() })
    }

    fn open_as(&mut self, state: LogState) -> (Log, Recovery) {
        let open = OpenLog {
            env: LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(&self.path) },
            dir: &self.path,
            partition: TopicPartition::new("t", 0),
            config: Arc::clone(&self.config),
            state,
            now: Tick::at(1),
            progress: &RecoveryProgress::default(),
        };
        self.seen = Seen::default();
        Log::open(&open, &mut self.seen).unwrap()
    }

    fn segment(&self, base: Offset, suffix: &str) -> PathBuf {
        self.path.join(names::segment_file(base, suffix))
    }

    fn read(&self, path: &Path) -> Vec<u8> {
        RealDisk.read_small(path, 1 << 20).unwrap().unwrap()
    }

    fn write(&self, path: &Path, at: usize, bytes: &[u8]) {
        let file = RealDisk.open(path, OpenMode::Create).unwrap();
        file.write_at(&[IoSlice::new(bytes)], at as u64).unwrap();
    }
}

/// Scans the segment that `error` names, which must not be among those `scanned` before.
fn scan_once(log: &mut Log, error: &StorageError, scanned: &mut Vec<Option<Offset>>) {
    let base = super::corruption_scan::corrupt_segment(error);
    assert!(!scanned.contains(&base) && log.scan_now(error).unwrap(), "{error}");
    scanned.push(base);
}

/// Runs a query on a log. If it hits corruption, scans the segment and retries, as the actor that
/// owns a log does.
fn ask<T>(log: &mut Log, question: impl Fn(&mut Log) -> Result<T, StorageError>) -> T {
    let mut scanned = Vec::new();
    loop {
        match question(log) {
            Ok(answer) => return answer,
            Err(error) => scan_once(log, &error, &mut scanned),
        }
    }
}

/// Checks that every record's batch is found by offset and by timestamp.
fn check(log: &mut Log, end: i64) {
    assert_eq!(log.log_end_offset(), Offset(end));
    for offset in 0..end {
        let slice = ask(log, |log| log.read(Offset(offset), 1, Offset(end), true));
        let header = BatchHeader::parse(&slice.read_to_vec().unwrap()).unwrap();
        assert_eq!(header.base_offset.0, offset / 2 * 2);
        let hit = ask(log, |log| log.offset_for_timestamp(1000 + offset / 2)).unwrap();
        assert_eq!(hit.offset.0, offset / 2 * 2);
        assert_eq!(hit.leader_epoch, LeaderEpoch(3));
    }
    assert_eq!(log.offset_for_timestamp(5000).unwrap(), None);
    let newest = log.offset_of_max_timestamp().unwrap().unwrap();
    assert_eq!((newest.timestamp, newest.offset.0), (1000 + end / 2 - 1, end - 2));
}

#[test]
fn an_index_of_first_offsets_as_kafka_1_0_wrote_it_needs_no_rebuild() {
    let (mut fixture, mut log) = Fixture::new();
    let bases: Vec<_> = log.base_offsets().collect();
    log.take_flush_job(Tick::at(1), Offset(200)).unwrap().unwrap().run().unwrap();
    drop(log);
    drop(fixture.open(0, false));
    for path in bases.into_iter().map(|base| fixture.segment(base, names::INDEX)) {
        let entries = fixture.read(&path);
        assert!(!entries.is_empty());
        for (at, entry) in entries.chunks(8).enumerate() {
            let first = u32::from_be_bytes(entry[..4].try_into().unwrap()) - 1;
            fixture.write(&path, 8 * at, &first.to_be_bytes());
        }
    }
    let (mut log, recovery) = fixture.open(200, true);
    assert_eq!(recovery, Recovery::default());
    for offset in 0..200 {
        let slice = log.read(Offset(offset), 1, Offset(200), true).unwrap();
        let header = BatchHeader::parse(&slice.read_to_vec().unwrap()).unwrap();
        assert_eq!(header.base_offset.0, offset / 2 * 2);
    }
}

#[test]
fn a_killed_log_is_scanned_from_its_recovery_point_only() {
    let (mut fixture, mut log) = Fixture::new();
    let middle = log.active_base_offset();
    let job = log.take_flush_job(Tick::at(1), Offset(190)).unwrap().unwrap();
    assert_eq!(job.run().unwrap().upto, Offset(190));
    drop(log);

    let (mut log, recovery) = fixture.open(190, false);
    assert_eq!(recovery.segments, 1);
    assert!(recovery.batches < 20, "{recovery:?}");
    assert!(fixture.seen.from.unwrap() >= middle);
    assert_eq!(fixture.seen.batches.first().copied(), fixture.seen.from);
    check(&mut log, 200);
    drop(log);

    let (mut log, recovery) = fixture.open(0, false);
    assert_eq!((recovery.segments, recovery.batches), (3, 100));
    assert_eq!(fixture.seen.from, Some(Offset(0)));
    assert_eq!(fixture.seen.batches.len(), 100);
    check(&mut log, 200);
    assert_eq!(log.recovery_point(), Offset(0), "nothing was synced");
}

/// The base offsets of the readable batches.
fn readable(log: &mut Log) -> Vec<i64> {
    let mut scanned = Vec::new();
    let (mut next, end) = (log.log_start_offset(), log.log_end_offset());
    let mut found = Vec::new();
    while next < end {
        match log.read(next, 1, end, true) {
            Ok(slice) if slice.is_empty() => break,
            Ok(slice) => {
                let header = BatchHeader::parse(&slice.read_to_vec().unwrap()).unwrap();
                found.push(header.base_offset.0);
                next = header.next_offset();
            }
            Err(StorageError::Damaged { next: behind, .. }) => next = behind,
            Err(error) => scan_once(log, &error, &mut scanned),
        }
    }
    found
}

fn files(fixture: &Fixture) -> Vec<String> {
    let listed = RealDisk.list(&fixture.path).unwrap();
    let mut names: Vec<String> = listed.into_iter().map(|entry| entry.name).collect();
    names.sort();
    names
}

#[test]
fn recovery_cuts_a_torn_end_and_nothing_else() {
    for damage in ["flip", "zeros", "short"] {
        let (mut fixture, log) = Fixture::new();
        let last = fixture.segment(log.active.base_offset(), names::LOG);
        let size = usize::try_from(log.active.size()).unwrap();
        drop(log);
        let batch = size - 2 * (size / 40);
        match damage {
            "flip" => fixture.write(&last, size - 10, &[0xff]),
            "zeros" => fixture.write(&last, batch, &vec![0; size - batch + 500]),
            _ => RealDisk.open(&last, OpenMode::Write).unwrap().set_len(batch as u64).unwrap(),
        }
        let (mut log, recovery) = fixture.open(0, false);
        assert_eq!((log.segment_count(), recovery.removed_segments), (3, 0), "{damage}");
        assert!(recovery.truncated_bytes > 0);
        let end = log.log_end_offset().0;
        assert!(end > 190 && end < 200, "{damage}: {end}");
        check(&mut log, end);
        append(&mut log, 1000 + end / 2);
        check(&mut log, end + 2);
        drop(log);

        // Synced data is never treated as torn: it stays, and no offset is reused.
        fixture.write(&last, 16, &[9]);
        let before = RealDisk.stat(&last).unwrap().unwrap().len;
        let state =
            LogState { recovery_point: Offset(end), end: Offset(end), ..LogState::default() };
        let (mut log, _) = fixture.open_as(state);
        assert_eq!(log.log_end_offset(), Offset(end + 2));
        assert_eq!(RealDisk.stat(&last).unwrap().unwrap().len, before);
        append(&mut log, 5000);
        assert_eq!(readable(&mut log).last(), Some(&(end + 2)));
    }
}

#[test]
fn a_gap_loses_only_the_missing_records() {
    // A segment was deleted by hand, or the log was compacted before its policy changed.
    for recovery_point in [0, 100, 200] {
        let (mut fixture, log) = Fixture::new();
        let bases: Vec<Offset> = log.base_offsets().collect();
        drop(log);
        RealDisk.remove_file(&fixture.segment(bases[1], names::LOG)).unwrap();
        let (mut log, recovery) = fixture.open(recovery_point, false);
        assert_eq!(recovery.truncated_bytes, 0);
        let kept = (0..200).step_by(2).filter(|at| *at < bases[1].0 || *at >= bases[2].0);
        assert_eq!(readable(&mut log), kept.collect::<Vec<_>>());
        append(&mut log, 5000);
        assert_eq!(log.log_end_offset(), Offset(202));
    }
}

#[test]
fn segments_after_a_lost_tail_are_moved_aside() {
    assert_rest_is_set_aside(false);
    assert_rest_is_set_aside(true);
}

fn assert_rest_is_set_aside(compact: bool) {
    let (mut fixture, log) = Fixture::new();
    Arc::make_mut(&mut fixture.config).compact = compact;
    let bases: Vec<Offset> = log.base_offsets().collect();
    let sizes: Vec<u32> = log.closed.iter().map(Segment::size).collect();
    drop(log);
    let second = fixture.segment(bases[1], names::LOG);
    let file = RealDisk.open(&second, OpenMode::Write).unwrap();
    file.set_len(u64::from(sizes[1]) - 10).unwrap();
    let state = LogState { lost_power: true, ..LogState::default() };
    let third = fixture.segment(bases[2], names::LOG);
    let content = fixture.read(&third);
    let (mut log, recovery) = fixture.open_as(LogState { end: bases[2], ..state });
    assert_eq!(recovery.removed_segments, 1);
    assert_eq!(readable(&mut log).last(), Some(&(bases[2].0 - 4)));
    assert_eq!(log.log_end_offset(), bases[2], "the log is known to have reached this offset");
    append(&mut log, 5000);
    let recovery_point = log.recovery_point();
    drop(log);
    let aside = names::segment_file(bases[2], names::LOG) + names::pending_ending(true);
    assert_eq!(fixture.read(&fixture.path.join(&aside)), content);
    // The quarantined segment is not loaded again.
    let (mut log, _) = fixture.open_as(LogState { recovery_point, ..state });
    assert_eq!(readable(&mut log).last(), Some(&bases[2].0));
    assert!(files(&fixture).contains(&aside));

    // A gap before the recovery point cannot be due to the power loss.
    let (mut fixture, log) = Fixture::new();
    drop(log);
    RealDisk.remove_file(&fixture.segment(bases[1], names::LOG)).unwrap();
    let (mut log, recovery) = fixture.open_as(LogState { recovery_point: Offset(199), ..state });
    assert_eq!((recovery.removed_segments, readable(&mut log).last()), (0, Some(&198)));
}

#[test]
fn a_lost_page_ends_the_log_only_above_the_recovery_point() {
    for (segment, recovery_point) in [(0, 0), (2, 0), (2, 100), (0, 100)] {
        let (mut fixture, log) = Fixture::new();
        let base = log.base_offsets().nth(segment).unwrap();
        drop(log);
        let path = fixture.segment(base, names::LOG);
        let content = fixture.read(&path);
        let batch = BatchHeader::parse(&content).unwrap().size_in_bytes();
        fixture.write(&path, 1024, &[0; 512]);
        let recovery_point = Offset(recovery_point);
        let state = LogState { lost_power: true, recovery_point, ..LogState::default() };
        let (mut log, _) = fixture.open_as(LogState { has_abort_journal: true, ..state });
        if base < recovery_point {
            assert_eq!(readable(&mut log).last(), Some(&198));
            continue;
        }
        let offset_of = |index: usize| base.plus(2 * i64::try_from(index).unwrap());
        check(&mut log, offset_of(1024 / batch).0);
        let next = 1536_usize.div_ceil(batch);
        let kept = fixture.read(&fixture.segment(offset_of(next), "log.aside.pending"));
        assert_eq!(kept, content[next * batch..]);
    }
}

#[test]
fn a_lost_or_shortened_segment_is_damage_at_every_start_until_it_is_back() {
    for (segment, batches_left) in [(0, None), (1, None), (0, Some(0)), (1, Some(3))] {
        let (mut fixture, mut log) = Fixture::new();
        log.close(Tick::at(2)).unwrap();
        let base = log.base_offsets().nth(segment).unwrap();
        let path = fixture.segment(base, names::LOG);
        let content = fixture.read(&path);
        for suffix in [names::LOG, names::INDEX, names::TIME_INDEX] {
            RealDisk.remove_file(&fixture.segment(base, suffix)).unwrap();
        }
        if let Some(count) = batches_left {
            let batch = BatchHeader::parse(&content).unwrap().size_in_bytes();
            fixture.write(&path, 0, &content[..count * batch]);
        }
        let mut damage = |clean| {
            let (log, _) = fixture.open(200, clean);
            assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(0), Offset(200)));
            log.closed.iter().flat_map(Segment::corruptions).map(|it| it.from).collect::<Vec<_>>()
        };
        let from = base.plus(2 * i64::try_from(batches_left.unwrap_or(0)).unwrap());
        assert_eq!([true, false, true].map(&mut damage), [[from]; 3]);
        fixture.write(&path, 0, &content);
        assert_eq!(readable(&mut fixture.open(200, true).0).len(), 100);
    }
}

#[test]
fn offsets_are_not_reused_after_losing_the_newest_segments() {
    let (mut fixture, log) = Fixture::new();
    let bases: Vec<Offset> = log.base_offsets().collect();
    drop(log);
    for gone in [vec![2], vec![0, 1]] {
        for at in gone {
            RealDisk.remove_file(&fixture.segment(bases[at], names::LOG)).unwrap();
        }
        let state = LogState { end: Offset(200), ..LogState::default() };
        let (mut log, _) = fixture.open_as(state);
        assert_eq!(log.log_end_offset(), Offset(200));
        assert_eq!(log.read(Offset(199), 1, Offset(200), true).unwrap().length, 0);
        append(&mut log, 5000);
        assert_eq!(readable(&mut log).last(), Some(&200));
        drop(log);
        RealDisk.remove_file(&fixture.segment(Offset(200), names::LOG)).unwrap();
    }
}

#[test]
fn a_lost_end_is_known_until_something_is_written_behind_it() {
    assert_lost_end_is_known(false);
    assert_lost_end_is_known(true);
}

#[test]
fn a_lost_end_is_forgotten_although_the_active_segment_is_empty_again() {
    let changes: [fn(&mut Log); 2] = [
        |log| {
            append(log, 5000);
            log.roll(Tick::at(1)).unwrap();
        },
        |log| {
            log.truncate_fully(
                Tick::at(1),
                Offset(300),
                crate::storage::TruncationReason::OutOfRange,
            )
            .unwrap()
        },
    ];
    for change in changes {
        let (mut fixture, log) = Fixture::new();
        let last = log.base_offsets().last().unwrap();
        drop(log);
        RealDisk.remove_file(&fixture.segment(last, names::LOG)).unwrap();
        let (mut log, _) = fixture.open_as(LogState { end: Offset(200), ..LogState::default() });
        assert_eq!(log.lost_tail_start(), Some(last));
        change(&mut log);
        assert_eq!(log.lost_tail_start(), None);
    }
}

fn assert_lost_end_is_known(compact: bool) {
    let (mut fixture, log) = Fixture::new();
    Arc::make_mut(&mut fixture.config).compact = compact;
    let last = log.base_offsets().last().unwrap();
    drop(log);
    RealDisk.remove_file(&fixture.segment(last, names::LOG)).unwrap();
    let killed = LogState { end: Offset(200), ..LogState::default() };
    let (log, _) = fixture.open_as(killed);
    assert_eq!(log.lost_tail_start(), Some(last));
    drop(log);
    let stopped = LogState { clean: true, recovery_point: Offset(200), ..killed };
    let (mut log, _) = fixture.open_as(stopped);
    assert_eq!((log.lost_tail_start(), log.log_end_offset()), (Some(last), Offset(200)));
    append(&mut log, 5000);
    assert_eq!(log.lost_tail_start(), None);
    drop(log);
    assert_eq!(fixture.open_as(stopped).0.lost_tail_start(), None);
}

#[test]
fn missing_and_corrupt_indexes_are_rebuilt() {
    let (mut fixture, mut log) = Fixture::new();
    log.close(Tick::at(2)).unwrap().unwrap().run().unwrap();
    let bases: Vec<Offset> = log.closed.iter().map(Segment::base_offset).collect();
    drop(log);
    let first = fixture.segment(bases[0], names::INDEX);
    let second = fixture.segment(bases[1], names::TIME_INDEX);
    let good = (fixture.read(&first), fixture.read(&second));
    assert!(!good.0.is_empty() && good.0.len() % 8 == 0);

    // A missing or wrongly sized index is detected on open, and corrupt content on use.
    type Damage = fn(&Fixture, &Path);
    let damages: [Damage; 3] = [
        |_, path| RealDisk.remove_file(path).unwrap(),
        |fixture, path| fixture.write(path, 1, &[9, 9, 9, 9]),
        |_, path| RealDisk.open(path, OpenMode::Write).unwrap().set_len(13).unwrap(),
    ];
    for damage in damages {
        damage(&fixture, &first);
        damage(&fixture, &second);
        let (mut log, _) = fixture.open(200, true);
        check(&mut log, 200);
        log.close(Tick::at(2)).unwrap();
        drop(log);
        assert_eq!((fixture.read(&first), fixture.read(&second)), good.clone());
    }
}

#[test]
fn a_clean_log_is_not_read() {
    let (mut fixture, mut log) = Fixture::new();
    log.close(Tick::at(2)).unwrap().unwrap().run().unwrap();
    drop(log);
    let (mut log, recovery) = fixture.open(200, true);
    assert_eq!(recovery, Recovery::default());
    assert_eq!(fixture.seen.from, None);
    assert!(log.closed.iter().all(|segment| !segment.is_open()));
    check(&mut log, 200);
    assert_eq!(log.recovery_point(), Offset(200));
}

#[test]
fn the_zeros_of_a_preallocated_index_are_ignored() {
    let (mut fixture, mut log) = Fixture::new();
    log.close(Tick::at(2)).unwrap();
    let active = log.active_base_offset();
    drop(log);
    for (suffix, size) in [(names::INDEX, 8000), (names::TIME_INDEX, 12_000)] {
        let path = fixture.segment(active, suffix);
        RealDisk.open(&path, OpenMode::Write).unwrap().set_len(size).unwrap();
    }
    for clean in [true, false] {
        let (mut log, _) = fixture.open(200, clean);
        check(&mut log, 200);
    }
}

#[test]
fn leftovers_of_cleaning_and_deletion_are_removed() {
    let (mut fixture, mut log) = Fixture::new();
    log.close(Tick::at(2)).unwrap();
    let bases: Vec<Offset> = log.closed.iter().map(Segment::base_offset).collect();
    drop(log);
    // A swap file that merges the first two segments and was about to replace them.
    let mut joined = fixture.read(&fixture.segment(bases[0], names::LOG));
    joined.extend(fixture.read(&fixture.segment(bases[1], names::LOG)));
    fixture.write(&fixture.path.join("00000000000000000000.log.swap"), 0, &joined);
    fixture.write(&fixture.path.join("00000000000000000009.log.deleted"), 0, &[1]);
    fixture.write(&fixture.path.join("00000000000000000500.index"), 0, &[1]);
    let (mut log, _) = fixture.open(0, false);
    assert_eq!(log.segment_count(), 2);
    check(&mut log, 200);
    drop(log);
    let names: Vec<String> =
        RealDisk.list(&fixture.path).unwrap().into_iter().map(|entry| entry.name).collect();
    let left = |name: &&String| name.contains(".swap") || name.contains(".deleted");
    assert_eq!(names.iter().find(left), None);
    assert!(!names.contains(&"00000000000000000500.index".to_owned()));

    // A swap file next to a `.cleaned` file is incomplete and is discarded.
    fixture.write(&fixture.path.join("00000000000000000000.log.cleaned"), 0, &[1]);
    fixture.write(&fixture.path.join("00000000000000000000.log.swap"), 0, &[1]);
    let (mut log, _) = fixture.open(0, false);
    check(&mut log, 200);
}

#[test]
fn a_log_that_ends_before_its_start_is_emptied() {
    let (mut fixture, log) = Fixture::new();
    drop(log);
    let path = fixture.path.clone();
    let open = OpenLog {
        env: LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(&path) },
        dir: &path,
        partition: TopicPartition::new("t", 0),
        config: config(),
        state: LogState { log_start: Offset(500), ..LogState::default() },
        now: Tick::at(1),
        progress: &RecoveryProgress::default(),
    };
    let (log, _) = Log::open(&open, &mut fixture.seen).unwrap();
    assert_eq!((log.log_start_offset(), log.log_end_offset()), (Offset(500), Offset(500)));
    assert_eq!(log.size_in_bytes(), 0);
}

#[test]
fn a_visitor_sees_every_batch_from_an_offset_on() {
    let (mut fixture, mut log) = Fixture::new();
    log.visit(Offset(51), &mut fixture.seen).unwrap();
    assert_eq!(fixture.seen.batches.first(), Some(&Offset(50)));
    assert_eq!(fixture.seen.batches.last(), Some(&Offset(198)));
    assert_eq!(fixture.seen.batches.len(), 75);
}

#[test]
fn a_batch_larger_than_a_chunk_is_checked() {
    let (mut fixture, mut log) = Fixture::new();
    let mut builder = BatchBuilder::new();
    builder.push(9000, None, Some(&vec![7; 600_000]), &[]);
    let bytes = builder.build(log.log_end_offset(), LeaderEpoch(3), Compression::None);
    let meta = BatchMeta::from(&BatchHeader::parse(&bytes).unwrap());
    log.append(Tick::at(1), &bytes, &[meta]).unwrap();
    drop(log);
    let (log, recovery) = fixture.open(0, false);
    assert_eq!((recovery.batches, recovery.truncated_bytes), (101, 0));
    let base = log.active_base_offset();
    drop(log);
    fixture.write(&fixture.segment(base, names::LOG), 500_000, &[8]);
    let (log, recovery) = fixture.open(0, false);
    assert_eq!(recovery.truncated_bytes, bytes.len() as u64);
    assert_eq!(log.log_end_offset(), Offset(200));
}

#[test]
fn a_lost_first_segment_is_inferred_without_a_manifest() {
    for gone in [&[names::LOG][..], &[names::LOG, names::INDEX, names::TIME_INDEX]] {
        let (mut fixture, mut log) = Fixture::new();
        log.close(Tick::at(2)).unwrap();
        Arc::make_mut(&mut fixture.config).delete = gone.len() == 1;
        RealDisk.remove_file(&fixture.path.join(names::MANIFEST)).unwrap();
        for suffix in gone {
            RealDisk.remove_file(&fixture.segment(Offset::ZERO, suffix)).unwrap();
        }
        let state = LogState { clean: true, is_start_recorded: true, ..LogState::default() };
        for _ in 0..2 {
            let (log, _) = fixture.open_as(state);
            assert!(log.log_start_offset() == Offset::ZERO && log.closed[0].ends_short());
        }
    }
}
