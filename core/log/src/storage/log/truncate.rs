//! Log truncation, as done by a follower whose log diverges from the leader's.
//!
//! `truncate_to` and `truncate_fully` both save removed records that may be committed (see
//! [`quarantine`](super::quarantine)) and log the truncation, so their callers need to do neither.

use ottla_wire::base::{Offset, Tick};

use super::Log;
use super::quarantine::{KeptFile, KeptTail};
use super::truncation::{Truncated, Truncation};
use crate::storage::segment::Segment;
use crate::storage::{StorageError, names};

impl Log {
    /// Truncates the batch that contains `offset` and all later ones. Returns whether there were
    /// any.
    ///
    /// The log end offset becomes `offset`, or the base offset of the batch that contained it. The
    /// recovery point on disk must not exceed that;
    /// `LogDir::truncate` ensures this.
    pub fn truncate_to(
        &mut self,
        now: Tick,
        offset: Offset,
        cause: impl Into<Truncation>,
    ) -> Result<bool, StorageError> {
        self.env.health.check()?;
        if offset >= self.next_offset {
            return Ok(false);
        }
        if offset < self.first_base_offset() {
            self.truncate_fully(now, offset, cause)?;
            return Ok(true);
        }
        self.begin_truncation()?;
        self.verify_around(self.segment_for(offset), offset)?;
        self.clear_abort_journal()?;
        let (cause, old_end) = (cause.into(), self.next_offset);
        let mut kept = self.keep_if_committed(offset, cause)?;
        self.record_end(Offset::ZERO);
        let removes = self.active.base_offset() > offset;
        if removes {
            self.unlist_segments(self.segment_base(offset)..)?;
        }
        // Delete from the end, so that the remaining segments are always a prefix of the log.
        while self.active.base_offset() > offset {
            let Some(previous) = self.closed.pop_back() else { break };
            self.open_files.retain(|base| *base != previous.base_offset());
            let mut last = std::mem::replace(&mut self.active, previous);
            let removed = self.remove_segment(now, &mut last, &mut kept);
            self.fail_dir_on_io_error(removed)?;
        }
        let truncated = self.truncate_active(offset);
        let end = self.fail_dir_on_io_error(truncated)?;
        // Compaction may have left this segment empty, and then nothing has loaded its indexes.
        self.active.load_indexes_if_empty();
        self.ended_at(end);
        self.sync_truncation()?;
        if removes {
            self.sync_partition_dir()?;
        }
        self.log_truncation(cause, old_end, kept);
        Ok(true)
    }

    /// Verifies the batches of the segment at index `at` that decide where a truncation at `offset`
    /// cuts. With a corrupt header it would remove earlier records, or keep later ones.
    fn verify_around(&mut self, at: usize, offset: Offset) -> Result<(), StorageError> {
        let end = self.end_of(at);
        self.with_scanned_segment(at, |location, it| it.verify_around(location, offset, end))
    }

    /// Like [`Self::truncated_end`], but verifies the batches that it passes. Blocks.
    pub(crate) fn verified_truncated_end(
        &mut self,
        offset: Offset,
    ) -> Result<Offset, StorageError> {
        let at = self.segment_for(offset);
        self.verify_around(at, offset)?;
        let end = self.truncated_end(offset)?;
        let with_last_batch = self.segment_for(end.plus(-1));
        if with_last_batch == at {
            return Ok(end);
        }
        self.verify_around(with_last_batch, offset)?;
        self.truncated_end(offset)
    }

    /// Truncates the active segment at `offset`, and returns its new end offset.
    fn truncate_active(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        let is_replicated = self.config.replicated;
        let at = self.closed.len();
        let first_removed =
            self.with_scanned_segment(at, |location, it| it.find(location, offset))?;
        let end = first_removed.map_or(offset, |batch| batch.base_offset.min(offset));
        let was_corrupt = !self.active.corruptions().is_empty();
        self.with_scanned_segment(at, |location, active| active.truncate_to(location, offset))?;
        let (location, _, active) = self.parts();
        active.end_corruption_at(location, end, is_replicated)?;
        if was_corrupt && active.corruptions().is_empty() {
            self.unmark_damaged(self.active.base_offset())?;
        }
        Ok(end)
    }

    /// Raises the generation, which makes all work in flight stale.
    pub(crate) fn begin_truncation(&self) -> Result<(), StorageError> {
        self.check_not_replacing(None)?;
        self.generation.stamp().raise();
        Ok(())
    }

    /// Where the log ends after a truncation at `offset`: behind the last batch that lies wholly
    /// below it. An end inside an offset gap would not be recorded in any file, so the next start
    /// would take the gap for lost records.
    pub(crate) fn truncated_end(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        if offset <= self.first_base_offset() {
            return Ok(offset);
        }
        let at = self.segment_for(offset);
        let found = self.with_segment(at, |location, segment| segment.find(location, offset))?;
        let start = found.map_or(offset, |found| found.base_offset.min(offset));
        for at in (0..=at).rev() {
            let end = self.with_segment(at, |location, segment| {
                // A log that ended among missing offsets would never fetch the first of them.
                let damage = segment.corruption_at(start.plus(-1));
                if let Some(damage) = damage.filter(|it| it.position == segment.size()) {
                    return Ok(Some(damage.from));
                }
                // Corrupt records are not a gap.
                let is_whole = segment.corruptions().is_empty();
                if is_whole { segment.end_before(location, start) } else { Ok(Some(start)) }
            });
            match end {
                Ok(None) => {}
                Ok(Some(end)) => return Ok(end),
                Err(StorageError::Corrupt { .. }) => return Ok(start),
                Err(error) => return Err(error),
            }
        }
        Ok(self.first_base_offset())
    }

