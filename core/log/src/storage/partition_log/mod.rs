//! A partition's log with what it knows of producers and leader epochs: Kafka's `UnifiedLog`.
//!
//! ```text
//! append: validate -> sequence check -> offsets -> stamp -> Log -> (rolled? snapshot) -> apply
//! open:   Log::open, showing each scanned batch -> newest snapshot -> missing batches replayed
//! ```
//!
//! One synchronous owner; whatever takes long comes back as a job of [`Log`].

mod append;
mod follow;
mod gather;
mod open;
mod queries;

use std::collections::BTreeSet;
use std::sync::Arc;

pub use append::{AppendContext, AppendError, AppendInfo, AppendOrigin};
pub use follow::Replicated;
pub use gather::AppendOutcome;
use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::ValidationRules;
pub use queries::{FoundOffset, LogRead, OffsetQuery};

use super::{
    Appended, BatchMeta, EpochStart, FlushJob, Log, LogConfig, Look, LookFound, Recovery, Retired,
    StorageError,
};
use crate::partition::{LeaderEpochCache, LogBounds, ProducerStates, encode_snapshot};

/// The settings a partition's log obeys.
#[derive(Clone, Debug)]
pub struct PartitionLogRules {
    /// What an appended batch must be like.
    pub validation: Arc<ValidationRules>,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
}

/// One partition's log.
#[derive(Debug)]
pub struct PartitionLog {
    log: Log,
    rules: PartitionLogRules,
    producers: ProducerStates,
    epochs: LeaderEpochCache,
    /// Offsets of the producer snapshots on disk.
    snapshots: BTreeSet<Offset>,
    /// The newest of them that is durable, or will be when the sync under way is done.
    synced: Synced,
    /// Whether an orderly stop has anything to write: not if all is as the last one left it.
    changed: bool,
    /// Whether the file of leader epochs could not be written when it should have been.
    owes_epochs: bool,
    /// Whether that file still names epochs from before the log's start. They do no harm, are left
    /// out when it is read, and go when it is written for a better reason: to replace a file takes
    /// as long as the disk is busy.
    has_old_epochs: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Synced {
    reached: Offset,
    under_way: Offset,
}

impl PartitionLog {
    /// The segments.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The producers it knows.
    #[must_use]
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// The leader epochs it has records of.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// Where it begins and ends; the high watermark is the owner's to know.
    #[must_use]
    pub fn bounds(&self, high_watermark: Option<Offset>) -> LogBounds {
        let log_start = self.log.log_start_offset();
        LogBounds {
            log_start,
            log_end: self.log.log_end_offset(),
            high_watermark: high_watermark.unwrap_or(log_start),
        }
    }

    /// Puts other settings in force.
    pub fn set_config(&mut self, config: Arc<LogConfig>, rules: PartitionLogRules) {
        self.log.set_config(config);
        self.producers.set_expiration_ms(rules.producer_expiration_ms);
        self.rules = rules;
    }

