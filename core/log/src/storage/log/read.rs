//! Reads: resolving an offset to a file range.

use std::ops;
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::Log;
use crate::storage::index::LogLocation;
use crate::storage::segment::Segment;
use crate::storage::tail::{Extent, WrittenBatch};
use crate::storage::{LogSlice, Problem, StorageError, names};

/// The maximum number of closed segments with open files per log. The actor that owns the logs
/// separately limits their combined number of open files.
const OPEN_FILES: usize = 1_024;

impl Log {
    /// Returns whole batches of one segment, starting with the one that contains `start`, that fit
    /// in `max_bytes` and end before `upper`. With `min_one`, the first batch is returned even if
    /// it is larger.
    ///
    /// The slice is empty if there is nothing to read yet. Fails if `start` is out of range or the
    /// records there are corrupt.
    pub fn read(
        &mut self,
        start: Offset,
        max_bytes: u32,
        upper: Offset,
        min_one: bool,
    ) -> Result<LogSlice, StorageError> {
        if start < self.log_start || start > self.next_offset {
            return Err(StorageError::OffsetOutOfRange {
                requested: start,
                start: self.log_start,
                end: self.next_offset,
            });
        }
        self.read_any(start, max_bytes, upper, min_one)
    }

    /// Like [`Self::read`], but also reads records before the log start offset whose segment still
    /// exists.
    pub(crate) fn read_any(
        &mut self,
        start: Offset,
        max_bytes: u32,
        upper: Offset,
        min_one: bool,
    ) -> Result<LogSlice, StorageError> {
        if start >= upper || start == self.next_offset {
            return self.empty_slice();
        }
        // Start at the segment that may contain the offset, and continue with later segments,
        // because compaction may have removed that offset and those after it.
        let first = self.segment_for(start);
        for at in first..=self.closed.len() {
            let next_base = self.end_of(at);
            let range = Range { start, max_bytes, upper, min_one, next_base };
            let slice =
                self.with_segment(at, |location, segment| read_segment(location, segment, &range))?;
            if let Some(slice) = slice {
                return Ok(slice);
            }
            if next_base >= upper {
                break;
            }
        }
        self.empty_slice()
    }

    /// Locates the batch with these offsets, which was written at `written_ms`, if it is one of the
    /// last few of the active segment.
    pub(crate) fn locate(
        &self,
        offsets: ops::Range<Offset>,
        written_ms: u64,
        copy: Option<bytes::Bytes>,
    ) -> Option<WrittenBatch> {
        let (file, found) = self.active.find_recent(offsets.start)?;
        let bytes = found.position..found.position + found.size;
        (found.base_offset == offsets.start).then(|| WrittenBatch {
            file: Arc::downgrade(file),
            segment_base_offset: self.active.base_offset(),
            extent: Extent { offsets, bytes, written_ms },
            copy: copy.map(|batch| LogSlice::in_memory(batch, self.active.base_offset())),
        })
    }

    /// The lowest offset from `offset` on that a batch covers; `offset` itself if there is none.
    pub(crate) fn gap_end(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        for at in self.segment_for(offset)..=self.closed.len() {
            if let Some(found) = self.with_segment(at, |location, it| it.find(location, offset))? {
                return Ok(found.base_offset.max(offset));
            }
        }
        Ok(offset)
    }

    /// Runs a query on the segment at index `at`; the active segment is last. [`Log::request_scan`]
    /// handles any corruption that the query reports.
    pub(super) fn with_segment<T>(
        &mut self,
        at: usize,
        query: impl FnOnce(LogLocation<'_>, &mut Segment) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        if let Some(segment) = self.closed.get(at) {
            self.check_not_replacing(Some(segment.base_offset()))?;
        }
        let (location, closed, active) = self.parts();
        let is_closed = at < closed.len();
        let segment = closed.get_mut(at).unwrap_or(active);
        let opened = segment.is_open();
        let base = segment.base_offset();
        let result = query(location, segment);
        if is_closed && !opened && segment.is_open() {
            self.note_open(base);
        }
        result
    }

    /// An empty slice at the log end offset.
    fn empty_slice(&mut self) -> Result<LogSlice, StorageError> {
        let (location, _, active) = self.parts();
        Ok(LogSlice {
            position: u64::from(active.size()),
            length: 0,
            segment_base_offset: active.base_offset(),
            file: active.file(location)?,
        })
    }

    /// The number of segments with open files.
    #[must_use]
    pub fn open_handles(&self) -> usize {
        self.open_files.len() + usize::from(self.active.is_open())
    }

    /// Closes the log's files, except those with unsynced writes; they are reopened on demand. Any
    /// `LogSlice` or background job already handed out keeps its own file handle.
    pub(crate) fn release_synced_handles(&mut self) {
        self.release_closed_handles();
        self.active.release_files();
    }