    /// Removes all records and restarts the log at `offset`; see
    /// `LogDir::truncate_fully`. Records below `offset`
    /// are never saved in `.log.aside` files, because the log being replicated has deleted them.
    pub fn truncate_fully(
        &mut self,
        now: Tick,
        offset: Offset,
        cause: impl Into<Truncation>,
    ) -> Result<(), StorageError> {
        self.env.health.check()?;
        self.begin_truncation()?;
        self.clear_abort_journal()?;
        let (cause, old_end) = (cause.into(), self.next_offset);
        let mut kept = self.keep_if_committed(offset, cause)?;
        self.record_end(Offset::ZERO);
        let reuses_name = self.base_offsets().any(|base| base == offset);
        self.unlist_segments(..)?;
        let fresh = self.fresh_segment(now, offset)?;
        let mut last = std::mem::replace(&mut self.active, fresh);
        let mut removed = self.remove_segment(now, &mut last, &mut kept);
        while let Some(mut segment) = self.closed.pop_back() {
            removed = removed.and_then(|()| self.remove_segment(now, &mut segment, &mut kept));
        }
        self.fail_dir_on_io_error(removed)?;
        if reuses_name {
            // The new segment has the same base offset as an old one, so it opened the old
            // segment's file, which has just been renamed. Reopen it to create a file of its own.
            let (location, _, active) = self.parts();
            active.close();
            let created = active.file(location);
            self.fail_dir_on_io_error(created)?;
        }
        self.open_files.clear();
        self.flush.rolled();
        self.log_start = offset;
        self.generation.retain_from(offset);
        self.ended_at(offset);
        self.sync_partition_dir()?;
        self.log_truncation(cause, old_end, kept);
        Ok(())
    }

    /// Prepares to save the records from `offset` on in `.log.aside` files, if any of them may be
    /// committed. Records below the log start offset were deleted on purpose and do not count.
    fn keep_if_committed(
        &mut self,
        offset: Offset,
        cause: Truncation,
    ) -> Result<KeptTail, StorageError> {
        let from = cause.first_at_risk(offset).max(self.log_start);
        if from >= self.next_offset || !cause.keeps(from) {
            return Ok(KeptTail::default());
        }
        let kept = self.keep_tail(from);
        self.poison(kept)
    }

    /// Removes a segment from the log. If `kept` lists it, its file is renamed to `.log.aside` to
    /// save its records; otherwise it is deleted.
    fn remove_segment(
        &mut self,
        now: Tick,
        segment: &mut Segment,
        kept: &mut KeptTail,
    ) -> Result<(), StorageError> {
        let first_offset = segment.base_offset();
        if kept.segments.binary_search(&first_offset).is_err() {
            return self.retire(now, segment);
        }
        self.open_files.retain(|base| *base != first_offset);
        let (location, _, _) = self.parts();
        kept.files
            .push(KeptFile { first_offset, path: segment.quarantine(location, names::ASIDE)? });
        Ok(())
    }

    fn log_truncation(&self, cause: Truncation, old_end: Offset, kept: KeptTail) {
        let (partition, new_end) = (&self.partition, self.next_offset);
        Truncated { partition, cause, old_end, new_end, kept: kept.files }.log();
    }

    /// Makes the truncation of the active segment durable. If a power loss undid it after the next
    /// roll, the old records would reappear in front of new ones with the same offsets.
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

    /// Syncs the partition directory to make the segment deletions durable. A deleted segment that
    /// reappeared after a power loss would put old records behind the new ones. Truncation is rare,
    /// so blocking on the sync is acceptable.
    fn sync_partition_dir(&self) -> Result<(), StorageError> {
        let synced = self.env.disk.sync_dir(&self.dir);
        self.fail_dir_on_io_error(
            synced.map_err(|error| StorageError::io("sync", &self.dir, error)),
        )
    }

    /// Takes the log directory offline on any I/O error, because a partially truncated log must not
    /// be written to.
    pub(crate) fn fail_dir_on_io_error<T>(
        &self,
        result: Result<T, StorageError>,
    ) -> Result<T, StorageError> {
        result.map_err(|error| match error {
            StorageError::Io { .. } => self.env.health.fail(error),
            other => other,
        })
    }

    fn ended_at(&mut self, end: Offset) {
        self.next_offset = end;
        self.record_end(end);
        self.forget_abandoned_above(end);
        self.lost_from = None;
        self.log_start = self.log_start.min(end);
        self.flush.truncated(end);
        self.check_offsets();
        self.validate();
    }
}
