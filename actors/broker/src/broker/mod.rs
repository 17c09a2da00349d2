//! One broker, put together: what is started in which order, and stopped in the reverse one.

mod dirs;
mod error;
mod limits;
mod listen;

use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arc_swap::ArcSwap;
pub use dirs::asked;
pub use error::StartError;
use kafka_protocol::error::ResponseError;
use ottla_client::{Tcp, Transport};
use ottla_config::{SettingError, Settings};
use ottla_log::storage::Disk;
use ottla_runtime::{Clock, Cores, Credits, Guardian, RestartPolicy, log_panics};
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

/// How long requests in flight may take to finish when the broker stops.
const DRAIN_MS: u64 = 1_500;

/// How a broker takes part in the process it is started in.
#[derive(Clone, Debug, Default)]
pub struct Manner {
    /// It opens no socket for clients: only this process uses it, by messages to its actors.
    pub inside: bool,
    /// It starts no threads for its cores: it has one, which takes turns with what else the
    /// arbiter of its caller runs.
    pub on_current_arbiter: bool,
    /// The time it goes by.
    pub clock: Clock,
}

/// A network without sockets, as a simulated machine has it.
pub trait Wires: Transport {
    /// From now on connections to `listener` are handed to `server`.
    fn serve(&self, server: &Arc<Server>, listener: &Arc<Listener>);
}

/// The way to the other nodes, for a broker that others may join, or that joins them.
struct Others {
    found: dirs::Found,
    /// The controllers' listener.
    controllers: Option<listen::Bound>,
    transport: Arc<dyn Transport>,
    /// Instead of sockets.
    wires: Option<Arc<dyn Wires>>,
}

/// A running broker.
pub struct Broker {
    node: Arc<Node>,
    /// None for a broker that is used from inside its process alone.
    server: Option<Arc<Server>>,
    /// What serves the other controllers, if there are any.
    controllers: Option<Arc<Server>>,
    metrics: Option<Metrics>,
    ready_after: Duration,
}

impl Broker {
    /// Starts a broker; to be called inside a running actix system. Returns when clients are
    /// served.
    ///
    /// # Errors
    /// What stopped the start, with what to do about it.
    pub async fn start(settings: Arc<Settings>, disk: Arc<dyn Disk>) -> Result<Self, StartError> {
        Self::start_as(settings, disk, Manner::default()).await
    }

    /// Starts a broker in another manner than a process of its own does; to be called inside a
    /// running actix system.
    ///
    /// # Errors
    /// What stopped the start, with what to do about it.
    pub async fn start_as(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        manner: Manner,
    ) -> Result<Self, StartError> {
        Self::start_among(settings, disk, manner, Arc::new(Tcp)).await
    }

    /// As [`start_as`](Self::start_as), for a broker that reaches the others of its cluster by
    /// `transport`.
    ///
    /// # Errors
    /// What stopped the start, with what to do about it.
    pub async fn start_among(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        manner: Manner,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        loop {
            let parts = (Arc::clone(&settings), Arc::clone(&disk), Arc::clone(&transport));
            if let Some(broker) = Self::start_once(parts, manner.clone()).await? {
                return Ok(broker);
            }
        }
    }

    /// None if it waited to begin a cluster with others, and one of them came with a cluster or an
    /// id for it: then it has to start again, and join that.
    async fn start_once(
        (settings, disk, transport): (Arc<Settings>, Arc<dyn Disk>, Arc<dyn Transport>),
        manner: Manner,
    ) -> Result<Option<Self>, StartError> {
        // a port that is taken is said before anything else is touched
        let metrics = match listen::bind_metrics(&settings).await? {
            Some(socket) => {
                let clock = manner.clock.clone();
                Some(Metrics::start(socket, clock).map_err(StartError::Cores)?)
            }
            None => None,
        };
        let bound = if manner.inside { None } else { Some(listen::bind_all(&settings).await?) };
        if manner.inside {
            return Self::start_with(settings, disk, manner, (bound, metrics), None).await;
        }
        if let Some(metrics) = metrics.as_ref().filter(|_| settings.quorum.is_some()) {
            metrics.enter(Phase::Starting("it looks for its cluster"));
        }
        // those who look for a cluster are not reached yet, so that none waits for another
        let found = find_cluster(&settings, &disk, &transport).await?;
        let controllers = listen::bind_controllers(&settings).await?;
        let others = Others { found, controllers, transport, wires: None };
        Self::start_with(settings, disk, manner, (bound, metrics), Some(others)).await
    }

