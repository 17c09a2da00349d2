//! Checks the leader epochs that were loaded from the checkpoint against the batches.
//!
//! The checkpoint is only a hint: it may be damaged or stale, and earlier releases recorded some
//! epochs as starting too late. Checking all of it would slow every start down. So the start of an
//! epoch is compared with the batches on both sides when it is about to decide something.
//!
//! No checksum covers a batch's leader epoch either. A batch therefore refutes the checkpoint only
//! if a neighbour supports it, and the epochs are then derived from the batches by bisection.
//! Otherwise the batch counts as damaged, and is repaired from another replica.

use std::collections::BTreeSet;

use ottla_wire::base::{Bug, LeaderEpoch, Offset};

use super::{PartitionLog, StorageError};
use crate::partition::{EpochEntry, LeaderEpochCache};
use crate::storage::segment::Step;

/// The part of a log whose leader epochs rest on the checkpoint alone.
#[derive(Debug, Default)]
pub(super) struct UncheckedEpochs {
    /// The offsets from here on need no check.
    end: Offset,
    /// The offsets below `end` at which the epochs were found to be right.
    checked: BTreeSet<Offset>,
}

/// Where the batches of one leader epoch end.
struct EpochChange {
    /// The offset after the epoch's last batch.
    end: Offset,
    /// The first batch of a later epoch.
    next: Option<Step>,
}

impl PartitionLog {
    /// Checks the epoch of the last batch of a log that was just opened. Opening has read that
    /// batch's header, so this reads nothing unless the checkpoint contradicts it.
    pub(super) fn check_loaded_epochs(&mut self) -> Result<(), StorageError> {
        let end = self.log.log_end_offset();
        if end == self.log.log_start_offset() || Bug::UnusedEpochKept.is_planted() {
            return Ok(());
        }
        let listed = self.last_epoch().unwrap_or(LeaderEpoch::NONE);
        if self.log.loaded_leader_epoch() == Some(listed) {
            self.unchecked_epochs.end = end;
            return Ok(());
        }
        self.unchecked_epochs.end = end.plus(1);
        self.check_epochs_at(end).map(drop)
    }

    /// Checks the end of `epoch`, which a follower or a consumer is about to be told.
    pub(super) fn check_epoch_end(&mut self, epoch: LeaderEpoch) -> Result<(), StorageError> {
        match self.epoch_end(epoch) {
            Some((_, end)) => self.check_epochs_at(end).map(drop),
            None => Ok(()),
        }
    }

    /// Checks the start of every epoch, as far as the batches there can be read.
    pub(super) fn check_all_epochs(&mut self) {
        for entry in self.epochs.entries().to_vec() {
            _ = self.check_epochs_at(entry.start_offset);
        }
    }

    /// Checks the epochs of the batches before and at `offset`. Returns whether the epochs were
    /// wrong, and have been derived again. That happens at most once while the log is open.
    pub(super) fn check_epochs_at(&mut self, offset: Offset) -> Result<bool, StorageError> {
        let UncheckedEpochs { end, checked } = &self.unchecked_epochs;
        if offset >= *end || checked.contains(&offset) {
            return Ok(false);
        }
        match self.compare_epochs_at(offset) {
            // Corrupt batches prove nothing. The read or the scrubber that meets them reports them.
            Err(StorageError::Corrupt { .. }) => Ok(false),
            compared => compared,
        }
    }

    fn compare_epochs_at(&mut self, offset: Offset) -> Result<bool, StorageError> {
        let batches = [self.log.batch_before(offset)?, self.log.batch_from(offset)?];
        let mut agrees = true;
        for batch in batches.iter().flatten() {
            if self.contradicts_epochs(batch) {
                if self.refutes_epochs(batch)? {
                    self.derive_epochs()?;
                    return Ok(true);
                }
                agrees = false;
            }
        }
        if agrees {
            self.unchecked_epochs.checked.insert(offset);
        }
        Ok(false)
    }

    /// Whether the batch at `offset` has the epoch that is listed for it, after the epochs were
    /// checked there.
    pub(super) fn has_listed_epoch(&mut self, offset: Offset) -> Result<bool, StorageError> {
        self.check_epochs_at(offset)?;
        Ok(self.log.batch_from(offset)?.is_some_and(|batch| !self.contradicts_epochs(&batch)))
    }

    /// Takes note of a truncation to `end`, at which the epochs have been checked.
    pub(super) fn truncate_unchecked_epochs(&mut self, end: Offset) {
        let unchecked = &mut self.unchecked_epochs;
        unchecked.end = unchecked.end.min(end);
        unchecked.checked.retain(|offset| *offset < end);
    }

    fn contradicts_epochs(&self, batch: &Step) -> bool {
        batch.leader_epoch != LeaderEpoch::NONE
            && self.epochs.epoch_for_offset(batch.last_offset) != Some(batch.leader_epoch)
    }

