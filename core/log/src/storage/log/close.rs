//! Closing a log, and scanning it sequentially.

use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick};
use ottla_wire::record::BatchHeader;

use super::Log;
use super::corruption_scan::corrupt_segment;
use crate::storage::segment::{BatchVisitor, Part, ScanStart, SegmentScanner, read_marker};
use crate::storage::{FlushJob, LogSlice, Problem, StorageError};

/// Visits the batches of a slice, and advances the offset past those that are done.
type VisitSlice =
    fn(&Log, &LogSlice, &mut Offset, &mut dyn BatchVisitor) -> Result<(), StorageError>;

impl Log {
    /// Writes the buffered index entries and the final time index entry, as a clean shutdown
    /// requires. Returns the flush that must succeed before the directory may be marked clean.
    pub fn close(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        self.env.health.check()?;
        self.complete_manifest()?;
        let (location, _, active) = self.parts();
        match active.seal(location) {
            // A corrupt index is rebuilt when the segment is next read.
            Err(StorageError::Corrupt { .. }) | Ok(()) => {}
            failed => self.poison(failed)?,
        }
        self.active.sealed();
        self.flush.sealed();
        self.take_flush_job(now, self.next_offset)
    }

    /// Passes `visitor` the header of every batch from the one that contains `from`, once it is
    /// verified, and skips corrupt batches. This is how producer state is replayed from a snapshot
    /// to the log end offset. Blocks on a segment scan when it first meets corruption.
    pub(crate) fn visit(
        &mut self,
        from: Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(), StorageError> {
        self.visit_until(from, self.next_offset, visitor)
    }

    /// Like [`Self::visit`], but stops before the batch that contains `upto`.
    pub(crate) fn visit_until(
        &mut self,
        from: Offset,
        upto: Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(), StorageError> {
        match Bug::UnverifiedHeaderReplayed.is_planted() {
            true => self.visit_slices(from, upto, visitor, Self::visit_slice_headers),
            false => self.visit_slices(from, upto, visitor, Self::visit_slice),
        }
    }

    fn visit_slices(
        &mut self,
        from: Offset,
        upto: Offset,
        visitor: &mut dyn BatchVisitor,
        visit_slice: VisitSlice,
    ) -> Result<(), StorageError> {
        let mut next = from.max(self.first_base_offset());
        visitor.begin(next);
        let held = self.open_files.len();
        let mut last_scanned = None;
        while next < upto {
            // A log may have more segments than this process may open files.
            self.close_opened_since(held);
            let visited = match self.read_any(next, u32::MAX, upto, true) {
                Ok(slice) if slice.is_empty() => break,
                Ok(slice) => visit_slice(self, &slice, &mut next, visitor),
                Err(error) => Err(error),
            };
            match visited {
                Ok(()) => {}
                Err(StorageError::Damaged { next: behind, .. }) => next = behind,
                Err(error) => {
                    // The next read skips what the scan finds.
                    let base = corrupt_segment(&error);
                    if base <= last_scanned || !self.scan_now(&error)? {
                        return Err(error);
                    }
                    last_scanned = base;
                }
            }
        }
        self.close_opened_since(held);
        Ok(())
    }

    /// Closes the files of the inactive segments that were opened for reading since `open_files`
    /// had `held` entries.
    fn close_opened_since(&mut self, held: usize) {
        for base in self.open_files.split_off(held.min(self.open_files.len())) {
            if let Some(segment) = self.closed_at(base) {
                segment.close();
            }
        }
    }

    /// Verifies and visits the batches of a slice that contains `next`.
    fn visit_slice(
        &self,
        slice: &LogSlice,
        next: &mut Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(), StorageError> {
        let base = slice.segment_base_offset;
        let path = self.segment_path(base);
        let position = u32::try_from(slice.position).unwrap_or(u32::MAX);
        let start = ScanStart { position, offset: base };
        let limit = Some(self.end_of(self.segment_for(base)));
        let file = Arc::clone(&slice.file);
        let mut scanner = SegmentScanner::new(file, base, start, position + slice.length, limit);
        let failed = |error| StorageError::read(&path, slice.position, error);
        while let Some(part) = scanner.next().map_err(failed)? {
            let batch = match part {
                Part::Batch(batch) => batch,
                Part::Corruption(corruption) => return Err(corruption.error(&path)),
            };
            if batch.header.next_offset() <= *next {
                let position = batch.position.into();
                return Err(StorageError::Corrupt { path, position, problem: Problem::Offsets });
            }
            let marker = scanner.marker(&batch).map_err(failed)?;
            visitor.visit(&batch.header);
            if let Some(marker) = marker {
                visitor.marker(&batch.header, marker);
            }
            *next = batch.header.next_offset();
            self.env.health.record_progress(batch.header.size_in_bytes());
        }
        Ok(())
    }

    /// Visits the unverified headers of a slice that contains `next`, for a planted bug. A corrupt
    /// header may only show in the one after it, so `next` advances only if the whole slice passes.
    fn visit_slice_headers(
        &self,
        slice: &LogSlice,
        next: &mut Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(), StorageError> {
        let mut header = [0; BatchHeader::SIZE];
        let mut position = slice.position;
        let mut reached = *next;
        let end = position + u64::from(slice.length);
        let path = || self.segment_path(slice.segment_base_offset);
        while position < end {
            let failed = |error| StorageError::read(&path(), position, error);
            let wanted = header.get_mut(..(end - position).min(BatchHeader::SIZE as u64) as usize);
            let read = slice.file.read_at(wanted.unwrap_or_default(), position).map_err(failed)?;
            let parsed = header.get(..read).map(BatchHeader::parse_any);
            let corrupt = |problem| StorageError::Corrupt { path: path(), position, problem };
            let Some(Ok(parsed)) = parsed else { return Err(corrupt(Problem::Header)) };
            if parsed.next_offset() <= reached {
                return Err(corrupt(Problem::Offsets));
            }
            let behind = position + parsed.size_in_bytes() as u64;
            if behind > end {
                return Err(corrupt(Problem::Truncated));
            }
            let marker = read_marker(&*slice.file, position, &parsed).map_err(failed)?;
            let marker = marker.map_err(corrupt)?;
            visitor.visit(&parsed);
            if let Some(marker) = marker {
                visitor.marker(&parsed, marker);
            }
            position = behind;
            reached = parsed.next_offset();
        }
        *next = reached;
        Ok(())
    }
}
