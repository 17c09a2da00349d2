//! A broker's acceptors (one per listener) and `ConnectionHost` actors (one per core), started and
//! stopped together.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use actix::Addr;
use bytes::Bytes;
use futures_util::Stream;
use ottla_client::ByteStream;
use ottla_runtime::{Child, LastResort, ReplyPort, Route, Supervisor, tell};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::acceptor::{Acceptor, AcceptorParts, admit};
use super::host::{ConnectionHost, ConnectionRules};
use super::in_process::{ClientEnd, FrameChannel};
use super::messages::{Adopt, DrainAll, ListConnections, StopAccepting};
use super::quotas::ConnectionQuotas;
use super::transport::Incoming;
use super::usage::ListedConnection;
use super::{ConnectionHandles, ConnectionInfo, Hosts, Listener};
use crate::tls::Tls;

/// Holds the address of a listener's acceptor actor, which the supervisor updates at every restart.
type AcceptorSlot = Arc<Mutex<Option<Arc<Addr<Acceptor>>>>>;

/// The listeners and connections of a broker.
pub struct Server {
    acceptors: Vec<AcceptorSlot>,
    hosts: Arc<Hosts>,
    quotas: Arc<ConnectionQuotas>,
    tls: Arc<Tls>,
    /// The listening sockets, which close with their acceptors.
    listening: Vec<Weak<AcceptorParts>>,
    /// Takes all streams, if this server only forwards them.
    forward: Option<mpsc::Sender<Box<dyn ByteStream + Send>>>,
}

impl Server {
    /// Starts accepting on `sockets`, which must already be bound.
    #[must_use]
    pub(crate) fn start(
        supervisor: &Supervisor,
        handles: ConnectionHandles,
        quotas: Arc<ConnectionQuotas>,
        sockets: Vec<(std::net::TcpListener, Arc<Listener>)>,
        rules: ConnectionRules,
    ) -> Self {
        let tls = Arc::clone(&handles.tls);
        let hosts = start_hosts(supervisor, &Arc::new(handles), rules);
        let mut listening = Vec::new();
        let acceptors = sockets.into_iter().map(|(socket, listener)| {
            let parts = AcceptorParts {
                socket,
                tls: tls.listener(&listener.name).cloned(),
                listener,
                quotas: Arc::clone(&quotas),
                hosts: Arc::clone(&hosts),
            };
            let parts = Arc::new(parts);
            listening.push(Arc::downgrade(&parts));
            start_acceptor(supervisor, parts)
        });
        let acceptors = acceptors.collect();
        Self { acceptors, hosts, quotas, tls, listening, forward: None }
    }

    /// A server without actors that passes each stream of [`connect`](Self::connect) to `forward`.
    /// It stands in for a listening socket on a simulated network before the cores have started.
    pub(crate) fn forwarding(
        quotas: Arc<ConnectionQuotas>,
        forward: mpsc::Sender<Box<dyn ByteStream + Send>>,
    ) -> Self {
        let (acceptors, listening, forward) = (Vec::new(), Vec::new(), Some(forward));
        Self { acceptors, hosts: Arc::default(), quotas, tls: Arc::default(), listening, forward }
    }

    /// Closes all connections and rejects new ones, or accepts connections again. Needs no core.
    /// While the acceptors' core is stalled, only each further call empties the backlog.
    pub(crate) fn set_rejecting(&self, is_rejecting: bool) {
        self.hosts.gate.set_closed(is_rejecting);
        if is_rejecting {
            self.listening.iter().filter_map(Weak::upgrade).for_each(|it| it.reject_backlog());
        }
    }

