//! Cold reads: data that is not in the page cache is first loaded on a thread that may block.
//!
//! That thread loads the whole read, in steps that keep the device queue short. While appends are
//! going on, it also verifies a long read, so that they do not wait for its checksums. The read is
//! never shortened: a limit on it would be a limit per round trip, and a distant reader would never
//! catch up.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::{Offset, Tick};
use ottla_wire::record::BatchIter;

use super::Log;
use super::generation::Stamp;
use super::repair::VerifyJob;
use crate::partition::LeaderEpochCache;
use crate::storage::direct::{BufferedFile, POOL};
use crate::storage::segment::{Segment, Walk};
use crate::storage::{DiskFile, LogSlice, StorageError};

/// The maximum distance in bytes between the positions at which a file range is probed for being in
/// the page cache. `SHORT_STRIDE` is the minimum, used for short ranges.
const STRIDE: u64 = 256 * 1024;
const SHORT_STRIDE: u64 = 64 * 1024;
/// The size of one read. It bounds the device queue per reading thread, so that other I/O does not
/// wait long, and the bytes of a cold read that are verified between two appends.
const CHUNK: usize = 256 * 1024;
/// Extra bytes loaded past the requested range, because the next batch's header is read too.
const SLACK: u64 = 16 * 1024;
/// The amount prefetched after the requested range, since a consumer of old records keeps reading.
const READ_AHEAD: u64 = 1024 * 1024;
/// Shorter reads go through the page cache, where read-ahead benefits the reads that follow.
const MIN_DIRECT_BYTES: u64 = 256 * 1024;
/// For this long after a direct I/O read, reads that start at or before its offset go through the
/// page cache.
const RECENT_MS: u64 = 10_000;
/// For this long after an append, the newest batches are assumed to be in the page cache.
const CACHED_MS: u64 = 10_000;
/// A log without appends for this long counts as idle.
const IDLE_MS: u64 = 1_000;
/// The distance at which sequential direct reads check whether they have reached cached data. A
/// probe that misses makes the kernel read that page, which is too costly for every step.
const PROBE_INTERVAL: u64 = 8 << 20;
/// A range that exceeds its read by more than this is worth the read of a header to narrow it.
const MAX_EXCESS: u64 = 96 * 1024;

/// A file range that a read is about to touch, to be loaded into memory on a thread that may block.
#[derive(Clone, Debug)]
pub struct ColdRange {
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    /// The base offset of the segment.
    base: Offset,
    /// Whether the range is the segment's whole offset index.
    is_index: bool,
    /// Whether the range may be read with direct I/O.
    direct: bool,
    /// Whether the log's thread is also serving appends.
    is_beside_appends: bool,
    stamp: Stamp,
    buffer: Option<Arc<BufferedFile>>,
    /// The read, if the range is much longer.
    wanted: Option<Wanted>,
    /// The check of the records that the read has found, once the range is loaded.
    verification: Option<Box<VerifyJob>>,
}

/// A read of large batches. The index locates it only to within a batch at either end, and direct
/// I/O would load those batches again for the neighbouring reads.
#[derive(Clone, Copy, Debug)]
struct Wanted {
    start: Offset,
    max_bytes: u32,
    /// An upper bound on the end position of the first batch.
    first_batch_end: u64,
}

/// Tracks recent appends to any of the logs on one thread.
#[derive(Clone, Copy, Debug, Default)]
pub struct AppendActivity {
    at_ms: Option<u64>,
}

impl AppendActivity {
    /// Records an append.
    pub fn note(&mut self, now: Tick) {
        self.at_ms = Some(now.monotonic_ms);
    }

    /// Whether something was appended within the last second.
    #[must_use]
    pub(crate) fn is_recent(&self, now: Tick) -> bool {
        self.at_ms.is_some_and(|then| now.monotonic_ms.saturating_sub(then) < IDLE_MS)
    }
}

/// Who verifies the records that a cold read has found.
#[derive(Debug)]
pub enum ColdVerification {
    /// The log's thread.
    Here,
    /// A worker, in [`ColdRange::warm`]. The read is then repeated with this range.
    OnWorker(ColdRange),
    /// A worker has found them intact.
    Done,
}

/// The read that would continue a direct read.
#[derive(Debug)]
pub struct NextRead {
    /// Its fetch offset.
    pub start: Offset,
    /// The largest read that `range` serves.
    pub max_bytes: u32,
    /// The range that it touches.
    pub range: ColdRange,
}

