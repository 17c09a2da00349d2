//! Transactions: appends and group offsets that take effect together or not at all.
//!
//! The protocol is the client's `Transactor` state machine, always in transaction version 2.
//!
//! | file | provides |
//! |---|---|
//! | `session` | one transactional id: runs the machine in the caller's task; the pools of ids |
//! | `coordinator` | turns the machine's requests into messages, or requests to another broker |
//! | `append` | writes a transactional batch, and retries it with the same sequence number |
//! | `finisher` | the actor that ends the transactions that their callers have dropped |
//! | `recovery` | aborts the transactions that a crash of this engine left open |

mod append;
mod coordinator;
mod finisher;
mod recovery;
mod session;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use append::Writes;
pub(super) use finisher::Finisher;
use ottla_client::consumer::OffsetAndMetadata;
use ottla_client::machine::transactor::Goal;
use ottla_client::{ClientError, GroupOffsets, TransactionCause};
use ottla_log::partition::PartitionError;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::{Offset, TopicPartition};
use session::Session;
pub(super) use session::Sessions;

use super::shared::Shared;
use super::{Appended, Batch, Engine, EngineError, Group, Partition, Topic};

/// An open transaction. Readers of committed records, as the engine's handles are by default, see
/// its records once it is committed, and never if it is aborted. Dropping it aborts it.
///
/// After any error in a transaction, or an append whose future was dropped, it can only be aborted;
/// [`commit`](Self::commit) then does that and fails.
///
/// ```
/// # use ottla::{Batch, Engine, Offset, ReadOptions};
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let (debits, credits) = (engine.topic("debits"), engine.topic("credits"));
/// let transfer = engine.transaction().await?;
/// transfer.append(&debits, Batch::keyed("alice", "100")).await?;
/// transfer.append(&credits, Batch::keyed("bob", "100")).await?;
///
/// let committed = credits.partition(0);
/// assert!(committed.read(Offset(0)).await?.records.is_empty());
/// transfer.commit().await?;
/// let read = committed.read_with(Offset(0), ReadOptions::wait(Duration::from_secs(60))).await?;
/// assert_eq!(read.records.len(), 1);
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[must_use = "a transaction is aborted when it is dropped"]
pub struct Transaction {
    shared: Arc<Shared>,
    /// `None` only while the transaction is being dropped.
    session: Option<Session>,
    writes: Writes,
}

/// The holder of a transactional id, which runs one transaction at a time. Clones share it.
///
/// ```
/// # use ottla::{Batch, Engine, ErrorCode};
/// # use std::time::Duration;
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// # let engine = Engine::ephemeral().without_listener().start().await?;
/// let timeout = Duration::from_secs(60);
/// let old = engine.transactional_producer("billing", timeout).await?;
/// let transaction = old.begin().await?;
/// transaction.append(&engine.topic("bills"), Batch::value("one espresso")).await?;
///
/// // a successor, in any process, aborts that transaction and fences its producer
/// let new = engine.transactional_producer("billing", timeout).await?;
/// assert_eq!(transaction.commit().await.unwrap_err().code(), ErrorCode::ProducerFenced);
/// new.begin().await?.commit().await?;
/// # engine.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
#[derive(Clone)]
pub struct TransactionalProducer {
    shared: Arc<Shared>,
    sessions: Arc<Sessions>,
}

impl Engine {
    /// Begins a transaction under one of the engine's own transactional ids. Up to 64 can be open
    /// at a time; further calls wait. The coordinator aborts one that stays open for a minute.
    ///
    /// To continue work exactly once after a crash, use
    /// [`transactional_producer`](Self::transactional_producer) instead.
    ///
    /// # Errors
    /// Fails if there is no transaction coordinator for 30 seconds, or the engine has been stopped.
    pub fn transaction(
        &self,
    ) -> impl Future<Output = Result<Transaction, EngineError>> + Send + use<> {
        let shared = Arc::clone(&self.shared);
        async move { Transaction::begin(&shared, &shared.own_sessions).await }
    }

    /// Takes over a transactional id: fences its earlier holders, in this or any other process, and
    /// waits until their last transaction has ended. The coordinator aborts a transaction that
    /// stays open for longer than `timeout`.
    ///
    /// # Errors
    /// Fails if the id is empty or the timeout exceeds `transaction.max.timeout.ms`, and otherwise
    /// like [`transaction`](Self::transaction).
    pub fn transactional_producer(
        &self,
        id: &str,
        timeout: Duration,
    ) -> impl Future<Output = Result<TransactionalProducer, EngineError>> + Send + use<> {
        let (shared, sessions) = (Arc::clone(&self.shared), Sessions::named(id, timeout));
        async move {
            sessions.take(&shared).await?;
            Ok(TransactionalProducer { shared, sessions })
        }
    }
}

