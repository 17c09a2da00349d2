//! Transactions in a partition's log: the last stable offset and the aborted transactions.
//!
//! Kafka writes a `.txnindex` only for a segment with an abort, so it cannot tell that one is
//! missing. Here every segment gets one, possibly empty, while any producer of the log uses
//! transactions. Opening the log rebuilds those that are missing, torn or unlike their saved
//! checksums. For a directory that Kafka wrote, that scans each such segment once.

use std::collections::BTreeSet;
use std::ops::Range;

use ottla_wire::base::{HashMap, Offset, ProducerId, Tick};
use ottla_wire::record::Marker;

use super::replay::Replay;
use super::{PartitionLog, StorageError};
use crate::partition::{
    AbortedTxn, LastRecord, ProducerBatch, ProducerStates, TransactionChange, UnstableOffsets,
};
use crate::storage::log::TxnChecksums;
use crate::storage::{AbortedIndex, LogSlice};

/// Applies a marker to `producers`, and adds the transaction to `aborted` if the marker aborts one.
pub(super) fn end_transaction(
    producers: &mut ProducerStates,
    batch: &ProducerBatch,
    marker: &Marker,
    aborted: &mut Vec<AbortedTxn>,
) -> TransactionChange {
    let completed = producers.apply_marker(batch, marker);
    let first_open = producers.first_open_offset();
    aborted.extend(completed.filter(|_| !marker.commit).map(|txn| AbortedTxn {
        producer_id: marker.producer_id,
        first_offset: txn.first_offset,
        last_offset: txn.last_offset,
        last_stable_offset: first_open.unwrap_or(txn.last_offset.plus(1)),
    }));
    TransactionChange { first_open, completed }
}

/// What opening a log has found out before its transaction indexes are checked.
pub(super) struct IndexCheck {
    /// The base offsets of the segments that have a transaction index.
    pub(super) indexed: BTreeSet<Offset>,
    /// The checksums that were saved for them.
    pub(super) checksums: TxnChecksums,
    /// Whether the log is known to have markers.
    pub(super) has_markers: bool,
    /// Whether other indexes were missing, so that transaction indexes may be missing too.
    pub(super) lost_indexes: bool,
    /// The offset from which the producer replay finds the aborted transactions anyway.
    pub(super) replayed_from: Offset,
}

