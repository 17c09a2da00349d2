//! The methods of the consumer handle for reading, processing and writing exactly once.

use std::time::Duration;

use super::group::offsets;
use super::shared::State;
use super::{Consumer, ConsumerError};
use crate::machine::fetcher::ConsumerRecord;
use crate::machine::transactor::GroupOffsets;

/// The input of one transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TransactionInput {
    /// The records to process.
    pub records: Vec<ConsumerRecord>,
    /// The consumer's positions after these records, for
    /// [`TransactionalProducer::send_offsets`](crate::TransactionalProducer::send_offsets).
    pub offsets: GroupOffsets,
}

impl Consumer {
    /// Like [`poll`](Self::poll), but also returns the offsets to commit with the records' results.
    /// They name the group generation in which the records were read, so the transaction fails if
    /// the group has rebalanced since. Use one transaction per call.
    ///
    /// From the first call on, the consumer no longer commits automatically.
    ///
    /// # Errors
    /// The consumer has no group, or as [`poll`](Self::poll).
    pub async fn poll_for_transaction(
        &self,
        limit: Duration,
    ) -> Result<TransactionInput, ConsumerError> {
        let group = self.group.as_deref().ok_or(ConsumerError::NoGroup)?;
        self.shared.lock().is_transactional = true;
        let mut taken = GroupOffsets::new(group, super::Offsets::new());
        let snapshot = |state: &State| {
            taken.member = state.identity.clone().filter(|_| !state.manual);
            taken.offsets = offsets(state.fetcher.positions());
        };
        let records = self.read(self.max_poll_records, Some(limit), snapshot).await?;
        Ok(TransactionInput { records, offsets: taken })
    }

    /// Moves all assigned partitions back to the group's committed offsets, to read the input of an
    /// aborted transaction again. A partition without a committed offset returns to where this
    /// consumer began to read it.
    ///
    /// # Errors
    /// The consumer has no group.
    pub fn seek_to_committed(&self) -> Result<(), ConsumerError> {
        self.group.as_ref().ok_or(ConsumerError::NoGroup)?;
        self.change(|state| state.fetcher.seek_to_committed());
        Ok(())
    }
}
