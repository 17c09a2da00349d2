//! The steps of a start: bind, find the cluster, open the log directories, register, serve.

use std::future::pending;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::StreamExt;
use ottla_bridge::Newcomer;
use ottla_config::{SettingError, Settings, ZooKeeperSettings};
use ottla_log::storage::start::Inventory;
use ottla_log::storage::{Disk, StorageError, base64_uuid};
use ottla_metadata::MetadataImage;
use ottla_remote::Bucket;
use ottla_runtime::{SideThread, log_panics};
use ottla_wire::base::{BrokerId, host_and_port};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::dirs::{self, Discovered};
use super::early::{Arrival, Connections, Responder, accept_on};
use super::listen::{self, Bound};
use super::newcomer::{self, Search};
use super::transports::Transports;
use super::watchdog::{self, WatchdogHandles};
use super::{
    Broker, CorePlacement, StartError, StartOptions, error, make_node, security, start_server,
    takeover,
};
use crate::controller::ControllerError;
use crate::controller::cluster::{
    Announcement, Discoverer, FoundCluster, OldPeers, StartupProgress,
};
use crate::lifecycle::{self, ClusterAccess};
use crate::login::Logins;
use crate::metrics::Metrics;
use crate::node::Node;
use crate::protocol::{ConnectionQuotas, Listener, Server};
use crate::tls::{Tls, start_watcher, watch_during_start};
use crate::zookeeper;

/// For how long the clients of a starting cluster node wait in the backlog before they are turned
/// away. Most starts are over sooner.
const CLIENT_GRACE: Duration = Duration::from_secs(1);

/// The backlog of a simulated listener.
const SIMULATED_BACKLOG: usize = 64;

/// The inputs of a start.
#[derive(Clone)]
pub(super) struct Startup {
    pub(super) settings: Arc<Settings>,
    pub(super) disk: Arc<dyn Disk>,
    pub(super) options: StartOptions,
    pub(super) tls: Arc<Tls>,
    pub(super) logins: Arc<Logins>,
    pub(super) bucket: Option<Bucket>,
    pub(super) transports: Transports,
    pub(super) progress: StartupProgress,
    /// When the start began; the patience with ZooKeeper counts from then.
    began: Instant,
}

/// The bound listeners. A broker that is used only in process has neither `clients` nor
/// `controllers`.
struct Endpoints {
    clients: Option<Bound>,
    controllers: Option<Bound>,
    metrics: Option<Metrics>,
}

impl Startup {
    /// Checks the settings and loads what they name. This changes nothing, and works while another
    /// process has the log directories, so that a dry run can do it too.
    pub(super) async fn prepare(
        mut settings: Arc<Settings>,
        disk: Arc<dyn Disk>,
        options: StartOptions,
    ) -> Result<Self, StartError> {
        if let Some(resolved) = dirs::with_stored_id(&settings, &*disk) {
            settings = Arc::new(resolved);
        }
        if let Some(error) = settings.check_standalone().err().filter(|_| !options.in_process_only)
        {
            if !dirs::identifies_cluster(&dirs::scan_in_use(&settings, &disk).await?) {
                return Err(StartError::Setting(error));
            }
            let key = error.key().unwrap_or_default();
            tracing::warn!(
                "{key} names other nodes, but this one has its own metadata: ignoring it"
            );
        }
        security::check_authorizer(&settings, &disk).await?;
        let tls = security::load_tls(&settings, &disk).await?;
        let logins = security::load_logins(&settings, &disk).await?;
        let transports = Transports::new(&settings, &tls, &logins, &options.network.transport())?;
        crate::protocol::resolve_overrides(&settings).await.map_err(StartError::Setting)?;
        let bucket = options.network.open_bucket(&settings).map_err(StartError::Setting)?;
        let (progress, began) = (StartupProgress::default(), Instant::now());
        Ok(Self { settings, disk, options, tls, logins, bucket, transports, progress, began })
    }

    /// Gets an id from ZooKeeper, if neither the settings nor the log directories have one.
    pub(super) async fn generate_id(&mut self) -> Result<(), StartError> {
        let settings = Arc::clone(&self.settings);
        if let Some(reserved) = settings.generates_id_above()
            && let Some(ensemble) = &settings.zookeeper
            && settings.values().given("node.id").is_none()
            && !self.options.in_process_only
            // A separate metadata directory may have outlived the log directories.
            && dirs::find_metadata(&settings, &self.disk).await?.is_none()
        {
            let transport = self.options.network.transport();
            if let Some(id) = newcomer::generate_id(ensemble, transport, reserved).await? {
                tracing::info!("ZooKeeper has generated the broker id {id}");
                self.settings = Arc::new(settings.with_generated_id(id));
            }
        }
        Ok(())
    }

