//! The log of a mirrored partition's leader, which has the leader epochs of another cluster.
//!
//! No local epoch ends the source's last one. So a follower or a consumer may know an epoch that
//! this log has not reached, where an ordinary leader always has the newest.

use ottla_metadata::mirror::Fork;
use ottla_wire::base::{LeaderEpoch, Offset, Tick};

use super::{PartitionLog, Replicated, StorageError};
use crate::mirror::MirrorWrite;
use crate::storage::{Checkpoint, LogDir, TruncationReason};

impl PartitionLog {
    /// Takes the place of [`Self::begin_epoch`] while the partition is mirrored.
    pub fn begin_mirroring(&mut self) {
        self.is_mirrored = true;
    }

    /// Makes an adopted log a prefix of its source's. It stays as it is if compaction may have used
    /// its tail, because the earlier values of those keys are gone. Blocks on fsync.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn rewind(&mut self, dir: &LogDir, now: Tick, fork: &Fork) -> Result<(), StorageError> {
        let cause = TruncationReason::Adopted;
        if let Some(start) = fork.restart_at {
            return self.truncate_fully_and_start_at(dir, now, start, cause);
        }
        // The checkpoint does not show a pass in progress, but none reads the active segment.
        let active = self.log.segments().last().filter(|_| self.log.config().compact);
        let cleaned = dir.checkpoint(Checkpoint::Cleaner, self.log.partition());
        let cleaned = cleaned.max(Some(self.cleaned_end));
        if cleaned.max(active.map(|it| it.base_offset)) <= Some(fork.settled_end) {
            self.truncate_in(dir, now, fork.common_end, cause)?;
        }
        Ok(())
    }

    /// The largest epoch not above `requested`, and its end offset.
    pub(super) fn epoch_end(&self, requested: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let end = self.log.log_end_offset();
        self.epochs.end_offset_for(requested, end).or_else(|| {
            let is_ahead = self.is_mirrored && requested.0 >= 0;
            is_ahead.then(|| (self.epochs.latest_epoch().unwrap_or(requested), end))
        })
    }

    /// Whether [`Self::write_mirrored`] starts the log again, which blocks on fsync.
    #[must_use]
    pub fn restarts_for(&self, write: &MirrorWrite) -> bool {
        match write {
            MirrorWrite::Locate => false,
            MirrorWrite::Append { records, .. } => self.begins_inside(records).is_some(),
            MirrorWrite::StartAt(_) => true,
        }
    }

    /// Applies a write of the mirror fetcher. Batches that do not continue the log are ignored,
    /// which the fetcher sees from the log end offset.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn write_mirrored(
        &mut self,
        dir: &LogDir,
        now: Tick,
        write: &MirrorWrite,
    ) -> Result<Replicated, StorageError> {
        let end = self.log.log_end_offset();
        match write {
            MirrorWrite::Append { from, records } if *from == end => {
                if self.ends_inside(records).is_none() {
                    return self.append_as_follower(now, records);
                }
                if let Some(base) = self.begins_inside(records) {
                    let cause = TruncationReason::StartsInsideBatch;
                    self.truncate_fully_and_start_at(dir, now, base, cause)?;
                    let done = self.append_as_follower(now, records)?;
                    self.advance_log_start(end.min(self.log.log_end_offset()))?;
                    return Ok(done);
                }
            }
            MirrorWrite::StartAt(start) if *start > end => {
                if end > Offset::ZERO {
                    tracing::warn!(
                        partition = %self.log.partition(), from_offset = %end, next_offset = %start,
                        "the source has deleted records before they were mirrored"
                    );
                }
                let cause = TruncationReason::BehindSource;
                self.truncate_fully_and_start_at(dir, now, *start, cause)?;
            }
            MirrorWrite::Locate | MirrorWrite::Append { .. } | MirrorWrite::StartAt(_) => {}
        }
        Ok(Replicated::default())
    }
}