    /// Like [`Self::release_synced_handles`], but closes all files, syncing them first where
    /// needed, so it blocks. A failure takes the log directory offline.
    pub(crate) fn release_handles(&mut self) {
        let open = std::mem::take(&mut self.open_files);
        open.into_iter().for_each(|base| self.close_closed(base));
        let (location, _, active) = self.parts();
        let synced = active.sync(location);
        active.release_files();
        self.note_sync(synced);
    }

    /// Closes the files of closed segments, except those that await a sync.
    pub(crate) fn release_closed_handles(&mut self) {
        let mut open = std::mem::take(&mut self.open_files);
        open.retain(|base| {
            let Some(segment) = self.closed_at(*base) else { return false };
            segment.release();
            segment.is_open()
        });
        self.open_files = open;
    }

    /// Frees the index caches of segments that have had no lookups since the previous call.
    pub(crate) fn evict_idle_indexes(&mut self) {
        for at in 0..self.open_files.len() {
            let base = self.open_files.get(at).copied();
            if let Some(segment) = base.and_then(|base| self.closed_at(base)) {
                segment.evict_idle_indexes();
            }
        }
        self.active.evict_idle_indexes();
    }

    /// Closes the files of one closed segment, syncing them first if needed.
    fn close_closed(&mut self, base: Offset) {
        let location = LogLocation { disk: &*self.env.disk, dir: &self.dir };
        let Ok(at) = self.closed.binary_search_by_key(&base, Segment::base_offset) else { return };
        let Some(segment) = self.closed.get_mut(at) else { return };
        let synced = segment.sync(location);
        segment.release();
        self.note_sync(synced);
    }

    /// A failed sync takes the log directory offline, because the kernel may have dropped the dirty
    /// pages.
    fn note_sync(&self, synced: Result<(), StorageError>) {
        if let Err(error) = synced {
            self.env.health.fail(error);
        }
    }

    pub(super) fn closed_at(&mut self, base: Offset) -> Option<&mut Segment> {
        let at = self.closed.binary_search_by_key(&base, Segment::base_offset);
        at.ok().and_then(|at| self.closed.get_mut(at))
    }

    /// Records that a closed segment's file was opened, and closes the oldest open one if there are
    /// too many.
    pub(super) fn note_open(&mut self, base: Offset) {
        self.open_files.push_back(base);
        while self.open_files.len() > OPEN_FILES {
            let Some(oldest) = self.open_files.pop_front() else { break };
            self.close_closed(oldest);
        }
    }
}

/// A read request for one segment.
struct Range {
    start: Offset,
    max_bytes: u32,
    upper: Offset,
    min_one: bool,
    /// The base offset of the next segment, or the log end offset.
    next_base: Offset,
}

/// Reads from one segment; `None` if it has nothing at or after the start offset.
fn read_segment(
    location: LogLocation<'_>,
    segment: &mut Segment,
    range: &Range,
) -> Result<Option<LogSlice>, StorageError> {
    // The read may have started in a gap at the end of an earlier segment.
    let start = match segment.corruption_at(range.start.max(segment.base_offset())) {
        None => range.start,
        // Whether a reader may skip missing batches is for `Log::check_withheld` to say.
        Some(damage) if damage.problem == Problem::Missing => match damage.next {
            Some(next) => next,
            None => return Ok(None),
        },
        Some(damage) => {
            return Err(StorageError::Damaged {
                path: location.path(segment.base_offset(), names::LOG),
                position: damage.position.into(),
                problem: damage.problem,
                from: damage.from.min(range.start),
                next: damage.next.unwrap_or(range.next_base),
            });
        }
    };
    let Some(first) = segment.find_for_read(location, start)? else { return Ok(None) };
    if first.base_offset >= range.next_base {
        // The batch's base offset lies beyond this segment, so that field is corrupt. The checksum
        // does not cover it.
        return Err(StorageError::Corrupt {
            path: location.path(segment.base_offset(), names::LOG),
            position: first.position.into(),
            problem: Problem::Offsets,
        });
    }
    let end = if range.upper >= range.next_base {
        segment.size()
    } else {
        // The batch that contains the upper bound is excluded entirely.
        segment.find(location, range.upper)?.map_or(segment.size(), |bound| bound.position)
    };
    let end = end.min(segment.valid_until(first.position));
    let mut length = segment.whole_batches(location, first.position, end, range.max_bytes)?;
    if length == 0 && range.min_one && end > first.position {
        length = first.size;
    }
    Ok(Some(LogSlice {
        file: segment.file(location)?,
        position: u64::from(first.position),
        length,
        segment_base_offset: segment.base_offset(),
    }))
}
