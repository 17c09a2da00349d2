//! The replica fetcher actor: runs a `FollowerMachine` against one leader and the local partitions.

use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use kafka_protocol::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_client::{ClientError, SerialConnection};
use ottla_config::Settings;
use ottla_log::follower::{
    Conditions, FetchFailure, Fetched, FollowerConfig, FollowerEvent, FollowerMachine,
    FollowerOutput, LogCommand, PartitionId, ReplicaFetch,
};
use ottla_metadata::MetadataImage;
use ottla_runtime::{Cores, DeadlineDriver, ExitNotice, Join, now, tell};
use ottla_wire::base::{BrokerId, Tick};
use ottla_wire::codec::{ApiKey, WireError};

use super::claims::{Change, Claims, Siblings};
use crate::controller::ControllerHandle;
use crate::interbroker::{ConnectError, Connector};
use crate::partition::{Partitions, Replicate};
use crate::request_time::{RequestTime, received_seconds};
use crate::storage::LeaderClocks;
use crate::storage::replies::ReplicateReply;
use crate::throttle::{ReassignmentRate, Throttle};

/// The start of every replica fetcher's client id.
pub(crate) const FETCHER_CLIENT_ID: &str = "ottla-replica-";

/// The longest wait of a fetcher while a partition moves to it or away from it.
const MOVE_POLL_MS: u32 = 10;
/// How long a step may take, beyond the time that the leader may hold a fetch, before it is late.
const STEP_MS: u64 = 500;

/// Whether `replica.selector.class` lets consumers be redirected to followers (KIP-392).
pub(crate) fn is_rack_aware(settings: &Settings) -> bool {
    let selector = settings.values().text("replica.selector.class");
    selector.is_some_and(|name| name.ends_with("RackAwareReplicaSelector"))
}

/// A request that replica fetchers send.
trait FetcherRequest: 'static {
    type Response;

    async fn send(&self, connection: &mut SerialConnection) -> Result<Self::Response, ClientError>;
}

impl FetcherRequest for ReplicaFetch {
    type Response = Fetched;

    async fn send(&self, connection: &mut SerialConnection) -> Result<Fetched, ClientError> {
        let version = Self::VERSION;
        let max_wait = Duration::from_millis(self.max_wait_ms.into());
        let body = connection
            .call_encoded(ApiKey::Fetch as i16, version, &self.encode(), max_wait)
            .await?;
        Fetched::decode(&body).map_err(|_| WireError::Body { version }.into())
    }
}

impl FetcherRequest for ListOffsetsRequest {
    type Response = ListOffsetsResponse;

    async fn send(&self, connection: &mut SerialConnection) -> Result<Self::Response, ClientError> {
        // Version 8 added the local log start offset.
        connection.call(8..=8, self, Duration::ZERO).await
    }
}

/// Identifies a fetcher: its leader, and its index among the fetchers of that leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(super) struct FetcherId {
    pub(super) leader: BrokerId,
    pub(super) index: usize,
    /// Whether it is for replicas outside the ISR, whose large responses would delay the others.
    pub(super) is_catch_up: bool,
}

/// The parts of a broker that a replica fetcher uses.
#[derive(Clone)]
pub(super) struct FetcherHandles {
    pub(super) broker_id: BrokerId,
    pub(super) settings: Arc<Settings>,
    pub(super) image: Arc<ArcSwap<MetadataImage>>,
    pub(super) partitions: Arc<Partitions>,
    pub(super) controller: ControllerHandle,
    /// The follower throttle, which all fetchers of the broker share.
    pub(super) throttle: Arc<Throttle>,
    /// The limit for replicas that are being added, which they share too.
    pub(super) reassignment_rate: Arc<ReassignmentRate>,
    pub(super) dynamic: Arc<ArcSwap<Settings>>,
    pub(super) request_time: Arc<RequestTime>,
    pub(super) cores: Arc<Cores>,
    pub(super) leader_clocks: Arc<LeaderClocks>,
    pub(super) siblings: Arc<Siblings>,
}

