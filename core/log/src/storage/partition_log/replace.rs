//! What compaction needs from a partition's log: replacing segments, and rolling an idle one.

use ottla_wire::base::{Bug, Offset, Tick};

use super::{PartitionLog, StorageError};
use crate::storage::expired::Removals;
use crate::storage::{
    ReplaceError, ReplaceJob, Replaced, Replacement, SegmentInfo, SegmentTimestamps,
};

impl PartitionLog {
    /// The timestamps of the segment that contains `offset`. The first call reads its time index
    /// and its first batch header.
    ///
    /// # Errors
    /// Fails if the segment cannot be read.
    pub fn segment_timestamps(
        &mut self,
        offset: Offset,
    ) -> Result<SegmentTimestamps, StorageError> {
        self.log.segment_timestamps(offset)
    }

    /// Confirms the largest timestamp of the segment that contains `offset` against its batches,
    /// before a decision relies on its being before `cutoff_ms`.
    ///
    /// # Errors
    /// Fails if the segment has to be scanned first.
    pub fn verify_largest_timestamp(
        &mut self,
        offset: Offset,
        cutoff_ms: i64,
    ) -> Result<(), StorageError> {
        self.log.verify_largest_timestamp(offset, cutoff_ms)
    }

    /// Keeps retention from deleting the records from `offset` on by their age.
    pub fn keep_unfinished_from(&mut self, offset: Option<Offset>) {
        self.log.keep_unfinished_from(offset);
    }

    /// The segments that are past the retention and end at or before `limit`.
    pub(crate) fn expired_segments(
        &mut self,
        now: Tick,
        limit: Offset,
    ) -> Result<Vec<SegmentInfo>, StorageError> {
        self.log.expired_segments(now, limit)
    }

    /// Records that this or another replica may drop records below `end`, although the log is not
    /// a compacted one.
    pub(crate) fn allow_gaps_below(&mut self, end: Offset) -> Result<(), StorageError> {
        self.log.raise_compacted_end(end)
    }

    /// Starts to replace closed segments. Run the job on a thread that may block, and pass its
    /// outcome to [`Self::complete_replace`].
    ///
    /// # Errors
    /// The log has changed since the old segments were read.
    pub fn begin_replace(&mut self, replacement: Replacement) -> Result<ReplaceJob, ReplaceError> {
        // A producer snapshot belongs to the segment with its offset. Nothing else would delete
        // those of merged segments before retention, which a compacted log may never have.
        let newest = self.newest_snapshot();
        let inside = self.snapshots.range(replacement.range()).copied();
        let merged = inside.filter(|it| !replacement.has_base(*it) && *it != newest).collect();
        let expired = self.expired.union(replacement.expired);
        let cleaned_end = match Bug::CompactionRecordedLate.is_planted() {
            true => self.cleaned_end,
            false => self.cleaned_end.max(replacement.cleaned_end),
        };
        let mut job = self.log.begin_replace(replacement, merged)?;
        // It is safe to count a tombstone or a marker early: its records went in an earlier pass.
        let removals = Removals { expired, cleaned_end };
        self.are_removals_stored &= removals == self.removals();
        (self.expired, self.cleaned_end) = (expired, cleaned_end);
        job.removals = (!self.are_removals_stored).then_some(removals.storable(self.log.config()));
        Ok(job)
    }

    /// Completes a replacement.
    ///
    /// # Errors
    /// The job has failed.
    pub fn complete_replace(&mut self, now: Tick, mut done: Replaced) -> Result<(), ReplaceError> {
        let merged = std::mem::take(&mut done.producer_snapshots);
        debug_assert!(
            done.cleaned_end <= self.cleaned_end,
            "compaction has used records beyond the recorded cleaned end"
        );
        let replaced = self.log.replacing().cloned().unwrap_or_default();
        // A replay of compacted batches would not give the state that the original ones have left.
        self.history.forget_below(replaced.end);
        self.log.complete_replace(now, done)?;
        self.are_removals_stored = true;
        self.snapshots.retain(|offset| merged.binary_search(offset).is_err());
        Ok(self.adopt_txn_indexes(&replaced)?)
    }

    /// Does a whole replacement on this thread, without a log directory's checkpoints.
    #[cfg(test)]
    pub(crate) fn replace_segments(
        &mut self,
        now: Tick,
        replacement: Replacement,
    ) -> Result<(), ReplaceError> {
        let done = self.begin_replace(replacement)?.run(None);
        self.complete_replace(now, done)
    }

    /// Rolls the active segment if it [is older](crate::storage::Log::is_active_older) than
    /// `age_ms`, and returns whether it did.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn roll_if_older(&mut self, now: Tick, age_ms: i64) -> Result<bool, StorageError> {
        if !self.log.is_active_older(now, age_ms) {
            return Ok(false);
        }
        self.changed = true;
        self.log.roll(now)?;
        self.take_snapshot().or_else(StorageError::ignore_if_transient)?;
        Ok(true)
    }
}

#[cfg(test)]
#[path = "replace_tests.rs"]
pub(super) mod tests;
