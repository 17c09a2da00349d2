//! Tests of which reads go to the disk, using files inside and outside the page cache.

use std::io::IoSlice;
use std::os::fd::BorrowedFd;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use ottla_wire::base::{LeaderEpoch, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression};

use super::*;
use crate::storage::TruncationReason::Diverged;
use crate::storage::{BatchMeta, DirHealth, LogConfig, LogEnv, RealDisk};

/// The size of a read that is just long enough for direct I/O.
const STEP: u32 = 256 * 1024;

/// A file of zeros that becomes resident once it has been read.
#[derive(Debug)]
struct Slow {
    /// The length of the prefix that is resident from the start.
    front: u64,
    resident: AtomicBool,
    read: AtomicU64,
    /// The most bytes that one call has asked of the device.
    longest: AtomicU64,
}

impl Slow {
    fn new(front: u64) -> Arc<Self> {
        Arc::new(Self { front, resident: false.into(), read: 0.into(), longest: 0.into() })
    }
}

impl DiskFile for Slow {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let count = buf.len().min(usize::try_from(self.len()? - position).unwrap());
        self.read.fetch_add(count as u64, Ordering::Relaxed);
        self.longest.fetch_max(count as u64, Ordering::Relaxed);
        self.resident.store(true, Ordering::Relaxed);
        Ok(count)
    }

    fn write_at(&self, _: &[IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::Error::from(io::ErrorKind::Unsupported))
    }

    fn len(&self) -> io::Result<u64> {
        Ok(1_000_000)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::Error::from(io::ErrorKind::Unsupported))
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn will_need(&self, _: u64, len: u64) {
        self.longest.fetch_max(len, Ordering::Relaxed);
    }

    fn is_resident(&self, position: u64) -> bool {
        position < self.front || self.resident.load(Ordering::Relaxed)
    }
}

fn range(file: Arc<dyn DiskFile>, position: u64, end: u64) -> ColdRange {
    let base = Offset::ZERO;
    let stamp = super::super::generation::Generation::default().stamp();
    ColdRange {
        file,
        position,
        end,
        base,
        is_index: false,
        direct: false,
        is_beside_appends: false,
        verification: None,
        stamp,
        buffer: None,
        wanted: None,
    }
}

#[test]
fn a_range_is_cold_until_it_has_been_read_through() {
    let file = Slow::new(STRIDE);
    let shared: Arc<dyn DiskFile> = file.clone();
    let front = range(Arc::clone(&shared), 100, 5_000);
    assert!(!front.is_cold());
    let mut range = range(shared, 100, 700_000);
    assert!(range.is_cold());
    range.warm().unwrap();
    assert!(!range.is_cold());
    assert_eq!(file.read.load(Ordering::Relaxed), 699_900);
}

#[test]
fn a_concurrently_truncated_range_ends_early() {
    let file = Slow::new(STRIDE);
    let mut range = range(file.clone(), 900_000, 2_000_000);
    range.warm().unwrap();
    assert_eq!(file.read.load(Ordering::Relaxed), 100_000);
}

#[test]
fn only_the_first_cold_reader_bypasses_the_page_cache() {
    let mut reads = DirectReads::default();
    assert!(reads.goes_direct(0, Offset(500)));
    assert!(reads.goes_direct(1, Offset(900)));
    // Neither a repeat of the same read nor a consumer at an earlier offset uses direct I/O.
    assert!(!reads.goes_direct(2, Offset(900)));
    assert!(!reads.goes_direct(3, Offset(100)));
    assert!(reads.goes_direct(4, Offset(7_000)));
    assert!(!reads.goes_direct(3 + RECENT_MS, Offset(7_000)));
    assert!(reads.goes_direct(4 + RECENT_MS, Offset(100)));
}