    /// Makes one attempt. Returns `None` if the node was about to form a cluster but must take the
    /// cluster id of another voter, and so start again.
    pub(super) async fn attempt(&self) -> Result<Option<Broker>, StartError> {
        let (settings, is_simulated) = (&self.settings, self.options.network.simulated().is_some());
        // Bind first, so that a port in use is reported before anything else is touched.
        let socket = if is_simulated { None } else { listen::bind_metrics(settings).await? };
        let https = settings.metrics_listener.as_ref().filter(|it| it.protocol.uses_tls());
        let https = https.and_then(|it| self.tls.listener(&it.name)).cloned();
        let start = |socket| {
            Metrics::start(socket, https, self.options.clock.clone(), self.progress.clone())
        };
        let metrics = socket.map(start).transpose().map_err(StartError::Cores)?;
        if self.options.in_process_only {
            let endpoints = Endpoints { clients: None, controllers: None, metrics };
            return self.assemble(endpoints, Discovered::default()).await;
        }
        let clients = match is_simulated {
            true => listen::without_sockets(&settings.listeners, settings).await,
            false => listen::bind_all(settings).await?,
        };
        let early = settings.quorum.as_ref().map(|_| accept_on(&clients, &self.tls));
        let explain = async {
            let Some(connections) = early else { return pending().await };
            tokio::time::sleep(CLIENT_GRACE).await;
            Responder::Clients(self.progress.clone()).serve(connections).await
        };
        let start = async {
            let (found, controllers) = self.discover(&clients).await?;
            Box::pin(self.check_peers(
                found.scan.as_ref(),
                found.cluster.as_ref(),
                &found.published,
            ))
            .await?;
            let endpoints = Endpoints { clients: Some(clients), controllers, metrics };
            self.assemble(endpoints, found).await
        };
        tokio::select! {
            biased;
            started = Box::pin(start) => started,
            never = explain => match never {},
            never = watch_during_start(&self.tls) => match never {},
        }
    }

    /// Fails if a node runs below the lowest metadata level, in the cluster that this one `joins`
    /// or that its log directories name. It changes nothing.
    pub(super) async fn check_peers(
        &self,
        scan: Option<&Inventory>,
        joins: Option<&FoundCluster>,
        published: &[String],
    ) -> Result<(), StartError> {
        let empty = MetadataImage::default();
        let peers = match (joins, scan.and_then(|it| it.metadata.as_ref().map(|own| (it, own)))) {
            (Some(cluster), _) if cluster.is_formed => self.old_peers(&empty, &cluster.id),
            (_, Some((scan, metadata))) => {
                let meta = scan.dirs.iter().find_map(|dir| dir.meta.as_ref());
                meta.and_then(|meta| self.old_peers(&metadata.image, &meta.cluster_id))
            }
            _ => None,
        };
        let Some(mut peers) = peers else { return Ok(()) };
        peers.add(published, &self.transports.controllers);
        peers.check().await.map_err(StartError::OldPeer)
    }

    fn old_peers(&self, image: &MetadataImage, cluster_id: &str) -> Option<OldPeers> {
        let Transports { controllers, brokers } = &self.transports;
        OldPeers::new(&self.settings, image, cluster_id, controllers, brokers)
    }

    /// Reads the node's cluster from its log directories or, if they name none or their metadata is
    /// corrupt, asks the other nodes. Also binds the controller listener.
    async fn discover(&self, clients: &Bound) -> Result<(Discovered, Option<Bound>), StartError> {
        let Some(quorum) = &self.settings.quorum else { return Ok((Discovered::default(), None)) };
        if let Some(zookeeper) =
            self.settings.zookeeper.as_ref().filter(|_| quorum.uses_zookeeper())
        {
            return self.discover_in(zookeeper, clients).await;
        }
        let (transport, announcement) = (&*self.transports.controllers, Announcement::default());
        let discoverer = Discoverer { settings: quorum, node_id: self.settings.node_id, transport };
        if let Some(scan) = dirs::find_metadata(&self.settings, &self.disk).await? {
            let cluster = match dirs::cluster_of_corrupt_metadata(&self.settings, &scan) {
                Some((id, fault)) => discoverer.find_copy(id, fault, &self.progress).await,
                None => None,
            };
            return Ok((
                Discovered { scan: Some(scan), cluster, ..Discovered::default() },
                self.bind_controllers().await?,
            ));
        }
        self.progress.set("discovering the cluster");
        let finding = discoverer.find_cluster(&announcement, &self.progress);
        // Listed voters respond only once they have a provisional cluster id.
        if !quorum.voters.is_empty() {
            let cluster = finding.await;
            return Ok((
                Discovered { cluster, ..Discovered::default() },
                self.bind_controllers().await?,
            ));
        }
        let controllers = self.bind_controllers().await?;
        let listener = controllers.as_ref().and_then(|it| it.listeners.first()).cloned();
        let logins = Arc::clone(&self.logins);
        let announce =
            Responder::Controllers { announcement: announcement.clone(), listener, logins };
        let cluster = tokio::select! {
            biased;
            cluster = finding => cluster,
            never = announce.serve(self.early_connections(controllers.as_ref())) => match never {},
        };
        Ok((Discovered { cluster, ..Discovered::default() }, controllers))
    }

