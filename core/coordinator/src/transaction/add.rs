//! AddPartitionsToTxn: starts a transaction, extends it, or verifies that it has a partition.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{ProducerId, Tick};

use super::coordinator::Step;
use super::records::batch_bytes;
use super::{
    AddMode, AddPartitions, Response, Transaction, TransactionCoordinator, TransactionState,
    TransactionVersion,
};
use crate::runtime::Outbox;

impl TransactionCoordinator {
    pub(super) fn add(
        &mut self,
        now: Tick,
        add: &AddPartitions,
        out: &mut Outbox<Self>,
    ) -> Result<Step, ResponseError> {
        let id = &add.transactional_id;
        let known = self.transaction(id).ok_or(ResponseError::InvalidProducerIdMapping)?;
        known.check_producer(add.producer)?;
        if self.predates_restore(add.producer.id) {
            return Err(ResponseError::ProducerFenced);
        }
        // The log may have lost an abort of this epoch, or a partition the marker of a transaction
        // that the next would join.
        if add.mode == AddMode::Add(TransactionVersion::V1) && self.is_retired(add.producer.id) {
            return Err(self.refuse_retired(id));
        }
        let is_ongoing = known.state == TransactionState::Ongoing;
        let positions = add.partitions.iter().enumerate();
        let missing: Vec<usize> = positions
            .filter_map(|(at, partition)| (!is_ongoing || !known.contains(partition)).then_some(at))
            .collect();
        let version = match add.mode {
            AddMode::Add(version) if !missing.is_empty() => version,
            _ => return Ok(Step::Respond(Response::Added { missing })),
        };
        if known.state.is_completing() {
            return Ok(Step::Park);
        }
        if self.may_lack_abort(known) {
            return Err(self.refuse_retired(id));
        }
        let mut partitions = add.partitions.clone();
        if is_ongoing {
            partitions.extend_from_slice(&known.partitions);
        }
        partitions.sort();
        partitions.dedup();
        // Each later record of the transaction repeats all of its partitions.
        if batch_bytes(id, &partitions, &known.outcomes) > self.settings.max_batch_bytes {
            tracing::warn!(
                transactional_id = ?id,
                partitions = partitions.len(),
                "a transaction has too many partitions for one record: raise max.message.bytes \
                 of __transaction_state"
            );
            return Err(ResponseError::InvalidRequest);
        }
        let transaction = Transaction {
            next_id: ProducerId::NONE,
            is_renewed: false,
            state: TransactionState::Ongoing,
            version,
            partitions: partitions.into(),
            updated_ms: now.wall_ms,
            started_ms: if is_ongoing { known.started_ms } else { now.wall_ms },
            outcomes: known.outcomes.clone(),
            ..*known
        };
        if !self.has_memory_to_grow(known, &transaction) {
            tracing::debug!(transactional_id = ?id, "no memory for more partitions");
            return Err(ResponseError::ConcurrentTransactions);
        }
        self.store(now, id, transaction, out)?;
        if !is_ongoing {
            self.start_timeout(now, id);
        }
        Ok(Step::Respond(Response::Added { missing: Vec::new() }))
    }
}
