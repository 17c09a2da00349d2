//! Finds and repairs damage in a partition's log, and corrects what was derived from it.
//!
//! A replay skips damaged batches, so the producer state, its snapshots and the transaction indexes
//! may be wrong from a damaged segment on. After a repair they are derived again, segment by
//! segment, until the result agrees with a stored snapshot. That is usually the first one.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{BatchBuilder, Compression};

use super::replay::Replay;
use super::{PartitionLog, StorageError};
use crate::partition::{
    ProducerHistory, ProducerState, ProducerStates, decode_snapshot, encode_snapshot,
};
use crate::storage::{
    CleanerState, Damage, DirEntry, Expired, Log, LogDir, LogSlice, RepairPlan, ReplaceError,
    Rewritten, ScrubFinding, ScrubJob, names,
};

impl PartitionLog {
    /// Checks the batches that a read from `start` has just returned, and may shorten `slice`.
    ///
    /// # Errors
    /// Fails if they are damaged.
    pub fn verify(&mut self, start: Offset, slice: &mut LogSlice) -> Result<(), StorageError> {
        if slice.is_empty() {
            return Ok(());
        }
        let Some(suspect) = self.log.verify(start, slice, &self.epochs)? else { return Ok(()) };
        if self.check_epochs_at(suspect.header.base_offset)? {
            return self.verify(start, slice);
        }
        self.log.withhold_wrong_epoch(slice, &suspect)
    }

    /// See `Log::check_withheld`.
    ///
    /// # Errors
    /// Fails if the read has skipped, or starts at, records that await repair.
    pub fn check_withheld(&self, start: Offset, slice: &LogSlice) -> Result<(), StorageError> {
        self.log.check_withheld(start, slice)
    }

    /// Whether damage that awaits a repair may hide the abort of a record from `start` on. A marker
    /// follows the records that it decides, so damage below `start` cannot.
    #[must_use]
    pub fn may_hide_abort(&self, start: Offset) -> bool {
        self.has_transactions() && self.log.awaits_repair_from(start)
    }

    /// Whether the log is known to have transactions.
    fn has_transactions(&self) -> bool {
        self.last_abort.is_some()
            || self.producers.first_open_offset().is_some()
            || self.producers.has_markers()
    }

    /// See `Log::scrub_job`.
    #[must_use]
    pub fn scrub_job(&self, from: Offset) -> Option<ScrubJob> {
        self.log.scrub_job(from, &self.epochs)
    }

    /// See `Log::note_finding`.
    pub fn note_finding(&mut self, finding: ScrubFinding) -> Option<StorageError> {
        if let Some(offset) = finding.wrong_epoch()
            && self.has_listed_epoch(offset).unwrap_or(false)
        {
            // The checkpoint was wrong, not the batch. If this write fails, the next append
            // repeats it.
            if self.epochs_dirty {
                _ = self.write_epochs();
            }
            return None;
        }
        self.log.note_finding(finding)
    }

    /// See `Log::abandon`.
    pub fn abandon(&mut self, damage: &Damage, high_watermark: Option<Offset>) {
        self.log.abandon(damage, high_watermark);
    }

    /// What a reader gets for the damaged range that holds `offset`, if no replica has it: an empty
    /// batch at its last offset. Without one a follower would never reach the later records. Other
    /// readers get one only for uncommitted records, so that they notice the loss of any others.
    #[must_use]
    pub fn filler_for_lost(&self, offset: Offset, is_follower: bool) -> Option<LogSlice> {
        let may_skip =
            |it: &Damage| if is_follower { !it.awaits_repair } else { it.is_uncommitted };
        let mut lost = self.log.damage().into_iter().filter(may_skip);
        let last = lost.find(|it| it.offsets.contains(&offset))?.offsets.end.plus(-1);
        Some(self.filler_at(last))
    }

