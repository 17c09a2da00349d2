//! Sessions: the state of one transactional id each, lent to one transaction at a time.
//!
//! A session's machine runs in the task that holds it, so a commit needs no thread in between.

use std::sync::Arc;
use std::time::Duration;

use kafka_protocol::error::ResponseError;
use ottla_broker::node::Node;
use ottla_client::machine::transactor::{Goal, Transactor};
use ottla_client::{ClientError, TransactionCause, TransactionConfig, TransactionError};
use ottla_metadata::acl::{Operation, Resource};
use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

use super::coordinator;
use crate::engine::EngineError;
use crate::engine::group::COORDINATOR_TIMEOUT;
use crate::engine::shared::Shared;

/// The number of the engine's own transactional ids.
const OWN_IDS: usize = 64;
/// Their transaction timeout, unless `transaction.max.timeout.ms` is lower.
const OWN_TIMEOUT_MS: u64 = 60_000;

const MAX_BACKOFF_MS: u64 = 100;

struct State {
    config: TransactionConfig,
    machine: Transactor,
    /// Whether a request was sent whose result the machine has not seen.
    is_in_flight: bool,
    /// Zero on the machine's clock. Retries wait for the network, so they take real time.
    origin: Instant,
    /// When a request last succeeded, on the broker's monotonic clock.
    last_used_ms: Option<u64>,
}

impl State {
    fn new(config: TransactionConfig) -> Self {
        let machine = Transactor::new(config.clone(), MAX_BACKOFF_MS);
        Self { config, machine, is_in_flight: false, origin: Instant::now(), last_used_ms: None }
    }

    /// Whether the id has been idle for so long that the coordinator may forget it before the next
    /// transaction has ended.
    fn may_expire(&self, shared: &Shared) -> Result<bool, EngineError> {
        let expiration_ms = shared.node()?.settings.transactional_id_expiration_ms;
        let limit_ms = u64::try_from(expiration_ms / 2).unwrap_or(0);
        let now_ms = shared.clock().monotonic_ms();
        Ok(self.last_used_ms.is_some_and(|at| now_ms.saturating_sub(at) > limit_ms))
    }

    fn now_ms(&self) -> u64 {
        u64::try_from(self.origin.elapsed().as_millis()).unwrap_or(u64::MAX)
    }
}

/// The sessions that no transaction holds: the engine's own, or the one of a named id.
pub(in crate::engine) struct Sessions {
    /// Used last in, first out, so that only as many ids come into use as are needed at once.
    idle: Mutex<Idle>,
    permits: Arc<Semaphore>,
    /// What the engine's own ids are made from. They are the same after a restart, so that a
    /// transaction that a crash left open can be found and aborted.
    own: Option<TransactionConfig>,
}

#[derive(Default)]
struct Idle {
    states: Vec<State>,
    created: usize,
}

impl Sessions {
    pub(in crate::engine) fn own(node: &Node) -> Arc<Self> {
        let max_ms = u64::try_from(node.settings.transaction_max_timeout_ms).unwrap_or(0);
        let mut config = TransactionConfig::new(format!("ottla-engine-{}", node.broker_id));
        config.timeout = Duration::from_millis(OWN_TIMEOUT_MS.min(max_ms));
        let permits = Arc::new(Semaphore::new(OWN_IDS));
        Arc::new(Self { idle: Mutex::default(), permits, own: Some(config) })
    }

    pub(super) fn named(id: &str, timeout: Duration) -> Arc<Self> {
        let mut config = TransactionConfig::new(id);
        config.timeout = timeout;
        let idle = Mutex::new(Idle { states: vec![State::new(config)], created: 1 });
        Arc::new(Self { idle, permits: Arc::new(Semaphore::new(1)), own: None })
    }

