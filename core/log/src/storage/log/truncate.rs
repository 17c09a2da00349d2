//! Cutting off a log's end, as a follower does when its leader has another history.

use std::sync::Arc;

use ottla_wire::base::{Offset, Tick};

use super::Log;
use crate::storage::StorageError;

impl Log {
    /// Cuts off the batch that holds `offset` and all that follow; returns whether there were any.
    ///
    /// The log's end is then `offset`, or the start of the batch that held it. The recovery point
    /// on disk must not lie behind it: [`LogDir::truncate`](crate::storage::LogDir::truncate) sees
    /// to that.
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
        self.history = Arc::default();
        let removes = self.active.base_offset() > offset;
        // from the back, so that what is left is a prefix of the log at every moment
        while self.active.base_offset() > offset {
            let Some(previous) = self.closed.pop_back() else { break };
            self.open_files.retain(|base| *base != previous.base_offset());
            let mut last = std::mem::replace(&mut self.active, previous);
            let retired = self.retire(now, &mut last);
            self.whole(retired)?;
        }
        let (place, _, active) = self.parts();
        active.reserved().reopen();
        let cut = active.truncate_to(place, offset);
        let end = self.whole(cut)?.unwrap_or(offset).min(offset);
        self.ended_at(end);
        self.sync_cut()?;
        if removes {
            self.sync_names()?;
        }
        tracing::info!(partition = %self.partition, log_end_offset = %end, "truncated the log");
        Ok(true)
    }

    /// The base offset of the batch that holds `offset`; `offset` itself if none does.
    pub(crate) fn batch_start(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        let at = self.closed.partition_point(|segment| segment.base_offset() <= offset);
        let (place, closed, active) = self.parts();
        let segment = if active.base_offset() <= offset {
            active
        } else {
            match at.checked_sub(1).and_then(|at| closed.get_mut(at)) {
                Some(segment) => segment,
                None => return Ok(offset),
            }
        };
        let found = segment.find(place, offset)?;
        Ok(found.map_or(offset, |found| found.base_offset.min(offset)))
    }

    /// Removes everything and goes on at `offset`; see
    /// [`LogDir::truncate_fully`](crate::storage::LogDir::truncate_fully).
    pub fn truncate_fully(&mut self, now: Tick, offset: Offset) -> Result<(), StorageError> {
        self.env.health.check()?;
        self.history = Arc::default();
        let fresh = self.fresh_segment(now, offset)?;
        let mut last = std::mem::replace(&mut self.active, fresh);
        let mut retired = self.retire(now, &mut last);
        while let Some(mut segment) = self.closed.pop_back() {
            retired = retired.and_then(|()| self.retire(now, &mut segment));
        }
        self.whole(retired)?;
        self.open_files.clear();
        self.flush.rolled();
        self.ended_at(offset);
        self.log_start = offset;
        self.sync_names()
    }

    /// Makes the cut durable. Were it lost after the next segment was started, old records would
    /// stand before the new ones of the same offsets.
    fn sync_cut(&mut self) -> Result<(), StorageError> {
        let mut files = Vec::new();
        let (place, _, active) = self.parts();
        let prepared = active.prepare_sync(place);
        active.take_unsynced(place, false, &mut files);
        self.whole(prepared)?;
        let synced = files.iter().try_for_each(|file| file.sync(&*self.env.disk));
        self.whole(synced.map_err(|error| StorageError::io("sync", &self.dir, error)))
    }

    /// Makes removed names durable: a removed segment that came back after a loss of power would
    /// continue, with old records, the new ones that were written in its place. Truncation is rare.
    fn sync_names(&self) -> Result<(), StorageError> {
        let synced = self.env.disk.sync_dir(&self.dir);
        self.whole(synced.map_err(|error| StorageError::io("sync", &self.dir, error)))
    }

    /// Takes the log directory offline if `result` is an error of whatever kind: a log that was cut
    /// by half must not be written to.
    fn whole<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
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
