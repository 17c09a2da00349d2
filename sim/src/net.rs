//! An in-memory network between machines and clients.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use ottla_broker::broker::VirtualNetwork;
use ottla_broker::protocol::{Listener, Server};
use ottla_client::{ByteStream, Transport};
use ottla_remote::Store;
use ottla_runtime::random;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, sleep_until};

use crate::backup::SimStore;
use crate::connection::{Delay, End, Handle, Monitor, Parts, connection};
use crate::links::Links;
use crate::names::Names;
use crate::topology::CLIENT_PORT;
use crate::trace::Trace;

/// A network host: a machine numbered from 1, or the clients.
pub(crate) type HostId = u8;

/// The host of all clients.
pub(crate) const CLIENTS: HostId = 0;

/// How often a pending connect checks whether a powered-off machine is back.
const POWER_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The simulated network. Clones share the same state.
#[derive(Clone)]
pub(crate) struct Network {
    state: Arc<Mutex<State>>,
    delay: Delay,
    pub(crate) links: Arc<Links>,
    pub(crate) names: Arc<Names>,
    trace: Trace,
}

/// A connection that a server has accepted.
pub(crate) struct Accepted {
    pub(crate) from: HostId,
    pub(crate) end: End,
}

/// What listens on a port.
#[derive(Clone)]
enum Service {
    Broker(Arc<Server>, Arc<Listener>),
    Other(mpsc::UnboundedSender<Accepted>),
}

#[derive(Default)]
struct State {
    /// The listening servers, by host and port.
    servers: BTreeMap<(HostId, u16), Service>,
    open: Vec<Handle>,
    /// The machines that are powered off.
    powered_off: BTreeSet<HostId>,
    monitors: BTreeMap<HostId, Arc<Monitor>>,
    /// The number of connections made so far.
    count: u16,
}

impl Network {
    pub(crate) fn new(delay: Delay, trace: Trace) -> Self {
        Self { state: Arc::default(), delay, links: Arc::default(), names: Arc::default(), trace }
    }

    /// Returns a network like this one, whose hosts cannot reach those here.
    pub(crate) fn separate(&self) -> Self {
        Self::new(self.delay, self.trace.clone())
    }

    /// Returns one host's view of the network.
    pub(crate) fn at(&self, host_id: HostId) -> Socket {
        Socket { net: self.clone(), host_id, store: None }
    }

    /// Takes the violations found in the brokers' handling of connections.
    pub(crate) fn violations(&self) -> Vec<String> {
        let state = self.state.lock();
        state
            .monitors
            .values()
            .flat_map(|monitor| std::mem::take(&mut *monitor.violations.lock()))
            .collect()
    }

    async fn connect(&self, from: HostId, host: &str, port: u16) -> io::Result<End> {
        let to = self.names.resolve(from, host)?;
        sleep(self.delay.draw() + self.links.latency(from, to) * 2).await;
        // the handshake needs both directions to be open
        sleep_until(self.links.open_at(from, to).max(self.links.open_at(to, from))).await;
        while self.state.lock().powered_off.contains(&to) {
            sleep(POWER_POLL_INTERVAL).await;
        }
        let (client, end, server, peer) = {
            let mut state = self.state.lock();
            let refused = || io::Error::from(io::ErrorKind::ConnectionRefused);
            let server = state.servers.get(&(to, port)).cloned().ok_or_else(refused)?;
            let monitor = Arc::clone(state.monitors.entry(to).or_default());
            let (client, end, handle) = connection(Parts {
                hosts: [from, to],
                is_for_replication: from != CLIENTS && port == CLIENT_PORT,
                delay: self.delay,
                links: Arc::clone(&self.links),
                monitor,
                trace: self.trace.clone(),
            });
            state.open.retain(|conn| !conn.is_closed());
            state.open.push(handle);
            state.count = state.count.wrapping_add(1);
            (client, end, server, SocketAddr::from(([10, 0, 1, from], state.count)))
        };
        match server {
            Service::Broker(server, listener) => {
                server.connect(&listener, Box::new(end), peer).await
            }
            // if nobody accepts, the client finds the connection closed
            Service::Other(backlog) => drop(backlog.send(Accepted { from, end })),
        }
        Ok(client)
    }
}

/// The network interface of one machine, or of the clients.
#[derive(Clone)]
pub(crate) struct Socket {
    net: Network,
    host_id: HostId,
    store: Option<SimStore>,
}

impl Socket {
    /// Lets the host reach an object store.
    pub(crate) fn with_store(self, store: Option<SimStore>) -> Self {
        Self { store, ..self }
    }

    fn monitor(&self) -> Arc<Monitor> {
        Arc::clone(self.net.state.lock().monitors.entry(self.host_id).or_default())
    }

    /// Marks this host's broker as going down, so that it may leave requests without a response.
    pub(crate) fn mark_down(&self) {
        self.monitor().is_down.store(true, Ordering::Relaxed);
    }

    /// Whether this host's broker may leave requests without a response.
    pub(crate) fn is_marked_down(&self) -> bool {
        self.monitor().is_down.load(Ordering::Relaxed)
    }

