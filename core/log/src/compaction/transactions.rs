//! Tells a pass which batches belong to aborted transactions, and which markers recovery needs.

use std::ops::Range;

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::BatchHeader;

use crate::partition::{AbortedTxn, decode_snapshot};
use crate::storage::{AbortedIndex, SegmentInfo, SegmentSnapshot, StorageError};

/// The most offsets whose aborted transactions are in memory at a time.
const WINDOW: i64 = 1 << 18;

/// The aborted transactions around the offset that a pass has reached.
pub(super) struct Aborted {
    index: AbortedIndex,
    window: Range<Offset>,
    /// The transactions that overlap the window, by producer and then by marker offset.
    transactions: Vec<AbortedTxn>,
}

impl Aborted {
    pub(super) fn new(index: AbortedIndex) -> Self {
        Self { index, window: Offset::ZERO..Offset::ZERO, transactions: Vec::new() }
    }

    /// The aborted transaction that a batch of `segment` belongs to or is the marker of.
    pub(super) fn of_batch(
        &mut self,
        header: &BatchHeader,
        segment: &SegmentInfo,
    ) -> Result<Option<AbortedTxn>, StorageError> {
        if !header.is_transactional() {
            return Ok(None);
        }
        let (producer, offset) = (header.producer_id, header.base_offset);
        if !self.window.contains(&offset) {
            let end = offset.plus(WINDOW).min(segment.end_offset);
            self.transactions = self.index.collect(offset, end)?;
            self.transactions.sort_unstable_by_key(order);
            self.window = offset..end;
        }
        let at = self.transactions.partition_point(|it| order(it) < (producer, offset));
        let next = self.transactions.get(at).copied();
        Ok(next.filter(|it| it.producer_id == producer && it.first_offset <= header.last_offset()))
    }
}

fn order(transaction: &AbortedTxn) -> (ProducerId, Offset) {
    (transaction.producer_id, transaction.last_offset)
}

/// Finds the transactions that the producer snapshots list as open. Recovery replays the log from
/// any of these snapshots, and without the marker such a transaction would stay open for ever.
#[derive(Default)]
pub(super) struct OpenInSnapshots {
    /// The number of segments that have been asked about.
    seen: usize,
}

impl OpenInSnapshots {
    /// The producers with an open transaction in the snapshot from which the segment at `index`
    /// would be replayed, unless an earlier call has returned them.
    pub(super) fn take(
        &mut self,
        log: &SegmentSnapshot,
        index: usize,
    ) -> Result<Vec<ProducerId>, StorageError> {
        let unseen = std::mem::replace(&mut self.seen, index + 1)..index + 1;
        for segment in log.segments()[unseen].iter().rev() {
            let content = log.producers_before(segment)?.unwrap_or_default();
            // Recovery skips a missing or invalid snapshot too.
            if let Ok(producers) = decode_snapshot(&content) {
                let open = producers.iter().filter(|(_, it)| it.current_txn_first_offset.is_some());
                return Ok(open.map(|(id, _)| *id).collect());
            }
        }
        Ok(Vec::new())
    }
}
