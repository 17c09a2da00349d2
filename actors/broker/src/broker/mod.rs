//! Assembles one broker: starts its parts in order and stops them in reverse order.

mod dirs;
mod error;
mod limits;
mod listen;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
pub use dirs::startup_settings;
pub use error::StartError;
use kafka_protocol::error::ResponseError;
use ottla_client::{Tcp, Transport};
use ottla_config::{SettingError, Settings};
use ottla_log::storage::Disk;
use ottla_runtime::{Clock, Cores, MemoryBudget, RestartPolicy, Supervisor, log_panics};
use ottla_wire::base::{BrokerId, TopicPartition};
use tokio::time::Instant;

use crate::controller::{self, ControllerHandle, ProducerIds};
use crate::metrics::{Metrics, Phase};
use crate::node::Node;
use crate::partition::{FetchSessionCache, Partitions};
use crate::protocol::{
    ConnectionHandles, ConnectionQuotas, ConnectionRules, Listener, RequestCounts, Server,
    leave_thread,
};
use crate::replica::{LostDirs, relocate};
use crate::storage::{Storage, StorageOptions};
use crate::{lifecycle, requests};

/// How long in-flight requests may take to finish at shutdown.
const DRAIN_MS: u64 = 1_500;

/// Options for how a broker runs inside its host process.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Whether to open no client listener: only this process uses the broker, through actor
    /// messages.
    pub in_process_only: bool,
    /// Whether to run a single core on the caller's arbiter, shared with its other tasks, instead
    /// of starting threads for the cores.
    pub on_current_arbiter: bool,
    /// The broker's clock.
    pub clock: Clock,
}

/// A network without sockets, used by the simulation.
pub trait VirtualNetwork: Transport {
    /// Routes all further connections to `listener` to `server`.
    fn serve(&self, server: &Arc<Server>, listener: &Arc<Listener>);
}

/// The connectivity to other nodes, for a broker that joins a cluster or can be joined.
struct ClusterAccess {
    found: dirs::Discovered,
    /// The controller listener.
    controllers: Option<listen::Bound>,
    transport: Arc<dyn Transport>,
    /// The simulated network, used instead of sockets.
    wires: Option<Arc<dyn VirtualNetwork>>,
}

/// The network endpoints of a starting broker. One that is used only in process has neither
/// `clients` nor `cluster`.
struct Network {
    clients: Option<listen::Bound>,
    metrics: Option<Metrics>,
    cluster: Option<ClusterAccess>,
}

/// A running broker.
pub struct Broker {
    node: Arc<Node>,
    /// The client server; `None` if the broker is only used in-process.
    server: Option<Arc<Server>>,
    /// The server for the controller listener, if there is one.
    controllers: Option<Arc<Server>>,
    metrics: Option<Metrics>,
    ready_after: Duration,
}

impl Broker {
    /// Starts a broker and returns once it serves clients. Must be called inside a running actix
    /// system.
    ///
    /// # Errors
    /// Returns the cause of the failed startup, with advice for the operator.
    pub async fn start(settings: Arc<Settings>, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        Self::start_with_options(settings, disk, StartOptions::default()).await
    }

    /// Starts a broker with other options than a standalone process uses. Must be called inside a
    /// running actix system.
    ///
    /// # Errors
    /// Returns the cause of the failed startup, with advice for the operator.
    pub async fn start_with_options(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
    ) -> Result<Self, StartError> {
        Self::start_with_transport(settings, disk, options, Arc::new(Tcp)).await
    }

    /// Like [`start_with_options`](Self::start_with_options), but reaches the other nodes of the
    /// cluster through `transport`.
    ///
    /// # Errors
    /// Returns the cause of the failed startup, with advice for the operator.
    pub async fn start_with_transport(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        loop {
            let (settings, disk) = (Arc::clone(&settings), Arc::clone(&disk));
            let attempt = Self::start_once(settings, disk, options.clone(), Arc::clone(&transport));
            if let Some(broker) = attempt.await? {
                return Ok(broker);
            }
        }
    }