    /// Demands a response to each request again.
    pub(crate) fn mark_up(&self) {
        self.monitor().is_down.store(false, Ordering::Relaxed);
    }

    /// Allows or forbids this host's broker to close a connection in the middle of a response.
    pub(crate) fn set_broken_disk(&self, is_broken: bool) {
        self.monitor().has_broken_disk.store(is_broken, Ordering::Relaxed);
    }

    /// Listens on `port` for a server that is not a broker.
    pub(crate) fn listen(&self, port: u16, backlog: mpsc::UnboundedSender<Accepted>) {
        self.net.state.lock().servers.insert((self.host_id, port), Service::Other(backlog));
    }

    /// Accepts connections on `port`, and closes them, until a server listens there.
    pub(crate) fn bind(&self, port: u16) {
        self.listen(port, mpsc::unbounded_channel().0);
    }

    /// Stops listening on this host and resets its connections.
    pub(crate) fn close(&self) {
        self.mark_down();
        self.net.state.lock().servers.retain(|(at, _), _| *at != self.host_id);
        self.reset();
    }

    /// Powers this host off. Its peers are not notified.
    pub(crate) fn power_off(&self) {
        self.mark_down();
        let mut state = self.net.state.lock();
        state.powered_off.insert(self.host_id);
        state.open.iter().filter(|conn| conn.involves(self.host_id)).for_each(Handle::blackhole);
    }

    /// Powers this host on again, and resets its earlier connections.
    pub(crate) fn power_on(&self) {
        self.net.state.lock().powered_off.remove(&self.host_id);
        self.reset();
    }

    /// Resets every connection from or to this host.
    pub(crate) fn reset(&self) {
        let open = {
            let mut state = self.net.state.lock();
            state.open.extract_if(.., |conn| conn.involves(self.host_id)).collect::<Vec<_>>()
        };
        open.iter().for_each(Handle::reset);
    }

    /// Blocks traffic between this host and `other` for the given time, at random in one direction
    /// or both.
    pub(crate) fn cut(&self, other: HostId, duration: Duration) {
        let (until, directions) = (Instant::now() + duration, random() % 3);
        if directions != 0 {
            self.net.links.block(self.host_id, other, until);
        }
        if directions != 1 {
            self.net.links.block(other, self.host_id, until);
        }
    }

    /// Makes one random connection of this host silently drop data.
    pub(crate) fn silence_one(&self) {
        let mut state = self.net.state.lock();
        state.open.retain(|conn| !conn.is_closed());
        let mut conns: Vec<_> =
            state.open.iter().filter(|conn| conn.involves(self.host_id)).collect();
        if let Some(at) = random().checked_rem(conns.len() as u64) {
            conns.swap_remove(usize::try_from(at).unwrap_or(0)).silence();
        }
    }
}

impl Transport for Socket {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let end = self.net.connect(self.host_id, host, port).await?;
            Ok(Box::new(end) as Box<dyn ByteStream>)
        })
    }

    fn resolve<'a>(&'a self, host: &'a str) -> LocalBoxFuture<'a, io::Result<Vec<IpAddr>>> {
        Box::pin(async move {
            let address = crate::names::address(self.net.names.resolve(self.host_id, host)?);
            Ok(vec![address.parse().map_err(io::Error::other)?])
        })
    }

    fn is_local(&self, address: IpAddr) -> bool {
        address.to_string() == crate::names::address(self.host_id)
    }
}

/// The connections of a client process that can crash.
pub(crate) struct ClientProcess {
    socket: Socket,
    /// `None` after the crash.
    connections: Mutex<Option<Vec<Handle>>>,
}

impl ClientProcess {
    pub(crate) fn new(socket: Socket) -> Self {
        Self { socket, connections: Mutex::new(Some(Vec::new())) }
    }

    /// Resets all connections, and refuses new ones.
    pub(crate) fn crash(&self) {
        self.connections.lock().take().iter().flatten().for_each(Handle::reset);
    }
}

impl Transport for ClientProcess {
    fn connect<'a>(
        &'a self,
        host: &'a str,
        port: u16,
    ) -> LocalBoxFuture<'a, io::Result<Box<dyn ByteStream>>> {
        Box::pin(async move {
            let crashed = || io::Error::from(io::ErrorKind::NetworkDown);
            if self.connections.lock().is_none() {
                return Err(crashed());
            }
            let end = self.socket.net.connect(self.socket.host_id, host, port).await?;
            self.connections.lock().as_mut().ok_or_else(crashed)?.push(end.handle());
            Ok(Box::new(end) as Box<dyn ByteStream>)
        })
    }
}

impl VirtualNetwork for Socket {
    fn store(&self) -> Option<Arc<dyn Store>> {
        Some(Arc::new(self.store.clone()?))
    }

    fn serve(&self, server: &Arc<Server>, listener: &Arc<Listener>) {
        let at = (self.host_id, listener.bound.port());
        self.mark_up();
        self.net
            .state
            .lock()
            .servers
            .insert(at, Service::Broker(Arc::clone(server), Arc::clone(listener)));
    }
}
