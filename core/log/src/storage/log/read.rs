//! From an offset to a range of a file.

use ottla_wire::base::Offset;

use super::Log;
use crate::storage::index::Place;
use crate::storage::segment::Segment;
use crate::storage::{LogSlice, Problem, StorageError, names};

/// Closed segments whose files stay open at a time; all logs together are bounded by their owner.
const OPEN_FILES: usize = 1_024;

impl Log {
    /// The batches from the one that holds `start`, as many whole ones as fit in `max_bytes` and
    /// end before `upper`; with `min_one`, the first even if it is larger. All are of one segment.
    ///
    /// Empty if there is nothing yet; an error if `start` is before the log's start or past its
    /// end, or if the records there are damaged.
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

    /// As [`Self::read`], also of records before the log's start whose segment is still there.
    pub(super) fn read_any(
        &mut self,
        start: Offset,
        max_bytes: u32,
        upper: Offset,
        min_one: bool,
    ) -> Result<LogSlice, StorageError> {
        if start >= upper || start == self.next_offset {
            return self.nothing();
        }
        // from the segment that may hold the offset; cleaning may have left it without
        let first = self.segment_for(start);
        for at in first..=self.closed.len() {
            let next_base = self.end_of(at);
            let range = Range { start, max_bytes, upper, min_one, next_base };
            let slice = self.ask(at, |place, segment| read_segment(place, segment, &range))?;
            if let Some(slice) = slice {
                return Ok(slice);
            }
            if next_base >= upper {
                break;
            }
        }
        self.nothing()
    }

    /// Asks the segment at this place in the log; the active one is last. What to do about files
    /// that are not as they should be, [`Log::look_into`] says.
    pub(super) fn ask<T>(
        &mut self,
        at: usize,
        question: impl FnOnce(Place<'_>, &mut Segment) -> Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        let (place, closed, active) = self.parts();
        let is_closed = at < closed.len();
        let segment = closed.get_mut(at).unwrap_or(active);
        let opened = segment.is_open();
        let base = segment.base_offset();
        let answer = question(place, segment);
        if is_closed && !opened && segment.is_open() {
            self.note_open(base);
        }
        answer
    }

    /// An empty slice at the log's end.
    fn nothing(&mut self) -> Result<LogSlice, StorageError> {
        let (place, _, active) = self.parts();
        Ok(LogSlice {
            position: u64::from(active.size()),
            length: 0,
            segment_base_offset: active.base_offset(),
            file: active.file(place)?,
        })
    }

    /// How many files it keeps open.
    #[must_use]
    pub fn open_handles(&self) -> usize {
        self.open_files.len() + usize::from(self.active.is_open())
    }

    /// Closes its files, but for those with writes that no sync has covered; each is opened again
    /// when it is needed. Slices and jobs that are out keep theirs.
    pub fn release_synced_handles(&mut self) {
        self.release_closed_handles();
        self.active.rest();
    }

    /// As [`Self::release_synced_handles`], but all of them: syncs what must be synced before, and
    /// so blocks. A failure takes the log directory offline.
    pub fn release_handles(&mut self) {
        let open = std::mem::take(&mut self.open_files);
        open.into_iter().for_each(|base| self.close_closed(base));
        let (place, _, active) = self.parts();
        let synced = active.sync(place);
        active.rest();
        self.note_sync(synced);
    }

    /// Closes the files of closed segments, but for those that wait for a sync.
    pub(crate) fn release_closed_handles(&mut self) {
        let mut open = std::mem::take(&mut self.open_files);
        open.retain(|base| {
            let Some(segment) = self.closed_at(*base) else { return false };
            segment.release();
            segment.is_open()
        });
        self.open_files = open;
    }

    /// Gives back the memory of look-ups in segments that nobody has looked into since this was
    /// called last.
    pub fn rest_indexes(&mut self) {
        for at in 0..self.open_files.len() {
            let base = self.open_files.get(at).copied();
            if let Some(segment) = base.and_then(|base| self.closed_at(base)) {
                segment.rest_indexes();
            }
        }
        self.active.rest_indexes();
    }

    /// Closes the files of one closed segment, synced if they must be.
    fn close_closed(&mut self, base: Offset) {
        let place = Place { disk: &*self.env.disk, dir: &self.dir };
        let Ok(at) = self.closed.binary_search_by_key(&base, Segment::base_offset) else { return };
        let Some(segment) = self.closed.get_mut(at) else { return };
        let synced = segment.sync(place);
        segment.release();
        self.note_sync(synced);
    }

    /// A failed sync is the end of the log directory: what the kernel still has is not known.
    fn note_sync(&self, synced: Result<(), StorageError>) {
        if let Err(error) = synced {
            self.env.health.fail(error);
        }
    }

    pub(super) fn closed_at(&mut self, base: Offset) -> Option<&mut Segment> {
        let at = self.closed.binary_search_by_key(&base, Segment::base_offset);
        at.ok().and_then(|at| self.closed.get_mut(at))
    }

    /// Notes that a closed segment's file was opened, and closes the one that was opened longest
    /// ago if there are too many.
    pub(super) fn note_open(&mut self, base: Offset) {
        self.open_files.push_back(base);
        while self.open_files.len() > OPEN_FILES {
            let Some(oldest) = self.open_files.pop_front() else { break };
            self.close_closed(oldest);
        }
    }
}

/// What is asked of one segment.
struct Range {
    start: Offset,
    max_bytes: u32,
    upper: Offset,
    min_one: bool,
    /// Base offset of the next segment, or the log's end.
    next_base: Offset,
}

/// `None` if the segment has nothing at or after the offset.
fn read_segment(
    place: Place<'_>,
    segment: &mut Segment,
    range: &Range,
) -> Result<Option<LogSlice>, StorageError> {
    if let Some(damage) = segment.damage_at(range.start) {
        return Err(StorageError::Damaged {
            path: place.path(segment.base_offset(), names::LOG),
            position: damage.position.into(),
            problem: damage.problem,
            from: damage.from,
            next: damage.next.unwrap_or(range.next_base),
        });
    }
    let Some(first) = segment.find(place, range.start)? else { return Ok(None) };
    if first.base_offset >= range.next_base {
        // an offset that the checksum does not cover
        return Err(StorageError::Corrupt {
            path: place.path(segment.base_offset(), names::LOG),
            position: first.position.into(),
            problem: Problem::Offsets,
        });
    }
    let end = if range.upper >= range.next_base {
        segment.size()
    } else {
        // the batch that holds the bound is left out whole
        segment.find(place, range.upper)?.map_or(segment.size(), |bound| bound.position)
    };
    let end = end.min(segment.whole_until(first.position));
    let mut length = segment.whole_batches(place, first.position, end, range.max_bytes)?;
    if length == 0 && range.min_one && end > first.position {
        length = first.size;
    }
    Ok(Some(LogSlice {
        file: segment.file(place)?,
        position: u64::from(first.position),
        length,
        segment_base_offset: segment.base_offset(),
    }))
}
