//! An in-process cluster of engines, for testing node failures and network partitions.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures_util::future::{LocalBoxFuture, join_all, poll_fn};
use ottla_broker::broker::{Broker, Network, StartError, StartOptions};
use ottla_client::{ByteStream, Tcp, Transport};
use ottla_config::Settings;
use ottla_log::storage::ScratchDisk;
use ottla_runtime::Clock;
use parking_lot::Mutex;
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::{Engine, EngineError};

/// The interval for checking whether all nodes have become voters.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Sets up an [`EphemeralCluster`].
#[derive(Clone, Debug)]
#[must_use = "a cluster is made by start()"]
pub struct ClusterBuilder {
    count: i32,
    pairs: Vec<(String, String)>,
}

impl ClusterBuilder {
    pub(super) fn new(count: u8) -> Self {
        let replicas = count.clamp(1, 3);
        let pairs = [
            ("ottla.cores", 1),
            ("offsets.topic.num.partitions", 1),
            ("transaction.state.log.num.partitions", 1),
            ("group.initial.rebalance.delay.ms", 0),
            ("offsets.topic.replication.factor", replicas),
            ("transaction.state.log.replication.factor", replicas),
            ("transaction.state.log.min.isr", replicas.div_ceil(2)),
        ];
        let pairs = pairs.map(|(key, value)| (key.to_owned(), value.to_string()));
        Self { count: count.max(1).into(), pairs: pairs.into() }
    }

    /// Sets one of Kafka's settings for all nodes; a later call for the same key wins.
    pub fn config(mut self, key: impl Into<String>, value: impl ToString) -> Self {
        self.pairs.push((key.into(), value.to_string()));
        self
    }

    /// Starts nodes 1, 2, 3 and so on, and returns once all are serving and are voters. Must be
    /// called inside a running actix system.
    ///
    /// # Errors
    /// Returns why a node failed to start.
    pub async fn start(self) -> Result<EphemeralCluster, StartError> {
        super::builder::warn_of_ignored_keys(&self.pairs);
        let prefix = format!("ottla-{}-", std::process::id());
        let directory = tempfile::Builder::new().prefix(&prefix).tempdir();
        let directory = directory.map_err(StartError::TemporaryDirectory)?;
        let mut cluster = EphemeralCluster {
            count: self.count,
            pairs: self.pairs,
            addresses: BTreeMap::new(),
            engines: BTreeMap::new(),
            net: Arc::default(),
            directory,
        };
        for id in 1..=self.count {
            cluster.start(id).await?;
        }
        while cluster.engines.values().any(|engine| engine.voters() != self.count) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(cluster)
    }
}

/// Engines that form a cluster.
///
/// Each is a complete broker with listeners on 127.0.0.1. Traffic between nodes uses TCP and can be
/// blocked between any two. Every engine's handles reach all partitions and groups, over the same
/// links. Kafka clients, such as [`client`](crate::client), can always reach every node.
///
/// ```
/// # use ottla::client::{NewRecord, Producer, ProducerConfig};
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # actix::System::new().block_on(async {
/// let mut cluster = ottla::Engine::ephemeral_cluster(3).start().await?;
/// let producer = Producer::start(ProducerConfig::new(&cluster.bootstrap()))?;
/// producer.send(NewRecord::new("orders", "one espresso")).await?;
///
/// cluster.kill(2).await;
/// cluster.cut(1, 3);
/// cluster.heal();
/// producer.send(NewRecord::new("orders", "another one")).await?;
/// cluster.start(2).await?;
/// cluster.stop().await;
/// # Ok(())
/// # })
/// # }
/// ```
pub struct EphemeralCluster {
    count: i32,
    pairs: Vec<(String, String)>,
    /// Each node's listeners after its first start, which it reuses on restart.
    addresses: BTreeMap<i32, String>,
    engines: BTreeMap<i32, Engine>,
    net: Arc<Net>,
    directory: TempDir,
}

impl EphemeralCluster {
    /// Returns a node's engine if it is running.
    #[must_use]
    pub fn engine(&self, id: i32) -> Option<&Engine> {
        self.engines.get(&id)
    }

