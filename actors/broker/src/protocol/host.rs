//! Manages the connections of one thread: adopts sockets, closes idle and revoked ones, and drains
//! all at shutdown.

use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use arc_swap::ArcSwap;
use ottla_metadata::MetadataImage;
use ottla_runtime::{
    Cores, ExitNotice, MemoryBudget, ReplyPort, monotonic_ms, run_interval, run_later, start_here,
    tell,
};
use ottla_wire::base::{HashMap, HashSet};

use super::affinity::CoreAffinity;
use super::connection::{CloseReason, Connection, Parts};
use super::handshake::{Handshake, HandshakeParts};
use super::messages::{Adopt, Close, Closed, Drain, DrainAll, ListConnections};
use super::outbox::Outbox;
use super::socket::SharedSocket;
use super::transport::{Incoming, Transport};
use super::usage::ListedConnection;
use super::writer::fit_to_peer;
use super::{ConnectionId, Dispatchers, Hosts, RequestCounts, buffers};
use crate::login::{Logins, users_image};
use crate::tls::{BoxedStream, Tls};

/// The maximum interval between sweeps, the periodic checks that close idle, slow and revoked
/// connections.
const SWEEP_MS: u64 = 5_000;
/// The time that a seemingly idle connection gets to read pending input before it is closed.
const IDLE_GRACE: Duration = Duration::from_millis(10);
/// How long a connection stays open after a sweep has found its credential revoked. It may have
/// made that change itself, and then needs the response and time for the rest of its command.
const REVOKED_GRACE: Duration = Duration::from_secs(2);

/// The limits that apply to each connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ConnectionRules {
    /// `socket.request.max.bytes`.
    pub max_frame: usize,
    /// The maximum in-flight requests per connection.
    pub max_in_flight: usize,
    /// `connections.max.idle.ms`; `None` disables the idle timeout.
    pub max_idle_ms: Option<u64>,
    /// Whether a connection may tune its send buffer to its peer, because
    /// `socket.send.buffer.bytes` is not set.
    pub fit_send_buffer: bool,
}

/// The parts of a broker that its connections use.
pub(crate) struct ConnectionHandles {
    /// The event loops that run the broker's actors. A connection can move from one to another.
    pub cores: Arc<Cores>,
    /// The memory budget of requests and responses.
    pub budget: Arc<MemoryBudget>,
    /// The request metrics, if they are exported.
    pub requests: Option<Arc<RequestCounts>>,
    /// Creates each connection's dispatcher, which passes its requests to their handlers.
    pub dispatchers: Dispatchers,
    /// The TLS state of the listeners.
    pub tls: Arc<Tls>,
    /// The SASL configuration of the listeners.
    pub logins: Arc<Logins>,
    /// The metadata, which has the SCRAM users.
    pub image: Arc<ArcSwap<MetadataImage>>,
}

struct OpenConnection {
    peer: SocketAddr,
    info: Arc<super::ConnectionInfo>,
    addr: Addr<Connection>,
    outbox: Arc<Outbox>,
}

/// The actor that owns the connections of one thread.
///
/// A host runs on its arbiter under the broker's supervisor and never blocks. If the host panics,
/// its connections continue but are no longer checked for being idle or slow, and new connections
/// go to the restarted host.
pub(crate) struct ConnectionHost {
    handles: Arc<ConnectionHandles>,
    thread: usize,
    hosts: Arc<Hosts>,
    rules: ConnectionRules,
    connections: HashMap<ConnectionId, OpenConnection>,
    /// Makes the TLS handshakes of this thread take turns.
    handshake_turn: Rc<tokio::sync::Mutex<()>>,
    sweep: Option<SpawnHandle>,
    /// Whether another check for slow connections that hold memory is scheduled.
    recheck_scheduled: bool,
    draining: bool,
    drained: Option<ReplyPort<()>>,
    _exit_notice: ExitNotice,
}

impl ConnectionHost {
    /// Creates a host without connections on `thread`. `hosts` holds the hosts of all threads.
    #[must_use]
    pub(crate) fn new(
        handles: Arc<ConnectionHandles>,
        thread: usize,
        hosts: Arc<Hosts>,
        rules: ConnectionRules,
        exit_notice: ExitNotice,
    ) -> Self {
        Self {
            handles,
            thread,
            hosts,
            rules,
            connections: HashMap::default(),
            handshake_turn: Rc::default(),
            sweep: None,
            recheck_scheduled: false,
            draining: false,
            drained: None,
            _exit_notice: exit_notice,
        }
    }

