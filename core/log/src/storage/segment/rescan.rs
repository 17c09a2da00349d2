//! A full scan of a segment after a read has hit corruption. No batch is modified.

use std::io::ErrorKind;

use ottla_wire::base::Offset;

use super::scanner::ScanStart;
use super::{Corruption, Scan, Segment};
use crate::storage::index::LogLocation;
use crate::storage::{OpenMode, Problem, StorageError, names};

/// When a segment was last scanned in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ScanState {
    /// The segment has not been scanned since its log was opened.
    Never,
    /// A scan is running on another thread.
    InFlight,
    /// The monotonic time of the last scan.
    At(u64),
}

impl Segment {
    /// Scans the segment of `size` bytes at `base`, finds its corrupt ranges and rebuilds its
    /// indexes. Pass the result to [`Segment::adopt`].
    pub(crate) fn rescan(
        location: LogLocation<'_>,
        base: Offset,
        size: u32,
        limit: Option<Offset>,
        interval: u32,
    ) -> Result<Self, StorageError> {
        let mut found = Self::scan_whole(location, base, size, limit, interval)?;
        found.replace_indexes(location);
        Ok(found)
    }

    /// The part of [`Self::rescan`] that changes no file of the segment.
    pub(crate) fn scan_whole(
        location: LogLocation<'_>,
        base: Offset,
        size: u32,
        limit: Option<Offset>,
        interval: u32,
    ) -> Result<Self, StorageError> {
        let mut found = Self::new(base, 0, 0);
        let file = match location.open(base, names::LOG, OpenMode::Read) {
            Ok(file) => file,
            // The file was deleted externally, so there is nothing left to read.
            Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(found);
            }
            Err(error) => return Err(error),
        };
        let path = location.path(base, names::LOG);
        let len = file.len().map_err(|error| StorageError::io("stat", &path, error))?;
        let there = u32::try_from(len).unwrap_or(u32::MAX).min(size);
        found.size = there;
        found.file = Some(file);
        let mut scan = Scan {
            location,
            interval,
            limit,
            recovery_point: None,
            torn_from: None,
            keep_rest: None,
            visitor: &mut (),
            progress: &|_| {},
        };
        let scanned = found.scan(&mut scan, ScanStart::of_segment(base))?;
        if there < size {
            let (problem, from) = (Problem::Truncated, scanned.end_offset);
            let (position, end) = (there, size);
            found.corruptions.push(Corruption { position, end, problem, from, next: None });
            found.size = size;
        }
        Ok(found)
    }

    /// Replaces the index files with the entries that [`Self::scan_whole`] has found.
    pub(crate) fn replace_indexes(&mut self, location: LogLocation<'_>) {
        if self.file.is_none() {
            return;
        }
        let base = self.base_offset;
        let indexed = self.offset_index.replace_file(location, base);
        if let Err(error) = indexed.and_then(|()| self.time_index.replace_file(location, base)) {
            tracing::warn!(%error, "cannot write a rebuilt index: keeping it in memory");
            self.offset_index.keep_in_memory();
            self.time_index.keep_in_memory();
        }
        self.release();
    }

    /// Applies the result of a scan of this segment.
    pub(crate) fn adopt(&mut self, found: Self) {
        self.size = found.size;
        // No scan sees the batches that are missing after the end of the file.
        let missing = self.corruptions.pop_if(|it| it.position == it.end);
        self.corruptions = found.corruptions;
        if self.corruptions.last().is_none_or(|it| it.next.is_some()) {
            self.corruptions.extend(missing);
        }
        self.offset_index = found.offset_index;
        self.time_index = found.time_index;
        self.largest = found.largest;
        self.timestamps_unverified_from = None;
        self.recent = None;
        if self.size == 0 {
            self.file = None;
        }
    }

    /// Whether a scan has `found` the largest timestamp that was assumed.
    pub(crate) fn has_largest_of(&self, found: &Self) -> bool {
        self.largest.map(|it| it.timestamp) == found.largest.map(|it| it.timestamp)
    }

    /// Forgets all state but the corrupt ranges, which still hold if a replacement fails.
    pub(crate) fn unload(&mut self) {
        let corruptions = std::mem::take(&mut self.corruptions);
        *self = Self { corruptions, ..Self::on_disk(self.base_offset, self.size, 0, 0) };
    }

    /// When the segment was last scanned in full.
    pub(crate) fn scan_state(&self) -> ScanState {
        self.scan_state
    }

    /// Updates the scan state.
    pub(crate) fn set_scan_state(&mut self, looked: ScanState) {
        self.scan_state = looked;
    }

    /// The known corrupt ranges, in file order.
    pub(crate) fn corruptions(&self) -> &[Corruption] {
        &self.corruptions
    }
}