    /// The addresses of the running nodes, as bootstrap servers for clients.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        let listeners = self.engines.values().flat_map(Engine::listeners);
        listeners.map(|one| one.bound.to_string()).collect::<Vec<_>>().join(",")
    }

    /// Stops a node abruptly, as if its process were killed.
    pub async fn kill(&mut self, id: i32) {
        if let Some(engine) = self.engines.remove(&id) {
            engine.kill().await;
        }
    }

    /// Restarts a killed node with its existing data.
    ///
    /// # Errors
    /// Returns why the node failed to start.
    pub async fn start(&mut self, id: i32) -> Result<(), StartError> {
        if self.engines.contains_key(&id) || !(1..=self.count).contains(&id) {
            return Ok(());
        }
        let any = "PLAINTEXT://127.0.0.1:0,CONTROLLER://127.0.0.1:0";
        let listeners = self.addresses.get(&id).cloned().unwrap_or_else(|| any.to_owned());
        let controllers: Vec<_> = self.net.state.lock().controllers.values().cloned().collect();
        // The first node bootstraps the cluster alone.
        let controllers =
            if controllers.is_empty() { "127.0.0.1:0".to_owned() } else { controllers.join(",") };
        let data = self.directory.path().join(id.to_string()).display().to_string();
        let own = [
            ("node.id", id.to_string()),
            ("listeners", listeners),
            ("controller.listener.names", "CONTROLLER".to_owned()),
            ("controller.quorum.bootstrap.servers", controllers),
            ("log.dirs", data),
        ];
        let all = self.pairs.iter().map(|(key, value)| (key.as_str(), value.as_str()));
        let pairs = all.chain(own.iter().map(|(key, value)| (*key, value.as_str())));
        let settings = Arc::new(Settings::with(pairs).map_err(StartError::Setting)?);
        let wire: Arc<dyn Transport> = Arc::new(Wire { from: id, net: Arc::clone(&self.net) });
        let network = Network::Transport(wire);
        let options = StartOptions { clock: Clock::flowing(), network, ..StartOptions::default() };
        let broker = Broker::start_with_options(settings, Arc::new(ScratchDisk), options).await?;
        let engine = Engine::from_broker(broker, None, None).start_services().await?;
        let client = engine.listeners().first().map(|one| one.bound);
        if let (Some(client), Some((host, port))) = (client, engine.controller_address()) {
            let controller = format!("{host}:{port}");
            let listeners = format!("PLAINTEXT://{client},CONTROLLER://{controller}");
            self.addresses.insert(id, listeners);
            let mut state = self.net.state.lock();
            state.ports.extend([(client.port(), id), (port, id)]);
            state.controllers.insert(id, controller);
        }
        self.engines.insert(id, engine);
        Ok(())
    }

    /// Blocks all traffic between two nodes. Clients can still reach both.
    pub fn cut(&self, one: i32, other: i32) {
        self.net.state.lock().cuts.insert((one.min(other), one.max(other)));
    }

    /// Removes all network partitions. Blocked traffic is then delivered.
    pub fn heal(&self) {
        let waiting = {
            let mut state = self.net.state.lock();
            state.cuts.clear();
            std::mem::take(&mut state.waiting)
        };
        waiting.into_iter().for_each(Waker::wake);
    }

    /// Advances the clocks of all running nodes, as [`Clock::advance`](super::Clock::advance) does.
    ///
    /// # Errors
    /// Fails if a node has been stopped.
    pub async fn advance(&self, duration: Duration) -> Result<(), EngineError> {
        let clocks: Vec<_> = self.engines.values().map(Engine::clock).collect();
        let advanced = join_all(clocks.iter().map(|clock| clock.advance(duration))).await;
        advanced.into_iter().collect()
    }

    /// Stops all nodes, and removes their data.
    pub async fn stop(mut self) {
        self.heal();
        let engines = std::mem::take(&mut self.engines);
        join_all(engines.into_values().map(Engine::stop)).await;
        let path = self.directory.path().to_owned();
        let removed = tokio::task::spawn_blocking(move || self.directory.close()).await;
        if !matches!(removed, Ok(Ok(()))) {
            tracing::warn!(dir = %path.display(), "could not remove the temporary directory");
        }
    }
}

/// The network between the nodes, which tracks the links that a test has cut.
#[derive(Default)]
struct Net {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The id of the node that listens on each port.
    ports: BTreeMap<u16, i32>,
    controllers: BTreeMap<i32, String>,
    /// The pairs of nodes that cannot reach each other, smaller id first.
    cuts: BTreeSet<(i32, i32)>,
    waiting: Vec<Waker>,
}

impl Net {
    /// Ready unless the link from node `from` to the node at `port` is cut.
    fn poll_open(&self, from: i32, port: u16, cx: &Context<'_>) -> Poll<()> {
        let mut state = self.state.lock();
        let to = state.ports.get(&port).copied().unwrap_or(from);
        if !state.cuts.contains(&(from.min(to), from.max(to))) {
            return Poll::Ready(());
        }
        state.waiting.push(cx.waker().clone());
        Poll::Pending
    }
}

/// The transport by which one node reaches the others.
struct Wire {
    from: i32,
    net: Arc<Net>,
}

impl Transport for Wire {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            poll_fn(|cx| self.net.poll_open(self.from, port, cx)).await;
            let inner = Tcp.connect(host, port).await?;
            let (from, net) = (self.from, Arc::clone(&self.net));
            Ok(Box::new(Stream { inner, from, port, net }) as Box<dyn ByteStream>)
        })
    }
}

/// A connection that stalls while its link is cut.
struct Stream {
    inner: Box<dyn ByteStream>,
    from: i32,
    port: u16,
    net: Arc<Net>,
}

impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::task::ready!(self.net.poll_open(self.from, self.port, cx));
        Pin::new(&mut *self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        std::task::ready!(self.net.poll_open(self.from, self.port, cx));
        Pin::new(&mut *self.inner).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.inner).poll_shutdown(cx)
    }
}
