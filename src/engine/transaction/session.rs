//! Sessions: the producer of one transactional id each, lent to one transaction at a time.
//!
//! A session begins and ends its transaction on the thread of the handles' client, so that a caller
//! who is cancelled leaves nothing half done. That work holds no [`Shared`], which would keep the
//! log directories of a stopped engine locked.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_broker::node::Node;
use ottla_client::{
    ProduceError, ProducerConfig, TransactionCause, TransactionConfig, TransactionError,
    TransactionalProducer,
};
use ottla_metadata::acl::{Operation, Resource};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::engine::clients::{COORDINATOR_TIMEOUT, Clients};
use crate::engine::shared::Shared;
use crate::engine::{EngineError, admin_client};

/// The number of the engine's own transactional ids.
const OWN_IDS: usize = 64;
/// Their transaction timeout, unless `transaction.max.timeout.ms` is lower.
const OWN_TIMEOUT_MS: u64 = 60_000;

const MAX_BACKOFF_MS: u64 = 100;

/// How a transaction is to end.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Outcome {
    Commit,
    Abort,
}

struct State {
    config: TransactionConfig,
    /// `None` until the id has been taken over.
    producer: Option<TransactionalProducer>,
    /// When the id was taken over or renewed, on the broker's monotonic clock.
    renewed_ms: u64,
    /// Whether the last commit has outlasted its caller's wait.
    is_commit_pending: bool,
}

impl State {
    fn new(config: TransactionConfig) -> Self {
        Self { config, producer: None, renewed_ms: 0, is_commit_pending: false }
    }

    /// Begins a transaction, once the previous one has ended.
    async fn begin(&mut self, home: &Sessions, now_ms: u64) -> Result<(), TransactionError> {
        match self.resume(home, now_ms).await {
            // Starting over fences whoever holds the id. That is right only for the engine's own.
            Err(error) if error.is_fatal() && home.own.is_some() => {
                *self = Self::new(self.config.clone());
                self.resume(home, now_ms).await
            }
            result => result,
        }
    }

    async fn resume(&mut self, home: &Sessions, now_ms: u64) -> Result<(), TransactionError> {
        let Some(producer) = &mut self.producer else {
            let started = TransactionalProducer::start(home.config.clone(), self.config.clone());
            self.renewed_ms = now_ms;
            return self.producer.insert(started.await?).begin().await;
        };
        if self.is_commit_pending
            && let Err(TransactionError::CommitPending(cause)) = producer.commit().await
        {
            return Err(TransactionError::TimedOut(cause));
        }
        self.is_commit_pending = false;
        // The previous holder may have begun a transaction and never used it.
        producer.abort().await?;
        if now_ms.saturating_sub(self.renewed_ms) > home.renew_after_ms {
            producer.renew().await?;
            self.renewed_ms = now_ms;
        }
        producer.begin().await
    }
}

/// The sessions that no transaction holds: the engine's own, or the one of a named id.
pub(super) struct Sessions {
    /// Used last in, first out, so that only as many ids come into use as are needed at once.
    idle: Mutex<Idle>,
    permits: Arc<Semaphore>,
    /// What the engine's own ids are made from. They are the same after a restart, so that a
    /// transaction that a crash left open can be found and aborted.
    own: Option<TransactionConfig>,
    config: ProducerConfig,
    /// After this time, the coordinator may forget an id before its next transaction has ended.
    renew_after_ms: u64,
}

#[derive(Default)]
struct Idle {
    states: Vec<State>,
    created: usize,
}

impl Sessions {
    pub(super) fn own(node: &Node, clients: &Clients) -> Arc<Self> {
        let max_ms = u64::try_from(node.settings.transaction_max_timeout_ms).unwrap_or(0);
        let mut config = TransactionConfig::new(format!("ottla-engine-{}", node.broker_id));
        config.timeout = Duration::from_millis(OWN_TIMEOUT_MS.min(max_ms));
        Arc::new(Self { own: Some(config), ..Self::new(node, clients, OWN_IDS) })
    }

    pub(super) fn named(node: &Node, clients: &Clients, id: &str, timeout: Duration) -> Arc<Self> {
        let mut config = TransactionConfig::new(id);
        config.timeout = timeout;
        let idle = Mutex::new(Idle { states: vec![State::new(config)], created: 1 });
        Arc::new(Self { idle, ..Self::new(node, clients, 1) })
    }

    fn new(node: &Node, clients: &Clients, ids: usize) -> Self {
        let expiration_ms = node.settings.transactional_id_expiration_ms;
        Self {
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(ids)),
            own: None,
            config: producer_config(node, clients),
            renew_after_ms: u64::try_from(expiration_ms / 2).unwrap_or(0),
        }
    }

    /// Waits for a session, and begins a transaction in it.
    pub(super) async fn take(self: &Arc<Self>, shared: &Shared) -> Result<Session, EngineError> {
        shared.node()?;
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| EngineError::Stopped)?;
        let session =
            Session { state: Some(self.next_state()), home: Arc::clone(self), _permit: permit };
        // The engine's own ids are no client's, so they need no ACL.
        if self.own.is_none() {
            shared.check(Operation::Write, Resource::transactional_id(session.id()))?;
        }
        session.begin(shared).await
    }

    /// Aborts the transaction of `id` if that is one of the engine's own, and this run has not used
    /// it yet. Ids come into use in order, so the lower ones are initialized too.
    pub(super) async fn reclaim(
        self: &Arc<Self>,
        shared: &Shared,
        id: &str,
    ) -> Result<(), EngineError> {
        let number = self.own.as_ref().and_then(|own| id.strip_prefix(&own.id)?.strip_prefix('-'));
        let Some(number @ ..OWN_IDS) = number.and_then(|it| it.parse::<usize>().ok()) else {
            return Ok(());
        };
        while let Ok(_permit) = Arc::clone(&self.permits).acquire_owned().await {
            let state = match &mut *self.idle.lock() {
                idle if idle.created <= number => Some(self.new_state(idle)),
                _ => break,
            };
            Session { state, home: Arc::clone(self), _permit }.begin(shared).await?;
        }
        Ok(())
    }

    /// Stops the idle producers, and fails the calls that wait for a session.
    pub(super) fn close(&self) {
        self.permits.close();
        self.idle.lock().states.clear();
    }

    fn next_state(&self) -> State {
        let mut idle = self.idle.lock();
        idle.states.pop().unwrap_or_else(|| self.new_state(&mut idle))
    }

    fn new_state(&self, idle: &mut Idle) -> State {
        let mut config = self.own.clone().expect("a named session returns before its permit");
        config.id = format!("{}-{}", config.id, idle.created);
        idle.created += 1;
        State::new(config)
    }
}

