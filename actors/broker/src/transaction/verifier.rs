//! Connects a partition's verification of transactional appends to the coordinators.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_config::redriven_group;
use ottla_coordinator::transaction::{
    AddMode, AddPartitions, Producer, TransactionVersion, TransactionalId,
};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{ProducerEpoch, ProducerId, TopicPartition};
use parking_lot::Mutex;

use super::TransactionsHandle;
use crate::partition::messages::{AppendConditions, TransactionVerifier};

struct Verifier {
    transactions: TransactionsHandle,
    transactional_id: TransactionalId,
    mode: AddMode,
    /// The partitions that the first question adds along with its own. The coordinator then writes
    /// one record for them all, and their own questions wait only for that one.
    companions: Mutex<Vec<TopicPartition>>,
}

impl TransactionsHandle {
    /// The conditions for appending transactional batches of `transactional_id`. `companions` may
    /// name the partitions that are written at the same time.
    pub(crate) fn append_conditions(
        &self,
        transactional_id: TransactionalId,
        mode: AddMode,
        companions: Vec<TopicPartition>,
    ) -> AppendConditions {
        let companions = Mutex::new(companions);
        let verifier = Verifier { transactions: self.clone(), transactional_id, mode, companions };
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
        let mut partitions = std::mem::take(&mut *self.companions.lock());
        partitions.retain(|other| other != partition);
        partitions.push(partition.clone());
        let add = AddPartitions {
            transactional_id: Arc::clone(&self.transactional_id),
            producer: Producer { id, epoch },
            partitions,
            mode: self.mode,
        };
        self.transactions.add_for_write(add, |mut results| {
            reply.send(results.pop().expect("each partition has a result"));
        });
    }

    fn is_redrive(&self) -> bool {
        redriven_group(&self.transactional_id).is_some()
    }
}
