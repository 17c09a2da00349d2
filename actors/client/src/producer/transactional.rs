//! The handle of a transactional producer. It enforces the order of the calls; the actor does the
//! rest.

use std::fmt;
use std::time::Duration;

use ottla_wire::base::TopicPartition;
use tokio::sync::oneshot;

use super::transactions::{Command, Transact};
use super::{Acks, Delivery, Producer, ProducerConfig, Rejections};
use crate::ClientError;
use crate::machine::accumulator::{EncodedBatch, NewRecord, ProduceError, RecordMetadata};
use crate::machine::transactor::{
    GroupOffsets, TransactionCause, TransactionConfig, TransactionError,
};

const NOT_OPEN: TransactionError = TransactionError::InvalidState("no transaction has begun");
const COMMITTING: TransactionError =
    TransactionError::InvalidState("a commit is pending: call commit again for its outcome");

/// Where the application is in the cycle of calls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Idle,
    Open,
    /// `commit` was called, and has not returned an outcome.
    Committing,
}

/// A producer that writes records and consumer offsets in transactions. Consumers with
/// `read_committed` see all of a transaction's records or none. Needs Kafka 2.5 or later.
///
/// Each call waits for at most `max.block.ms`. Dropping a call's future does not cancel what it has
/// started. Dropping the producer aborts its open transaction in the background.
pub struct TransactionalProducer {
    producer: Producer,
    stage: Stage,
}

impl TransactionalProducer {
    /// Starts a producer on this thread, which must run an actix system or a tokio `LocalSet`.
    /// Returns once earlier producers with the same transactional id are fenced, and their last
    /// transaction has ended. Transactions always use `acks=all` and idempotence, whatever `config`
    /// says.
    ///
    /// # Errors
    /// The coordinator cannot be reached, or rejects the id or the timeout.
    pub async fn start(
        mut config: ProducerConfig,
        transactions: TransactionConfig,
    ) -> Result<Self, TransactionError> {
        config.acks = Acks::All;
        config.batching.idempotent = true;
        let producer = Producer::start_with(config, Some(transactions));
        let producer = producer.map_err(|error| TransactionError::Fatal(error.into()))?;
        let started = Self { producer, stage: Stage::Idle };
        started.call(Command::AwaitReady).await?;
        Ok(started)
    }

    /// Begins a transaction. Its timeout starts with its first record or offsets.
    ///
    /// # Errors
    /// The previous transaction has not ended, or the producer has failed.
    pub async fn begin(&mut self) -> Result<(), TransactionError> {
        match self.stage {
            Stage::Idle => self.call(Command::AwaitReady).await?,
            Stage::Open => return Err(TransactionError::InvalidState("a transaction is open")),
            Stage::Committing => return Err(COMMITTING),
        }
        self.stage = Stage::Open;
        Ok(())
    }

    /// Adds a record to the transaction, like [`Producer::send`]. The [`Delivery`] need not be
    /// awaited: if the record fails, so does the commit.
    ///
    /// # Errors
    /// No transaction is open, or the record does not fit into the buffer. The latter dooms the
    /// transaction.
    pub async fn send(&self, record: NewRecord) -> Result<Delivery, TransactionError> {
        self.check_open()?;
        self.producer.send(record).await.map_err(|error| self.fail(error))
    }

    /// Like [`send`](Self::send), with a callback instead of a future. The callback runs on the
    /// producer's thread and must not block.
    ///
    /// # Errors
    /// As [`send`](Self::send). The callback is not called in that case.
    pub async fn send_with(
        &self,
        record: NewRecord,
        call: impl FnOnce(Result<RecordMetadata, ProduceError>) + Send + 'static,
    ) -> Result<(), TransactionError> {
        self.check_open()?;
        self.producer.send_with(record, call).await.map_err(|error| self.fail(error))
    }

    /// Adds an encoded batch to the transaction. Internal to Ottla.
    #[doc(hidden)]
    pub async fn send_batch(
        &self,
        partition: TopicPartition,
        batch: impl Into<EncodedBatch>,
    ) -> Result<Delivery, TransactionError> {
        self.check_open()?;
        self.producer.send_batch(partition, batch).await.map_err(|error| self.fail(error))
    }