#[test]
fn sequential_direct_reads_probe_the_page_cache_only_at_intervals() {
    let from = |position| range(Slow::new(0), position, position + 300_000);
    let mut reads = DirectReads::default();
    assert!(reads.goes_direct(0, Offset(500)));
    let next = from(PROBE_INTERVAL - 1);
    assert!(!reads.continues(1, Offset(600), &next), "direct I/O may be unsupported");
    reads.served = Some((Offset::ZERO, PROBE_INTERVAL - 280_000..PROBE_INTERVAL + 20_000));
    assert!(reads.continues(1, Offset(600), &next));
    assert!(!reads.continues(1, Offset(600), &from(PROBE_INTERVAL)));
    assert!(!reads.continues(1, Offset(600), &from(0)));
    assert!(!reads.continues(1, Offset(500), &next));
    assert!(!reads.continues(IDLE_MS, Offset(600), &next));
    assert!(!reads.continues(1, Offset(600), &ColdRange { base: Offset(550), ..next }));
}

/// An empty log with the given segment size.
fn empty(dir: &Path, segment_bytes: u32) -> Log {
    let env = LogEnv { disk: Arc::new(RealDisk), health: DirHealth::new(dir) };
    let config = Arc::new(LogConfig { segment_bytes, ..LogConfig::default() });
    let partition = TopicPartition::new("t", 0);
    Log::create(env, &dir.join("t-0"), partition, config, Tick::at(1)).unwrap()
}

/// A log of batches of 3 records in segments of 20 kB.
fn log(dir: &Path) -> Log {
    let mut log = empty(dir, 20_000);
    append(&mut log, 400, b"a value of a record");
    log
}

fn append(log: &mut Log, batches: i32, value: &[u8]) {
    for _ in 0..batches {
        let at = log.log_end_offset();
        let mut builder = BatchBuilder::new();
        for _ in 0..3 {
            builder.push(1000, None, Some(value), &[]);
        }
        let bytes = builder.build(at, LeaderEpoch(0), Compression::None);
        let size = u32::try_from(bytes.len()).unwrap();
        let meta =
            BatchMeta { size, base_offset: at, last_offset: at.plus(2), max_timestamp: 1000 };
        log.append(Tick::at(1), &bytes, &[meta]).unwrap();
    }
}

/// Loads the range that a read touches with direct I/O.
fn brought(log: &mut Log, start: Offset, max_bytes: u32) -> ColdRange {
    let mut range = log.range_of(start, max_bytes).unwrap();
    range.warm().unwrap();
    if log.warmed(&range) {
        return brought(log, start, max_bytes);
    }
    range.direct = true;
    range.warm().unwrap();
    assert!(range.buffer.is_some(), "set TMPDIR to a file system that supports direct I/O");
    range
}

#[test]
#[ignore = "gate"]
fn a_read_uses_the_preloaded_buffer() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path());
    for start in [0, 5, 500, 1_199].map(Offset) {
        let range = brought(&mut log, start, 3_000);
        let plain = log.read(start, 3_000, Offset(1_200), true).unwrap();
        assert!(plain.held().is_none());
        log.release_handles();
        let own = log.install_buffer(&range).unwrap();
        assert!(own.is_none());
        let slice = log.read(start, 3_000, Offset(1_200), true).unwrap();
        log.restore_file(&range, own);
        assert_eq!(slice.held().unwrap(), plain.read_to_vec().unwrap());
        assert_eq!((slice.position, slice.length), (plain.position, plain.length));
        assert!(log.read(start, 3_000, Offset(1_200), true).unwrap().held().is_none());
    }
}

#[test]
#[ignore = "gate"]
fn truncation_invalidates_the_preloaded_buffer() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path());
    let start = Offset(1_190);
    let range = brought(&mut log, start, 3_000);
    // Different records are written at the same position.
    log.truncate_to(Tick::at(2), Offset(1_180), Diverged).unwrap();
    append(&mut log, 20, b"another");
    assert!(log.install_buffer(&range).is_none());
    let range = brought(&mut log, start, 3_000);
    log.truncate_fully(Tick::at(2), log.first_base_offset(), Diverged).unwrap();
    append(&mut log, 400, b"another");
    assert!(log.install_buffer(&range).is_none());
    // The buffer is not valid for another log of the same partition either.
    let range = brought(&mut log, start, 3_000);
    let other = tempfile::tempdir().unwrap();
    assert!(self::log(other.path()).install_buffer(&range).is_none());
}

