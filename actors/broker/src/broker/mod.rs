//! Assembles one broker: starts its parts in order and stops them in reverse order.

mod cluster_id;
mod dirs;
mod drill;
mod dry_run;
mod early;
mod error;
mod gateway;
mod in_process;
mod listen;
mod mirror_host;
mod newcomer;
mod options;
mod security;
mod startup;
mod takeover;
mod transports;
mod watchdog;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
pub(crate) use dirs::fresh_id;
pub use dirs::{startup_settings, with_stored_id};
pub(crate) use drill::check_drill;
pub use dry_run::dry_run;
pub use error::StartError;
use futures_util::future::LocalBoxFuture;
pub use gateway::{Gateway, HttpTls};
pub use in_process::InProcess;
use kafka_protocol::error::ResponseError;
pub use options::{Network, StartOptions, VirtualNetwork};
use ottla_bridge::BridgeHandle;
use ottla_config::Settings;
use ottla_log::storage::Disk;
use ottla_runtime::{Clock, Cores, MemoryBudget, RestartPolicy, SideThread, Supervisor};
use ottla_wire::base::{BrokerId, TopicPartition};
pub use security::read_tls;
pub(crate) use transports::controller_transport;

use self::startup::Startup;
use crate::backup::{BackupHandle, BackupHost};
use crate::controller::ControllerHandle;
use crate::group::GroupsHandle;
use crate::interbroker::{BrokerClient, Connector};
use crate::metrics::{Metrics, Phase};
use crate::node::Node;
use crate::partition::{FetchSessionCache, Partitions};
use crate::protocol::{
    ConnectionHandles, ConnectionQuotas, ConnectionRules, Listener, RequestCounts, Server,
    leave_thread,
};
use crate::replica::relocate;
use crate::requests;
use crate::share::Shares;
use crate::share_state::{Persister, PersisterHost};
use crate::storage::{Storage, StorageOptions};
use crate::transaction::{TransactionHost, TransactionsHandle};

/// How long in-flight requests may take to finish at shutdown.
const DRAIN_MS: u64 = 1_500;

/// A running broker.
pub struct Broker {
    node: Arc<Node>,
    /// The client server; `None` until the node has registered.
    server: Option<Arc<Server>>,
    /// The server for the controller listener, if there is one.
    controllers: Option<Arc<Server>>,
    metrics: Option<Metrics>,
    /// The thread that detects stalled cores, in a cluster.
    watchdog: Option<SideThread>,
    /// The bridge to ZooKeeper, if `zookeeper.connect` is set.
    bridge: Option<BridgeHandle>,
    ready_after: Duration,
    /// Closes the connections of the clients in this process.
    has_ended: ottla_runtime::watch::Sender<bool>,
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
    pub fn start_with_options(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
    ) -> LocalBoxFuture<'static, Result<Self, StartError>> {
        Box::pin(async move {
            settings.check_spelling().map_err(|it| StartError::Setting(it.error))?;
            let mut startup = Box::pin(Startup::prepare(settings, disk, options)).await?;
            Box::pin(startup.generate_id()).await?;
            loop {
                match Box::pin(startup.attempt()).await? {
                    Some(broker) => return Ok(broker),
                    // The simulator must reset the machine's connections before the next attempt.
                    None if startup.options.network.simulated().is_some() => {
                        return Err(StartError::Interrupted);
                    }
                    None => {}
                }
            }
        })
    }

    /// The handles of this broker's actors and shared state.
    #[must_use]
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Whether the broker is a node of a cluster, which other nodes can join.
    #[must_use]
    pub fn is_in_cluster(&self) -> bool {
        self.node.controller.cluster().is_some()
    }

    /// The server for client listeners and connections.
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
        self.has_ended.send_replace(true);
        if let Some(watchdog) = &self.watchdog {
            watchdog.stop().await;
        }
        stop_cores(&self.node).await;
        if let Some(metrics) = &self.metrics {
            metrics.stop().await;
        }
    }

    async fn stop_clients(&self) {
        if let Some(server) = &self.server {
            server.stop(DRAIN_MS).await;
        }
    }

    async fn stop_serving(&self) {
        if let Some(metrics) = &self.metrics {
            metrics.enter(Phase::Stopping);
        }
        if let Some(bridge) = &self.bridge {
            bridge.stop().await;
        }
        // The only broker has nobody to hand over to, and must still lead for its last point.
        let is_only_uploader = self.node.backup.is_only_uploader();
        if is_only_uploader {
            self.stop_clients().await;
        }
        if self.node.supervisor.fatal_error().reason().is_none() {
            Box::pin(self.node.backup.take_last_point()).await;
        }
        if self.node.settings.controlled_shutdown_enable {
            self.node.controller.controlled_shutdown().await;
        }
        if !is_only_uploader {
            self.stop_clients().await;
        }
        self.node.supervisor.close();
        // An error means that the controller has already stopped.
        _ = self.node.controller.shutdown().await;
        if let Some(controllers) = &self.controllers {
            controllers.stop(0).await;
        }
    }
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
        tls: Arc::clone(&node.tls),
        logins: Arc::clone(&node.logins),
        image: Arc::clone(&node.image),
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

    fn start(self, clock: Clock, settings: &Settings) -> Result<Arc<Cores>, StartError> {
        let started = match self {
            Self::Threads(count) => Cores::start_with_clock(clock, count, false),
            Self::CurrentArbiter => Cores::on_current_arbiter(clock, leave_thread),
        };
        let cores = started.map_err(StartError::Cores)?;
        cores.pack_down_to(usize::try_from(settings.ottla_cores_min_active).unwrap_or(1));
        Ok(Arc::new(cores))
    }
}

