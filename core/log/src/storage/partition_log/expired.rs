//! Keeps a copy of a compacted log from missing tombstones and markers; see [`Expired`]. Also
//! keeps the [cleaned end](PartitionLog::cleaned_end), which guards the values of its keys.

use ottla_wire::base::{Bug, Offset, Tick};

use super::{PartitionLog, StorageError};
use crate::storage::expired::{FILE, Removals};
use crate::storage::{DirEntry, Expired, LogDir, OpenLog, Truncation};

impl PartitionLog {
    /// The tombstones and markers that this log, or the one that it was copied from, has removed.
    #[must_use]
    pub fn expired(&self) -> Expired {
        self.expired
    }

    /// Durably replaces [`Self::expired`]. Blocks on fsync if the value changes.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn set_expired(&mut self, expired: Expired) -> Result<(), StorageError> {
        self.set_removals(Removals { expired, ..self.removals() })
    }

    /// The records below this offset may have made compaction remove earlier values of their keys.
    /// A log that loses one of them lacks those keys, and has to be copied again.
    ///
    /// The offset is durable before a segment is replaced, and is lowered only after a truncation
    /// is complete. So if it is above the log end offset, a truncation was interrupted.
    #[must_use]
    pub fn cleaned_end(&self) -> Offset {
        self.cleaned_end
    }

    /// Raises [`Self::cleaned_end`] on other evidence, which a truncation or a move would erase.
    /// Both store it first.
    pub fn raise_cleaned_end(&mut self, end: Offset) {
        let end = end.min(self.log.log_end_offset());
        if end > self.cleaned_end {
            (self.cleaned_end, self.are_removals_stored) = (end, false);
        }
    }

    /// Makes [`Self::cleaned_end`] durable, before the log is emptied.
    pub(super) fn store_cleaned_end(&mut self) -> Result<(), StorageError> {
        if Bug::CompactionForgotten.is_planted() {
            self.cleaned_end = Offset::ZERO;
        }
        if !self.are_removals_stored && self.cleaned_end > Offset::ZERO {
            self.log.write_removals(self.removals())?;
            self.are_removals_stored = true;
        }
        Ok(())
    }

    /// Lowers [`Self::cleaned_end`] to the log end offset. Blocks on fsync if it is above that.
    pub(super) fn limit_cleaned_end(&mut self) -> Result<(), StorageError> {
        let cleaned_end = self.cleaned_end.min(self.log.log_end_offset());
        self.set_removals(Removals { cleaned_end, ..self.removals() })
    }

    pub(super) fn removals(&self) -> Removals {
        Removals { expired: self.expired, cleaned_end: self.cleaned_end }
    }

    fn set_removals(&mut self, removals: Removals) -> Result<(), StorageError> {
        if removals != self.removals() {
            self.log.write_removals(removals)?;
            self.adopt_stored(removals);
        }
        Ok(())
    }

    fn adopt_stored(&mut self, Removals { expired, cleaned_end }: Removals) {
        (self.expired, self.cleaned_end, self.are_removals_stored) = (expired, cleaned_end, true);
    }

    /// Whether the next records can be copied, without [`Self::switch_source`], from a log that
    /// lacks `missed`.
    #[must_use]
    pub fn matches_source(&self, missed: Option<Expired>) -> bool {
        missed == self.expired.missed_from(self.log.log_end_offset())
            || Bug::ResumesBelowExpired.is_planted()
    }

    /// Prepares to copy from a log that lacks `missed` from this log's end offset on. Empties this
    /// log if it may need any of that. Returns whether the log still ends at the same offset.
    /// Blocks, unless [`Self::matches_source`].
    ///
    /// Only committed tombstones and markers are removed, so no replica that has all committed
    /// records is ever emptied.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn switch_source(
        &mut self,
        dir: &LogDir,
        now: Tick,
        missed: Option<Expired>,
        cause: Truncation,
    ) -> Result<bool, StorageError> {
        if self.matches_source(missed) {
            return Ok(true);
        }
        let Some(missed) = missed else { return self.end_copy().map(|()| true) };
        let end = self.log.log_end_offset();
        if self.log.size_in_bytes() > 0 {
            // An unfinished copy never counted as a replica, so its records are not kept aside.
            let cause = if end < self.expired.end { cause.reason.into() } else { cause };
            self.truncate_fully_and_start_at(dir, now, self.log.log_start_offset(), cause)?;
        }
        self.set_expired(missed)?;
        Ok(self.log.log_end_offset() == end)
    }

    /// Records that nothing is missing from the log end offset on, because the log now leads or
    /// copies from one that has everything. Blocks only if the log is an unfinished copy.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn end_copy(&mut self) -> Result<(), StorageError> {
        self.limit_cleaned_end()?;
        self.set_expired(self.expired.below(self.log.log_end_offset()))
    }

    /// Creates the file of [`Self::expired`] if it is missing; the next flush syncs it. Call it
    /// before a pass, because the cleaner's checkpoint without the file means unknown removals.
    pub(crate) fn ensure_expired_file(&mut self) -> Result<(), StorageError> {
        if self.are_removals_stored || self.log.read_removals()?.is_some() {
            return Ok(());
        }
        self.changed = true;
        self.log.write_hint(FILE, &self.removals().storable(self.log.config()).file_content())
    }

    /// Takes over what `original`, of which this log is a copy, knows about its gaps.
    pub(crate) fn inherit_compacted_end(&mut self, original: &Self) -> Result<(), StorageError> {
        let cleaned_end = original.cleaned_end;
        self.set_removals(Removals { cleaned_end, ..self.removals() })?;
        self.log.set_dropped_end(original.log.dropped_end())?;
        self.log.raise_compacted_end(original.log.compacted_end())
    }

    /// Loads [`Self::expired`] and [`Self::cleaned_end`].
    pub(super) fn load_expired(
        &mut self,
        open: &OpenLog<'_>,
        files: &[DirEntry],
    ) -> Result<(), StorageError> {
        let is_listed = files.iter().any(|file| file.name == FILE);
        let stored = if is_listed { self.log.read_removals()? } else { None };
        let cleaned = open.state.first_dirty.min(self.log.active_base_offset());
        if let Some(stored) = stored {
            self.adopt_stored(stored);
        } else if cleaned > Offset::ZERO {
            // Kafka and earlier releases compact without a record of what they remove.
            self.expired = Expired::unknown(cleaned, open.now.wall_ms.cast_unsigned());
            // Another digest after each restart would make unfinished copies begin again.
            self.ensure_expired_file()?;
        }
        Ok(())
    }
}