#[test]
#[ignore = "gate"]
fn a_read_of_large_batches_finds_them_all_in_memory() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 3_000_000);
    for value in [60_000, 10, 5_000, 140_000] {
        append(&mut log, 9, &vec![7; value]);
    }
    let end = log.log_end_offset();
    for max_bytes in [10, 100_000, 1 << 20] {
        for start in (0..end.0).map(Offset) {
            let range = brought(&mut log, start, max_bytes);
            let own = log.install_buffer(&range).unwrap();
            let slice = log.read(start, max_bytes, end, true).unwrap();
            log.restore_file(&range, own);
            assert!(slice.held().is_some(), "{max_bytes} bytes from {start}");
            assert!(range.missed(&slice).is_none());
        }
    }
}

#[test]
#[ignore = "gate"]
fn a_direct_read_leaves_out_the_large_batches_around_it() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 3_000_000);
    append(&mut log, 5, &vec![7; 100_000]);
    let end = log.log_end_offset();
    for start in (0..end.0).step_by(3).map(Offset) {
        let buffer = brought(&mut log, start, STEP).buffer.unwrap();
        let LogSlice { position, length, .. } = log.read(start, STEP, end, true).unwrap();
        assert!(buffer.held(position, length as usize).is_some(), "from {start}");
        assert!(buffer.held(position + u64::from(length) + SLACK, 1).is_none(), "from {start}");
        assert!(position == 0 || buffer.held(position - SLACK, 1).is_none(), "from {start}");
    }
}

#[test]
#[ignore = "gate"]
fn read_ahead_covers_the_next_read_until_the_log_is_truncated() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 8_000_000);
    for (batches, value) in [(40, 5_000), (3, 140_000), (900, 100), (9, 60_000)] {
        append(&mut log, batches, &vec![7; value]);
    }
    let end = log.log_end_offset();
    let now = Tick { monotonic_ms: Tick::at(1).monotonic_ms + IDLE_MS, ..Tick::at(1) };
    let mut appending = AppendActivity::default();
    appending.note(now);
    let idle = AppendActivity::default();
    let mut start = Offset::ZERO;
    let mut range = brought(&mut log, start, STEP);
    let mut position = 0;
    loop {
        assert!(log.accept_read_ahead(now, start, &range));
        let own = log.install_buffer(&range).unwrap();
        let slice = log.read(start, STEP, end, true).unwrap();
        log.restore_file(&range, own);
        assert!(slice.held().is_some() && slice.position == position, "from {start}");
        position += u64::from(slice.length);
        // The segment is still being written at that time.
        assert!(log.next_read(Tick::at(1), &slice, STEP, idle).is_none());
        assert!(log.next_read(now, &slice, STEP, appending).is_none());
        let Some(mut next) = log.next_read(now, &slice, STEP, idle) else { break };
        next.load();
        start = next.start;
        range = next.range;
    }
    assert_eq!(position, u64::from(log.active.size()));
    log.truncate_to(now, start, Diverged).unwrap();
    assert!(!log.accept_read_ahead(now, start, &range));
}

#[test]
fn a_segment_that_is_written_to_is_read_through_the_cache() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 20_000);
    let long = |base| ColdRange { base, ..range(Slow::new(STRIDE), 0, 1_000_000) };
    // Nothing has been appended since the log was opened.
    assert!(log.choose_io_mode(Tick::at(1), Offset(0), long(Offset(0))).direct);
    append(&mut log, 400, b"a value of a record");
    let appended = Tick::at(1).monotonic_ms;
    let active = log.active.base_offset();
    let at = |after_ms| Tick { monotonic_ms: appended + after_ms, ..Tick::at(1) };
    assert!(!log.choose_io_mode(at(IDLE_MS - 1), Offset(900), long(active)).direct);
    assert!(log.choose_io_mode(at(IDLE_MS - 1), Offset(500), long(Offset(0))).direct);
    assert!(log.choose_io_mode(at(IDLE_MS), Offset(900), long(active)).direct);
}

#[test]
fn the_last_batches_of_an_idle_log_may_have_been_evicted() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 20_000);
    append(&mut log, 2, b"a value of a record");
    log.active.replace_file(Some(Slow::new(0)));
    let mut range_after = |ms: u64| {
        let now = Tick { monotonic_ms: Tick::at(1).monotonic_ms + ms, ..Tick::at(1) };
        log.cold_read(now, Offset(3), 1_000, AppendActivity::default()).unwrap()
    };
    assert!(range_after(CACHED_MS - 1).is_none());
    assert!(range_after(CACHED_MS).is_some_and(|range| !range.is_index));
}

