//! Writes a consumer's output and commits its offsets. This runs on the client's thread, so that a
//! blocking handler cannot hold a transaction open.

use std::sync::Arc;

use futures_util::FutureExt;
use kafka_protocol::error::ResponseError;

use super::status::Status;
use crate::consumer::Offsets;
use crate::{
    Consumer, Error, GroupOffsets, Identity, NewRecord, ProduceError, Producer, TransactionConfig,
    TransactionalProducer,
};

/// What to commit.
pub(super) struct Commit {
    pub(super) member: Identity,
    pub(super) offsets: Offsets,
    pub(super) output: Vec<NewRecord>,
}

/// A producer for a consumer's output. It is not used again after an error.
pub(super) enum Committer {
    AtLeastOnce(Producer),
    ExactlyOnce(TransactionalProducer),
}

impl Committer {
    /// Starts a producer, which ends the transaction that its predecessor has left open.
    pub(super) async fn start(status: Arc<Status>, id: String) -> Result<Self, Error> {
        let settings = &status.options.settings;
        let config = settings.producer.clone();
        if !status.options.is_exactly_once {
            return Ok(Self::AtLeastOnce(Producer::start(config)?));
        }
        let timeout = settings.transaction_timeout;
        let transactions = TransactionConfig { timeout, ..TransactionConfig::new(id) };
        Ok(Self::ExactlyOnce(TransactionalProducer::start(config, transactions).await?))
    }

    pub(super) async fn commit(
        &mut self,
        status: &Status,
        consumer: &Consumer,
        commit: Commit,
    ) -> Result<(), Error> {
        let Commit { member, offsets, output } = commit;
        match self {
            Self::AtLeastOnce(producer) => {
                write(producer, output).await?;
                Ok(consumer.commit_as(member, offsets).await?)
            }
            // Offsets without output take a transaction too: a delayed plain commit could move them
            // back behind a later transaction.
            Self::ExactlyOnce(producer) => {
                let mut deliveries = Vec::with_capacity(output.len());
                let group = status.options.group.clone();
                let transaction = async {
                    producer.begin().await?;
                    for record in output {
                        deliveries.push((record.topic.clone(), producer.send(record).await?));
                    }
                    producer
                        .send_offsets(GroupOffsets { group, member: Some(member), offsets })
                        .await?;
                    producer.commit().await
                };
                let Err(error) = transaction.await else { return Ok(()) };
                // Name the topic of the record that doomed the transaction, if one did.
                let aborted = ProduceError::Refused(ResponseError::TransactionAbortable);
                let failed = deliveries.into_iter().find_map(|(topic, delivery)| {
                    let cause = tokio::task::unconstrained(delivery).now_or_never()?.err()?;
                    (cause != aborted).then_some(Error::send(topic, cause))
                });
                Err(failed.unwrap_or(error.into()))
            }
        }
    }
}

/// Writes records and waits for their acknowledgements.
pub(super) async fn write(producer: &Producer, output: Vec<NewRecord>) -> Result<(), Error> {
    let mut deliveries = Vec::with_capacity(output.len());
    for record in output {
        let topic = record.topic.clone();
        match producer.send(record).await {
            Ok(delivery) => deliveries.push((topic, delivery)),
            Err(cause) => return Err(Error::send(topic, cause)),
        }
    }
    for (topic, delivery) in deliveries {
        delivery.await.map_err(|cause| Error::send(topic, cause))?;
    }
    Ok(())
}
