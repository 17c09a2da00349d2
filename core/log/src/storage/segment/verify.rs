//! Checks of batches before a deletion relies on them. An index has no checksum, and a lookup reads
//! headers without verifying theirs.

use std::sync::Arc;

use ottla_wire::base::{Bug, Offset};

use super::{Part, ScanStart, Segment, SegmentScanner};
use crate::storage::index::{LogLocation, OffsetEntry};
use crate::storage::{Problem, StorageError, names};

/// The most bytes that are read on the log's thread to confirm a largest timestamp.
const MAX_INLINE_BYTES: u32 = 4 << 20;
/// Up to this size the whole segment is read for that, which takes one read like any part of it.
const SMALL_SEGMENT_BYTES: u32 = 256 << 10;

impl Segment {
    /// Verifies the batches that a lookup of `offset`, or of the batch before it, passes. `end` is
    /// the segment's end offset.
    pub(crate) fn verify_around(
        &mut self,
        location: LogLocation<'_>,
        offset: Offset,
        end: Offset,
    ) -> Result<(), StorageError> {
        if self.size == 0 {
            return Ok(());
        }
        let start = self.offset_index.entry_before(location, self.base_offset, offset.plus(-1))?;
        self.verify_batches(location, start, offset, end).map(drop)
    }

    /// Confirms the largest timestamp, which is about to let records go because it is before
    /// `cutoff_ms`. A time index that has lost its last entries looks intact, so this reads the
    /// batches from its last entry on. `end` is the segment's end offset.
    ///
    /// Fails with `Corrupt` if the batches disagree. If they are too many, and the file was written
    /// after `cutoff_ms`, fails with `Unverified`.
    pub(crate) fn verify_largest(
        &mut self,
        location: LogLocation<'_>,
        cutoff_ms: i64,
        end: Offset,
    ) -> Result<(), StorageError> {
        if self.size == 0 || Bug::TimeIndexTrusted.is_planted() {
            return Ok(());
        }
        let largest = self.largest(location)?;
        let Some(from) = self.timestamps_unverified_from else { return Ok(()) };
        let base = self.base_offset;
        let start = match self.size <= SMALL_SEGMENT_BYTES {
            true => None,
            false => self.offset_index.entry_before(location, base, from)?,
        };
        if self.size.saturating_sub(start.map_or(0, |entry| entry.position)) > MAX_INLINE_BYTES {
            return match self.written_ms(location)? < cutoff_ms {
                true => Ok(()),
                false => Err(StorageError::Unverified { path: location.path(base, names::LOG) }),
            };
        }
        if self.verify_batches(location, start, Offset(i64::MAX), end)? != largest.timestamp {
            let path = location.path(base, names::TIME_INDEX);
            return Err(StorageError::Corrupt { path, position: 0, problem: Problem::Index });
        }
        self.timestamps_unverified_from = None;
        Ok(())
    }

    /// Verifies the batches from an index entry, or from the first, up to the one that reaches
    /// `last`. Skips the known corrupt ranges. Returns the largest timestamp, or -1.
    fn verify_batches(
        &mut self,
        location: LogLocation<'_>,
        entry: Option<OffsetEntry>,
        last: Offset,
        end: Offset,
    ) -> Result<i64, StorageError> {
        let base = self.base_offset;
        let path = location.path(base, names::LOG);
        let file = self.file(location)?;
        let mut start = ScanStart::of_segment(base);
        if entry.is_some()
            && let Some(step) =
                self.next_step(location, &mut self.walk(&*file, entry, self.size))?
        {
            let offset = if step.is_wrapper { base } else { step.base_offset };
            start = ScanStart { position: step.position, offset };
        }
        let mut largest = -1;
        loop {
            let until = self.valid_until(start.position);
            let mut scanner = SegmentScanner::new(Arc::clone(&file), base, start, until, Some(end));
            let failed = |error| StorageError::read(&path, start.position.into(), error);
            while let Some(part) = scanner.next().map_err(failed)? {
                let header = match part {
                    Part::Batch(batch) => batch.header,
                    Part::Corruption(corruption) => return Err(corruption.error(&path)),
                };
                largest = header.max_timestamp.max(largest);
                if header.last_offset() >= last {
                    return Ok(largest);
                }
            }
            let known = self.corruptions.iter().find(|it| it.position == until);
            let Some(known) = known.filter(|it| until < it.end && it.end < self.size) else {
                return Ok(largest);
            };
            start = ScanStart { position: known.end, offset: known.next.unwrap_or(base) };
        }
    }
}