    /// Makes one startup attempt. Returns `None` if, while waiting to bootstrap a cluster, the node
    /// met a voter that already has a cluster or a cluster id: the node must then start again and
    /// join that voter's cluster.
    async fn start_once(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
        transport: Arc<dyn Transport>,
    ) -> Result<Option<Self>, StartError> {
        // Bind first, so that a port in use is reported before anything else is touched.
        let metrics = match listen::bind_metrics(&settings).await? {
            Some(socket) => {
                let clock = options.clock.clone();
                Some(Metrics::start(socket, clock).map_err(StartError::Cores)?)
            }
            None => None,
        };
        if options.in_process_only {
            let network = Network { clients: None, metrics, cluster: None };
            return Self::start_with(settings, disk, options, network).await;
        }
        let clients = Some(listen::bind_all(&settings).await?);
        if let Some(metrics) = metrics.as_ref().filter(|_| settings.quorum.is_some()) {
            metrics.enter(Phase::Starting("discovering the cluster"));
        }
        // The controller listener stays closed while this node looks for a cluster to join, so that
        // two nodes that are both looking never wait for each other.
        let found = find_cluster(&settings, &disk, &transport).await?;
        let controllers = listen::bind_controllers(&settings).await?;
        let access = ClusterAccess { found, controllers, transport, wires: None };
        let network = Network { clients, metrics, cluster: Some(access) };
        Self::start_with(settings, disk, options, network).await
    }

    /// Starts a broker for a simulation: it runs on the caller's arbiter, uses `clock`, and
    /// connects through the simulated network `wires`.
    ///
    /// # Errors
    /// Returns the cause of the failed startup, with advice for the operator.
    pub async fn start_without_sockets(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        clock: Clock,
        wires: Arc<dyn VirtualNetwork>,
    ) -> Result<Self, StartError> {
        let listeners = listen::without_sockets(&settings.listeners, &settings).await;
        let transport = Arc::clone(&wires) as Arc<dyn Transport>;
        let found = find_cluster(&settings, &disk, &transport).await?;
        let mut controllers = None;
        if let Some(quorum) = &settings.quorum
            && let Some(listener) = &quorum.listener
        {
            let bound = listen::without_sockets(std::slice::from_ref(listener), &settings).await;
            controllers = Some(listen::with_advertised_address(bound, quorum));
        }
        let options = StartOptions { in_process_only: false, on_current_arbiter: true, clock };
        let access = ClusterAccess { found, controllers, transport, wires: Some(wires) };
        let network = Network { clients: Some(listeners), metrics: None, cluster: Some(access) };
        let started = Self::start_with(settings, disk, options, network).await?;
        started.ok_or(StartError::Interrupted)
    }