    /// Starts a TLS handshake, after which the connection arrives here again.
    fn start_handshake(&self, adopt: Adopt, ctx: &mut Context<Self>) -> std::io::Result<()> {
        let Adopt { incoming, info, permit, handshake, .. } = adopt;
        let tls =
            handshake.ok_or_else(|| std::io::Error::other("the listener has no key store"))?;
        let (stream, socket): (BoxedStream, _) = match incoming {
            Incoming::Tcp(socket) => {
                let socket = Arc::new(super::transport::register(socket)?);
                self.hosts.gate.register(&socket);
                info.tls_socket.get_or_init(|| Arc::downgrade(&socket));
                if self.rules.fit_send_buffer {
                    fit_to_peer(&socket);
                }
                (Box::new(SharedSocket(Arc::clone(&socket))), Some(socket))
            }
            Incoming::Stream(stream) | Incoming::Encrypted(stream) => (stream, None),
            Incoming::InProcess(_) => return Err(std::io::ErrorKind::Unsupported.into()),
        };
        let (host, turn) = (ctx.address().downgrade(), Rc::clone(&self.handshake_turn));
        let name = format!("handshake {}", info.peer);
        let parts = HandshakeParts { stream, socket, tls, info, permit, host, turn };
        start_here(name, Handshake::new(parts));
        Ok(())
    }

    fn adopt(&mut self, adopt: Adopt, ctx: &mut Context<Self>) -> std::io::Result<()> {
        let is_encrypted = matches!(adopt.incoming, Incoming::Encrypted(_));
        if adopt.info.listener.protocol.uses_tls() && !is_encrypted {
            return self.start_handshake(adopt, ctx);
        }
        let transport = Arc::new(Transport::new(adopt.incoming)?);
        self.hosts.gate.register(&transport);
        let (id, peer) = (adopt.info.id, adopt.info.peer);
        let affinity = CoreAffinity::new(self.thread, adopt.moves);
        let outbox = Outbox::new(Arc::clone(&transport), affinity);
        let outbox = Arc::new(outbox.with_counts(self.handles.requests.clone()));
        let info = Arc::clone(&adopt.info);
        let connection = Connection::new(Parts {
            info: adopt.info,
            handles: Arc::clone(&self.handles),
            host: ctx.address().downgrade(),
            hosts: Arc::clone(&self.hosts),
            transport,
            outbox: Arc::clone(&outbox),
            permit: adopt.permit,
            moves: adopt.moves,
            core: adopt.core,
            thread: self.thread,
            pending_input: adopt.pending_input,
            max_frame: self.rules.max_frame,
            max_in_flight: self.rules.max_in_flight,
            fit_send_buffer: self.rules.fit_send_buffer,
        });
        let addr = start_here(format!("connection {peer}"), connection);
        self.connections.insert(id, OpenConnection { peer, info, addr, outbox });
        self.arm_sweep(ctx);
        Ok(())
    }

    /// Starts the timer that periodically closes idle and slow connections and frees unused
    /// buffers. There is one timer for all connections of a thread, and none while there are no
    /// connections.
    fn arm_sweep(&mut self, ctx: &mut Context<Self>) {
        if self.sweep.is_none() {
            let max_idle_ms = self.rules.max_idle_ms;
            let every = max_idle_ms.map_or(SWEEP_MS, |idle_ms| (idle_ms / 8).clamp(10, SWEEP_MS));
            self.sweep = Some(run_interval(ctx, Duration::from_millis(every), move |host, ctx| {
                if let Some(max_idle_ms) = max_idle_ms
                    && host.idle(max_idle_ms).next().is_some()
                {
                    // If the machine was paused, let connections first read what arrived meanwhile.
                    run_later(ctx, IDLE_GRACE, move |host, _| host.close_idle(max_idle_ms));
                }
                host.close_slow_connections(ctx);
                host.close_revoked(ctx);
                buffers::trim();
                if host.connections.is_empty()
                    && let Some(sweep) = host.sweep.take()
                {
                    // The last connection is gone and the timer stops, so trim a second time:
                    // `trim` frees only the buffers that were unused since the previous call.
                    buffers::trim();
                    ctx.cancel_future(sweep);
                }
            }));
        }
    }

    fn idle(&self, max_idle_ms: u64) -> impl Iterator<Item = &OpenConnection> {
        let now = monotonic_ms();
        let all = self.connections.values();
        all.filter(move |it| {
            it.outbox.is_idle(now, max_idle_ms.saturating_add(it.info.extra_idle_ms()))
        })
    }

