//! A full scan of a segment after a read has hit corruption. No batch is modified.

use std::io::ErrorKind;

use ottla_wire::base::Offset;

use super::{Damage, Scan, Segment};
use crate::storage::index::Place;
use crate::storage::{OpenMode, Problem, StorageError, names};

/// When a segment was last scanned in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Looked {
    /// The segment has not been scanned since its log was opened.
    Never,
    /// A scan is running on another thread.
    UnderWay,
    /// The monotonic time of the last scan.
    At(u64),
}

impl Segment {
    /// Scans the segment of `size` bytes at `base`, finds its corrupt ranges and rebuilds its
    /// indexes. Pass the result to [`Segment::adopt`].
    pub(crate) fn look(
        place: Place<'_>,
        (base, size): (Offset, u32),
        limit: Option<Offset>,
        interval: u32,
    ) -> Result<Self, StorageError> {
        let mut found = Self::new(base, 0, 0);
        let file = match place.open(base, names::LOG, OpenMode::Read) {
            Ok(file) => file,
            // The file was deleted externally, so there is nothing left to read.
            Err(StorageError::Io { source, .. }) if source.kind() == ErrorKind::NotFound => {
                return Ok(found);
            }
            Err(error) => return Err(error),
        };
        let path = place.path(base, names::LOG);
        let len = file.len().map_err(|error| StorageError::io("stat", &path, error))?;
        let there = u32::try_from(len).unwrap_or(u32::MAX).min(size);
        found.size = there;
        found.file = Some(file);
        let (visitor, progress) = (&mut (), &|_| {});
        let mut scan = Scan { place, interval, limit, torn_from: None, visitor, progress };
        let scanned = found.scan(&mut scan, (0, base))?;
        if there < size {
            let (problem, from) = (Problem::Truncated, scanned.end_offset);
            let (position, end) = (there, size);
            found.damage.push(Damage { position, end, problem, from, next: None });
            found.size = size;
        }
        let indexed = found.offset_index.replace_file(place, base);
        if let Err(error) = indexed.and_then(|()| found.time_index.replace_file(place, base)) {
            tracing::warn!(%error, "cannot write a rebuilt index: keeping it in memory");
            found.offset_index.keep_in_memory();
            found.time_index.keep_in_memory();
        }
        found.release();
        Ok(found)
    }

    /// Applies the result of a scan of this segment.
    pub(crate) fn adopt(&mut self, found: Self) {
        self.size = found.size;
        self.damage = found.damage;
        self.offset_index = found.offset_index;
        self.time_index = found.time_index;
        self.largest = found.largest;
        self.recent = None;
        if self.size == 0 {
            self.file = None;
        }
    }

    /// When the segment was last scanned in full.
    pub(crate) fn looked(&self) -> Looked {
        self.looked
    }

    /// Updates the scan state.
    pub(crate) fn set_looked(&mut self, looked: Looked) {
        self.looked = looked;
    }

    /// The known corrupt ranges, in file order.
    pub(crate) fn damage(&self) -> &[Damage] {
        &self.damage
    }
}