    async fn start_with(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
        network: Network,
    ) -> Result<Option<Self>, StartError> {
        let Network { clients: bound, metrics, cluster: mut access } = network;
        let started_at = Instant::now();
        let StartOptions { on_current_arbiter, clock, .. } = options;
        let placement = CorePlacement::of(&settings, on_current_arbiter)?;
        log_panics();
        let files = limits::raise_file_limit();
        let found = access.as_mut().map(|access| std::mem::take(&mut access.found));
        let found = found.unwrap_or_default();
        let joins = found.cluster.as_ref().is_some_and(|it| it.has_begun);
        let opened = dirs::open_all(Arc::clone(&settings), Arc::clone(&disk), clock.clone(), found);
        let mut opened = opened.await?;
        let (taken_in, remembered) = (opened.imported.take(), Arc::clone(&opened.last_image));
        let is_provisional = opened.is_provisional;
        let node = make_node(settings, disk, opened, files, placement.start(clock)?);
        if let Some(metrics) = &metrics {
            metrics.watch(&node);
        }
        let mut listeners = bound.as_ref().map_or_else(Vec::new, |it| it.listeners.clone());
        // A listener that is bound to two ports is advertised once.
        listeners.dedup_by(|spare, first| spare.name == first.name);
        // This is the only place that sets the listeners, so it cannot fail.
        drop(node.listeners.set(listeners));
        // Open the controller listener first: other nodes may need this node for their quorum
        // before it has the metadata itself.
        let (mut controllers, mut wires) = (None, None);
        if let Some(access) = access {
            wires = access.wires;
            let is_reached = access.controllers.is_some();
            if is_reached || node.settings.quorum.as_ref().is_some_and(|it| !it.votes()) {
                let listener =
                    access.controllers.as_ref().and_then(|it| it.listeners.first()).cloned();
                let known = if joins { None } else { Some(remembered) };
                lifecycle::join_cluster(&node, known, access.transport, listener);
            }
            controllers = access.controllers.map(|bound| serve(&node, bound, wires.as_deref()));
        }
        if let Some(metrics) = &metrics {
            metrics.enter(Phase::Starting(match node.controller.cluster() {
                Some(_) => "waiting for a majority of the controller quorum, or loading logs",
                None => "loading logs",
            }));
        }
        if let Some(reason) = lifecycle::twin(&node).await {
            stop_cores(&node).await;
            return Err(duplicate_node_id_error(&node, &reason));
        }
        let finds_older = async {
            match node.controller.cluster().filter(|_| is_provisional) {
                Some(cluster) => cluster.finds_older.notified().await,
                None => std::future::pending().await,
            }
        };
        let started = tokio::select! {
            biased;
            started = lifecycle::start(&node, taken_in) => started,
            () = finds_older => {
                tracing::info!("joining the cluster of another voter");
                let ready_after = Duration::ZERO;
                Self { node, server: None, controllers, metrics, ready_after }.kill().await;
                return Ok(None);
            }
        };
        if let Err(error) = started {
            stop_cores(&node).await;
            let mut dirs = node.storage.dirs().iter();
            if let Some(full) = dirs.find_map(|dir| dir.log_dir().health().startup_error()) {
                return Err(StartError::LogDir(full));
            }
            let duplicate = node.controller.cluster().and_then(|cluster| cluster.registered_at());
            return Err(match duplicate {
                Some(address) => duplicate_node_id_error(&node, &lifecycle::twin_runs(address)),
                None => controller_start_error(&node, error),
            });
        }
        let server = bound.map(|bound| serve(&node, bound, wires.as_deref()));
        if let Some(metrics) = &metrics {
            metrics.serving(server.as_ref());
        }
        Ok(Some(Self { node, server, controllers, metrics, ready_after: started_at.elapsed() }))
    }

    /// The handles of this broker's actors and shared state.
    #[must_use]
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// The server for client listeners and connections, if there is one.
    #[must_use]
    pub fn server(&self) -> Option<&Arc<Server>> {
        self.server.as_ref()
    }

    /// Moves a replica to the log directory with this absolute path while it keeps serving clients
    /// (Kafka's AlterReplicaLogDirs).
    ///
    /// # Errors
    /// The Kafka error code for why the replica cannot be moved.
    pub fn alter_replica_log_dir(
        &self,
        partition: &TopicPartition,
        log_dir: &str,
    ) -> Result<(), ResponseError> {
        relocate::request_move(&self.node.relocation_handles(), partition, log_dir)
    }

    /// The listeners, with the ports they were bound to.
    #[must_use]
    pub fn listeners(&self) -> &[Arc<Listener>] {
        self.node.listeners.get().map_or(&[], Vec::as_slice)
    }

    /// The voters of the metadata quorum, as far as this broker knows.
    #[must_use]
    pub fn voters(&self) -> Vec<BrokerId> {
        let alone = || vec![self.node.broker_id];
        self.node.controller.cluster().map_or_else(alone, |cluster| cluster.voters())
    }