    /// Starts a broker whose connections go over `wires`, on the arbiter of its caller. For a
    /// simulation, whose time is `clock`.
    ///
    /// # Errors
    /// What stopped the start, with what to do about it.
    pub async fn start_without_sockets(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        clock: Clock,
        wires: Arc<dyn Wires>,
    ) -> Result<Self, StartError> {
        let listeners = listen::without_sockets(&settings.listeners, &settings).await;
        let transport = Arc::clone(&wires) as Arc<dyn Transport>;
        let found = find_cluster(&settings, &disk, &transport).await?;
        let mut controllers = None;
        if let Some(quorum) = &settings.quorum
            && let Some(listener) = &quorum.listener
        {
            let bound = listen::without_sockets(std::slice::from_ref(listener), &settings).await;
            controllers = Some(listen::reachable(bound, quorum));
        }
        let manner = Manner { inside: false, on_current_arbiter: true, clock };
        let others = Others { found, controllers, transport, wires: Some(wires) };
        let bound = (Some(listeners), None);
        let started = Self::start_with(settings, disk, manner, bound, Some(others)).await?;
        started.ok_or(StartError::Interrupted)
    }

    async fn start_with(
        settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        manner: Manner,
        (bound, metrics): (Option<listen::Bound>, Option<Metrics>),
        mut others: Option<Others>,
    ) -> Result<Option<Self>, StartError> {
        let begun = Instant::now();
        let Manner { on_current_arbiter, clock, .. } = manner;
        let places = Places::of(&settings, on_current_arbiter)?;
        log_panics();
        let files = limits::raise_file_limit();
        let found = others.as_mut().map(|others| std::mem::take(&mut others.found));
        let found = found.unwrap_or_default();
        let joins = found.met.as_ref().is_some_and(|it| it.has_begun);
        let opened = dirs::open_all(Arc::clone(&settings), Arc::clone(&disk), clock.clone(), found);
        let mut opened = opened.await?;
        let (taken_in, remembered) = (opened.taken_in.take(), Arc::clone(&opened.remembered));
        let is_provisional = opened.is_provisional;
        let node = make_node(settings, disk, opened, files, places.start(clock)?);
        if let Some(metrics) = &metrics {
            metrics.watch(&node);
        }
        let mut listeners =
            bound.as_ref().map_or_else(Vec::new, |(_, listeners)| listeners.clone());
        // one that is open at two ports is told of once
        listeners.dedup_by(|spare, first| spare.name == first.name);
        // set once, right here
        drop(node.listeners.set(listeners));
        // the others may need this one before it knows what it is to serve
        let (mut controllers, mut wires) = (None, None);
        if let Some(others) = others {
            wires = others.wires;
            let is_reached = others.controllers.is_some();
            if is_reached || node.settings.quorum.as_ref().is_some_and(|it| !it.votes()) {
                let listener = others.controllers.as_ref().and_then(|(_, it)| it.first()).cloned();
                let known = if joins { None } else { Some(remembered) };
                lifecycle::join_cluster(&node, known, others.transport, listener);
            }
            controllers = others.controllers.map(|bound| serve(&node, bound, wires.as_deref()));
        }
        if let Some(metrics) = &metrics {
            metrics.enter(Phase::Starting(match node.controller.cluster() {
                Some(_) => "it waits for a majority of the controllers, or opens its logs",
                None => "it opens its logs",
            }));
        }
        if let Some(reason) = lifecycle::twin(&node).await {
            stop_cores(&node).await;
            return Err(has_twin(&node, &reason));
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
                tracing::info!("this node joins the cluster of another voter");
                let ready_after = Duration::ZERO;
                Self { node, server: None, controllers, metrics, ready_after }.kill().await;
                return Ok(None);
            }
        };
        if let Err(error) = started {
            stop_cores(&node).await;
            let mut dirs = node.storage.dirs().iter();
            if let Some(full) = dirs.find_map(|dir| dir.log_dir().health().no_start()) {
                return Err(StartError::LogDir(full));
            }
            let twin = node.controller.cluster().and_then(|cluster| cluster.registered_at());
            return Err(match twin {
                Some(place) => has_twin(&node, &lifecycle::twin_runs(place)),
                None => without_controller(&node, error),
            });
        }
        let server = bound.map(|bound| serve(&node, bound, wires.as_deref()));
        if let Some(metrics) = &metrics {
            metrics.serving(server.as_ref());
        }
        Ok(Some(Self { node, server, controllers, metrics, ready_after: begun.elapsed() }))
    }

    /// The broker's node.
    #[must_use]
    pub fn node(&self) -> &Arc<Node> {
        &self.node
    }

    /// Its listeners and connections, if it has any.
    #[must_use]
    pub fn server(&self) -> Option<&Arc<Server>> {
        self.server.as_ref()
    }

    /// Sends a replica of this broker to the log directory with this absolute path, while clients
    /// go on. What Kafka calls AlterReplicaLogDirs.
    ///
    /// # Errors
    /// It does not go there: Kafka's code for why.
    pub fn send_replica(
        &self,
        partition: &TopicPartition,
        log_dir: &str,
    ) -> Result<(), ResponseError> {
        relocate::send(&self.node.relocation_handles(), partition, log_dir)
    }

    /// The listeners, with the ports they were bound to.
    #[must_use]
    pub fn listeners(&self) -> &[Arc<Listener>] {
        self.node.listeners.get().map_or(&[], Vec::as_slice)
    }

    /// Who agrees on the metadata, as far as this broker knows.
    #[must_use]
    pub fn voters(&self) -> Vec<BrokerId> {
        let alone = || vec![self.node.broker_id];
        self.node.controller.cluster().map_or_else(alone, |cluster| cluster.voters())
    }

    /// Where other controllers reach this one, if they do.
    #[must_use]
    pub fn controller_address(&self) -> Option<(String, u16)> {
        let listener = self.node.controller.cluster()?.listener()?;
        Some((listener.advertised_host.clone(), listener.advertised_port))
    }

    /// Where metrics and health checks are served, if they are.
    #[must_use]
    pub fn metrics_address(&self) -> Option<SocketAddr> {
        self.metrics.as_ref().map(Metrics::address)
    }

    /// How long the start took.
    #[must_use]
    pub fn ready_after(&self) -> Duration {
        self.ready_after
    }

    /// Returns when the broker cannot go on, and why: every log directory has failed, or the one
    /// with the metadata, or an actor that it is nothing without cannot be kept running. Kafka ends
    /// its process then, and whoever started this broker should stop it.
    pub async fn lost(&self) -> Arc<str> {
        self.node.guardian.lost().reported().await
    }

    /// Stops the broker: accepts no more, lets requests in flight finish, closes the logs and marks
    /// them clean.
    pub async fn stop(self) {
        self.stop_serving().await;
        if !self.node.storage.close(-1).await {
            tracing::error!("not every log directory was closed cleanly");
        }
        self.end().await;
    }

    /// Ends the broker as the death of its process would: nothing is finished, closed or written.
    pub async fn kill(self) {
        self.end().await;
    }

    /// [`Self::stop`] of a broker whose directories are about to be removed: what only the next
    /// start would read is not written.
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
        self.node.guardian.close();
        // an error means that it has ended already
        _ = self.node.controller.shutdown().await;
        if let Some(controllers) = &self.controllers {
            controllers.stop(0).await;
        }
    }
}

