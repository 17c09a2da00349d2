//! Where producers of transaction version 1 have committed, for partitions that lose a marker.
//!
//! All transactions of such a producer share an epoch, so only their offsets tell them apart. A
//! completion record therefore says how far each partition was committed once it had the marker.
//! The producer's next transaction waits for that record, and so begins at or above that offset.

use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::{Producer, Transaction, TransactionState, TransactionVersion};

/// The most ranges that one coordinator remembers. The leader fsyncs these markers, so only a
/// failed disk or an unclean election loses them, and then the latest ones.
const MAX_RANGES: usize = 8_192;

/// The high watermark of a partition after a marker was committed there.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MarkerBound {
    /// The topic's id. A topic that is created anew starts its epochs and offsets again.
    pub topic_id: TopicId,
    /// The leader's epoch. A log that loses its tail assigns the same offsets again in a later one.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark.
    pub offset: Offset,
}

impl MarkerBound {
    /// Appends the bound to a record or a tagged field.
    pub fn write(&self, out: &mut Writer) {
        out.uuid(self.topic_id);
        out.i32(self.leader_epoch.0);
        out.i64(self.offset.0);
    }

    /// Reads what [`Self::write`] wrote.
    ///
    /// # Errors
    /// The input is truncated.
    pub fn read<E: From<FieldError>>(input: &mut Reader<'_, E>) -> Result<Self, E> {
        let topic_id = input.uuid()?;
        Ok(Self { topic_id, leader_epoch: LeaderEpoch(input.i32()?), offset: Offset(input.i64()?) })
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
    /// Each range with the number of its last update. An abort leaves `None` until the next bound.
    ranges: HashMap<(Producer, TopicPartition), (Option<CommitRange>, usize)>,
    updates: usize,
}

impl CommitRanges {
    pub(super) fn get(
        &self,
        producer: Producer,
        partition: &TopicPartition,
    ) -> Option<CommitRange> {
        self.ranges.get(&(producer, partition.clone()))?.0
    }

    /// Replays a record of `transaction`, with the `bounds` of its markers if it is a completion.
    pub(super) fn replay(
        &mut self,
        transaction: &Transaction,
        bounds: Vec<(TopicPartition, MarkerBound)>,
    ) {
        let Transaction { producer, state, version, partitions, outcomes, .. } = transaction;
        if (*state, *version) == (TransactionState::PrepareAbort, TransactionVersion::V1) {
            // A completion may lack bounds, so it is the decision that ends the ranges.
            partitions.iter().for_each(|it| self.set((*producer, it.clone()), None));
        }
        // The record of an abort may have been compacted, or its entry evicted.
        let has_abort = outcomes.has_abort_in_epoch || *state == TransactionState::CompleteAbort;
        for (partition, end) in bounds {
            let key = (*producer, partition);
            let start = match self.ranges.get(&key) {
                Some((Some(range), _)) if range.end.topic_id == end.topic_id => range.start,
                Some((Some(_), _)) | None if !has_abort => Offset::ZERO,
                _ => end.offset,
            };
            self.set(key, Some(CommitRange { start, end }));
        }
    }

    fn set(&mut self, key: (Producer, TopicPartition), range: Option<CommitRange>) {
        self.updates += 1;
        self.ranges.insert(key, (range, self.updates));
        if self.ranges.len() > MAX_RANGES {
            self.ranges.retain(|_, (_, updated)| self.updates - *updated < MAX_RANGES / 2);
        }
    }
}