/// Sent by the replica manager to a replica fetcher: its partitions have changed.
#[derive(Default, Message)]
#[rtype(result = "()")]
pub(super) struct AssignPartitions {
    /// Whether `changes` lists all of the fetcher's partitions.
    pub(super) is_complete: bool,
    pub(super) changes: Vec<(PartitionId, Change)>,
}

/// Sent by a replica fetcher to itself: every partition has replied to its `Replicate`.
#[derive(Message)]
#[rtype(result = "()")]
struct Replicated(Vec<ReplicateReply>);

/// Replicates a share of the partitions that one other broker leads.
///
/// Runs on a core that follows from its id, owned by the supervisor; never blocks. It receives one
/// message per image and one per fetch. After a panic it restarts without partitions, and the
/// replica manager sends them again.
pub(super) struct ReplicaFetcher {
    id: FetcherId,
    handles: FetcherHandles,
    machine: FollowerMachine,
    claims: Claims,
    /// The time after which a request to the leader is late.
    request_ms: u64,
    out: Vec<FollowerOutput>,
    /// The connection to the leader; a request in flight holds it.
    connection: Option<Box<SerialConnection>>,
    /// This actor's address, which would take an allocation each time that it is created.
    me: Option<Arc<Addr<Self>>>,
    deadlines: DeadlineDriver,
    _exit_notice: ExitNotice,
}

impl ReplicaFetcher {
    pub(super) fn new(id: FetcherId, handles: FetcherHandles, exit_notice: ExitNotice) -> Self {
        let settings = &handles.settings;
        let unsigned = |value: i32| u32::try_from(value).unwrap_or(0);
        let machine = FollowerMachine::new(FollowerConfig {
            broker: handles.broker_id,
            max_wait_ms: unsigned(settings.replica_fetch_wait_max_ms),
            partition_max_bytes: unsigned(settings.replica_fetch_max_bytes),
            response_max_bytes: unsigned(settings.replica_fetch_response_max_bytes),
            serves_consumers: is_rack_aware(settings),
        });
        let request_ms = u64::from(unsigned(settings.replica_fetch_wait_max_ms)) + STEP_MS;
        Self {
            id,
            claims: Claims::new(id, Arc::clone(&handles.siblings), request_ms),
            request_ms,
            handles,
            machine,
            out: Vec::new(),
            connection: None,
            me: None,
            deadlines: DeadlineDriver::new(),
            _exit_notice: exit_notice,
        }
    }

    /// Executes the outputs of the last input, and then those of the machine's next step.
    fn run(&mut self, tick: Tick, ctx: &mut Context<Self>) {
        let now_ms = tick.monotonic_ms;
        // The first outputs may count against the throttle, on which the next step depends.
        self.execute(now_ms, ctx);
        // The conditions matter only for a new step.
        let mut conditions = Conditions::default();
        if self.machine.is_idle() {
            self.claims.set_due(None);
            self.claims.settle(now_ms, |id, assignment| self.machine.on_assignment(id, assignment));
            conditions = self.conditions(now_ms);
        }
        self.machine.poll(tick, conditions, &mut self.out);
        self.execute(now_ms, ctx);
        let awaits_sibling = self.claims.has_changes() && self.machine.is_idle();
        let settle_ms = awaits_sibling.then_some(now_ms + u64::from(MOVE_POLL_MS));
        let deadline = self.machine.next_deadline().into_iter().chain(settle_ms).min();
        self.deadlines.arm(ctx, deadline, |fetcher, ctx| {
            fetcher.deadlines.fired();
            fetcher.run(now(), ctx);
        });
    }