impl TransactionalProducer {
    /// Begins a transaction, once the previous one has ended.
    ///
    /// # Errors
    /// Fails like [`Engine::transaction`]. A producer that has been fenced fails for good, with
    /// [`ErrorCode::ProducerFenced`](crate::ErrorCode::ProducerFenced).
    pub async fn begin(&self) -> Result<Transaction, EngineError> {
        Transaction::begin(&self.shared, &self.sessions).await
    }
}

impl Transaction {
    async fn begin(shared: &Arc<Shared>, sessions: &Arc<Sessions>) -> Result<Self, EngineError> {
        let session = sessions.take(shared).await?;
        let producer = session.machine().producer().expect("a ready session has a producer id");
        let writes = Writes::new(session.machine().id().into(), producer);
        Ok(Self { shared: Arc::clone(shared), session: Some(session), writes })
    }

    /// Appends a batch to the partition that [`Topic::append`] would pick, and waits for all
    /// in-sync replicas. Appends to different partitions can run concurrently.
    ///
    /// # Errors
    /// Fails like [`Topic::append`], or if the transaction has timed out or was fenced.
    pub async fn append(&self, topic: &Topic, batch: Batch) -> Result<Appended, EngineError> {
        self.writes.append(&self.shared, topic, None, batch).await
    }

    /// Like [`append`](Self::append), to a given partition.
    ///
    /// # Errors
    /// Fails like [`append`](Self::append).
    pub async fn append_to(
        &self,
        partition: &Partition,
        batch: Batch,
    ) -> Result<Appended, EngineError> {
        self.writes.append(&self.shared, partition.topic(), Some(partition.index()), batch).await
    }

    /// Adds a group's next offsets to read, for partitions of one topic. They are committed if and
    /// when the transaction is; until then [`Group::committed`] waits.
    ///
    /// # Errors
    /// Fails if a partition does not exist, or the group's coordinator is unavailable.
    pub async fn send_offsets(
        &mut self,
        group: &Group,
        topic: &str,
        offsets: &BTreeMap<i32, Offset>,
    ) -> Result<(), EngineError> {
        let offsets = offsets.iter().map(|(index, offset)| {
            (TopicPartition::new(topic, *index), OffsetAndMetadata::at(*offset))
        });
        let offsets = GroupOffsets::new(group.id(), offsets.collect());
        let session = self.session.as_mut().expect("the transaction is open");
        let shared = &self.shared;
        let send = async {
            shared.check(Operation::Read, Resource::group(group.id()))?;
            shared.check(Operation::Read, Resource::topic(topic))?;
            let image = shared.node()?.image.load_full();
            if offsets.offsets.keys().any(|it| image.partition(topic, it.partition).is_none()) {
                return Err(PartitionError::UnknownPartition.into());
            }
            Group::new(Arc::clone(shared), group.id()).ensure_coordinator().await?;
            session.machine_mut().on_offsets(offsets);
            session.reach(shared, Goal::OffsetsSent).await
        };
        self.writes.track(send).await
    }

    /// Commits the transaction. The commit is durable on return, and becomes visible to readers
    /// shortly after. Dropping the future once it has been polled does not cancel the commit.
    ///
    /// # Errors
    /// After [`EngineError::CommitUnknown`] the transaction may or may not be committed. After any
    /// other error it is not.
    pub async fn commit(mut self) -> Result<(), EngineError> {
        self.shared.node()?;
        let (shared, failure) = (Arc::clone(&self.shared), self.writes.failure());
        let session = self.settle_writes();
        session.machine_mut().on_commit();
        let result = session.reach(&shared, Goal::Committed).await;
        match (result, failure) {
            // The machine knows only the error code of the write that failed.
            (Err(error), Some(failure)) if !session::is_fenced(&error) => Err(failure),
            (result, _) => result,
        }
    }

    /// Aborts the transaction and waits until the coordinator has recorded that.
    ///
    /// # Errors
    /// Fails if the producer was fenced, or the coordinator is unavailable. The transaction is
    /// aborted regardless, at the latest after its timeout.
    pub async fn abort(mut self) -> Result<(), EngineError> {
        let shared = Arc::clone(&self.shared);
        let session = self.settle_writes();
        session.machine_mut().on_abort();
        session.reach(&shared, Goal::Ready).await
    }

    /// Tells the machine what the appends have done. They borrow the transaction, so none is left.
    fn settle_writes(&mut self) -> &mut Session {
        let session = self.session.as_mut().expect("the transaction is open");
        let machine = session.machine_mut();
        let failure = self.writes.failure();
        self.writes.take_partitions().for_each(|partition| machine.on_write(&partition));
        if let Some(error) = failure {
            machine.on_failure(TransactionCause::Request(ClientError::Refused(error.code())));
        }
        session
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if !self.writes.is_settled() {
            self.settle_writes().machine_mut().on_abort();
        }
        if let Some(session) = self.session.take().filter(|it| it.machine().is_ending()) {
            Finisher::finish(&self.shared, session);
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.session.as_ref().map(|session| session.machine().id());
        f.debug_struct("Transaction").field("id", &id).finish_non_exhaustive()
    }
}

impl fmt::Debug for TransactionalProducer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TransactionalProducer").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