    /// The advertised address of the controller listener, if there is one.
    #[must_use]
    pub fn controller_address(&self) -> Option<(String, u16)> {
        let listener = self.node.controller.cluster()?.listener()?;
        Some((listener.advertised_host.clone(), listener.advertised_port))
    }

    /// The address of the metrics and health endpoints, if they are enabled.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(Metrics::address)
    }

    /// How long startup took.
    #[must_use]
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Waits for a fatal error and returns its reason: all log directories or the metadata
    /// directory failed, or an essential actor failed permanently. Kafka exits in that case; the
    /// caller should stop the broker.
    pub async fn fatal_error(&self) -> Arc<str> {
        self.node.supervisor.fatal_error().wait().await
    }

    /// Shuts the broker down cleanly: stops accepting, drains in-flight requests, closes the logs
    /// and marks them clean.
    pub async fn stop(self) {
        self.stop_serving().await;
        if !self.node.storage.close(-1).await {
            tracing::error!("not all log directories were closed cleanly");
        }
        self.end().await;
    }

    /// Stops the broker as a process crash would: nothing is drained, closed or flushed.
    pub async fn kill(self) {
        self.end().await;
    }

    /// Like [`Self::stop`], for a broker whose directories are about to be removed: skips writing
    /// what only the next startup would read.
    pub async fn discard(self) {
        self.stop_serving().await;
        self.end().await;
    }

    async fn end(&self) {
        stop_cores(&self.node).await;
        if let Some(metrics) = &self.metrics {
            metrics.stop().await;
        }
    }

    async fn stop_serving(&self) {
        if let Some(metrics) = &self.metrics {
            metrics.enter(Phase::Stopping);
        }
        if self.node.settings.controlled_shutdown_enable {
            self.node.controller.leave().await;
        }
        if let Some(server) = &self.server {
            server.stop(DRAIN_MS).await;
        }
        self.node.supervisor.close();
        // An error means that the controller has already stopped.
        _ = self.node.controller.shutdown().await;
        if let Some(controllers) = &self.controllers {
            controllers.stop(0).await;
        }
    }
}

/// Reads the node's cluster from its log directories or, if they name none, discovers the cluster
/// to join.
async fn find_cluster(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    transport: &Arc<dyn Transport>,
) -> Result<dirs::Discovered, StartError> {
    let Some(quorum) = &settings.quorum else { return Ok(dirs::Discovered::default()) };
    let scan = dirs::find_metadata(settings, disk).await?;
    let cluster = match &scan {
        Some(_) => None,
        None => controller::find_cluster(quorum, settings.node_id, transport).await,
    };
    Ok(dirs::Discovered { scan, cluster })
}

/// Builds the startup error for a failed controller, with the root cause if it is known.
fn controller_start_error(node: &Node, error: controller::ControllerError) -> StartError {
    let Some(why) = node.controller.failure() else {
        return StartError::Controller(error);
    };
    let (path, source) = (node.metadata_dir.clone(), std::io::Error::other(why.to_string()));
    let action = "start the controller in";
    StartError::LogDir(ottla_log::storage::StorageError::Io { action, path, source })
}

fn duplicate_node_id_error(node: &Node, reason: &str) -> StartError {
    let (key, value) = (error::key_of_id(&node.settings).to_owned(), node.broker_id.to_string());
    StartError::Setting(SettingError::Conflict { key, value, reason: reason.to_owned() })
}

/// Starts a server on these listeners.
fn serve(
    node: &Arc<Node>,
    bound: listen::Bound,
    wires: Option<&dyn VirtualNetwork>,
) -> Arc<Server> {
    let listen::Bound { sockets, listeners } = bound;
    let bound = sockets.into_iter().zip(listeners.iter().cloned()).collect();
    let server = Arc::new(start_server(node, bound, listen::rules(&node.settings)));
    if let Some(wires) = wires {
        listeners.iter().for_each(|listener| wires.serve(&server, listener));
    }
    server
}

