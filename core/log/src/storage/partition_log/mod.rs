//! A partition's log with its producer state and leader epoch cache: Kafka's `UnifiedLog`.
//!
//! ```text
//! append: validate -> producer check -> assign offsets -> Log -> (rolled? snapshot) -> apply
//! open:   Log::open, visiting each scanned batch -> newest snapshot -> replay missing batches
//! ```
//!
//! A `PartitionLog` has one owner, which calls it synchronously. Slow work, such as a flush, is
//! returned as one of the job types of [`Log`], to run on another thread.

mod append;
mod checkpoint;
mod damaged_retries;
mod epochs;
mod expired;
mod follow;
mod gather;
mod in_doubt;
mod lost_markers;
mod merge;
mod mirror;
mod open;
mod queries;
mod repair;
mod replace;
mod replay;
mod retries;
mod tiered;
mod transactions;
mod validate;

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::sync::Arc;

pub use append::{AppendContext, AppendError, AppendInfo, AppendOrigin, OffsetMismatch};
pub use follow::Replicated;
pub use gather::AppendOutcome;
pub use in_doubt::TransactionInDoubt;
use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{BatchIter, Marker, ValidationRules};
pub use queries::{FoundOffset, LogRead, OffsetQuery};
pub use tiered::LocalTier;

use super::{
    Appended, BatchMeta, EpochStart, Expired, FlushJob, Flushed, JournalJob, Log, LogConfig,
    PendingBatches, Recovery, Retired, ScanDecision, ScanResult, StorageError, TruncationReason,
};
use crate::partition::{
    LeaderEpochCache, LogBounds, ProducerHistory, ProducerStates, UnstableOffsets, encode_snapshot,
};

/// The settings that apply to a partition's log.
#[derive(Clone, Debug)]
pub struct PartitionLogRules {
    /// The validation rules for appended batches.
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
    /// Undoes the changes to `producers` that may be above the high watermark.
    history: ProducerHistory,
    /// The completed transactions whose markers may be above the high watermark. Its oldest open
    /// transaction is only updated by markers; `producers` has the current one.
    unstable: UnstableOffsets,
    /// The offset at which the last replay of the producer state started.
    replayed_from: Offset,
    /// The ranges that were damaged at that replay, whose batches the state may lack.
    skipped: Vec<damaged_retries::SkippedRange>,
    /// See [`Self::late_writes_start`].
    late_writes_start: Offset,
    /// No abort marker is above this offset, so reads that start above it need no index.
    last_abort: Option<Offset>,
    /// The tombstones and markers that this log, or the one that it was copied from, has removed.
    expired: Expired,
    /// See [`Self::cleaned_end`].
    cleaned_end: Offset,
    /// Whether `expired` and `cleaned_end` are known to be on disk.
    are_removals_stored: bool,
    epochs: LeaderEpochCache,
    unchecked_epochs: epochs::UncheckedEpochs,
    /// Offsets of the producer snapshots on disk.
    snapshots: BTreeSet<Offset>,
    /// The offsets of the newest producer snapshot that is durable, and of the newest one that the
    /// in-flight flush covers.
    synced: Synced,
    backlog: Option<checkpoint::Backlog>,
    /// Whether the log has changed since the last clean shutdown, so that closing it has work to
    /// do.
    changed: bool,
    /// Whether the leader epoch checkpoint is out of date and must still be written.
    epochs_dirty: bool,
    /// Whether the leader epoch checkpoint still lists epochs before the log start offset. They are
    /// harmless and ignored on read. So they are only dropped when the file has to be rewritten
    /// anyway, because replacing a file can block for as long as the disk is busy.
    has_old_epochs: bool,
    pending: Option<Arc<PendingBatches>>,
    /// Whether this broker last led the partition as a mirror's copy.
    is_mirrored: bool,
}

/// Whether appending `records` blocks on an fsync of the abort journal.
#[must_use]
pub fn has_abort_marker(records: &[u8]) -> bool {
    abort_markers(records).next().is_some()
}

fn abort_markers(records: &[u8]) -> impl Iterator<Item = &[u8]> {
    let batches = BatchIter::new(records).map_while(Result::ok);
    batches.filter(|it| Marker::parse(it).is_some_and(|it| !it.commit)).map(|it| it.bytes)
}

#[derive(Clone, Copy, Debug, Default)]
struct Synced {
    reached: Offset,
    in_flight: Offset,
}

