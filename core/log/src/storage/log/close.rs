//! Closing a log, and scanning it sequentially.

use ottla_wire::base::{Offset, Tick};
use ottla_wire::record::BatchHeader;

use super::Log;
use crate::storage::segment::{BatchVisitor, read_marker};
use crate::storage::{FlushJob, LogSlice, Problem, StorageError};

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

    /// Passes `visitor` the header of every batch from the one that contains `from`, skipping
    /// corrupt batches. This is how producer state is replayed from a snapshot to the log end
    /// offset. Blocks on a segment scan when it first meets corruption.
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
        let mut next = from.max(self.first_base_offset());
        visitor.begin(next);
        let held = self.open_files.len();
        while next < upto {
            // A log may have more segments than this process may open files.
            self.close_opened_since(held);
            let slice = match self.read_any(next, u32::MAX, upto, true) {
                Ok(slice) if slice.is_empty() => break,
                Ok(slice) => slice,
                Err(StorageError::Damaged { next: behind, .. }) => {
                    next = behind;
                    continue;
                }
                Err(error) if self.scan_now(&error)? => continue,
                Err(error) => return Err(error),
            };
            match self.visit_slice(&slice, next, visitor) {
                Ok(end) => next = end,
                // Retry from the start of the slice, this time skipping the corruption.
                Err(error) if self.scan_now(&error)? => {}
                Err(error) => return Err(error),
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

    /// Visits the batches of a slice that contains `next`. Returns one past their last offset.
    fn visit_slice(
        &self,
        slice: &LogSlice,
        mut next: Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<Offset, StorageError> {
        let mut header = [0; BatchHeader::SIZE];
        let mut position = slice.position;
        let end = position + u64::from(slice.length);
        let path = || self.segment_path(slice.segment_base_offset);
        while position < end {
            let read = slice.file.read_at(&mut header, position);
            let read = read.map_err(|error| StorageError::io("read", &path(), error))?;
            let parsed = header.get(..read).map(BatchHeader::parse_any);
            let corrupt = |problem| StorageError::Corrupt { path: path(), position, problem };
            let Some(Ok(parsed)) = parsed else { return Err(corrupt(Problem::Header)) };
            if parsed.next_offset() <= next {
                return Err(corrupt(Problem::Offsets));
            }
            let behind = position + parsed.size_in_bytes() as u64;
            if behind > end {
                return Err(corrupt(Problem::Truncated));
            }
            let marker = read_marker(&*slice.file, position, &parsed);
            let marker = marker.map_err(|error| StorageError::io("read", &path(), error))?;
            let marker = marker.map_err(corrupt)?;
            visitor.visit(&parsed);
            if let Some(marker) = marker {
                visitor.marker(&parsed, marker);
            }
            position = behind;
            next = parsed.next_offset();
        }
        Ok(next)
    }
}