/// The budget for requests, in bytes. Unless it is configured, it follows the machine's memory.
fn request_memory(settings: &Settings) -> usize {
    let bytes = usize::try_from(settings.request_memory_bytes()).unwrap_or(usize::MAX);
    let is_configured = settings.queued_max_request_bytes > 0
        || settings.layer("ottla.request.memory.bytes") != ottla_config::Layer::Default;
    if is_configured {
        return bytes;
    }
    let largest_request = settings.socket_request_max_bytes.unsigned_abs() as usize;
    let share = ottla_runtime::machine_memory().map_or(0, |memory| memory / 32);
    ottla_runtime::fit_memory_limit(bytes, 4).max(share).max(largest_request)
}

fn make_node(
    startup: &Startup,
    opened: dirs::Opened,
    files: usize,
    cores: Arc<Cores>,
) -> Arc<Node> {
    let Startup { settings, disk, tls, logins, bucket, .. } = startup.clone();
    let memory = request_memory(&settings) as u64;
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
    let (image, controller) =
        (Arc::default(), ControllerHandle::new(supervisor.fatal_error().clone()));
    let connector = Connector::new(&settings, &image, &controller);
    let dynamic = Arc::new(ArcSwap::new(Arc::clone(&settings)));
    let partitions = Partitions::new(broker_id, supervisor.clone());
    let brokers = BrokerClient::new(connector, supervisor.clone());
    let persister = Persister::new(PersisterHost {
        broker_id,
        image: Arc::clone(&image),
        supervisor: supervisor.clone(),
        controller: controller.clone(),
        partitions: Arc::clone(&partitions),
        brokers: brokers.clone(),
    });
    let groups = GroupsHandle::new(persister.clone());
    let transactions = TransactionsHandle::new(TransactionHost {
        broker_id,
        dynamic: Arc::clone(&dynamic),
        image: Arc::clone(&image),
        supervisor: supervisor.clone(),
        controller: controller.clone(),
        partitions: Arc::clone(&partitions),
        groups: groups.clone(),
        brokers: brokers.clone(),
    });
    let backup = BackupHandle::new(bucket.clone().map(|bucket| BackupHost {
        broker_id,
        cluster_id: Arc::clone(&opened.cluster_id),
        settings: Arc::clone(&settings),
        dynamic: Arc::clone(&dynamic),
        image: Arc::clone(&image),
        partitions: Arc::clone(&partitions),
        controller: controller.clone(),
        brokers: brokers.clone(),
        bucket,
    }));
    logins.previous_image.store(Some(opened.last_image));
    Arc::new(Node {
        shares: Shares::new(&persister, &dynamic),
        incarnation_id: ottla_runtime::new_id(),
        access: crate::access::AccessControl::new(&settings),
        quota_buckets: Default::default(),
        mirror_control: Default::default(),
        mirror_fetchers: Arc::default(),
        recoveries: Arc::default(),
        request_time: Arc::default(),
        entries_per_snapshot: startup.options.entries_per_snapshot,
        first_level: startup.options.first_level,
        is_rack_aware: crate::replica::is_rack_aware(&settings),
        broker_id,
        cluster_id: opened.cluster_id,
        dynamic,
        settings,
        image,
        image_changes: Default::default(),
        previous_image: Arc::clone(&logins.previous_image),
        storage: Storage::start(&supervisor, opened.dirs, options),
        partitions,
        cleaner: Default::default(),
        repair: Default::default(),
        balancer: Default::default(),
        fetch_sessions: Arc::new(FetchSessionCache::new(usize::try_from(slots).unwrap_or(0))),
        controller,
        brokers,
        supervisor,
        cores,
        disk,
        backup,
        bucket,
        metadata_dir: opened.metadata_dir,
        lost_dirs: opened.lost_dirs,
        groups,
        transactions,
        persister,
        budget: MemoryBudget::new(memory),
        requests,
        tls,
        logins,
        listeners: OnceLock::new(),
        zookeeper_offsets: OnceLock::new(),
        connector_tasks: OnceLock::new(),
        server: OnceLock::new(),
        http_address: OnceLock::new(),
    })
}

#[cfg(test)]
#[path = "ends_tests.rs"]
mod ends_tests;

#[cfg(test)]
#[path = "hang_tests.rs"]
mod hang_tests;

#[cfg(test)]
mod rejoin_tests;

#[cfg(test)]
#[path = "transaction_tests.rs"]
mod transaction_tests;
