//! The transaction indexes of a log's segments.
//!
//! An entry is written right after its marker and synced with its segment. Whatever a crash or a
//! truncation leaves behind is therefore corrected by the replay that rebuilds the producer state.

use std::ops::Range;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset};

use super::Log;
use crate::partition::AbortedTxn;
use crate::storage::index::TxnSummary;
use crate::storage::{AbortedIndex, LogSlice, StorageError, names};

/// Adds those of `replayed` to `indexed` whose markers it lacks. Both ascend by marker offset.
pub(super) fn add_missing(indexed: &mut Vec<AbortedTxn>, replayed: &[AbortedTxn]) {
    indexed.extend_from_slice(replayed);
    indexed.sort_by_key(|txn| txn.last_offset);
    indexed.dedup_by_key(|txn| txn.last_offset);
}

impl Log {
    /// Indexes transactions whose markers were just appended. A transient failure is ignored: the
    /// entries stay in memory, and no flush or roll succeeds before they are written.
    pub(crate) fn add_aborted(&mut self, aborted: &[AbortedTxn]) -> Result<(), StorageError> {
        let (location, _, active) = self.parts();
        let base = active.base_offset();
        active.txn_index().extend(aborted);
        let is_new = !active.txn_index().load(location, base).is_ok_and(|index| index.exists);
        let written = active.txn_index().write_tail(location, base);
        if is_new {
            self.flush.rolled();
        }
        self.poison(written).or_else(StorageError::ignore_if_transient)
    }

    /// Gives the segment that holds `offset` a transaction index, empty if it had none.
    pub(crate) fn create_txn_index(&mut self, offset: Offset) -> Result<(), StorageError> {
        if self.load_txn_index(offset)?.exists {
            return Ok(());
        }
        self.flush.rolled();
        let written = self.with_segment(self.segment_for(offset), |location, segment| {
            let base = segment.base_offset();
            segment.txn_index().write(location, base)
        });
        self.poison(written)
    }

    /// Reads and checks the transaction index of the segment that holds `offset`.
    pub(crate) fn load_txn_index(&mut self, offset: Offset) -> Result<TxnSummary, StorageError> {
        self.with_segment(self.segment_for(offset), |location, segment| {
            let base = segment.base_offset();
            segment.txn_index().load(location, base)
        })
    }

    /// Replaces the transaction index of the segment at `base`. Blocks on an fsync.
    pub(crate) fn rewrite_txn_index(
        &mut self,
        base: Offset,
        aborted: &[AbortedTxn],
    ) -> Result<(), StorageError> {
        self.flush.rolled();
        let written = self.with_segment(self.segment_for(base), |location, segment| {
            segment.txn_index().rewrite(location, base, aborted)
        });
        self.poison(written)
    }

    /// The entries of the transaction index of the segment at `base`; `None` if it is corrupt.
    pub(super) fn indexed_aborts(
        &mut self,
        base: Offset,
    ) -> Result<Option<Vec<AbortedTxn>>, StorageError> {
        let mut view = self.no_aborted();
        let all = Offset::ZERO..Offset(i64::MAX);
        let added = self.with_segment(self.segment_for(base), |location, segment| {
            segment.txn_index().add_to(&mut view, location, base, &all)
        });
        match added.and_then(|_| view.collect(all.start, all.end)) {
            Err(StorageError::Corrupt { .. }) => Ok(None),
            entries => entries.map(Some),
        }
    }

    /// Makes `aborted`, the result of a replay, the transactions whose markers are at or after
    /// `from`. Returns whether the indexes said something else.
    ///
    /// Once the replay has skipped corrupt batches, it may have missed markers and the starts of
    /// transactions. From there on the indexes know better, and only gain entries.
    pub(crate) fn replace_aborted(
        &mut self,
        from: Offset,
        mut aborted: &[AbortedTxn],
    ) -> Result<bool, StorageError> {
        let mut differed = false;
        let mut has_skipped = false;
        let intact_end = self.lost_tail_start().unwrap_or(self.next_offset);
        for at in self.segment_for(from)..self.segment_count() {
            let end = self.end_of(at);
            let (replayed, later) =
                aborted.split_at(aborted.partition_point(|it| it.last_offset < end));
            aborted = later;
            let segment = self.closed.get(at).unwrap_or(&self.active);
            has_skipped |= segment.corruptions().iter().any(|it| it.next.unwrap_or(end) > from);
            let mut own = Vec::new();
            if has_skipped && !Bug::UnverifiedHeaderReplayed.is_planted() {
                own = self.indexed_aborts(segment.base_offset())?.unwrap_or_default();
                own.retain(|txn| (from..end.min(intact_end)).contains(&txn.last_offset));
            }
            add_missing(&mut own, replayed);
            let replaced = self.with_segment(at, |location, segment| {
                let base = segment.base_offset();
                let differs = segment.txn_index().replace_from(location, base, from, &own)?;
                segment.txn_index().write_tail(location, base).map(|()| differs)
            });
            differed |= self.poison(replaced)?;
        }
        if differed {
            self.flush.rolled();
        }
        Ok(differed)
    }

    /// The transaction indexes that may list a transaction that overlaps `offsets`.
    pub(crate) fn aborted_index(
        &mut self,
        offsets: Range<Offset>,
    ) -> Result<AbortedIndex, StorageError> {
        let mut view = self.no_aborted();
        for at in self.segment_for(offsets.start)..self.segment_count() {
            let flow = self.with_segment(at, |location, segment| {
                let base = segment.base_offset();
                segment.txn_index().add_to(&mut view, location, base, &offsets)
            })?;
            if flow.is_break() {
                break;
            }
        }
        Ok(view)
    }

    /// An index without any transaction.
    pub(crate) fn no_aborted(&self) -> AbortedIndex {
        AbortedIndex::new(Arc::clone(&self.env.disk))
    }

    /// An offset above every record of `slice`, which was just read: the base offset of the next
    /// batch, or else the end of the segment.
    pub(crate) fn offset_after(&mut self, slice: &LogSlice) -> Result<Offset, StorageError> {
        let at = self.segment_for(slice.segment_base_offset);
        let segment_end = self.end_of(at);
        self.with_segment(at, |location, segment| {
            let behind = slice.position + u64::from(slice.length);
            let start = u32::try_from(slice.position).unwrap_or(u32::MAX);
            if behind >= u64::from(segment.valid_until(start)) {
                return Ok(segment_end);
            }
            let (mut bytes, base) = ([0; 8], segment.base_offset());
            let read = segment.file(location)?.read_at(&mut bytes, behind);
            read.map_err(|error| {
                StorageError::read(&location.path(base, names::LOG), behind, error)
            })?;
            let next = Offset(i64::from_be_bytes(bytes));
            Ok(if (base.plus(1)..segment_end).contains(&next) { next } else { segment_end })
        })
    }
}
