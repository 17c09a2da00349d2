//! Recognises the batches of aborted transactions in fetched records (KIP-98).

use std::collections::VecDeque;

use ottla_wire::base::{HashSet, Offset, ProducerId};
use ottla_wire::record::{Batch, Marker};

/// The aborted transactions that a leader listed with the records of one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AbortedTransactions {
    /// The transactions that begin after the last batch seen, by first offset.
    ahead: VecDeque<(Offset, ProducerId)>,
    /// The producers whose aborted transaction has begun, and whose marker has not been seen.
    open: HashSet<ProducerId>,
}

impl AbortedTransactions {
    /// Takes each transaction's first offset and producer, in any order.
    #[must_use]
    pub fn new(mut aborted: Vec<(Offset, ProducerId)>) -> Self {
        aborted.sort_unstable();
        Self { ahead: aborted.into(), open: HashSet::default() }
    }

    /// Whether a batch holds aborted records. Must be called for every batch, in order.
    pub fn is_aborted(&mut self, batch: &Batch<'_>) -> bool {
        let header = &batch.header;
        let has_begun = |(first, _): &mut (Offset, ProducerId)| *first <= header.last_offset();
        while let Some((_, producer)) = self.ahead.pop_front_if(has_begun) {
            self.open.insert(producer);
        }
        if !header.is_transactional() || !self.open.contains(&header.producer_id) {
            return false;
        }
        if Marker::parse(batch).is_some_and(|marker| !marker.commit) {
            self.open.remove(&header.producer_id);
        }
        !header.is_control()
    }
}