    fn conditions(&self, now_ms: u64) -> Conditions {
        let FetcherHandles { broker_id, image, controller, throttle, .. } = &self.handles;
        let image = image.load();
        let registration = controller.cluster().and_then(|it| it.own_registration(&image));
        let limit = self.machine.may_throttle().then(|| throttle.limit(&image, *broker_id));
        let pause = limit.flatten().and_then(|limit| limit.wait());
        let rate = self.machine.may_throttle().then_some(&self.handles.reassignment_rate);
        let rate_pause = rate.and_then(|rate| rate.wait(&self.handles.dynamic.load()));
        let millis = |pause: Duration| u32::try_from(pause.as_millis()).unwrap_or(u32::MAX);
        Conditions {
            broker_epoch: registration.filter(|it| !it.fenced).map(|it| it.epoch),
            throttle_pause_ms: pause.map(millis),
            rate_pause_ms: rate_pause.map(millis),
            max_wait_ms: self.claims.has_changes().then_some(MOVE_POLL_MS),
            is_paused: self.claims.is_any_overdue(now_ms),
        }
    }

    fn execute(&mut self, now_ms: u64, ctx: &mut Context<Self>) {
        let mut outputs = std::mem::take(&mut self.out);
        for output in outputs.drain(..) {
            match output {
                FollowerOutput::Fetch(request) => {
                    self.claims.set_due(Some(now_ms + self.request_ms));
                    self.call(request, ctx, Self::on_fetched);
                }
                FollowerOutput::ListOffsets(request) => {
                    self.claims.set_due(Some(now_ms + self.request_ms));
                    self.call(request, ctx, |fetcher, tick, response| {
                        fetcher.machine.on_listed(tick, &response, &mut fetcher.out);
                    });
                }
                FollowerOutput::FetchFromFollower { follower, request } => {
                    let opened = connect(self.handles.clone(), self.id, follower);
                    let response = async move { request.send(&mut opened.await.ok()?).await.ok() };
                    ctx.spawn(response.into_actor(self).map(|response, fetcher, ctx| {
                        fetcher.machine.on_repair_fetched(now(), response, &mut fetcher.out);
                        fetcher.run(now(), ctx);
                    }));
                }
                FollowerOutput::Apply(commands) => {
                    self.claims.set_due(Some(now_ms + STEP_MS));
                    self.replicate(commands, ctx);
                }
                FollowerOutput::Disconnect => self.connection = None,
                FollowerOutput::CountThrottled(bytes) => {
                    let FetcherHandles { broker_id, image, throttle, .. } = &self.handles;
                    if let Some(limit) = throttle.limit(&image.load(), *broker_id) {
                        limit.spend(bytes);
                    }
                }
                FollowerOutput::CountRateLimited(bytes) => {
                    self.handles.reassignment_rate.spend(&self.handles.dynamic.load(), bytes);
                }
                FollowerOutput::Log(event) => log(self.id.leader, event),
            }
        }
        self.out = outputs;
    }

    /// Sends a request to the leader, connecting first if needed.
    fn call<R: FetcherRequest>(
        &mut self,
        request: R,
        ctx: &mut Context<Self>,
        on_response: impl FnOnce(&mut Self, Tick, R::Response) + 'static,
    ) {
        let (id, open) = (self.id, self.connection.take());
        let connection = open.ok_or_else(|| {
            let handles = self.handles.clone();
            // Boxed, so that the future of every request does not grow by that of a handshake.
            Box::pin(async move {
                let opened = connect(handles.clone(), id, id.leader).await?;
                set_connected(&handles, id.leader, true);
                Ok::<_, FetchFailure>(Box::new(opened))
            })
        });
        let exchange = async move {
            let mut connection = match connection {
                Ok(open) => open,
                Err(opening) => opening.await?,
            };
            let response = request.send(&mut connection).await;
            Ok::<_, FetchFailure>((connection, response))
        };
        ctx.spawn(exchange.into_actor(self).map(move |outcome, fetcher, ctx| {
            let tick = now();
            match outcome {
                Ok((connection, Ok(response))) => {
                    fetcher.connection = Some(connection);
                    on_response(fetcher, tick, response);
                }
                Ok((_, Err(error))) => {
                    if error == ClientError::Disconnected {
                        set_connected(&fetcher.handles, id.leader, false);
                    }
                    fetcher.on_failure(failure(error));
                }
                Err(failure) => fetcher.on_failure(failure),
            }
            fetcher.run(tick, ctx);
        }));
    }