/// What a node knows of its cluster, or which one it is to join if it knows of none.
async fn find_cluster(
    settings: &Arc<Settings>,
    disk: &Arc<dyn Disk>,
    transport: &Arc<dyn Transport>,
) -> Result<dirs::Found, StartError> {
    let Some(quorum) = &settings.quorum else { return Ok(dirs::Found::default()) };
    let seen = dirs::find_metadata(settings, disk).await?;
    let met = match &seen {
        Some(_) => None,
        None => controller::find_cluster(quorum, settings.node_id, transport).await,
    };
    Ok(dirs::Found { seen, met })
}

/// The error of a start whose controller failed, with the cause where that is known.
fn without_controller(node: &Node, error: controller::ControllerError) -> StartError {
    let Some(why) = node.controller.failure() else {
        return StartError::Controller(error);
    };
    let (path, source) = (node.metadata_dir.clone(), std::io::Error::other(why.to_string()));
    let action = "start the controller in";
    StartError::LogDir(ottla_log::storage::StorageError::Io { action, path, source })
}

fn has_twin(node: &Node, reason: &str) -> StartError {
    let (key, value) = (error::key_of_id(&node.settings).to_owned(), node.broker_id.to_string());
    StartError::Setting(SettingError::Conflict { key, value, reason: reason.to_owned() })
}

