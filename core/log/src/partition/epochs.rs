//! The start offset of each leader epoch, like Kafka's `LeaderEpochFileCache` (KIP-101, KIP-279).

use ottla_wire::base::{Bug, LeaderEpoch, Offset, is_validating};

/// One leader epoch and the first offset written in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EpochEntry {
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The offset of the first record written in this epoch.
    pub start_offset: Offset,
}

/// The leader epochs of one partition, oldest first. Epochs and start offsets strictly increase.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaderEpochCache {
    entries: Vec<EpochEntry>,
}

impl LeaderEpochCache {
    /// The epochs, oldest first.
    #[must_use]
    pub(crate) fn entries(&self) -> &[EpochEntry] {
        &self.entries
    }

    /// The epochs that start at or after `offset`, oldest first.
    pub(crate) fn entries_from(&self, offset: Offset) -> &[EpochEntry] {
        let first = self.entries.partition_point(|entry| entry.start_offset < offset);
        self.entries.get(first..).unwrap_or_default()
    }

    /// The newest epoch, in which a leader may not have written yet.
    #[must_use]
    pub(crate) fn latest_epoch(&self) -> Option<LeaderEpoch> {
        self.entries.last().map(|entry| entry.epoch)
    }

    /// Records that the batches from `start_offset` on have `epoch`. Returns true if the cache
    /// changed and must be persisted.
    pub fn assign(&mut self, epoch: LeaderEpoch, start_offset: Offset) -> bool {
        let continues =
            |last: &EpochEntry| last.epoch == epoch && last.start_offset <= start_offset;
        if start_offset.0 < 0 || self.entries.last().is_some_and(continues) {
            return false;
        }
        // This removes an epoch in which this broker has led without writing. The new batches may
        // continue the epoch before it, which must then keep its start.
        let has_removed = self.truncate_from_end(start_offset);
        if epoch.0 < 0 {
            return has_removed;
        }
        let is_planted = Bug::UnusedEpochKept.is_planted();
        let is_displaced =
            |last: &mut EpochEntry| last.epoch > epoch || is_planted && last.epoch == epoch;
        while self.entries.pop_if(is_displaced).is_some() {}
        if self.latest_epoch() != Some(epoch) {
            self.entries.push(EpochEntry { epoch, start_offset });
        }
        self.check();
        true
    }

    /// Adds the epoch starts of `found` that this cache lacks or has too late, as after it was
    /// rebuilt from a damaged log. Returns true if anything changed.
    pub(crate) fn fill_from(&mut self, found: &Self) -> bool {
        let mut changed = false;
        for entry in &found.entries {
            let at = self.entries.partition_point(|it| it.start_offset < entry.start_offset);
            if self.entries.iter().take(at).any(|it| it.epoch >= entry.epoch) {
                continue;
            }
            match self.entries.get_mut(at) {
                Some(it) if it.start_offset == entry.start_offset || it.epoch < entry.epoch => {
                    continue;
                }
                Some(it) if it.epoch == entry.epoch => *it = *entry,
                _ => self.entries.insert(at, *entry),
            }
            changed = true;
        }
        self.check();
        changed
    }

    /// Returns the epoch that contains `offset`.
    #[must_use]
    pub fn epoch_for_offset(&self, offset: Offset) -> Option<LeaderEpoch> {
        let after = self.entries.partition_point(|entry| entry.start_offset <= offset);
        after.checked_sub(1).and_then(|i| self.entries.get(i)).map(|entry| entry.epoch)
    }

    /// Returns the largest epoch not above `requested` and its end offset (KIP-279); `None` if
    /// `requested` is newer than all known epochs.
    #[must_use]
    pub fn end_offset_for(
        &self,
        requested: LeaderEpoch,
        log_end: Offset,
    ) -> Option<(LeaderEpoch, Offset)> {
        if requested.0 < 0 {
            return None;
        }
        if self.latest_epoch() == Some(requested) {
            return Some((requested, log_end));
        }
        let higher = self.entries.partition_point(|entry| entry.epoch <= requested);
        let next = self.entries.get(higher)?;
        let floor = higher.checked_sub(1).and_then(|i| self.entries.get(i));
        Some((floor.map_or(requested, |entry| entry.epoch), next.start_offset))
    }

    /// Removes the epochs that start at or after `end_offset`; returns true if anything changed.
    pub(crate) fn truncate_from_end(&mut self, end_offset: Offset) -> bool {
        let before = self.entries.len();
        self.entries.truncate(before - self.entries_from(end_offset).len());
        before != self.entries.len()
    }

    /// Removes the epochs before `start_offset`; the epoch that contains it then starts there.
    pub(crate) fn truncate_from_start(&mut self, start_offset: Offset) -> bool {
        let keep = self.entries.partition_point(|entry| entry.start_offset <= start_offset);
        let Some(first) = keep.checked_sub(1) else { return false };
        let changed = self.entries.get(first).is_some_and(|e| e.start_offset < start_offset);
        if changed {
            self.entries.drain(..first);
            if let Some(entry) = self.entries.first_mut() {
                entry.start_offset = start_offset;
            }
            self.check();
        }
        changed
    }

    /// Asserts the invariant that lookups rely on: epochs and start offsets only rise.
    pub(crate) fn check(&self) {
        if !is_validating() {
            return;
        }
        let rises =
            |a: &EpochEntry, b: &EpochEntry| a.epoch < b.epoch && a.start_offset < b.start_offset;
        assert!(self.entries.is_sorted_by(rises), "epochs do not rise: {:?}", self.entries);
    }
}

#[cfg(test)]
#[path = "epochs_tests.rs"]
mod tests;