/// The settings of a producer with full access, whose limits are those of the handles: they check
/// the ACLs, create the topics and time the appends.
fn producer_config(node: &Node, clients: &Clients) -> ProducerConfig {
    let limit = usize::try_from(node.settings.socket_request_max_bytes).unwrap_or(0);
    let client = clients.internal_config();
    let mut config = ProducerConfig { client, buffer_memory: limit, ..ProducerConfig::new("") };
    config.client.auto_create_topics = false;
    let batching = &mut config.batching;
    // The producer counts only the batches, so the rest of a request needs some room.
    batching.max_request_size = limit - limit / 64;
    batching.linger_ms = 0;
    batching.delivery_timeout_ms = u32::MAX.into();
    batching.max_block_ms = COORDINATOR_TIMEOUT.as_secs() * 1_000;
    batching.retry_backoff_ms = config.client.retry_backoff.subsec_millis().into();
    batching.retry_backoff_max_ms = MAX_BACKOFF_MS;
    config
}

/// A session in use. Dropping it returns it.
pub(super) struct Session {
    /// `None` only while the session is being dropped.
    state: Option<State>,
    home: Arc<Sessions>,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Session {
    fn drop(&mut self) {
        self.home.idle.lock().states.extend(self.state.take());
    }
}

impl Session {
    pub(super) fn id(&self) -> &str {
        &self.state().config.id
    }

    pub(super) fn producer(&self) -> &TransactionalProducer {
        self.state().producer.as_ref().expect("a transaction has begun")
    }

    pub(super) fn producer_mut(&mut self) -> &mut TransactionalProducer {
        self.state_mut().producer.as_mut().expect("a transaction has begun")
    }

    fn state(&self) -> &State {
        self.state.as_ref().expect("the session is in use")
    }

    fn state_mut(&mut self) -> &mut State {
        self.state.as_mut().expect("the session is in use")
    }

    async fn begin(mut self, shared: &Shared) -> Result<Self, EngineError> {
        shared.node()?;
        let (home, now_ms) = (Arc::clone(&self.home), shared.clock().monotonic_ms());
        let begun = shared.client.run(move || async move {
            let result = self.state_mut().begin(&home, now_ms).await;
            Ok(result.map(|()| self))
        });
        let result = begun.await.map_err(|error| shared.client_error(&error))?;
        result.map_err(|error| failed(shared, &error))
    }

    /// Starts to end the transaction at once, and continues if the result is dropped.
    pub(super) fn end(
        mut self,
        shared: &Shared,
        outcome: Outcome,
    ) -> impl Future<Output = Result<(), EngineError>> {
        if shared.client.is_closed() {
            // Otherwise it would retry its batches for as long as any handle exists.
            self.state_mut().producer = None;
        }
        let ending = Arc::clone(&shared.transactions.ending).try_read_owned();
        let ended = shared.client.run(move || async move {
            let (state, _ending) = (self.state_mut(), ending);
            let Some(producer) = &mut state.producer else { return Ok(None) };
            let result = match outcome {
                Outcome::Commit => producer.commit().await,
                Outcome::Abort => producer.abort().await,
            };
            state.is_commit_pending = matches!(result, Err(TransactionError::CommitPending(_)));
            Ok(Some(result))
        });
        async move {
            let code = match ended.await {
                Ok(None) => return Err(EngineError::Stopped),
                Ok(Some(Ok(()))) => return Ok(()),
                Ok(Some(Err(error))) if error.is_outcome_unknown() => code_in(&error),
                Ok(Some(Err(error))) => return Err(failed(shared, &error)),
                // The client's thread may have ended in the middle of the commit.
                Err(_) if outcome == Outcome::Commit => ResponseError::UnknownServerError,
                Err(error) => return Err(shared.client_error(&error)),
            };
            Err(EngineError::CommitUnknown { code })
        }
    }
}

/// Converts an error after which the transaction is certainly not committed.
pub(super) fn failed(shared: &Shared, error: &TransactionError) -> EngineError {
    shared.refused_or_stopped(code_in(error), error)
}

fn code_in(error: &TransactionError) -> ResponseError {
    error.cause().map_or(ResponseError::InvalidTxnState, code_of)
}

/// The error code that stands for a failure of the producer.
pub(super) fn code_of(cause: &TransactionCause) -> ResponseError {
    use ProduceError as P;
    match cause {
        TransactionCause::Fenced => ResponseError::ProducerFenced,
        TransactionCause::Request(error) => admin_client::code_of(error),
        TransactionCause::Record(P::Refused(code)) => *code,
        TransactionCause::Record(P::UnknownPartition) => ResponseError::UnknownTopicOrPartition,
        _ => ResponseError::RequestTimedOut,
    }
}