impl NextRead {
    /// Loads the range with direct I/O, unless it is found in the page cache. Half of the buffers
    /// are left to reads that a client waits for.
    pub fn load(&mut self) {
        let range = &mut self.range;
        let is_probed = range.position / PROBE_INTERVAL != range.end / PROBE_INTERVAL;
        if !POOL.is_half_full() && (!is_probed || range.is_cold()) {
            range.buffer = range.read_direct().map(Arc::new);
        }
    }

    /// Whether the range is in memory.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.range.buffer.is_some()
    }
}

/// Chooses which reads of uncached data use direct I/O: those of the consumer that is furthest
/// ahead in the log. A consumer behind it reads through the page cache, because further consumers
/// may want the same data.
#[derive(Debug, Default)]
pub(super) struct DirectReads {
    /// The start offset and time of the furthest direct read.
    furthest: Offset,
    at_ms: Option<u64>,
    /// The segment's base offset and the file range of the last direct read that was served.
    served: Option<(Offset, Range<u64>)>,
}

impl DirectReads {
    /// Whether a read from `start` continues the last direct read so closely that its `range`
    /// counts as uncached without a probe.
    fn continues(&self, now_ms: u64, start: Offset, range: &ColdRange) -> bool {
        let Some((base, served)) = &self.served else { return false };
        self.at_ms.is_some_and(|then| now_ms.saturating_sub(then) < IDLE_MS)
            && start > self.furthest
            && range.base == *base
            && served.contains(&range.position)
            && range.position / PROBE_INTERVAL == served.start / PROBE_INTERVAL
    }

    /// Whether a read from `start` bypasses the page cache.
    fn goes_direct(&mut self, now_ms: u64, start: Offset) -> bool {
        let recent = self.at_ms.is_some_and(|then| now_ms.saturating_sub(then) < RECENT_MS);
        if recent && start <= self.furthest {
            return false;
        }
        (self.furthest, self.at_ms) = (start, Some(now_ms));
        true
    }
}

impl ColdRange {
    /// Loads the range into memory, or verifies the records that were found in it. The caller may
    /// ignore an error, because the read that follows will hit it again.
    ///
    /// # Errors
    /// Fails if the file cannot be read.
    pub fn warm(&mut self) -> io::Result<()> {
        if let Some(job) = &mut self.verification {
            job.run();
            return Ok(());
        }
        if self.direct
            && let Some(held) = self.read_direct()
        {
            self.buffer = Some(Arc::new(held));
            return Ok(());
        }
        // Disable the kernel's own read-ahead, which fetches megabytes at once and fills the device
        // queue.
        self.file.no_read_ahead();
        let mut chunk = vec![0; CHUNK];
        let mut at = self.position;
        while at < self.end {
            let wanted = usize::try_from(self.end - at).unwrap_or(CHUNK).min(CHUNK);
            let read = self.file.read_at(chunk.get_mut(..wanted).unwrap_or_default(), at)?;
            if read == 0 {
                return Ok(());
            }
            at += read as u64;
        }
        if !self.is_index {
            // The kernel requests all of these bytes at once.
            let ahead = if self.is_beside_appends { CHUNK as u64 } else { READ_AHEAD };
            self.file.will_need(self.end, ahead.min(self.end - self.position));
        }
        Ok(())
    }

    /// Whether [`Self::warm`] only has to verify what it has loaded earlier.
    #[must_use]
    pub fn is_loaded(&self) -> bool {
        self.verification.is_some()
    }

    /// Whether the range has records, and the log's thread is also serving appends.
    #[must_use]
    pub fn is_beside_appends(&self) -> bool {
        self.is_beside_appends
    }

    fn read_direct(&self) -> Option<BufferedFile> {
        let Range { start, end } = self.narrowed().unwrap_or(self.position..self.end);
        BufferedFile::read(&self.file, start, end)
    }

    /// The part of the range that holds the wanted records, if its first header tells. That header
    /// goes through the page cache, where the search for the records finds it again.
    fn narrowed(&self) -> Option<Range<u64>> {
        let Wanted { start, max_bytes, first_batch_end } = self.wanted?;
        let (position, end) = (u32::try_from(self.position).ok()?, u32::try_from(self.end).ok()?);
        self.file.no_read_ahead();
        let step = Walk::new(&*self.file, position, end).next().ok()??;
        let first_batch = if step.last_offset >= start {
            self.position..u64::from(step.end())
        } else if step.last_offset.plus(1) == start {
            u64::from(step.end())..first_batch_end
        } else {
            return None;
        };
        let end = first_batch.end.max(first_batch.start + u64::from(max_bytes)) + SLACK;
        Some(first_batch.start..end.min(self.end))
    }