    /// Like [`Self::discover`], for a node that finds the other nodes in ZooKeeper. One that has
    /// metadata does not wait for it.
    async fn discover_in(
        &self,
        settings: &ZooKeeperSettings,
        clients: &Bound,
    ) -> Result<(Discovered, Option<Bound>), StartError> {
        let scan = dirs::scan(&self.settings, &self.disk).await?;
        let node_id = BrokerId(self.settings.node_id);
        let registered = scan.metadata.as_ref().and_then(|it| it.image.broker(node_id));
        let registered = registered.zip(self.settings.quorum.as_ref());
        let controllers = match registered.and_then(|(own, quorum)| own.endpoint(&quorum.name)) {
            Some(own) => listen::rebind_controllers(&self.settings, own.port).await,
            None => None,
        };
        let controllers = match controllers {
            None => self.bind_controllers().await?,
            bound => bound,
        };
        if dirs::identifies_cluster(&scan) {
            return Ok((Discovered { scan: Some(scan), ..Discovered::default() }, controllers));
        }
        let mut known = scan.dirs.iter().filter_map(|dir| Some(&dir.meta.as_ref()?.cluster_id));
        let known = known.find(|id| !id.is_empty()).or(self.settings.ottla_cluster_id.as_ref());
        let known = known.cloned();
        let address_of =
            |it: &Arc<Listener>| host_and_port(&it.advertised_host, it.advertised_port);
        let address = clients.listeners.first().map(address_of).unwrap_or_default();
        let name = format!("broker {node_id} at {address}");
        let kafka = takeover::kafka_broker(&self.settings, &self.disk, &scan, name.clone()).await?;
        let newcomer = Newcomer {
            // A founder that is killed before it has stored a generated id returns with another.
            name: match self.settings.generates_id_above() {
                Some(_) => {
                    let system = rustix::system::uname();
                    format!("the broker at {address} on {}", system.nodename().to_string_lossy())
                }
                None => name,
            },
            is_bound: known.is_some(),
            cluster_id: known.unwrap_or_else(|| base64_uuid(dirs::fresh_id())),
            is_empty: scan.dirs.iter().all(|dir| dir.partitions.is_empty()),
        };
        let ensemble = &zookeeper::ensemble(settings, self.options.network.transport());
        let (transport, progress) = (&*self.transports.controllers, &self.progress);
        let controller = controllers.as_ref().and_then(|it| it.listeners.first()).map(address_of);
        let node = &self.settings;
        let search =
            Search { node, settings, newcomer, kafka, controller, ensemble, transport, progress };
        Ok((search.run(self.began).await?, controllers))
    }

    async fn bind_controllers(&self) -> Result<Option<Bound>, StartError> {
        if self.options.network.simulated().is_none() {
            return listen::bind_controllers(&self.settings).await;
        }
        let Some(quorum) = &self.settings.quorum else { return Ok(None) };
        let Some(listener) = &quorum.listener else { return Ok(None) };
        let bound = listen::without_sockets(std::slice::from_ref(listener), &self.settings).await;
        Ok(Some(listen::with_advertised_address(bound, quorum)))
    }

    /// The connections that arrive at `bound` before it is served.
    fn early_connections(&self, bound: Option<&Bound>) -> Connections {
        let Some(bound) = bound else { return futures_util::stream::empty().boxed_local() };
        let Some(network) = self.options.network.simulated() else {
            return accept_on(bound, &self.tls);
        };
        let (sender, mut receiver) = mpsc::channel(SIMULATED_BACKLOG);
        let quotas = ConnectionQuotas::new(Arc::new(ArcSwap::new(Arc::clone(&self.settings))));
        let server = Arc::new(Server::forwarding(quotas, sender));
        bound.listeners.iter().for_each(|listener| network.serve(&server, listener));
        let tls = bound.listeners.first().and_then(|it| self.tls.listener(&it.name)).cloned();
        let peer = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let streams = futures_util::stream::poll_fn(move |cx| receiver.poll_recv(cx));
        streams.map(move |stream| Arrival { stream, peer, tls: tls.clone() }).boxed_local()
    }