    /// Serves `stream` like a connection that `listener` has accepted from `peer`. The listener
    /// needs no socket.
    ///
    /// Waits while `max.connections` is reached. The stream is dropped if its peer has too many
    /// connections, or the server has stopped.
    pub async fn connect(
        &self,
        listener: &Arc<Listener>,
        stream: Box<dyn ByteStream + Send>,
        peer: SocketAddr,
    ) {
        if let Some(forward) = &self.forward {
            return drop(forward.try_send(stream));
        }
        self.quotas.capacity_available(listener).await;
        let Some((info, permit)) = admit(&self.quotas, listener, peer) else { return };
        let incoming = Incoming::Stream(stream);
        // Only a TCP socket can move to another core later, so this stream's core is assigned right
        // away.
        let mut adopt = Adopt::new(incoming, info, permit);
        adopt.handshake = self.tls.listener(&listener.name).cloned();
        if let Some(host) = self.hosts.get(self.hosts.next_core()) {
            tell(&host.addr, adopt);
        }
    }

    /// Serves a client in this process. Its responses end at once if the server has stopped.
    pub(crate) fn connect_in_process(
        &self,
        info: ConnectionInfo,
    ) -> ClientEnd<impl Stream<Item = Bytes> + use<>> {
        let (channel, client) = FrameChannel::open();
        let incoming = Incoming::InProcess(Arc::new(channel));
        if let Some(host) = self.hosts.get(0) {
            tell(&host.addr, Adopt::new(incoming, Arc::new(info), None));
        }
        client
    }

    /// The number of open connections.
    #[must_use]
    pub fn connections(&self) -> usize {
        self.quotas.open()
    }

    /// Asks every core for its open connections.
    pub(crate) async fn list_connections(&self) -> Vec<ListedConnection> {
        let mut all = Vec::<ListedConnection>::new();
        for host in self.hosts.all() {
            let (reply, listed) = ReplyPort::oneshot();
            tell(&host.addr, ListConnections(reply));
            all.extend(listed.await.unwrap_or_default());
        }
        // A connection that is changing cores may be listed by both.
        all.sort_by_key(|it| it.info.id);
        all.dedup_by_key(|it| it.info.id);
        all
    }

    /// The number of open connections per listener, sorted by name.
    pub(crate) fn by_listener(&self) -> Vec<(String, usize)> {
        self.quotas.by_listener()
    }

    /// The number of connections that have lasted long enough to be assigned a core.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn assigned(&self) -> usize {
        self.hosts.assigned()
    }

    /// The number of times a connection has moved to the core that produces its responses.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn moves(&self) -> u64 {
        self.quotas.moves()
    }

    /// Stops accepting, gives in-flight requests up to `deadline_ms` to finish, then closes all
    /// connections.
    pub(crate) async fn stop(&self, deadline_ms: u64) {
        for acceptor in &self.acceptors {
            if let Some(acceptor) = acceptor.lock().take() {
                tell(&acceptor, StopAccepting);
            }
        }
        for host in self.hosts.all() {
            let (done, drained) = ReplyPort::oneshot();
            tell(&host.addr, DrainAll { deadline_ms, done });
            drained.await;
        }
    }
}

fn start_hosts(
    supervisor: &Supervisor,
    handles: &Arc<ConnectionHandles>,
    rules: ConnectionRules,
) -> Arc<Hosts> {
    let hosts = Arc::new(Hosts::default());
    for core in 0..handles.cores.count() {
        let owner = Arc::clone(handles);
        let published = Arc::clone(&hosts);
        let all = Arc::clone(&hosts);
        let name = format!("host {core}");
        let child = Child::new(name, core, LastResort::KeepTrying, move |_, exit_notice| {
            ConnectionHost::new(Arc::clone(&owner), core, Arc::clone(&all), rules, exit_notice)
        });
        supervisor.start(child.publish(move |route| published.publish(core, route)));
    }
    hosts
}

fn start_acceptor(supervisor: &Supervisor, parts: Arc<AcceptorParts>) -> AcceptorSlot {
    let current = Arc::new(Mutex::new(None));
    let published = Arc::clone(&current);
    let name = format!("acceptor {}", parts.listener.name);
    let child = Child::new(name, 0, LastResort::KeepTrying, move |_, exit_notice| {
        Acceptor::new(Arc::clone(&parts), exit_notice)
    });
    let publish = move |route: Route<Acceptor>| *published.lock() = Some(route.addr);
    supervisor.start(child.publish(publish));
    current
}

#[cfg(test)]
#[path = "server_tests.rs"]
mod tests;