    /// Moves the log's start; segments go with the next retention.
    ///
    /// # Errors
    /// When `offset` is behind the log's end, or the directory is offline.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        if offset > self.log.log_start_offset() {
            self.changed = true;
            self.log.advance_log_start(offset)?;
            self.log_start_moved()?;
        }
        Ok(self.log.log_start_offset())
    }

    /// Removes segments that the settings no longer cover. One whose producers are known from no
    /// durable snapshot stays until there is one: after a loss of power, what they send again would
    /// be taken for new. Nobody sends again what is too old.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn apply_retention(&mut self, now: Tick, high: Offset) -> Result<Retired, StorageError> {
        let before = self.log.active_base_offset();
        let settled = if self.awaits_snapshot() { high.min(self.synced.reached) } else { high };
        let retired = self.log.retain(now, high, settled)?;
        if self.log.active_base_offset() != before {
            self.take_snapshot()?;
        }
        if retired.segments > 0 {
            self.changed = true;
            self.log_start_moved()?;
        }
        Ok(retired)
    }

    /// Forgets producers silent for too long.
    pub fn expire_producers(&mut self, now: Tick) -> usize {
        self.producers.remove_expired(now.wall_ms)
    }

    /// Files to sync so that everything up to the log's end is on disk, if anything is not.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn take_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let job = self.log.take_flush_job(now, self.log.log_end_offset());
        self.note_sync(job)
    }

    fn note_sync(
        &mut self,
        job: Result<Option<FlushJob>, StorageError>,
    ) -> Result<Option<FlushJob>, StorageError> {
        if let Ok(Some(_)) = &job {
            self.synced.under_way = self.newest_snapshot();
        }
        job
    }

    fn newest_snapshot(&self) -> Offset {
        self.snapshots.last().copied().unwrap_or(Offset::ZERO)
    }

    /// Whether a sync is needed before old segments may go.
    #[must_use]
    pub fn awaits_snapshot(&self) -> bool {
        self.newest_snapshot() > self.synced.reached
            && self.log.first_base_offset() < self.log.active_base_offset()
    }

    /// Files to sync so that all closed segments are on disk.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn take_closed_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let job = self.log.take_flush_job(now, self.log.active_base_offset());
        self.note_sync(job)
    }

    /// A flush job is done.
    pub fn flushed(&mut self, upto: Offset) {
        self.log.flushed(upto);
        if !self.log.is_flushing() {
            self.synced.reached = self.synced.under_way;
        }
    }

    /// As [`Log::look_into`].
    ///
    /// # Errors
    /// When no new segment can be made.
    pub fn look_into(&mut self, now: Tick, error: &StorageError) -> Result<Look, StorageError> {
        let before = self.log.active_base_offset();
        let look = self.log.look_into(now, error)?;
        if self.log.active_base_offset() != before {
            self.take_snapshot()?;
        }
        Ok(look)
    }

    /// As [`Log::looked`].
    ///
    /// # Errors
    /// When the segment could not be read.
    pub fn looked(&mut self, now: Tick, found: LookFound) -> Result<(), StorageError> {
        self.log.looked(now, found)
    }

    /// Room on the disk to take ahead of the next appends, if it is time.
    pub fn take_reserve_job(&mut self) -> Option<super::ReserveJob> {
        self.log.take_reserve_job()
    }

    /// As [`Log::take_write_back_job`].
    pub fn take_write_back_job(&mut self, most: u32) -> super::WriteBackJob {
        self.log.take_write_back_job(most)
    }

    /// As [`Log::written_back`].
    pub fn written_back(&mut self, upto: u64) {
        self.log.written_back(upto);
    }

    /// Whether an orderly stop has anything to write.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.changed
    }

    /// As [`Log::release_handles`].
    pub fn release_handles(&mut self) {
        self.log.release_handles();
    }

    /// As [`Log::release_synced_handles`].
    pub fn release_synced_handles(&mut self) {
        self.log.release_synced_handles();
    }

    /// As [`Log::rest_indexes`].
    pub fn rest_indexes(&mut self) {
        self.log.rest_indexes();
    }

    /// Whether removed files wait to be deleted.
    #[must_use]
    pub fn has_deletions(&self) -> bool {
        self.log.next_deletion_ms().is_some()
    }

    /// Files removed long enough ago to be deleted.
    pub fn take_deletions(&mut self, now: Tick) -> Option<super::DeleteJob> {
        self.log.take_deletions(now)
    }

    /// Cuts off everything from `offset` on.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn truncate_to(&mut self, now: Tick, offset: Offset) -> Result<bool, StorageError> {
        if !self.log.truncate_to(now, offset)? {
            return Ok(false);
        }
        self.was_cut(now)?;
        Ok(true)
    }

    /// The log's end was cut off: what else is kept of it follows.
    fn was_cut(&mut self, now: Tick) -> Result<(), StorageError> {
        self.changed = true;
        let end = self.log.log_end_offset();
        while let Some(last) = self.snapshots.last().copied().filter(|last| *last > end) {
            self.log.delete_snapshot(last)?;
            self.snapshots.remove(&last);
        }
        if self.epochs.truncate_from_end(end) {
            self.write_epochs()?;
        }
        self.rebuild_producers(now)
    }

    /// Closes in order: producer snapshot, indexes; returns the sync that must come before the
    /// directory is marked clean.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn close(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        if !self.changed {
            return Ok(None);
        }
        if self.owes_epochs || self.has_old_epochs {
            self.write_epochs()?;
        }
        self.take_snapshot()?;
        self.log.close(now)
    }

    /// Gives the segments up, for deletion.
    #[must_use]
    pub fn into_log(self) -> Log {
        self.log
    }

    /// Writes the producers' state at the log's end, once.
    fn take_snapshot(&mut self) -> Result<(), StorageError> {
        self.snapshot_at(self.log.log_end_offset())
    }

    /// Kafka writes a snapshot for every segment but the first, even if it knows no producer.
    fn snapshot_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        if offset > self.newest_snapshot() {
            self.log.write_snapshot(offset, &encode_snapshot(&self.producers))?;
            self.log.snapshot_unsynced(offset);
            self.snapshots.insert(offset);
        }
        Ok(())
    }

    /// Snapshots and epochs before the new start go.
    fn log_start_moved(&mut self) -> Result<(), StorageError> {
        let first = self.log.first_base_offset();
        while let Some(oldest) = self.snapshots.first().copied().filter(|old| *old < first) {
            self.log.delete_snapshot(oldest)?;
            self.snapshots.remove(&oldest);
        }
        self.has_old_epochs |= self.epochs.truncate_from_start(self.log.log_start_offset());
        Ok(())
    }

    /// What records that were written bring with them. They are in the log: only the end of the
    /// disk makes an append fail now.
    fn appended(
        &mut self,
        written: Appended,
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<(), StorageError> {
        let snapshot = written.rolled.map_or(Ok(()), |base| self.snapshot_at(base));
        // an older snapshot and more of the log give the same state
        snapshot.or_else(StorageError::unless_it_passes)?;
        if self.epochs.assign(epoch, start) || self.owes_epochs {
            self.write_epochs().or_else(StorageError::unless_it_passes)?;
        }
        Ok(())
    }

    fn write_epochs(&mut self) -> Result<(), StorageError> {
        self.owes_epochs = true;
        let entries: Vec<EpochStart> = self
            .epochs
            .entries()
            .iter()
            .map(|entry| EpochStart { epoch: entry.epoch, start_offset: entry.start_offset })
            .collect();
        self.log.write_leader_epochs(&entries)?;
        (self.owes_epochs, self.has_old_epochs) = (false, false);
        Ok(())
    }
}

#[cfg(test)]
mod tests;
