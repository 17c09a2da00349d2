//! Hands a transaction's batch to its producer, and converts the result.

use std::sync::Arc;

use kafka_protocol::error::ResponseError;
use ottla_client::{ProduceError, TransactionCause};
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource};

use super::{Transaction, session};
use crate::engine::append::{explain, uses_append_time};
use crate::engine::{Appended, Batch, EngineError, Topic};

impl Transaction {
    /// Writes a batch, and waits for it until the topic handle's timeout has passed.
    pub(super) async fn write(
        &self,
        topic: &Topic,
        partition: Option<i32>,
        batch: Batch,
    ) -> Result<Appended, EngineError> {
        let shared = &self.shared;
        // Another engine would look for this transaction in its own cluster.
        if !Arc::ptr_eq(shared, topic.shared()) {
            let message = Some("the topic handle belongs to another engine".to_owned());
            return Err(EngineError::Refused { code: ResponseError::InvalidRequest, message });
        }
        shared.check(Operation::Write, Resource::topic(topic.name()))?;
        topic.ensure_exists().await?;
        let index = partition.map_or_else(|| topic.pick_partition(&batch.keys()), Ok)?;
        let batch = batch.for_producer(shared.clock())?;
        let (count, bytes) = (batch.records.len(), batch.records.size_in_bytes());
        let producer = self.session.as_ref().expect("it is open").producer();
        let rejected = |error| {
            if let ProduceError::TooLarge { size: bytes, limit } = error {
                return EngineError::TooLarge { bytes, limit };
            }
            let code = session::code_of(&TransactionCause::Record(error));
            let reason = producer.rejections().last_with(topic.name(), code);
            let message = explain(topic, index, bytes, code).or(reason);
            EngineError::Records { code, message, records: Vec::new() }
        };
        // The producer would wait for the partition to be added.
        if !(0..topic.partition_count()?).contains(&index) {
            return Err(rejected(ProduceError::UnknownPartition));
        }
        let send = async {
            let delivery = producer.send_batch(topic.at(index), batch).await;
            let delivery = delivery.map_err(|error| match error.cause() {
                Some(TransactionCause::Record(error)) => rejected(*error),
                _ => session::failed(shared, &error),
            })?;
            delivery.await.map_err(rejected)
        };
        let written = tokio::select! {
            biased;
            () = shared.until_stopped() => return Err(EngineError::Stopped),
            written = tokio::time::timeout(topic.leader_timeout(), send) => written,
        };
        let written = written.map_err(|_| PartitionError::TimedOut)??;
        Ok(Appended {
            partition: index,
            first_offset: written.offset,
            last_offset: written.offset.plus(count as i64 - 1),
            log_append_time: uses_append_time(topic).then_some(written.timestamp),
        })
    }
}