    /// What a consumer gets for `offsets` if they lie in a lost tail that nothing will fill: an
    /// empty batch, without which it would not reach the log end offset before the next append. The
    /// batch is not stored, because an operator may yet restore a missing file.
    #[must_use]
    pub fn filler_for_lost_tail(&self, offsets: Range<Offset>) -> Option<LogSlice> {
        let may_return = self.log.config().replicated || self.is_mirrored || self.pending.is_some();
        let is_lost = self.log.lost_tail_start().is_some_and(|start| start <= offsets.start);
        (is_lost && !may_return).then(|| self.filler_at(offsets.end.plus(-1)))
    }

    fn filler_at(&self, offset: Offset) -> LogSlice {
        let epoch = self.epochs.epoch_for_offset(offset).unwrap_or(LeaderEpoch::NONE);
        LogSlice::in_memory(BatchBuilder::new().build(offset, epoch, Compression::None), offset)
    }

    /// Plans the repair of the known damage, and rolls a damaged active segment. Returns `None` if
    /// the closed segments must be flushed first.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn plan_repair(&mut self, now: Tick) -> Result<Option<RepairPlan>, StorageError> {
        // A copy must also replace the part of the active segment that was fetched compacted.
        let expired = self.expired.below(self.log.log_end_offset());
        let is_active =
            |it: &Damage| it.offsets.end.max(expired.end) > self.log.active_base_offset();
        if self.log.damage().iter().any(is_active) {
            self.changed = true;
            self.log.roll(now)?;
            self.take_snapshot()?;
        }
        // The epochs decide which batches of other replicas belong in this log.
        self.check_all_epochs();
        Ok(self.log.repair_plan(&self.epochs, expired))
    }

    /// Replaces damaged segments with repaired ones. Blocks. Returns whether the current producer
    /// state was replaced too.
    ///
    /// # Errors
    /// The log has changed since the plan, or a file operation has failed.
    pub fn install_repair(
        &mut self,
        dir: Option<&LogDir>,
        now: Tick,
        repaired: Rewritten,
    ) -> Result<bool, ReplaceError> {
        let Rewritten {
            replacement,
            snapshot,
            corrupt,
            epochs,
            expired_end,
            is_copy,
            is_compacted,
            ..
        } = repaired;
        if !self.log.can_replace(&replacement) {
            return Err(ReplaceError::Stale);
        }
        let range = replacement.range();
        let mut bases: BTreeSet<Offset> = replacement.bases().collect();
        if is_compacted {
            // Aborted batches may be back, whose entries the cleaner has taken from later indexes.
            let later = snapshot.segments().iter().map(|it| it.base_offset);
            let has_aborts = self.has_transactions();
            bases.extend(later.filter(|base| has_aborts && *base >= range.end));
        }
        bases.iter().try_for_each(|base| self.log.mark_damaged(*base))?;
        // A copy may lack values that only unsynced records supersede here.
        self.log.sync_records()?;
        if is_copy {
            // The log now lacks what its sources have removed, and matches no other replica.
            let end = expired_end.min(range.end).max(self.expired.end);
            self.set_expired(Expired::unknown(end, now.wall_ms.cast_unsigned()))?;
        }
        if let Some(dir) = dir.filter(|_| is_compacted) {
            dir.set_cleaner_state(&snapshot, CleanerState::default());
        }
        self.changed = true;
        if self.epochs.fill_from(&epochs) {
            self.write_epochs()?;
        }
        let offsets = |log: &Log| log.first_base_offset()..log.log_end_offset();
        let before = offsets(&self.log);
        let done = self.begin_replace(replacement)?.run(dir);
        self.complete_replace(now, done)?;
        assert_eq!(offsets(&self.log), before, "a repair has moved an end of the log");
        self.log.forget_suspicions(&range);
        let scanned = corrupt.into_iter().try_for_each(|base| self.log.rescan(base));
        // With half of its state derived again, the log could serve aborted records.
        let derived = scanned.and_then(|()| self.derive_again(now, &bases));
        Ok(derived.map_err(|error| self.log.health().fail(error))?)
    }

    /// Derives the transaction index of the segment at `base` again. Blocks. Returns whether the
    /// current producer state was replaced too.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn rebuild_txn_index(&mut self, now: Tick, base: Offset) -> Result<bool, StorageError> {
        let partition = self.log.partition();
        tracing::warn!(%partition, base_offset = %base, "rebuilding a corrupt transaction index");
        self.log.health().check_free_space()?;
        self.log.mark_damaged(base)?;
        let derived = self.derive_again(now, &BTreeSet::from([base]));
        derived.map_err(|error| self.log.health().fail(error))
    }

    /// Finds the damage that was known before the log was opened, and completes a repair that was
    /// interrupted after its segments were replaced.
    pub(super) fn resume_repairs(
        &mut self,
        now: Tick,
        files: &[DirEntry],
    ) -> Result<(), StorageError> {
        let marked = Log::marked_damaged(files);
        if marked.is_empty() {
            return Ok(());
        }
        marked.iter().try_for_each(|base| self.log.rescan(*base))?;
        self.derive_again(now, &marked).map(drop)
    }

    /// Removes corrupt bytes that hide no offset from a replicated log. No repair would, because
    /// nothing is to be fetched. Earlier releases left them when they fetched a lost tail again.
    pub(super) fn remove_stray_bytes(&mut self, now: Tick) -> Result<(), ReplaceError> {
        if !self.log.config().replicated {
            return Ok(());
        }
        for base in self.log.segments_with_stray_bytes() {
            if let Some(job) = self.take_flush_job(now)? {
                self.flushed(job.run()?);
            }
            let plan = self.log.repair_plan(&self.epochs, Expired::default());
            let Some(rewritten) = plan.map_or(Ok(None), |it| it.rewrite_locally(base))? else {
                continue;
            };
            self.install_repair(None, now, rewritten)?;
            let partition = self.log.partition();
            tracing::info!(%partition, base_offset = %base, "removed stray bytes from a segment");
        }
        Ok(())
    }

    /// Derives the state again from each of the `marked` segments that is whole, and unmarks it.
    /// Returns whether that reached the log end offset.
    pub(super) fn derive_again(
        &mut self,
        now: Tick,
        marked: &BTreeSet<Offset>,
    ) -> Result<bool, StorageError> {
        self.history = ProducerHistory::default();
        let bases: Vec<Offset> = self.log.base_offsets().collect();
        let ends = bases.iter().copied().skip(1).chain([self.log.log_end_offset()]);
        let (mut carried, mut is_replaced) = (None::<Replay>, false);
        for (base, end) in bases.iter().copied().zip(ends) {
            let mut replay = match carried.take() {
                Some(replay) => replay,
                None if marked.contains(&base) => self.replay_at(now, base)?,
                None => continue,
            };
            // These batches are old. As new writes they would revive expired producers, and no
            // stored snapshot would agree.
            replay.now.wall_ms = 0;
            self.log.visit_until(replay.next, end, &mut replay)?;
            self.changed = true;
            let mut aborted = std::mem::take(&mut replay.aborted);
            aborted.retain(|txn| txn.last_offset >= base);
            self.last_abort = self.last_abort.max(aborted.last().map(|txn| txn.last_offset));
            if self.log.is_corrupt_at(base) {
                // The repaired part is served already. The next repair continues from here.
                self.log.complete_txn_index(base, &aborted)?;
                continue;
            }
            if replay.producers.has_markers() || self.log.load_txn_index(base)?.exists {
                self.log.rewrite_txn_index(base, &aborted)?;
            }
            let inside = self.snapshots.iter().copied().filter(|it| base < *it && *it < end);
            for offset in inside.collect::<Vec<_>>() {
                self.log.delete_snapshot(offset)?;
                self.snapshots.remove(&offset);
            }
            let is_active = base == self.log.active_base_offset();
            let stored = match is_active {
                true => Some(self.producers.clone()),
                false => self.read_snapshot(now.wall_ms, end)?,
            };
            // A correct snapshot may have only a producer's last batches, as Kafka's do. That must
            // not prolong the replay through the rest of the log.
            let checks_front = is_active || marked.contains(&base);
            if let Some(stored) = stored
                && self.reconcile(now, &mut replay.producers, &stored)
                && !lacks_retriable_batch(&stored, &replay.producers, checks_front)
            {
                continue;
            }
            self.store_snapshot(end, &replay.producers)?;
            if is_active {
                self.producers = replay.producers;
                self.unstable.replace_from(replay.from, replay.unstable);
                self.unstable.apply(self.open_transactions());
                is_replaced = true;
            } else {
                replay.next = replay.next.max(end);
                carried = Some(replay);
            }
        }
        self.log.save_txn_checksums()?;
        self.log.sync_records()?;
        let mut whole = marked.iter().filter(|base| !self.log.is_corrupt_at(**base));
        whole.try_for_each(|base| self.log.unmark_damaged(*base))?;
        Ok(is_replaced)
    }

    /// Starts a replay for the rewritten segment at `base`.
    fn replay_at(&mut self, now: Tick, base: Offset) -> Result<Replay, StorageError> {
        let replay = self.start_replay(now, base)?;
        if base > self.log.log_start_offset() || base == Offset::ZERO {
            return Ok(replay);
        }
        // The segment may have lost the markers of transactions whose records are all deleted.
        let mut producers = ProducerStates::new(self.rules.producer_expiration_ms);
        for (id, state) in replay.producers.iter() {
            let mut state = state.clone();
            state.current_txn_first_offset = None;
            producers.restore(id, state, now.wall_ms);
        }
        self.store_snapshot(base, &producers)?;
        Ok(Replay::new(now, base, producers))
    }

    fn store_snapshot(&mut self, at: Offset, state: &ProducerStates) -> Result<(), StorageError> {
        self.log.write_snapshot(at, &encode_snapshot(state))?;
        self.snapshots.insert(at);
        self.log.sync_file(at, names::SNAPSHOT)
    }

    /// Completes `replayed` with what only `stored` can know, because the batches are deleted or
    /// compacted. Returns whether the two agree.
    fn reconcile(&self, now: Tick, replayed: &mut ProducerStates, stored: &ProducerStates) -> bool {
        let start = self.log.log_start_offset();
        let is_deleted = |it: &ProducerState| it.last_batch().is_none_or(|b| b.last_offset < start);
        replayed.copy_write_times(stored);
        replayed.remove_expired(now.wall_ms);
        let mut merged: BTreeMap<_, _> = replayed.iter().collect();
        for (id, state) in stored.iter() {
            let knows_more = match merged.get(&id) {
                Some(it) => is_deleted(state) && is_deleted(it) && it.epoch() <= state.epoch(),
                None => is_deleted(state) || state.current_txn_first_offset.is_none(),
            };
            if knows_more {
                merged.insert(id, state);
            }
        }
        let mut result = ProducerStates::new(self.rules.producer_expiration_ms);
        merged.into_iter().for_each(|(id, state)| result.restore(id, state.clone(), now.wall_ms));
        *replayed = result;
        let essence = |producers: &ProducerStates| -> BTreeMap<_, _> {
            let of = |it: &ProducerState| {
                let open = it.current_txn_first_offset.map(|first| first.max(start));
                (it.epoch(), it.last_sequence(), open)
            };
            producers.iter().map(|(id, state)| (id, of(state))).collect()
        };
        essence(replayed) == essence(stored)
    }
}

/// Whether `stored` would not recognise the retry of a batch that a snapshot of `replayed` has.
fn lacks_retriable_batch(
    stored: &ProducerStates,
    replayed: &ProducerStates,
    checks_front: bool,
) -> bool {
    let entries = decode_snapshot(&encode_snapshot(replayed)).unwrap_or_default();
    entries.iter().any(|(id, entry)| {
        stored
            .get(*id)
            .zip(entry.last_batch())
            .is_some_and(|(state, batch)| state.lacks(batch, checks_front))
    })
}
