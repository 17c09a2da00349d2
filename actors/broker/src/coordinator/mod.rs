//! The actor and the handle that every kind of coordinator runs on.
//!
//! There is one actor per partition of the coordinator's internal topic, not one per group or
//! transaction, because the partition is the log: every decision becomes a record there, one log
//! gives one order, and loading it restores everything at once. An actor lasts for one leader
//! epoch, or for several if its service [spans epochs](Service::SPANS_EPOCHS).
//!
//! A [`Service`] describes one kind of coordinator, and [`Coordinators`] starts its actors and
//! routes calls to them. The actor carries out what `ottla_coordinator::runtime` decides.

mod handle;
mod handlers;
mod log;
mod messages;
mod outputs;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use actix::{Actor, Addr, AsyncContext, Context};
use arc_swap::ArcSwap;
pub use handle::Coordinators;
pub(crate) use handle::{coordinator_of, listing_error};
use log::CoordinatorLog;
use messages::{Notify, ResponsePort};
use ottla_config::Settings;
use ottla_coordinator::runtime::{Coordinator, Output, Runtime, RuntimeSettings, Waiter};
use ottla_log::storage::start::UnknownLogsPolicy;
use ottla_metadata::MetadataImage;
use ottla_runtime::{DeadlineDriver, ExitNotice, Supervisor, tell};
use ottla_wire::base::{BrokerId, HashMap, LeaderEpoch, Tick};
use ottla_wire::record::Compression;

use crate::controller::cluster::Cluster;
use crate::partition::Partitions;

type Request<S> = <<S as Service>::Machine as Coordinator>::Request;
type Response<S> = <<S as Service>::Machine as Coordinator>::Response;
type Effect<S> = <<S as Service>::Machine as Coordinator>::Effect;
type Event<S> = <<S as Service>::Machine as Coordinator>::Event;
type Image<S> = <<S as Service>::Machine as Coordinator>::Image;
type Outputs<S> = Vec<Output<<S as Service>::Machine>>;

/// One kind of coordinator. The value holds what all its actors on a broker share.
pub trait Service: Clone + Send + Sync + 'static {
    /// The state machine of one partition.
    type Machine: Coordinator<Effect: Send, Completion: Send, Record: Send> + Send;
    /// The internal topic that holds the state.
    const TOPIC: &'static str;
    /// The name of the actors, to which the partition index is added.
    const NAME: &'static str;
    /// Whether a machine stays if its broker also leads in the next leader epoch, as after a
    /// reassignment. Neither the machine nor its effects may then use the coordinator epoch.
    const SPANS_EPOCHS: bool = false;

    /// How the topic is read and written.
    fn log_settings(&self, host: &CoordinatorHost) -> LogSettings;

    /// Creates an empty state machine for a partition that is led in `epoch`, before each load.
    fn machine(&self, host: &CoordinatorHost, index: i32, epoch: LeaderEpoch) -> Self::Machine;

    /// Starts an effect of the machine `from`. Runs in the actor and must not block.
    fn execute(&self, effect: Effect<Self>, from: &Instance<Self>);

    /// What a machine must learn of the metadata when it has loaded.
    fn image_after_load(&self, _host: &CoordinatorHost) -> Option<Image<Self>> {
        None
    }
}

/// How a coordinator reads and writes its partition.
#[derive(Clone, Copy, Debug)]
pub struct LogSettings {
    /// The bytes to read at once while loading.
    pub load_buffer_bytes: i32,
    /// How long an append may wait for the ISR.
    pub commit_timeout_ms: u32,
    /// The codec of the batches.
    pub compression: Compression,
    /// The most bytes of records that share a batch.
    pub append_max_bytes: usize,
}

/// The parts of a broker that are needed to start coordinators on it.
#[derive(Clone)]
pub struct CoordinatorHost {
    /// The id of the broker.
    pub broker_id: BrokerId,
    /// The static settings of the broker.
    pub settings: Arc<Settings>,
    /// The effective settings, including the dynamic ones.
    pub dynamic: Arc<ArcSwap<Settings>>,
    /// The cluster metadata.
    pub image: Arc<ArcSwap<MetadataImage>>,
    /// The hosted partitions, among them those of the internal topics.
    pub partitions: Arc<Partitions>,
    /// The supervisor of the coordinators.
    pub supervisor: Supervisor,
    /// The broker's cluster, unless it stands alone.
    pub(crate) cluster: Option<Arc<Cluster>>,
}

impl CoordinatorHost {
    /// Identifies the broker's current lease. Without one, calls do not reach its coordinators.
    fn lease_number(&self) -> Option<u64> {
        self.cluster.as_ref().map_or(Some(0), |cluster| cluster.status.lease_number())
    }

    /// False while topics may be missing from the metadata because they are yet to be imported.
    pub(crate) fn knows_all_topics(&self) -> bool {
        UnknownLogsPolicy::from_name(&self.settings.ottla_unknown_logs) != UnknownLogsPolicy::TakeIn
    }
}