impl PartitionLog {
    /// The underlying segment log.
    #[must_use]
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// Checks the log against the end that it had before a crash, and records its end in `dir` from
    /// now on.
    pub fn track_end_in(&mut self, dir: &super::LogDir) {
        dir.track_end(&mut self.log);
    }

    /// The producer state.
    #[must_use]
    pub fn producers(&self) -> &ProducerStates {
        &self.producers
    }

    /// The leader epoch cache.
    #[must_use]
    pub fn epochs(&self) -> &LeaderEpochCache {
        &self.epochs
    }

    /// The log's offset bounds. The owner tracks the high watermark and passes it in.
    #[must_use]
    pub fn bounds(&self, high_watermark: Option<Offset>) -> LogBounds {
        let log_start = self.log.log_start_offset();
        LogBounds {
            log_start,
            log_end: self.log.log_end_offset(),
            high_watermark: high_watermark.unwrap_or(log_start),
        }
    }

    /// Replaces the effective settings.
    pub fn set_config(&mut self, config: Arc<LogConfig>, rules: PartitionLogRules) {
        self.log.set_config(config);
        self.producers.set_expiration_ms(rules.producer_expiration_ms);
        self.rules = rules;
    }

    /// Advances the log start offset. The next retention pass deletes the segments.
    ///
    /// # Errors
    /// Fails if `offset` is beyond the log end offset, or if the directory is offline.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<Offset, StorageError> {
        if offset > self.log.log_start_offset() {
            self.changed = true;
            self.log.advance_log_start(offset)?;
            self.log_start_moved()?;
        }
        Ok(self.log.log_start_offset())
    }

    /// Deletes the segments outside the retention settings. A segment is kept until a durable
    /// producer snapshot covers it; otherwise a power loss could erase its producers' state, and
    /// their retries would not be deduplicated. Deletion by age does not wait for a snapshot, since
    /// no producer retries records that old.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn apply_retention(&mut self, now: Tick, high: Offset) -> Result<Retired, StorageError> {
        let high = match self.log.config().tiered {
            Some(range) => self.prepare_local_retention(now, range, high)?,
            None => high,
        };
        let unrolled = self.log.active_base_offset();
        // On a full disk, retention deletes the active segment without waiting for a snapshot.
        if !self.log.health().is_rejecting() {
            self.log.roll_if_emptied(now)?;
        }
        let before = self.log.active_base_offset();
        if before != unrolled {
            self.changed = true;
            self.take_snapshot()?;
        }
        let settled = if self.awaits_snapshot() { high.min(self.synced.reached) } else { high };
        let first = self.log.first_base_offset();
        // Segments may have been deleted before an error.
        let retired = self.log.retain(now, high, settled);
        if self.log.active_base_offset() != before {
            self.take_snapshot()?;
        }
        if self.log.first_base_offset() != first {
            self.changed = true;
            self.log_start_moved()?;
        }
        retired
    }

    /// Expires producers that have been idle for too long.
    pub fn expire_producers(&mut self, now: Tick) -> usize {
        self.find_late_writes(now);
        self.producers.remove_expired(now.wall_ms)
    }

    fn find_late_writes(&mut self, now: Tick) {
        let first = self.producers.first_late_write(now.wall_ms);
        // The retained batches of a late writer may be older than those of an expired producer.
        let old_end = self.producers.expired_end(now.wall_ms).max(self.late_writes_start);
        let end = self.log.log_end_offset();
        self.late_writes_start = first.unwrap_or(end).max(old_end).min(end);
    }

    /// The offset from which batches may have been written recently despite old timestamps. Below
    /// it, a copy of this log can tell from the timestamps alone which producers have expired.
    #[must_use]
    pub fn late_writes_start(&self) -> Offset {
        self.late_writes_start
    }

    /// Returns the job that makes everything up to the log end offset durable, if needed.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn take_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let job = self.log.take_flush_job(now, self.log.log_end_offset());
        self.note_sync(job)
    }

    /// See `Log::take_records_flush_job`.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn take_records_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let job = self.log.take_records_flush_job(now);
        self.note_sync(job)
    }

    /// See `Log::take_journal_job`.
    pub fn take_journal_job(&mut self, now: Tick) -> Option<JournalJob> {
        self.log.take_journal_job(now)
    }

    fn note_sync(
        &mut self,
        job: Result<Option<FlushJob>, StorageError>,
    ) -> Result<Option<FlushJob>, StorageError> {
        if let Ok(Some(_)) = &job {
            self.synced.in_flight = self.newest_snapshot();
        }
        job
    }

    fn newest_snapshot(&self) -> Offset {
        self.snapshots.last().copied().unwrap_or(Offset::ZERO)
    }

    /// Whether a producer snapshot must be flushed before old segments may be deleted.
    #[must_use]
    pub fn awaits_snapshot(&self) -> bool {
        self.newest_snapshot() > self.synced.reached
            && self.log.first_base_offset() < self.log.active_base_offset()
    }

    /// Returns the job that makes all closed segments durable.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn take_closed_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let job = self.log.take_flush_job(now, self.log.active_base_offset());
        self.note_sync(job)
    }

    /// Completes a flush job.
    pub fn flushed(&mut self, done: Flushed) {
        self.log.flushed(done);
        if !self.log.is_flushing() {
            self.synced.reached = self.synced.in_flight;
        }
    }

    /// See `Log::request_scan`.
    ///
    /// # Errors
    /// Fails if a new segment cannot be created.
    pub fn request_scan(
        &mut self,
        now: Tick,
        error: &StorageError,
    ) -> Result<ScanDecision, StorageError> {
        let before = self.log.active_base_offset();
        let decision = self.log.request_scan(now, error)?;
        if self.log.active_base_offset() != before {
            self.take_snapshot()?;
        }
        Ok(decision)
    }

    /// See `Log::complete_scan`.
    ///
    /// # Errors
    /// Fails if the scan could not read the segment.
    pub fn complete_scan(&mut self, now: Tick, found: ScanResult) -> Result<(), StorageError> {
        self.log.complete_scan(now, found)
    }

    /// See `Log::take_write_back_job`.
    pub fn take_write_back_job(&mut self, max_bytes: u32) -> super::WriteBackJob {
        self.log.take_write_back_job(max_bytes)
    }

    /// See `Log::written_back`.
    pub fn written_back(&mut self, upto: u64) {
        self.log.written_back(upto);
    }

    /// Whether a clean shutdown has anything to write.
    #[must_use]
    pub fn is_changed(&self) -> bool {
        self.changed
    }

    /// See `Log::release_handles`.
    pub fn release_handles(&mut self) {
        self.log.release_handles();
    }

    /// See `Log::release_synced_handles`.
    pub fn release_synced_handles(&mut self) {
        self.log.release_synced_handles();
    }

    /// See `Log::evict_idle_indexes`.
    pub fn evict_idle_indexes(&mut self) {
        self.log.evict_idle_indexes();
    }

    /// Whether renamed files await deletion.
    #[must_use]
    pub fn has_deletions(&self) -> bool {
        self.log.next_deletion_ms().is_some()
    }

    /// Returns a job that deletes the files whose deletion delay has elapsed.
    pub fn take_deletions(&mut self, now: Tick) -> Option<super::DeleteJob> {
        self.log.take_deletions(now)
    }

    /// Truncates everything from `offset` on.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub(crate) fn truncate_to(&mut self, now: Tick, offset: Offset) -> Result<bool, StorageError> {
        if !self.log.truncate_to(now, offset, TruncationReason::Diverged)? {
            return Ok(false);
        }
        self.on_truncated(now)?;
        Ok(true)
    }

    /// Brings snapshots, leader epochs and producer state in line with a truncated log.
    ///
    /// Nothing repeats this, so it completes or takes the directory offline. With its old producer
    /// state, the log would acknowledge the retry of a truncated batch without writing it.
    fn on_truncated(&mut self, now: Tick) -> Result<(), StorageError> {
        self.changed = true;
        let end = self.log.log_end_offset();
        self.late_writes_start = self.late_writes_start.min(end);
        self.log.limit_dropped_end()?;
        self.log.forget_suspicions(&(Offset::ZERO..Offset(i64::MAX)));
        while let Some(last) = self.snapshots.last().copied().filter(|last| *last > end) {
            self.log.fail_dir_on_io_error(self.log.delete_snapshot(last))?;
            self.snapshots.remove(&last);
            self.log.snapshot_deletion_unsynced();
            self.on_checkpoint_lost(now);
        }
        let (Synced { reached, in_flight }, newest) = (self.synced, self.newest_snapshot());
        self.synced = Synced { reached: reached.min(newest), in_flight: in_flight.min(newest) };
        self.truncate_unchecked_epochs(end);
        if self.epochs.truncate_from_end(end) {
            // On a full disk, the next append writes the checkpoint.
            self.write_epochs().or_else(StorageError::ignore_if_transient)?;
        }
        let reloaded = self.reload_producers(now);
        self.log.fail_dir_on_io_error(reloaded)
    }

    /// Closes the log cleanly, writing the producer snapshot and the indexes. Returns the flush
    /// that must complete before the directory is marked clean.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn close(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        if !self.changed {
            return Ok(None);
        }
        if self.epochs_dirty || self.has_old_epochs {
            self.write_epochs()?;
        }
        self.take_snapshot()?;
        self.log.close(now)
    }

    /// Returns the underlying log, for deletion.
    #[must_use]
    pub fn into_log(self) -> Log {
        self.log
    }

    /// Writes a producer snapshot at the log end offset, unless one exists.
    fn take_snapshot(&mut self) -> Result<(), StorageError> {
        self.snapshot_at(self.log.log_end_offset())
    }

    /// Writes a producer snapshot at `offset`, unless one exists at or after it. As in Kafka, every
    /// segment but the first gets a snapshot, even if there are no producers.
    fn snapshot_at(&mut self, offset: Offset) -> Result<(), StorageError> {
        if offset > self.newest_snapshot() {
            if self.producers.has_markers() && offset > self.log.first_base_offset() {
                self.log.create_txn_index(offset.plus(-1))?;
            }
            self.log.save_txn_checksums()?;
            self.log.write_snapshot(offset, &encode_snapshot(&self.producers))?;
            self.log.snapshot_unsynced(offset);
            self.snapshots.insert(offset);
            self.history.mark_next();
            self.backlog = None;
        }
        Ok(())
    }

    /// Drops the snapshots and epochs before the new log start offset.
    fn log_start_moved(&mut self) -> Result<(), StorageError> {
        let first = self.log.first_base_offset();
        while let Some(oldest) = self.snapshots.first().copied().filter(|old| *old < first) {
            self.log.delete_snapshot(oldest)?;
            self.snapshots.remove(&oldest);
        }
        self.has_old_epochs |= self.epochs.truncate_from_start(tiered::epochs_start(&self.log));
        Ok(())
    }

    /// Appends batches of `epoch`, which begins at `start` if it is new. The leader epoch
    /// checkpoint is written first, so that recovery can tell a new epoch from a corrupt one.
    fn write_batches(
        &mut self,
        now: Tick,
        parts: &[IoSlice<'_>],
        metas: &[BatchMeta],
        epoch: LeaderEpoch,
        start: Offset,
    ) -> Result<Appended, StorageError> {
        self.changed = true;
        let before = (self.epochs.latest_epoch() != Some(epoch)).then(|| self.epochs.clone());
        let mut ready = Ok(());
        if self.epochs.assign(epoch, start) || self.epochs_dirty {
            // Unlike an outdated checkpoint, a missing one is rebuilt from the batches.
            ready = self.write_epochs().or_else(|error| {
                error.ignore_if_transient()?;
                self.log.delete_leader_epochs()
            });
        }
        let written = ready.and_then(|()| self.log.append_parts(now, parts, metas));
        if let Some(before) = before.filter(|_| written.is_err()) {
            (self.epochs, self.epochs_dirty) = (before, true);
        }
        let written = written?;
        let snapshot = written.rolled.map_or(Ok(()), |base| self.snapshot_at(base));
        // A transient failure to write the producer snapshot is ignored: an older snapshot plus a
        // longer replay gives the same state.
        snapshot.or_else(StorageError::ignore_if_transient)?;
        self.add_to_backlog(now, metas.iter().map(|meta| u64::from(meta.size)).sum());
        Ok(written)
    }

    /// Runs `write`, which appends the abort markers `aborts`, once the journal has them.
    fn with_journal(
        &mut self,
        aborts: &[u8],
        write: impl FnOnce(&mut Self) -> Result<Appended, StorageError>,
    ) -> Result<Appended, StorageError> {
        if aborts.is_empty() {
            return write(self);
        }
        let entries = self.log.journal_aborts(aborts)?;
        write(self).or_else(|error| self.log.withdraw_aborts(&entries).and(Err(error)))
    }

    fn write_epochs(&mut self) -> Result<(), StorageError> {
        self.epochs_dirty = true;
        let entries: Vec<EpochStart> = self
            .epochs
            .entries()
            .iter()
            .map(|entry| EpochStart { epoch: entry.epoch, start_offset: entry.start_offset })
            .collect();
        self.log.write_leader_epochs(&entries)?;
        (self.epochs_dirty, self.has_old_epochs) = (false, false);
        Ok(())
    }
}

#[cfg(test)]
mod damage_tests;

#[cfg(test)]
mod gap_tests;

#[cfg(test)]
mod tests;
