//! A look at all of a segment, because a reader met what cannot be there. No batch is touched.

use std::io::ErrorKind;

use ottla_wire::base::Offset;

use super::{Damage, Scan, Segment};
use crate::storage::index::Place;
use crate::storage::{OpenMode, Problem, StorageError, names};

/// When all of a segment was last looked at.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Looked {
    /// Not since its log was opened.
    Never,
    /// Another thread is at it.
    UnderWay,
    /// Then, by the monotonic clock.
    At(u64),
}

impl Segment {
    /// Reads the segment of `size` bytes at `base` whole, finds its damage and puts new indexes in
    /// place of its old ones. What is returned is for [`Segment::adopt`].
    pub(crate) fn look(
        place: Place<'_>,
        (base, size): (Offset, u32),
        limit: Option<Offset>,
        interval: u32,
    ) -> Result<Self, StorageError> {
        let mut found = Self::new(base, 0, 0);
        let file = match place.open(base, names::LOG, OpenMode::Read) {
            Ok(file) => file,
            // somebody has deleted it: there is nothing to be read any more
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
            tracing::warn!(%error, "a new index is kept in memory");
            found.offset_index.keep_in_memory();
            found.time_index.keep_in_memory();
        }
        found.release();
        Ok(found)
    }

    /// Takes over what a look at this segment has found.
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

    /// When all of it was last looked at.
    pub(crate) fn looked(&self) -> Looked {
        self.looked
    }

    /// Notes a look at all of it.
    pub(crate) fn set_looked(&mut self, looked: Looked) {
        self.looked = looked;
    }

    /// What cannot be read of it, as far as known; in the order of the file.
    pub(crate) fn damage(&self) -> &[Damage] {
        &self.damage
    }
}