#[test]
fn a_cold_read_is_loaded_whole_and_during_appends_in_small_steps() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = empty(dir.path(), 1_000_000);
    append(&mut log, 90, &[7; 5_000]);
    let index = log.cold_read(Tick::at(1), Offset(0), 1 << 20, AppendActivity::default()).unwrap();
    let mut index = index.unwrap();
    index.warm().unwrap();
    assert!(log.warmed(&index));
    let second = Tick { monotonic_ms: IDLE_MS, ..Tick::at(1) };
    let (idle, mut busy) = (AppendActivity::default(), AppendActivity::default());
    busy.note(Tick { monotonic_ms: 1, ..second });
    assert!(busy.is_recent(second) && !idle.is_recent(second));
    assert!(!busy.is_recent(Tick { monotonic_ms: 1 + IDLE_MS, ..second }));
    let mut load = |front, appending| {
        let file = Slow::new(front);
        log.closed.front_mut().unwrap().replace_file(Some(file.clone()));
        if let Some(mut range) = log.cold_read(second, Offset(0), 1 << 20, appending).unwrap() {
            range.warm().unwrap();
        }
        (file.read.load(Ordering::Relaxed), file.longest.load(Ordering::Relaxed))
    };
    let (whole, _) = load(0, idle);
    assert!(whole > 900_000);
    assert_eq!(load(0, busy), (whole, CHUNK as u64));
    assert_eq!(load(400_000, busy), (whole, CHUNK as u64), "only its start is cached");
    assert_eq!(load(1_000_000, busy), (0, 0));
}

#[test]
#[ignore = "gate"]
fn a_range_that_was_not_preloaded_is_retried() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log(dir.path());
    let range = brought(&mut log, Offset(0), 3_000);
    let longer = log.read(Offset(300), 3_000, Offset(1_200), true).unwrap();
    let mut missed = range.missed(&longer).unwrap();
    let end = longer.position + u64::from(longer.length) + SLACK;
    assert_eq!((missed.position, missed.end), (0, end));
    missed.warm().unwrap();
    assert!(missed.buffer.is_none() && missed.missed(&longer).is_none());
    // For records in another segment, the range covers that segment's file from the records on.
    let other = log.read(Offset(1_100), 3_000, Offset(1_200), true).unwrap();
    assert!(other.segment_base_offset > Offset(0));
    let missed = range.missed(&other).unwrap();
    assert_eq!((missed.base, missed.position), (other.segment_base_offset, other.position));
    assert!(Arc::ptr_eq(&missed.file, &other.file));
}

#[test]
fn during_appends_a_worker_verifies_a_long_read_and_vouches_only_for_intact_bytes() {
    let dir = tempfile::tempdir().unwrap();
    let (mut log, epochs) = (empty(dir.path(), 1_000_000), LeaderEpochCache::default());
    append(&mut log, 60, &[7; 5_000]);
    let mut read = |bytes| log.read(Offset(0), bytes, Offset(180), true).unwrap();
    let (short, long) = (read(STEP), read(2 * STEP));
    let idle = ColdRange { stamp: log.generation.stamp(), ..range(Arc::clone(&long.file), 0, 1) };
    let busy = ColdRange { is_beside_appends: true, ..idle.clone() };
    let mut plan = |range: &ColdRange, found| log.plan_verification(range, found, &epochs);
    assert!(matches!(plan(&idle, &long), ColdVerification::Here));
    assert!(matches!(plan(&busy, &short), ColdVerification::Here));
    let ColdVerification::OnWorker(mut job) = plan(&busy, &long) else { panic!("not deferred") };
    job.warm().unwrap();
    assert!(matches!(plan(&job, &long), ColdVerification::Done));
    assert!(matches!(plan(&job, &short), ColdVerification::Here), "other bytes were verified");
    long.file.write_at(&[IoSlice::new(b"x")], 300_000).unwrap();
    job.warm().unwrap();
    assert!(matches!(plan(&job, &long), ColdVerification::Here));
}