    fn close_idle(&self, max_idle_ms: u64) {
        for connection in self.idle(max_idle_ms) {
            tell(&connection.addr, Close(CloseReason::Idle));
        }
    }

    fn revoked(&self) -> impl Iterator<Item = &OpenConnection> {
        let image = users_image(&self.handles.image, &self.handles.logins.previous_image);
        self.connections.values().filter(move |it| it.info.is_revoked(&image))
    }

    /// Closes the connections whose credential was changed or deleted, unless they log in again
    /// within the grace period.
    fn close_revoked(&self, ctx: &mut Context<Self>) {
        let found: HashSet<_> = self.revoked().map(|it| it.info.id).collect();
        if found.is_empty() {
            return;
        }
        run_later(ctx, REVOKED_GRACE, move |host, _| {
            for connection in host.revoked().filter(|it| found.contains(&it.info.id)) {
                let cause = "the user's password was changed or deleted".to_owned();
                tell(&connection.addr, Close(CloseReason::Login(cause)));
            }
        });
    }

    /// While connections wait for memory, closes those that hold memory but are too slow, and logs
    /// a warning. Repeats every second until none waits.
    fn close_slow_connections(&mut self, ctx: &mut Context<Self>) {
        if self.handles.budget.waiting() == 0 {
            return;
        }
        if !std::mem::replace(&mut self.recheck_scheduled, true) {
            run_later(ctx, Duration::from_secs(1), |host, ctx| {
                host.recheck_scheduled = false;
                host.close_slow_connections(ctx);
            });
        }
        let now = monotonic_ms();
        let (mut closed, mut largest) = (0, None);
        for connection in self.connections.values() {
            let (bytes, is_too_slow) = connection.outbox.held_for_peer(now);
            largest = largest.max(Some((bytes, connection.peer)));
            if is_too_slow {
                closed += 1;
                tell(&connection.addr, Close(CloseReason::TooSlow));
            }
        }
        let budget = &self.handles.budget;
        if let Some((bytes @ 1.., peer)) = largest
            && budget.should_warn(now)
        {
            tracing::warn!(
                waiting = budget.waiting(),
                used = budget.used(),
                limit = budget.limit(),
                closed,
                %peer,
                held_by_peer = bytes,
                "memory budget for requests and responses is exhausted: connections are \
                 waiting, and slow connections that hold much of it are closed",
            );
        }
    }

    fn reply_if_drained(&mut self) {
        if self.connections.is_empty()
            && let Some(done) = self.drained.take()
        {
            done.send(());
        }
    }
}

impl Actor for ConnectionHost {
    type Context = Context<Self>;
}

impl Handler<Adopt> for ConnectionHost {
    type Result = ();

    fn handle(&mut self, adopt: Adopt, ctx: &mut Self::Context) {
        let peer = adopt.info.peer;
        if self.draining {
            return;
        }
        if let Err(error) = self.adopt(adopt, ctx) {
            tracing::warn!(%peer, %error, "cannot serve connection");
        }
    }
}

impl Handler<Closed> for ConnectionHost {
    type Result = ();

    fn handle(&mut self, Closed { id, outbox }: Closed, _: &mut Self::Context) {
        if self.connections.get(&id).is_some_and(|open| Arc::ptr_eq(&open.outbox, &outbox)) {
            self.connections.remove(&id);
        }
        self.reply_if_drained();
    }
}

impl Handler<ListConnections> for ConnectionHost {
    type Result = ();

    fn handle(&mut self, ListConnections(reply): ListConnections, _: &mut Self::Context) {
        let listed = self.connections.values().map(|open| ListedConnection {
            info: Arc::clone(&open.info),
            progress_ms: open.outbox.progress_ms(),
        });
        reply.send(Some(listed.collect()));
    }
}

impl Handler<DrainAll> for ConnectionHost {
    type Result = ();

    fn handle(&mut self, drain: DrainAll, ctx: &mut Self::Context) {
        self.draining = true;
        self.drained = Some(drain.done);
        for connection in self.connections.values() {
            tell(&connection.addr, Drain);
        }
        ctx.run_later(Duration::from_millis(drain.deadline_ms), |host, _| {
            for connection in host.connections.values() {
                tell(&connection.addr, Close(CloseReason::Stopping));
            }
        });
        self.reply_if_drained();
    }
}