    async fn assemble(
        &self,
        endpoints: Endpoints,
        found: Discovered,
    ) -> Result<Option<Broker>, StartError> {
        let Endpoints { clients, controllers, metrics } = endpoints;
        let (settings, disk) = (Arc::clone(&self.settings), Arc::clone(&self.disk));
        let (started_at, clock) = (Instant::now(), self.options.clock.clone());
        let placement = CorePlacement::of(&settings, self.options.on_current_arbiter)?;
        log_panics();
        self.progress.set(StartupProgress::LOADING);
        let files = ottla_runtime::raise_file_limit();
        crate::budgets::warn_of_low_data_limit();
        let joins = found.cluster.as_ref().is_some_and(|it| it.is_formed);
        let opened = dirs::open_all(Arc::clone(&settings), Arc::clone(&disk), clock.clone(), found);
        let mut opened = opened.await?;
        let clients = clients.map(|it| listen::without_removed(it, &settings, &opened.last_image));
        let remembered = (!joins).then(|| Arc::clone(&opened.last_image));
        let (imported, is_provisional) = (opened.imported.take(), opened.is_provisional);
        let old_metadata = opened.pending.take();
        let old_peers = self.old_peers(&opened.last_image, &opened.cluster_id);
        let node = make_node(self, opened, files, placement.start(clock, &settings)?);
        self.logins.start_key_refresh(&node.supervisor);
        node.mirror_fetchers.set_transport(self.options.network.transport());
        if let Some(metrics) = &metrics {
            metrics.watch(&node);
        }
        let mut listeners = clients.as_ref().map_or_else(Vec::new, |it| it.listeners.clone());
        // A listener that has several sockets is advertised once.
        listeners.dedup_by(|spare, first| spare.name == first.name);
        // This is the only place that sets the listeners, so it cannot fail.
        drop(node.listeners.set(listeners));
        let is_observer = node.settings.quorum.as_ref().is_some_and(|it| !it.votes());
        if controllers.is_some() || is_observer && clients.is_some() {
            let listener = controllers.as_ref().and_then(|it| it.listeners.first()).cloned();
            lifecycle::join_cluster(&node, self.cluster_access(remembered, listener));
        }
        if self.options.network.simulated().is_none() {
            let all = clients.iter().chain(&controllers).flat_map(|bound| &bound.listeners);
            security::warn_of_open_listeners(all, &self.tls);
        }
        // Other nodes may need this one for their quorum before it has the metadata itself.
        let controllers = controllers.map(|bound| self.serve(&node, bound));
        let (transport, now) = (self.options.network.transport(), self.options.clock.now());
        let bridge = clients.as_ref().and_then(|_| zookeeper::start(&node, transport, now.wall_ms));
        let (server, watchdog, ready_after, has_ended) = Default::default();
        let mut broker =
            Broker { node, server, controllers, metrics, watchdog, bridge, ready_after, has_ended };
        let explain = |error| start_error(&broker.node, error);
        let started = tokio::select! {
            biased;
            started = lifecycle::start(&broker.node, imported) => Some(started.map_err(explain)),
            interrupted = interruption(&broker.node, is_provisional) => {
                interrupted.map(|error| Err(explain(error)))
            }
            error = Box::pin(late_old_peer(&broker.node, old_peers)) => Some(Err(error)),
        };
        let started = match started {
            Some(Ok(())) => Some(dirs::finish_import(old_metadata, &self.disk).await),
            Some(Err(error)) => Some(Err(error)),
            None => None,
        };
        match started {
            Some(Ok(())) => {}
            Some(Err(error)) => {
                broker.kill().await;
                return Err(error);
            }
            None => {
                tracing::info!("joining the cluster of another voter");
                broker.kill().await;
                return Ok(None);
            }
        }
        self.begin_serving(&mut broker, clients).await;
        broker.ready_after = started_at.elapsed();
        Ok(Some(broker))
    }