    /// Waits for a session, and until it can begin a transaction.
    pub(super) async fn take(self: &Arc<Self>, shared: &Shared) -> Result<Session, EngineError> {
        shared.node()?;
        let permit = Arc::clone(&self.permits).acquire_owned().await;
        let permit = permit.map_err(|_| EngineError::Stopped)?;
        let mut session =
            Session { state: Some(self.next_state()), home: Arc::clone(self), _permit: permit };
        // The engine's own ids are no client's, so they need no ACL.
        if self.own.is_none() {
            shared.check(Operation::Write, Resource::transactional_id(session.machine().id()))?;
        }
        if session.state_mut().may_expire(shared)? {
            session.machine_mut().renew();
        }
        let result = session.reach(shared, Goal::Ready).await;
        let has_failed = matches!(session.machine().result(Goal::Ready), Some(Err(_)));
        // Starting over fences whoever holds the id now. That is right only for the engine's own.
        if has_failed && self.own.is_some() {
            let state = session.state_mut();
            *state = State::new(state.config.clone());
            session.reach(shared, Goal::Ready).await?;
        } else {
            result?;
        }
        Ok(session)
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
            Session { state, home: Arc::clone(self), _permit }.reach(shared, Goal::Ready).await?;
        }
        Ok(())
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
    pub(super) fn machine(&self) -> &Transactor {
        &self.state.as_ref().expect("the session is in use").machine
    }

    pub(super) fn machine_mut(&mut self) -> &mut Transactor {
        &mut self.state_mut().machine
    }

    fn state_mut(&mut self) -> &mut State {
        self.state.as_mut().expect("the session is in use")
    }

    /// Runs the machine until it has a result for `goal`, time is up or the engine stops.
    pub(super) async fn reach(&mut self, shared: &Shared, goal: Goal) -> Result<(), EngineError> {
        let run = self.run(shared, goal, || shared.node().is_ok());
        let result = tokio::time::timeout(COORDINATOR_TIMEOUT, run).await.ok().flatten();
        let error = match result {
            Some(Ok(())) => return Ok(()),
            Some(Err(error)) => error,
            None => self.machine_mut().on_timeout(goal),
        };
        let code = match error.cause() {
            Some(TransactionCause::Fenced) => ResponseError::ProducerFenced,
            Some(TransactionCause::Request(ClientError::Refused(code))) => *code,
            _ => ResponseError::RequestTimedOut,
        };
        if goal == Goal::Committed && error.is_outcome_unknown() {
            return Err(EngineError::CommitUnknown { code });
        }
        shared.node()?;
        let message = match &error {
            TransactionError::TimedOut(cause) => format!("no transaction coordinator: {cause}"),
            error => error.to_string(),
        };
        Err(EngineError::Refused { code, message: Some(message) })
    }

    /// Runs the machine for as long as `may_continue` says. Cancel safe.
    pub(super) async fn run(
        &mut self,
        shared: &Shared,
        goal: Goal,
        may_continue: impl Fn() -> bool,
    ) -> Option<Result<(), TransactionError>> {
        let state = self.state_mut();
        if std::mem::take(&mut state.is_in_flight) {
            // The last caller was cancelled, so its request may or may not have taken effect.
            state.machine.on_response(state.now_ms(), Err(ClientError::TimedOut));
        }
        loop {
            if let Some(result) = state.machine.result(goal) {
                return Some(result);
            }
            if !may_continue() {
                return None;
            }
            if let Some(request) = state.machine.poll(state.now_ms(), true) {
                state.is_in_flight = true;
                let result = coordinator::send(shared, state.machine.id(), request).await;
                state.is_in_flight = false;
                if result.is_ok() {
                    state.last_used_ms = Some(shared.clock().monotonic_ms());
                }
                state.machine.on_response(state.now_ms(), result);
            } else if let Some(at_ms) = state.machine.next_deadline() {
                tokio::time::sleep_until(state.origin + Duration::from_millis(at_ms)).await;
            } else {
                return Some(state.machine.result(goal).expect("an idle machine has a result"));
            }
        }
    }
}

pub(super) fn is_fenced(error: &EngineError) -> bool {
    error.code() == ResponseError::ProducerFenced
}
