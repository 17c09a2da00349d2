//! Finding positions in a segment.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::reader::{Checked, Reader};
use super::recent::Found;
use super::walk::Stop;
use super::{Corruption, Segment, Step, Walk};
use crate::storage::index::{LogLocation, OffsetEntry};
use crate::storage::{DiskFile, StorageError, names};

/// The result of looking for an offset.
struct Search {
    found: Option<Found>,
    /// If no batch contains the offset, the last one before it.
    before_gap: Option<Step>,
}

impl Segment {
    /// The first batch that ends at or after `offset`; `None` if there is none in this segment.
    pub(crate) fn find(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<Option<Found>, StorageError> {
        Ok(self.search(location, offset)?.found)
    }

    /// Like [`Self::find`], for a reader that would never come back for what it skips. If `offset`
    /// is in a gap, the batch before it is verified: a corrupt length or last offset in its header
    /// looks the same as compaction.
    pub(crate) fn find_for_read(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<Option<Found>, StorageError> {
        let Search { found, before_gap } = self.search(location, offset)?;
        let Some(step) = before_gap else { return Ok(found) };
        let checked = Reader::new(self.file(location)?, step.position, step.end()).next();
        let stop = match checked {
            Ok(Checked::Good(_) | Checked::End) => return Ok(found),
            Ok(Checked::Bad(problem)) => Stop::Bad(step.position, problem),
            Err(error) => Stop::Io(step.position, error),
        };
        Err(stop.at(location.path(self.base_offset, names::LOG)))
    }

    fn search(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<Search, StorageError> {
        let found = self.recent.as_ref().and_then(|recent| recent.find(offset));
        if found.is_some() || self.size == 0 {
            return Ok(Search { found, before_gap: None });
        }
        let start = self.offset_index.entry_before(location, self.base_offset, offset)?;
        let file = self.file(location)?;
        let (mut walk, mut previous) = (self.walk(&*file, start, self.size), None);
        while let Some(step) = self.next_step(location, &mut walk)? {
            if step.last_offset >= offset {
                if step.base_offset > offset || !step.is_dense {
                    // The batch starts after `offset` or has fewer records than offsets. Either
                    // compaction removed records or its header is corrupt. Read the next header
                    // too, which fails if its offsets contradict this batch's.
                    self.next_step(location, &mut walk)?;
                }
                let before_gap = previous.filter(|_| step.base_offset > offset && !step.is_wrapper);
                return Ok(Search { found: Some(step.found()), before_gap });
            }
            previous = Some(step);
        }
        Ok(Search { found: None, before_gap: previous })
    }

    /// One past the last offset of the last batch that lies wholly below `offset`.
    pub(crate) fn end_before(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<Option<Offset>, StorageError> {
        if self.size == 0 || offset <= self.base_offset {
            return Ok(None);
        }
        let start = self.offset_index.entry_before(location, self.base_offset, offset.plus(-1))?;
        let file = self.file(location)?;
        let (mut walk, mut end) = (self.walk(&*file, start, self.size), None);
        while let Some(step) = self.next_step(location, &mut walk)? {
            if step.last_offset >= offset {
                break;
            }
            end = Some(step.last_offset.plus(1));
        }
        Ok(end)
    }

    /// The corrupt range of this segment that covers `offset`, if any.
    pub(crate) fn corruption_at(&self, offset: Offset) -> Option<&Corruption> {
        let ends_before =
            |corruption: &Corruption| corruption.next.is_some_and(|next| next <= offset);
        let at = self.corruptions.partition_point(ends_before);
        self.corruptions.get(at).filter(|corruption| corruption.from <= offset)
    }

    /// The position of the first corrupt range at or after `position`, or the segment's end.
    pub(crate) fn valid_until(&self, position: u32) -> u32 {
        let at = self.corruptions.partition_point(|corruption| corruption.position < position);
        self.corruptions.get(at).map_or(self.size, |corruption| corruption.position)
    }

    /// Whether `offset` is in one of the last few batches appended.
    pub(crate) fn is_recent(&self, offset: Offset) -> bool {
        self.recent.as_ref().is_some_and(|recent| recent.find(offset).is_some())
    }

    /// The open file and the location of the batch with `offset`, if it is one of the last few.
    pub(crate) fn find_recent(&self, offset: Offset) -> Option<(&Arc<dyn DiskFile>, Found)> {
        self.file.as_ref().zip(self.recent.as_ref()?.find(offset))
    }

    /// The offset index's file, if a lookup might block on reading it.
    pub(crate) fn cold_index(
        &self,
        location: LogLocation<'_>,
    ) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        self.offset_index.cold_file(location, self.base_offset)
    }

    /// Records that the offset index is now in the page cache.
    pub(crate) fn index_warmed(&mut self) {
        self.offset_index.warmed();
    }

    /// The position at which to start searching for `offset`, at or before its batch.
    pub(crate) fn position_before(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
    ) -> Result<u32, StorageError> {
        let entry = self.offset_index.entry_before(location, self.base_offset, offset)?;
        Ok(entry.map_or(0, |entry| entry.position))
    }

    /// An upper bound on the end position of a read of up to `max_bytes` from `offset`.
    pub(crate) fn read_end_bound(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
        max_bytes: u32,
    ) -> Result<u64, StorageError> {
        let reach =
            self.offset_index.read_end_bound(location, self.base_offset, offset, max_bytes)?;
        Ok(reach.unwrap_or(u64::from(self.size)).min(u64::from(self.size)))
    }

    /// The length of the whole batches from the batch boundary `start` that fit in `max_bytes` and
    /// end by `end`.
    pub(crate) fn whole_batches(
        &mut self,
        location: LogLocation<'_>,
        start: u32,
        end: u32,
        max_bytes: u32,
    ) -> Result<u32, StorageError> {
        let limit = start.saturating_add(max_bytes);
        if end <= limit {
            return Ok(end.saturating_sub(start));
        }
        let boundary = self.offset_index.boundary_before(location, self.base_offset, limit)?;
        let boundary = boundary.filter(|boundary| boundary.position > start);
        let mut last = boundary.map_or(start, |boundary| boundary.position);
        let file = self.file(location)?;
        let mut walk = match boundary {
            Some(_) => self.walk(&*file, boundary, end),
            None => self.walk_at(&*file, start, end),
        };
        while let Some(step) = self.next_step(location, &mut walk)? {
            if step.end() > limit {
                break;
            }
            last = step.end();
        }
        Ok(last - start)
    }

    /// Walks the batches from the one that an index entry points to, or from the first, to `end`.
    pub(super) fn walk<'a>(
        &'a self,
        file: &'a dyn DiskFile,
        start: Option<OffsetEntry>,
        end: u32,
    ) -> Walk<'a> {
        let Some(entry) = start else { return self.walk_at(file, 0, end) };
        let named = self.base_offset.plus(i64::from(entry.relative_offset));
        self.walk_at(file, entry.position, end).expect_last_offset(named)
    }

    /// Walks the batches from the batch boundary `start` to `end`.
    fn walk_at<'a>(&'a self, file: &'a dyn DiskFile, start: u32, end: u32) -> Walk<'a> {
        let distance = self.size.checked_div(self.offset_index.entries()).unwrap_or(0);
        let walk = Walk::new(file, start, end).with_entry_distance(distance);
        walk.of_segment(&self.corruptions, self.base_offset)
    }

    pub(super) fn next_step(
        &self,
        location: LogLocation<'_>,
        walk: &mut Walk<'_>,
    ) -> Result<Option<Step>, StorageError> {
        walk.next().map_err(|stop| stop.at(location.path(self.base_offset, names::LOG)))
    }
}