impl PartitionLog {
    /// The offset below which every transaction has a marker below `high_watermark`.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let first_open = self.producers.first_open_offset().unwrap_or(high_watermark);
        let stable = self.unstable.last_stable_offset(high_watermark).min(first_open);
        stable.max(self.log.log_start_offset())
    }

    /// The transactions that may hold back the last stable offset, for the partition's state
    /// machine.
    pub fn unstable_offsets(&mut self, high_watermark: Option<Offset>) -> UnstableOffsets {
        self.forget_replicated(high_watermark);
        self.unstable.apply(self.open_transactions());
        self.unstable.clone()
    }

    /// Frees what is kept in case the batches and markers below the high watermark are truncated.
    pub fn forget_replicated(&mut self, high_watermark: Option<Offset>) {
        let Some(high_watermark) = high_watermark else { return };
        self.unstable.forget_replicated(high_watermark);
        self.history.forget_replicated(high_watermark, self.log.log_end_offset());
    }

    /// Finds the markers at or above `high_watermark` that opening the log has not seen, because
    /// they are before its newest snapshot. Blocks on reading the log.
    ///
    /// # Errors
    /// Fails if the log cannot be read.
    pub fn load_unreplicated(
        &mut self,
        now: Tick,
        high_watermark: Offset,
    ) -> Result<(), StorageError> {
        if high_watermark < self.replayed_from && self.producers.has_markers() {
            let mut replay = self.start_replay(now, high_watermark)?;
            self.log.visit(replay.from, &mut replay)?;
            self.unstable.replace_from(replay.from, replay.unstable);
            self.unstable.apply(self.open_transactions());
        }
        Ok(())
    }

    /// The last batches and the epoch of each producer, which compaction must keep.
    #[must_use]
    pub fn last_records_of_active_producers(&self) -> HashMap<ProducerId, LastRecord> {
        let last_records = self.producers.iter().map(|(id, state)| {
            let last_data_offset = state.last_batch().map(|batch| batch.last_offset);
            let oldest_retriable = state.batches().first().map(|batch| batch.last_offset);
            (id, LastRecord { last_data_offset, oldest_retriable, epoch: state.epoch() })
        });
        last_records.collect()
    }

    /// The indexes of the aborted transactions that overlap the offsets `from..upto`.
    ///
    /// # Errors
    /// Fails if an index cannot be read.
    pub fn aborted_index(
        &mut self,
        from: Offset,
        upto: Offset,
    ) -> Result<AbortedIndex, StorageError> {
        if self.last_abort < Some(from) {
            return Ok(self.log.no_aborted());
        }
        self.log.aborted_index(from..upto)
    }

    /// The aborted transactions that overlap `slice`, which a read from `start` has just returned.
    /// Each has a batch or its marker in the slice, or was open across it, so the list is bounded
    /// by the size of the read and the number of open transactions.
    ///
    /// # Errors
    /// Fails if an index cannot be read.
    pub fn aborted_in(
        &mut self,
        start: Offset,
        slice: &LogSlice,
    ) -> Result<Vec<AbortedTxn>, StorageError> {
        if self.last_abort < Some(start) || slice.is_empty() {
            return Ok(Vec::new());
        }
        let upto = self.log.offset_after(slice)?;
        self.log.aborted_index(start..upto)?.collect(start, upto)
    }

    /// The state of the transactions after an append that ended none.
    pub(super) fn open_transactions(&self) -> TransactionChange {
        TransactionChange { first_open: self.producers.first_open_offset(), completed: None }
    }

    /// Applies a marker that was just appended. Pass `aborted` on to [`Self::index_aborted`].
    pub(super) fn apply_marker(
        &mut self,
        batch: &ProducerBatch,
        marker: &Marker,
        aborted: &mut Vec<AbortedTxn>,
    ) -> TransactionChange {
        let change = end_transaction(&mut self.producers, batch, marker, aborted);
        self.unstable.apply(change);
        change
    }

    /// Adds the transactions that the last write aborted to the active segment's index.
    pub(super) fn index_aborted(&mut self, aborted: &[AbortedTxn]) -> Result<(), StorageError> {
        let Some(last) = aborted.last() else { return Ok(()) };
        self.last_abort = self.last_abort.max(Some(last.last_offset));
        self.log.add_aborted(aborted)
    }

    /// Takes the checksums of the transaction indexes that were just written for `offsets`.
    pub(super) fn adopt_txn_indexes(
        &mut self,
        offsets: &Range<Offset>,
    ) -> Result<(), StorageError> {
        if self.last_abort < Some(offsets.start) {
            return Ok(());
        }
        let bases: Vec<Offset> =
            self.log.base_offsets().filter(|it| offsets.contains(it)).collect();
        for base in bases {
            self.log.load_txn_index(base).map(drop).or_else(StorageError::ignore_if_transient)?;
        }
        self.log.save_txn_checksums()
    }

    /// Loads the transaction indexes, and rebuilds those that are corrupt or missing.
    pub(super) fn check_txn_indexes(
        &mut self,
        now: Tick,
        check: &IndexCheck,
    ) -> Result<(), StorageError> {
        if !check.has_markers && !check.lost_indexes {
            return Ok(());
        }
        let bases: Vec<Offset> = self.log.base_offsets().collect();
        let ends = bases.iter().copied().skip(1).chain([self.log.log_end_offset()]);
        let (mut previous, mut rebuilt) = (None::<Replay>, 0_u64);
        for (base, end) in bases.iter().copied().zip(ends) {
            let is_sound = if let Some(saved) = check.checksums.get(&base)
                && !self.log.txn_index_matches(base, *saved)?
            {
                false
            } else if check.indexed.contains(&base) {
                let index = self.log.load_txn_index(base)?;
                !index.is_torn && index.last_offset() < Some(end)
            } else {
                let upto = end.min(check.replayed_from);
                upto <= base || self.read_snapshot(0, upto)?.is_some_and(|it| !it.has_markers())
            };
            if !is_sound {
                let start = self.start_replay(now, base)?;
                let mut replay = previous.filter(|it| it.next >= start.from).unwrap_or(start);
                self.log.visit_until(replay.next, end, &mut replay)?;
                let mut aborted = std::mem::take(&mut replay.aborted);
                aborted.retain(|txn| txn.last_offset >= base);
                if check.has_markers || replay.producers.has_markers() {
                    self.log.rewrite_txn_index(base, &aborted)?;
                    self.changed = true;
                    rebuilt += 1;
                }
                previous = Some(replay);
            }
            if check.indexed.contains(&base) || !is_sound {
                self.last_abort = self.last_abort.max(self.log.load_txn_index(base)?.last_offset());
            }
        }
        if rebuilt > 0 {
            let partition = self.log.partition();
            let segments = rebuilt;
            tracing::info!(%partition, segments, "rebuilt missing or corrupt transaction indexes");
        }
        Ok(())
    }
}

#[cfg(test)]
#[path = "transactions_tests.rs"]
pub(super) mod tests;
