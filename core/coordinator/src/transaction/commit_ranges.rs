//! Where producers of transaction version 1 have committed, for partitions that lose a marker.
//!
//! All transactions of such a producer share an epoch, so only their offsets tell them apart. A
//! completion record therefore says how far each partition was committed once it had the marker.
//! The producer's next transaction waits for that record, and so begins at or above that offset.

use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicPartition};

use super::{Producer, Transaction, TransactionState};

/// The most ranges that one coordinator remembers. Only markers of the last seconds are at risk.
const MAX_RANGES: usize = 8_192;

/// The high watermark of a partition after a marker was committed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerBound {
    /// The leader's epoch. A log that loses its tail assigns the same offsets again in a later one.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark.
    pub offset: Offset,
}

impl MarkerBound {
    /// Appends the bound to a record or a tagged field.
    pub fn write(&self, out: &mut Writer) {
        out.i32(self.leader_epoch.0);
        out.i64(self.offset.0);
    }

    /// Reads what [`Self::write`] wrote.
    ///
    /// # Errors
    /// The input is truncated.
    pub fn read<E: From<FieldError>>(input: &mut Reader<'_, E>) -> Result<Self, E> {
        Ok(Self { leader_epoch: LeaderEpoch(input.i32()?), offset: Offset(input.i64()?) })
    }
}

/// A part of a partition in which all transactions of one producer were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CommitRange {
    /// The first offset.
    pub start: Offset,
    /// The exclusive end.
    pub end: MarkerBound,
}

/// The latest range of each recent producer and partition.
#[derive(Debug, Default)]
pub(super) struct CommitRanges {
    /// Each range with the number of its last update.
    ranges: HashMap<(Producer, TopicPartition), (CommitRange, usize)>,
    updates: usize,
}

impl CommitRanges {
    pub(super) fn get(
        &self,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Option<CommitRange> {
        self.ranges.get(&(producer, partition.clone())).map(|(range, _)| *range)
    }

    /// Replays a record of `transaction`, with the `bounds` of its markers if it is a completion.
    pub(super) fn replay(
        &mut self,
        transaction: &Transaction,
        bounds: Vec<(TopicPartition, MarkerBound)>,
    ) {
        let Transaction { producer, state, partitions, outcomes, .. } = transaction;
        if *state == TransactionState::PrepareAbort && !self.ranges.is_empty() {
            // A completion may lack bounds, so it is the decision that ends the ranges.
            for partition in partitions.iter() {
                self.ranges.remove(&(*producer, partition.clone()));
            }
        }
        for (partition, end) in bounds {
            self.updates += 1;
            // A new range must not reach below an abort, whose offset may be unknown.
            let has_abort =
                outcomes.has_abort_in_epoch || *state == TransactionState::CompleteAbort;
            let start = if has_abort { end.offset } else { Offset::ZERO };
            let entry = self.ranges.entry((*producer, partition));
            let (range, updated) = entry.or_insert((CommitRange { start, end }, 0));
            (range.end, *updated) = (end, self.updates);
            if self.ranges.len() > MAX_RANGES {
                self.ranges.retain(|_, (_, updated)| self.updates - *updated < MAX_RANGES / 2);
            }
        }
    }
}
