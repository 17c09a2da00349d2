//! One listening socket: accepts connections and hands each to a `ConnectionHost`, the actor that
//! owns the connections of one core.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;

use actix::prelude::*;
use ottla_log::storage::ErrorClass;
use ottla_runtime::{Cores, ExitNotice, ExitReason, monotonic_ms, sleep, tell};
use ottla_wire::base::{Backoff, LogLimit};
use rustix::io::Errno;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::messages::{Adopt, StopAccepting};
use super::quotas::{AcceptRate, ConnectionPermit, ConnectionQuotas};
use super::reset::reset_on_close;
use super::transport::Incoming;
use super::{ConnectionInfo, Hosts, Listener, fd_reserve};
use crate::os::accept;
use crate::tls::ListenerTls;

/// The pause after a failed accept.
const BACKOFF: Backoff = Backoff::from_millis(10, 1_000);

/// The minimum interval between warnings that the connection limit is reached.
const WARN_INTERVAL_MS: u64 = 60_000;

/// How many connections accepted back to back start on the acceptor's own core. Further ones are
/// spread over all cores, because they may be arriving faster than one core can serve them.
const LOCAL_ACCEPT_BURST: usize = 8;

/// Options for listening sockets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SocketOptions {
    /// `socket.send.buffer.bytes`; `None` uses the OS default.
    pub send_buffer: Option<usize>,
    /// `socket.receive.buffer.bytes`; `None` uses the OS default.
    pub receive_buffer: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub backlog: i32,
    /// Whether a connection that is closed before its first response is reset.
    pub resets_unserved: bool,
}

/// The minimum listen backlog, regardless of the setting. If thousands of clients reconnect at once
/// and the backlog overflows, the kernel lets their connects succeed and resets them when they
/// first send data.
const MIN_BACKLOG: i32 = 4096;

/// Binds a listening socket.
///
/// # Errors
/// Fails if the address is in use or is not a local address.
pub(crate) fn bind(
    address: SocketAddr,
    options: &SocketOptions,
) -> io::Result<std::net::TcpListener> {
    ottla_runtime::ensure_port_is_free(address)?;
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        // [::] serves IPv4 clients too, as Java's sockets do
        socket.set_only_v6(false)?;
    }
    // Accepted sockets inherit these options.
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)?;
    reset_on_close(&socket, options.resets_unserved);
    if let Some(bytes) = options.receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    if let Some(bytes) = options.send_buffer {
        socket.set_send_buffer_size(bytes)?;
    }
    socket.bind(&address.into())?;
    socket.listen(options.backlog.max(MIN_BACKLOG))?;
    Ok(socket.into())
}

/// The resources of an acceptor, which survive its restarts.
pub(crate) struct AcceptorParts {
    /// The bound socket.
    pub socket: std::net::TcpListener,
    /// The listener's description.
    pub listener: Arc<Listener>,
    /// The connection limits to enforce.
    pub quotas: Arc<ConnectionQuotas>,
    /// The actors, one per core, that accepted sockets are handed to.
    pub hosts: Arc<Hosts>,
    /// The listener's TLS state, if it uses TLS.
    pub tls: Option<Arc<ListenerTls>>,
}

impl AcceptorParts {
    /// Closes the connections that wait in the backlog. Can be called from any thread.
    pub(super) fn reject_backlog(&self) {
        let accepted = (0..MIN_BACKLOG).map(|_| accept(&self.socket));
        accepted
            .take_while(|it| it.as_ref().err().is_none_or(is_per_connection_error))
            .for_each(drop);
    }
}

/// The actor that accepts connections on one listening socket.
///
/// Runs on core 0 under the broker's supervisor and never blocks. After a panic it restarts with
/// the same socket; clients wait in the backlog meanwhile.
pub(crate) struct Acceptor {
    parts: Arc<AcceptorParts>,
    exit_notice: ExitNotice,
}

impl Acceptor {
    /// Creates an acceptor, which begins accepting when the actor starts.
    #[must_use]
    pub(crate) fn new(parts: Arc<AcceptorParts>, exit_notice: ExitNotice) -> Self {
        Self { parts, exit_notice }
    }
}

impl Actor for Acceptor {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        let parts = Arc::clone(&self.parts);
        let accepting = async move { accept_all(&parts).await };
        ctx.spawn(accepting.into_actor(self).map(|ended, acceptor, ctx| {
            let listener = &*acceptor.parts.listener.name;
            if let Err(error) = ended {
                tracing::error!(listener, %error, "listener cannot accept connections");
            }
            acceptor.exit_notice.set_reason(ExitReason::UpstreamGone);
            ctx.stop();
        }));
    }
}

impl Handler<StopAccepting> for Acceptor {
    type Result = ();

    fn handle(&mut self, StopAccepting: StopAccepting, ctx: &mut Self::Context) {
        self.exit_notice.set_reason(ExitReason::Requested);
        ctx.stop();
    }
}

