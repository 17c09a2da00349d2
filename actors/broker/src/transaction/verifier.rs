//! Connects a partition's verification of transactional appends to the coordinators.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_coordinator::transaction::{
    AddMode, AddPartitions, Producer, TransactionVersion, TransactionalId,
};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};

use super::TransactionsHandle;
use crate::partition::messages::{AppendConditions, TransactionVerifier};

struct Verifier {
    transactions: TransactionsHandle,
    transactional_id: TransactionalId,
    mode: AddMode,
}

impl TransactionsHandle {
    /// The conditions for appending a transactional batch of `transactional_id`.
    pub(crate) fn append_conditions(
        &self,
        transactional_id: TransactionalId,
        mode: AddMode,
    ) -> AppendConditions {
        let verifier = Verifier { transactions: self.clone(), transactional_id, mode };
        AppendConditions {
            verifier: Some(Arc::new(verifier)),
            bumps_epoch: mode == AddMode::Add(TransactionVersion::V2),
            ..AppendConditions::default()
        }
    }
}

impl TransactionVerifier for Verifier {
    fn verify(
        &self,
        partition: &TopicPartition,
        id: ProducerId,
        epoch: ProducerEpoch,
        reply: ReplyPort<Result<(), ResponseError>>,
    ) {
        let add = AddPartitions {
            transactional_id: Arc::clone(&self.transactional_id),
            producer: Producer { id, epoch },
            partitions: vec![partition.clone()],
            mode: self.mode,
        };
        self.transactions.add_for_write(add, |results| reply.send(results.into_iter().collect()));
    }
}
