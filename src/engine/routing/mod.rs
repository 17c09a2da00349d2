//! Routes an engine's appends and reads to the partition leaders of its cluster.
//!
//! The node's own metadata image names the leader. A call for a local leader is the same actor
//! message as without a cluster. Any other becomes a Kafka request, which the `RouterActor` sends
//! through the client's `Brokers`. An engine outside a cluster has no router.
//!
//! The protocol is the client's: its `Sequencer` numbers and pipelines forwarded batches, and its
//! `ReadQueue` fetches. What remains here follows from the local path: an append without a producer
//! id must change to a remote leader without losing its place or being written twice.
//!
//! | file | provides |
//! |---|---|
//! | `leaders` | finds a partition's leader, and waits for it to change |
//! | `retry` | which errors a new leader can resolve, and the backoff |
//! | `append_queue` | the state machine that orders a partition's appends and retries them |
//! | `appends`, `produce` | executes that machine's outputs; the requests that it needs |
//! | `encode` | puts a sequence number or an expected offset into a finished batch |
//! | `offsets` | offset lookups and record deletion |
//! | `actor` | the actor that owns the connections and all requests in flight |

mod actor;
mod append_queue;
mod appends;
mod encode;
mod leaders;
mod offsets;
mod produce;
mod retry;

use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actor::{ActorHandle, Call, ReadFrom};
pub(super) use append_queue::NewAppend;
pub(super) use appends::PartitionAppends;
use kafka_protocol::error::ResponseError;
pub(super) use leaders::Target;
use leaders::{Leaders, PartitionId};
use ottla_broker::node::Node;
use ottla_broker::partition::Partitions;
use ottla_client::brokers::Brokers;
pub(super) use ottla_client::machine::fetcher::read_queue::Fetched;
use ottla_client::machine::fetcher::read_queue::{ReadError, RemoteRead};
use ottla_client::{ClientConfig, ClientError};
use ottla_log::partition::PartitionError;
use ottla_wire::base::{BrokerId, HashMap, Offset, TopicPartition};
use parking_lot::RwLock;
pub(super) use retry::{Retry, deadline_after};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::Instant;

use super::EngineError;

/// The memory for appends that wait for another broker, like a producer's `buffer.memory`. It is
/// not part of the broker's budget: two engines that filled their budgets with appends for each
/// other would wait for each other.
const BUFFER_BYTES: u32 = 32 << 20;

/// The least memory that an append counts for, which bounds the length of the queues.
const MIN_APPEND_BYTES: u32 = 4 << 10;

/// How long a stopping engine waits for its appends, and how often it checks.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(1_500);
const DRAIN_INTERVAL: Duration = Duration::from_millis(5);

/// The routing state of one engine, shared by all its handles.
pub(super) struct Router {
    leaders: Leaders,
    partitions: Arc<Partitions>,
    actor: ActorHandle,
    appends: RwLock<HashMap<PartitionId, Arc<PartitionAppends>>>,
    buffer: Arc<Semaphore>,
}

impl Router {
    /// Starts the router of a node that reaches the other brokers with `config`.
    pub(super) fn start(node: &Node, config: ClientConfig) -> Self {
        let leaders = Leaders::new(node.broker_id, Arc::clone(&node.image));
        Self {
            actor: ActorHandle::start(node, leaders.clone(), config),
            leaders,
            partitions: Arc::clone(&node.partitions),
            appends: RwLock::default(),
            buffer: Arc::new(Semaphore::new(BUFFER_BYTES as usize)),
        }
    }

    /// Returns a partition's append queue; `None` if the partition does not exist.
    pub(super) fn appends(&self, partition: &TopicPartition) -> Option<Arc<PartitionAppends>> {
        let id = self.leaders.id_of(partition).ok()?;
        if let Some(found) = self.appends.read().get(&id) {
            return Some(Arc::clone(found));
        }
        let mut all = self.appends.write();
        // Pruning only when the map would grow takes amortized constant time.
        if all.len() == all.capacity() {
            all.retain(|id, _| self.leaders.of(*id).is_ok());
        }
        let new = || Arc::new(PartitionAppends::new(self, partition.clone(), id));
        Some(Arc::clone(all.entry(id).or_insert_with(new)))
    }

    /// Reserves memory for an append that cannot go straight to a local leader. A batch larger than
    /// the buffer takes all of it.
    pub(super) async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, EngineError> {
        let bytes = u32::try_from(bytes).unwrap_or(u32::MAX).clamp(MIN_APPEND_BYTES, BUFFER_BYTES);
        Arc::clone(&self.buffer).acquire_many_owned(bytes).await.map_err(|_| EngineError::Stopped)
    }

