//! Transactions: appends and group offsets that take effect together or not at all.
//!
//! Each transactional id has one of the client's transactional producers, which does the work.
//!
//! | file | provides |
//! |---|---|
//! | `session` | lends an id's producer to one transaction at a time; the pools of ids |
//! | `append` | hands a batch to the producer |
//! | `recovery` | aborts the transactions that a crash of this engine left open |

mod append;
mod recovery;
mod session;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Once};
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_broker::node::Node;
use ottla_client::GroupOffsets;
use ottla_client::consumer::OffsetAndMetadata;
use ottla_metadata::acl::{Operation, Resource};
use ottla_wire::base::Offset;
use parking_lot::Mutex;
pub(super) use recovery::recover;
use session::{Outcome, Session, Sessions};
use tokio::sync::RwLock;

use super::clients::Clients;
use super::group::by_partition;
use super::shared::Shared;
use super::{Appended, Batch, Engine, EngineError, Group, Partition, Topic};

/// How long a stopping engine waits for the commits and aborts that have begun.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);

/// What the transactions of one engine share.
pub(super) struct Transactions {
    /// The transactional ids of [`Engine::transaction`].
    own: Arc<Sessions>,
    /// Each commit or abort holds a read lock, so a write lock waits for all.
    ending: Arc<RwLock<()>>,
    recovery: Once,
}

impl Transactions {
    pub(super) fn new(node: &Node, clients: &Clients) -> Self {
        Self { own: Sessions::own(node, clients), ending: Arc::default(), recovery: Once::new() }
    }

    /// Gives the aborts that have begun a moment to complete, so that they do not hold up readers
    /// after the next start.
    pub(super) async fn drain(&self) {
        drop(tokio::time::timeout(DRAIN_TIMEOUT, self.ending.write()).await);
    }

    /// Stops the idle producers of the engine's own ids.
    pub(super) fn close(&self) {
        self.own.close();
    }
}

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
    /// `None` once the transaction is ending.
    session: Option<Session>,
    calls: Calls,
}

/// What has become of a transaction's calls. The producer knows only of those that reach it.
#[derive(Default)]
struct Calls(Mutex<CallState>);

#[derive(Default)]
struct CallState {
    /// The calls that have begun and not returned.
    unfinished: usize,
    failure: Option<EngineError>,
}

impl Calls {
    /// Runs a call of the transaction, which is doomed unless the call succeeds.
    async fn track<T>(
        &self,
        call: impl Future<Output = Result<T, EngineError>>,
    ) -> Result<T, EngineError> {
        {
            let mut state = self.0.lock();
            state.failure.clone().map_or(Ok(()), Err)?;
            state.unfinished += 1;
        }
        let result = call.await;
        let mut state = self.0.lock();
        state.unfinished -= 1;
        if let Err(error) = &result {
            state.failure.get_or_insert_with(|| error.clone());
        }
        result
    }

    /// Why the transaction cannot be committed.
    fn failure(&mut self) -> Option<EngineError> {
        let state = self.0.get_mut();
        let cancelled = || EngineError::Refused {
            code: ResponseError::TransactionAbortable,
            message: Some("a call of the transaction was cancelled before it completed".to_owned()),
        };
        state.failure.clone().or_else(|| (state.unfinished > 0).then(cancelled))
    }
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
        async move { Transaction::begin(&shared, &shared.transactions.own).await }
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
        let shared = Arc::clone(&self.shared);
        let sessions = Sessions::named(shared.node_until_shutdown(), &shared.clients, id, timeout);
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
        let session = Some(sessions.take(shared).await?);
        Ok(Self { shared: Arc::clone(shared), session, calls: Calls::default() })
    }

    /// Appends a batch to the partition that [`Topic::append`] would pick, and waits for all
    /// in-sync replicas. Appends to different partitions can run concurrently.
    ///
    /// # Errors
    /// Fails like [`Topic::append`], or if the transaction has timed out or was fenced.
    pub async fn append(&self, topic: &Topic, batch: Batch) -> Result<Appended, EngineError> {
        self.calls.track(self.write(topic, None, batch)).await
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
        self.calls.track(self.write(partition.topic(), Some(partition.index()), batch)).await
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
        let (shared, session) = (&self.shared, self.session.as_mut().expect("it is open"));
        let send = async {
            shared.check(Operation::Read, Resource::group(group.id()))?;
            shared.check(Operation::Read, Resource::topic(topic))?;
            let offsets = by_partition(shared, topic, offsets)?.into_iter();
            let offsets = offsets.map(|(it, offset)| (it, OffsetAndMetadata::at(offset))).collect();
            let sent = session.producer_mut().send_offsets(GroupOffsets::new(group.id(), offsets));
            sent.await.map_err(|error| session::failed(shared, &error))
        };
        self.calls.track(send).await
    }

    /// Commits the transaction. The commit is durable on return, and becomes visible to readers
    /// shortly after. Dropping the future once it has been polled does not cancel the commit.
    ///
    /// # Errors
    /// After [`EngineError::CommitUnknown`] the transaction may or may not be committed. After any
    /// other error it is not.
    pub async fn commit(mut self) -> Result<(), EngineError> {
        self.shared.node()?;
        let Some(failure) = self.calls.failure() else { return self.end(Outcome::Commit).await };
        // Only the abort shows whether a call has failed because the producer was fenced.
        let aborted = self.end(Outcome::Abort).await;
        Err(aborted
            .err()
            .filter(|it| it.code() == ResponseError::ProducerFenced)
            .unwrap_or(failure))
    }

    /// Aborts the transaction and waits until the coordinator has recorded that.
    ///
    /// # Errors
    /// Fails if the producer was fenced, or the coordinator is unavailable. The transaction is
    /// aborted regardless, at the latest after its timeout.
    pub async fn abort(mut self) -> Result<(), EngineError> {
        self.end(Outcome::Abort).await
    }

    async fn end(&mut self, outcome: Outcome) -> Result<(), EngineError> {
        self.session.take().expect("it is open").end(&self.shared, outcome).await
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        if let Some(session) = self.session.take() {
            drop(session.end(&self.shared, Outcome::Abort));
        }
    }
}

impl fmt::Debug for Transaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = self.session.as_ref().map(Session::id);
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