async fn accept_all(parts: &AcceptorParts) -> io::Result<()> {
    #[expect(deprecated, reason = "sound for a std listener, which keeps its file descriptor")]
    let socket = AsyncFd::with_interest(parts.socket.try_clone()?, Interest::READABLE)?;
    let listener = &*parts.listener.name;
    let mut failures = 0_u32;
    let mut in_a_row = 0;
    let (warnings, mut rate) = (LogLimit::<WARN_INTERVAL_MS>::default(), AcceptRate::default());
    loop {
        let mut accepting = pin!(socket.async_io(Interest::READABLE, accept));
        let accepted = poll_fn(|cx| {
            let polled = accepting.as_mut().poll(cx);
            if polled.is_pending() {
                in_a_row = 0;
            }
            polled
        });
        match accepted.await {
            Ok((stream, peer)) => {
                failures = 0;
                in_a_row += 1;
                if fd_reserve::is_reserved(stream.as_fd()) {
                    // The socket got a file descriptor that is reserved for log files. Close it at
                    // once, so that the client notices and retries.
                    fd_reserve::log_rejection(listener, None);
                    continue;
                }
                // The limits and counts may have changed while the acceptor was waiting.
                if !parts.quotas.has_capacity(&parts.listener) && warnings.allows(monotonic_ms()) {
                    warn_limit_reached(parts);
                }
                parts.quotas.capacity_available(&parts.listener).await;
                hand_over(parts, stream, peer, in_a_row > LOCAL_ACCEPT_BURST);
                if let Some(wait) =
                    parts.quotas.throttle(&parts.listener, &mut rate, monotonic_ms())
                {
                    sleep(wait).await;
                }
            }
            Err(error) if is_per_connection_error(&error) => {}
            Err(error) => {
                if ErrorClass::of(&error) == ErrorClass::Shortage {
                    fd_reserve::log_rejection(listener, Some(&error));
                } else if failures == 0 {
                    tracing::error!(listener, %error, "cannot accept connections, retrying");
                }
                failures = failures.saturating_add(1);
                tokio::time::sleep(BACKOFF.delay(failures)).await;
            }
        }
    }
}

/// Logs a warning that the connection limit is reached.
fn warn_limit_reached(parts: &AcceptorParts) {
    let (listener, open) = (&*parts.listener.name, parts.quotas.open());
    let (peer, of_peer) = parts.quotas.busiest_peer().unzip();
    tracing::warn!(
        listener,
        open,
        peer = peer.map(tracing::field::display),
        of_peer,
        "max.connections reached: new clients wait until a connection closes",
    );
}

/// Whether an accept error concerns only the pending connection: it was closed, or it has a pending
/// network error, which Linux reports here (`accept(2)`).
fn is_per_connection_error(error: &io::Error) -> bool {
    const PER_CONNECTION: &[Errno] = &[
        Errno::CONNABORTED,
        Errno::CONNREFUSED,
        Errno::CONNRESET,
        Errno::INTR,
        Errno::NETDOWN,
        Errno::PROTO,
        Errno::NOPROTOOPT,
        Errno::HOSTDOWN,
        #[cfg(target_os = "linux")]
        Errno::NONET,
        Errno::HOSTUNREACH,
        Errno::OPNOTSUPP,
        Errno::NETUNREACH,
        Errno::TIMEDOUT,
        // Forbidden by a firewall rule.
        Errno::PERM,
    ];
    match error.raw_os_error() {
        Some(number) => PER_CONNECTION.contains(&Errno::from_raw_os_error(number)),
        None => error.kind() == io::ErrorKind::ConnectionAborted,
    }
}

/// Admits a connection under the quotas. Returns `None` if its IP address has too many connections.
pub(super) fn admit(
    quotas: &Arc<ConnectionQuotas>,
    listener: &Arc<Listener>,
    peer: SocketAddr,
) -> Option<(Arc<ConnectionInfo>, ConnectionPermit)> {
    match quotas.admit(peer.ip().to_canonical(), listener) {
        Ok(permit) => Some((Arc::new(ConnectionInfo::new(peer, Arc::clone(listener))), permit)),
        Err(limit) => {
            let listener = &*listener.name;
            tracing::info!(%peer, listener, limit, "connection rejected: per-IP limit reached");
            None
        }
    }
}

/// Hands a socket to this core's `ConnectionHost`, which avoids waking another core. If `many`
/// connections are arriving, or the connection could not move later because it uses TLS, picks the
/// next core round-robin instead.
fn hand_over(parts: &AcceptorParts, socket: std::net::TcpStream, peer: SocketAddr, many: bool) {
    let Some((info, permit)) = admit(&parts.quotas, &parts.listener, peer) else { return };
    let handshake = parts.tls.clone();
    let core = (many || handshake.is_some()).then(|| parts.hosts.next_core());
    let thread = core.or_else(Cores::here).unwrap_or(0);
    // A core has no `ConnectionHost` while that actor restarts. The socket is then closed, and the
    // client reconnects.
    if let Some(host) = parts.hosts.get(thread) {
        let incoming = Incoming::Tcp(Arc::new(socket));
        parts.hosts.gate.register_incoming(&incoming);
        tell(&host.addr, Adopt { core, handshake, ..Adopt::new(incoming, info, permit) });
    }
}