    /// Checks whether the records that a read returned (`found`) were all in this range's direct
    /// I/O buffer. If not, returns a range that covers them, to load through the page cache.
    #[must_use]
    pub fn missed(&self, found: &LogSlice) -> Option<Self> {
        if self.buffer.is_none() || found.is_empty() || found.held().is_some() {
            return None;
        }
        // The retried read scans forward from the index entry's position again, so in the same
        // segment keep this range's start.
        let same = found.segment_base_offset == self.base;
        let file = if same { &self.file } else { &found.file };
        Some(Self {
            file: Arc::clone(file),
            position: if same { self.position.min(found.position) } else { found.position },
            end: found.position + u64::from(found.length) + SLACK,
            base: found.segment_base_offset,
            stamp: self.stamp.clone(),
            is_index: false,
            direct: false,
            is_beside_appends: self.is_beside_appends,
            verification: None,
            buffer: None,
            wanted: None,
        })
    }

    fn is_cold(&self) -> bool {
        if self.position >= self.end {
            return false;
        }
        let stride = ((self.end - self.position) / 4).clamp(SHORT_STRIDE, STRIDE);
        let mut at = self.position;
        while at < self.end {
            if !self.file.is_resident(at) {
                return true;
            }
            at += stride;
        }
        !self.file.is_resident(self.end.saturating_sub(1))
    }
}

impl Log {
    /// Returns what must be loaded from the disk before a read from `start` can be served without
    /// blocking: first the offset index and then, on the next call, the records. Reads of the
    /// newest batches need no loading and no system call, if the log was just written to.
    ///
    /// # Errors
    /// Fails if a segment or index file cannot be read.
    pub(crate) fn cold_read(
        &mut self,
        now: Tick,
        start: Offset,
        max_bytes: u32,
        appending: AppendActivity,
    ) -> Result<Option<ColdRange>, StorageError> {
        let is_just_written = self.active.is_recent(start)
            && self.appended_ms.is_some_and(|it| now.monotonic_ms.saturating_sub(it) < CACHED_MS);
        if start < self.log_start || start >= self.next_offset || is_just_written {
            return Ok(None);
        }
        let mut range = self.range_of(start, max_bytes)?;
        if range.is_index {
            return Ok(Some(range));
        }
        let reads = self.direct_reads.as_ref().filter(|_| self.allows_direct_io(now, &range));
        let is_sequential = reads.is_some_and(|it| it.continues(now.monotonic_ms, start, &range));
        if !is_sequential && !range.is_cold() {
            return Ok(None);
        }
        range.is_beside_appends = appending.is_recent(now);
        Ok(Some(self.choose_io_mode(now, start, range)))
    }

    /// Decides who verifies `found`, which a read has returned from the loaded `range`.
    pub(crate) fn plan_verification(
        &mut self,
        range: &ColdRange,
        found: &LogSlice,
        epochs: &LeaderEpochCache,
    ) -> ColdVerification {
        if let Some(job) = &range.verification {
            // Whatever the worker has objected to is found again, and handled, by the usual check.
            let is_done = job.has_passed(found) && self.generation.accepts(&range.stamp);
            return if is_done { ColdVerification::Done } else { ColdVerification::Here };
        }
        let is_long = u64::from(found.length) > self.env.disk.scaled(CHUNK as u64);
        if range.is_beside_appends
            && is_long
            && let Ok(job) = self.verify_job(found, epochs)
        {
            let verification = Some(Box::new(job));
            return ColdVerification::OnWorker(ColdRange { verification, ..range.clone() });
        }
        ColdVerification::Here
    }

    /// Plans the read of up to `max_bytes` after `served`, if both are direct reads of one segment.
    /// Returns `None` while appends are going on: a reader that never waits for the disk keeps the
    /// thread busy, which doubles their median latency.
    pub(crate) fn next_read(
        &mut self,
        now: Tick,
        served: &LogSlice,
        max_bytes: u32,
        appending: AppendActivity,
    ) -> Option<NextRead> {
        let batches = served.held().filter(|_| !appending.is_recent(now))?;
        let start = BatchIter::new(&batches).map_while(Result::ok).last()?.header.next_offset();
        let is_behind = self.direct_reads.as_ref().is_some_and(|it| start <= it.furthest);
        if is_behind || start >= self.end_of(self.segment_for(served.segment_base_offset)) {
            return None;
        }
        // An error is left to the read itself.
        let mut range = self.range_of(start, max_bytes).ok()?;
        // The position of the first batch is known, which gives a closer bound than the index.
        let first_batch_end = self.range_of(start, 0).ok()?.end;
        let limit = served.position + u64::from(served.length) + u64::from(max_bytes);
        range.end = range.end.min(first_batch_end.max(limit + SLACK));
        self.allows_direct_io(now, &range).then_some(NextRead { start, max_bytes, range })
    }

