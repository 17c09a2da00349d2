//! What a partition knows about transactions beyond each producer's state: which of them hold back
//! the last stable offset, and which were aborted.

use std::collections::VecDeque;

use bytes::{Buf, BufMut};
use ottla_wire::base::{Offset, ProducerEpoch, ProducerId};

/// The maximum number of completed transactions that are tracked individually.
const MAX_UNREPLICATED: usize = 1_024;

/// Whether a marker of `marker_epoch` may end a transaction that was written in `epoch`.
///
/// In transaction version 2 (`bumps_epoch`) a marker carries the epoch of the producer's next
/// transaction, so a late copy of it must leave that transaction open (KIP-890). The last epoch is
/// the exception, because it cannot be raised.
pub(super) fn marker_ends(
    epoch: ProducerEpoch,
    marker_epoch: ProducerEpoch,
    bumps_epoch: bool,
) -> bool {
    marker_epoch > epoch || marker_epoch == epoch && (!bumps_epoch || epoch.0 == i16::MAX)
}

/// A transaction that a marker has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTxn {
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
}

/// An aborted transaction: one entry of a `.txnindex` file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    /// The producer.
    pub producer_id: ProducerId,
    /// The offset of the transaction's first record.
    pub first_offset: Offset,
    /// The offset of the marker.
    pub last_offset: Offset,
    /// No transaction that starts before this offset was still open after the marker.
    pub last_stable_offset: Offset,
}

impl AbortedTxn {
    /// The size of an entry in bytes: a version (0) and the four fields, big endian.
    pub const SIZE: usize = 34;

    /// Encodes the entry.
    #[must_use]
    pub fn encode(&self) -> [u8; Self::SIZE] {
        let mut bytes = [0; Self::SIZE];
        let mut out = bytes.as_mut_slice();
        out.put_i16(0);
        out.put_i64(self.producer_id.0);
        out.put_i64(self.first_offset.0);
        out.put_i64(self.last_offset.0);
        out.put_i64(self.last_stable_offset.0);
        bytes
    }

    /// Decodes the entry at the start of `bytes`; `None` if it is incomplete or impossible.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let mut bytes = bytes.get(..Self::SIZE)?;
        let version = bytes.get_i16();
        let entry = Self {
            producer_id: ProducerId(bytes.get_i64()),
            first_offset: Offset(bytes.get_i64()),
            last_offset: Offset(bytes.get_i64()),
            last_stable_offset: Offset(bytes.get_i64()),
        };
        let is_ordered = (Offset::ZERO..entry.last_offset).contains(&entry.first_offset);
        (version == 0 && entry.producer_id.0 >= 0 && is_ordered).then_some(entry)
    }

    /// Whether the transaction, including its marker, overlaps the offsets `from..upto`.
    #[must_use]
    pub fn overlaps(&self, from: Offset, upto: Offset) -> bool {
        self.last_offset >= from && self.first_offset < upto
    }
}

/// The state of a log's transactions after one append.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionChange {
    /// The first offset of the oldest transaction without a marker.
    pub first_open: Option<Offset>,
    /// The transaction that the append ended.
    pub completed: Option<CompletedTxn>,
}

/// The transactions that may hold back the last stable offset: those without a marker, and those
/// whose marker the high watermark has not passed, which a new leader may not have.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnstableOffsets {
    first_open: Option<Offset>,
    /// Ascending by both offsets. A transaction inside a longer one has no effect and is left out.
    unreplicated: VecDeque<CompletedTxn>,
}

impl UnstableOffsets {
    /// The first offset of the oldest transaction without a marker.
    #[must_use]
    pub fn first_open(&self) -> Option<Offset> {
        self.first_open
    }

    /// The offset below which every transaction has a marker below `high_watermark`.
    #[must_use]
    pub fn last_stable_offset(&self, high_watermark: Offset) -> Offset {
        let unreplicated = self.unreplicated.iter().find(|txn| txn.last_offset >= high_watermark);
        let unstable = unreplicated.map(|txn| txn.first_offset).into_iter().chain(self.first_open);
        unstable.fold(high_watermark, Offset::min)
    }

    /// Asserts the order on which the last stable offset relies.
    pub(crate) fn validate(&self) {
        let all = &self.unreplicated;
        let rises = all
            .iter()
            .is_sorted_by(|a, b| a.first_offset < b.first_offset && a.last_offset < b.last_offset);
        assert!(rises && all.len() <= MAX_UNREPLICATED, "unordered transactions: {all:?}");
    }

    /// Applies the effect of an append.
    pub(crate) fn apply(&mut self, change: TransactionChange) {
        self.first_open = change.first_open;
        if let Some(completed) = change.completed {
            self.push(completed);
        }
    }

    fn push(&mut self, txn: CompletedTxn) {
        while self.unreplicated.pop_back_if(|last| last.first_offset >= txn.first_offset).is_some()
        {
        }
        if self.unreplicated.len() >= MAX_UNREPLICATED {
            // Merging neighbours can only delay the last stable offset.
            let merged = self.unreplicated.make_contiguous().chunks(2).filter_map(|pair| {
                Some(CompletedTxn { last_offset: pair.last()?.last_offset, ..*pair.first()? })
            });
            self.unreplicated = merged.collect();
        }
        self.unreplicated.push_back(txn);
    }

    /// Forgets the transactions whose marker is below the high watermark.
    pub(crate) fn forget_replicated(&mut self, high_watermark: Offset) {
        while self.unreplicated.pop_front_if(|txn| txn.last_offset < high_watermark).is_some() {}
    }

    /// Replaces what is known from offset `from` on by the result of a replay.
    pub(crate) fn replace_from(&mut self, from: Offset, replayed: Self) {
        self.unreplicated.retain(|txn| txn.last_offset < from);
        self.first_open = replayed.first_open;
        replayed.unreplicated.into_iter().for_each(|txn| self.push(txn));
    }
}

#[cfg(test)]
#[path = "transactions_tests.rs"]
mod tests;
