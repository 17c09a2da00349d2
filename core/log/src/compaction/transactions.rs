//! Tells a pass which batches belong to aborted transactions.

use std::ops::Range;

use ottla_wire::base::{Offset, ProducerId};
use ottla_wire::record::BatchHeader;

use crate::partition::AbortedTxn;
use crate::storage::{AbortedIndex, SegmentInfo, StorageError};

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