    /// Runs `local` or `remote`, depending on where the partition's leader is, and retries at the
    /// next leader until `timeout` has passed.
    pub(super) async fn at_leader<T, L, R>(
        &self,
        partition: &TopicPartition,
        timeout: Duration,
        local: impl Fn() -> L,
        remote: impl Fn(Target) -> R,
    ) -> Result<T, EngineError>
    where
        L: Future<Output = Result<T, EngineError>>,
        R: Future<Output = Result<T, EngineError>>,
    {
        let mut retry = Retry::new(timeout);
        loop {
            let result = match self.leaders.target(partition)? {
                None => Err(PartitionError::LEADER_UNKNOWN.into()),
                Some(target) if target.leader.is_local => local().await,
                Some(target) => tokio::select! {
                    biased;
                    result = remote(target.clone()) => result,
                    () = self.leaders.changed(target.id, Some(target.leader)) => {
                        Err(PartitionError::LEADER_UNKNOWN.into())
                    }
                    () = tokio::time::sleep_until(retry.deadline()) => Err(target.timed_out()),
                },
            };
            let error = match result {
                Err(error) if retry::is_leader_error(error.code()) => error,
                result => return result,
            };
            if self.buffer.is_closed() || !retry.back_off().await {
                return Err(error);
            }
        }
    }

    /// Fetches from a remote leader, waiting until `wait_until` for a first record.
    pub(super) async fn fetch(
        &self,
        target: &Target,
        offset: Offset,
        max_bytes: u32,
        is_committed_only: bool,
        wait_until: Instant,
    ) -> Result<Fetched, EngineError> {
        let (reply, response) = oneshot::channel();
        let read = RemoteRead {
            partition: target.partition.clone(),
            topic_id: target.id.topic_id,
            leader_epoch: target.leader.epoch,
            offset,
            max_bytes,
            is_committed_only,
            wait_until,
            reply,
        };
        self.actor.tell(ReadFrom(target.broker(), read));
        let error = match response.await.map_err(|_| PartitionError::LEADER_UNKNOWN)? {
            Ok(fetched) => return Ok(fetched),
            Err(ReadError::Request(error)) => failed_at(target.broker())(error),
            Err(ReadError::Refused(code)) => EngineError::Refused { code, message: None },
            Err(ReadError::Record(error)) => error.into(),
        };
        Err(self.with_log_start(target, offset, error).await)
    }

    /// Runs `work` on the actor's core. Dropping the future cancels it.
    async fn call<T, F>(
        &self,
        work: impl FnOnce(Rc<Brokers>) -> F + Send + 'static,
    ) -> Result<T, EngineError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, EngineError>> + 'static,
    {
        let (mut reply, response) = oneshot::channel();
        self.actor.tell(Call(Box::new(move |connections| {
            Box::pin(async move {
                tokio::select! {
                    result = work(connections) => drop(reply.send(result)),
                    () = reply.closed() => {}
                }
            })
        })));
        // The actor is restarting, or the engine has stopped.
        response.await.unwrap_or(Err(PartitionError::LEADER_UNKNOWN.into()))
    }

    /// Ends all retries of reads, and rejects appends that still wait for memory.
    pub(super) fn close(&self) {
        self.buffer.close();
    }

    /// Gives accepted appends a moment to complete. Nobody awaits those with acks=0, which would
    /// otherwise be lost by a clean stop.
    pub(super) async fn drain(&self) {
        let deadline = deadline_after(DRAIN_TIMEOUT);
        while !self.is_idle() && Instant::now() < deadline {
            tokio::time::sleep(DRAIN_INTERVAL).await;
        }
    }

    fn is_idle(&self) -> bool {
        self.appends.read().values().all(|appends| appends.is_empty())
    }
}

/// Returns the conversion for the error of a request that got no usable response from `broker`.
fn failed_at(broker: BrokerId) -> impl Fn(ClientError) -> EngineError {
    move |error| {
        let code = match error {
            ClientError::Refused(code @ ResponseError::ListenerNotFound) => {
                let message = format!("broker {broker} lacks the inter.broker.listener.name");
                return EngineError::Refused { code, message: Some(message) };
            }
            ClientError::Closed => ResponseError::NetworkException,
            _ if error.is_retriable() => ResponseError::NetworkException,
            _ => ResponseError::UnknownServerError,
        };
        EngineError::Refused { code, message: Some(format!("broker {broker}: {error}")) }
    }
}