/// One loaded state machine, to which the results of its effects are reported.
#[derive(Clone)]
pub struct Instance<S: Service> {
    index: i32,
    epoch: LeaderEpoch,
    actor: Arc<Addr<CoordinatorActor<S>>>,
    is_current: Arc<AtomicBool>,
}

impl<S: Service> Instance<S> {
    /// The partition of the internal topic.
    #[must_use]
    pub fn index(&self) -> i32 {
        self.index
    }

    /// The leader epoch of that partition when the actor started, which is the coordinator epoch.
    #[must_use]
    pub fn epoch(&self) -> LeaderEpoch {
        self.epoch
    }

    /// False for good once the machine has resigned, died or been replaced by a reload.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    /// Reports the result of an effect, unless the machine is no longer current.
    pub fn notify(&self, event: Event<S>) {
        tell(&self.actor, Notify::<S> { to: self.clone(), event });
    }

    /// An instance without a running actor.
    #[cfg(test)]
    pub(crate) fn detached(epoch: LeaderEpoch) -> Self {
        let actor = Arc::new(Context::new().address());
        Self { index: 0, epoch, actor, is_current: Arc::default() }
    }

    fn retire(&self) {
        self.is_current.store(false, Ordering::Release);
    }
}

/// The coordinator of one partition of an internal topic, for one leadership.
///
/// Runs on the core of that partition, owned by [`Coordinators`] through the supervisor. The
/// mailbox holds 16,384 messages; further calls are rejected. Blocks only for reads of at most
/// 4 MiB while loading. After a panic it restarts and reloads its log; waiting clients are told to
/// rediscover their coordinator.
pub(crate) struct CoordinatorActor<S: Service> {
    service: S,
    host: CoordinatorHost,
    log: CoordinatorLog,
    runtime: Runtime<S::Machine>,
    instance: Instance<S>,
    /// The runtime's outputs that have not been executed yet.
    out: Outputs<S>,
    /// The reply ports of pending calls, by the waiter id that the state machine uses.
    waiters: HashMap<Waiter, ResponsePort<S>>,
    last_waiter: u64,
    /// The broker's lease at the last call or deadline.
    lease_number: Option<u64>,
    deadlines: DeadlineDriver,
    exit_notice: ExitNotice,
}

// Actix requires this, and nothing in the actor is ever pinned.
impl<S: Service> Unpin for CoordinatorActor<S> {}

impl<S: Service> CoordinatorActor<S> {
    fn new(
        service: S,
        host: CoordinatorHost,
        log: CoordinatorLog,
        ctx: &Context<Self>,
        exit_notice: ExitNotice,
    ) -> Self {
        let mut out = Vec::new();
        let instance = Instance {
            index: log.partition.partition,
            epoch: log.epoch(),
            actor: Arc::new(ctx.address()),
            is_current: Arc::new(AtomicBool::new(true)),
        };
        Self {
            runtime: start_runtime(&service, &host, &log, &mut out),
            lease_number: host.lease_number(),
            service,
            host,
            log,
            instance,
            out,
            waiters: HashMap::default(),
            last_waiter: 0,
            deadlines: DeadlineDriver::with_grace(),
            exit_notice,
        }
    }

    /// Tells the runtime if calls are refused, or have been since the last call or deadline.
    fn report_refusals(&mut self, now: Tick) {
        let lease = self.host.lease_number();
        let has_lapsed = std::mem::replace(&mut self.lease_number, lease) != lease;
        if has_lapsed || lease.is_none() || !self.log.is_led() {
            self.runtime.on_refusal(now);
        }
    }

    /// Discards the state machine and loads a new one.
    fn reload(&mut self) {
        self.instance.retire();
        self.instance.is_current = Arc::new(AtomicBool::new(true));
        // Pending calls get an error response when their reply ports are dropped.
        self.waiters.clear();
        self.runtime = start_runtime(&self.service, &self.host, &self.log, &mut self.out);
    }
}

fn start_runtime<S: Service>(
    service: &S,
    host: &CoordinatorHost,
    log: &CoordinatorLog,
    out: &mut Outputs<S>,
) -> Runtime<S::Machine> {
    let LogSettings { compression, commit_timeout_ms, append_max_bytes, .. } =
        service.log_settings(host);
    let settings = RuntimeSettings { compression, commit_timeout_ms, append_max_bytes };
    let machine = service.machine(host, log.partition.partition, log.epoch());
    Runtime::start(machine, log.partition.clone(), settings, out)
}

impl<S: Service> Actor for CoordinatorActor<S> {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Context<Self>) {
        self.run(ctx);
    }
}

impl<S: Service> Drop for CoordinatorActor<S> {
    fn drop(&mut self) {
        self.instance.retire();
    }
}