    fn cluster_access(
        &self,
        remembered: Option<Arc<MetadataImage>>,
        listener: Option<Arc<Listener>>,
    ) -> ClusterAccess {
        let transport = Arc::clone(&self.transports.controllers);
        let broker_transport = Arc::clone(&self.transports.brokers);
        let progress = self.progress.clone();
        ClusterAccess { remembered, transport, broker_transport, listener, progress }
    }

    /// The last steps, once the node has registered.
    async fn begin_serving(&self, broker: &mut Broker, clients: Option<Bound>) {
        // Dynamic TLS settings may have changed while the node was down.
        self.tls.follow(&broker.node.dynamic);
        self.tls.reload().await;
        start_watcher(&self.tls, &broker.node.supervisor);
        // Without listeners, the server has only the clients in this process.
        let server = self.serve(&broker.node, clients.unwrap_or_default());
        broker.node.server.get_or_init(|| Arc::downgrade(&server));
        broker.server = Some(server);
        super::mirror_host::attach(broker, self.options.network.transport());
        broker.watchdog = self.start_watchdog(broker);
        if let Some(bridge) = broker.bridge.as_ref().filter(|_| !broker.listeners().is_empty()) {
            bridge.registered().await;
        }
        if let Some(metrics) = &broker.metrics {
            metrics.serving(broker.server.as_ref());
        }
    }

    /// Starts a server on these listeners.
    fn serve(&self, node: &Arc<Node>, bound: Bound) -> Arc<Server> {
        let Bound { sockets, listeners } = bound;
        let bound = sockets.into_iter().zip(listeners.iter().cloned()).collect();
        let server = Arc::new(start_server(node, bound, listen::rules(&node.settings)));
        if let Some(network) = self.options.network.simulated() {
            listeners.iter().for_each(|listener| network.serve(&server, listener));
        }
        server
    }

    /// A broker on its caller's arbiter starts no thread. In a simulation, the watchdog shares
    /// that arbiter, and so detects only hung disks.
    fn start_watchdog(&self, broker: &Broker) -> Option<SideThread> {
        let node = &broker.node;
        let cluster = node.controller.cluster()?;
        let handles = WatchdogHandles {
            broker_id: node.broker_id,
            cores: Arc::clone(&node.cores),
            storage: Arc::clone(&node.storage),
            status: Arc::clone(&cluster.status),
            image: Arc::clone(&node.image),
            server: broker.server.clone(),
            fatal_error: node.supervisor.fatal_error().clone(),
        };
        if self.options.on_current_arbiter {
            if self.options.network.simulated().is_some() {
                node.cores.run_on(0, move || watchdog::start_on_this_thread(handles));
            }
            return None;
        }
        let log = |error: &std::io::Error| {
            tracing::error!(%error, "cannot start the watchdog: a hung disk will not be detected");
        };
        watchdog::start(handles).inspect_err(log).ok()
    }
}

/// Resolves if the start must be abandoned: with an error if another process has the node id, and
/// with `None` if a provisional cluster id is superseded.
async fn interruption(node: &Node, is_provisional: bool) -> Option<ControllerError> {
    let Some(cluster) = node.controller.cluster() else { return pending().await };
    tokio::select! {
        biased;
        () = cluster.status.duplicate_found() => Some(ControllerError::Unavailable),
        () = cluster.bootstrap.superseded(), if is_provisional => None,
    }
}

/// Resolves if a node below the lowest metadata level appears while this one is starting.
async fn late_old_peer(node: &Node, peers: Option<OldPeers>) -> StartError {
    let Some(peers) = peers.filter(|_| node.controller.cluster().is_some()) else {
        return pending().await;
    };
    let Err(advice) = peers.watch(|| node.image.load().metadata_level()).await;
    StartError::OldPeer(advice)
}

/// Explains a failed registration by its root cause, if that is known.
fn start_error(node: &Node, error: ControllerError) -> StartError {
    if let Some(reason) = node.controller.cluster().and_then(|it| it.status.duplicate()) {
        let (key, value) =
            (error::key_of_id(&node.settings).to_owned(), node.broker_id.to_string());
        return StartError::Setting(SettingError::Conflict { key, value, reason });
    }
    if let Some(missing) = lifecycle::missing_setting(node) {
        return StartError::Setting(missing);
    }
    let mut dirs = node.storage.dirs().iter();
    if let Some(full) = dirs.find_map(|dir| dir.log_dir().health().startup_error()) {
        return StartError::LogDir(full);
    }
    let Some(why) = node.controller.failure() else { return StartError::Controller(error) };
    let (path, source) = (node.metadata_dir.clone(), std::io::Error::other(why.to_string()));
    StartError::LogDir(StorageError::Io { action: "start the controller in", path, source })
}