/// Serves whoever connects to these listeners.
fn serve(
    node: &Arc<Node>,
    (sockets, listeners): listen::Bound,
    wires: Option<&dyn Wires>,
) -> Arc<Server> {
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
        credits: Arc::clone(&node.credits),
        requests: node.requests.clone(),
        dispatchers: requests::dispatchers(node),
    };
    let quotas = ConnectionQuotas::new(Arc::clone(&node.dynamic));
    Server::start(&node.guardian, handles, quotas, sockets, rules)
}

/// Stops the cores; whatever actors are left end with them.
async fn stop_cores(node: &Node) {
    node.guardian.close();
    node.cores.stop().await;
}

/// Where the cores are to be.
#[derive(Clone, Copy)]
enum Places {
    Threads(usize),
    CurrentArbiter,
}

impl Places {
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
            Self::Threads(count) => Cores::start_by(clock, count, false),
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
    let guardian = Guardian::new(Arc::clone(&cores), RestartPolicy::default());
    let requests = settings.metrics_listener.as_ref().map(|_| {
        guardian.measure();
        Arc::new(RequestCounts::new(cores.count()))
    });
    let mut options = StorageOptions::from_settings(&settings);
    // the other half is for connections, indexes and syncs, see `listen::rules`
    options.open_files = files / 2;
    let broker_id = BrokerId(settings.node_id);
    let slots = settings.max_incremental_fetch_session_cache_slots;
    Arc::new(Node {
        broker_id,
        cluster_id: opened.cluster_id,
        dynamic: Arc::new(ArcSwap::new(Arc::clone(&settings))),
        settings,
        image: Arc::default(),
        storage: Storage::start(&guardian, opened.dirs, options),
        partitions: Partitions::new(broker_id, guardian.clone()),
        fetch_sessions: FetchSessionCache::new(usize::try_from(slots).unwrap_or(0)),
        producer_ids: ProducerIds::default(),
        controller: ControllerHandle::new(guardian.lost().clone()),
        guardian,
        cores,
        disk,
        metadata_dir: opened.metadata_dir,
        lost_dirs: Arc::new(LostDirs { ids: opened.gone, all_others: opened.begun_anew }),
        groups: Default::default(),
        credits: Credits::new(memory),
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
