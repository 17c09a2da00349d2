//! Finding batches by timestamp.

use ottla_wire::base::Offset;

use super::{Segment, Step};
use crate::storage::index::LogLocation;
use crate::storage::{Problem, StorageError, names};

impl Segment {
    /// The first batch from `from` on that has a record of at least `timestamp`.
    pub(crate) fn find_timestamp(
        &mut self,
        location: LogLocation<'_>,
        timestamp: i64,
        from: Offset,
    ) -> Result<Option<Step>, StorageError> {
        let base = self.base_offset;
        let entry = self.time_index.entry_before(location, base, timestamp)?;
        let hint = entry.map_or(base, |entry| base.plus(i64::from(entry.relative_offset)));
        let start = self.offset_index.entry_before(location, base, hint.max(from))?;
        let file = self.file(location)?;
        let mut walk = self.walk(&*file, start, self.size);
        while let Some(step) = self.next_step(location, &mut walk)? {
            let named = entry.filter(|_| step.base_offset <= hint && hint <= step.last_offset);
            if named.is_some_and(|entry| entry.timestamp != step.max_timestamp) {
                let path = location.path(base, names::TIME_INDEX);
                return Err(StorageError::Corrupt { path, position: 0, problem: Problem::Index });
            }
            if step.max_timestamp >= timestamp && step.last_offset >= from {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }

    /// The batch that ends at `last_offset`, or the first after.
    pub(crate) fn find_step(
        &mut self,
        location: LogLocation<'_>,
        last_offset: Offset,
    ) -> Result<Option<Step>, StorageError> {
        let start = self.offset_index.entry_before(location, self.base_offset, last_offset)?;
        let file = self.file(location)?;
        let mut walk = self.walk(&*file, start, self.size);
        while let Some(step) = self.next_step(location, &mut walk)? {
            if step.last_offset >= last_offset {
                return Ok(Some(step));
            }
        }
        Ok(None)
    }
}