    /// Records a read from `start` that was loaded ahead. Returns false if `range` is outdated.
    pub(crate) fn accept_read_ahead(
        &mut self,
        now: Tick,
        start: Offset,
        range: &ColdRange,
    ) -> bool {
        let is_current = self.generation.accepts(&range.stamp);
        if is_current {
            self.direct_reads.get_or_insert_default().goes_direct(now.monotonic_ms, start);
        }
        is_current
    }

    /// The range that a read touches, or the segment's whole index if that is not in memory.
    fn range_of(&mut self, start: Offset, max_bytes: u32) -> Result<ColdRange, StorageError> {
        let first = self.segment_for(start);
        let at = first + self.closed.range(first..).take_while(|it| it.size() == 0).count();
        let stamp = self.generation.stamp();
        self.with_segment(at, |location, segment: &mut Segment| {
            let base = segment.base_offset();
            let range = |file, position, end| ColdRange {
                file,
                position,
                end,
                base,
                is_index: false,
                direct: false,
                is_beside_appends: false,
                verification: None,
                stamp: stamp.clone(),
                buffer: None,
                wanted: None,
            };
            if let Some(file) = segment.cold_index(location)? {
                return Ok(ColdRange { is_index: true, ..range(file, 0, u64::MAX) });
            }
            let position = u64::from(segment.position_before(location, start)?);
            let end = segment.read_end_bound(location, start, max_bytes)? + SLACK;
            let end = end.min(u64::from(segment.size()));
            let mut range = range(segment.file(location)?, position, end);
            if end > position + u64::from(max_bytes) + MAX_EXCESS {
                let first_batch_end = segment.read_end_bound(location, start, 0)?;
                range.wanted = Some(Wanted { start, max_bytes, first_batch_end });
            }
            Ok(range)
        })
    }

    /// Decides whether a range is read with direct I/O.
    fn choose_io_mode(&mut self, now: Tick, start: Offset, range: ColdRange) -> ColdRange {
        let direct = self.allows_direct_io(now, &range)
            && self.direct_reads.get_or_insert_default().goes_direct(now.monotonic_ms, start);
        ColdRange { direct, ..range }
    }

    fn allows_direct_io(&self, now: Tick, range: &ColdRange) -> bool {
        if range.is_index || range.end < range.position + MIN_DIRECT_BYTES {
            return false;
        }
        // A direct read blocks appends to the same file, so use the page cache for an active
        // segment that was appended to recently.
        let is_active = range.base == self.active.base_offset();
        let written = self.appended_ms.filter(|_| is_active);
        written.is_none_or(|then| now.monotonic_ms.saturating_sub(then) >= IDLE_MS)
    }

    /// Makes reads of the range's segment use the buffer that `range` has loaded, until
    /// [`Self::restore_file`]. Returns `None` if there is no buffer or the log's generation has
    /// risen since. Otherwise returns the segment's own file handle, an inner `None` if its
    /// file was not open.
    pub(crate) fn install_buffer(
        &mut self,
        range: &ColdRange,
    ) -> Option<Option<Arc<dyn DiskFile>>> {
        let held = range.buffer.clone().filter(|_| self.generation.accepts(&range.stamp))?;
        if let Some(reads) = &mut self.direct_reads {
            reads.served = Some((range.base, range.position..range.end));
        }
        Some(self.segment_of(range)?.replace_file(Some(held)))
    }

    /// Restores the handle that [`Self::install_buffer`] returned.
    pub(crate) fn restore_file(&mut self, range: &ColdRange, own: Option<Arc<dyn DiskFile>>) {
        if let Some(segment) = self.segment_of(range) {
            segment.replace_file(own);
        }
    }

    fn segment_of(&mut self, range: &ColdRange) -> Option<&mut Segment> {
        if range.base == self.active.base_offset() {
            return Some(&mut self.active);
        }
        self.closed_at(range.base)
    }

    /// Records that a range has been loaded. Returns true if it was an index, in which case the
    /// read must be planned again.
    pub(crate) fn warmed(&mut self, range: &ColdRange) -> bool {
        if range.is_index
            && let Some(segment) = self.segment_of(range)
        {
            segment.index_warmed();
        }
        range.is_index
    }
}

#[cfg(test)]
#[path = "cold_tests.rs"]
mod tests;