    fn on_fetched(&mut self, tick: Tick, response: Fetched) {
        // The work of following would otherwise be charged to clients' request quotas.
        self.handles.request_time.record(received_seconds(response.record_bytes()));
        self.handles.cores.sample_load();
        if response.error_code == 0 {
            self.handles.leader_clocks.observe(self.id.leader, response.wall_ms, tick);
        }
        self.machine.on_fetched(tick, response, &mut self.out);
    }

    fn on_failure(&mut self, failure: FetchFailure) {
        tracing::debug!(leader = %self.id.leader, error = %failure, "replica fetch failed");
        self.machine.on_failure(now(), failure, &mut self.out);
    }

    /// Sends each command to its partition; the replies come back as one message.
    fn replicate(&mut self, commands: Vec<LogCommand>, ctx: &Context<Self>) {
        let me = Arc::clone(self.me.get_or_insert_with(|| Arc::new(ctx.address())));
        let ports = Join::ports(commands.len(), move |replies| tell(&me, Replicated(replies)));
        for (command, reply) in commands.into_iter().zip(ports) {
            let partition = command.partition.clone();
            self.handles.partitions.send(&partition, Replicate { command, reply });
        }
    }
}

impl Actor for ReplicaFetcher {
    type Context = Context<Self>;
}

impl Handler<AssignPartitions> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, message: AssignPartitions, ctx: &mut Context<Self>) {
        let tick = now();
        if message.is_complete {
            self.claims.on_remove_all(tick.monotonic_ms);
        }
        for (id, change) in message.changes {
            self.claims.on_change(tick.monotonic_ms, id, change);
        }
        self.run(tick, ctx);
    }
}

impl Handler<Replicated> for ReplicaFetcher {
    type Result = ();

    fn handle(&mut self, Replicated(replies): Replicated, ctx: &mut Context<Self>) {
        let tick = now();
        self.machine.on_applied(tick, replies, &mut self.out);
        self.run(tick, ctx);
    }
}

fn failure(error: ClientError) -> FetchFailure {
    match error {
        ClientError::TimedOut => FetchFailure::TimedOut,
        other => FetchFailure::Connection(other.to_string()),
    }
}

/// Connects the fetcher `id` to `broker`.
async fn connect(
    handles: FetcherHandles,
    id: FetcherId,
    broker: BrokerId,
) -> Result<SerialConnection, FetchFailure> {
    // A broker keeps one fetch session per follower and client id. With the leader in the id, a
    // fetcher that reaches the wrong broker does not evict the session of the right fetcher.
    let kind = if id.is_catch_up { "-catch-up" } else { "" };
    let client_id = format!("{FETCHER_CLIENT_ID}{}-{}{kind}", id.index, id.leader);
    let connector = Connector::new(&handles.settings, &handles.image, &handles.controller);
    connector.connect(broker, &client_id).await.map_err(|error| match error {
        ConnectError::Client(error) => failure(error),
        other => FetchFailure::Connection(other.to_string()),
    })
}

/// Reports the state of the connection to `leader`, whose loss may be the first sign of death.
fn set_connected(handles: &FetcherHandles, leader: BrokerId, is_connected: bool) {
    if let Some(cluster) = handles.controller.cluster() {
        cluster.set_connected(leader, is_connected);
    }
}

fn log(leader: BrokerId, event: FollowerEvent) {
    match event {
        FollowerEvent::Failing(error) => {
            tracing::warn!(%leader, %error, "replica fetcher cannot fetch from the leader");
        }
        FollowerEvent::Recovered => {
            tracing::info!(%leader, "replica fetcher is fetching from the leader again");
        }
        FollowerEvent::Corrupt { partition, offset } => tracing::warn!(
            %partition, %leader, %offset,
            "the leader's records are corrupt: this replica waits until another one supplies them, \
             or the leader finds that none has them; run ottla doctor on the leader"
        ),
        FollowerEvent::Repaired { partition, follower } => {
            tracing::info!(%partition, %follower, "fetched the records from another replica");
        }
    }
}

#[cfg(test)]
#[path = "fetcher_tests.rs"]
mod tests;
