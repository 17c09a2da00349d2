//! Rebuilds the state of producers and transactions from a snapshot and the batches after it.

use std::collections::BTreeSet;

use ottla_wire::base::{Bug, Offset, Tick};
use ottla_wire::record::{BatchHeader, Marker};

use super::transactions::end_transaction;
use super::{PartitionLog, StorageError};
use crate::partition::{
    AbortedTxn, ProducerBatch, ProducerHistory, ProducerStates, TransactionChange, UnstableOffsets,
    decode_snapshot,
};
use crate::storage::BatchVisitor;

/// A visitor that applies the batches from `from` on, each once.
pub(super) struct Replay {
    /// The offset at which `producers` started.
    pub(super) from: Offset,
    /// The offset up to which batches have been applied.
    pub(super) next: Offset,
    /// The end of the last gap in the offsets, or `from`.
    gap_end: Offset,
    pub(super) producers: ProducerStates,
    pub(super) unstable: UnstableOffsets,
    pub(super) aborted: Vec<AbortedTxn>,
    /// The log does not say when its batches were written, so they count as written now.
    pub(super) now: Tick,
}

impl Replay {
    /// Starts with the state of the producers before offset `from`.
    pub(super) fn new(now: Tick, from: Offset, producers: ProducerStates) -> Self {
        Self {
            from,
            next: from,
            gap_end: from,
            producers,
            unstable: UnstableOffsets::default(),
            aborted: Vec::new(),
            now,
        }
    }
}

impl BatchVisitor for Replay {
    fn begin(&mut self, _from: Offset) {}

    fn visit(&mut self, header: &BatchHeader) {
        if header.base_offset > self.next {
            self.gap_end = header.base_offset;
        }
        if header.base_offset >= self.next && !header.is_control() {
            let batch = ProducerBatch::from(header);
            self.producers.apply(&batch);
            self.producers.note_write_time(&batch, self.now.wall_ms);
            self.next = header.next_offset();
        }
    }

    fn marker(&mut self, header: &BatchHeader, marker: Marker) {
        if header.base_offset >= self.next {
            let batch = ProducerBatch::from(header);
            let change = end_transaction(&mut self.producers, &batch, &marker, &mut self.aborted);
            self.unstable.apply(change);
            self.next = header.next_offset();
        }
    }
}

impl PartitionLog {
    /// Derives the producer state and the newest aborted transactions again, after a truncation.
    pub(super) fn reload_producers(&mut self, now: Tick) -> Result<(), StorageError> {
        let reload = |log: &mut Self| log.replay_after_truncation(now).and_then(|it| log.adopt(it));
        if let Err(error) = reload(self) {
            self.history = ProducerHistory::default();
            let Some(base) = error.corrupt_txn_index() else { return Err(error) };
            self.derive_again(now, &BTreeSet::from([base]))?;
            reload(self)?;
        }
        self.note_skipped_damage(now);
        self.log.save_txn_checksums()
    }

    /// Replays a truncated log from the last mark of the history, unless a snapshot is later.
    fn replay_after_truncation(&mut self, now: Tick) -> Result<Replay, StorageError> {
        let earliest = self.log.first_base_offset().max(self.newest_snapshot());
        match self.history.rewind(&self.producers, self.log.log_end_offset(), now.wall_ms) {
            Some((mark, producers)) if mark >= earliest => {
                let mut replay = Replay::new(now, mark, producers);
                self.log.visit(mark, &mut replay)?;
                Ok(replay)
            }
            Some(_) | None => {
                self.history = ProducerHistory::default();
                self.replay_from_snapshot(now)
            }
        }
    }

    /// Loads the newest valid snapshot, deleting invalid ones, and replays the log after it.
    pub(super) fn replay_from_snapshot(&mut self, now: Tick) -> Result<Replay, StorageError> {
        let mut replay = self.start_replay(now, self.log.log_end_offset())?;
        while let Some(bad) = self.snapshots.last().copied().filter(|it| *it > replay.from) {
            let partition = self.log.partition();
            tracing::warn!(%partition, offset = %bad, "deleting bad snapshot");
            self.log.delete_snapshot(bad)?;
            self.snapshots.remove(&bad);
        }
        self.log.visit(replay.from, &mut replay)?;
        Ok(replay)
    }

    /// Starts a replay at the newest valid snapshot at or before `upto`, or at the first segment.
    /// Records before the log start offset still contribute producer state while they exist.
    pub(super) fn start_replay(&self, now: Tick, upto: Offset) -> Result<Replay, StorageError> {
        let first = self.log.first_base_offset();
        for offset in self.snapshots.range(..=upto).rev() {
            if let Some(producers) = self.read_snapshot(now.wall_ms, *offset)? {
                return Ok(Replay::new(now, first.max(*offset), producers));
            }
        }
        Ok(Replay::new(now, first, ProducerStates::new(self.rules.producer_expiration_ms)))
    }

    /// The producers in the snapshot at `offset` that have not expired by `now_ms`; `None` if the
    /// snapshot is missing or invalid.
    pub(super) fn read_snapshot(
        &self,
        now_ms: i64,
        offset: Offset,
    ) -> Result<Option<ProducerStates>, StorageError> {
        let content = self.log.read_snapshot(offset)?.unwrap_or_default();
        Ok(self.producers_in(now_ms, &content))
    }

    /// Like [`Self::read_snapshot`], given the content of the file.
    pub(super) fn producers_in(&self, now_ms: i64, snapshot: &[u8]) -> Option<ProducerStates> {
        let entries = decode_snapshot(snapshot).ok()?;
        let mut producers = ProducerStates::new(self.rules.producer_expiration_ms);
        entries.into_iter().for_each(|(id, state)| producers.restore(id, state, now_ms));
        Some(producers)
    }

    /// Takes over the result of a replay to the log end offset, and brings the transaction indexes
    /// in line with it.
    pub(super) fn adopt(&mut self, replay: Replay) -> Result<(), StorageError> {
        let Replay { from, gap_end, mut producers, mut unstable, aborted, now, .. } = replay;
        if !Bug::ExpiredProducerRevived.is_planted() {
            // Compaction may have removed the last batches of an expired producer and kept earlier
            // ones. If those counted as written now, its next sequence would be out of order.
            let compacted = from..gap_end.min(self.log.compacted_end());
            producers.expire_by_timestamp(compacted, now.wall_ms);
        }
        unstable.apply(TransactionChange {
            first_open: producers.first_open_offset(),
            completed: None,
        });
        self.producers = producers;
        self.unstable.replace_from(from, unstable);
        self.replayed_from = from;
        self.last_abort = self.last_abort.max(aborted.last().map(|txn| txn.last_offset));
        if self.last_abort >= Some(from) {
            self.changed |= self.log.replace_aborted(from, &aborted)?;
        }
        Ok(())
    }
}
