//! Log truncation, as done by a follower whose log diverges from the leader's.

use std::sync::Arc;

use ottla_wire::base::{Offset, Tick};

use super::Log;
use crate::storage::StorageError;

impl Log {
    /// Truncates the batch that contains `offset` and all later ones. Returns whether there were
    /// any.
    ///
    /// The log end offset becomes `offset`, or the base offset of the batch that contained it. The
    /// recovery point on disk must not exceed that;
    /// [`LogDir::truncate`](crate::storage::LogDir::truncate) ensures this.
    pub fn truncate_to(&mut self, now: Tick, offset: Offset) -> Result<bool, StorageError> {
        self.env.health.check()?;
        if offset >= self.next_offset {
            return Ok(false);
        }
        let first = self.closed.front().unwrap_or(&self.active).base_offset();
        if offset < first {
            self.truncate_fully(now, offset)?;
            return Ok(true);
        }
        self.generation = Arc::default();
        let removes = self.active.base_offset() > offset;
        // Delete from the end, so that the remaining segments are always a prefix of the log.
        while self.active.base_offset() > offset {
            let Some(previous) = self.closed.pop_back() else { break };
            self.open_files.retain(|base| *base != previous.base_offset());
            let mut last = std::mem::replace(&mut self.active, previous);
            let retired = self.retire(now, &mut last);
            self.fail_dir_on_io_error(retired)?;
        }
        let (location, _, active) = self.parts();
        active.reserved().reopen();
        let truncated = active.truncate_to(location, offset);
        let end = self.fail_dir_on_io_error(truncated)?.unwrap_or(offset).min(offset);
        self.ended_at(end);
        self.sync_truncation()?;
        if removes {
            self.sync_partition_dir()?;
        }
        tracing::info!(partition = %self.partition, log_end_offset = %end, "truncated the log to log_end_offset: its tail was \
             lost or diverges from the log it replicates");
        Ok(true)
    }

    /// The base offset of the batch that contains `offset`; `offset` itself if none does.
    pub(crate) fn batch_start(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        let at = self.closed.partition_point(|segment| segment.base_offset() <= offset);
        let (location, closed, active) = self.parts();
        let segment = if active.base_offset() <= offset {
            active
        } else {
            match at.checked_sub(1).and_then(|at| closed.get_mut(at)) {
                Some(segment) => segment,
                None => return Ok(offset),
            }
        };
        let found = segment.find(location, offset)?;
        Ok(found.map_or(offset, |found| found.base_offset.min(offset)))
    }

    /// Deletes all records and restarts the log at `offset`; see
    /// [`LogDir::truncate_fully`](crate::storage::LogDir::truncate_fully).
    pub fn truncate_fully(&mut self, now: Tick, offset: Offset) -> Result<(), StorageError> {
        self.env.health.check()?;
        self.generation = Arc::default();
        let fresh = self.fresh_segment(now, offset)?;
        let mut last = std::mem::replace(&mut self.active, fresh);
        let mut retired = self.retire(now, &mut last);
        while let Some(mut segment) = self.closed.pop_back() {
            retired = retired.and_then(|()| self.retire(now, &mut segment));
        }
        self.fail_dir_on_io_error(retired)?;
        self.open_files.clear();
        self.flush.rolled();
        self.ended_at(offset);
        self.log_start = offset;
        self.sync_partition_dir()
    }

    /// Makes the truncation durable. If it were lost after the next roll, old records would precede
    /// new ones with the same offsets.
    fn sync_truncation(&mut self) -> Result<(), StorageError> {
        let mut files = Vec::new();
        let (location, _, active) = self.parts();
        let prepared = active.prepare_sync(location);
        active.take_unsynced(location, false, &mut files);
        self.fail_dir_on_io_error(prepared)?;
        let synced = files.iter().try_for_each(|file| file.sync(&*self.env.disk));
        self.fail_dir_on_io_error(
            synced.map_err(|error| StorageError::io("sync", &self.dir, error)),
        )
    }

    /// Makes the segment deletions durable: a deleted segment that reappeared after a power loss
    /// would append old records to the new ones. Truncation is rare, so the cost is acceptable.
    fn sync_partition_dir(&self) -> Result<(), StorageError> {
        let synced = self.env.disk.sync_dir(&self.dir);
        self.fail_dir_on_io_error(
            synced.map_err(|error| StorageError::io("sync", &self.dir, error)),
        )
    }

    /// Takes the log directory offline on any I/O error, because a partially truncated log must not
    /// be written to.
    fn fail_dir_on_io_error<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.map_err(|error| match error {
            StorageError::Io { .. } => self.env.health.fail(error),
            other => other,
        })
    }

    fn ended_at(&mut self, end: Offset) {
        self.next_offset = end;
        self.log_start = self.log_start.min(end);
        self.flush.truncated(end);
        self.check_offsets();
    }
}