    /// The broker's reasons for rejected records.
    #[doc(hidden)]
    #[must_use]
    pub fn rejections(&self) -> &Rejections {
        self.producer.rejections()
    }

    /// Bumps the epoch between two transactions, so that the coordinator does not expire the id.
    #[doc(hidden)]
    pub async fn renew(&mut self) -> Result<(), TransactionError> {
        self.call(Command::Renew).await
    }

    /// Sends all records enqueued so far and waits for their results.
    pub async fn flush(&self) {
        self.producer.flush().await;
    }

    /// Adds a group's offsets to the transaction: they are committed if and when it is.
    /// [`Consumer::poll_for_transaction`](crate::Consumer::poll_for_transaction) returns them with
    /// the records.
    ///
    /// # Errors
    /// No transaction is open, or it must be aborted, for example because the group has rebalanced.
    pub async fn send_offsets(&mut self, offsets: GroupOffsets) -> Result<(), TransactionError> {
        self.check_open()?;
        self.call(Command::SendOffsets(offsets)).await
    }

    /// Waits for the transaction's records and commits it. If any part of it has failed, aborts it
    /// instead. The commit is durable on return, and becomes visible to consumers shortly after.
    ///
    /// # Errors
    /// The transaction is not committed, unless the error
    /// [says that this is unknown](TransactionError::is_outcome_unknown). After
    /// [`TransactionError::CommitPending`], or if the future was dropped, call this again.
    pub async fn commit(&mut self) -> Result<(), TransactionError> {
        let command = match self.stage {
            Stage::Idle => return Err(NOT_OPEN),
            Stage::Open => Command::Commit,
            Stage::Committing => Command::AwaitCommit,
        };
        self.stage = Stage::Committing;
        let result = self.call(command).await;
        if !matches!(result, Err(TransactionError::CommitPending(_))) {
            self.stage = Stage::Idle;
        }
        result
    }

    /// Aborts the open transaction, if there is one. Records that are not sent yet fail.
    ///
    /// # Errors
    /// A commit is pending, the producer has failed, or the coordinator has not responded in time.
    /// In the last case the abort continues.
    pub async fn abort(&mut self) -> Result<(), TransactionError> {
        if self.stage == Stage::Committing {
            return Err(COMMITTING);
        }
        self.stage = Stage::Idle;
        self.call(Command::Abort).await
    }

    /// Aborts the open transaction, or lets a pending commit finish, and waits up to `limit` for
    /// that.
    pub async fn close(self, limit: Duration) {
        if let Ok(Err(error)) = tokio::time::timeout(limit, self.call(Command::Abort)).await {
            tracing::debug!(%error, "could not end the transaction of a closing producer");
        }
    }

    fn check_open(&self) -> Result<(), TransactionError> {
        match self.stage {
            Stage::Idle => Err(NOT_OPEN),
            Stage::Open => Ok(()),
            Stage::Committing => Err(COMMITTING),
        }
    }

    /// Dooms the transaction, which would be incomplete without the rejected record.
    fn fail(&self, error: ProduceError) -> TransactionError {
        let cause = TransactionCause::Record(error);
        self.producer.tell(Transact { command: Command::Fail(cause.clone()), reply: None });
        TransactionError::Abortable(cause)
    }

    async fn call(&self, command: Command) -> Result<(), TransactionError> {
        let (reply, result) = oneshot::channel();
        self.producer.tell(Transact { command, reply: Some(reply) });
        result.await.unwrap_or_else(|_| {
            let cause = TransactionCause::Request(ClientError::Closed);
            Err(match self.stage {
                Stage::Committing => TransactionError::CommitUnknown(cause),
                Stage::Idle | Stage::Open => TransactionError::Fatal(cause),
            })
        })
    }
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionalProducer").field("stage", &self.stage).finish_non_exhaustive()
    }
}