    /// Whether `batch`, which contradicts the listed epochs, is more credible than they are.
    fn refutes_epochs(&mut self, batch: &Step) -> Result<bool, StorageError> {
        // If a later epoch is believed wrongly, a follower only fetches the batch again. If an
        // earlier one is, a follower may keep a divergent record, so that takes two batches.
        let is_later = Some(batch.leader_epoch) > self.epochs.epoch_for_offset(batch.last_offset);
        if is_later && self.is_in_epoch_order(batch, self.epochs.latest_epoch())? {
            return Ok(true);
        }
        let previous = self.log.batch_before(batch.base_offset)?;
        let next = self.log.batch_from(batch.last_offset.plus(1))?;
        Ok([previous, next].iter().flatten().any(|it| self.contradicts_epochs(it)))
    }

    /// Whether the epoch of `batch` is not above that of the next batch or, at the end of the log,
    /// above `latest`.
    fn is_in_epoch_order(
        &mut self,
        batch: &Step,
        latest: Option<LeaderEpoch>,
    ) -> Result<bool, StorageError> {
        let next = self.log.batch_from(batch.last_offset.plus(1))?;
        let limit = next.map(|it| it.leader_epoch).or(latest);
        Ok(limit.is_none_or(|limit| batch.leader_epoch <= limit))
    }

    /// Replaces the epochs with those of the batches. The next append, or closing the log, writes
    /// the checkpoint, because this may run for a read.
    fn derive_epochs(&mut self) -> Result<(), StorageError> {
        let mut derived = LeaderEpochCache::default();
        let mut epoch = LeaderEpoch::NONE;
        let mut from = self.log.log_start_offset();
        loop {
            let EpochChange { end, next } = self.find_epoch_change(epoch, from)?;
            // Only the checkpoint knows the epochs that start where there is no batch: in the other
            // tier, in a gap, or at the log end offset.
            let gap_start = if epoch == LeaderEpoch::NONE { Offset::ZERO } else { end };
            let fits_before_next = |it: &&EpochEntry| {
                next.is_none_or(|next| {
                    it.start_offset <= next.base_offset.max(end) && it.epoch <= next.leader_epoch
                })
            };
            let listed = self.epochs.entries_from(gap_start).iter();
            for entry in listed.take_while(fits_before_next).filter(|it| it.epoch > epoch) {
                derived.assign(entry.epoch, entry.start_offset);
            }
            let Some(next) = next else { break };
            epoch = next.leader_epoch;
            from = next.last_offset.plus(1);
            if derived.latest_epoch() != Some(epoch) {
                derived.assign(epoch, end);
            }
        }
        tracing::warn!(
            partition = %self.log.partition(),
            "the leader epoch checkpoint contradicts the log: derived the epochs from the batches"
        );
        self.epochs = derived;
        self.unchecked_epochs = UncheckedEpochs::default();
        self.epochs_dirty = true;
        self.changed = true;
        Ok(())
    }

    /// Finds the end of `epoch`, which reaches at least to `from`.
    fn find_epoch_change(
        &mut self,
        epoch: LeaderEpoch,
        mut from: Offset,
    ) -> Result<EpochChange, StorageError> {
        // The refuted checkpoint is no evidence against the last batch. Only an epoch that this
        // broker has begun as the leader is.
        let begun = self.epochs.entries_from(self.log.log_end_offset()).first().map(|it| it.epoch);
        loop {
            let change = self.bisect_epoch_change(epoch, from)?;
            match change.next {
                // That batch's epoch is corrupt.
                Some(next) if !self.is_in_epoch_order(&next, begun)? => {
                    from = next.last_offset.plus(1);
                }
                _ => return Ok(change),
            }
        }
    }

    fn bisect_epoch_change(
        &mut self,
        epoch: LeaderEpoch,
        mut low: Offset,
    ) -> Result<EpochChange, StorageError> {
        let mut high = self.log.log_end_offset();
        // Most listed starts are right, which two lookups confirm.
        let listed = self.epochs.entries_from(low).first().map_or(high, |it| it.start_offset);
        let mut hints = [listed.plus(-1), listed].into_iter();
        let mut next = None;
        while low < high {
            let middle = low.plus((high.0 - low.0) / 2);
            let offset = hints.find(|hint| (low..high).contains(hint)).unwrap_or(middle);
            match self.log.batch_from(offset)? {
                Some(batch) if batch.leader_epoch <= epoch => low = batch.last_offset.plus(1),
                Some(batch) => {
                    high = offset.min(batch.base_offset);
                    next = Some(batch);
                }
                None => high = offset,
            }
        }
        Ok(EpochChange { end: low, next })
    }
}

#[cfg(test)]
#[path = "epochs_tests.rs"]
mod tests;