/// Starts accepting connections on `sockets`, with the request handlers of `node`.
pub(crate) fn start_server(
    node: &Arc<Node>,
    sockets: Vec<(std::net::TcpListener, Arc<Listener>)>,
    rules: ConnectionRules,
) -> Server {
    let handles = ConnectionHandles {
        cores: Arc::clone(&node.cores),
        budget: Arc::clone(&node.budget),
        requests: node.requests.clone(),
        dispatchers: requests::dispatchers(node),
    };
    let quotas = ConnectionQuotas::new(Arc::clone(&node.dynamic));
    Server::start(&node.supervisor, handles, quotas, sockets, rules)
}

/// Stops the cores, which also stops all remaining actors.
async fn stop_cores(node: &Node) {
    node.supervisor.close();
    node.cores.stop().await;
}

/// Where the broker's actors run: on this many threads of their own, or on the caller's arbiter.
#[derive(Clone, Copy)]
enum CorePlacement {
    Threads(usize),
    CurrentArbiter,
}

impl CorePlacement {
    fn of(settings: &Settings, on_current_arbiter: bool) -> Result<Self, StartError> {
        match (on_current_arbiter, settings.ottla_cores) {
            (true, 0 | 1) => Ok(Self::CurrentArbiter),
            (true, asked) => Err(StartError::OneCore { asked }),
            (false, 0) => Ok(Self::Threads(Cores::available())),
            (false, count) => Ok(Self::Threads(usize::try_from(count).unwrap_or(0))),
        }
    }

    fn start(self, clock: Clock) -> Result<Arc<Cores>, StartError> {
        let started = match self {
            Self::Threads(count) => Cores::start_with_clock(clock, count, false),
            Self::CurrentArbiter => Cores::on_current_arbiter(clock, leave_thread),
        };
        Ok(Arc::new(started.map_err(StartError::Cores)?))
    }
}

fn make_node(
    settings: Arc<Settings>,
    disk: Arc<dyn Disk>,
    opened: dirs::Opened,
    files: usize,
    cores: Arc<Cores>,
) -> Arc<Node> {
    let memory = u64::try_from(settings.request_memory_bytes()).unwrap_or(u64::MAX);
    let supervisor = Supervisor::new(Arc::clone(&cores), RestartPolicy::default());
    let requests = settings.metrics_listener.as_ref().map(|_| {
        supervisor.measure();
        Arc::new(RequestCounts::new(cores.count()))
    });
    let mut options = StorageOptions::from_settings(&settings);
    // Log files may use half of the file descriptors. The rest are left for connections, indexes
    // and fsyncs; see `listen::rules`.
    options.open_files = files / 2;
    let broker_id = BrokerId(settings.node_id);
    let slots = settings.max_incremental_fetch_session_cache_slots;
    Arc::new(Node {
        incarnation_id: ottla_runtime::new_id(),
        broker_id,
        cluster_id: opened.cluster_id,
        dynamic: Arc::new(ArcSwap::new(Arc::clone(&settings))),
        settings,
        image: Arc::default(),
        previous_image: Some(opened.last_image).into(),
        storage: Storage::start(&supervisor, opened.dirs, options),
        partitions: Partitions::new(broker_id, supervisor.clone()),
        fetch_sessions: FetchSessionCache::new(usize::try_from(slots).unwrap_or(0)),
        producer_ids: ProducerIds::default(),
        controller: ControllerHandle::new(supervisor.fatal_error().clone()),
        supervisor,
        cores,
        disk,
        metadata_dir: opened.metadata_dir,
        lost_dirs: Arc::new(LostDirs { ids: opened.lost_dirs, all_others: opened.is_fresh_start }),
        groups: Default::default(),
        budget: MemoryBudget::new(memory),
        requests,
        listeners: OnceLock::new(),
    })
}

#[cfg(test)]
#[path = "ends_tests.rs"]
mod ends_tests;

#[cfg(test)]
#[path = "hang_tests.rs"]
mod hang_tests;
