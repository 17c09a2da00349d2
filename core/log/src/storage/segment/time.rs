//! Finding batches by timestamp.

use ottla_wire::base::Offset;

use super::{Segment, Step, TimestampOffset};
use crate::storage::index::LogLocation;
use crate::storage::{Problem, StorageError, names};

impl Segment {
    /// The largest timestamp, unless the time index has to be read for it.
    pub(crate) fn loaded_largest(&self) -> Option<TimestampOffset> {
        self.largest
    }

    /// The largest timestamp of the first batch; -1 if there is none.
    pub(crate) fn first_timestamp(
        &mut self,
        location: LogLocation<'_>,
    ) -> Result<i64, StorageError> {
        if self.first_timestamp.is_none() && self.size > 0 {
            let file = self.file(location)?;
            let first = self.next_step(location, &mut self.walk(&*file, None, self.size))?;
            self.first_timestamp = first.map(|step| step.max_timestamp);
        }
        Ok(self.first_timestamp.unwrap_or(-1))
    }

    /// How long the segment has held records at most, by the clock and by its first timestamp.
    /// A timestamp in the future is ignored.
    pub(crate) fn age_ms(&self, now_ms: i64) -> i64 {
        let first_timestamp = self.first_timestamp.filter(|it| *it <= now_ms);
        now_ms.saturating_sub(self.created_ms.max(first_timestamp.unwrap_or(-1)))
    }

    /// Dates a segment that was loaded from the disk, so that a restart does not make it young
    /// again. Its first timestamp does that, unless it is missing or in the future.
    pub(crate) fn restore_age(
        &mut self,
        location: LogLocation<'_>,
        now_ms: i64,
    ) -> Result<(), StorageError> {
        self.created_ms = match self.first_timestamp {
            Some(first) if (0..=now_ms).contains(&first) => first,
            _ => {
                let path = location.path(self.base_offset, names::LOG);
                let stat = location.disk.stat(&path);
                let stat = stat.map_err(|error| StorageError::io("stat", &path, error))?;
                stat.map_or(now_ms, |file| file.created_ms.min(now_ms))
            }
        };
        Ok(())
    }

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

    /// The first batch with the largest timestamp among those that have records. Reads all headers.
    pub(crate) fn newest_with_records(
        &mut self,
        location: LogLocation<'_>,
    ) -> Result<Option<Step>, StorageError> {
        let file = self.file(location)?;
        let (mut walk, mut newest) = (self.walk(&*file, None, self.size), None::<Step>);
        while let Some(step) = self.next_step(location, &mut walk)? {
            if !step.is_empty && newest.is_none_or(|it| step.max_timestamp > it.max_timestamp) {
                newest = Some(step);
            }
        }
        Ok(newest)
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
