//! One listening socket: accepts connections and hands them to hosts.

use std::future::{Future, poll_fn};
use std::io;
use std::net::SocketAddr;
use std::os::fd::AsFd;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix::prelude::*;
use ottla_log::storage::Trouble;
use ottla_runtime::{Cores, Epitaph, ExitReason, monotonic_ms, sleep, tell};
use rustix::io::Errno;
use rustix::net::SocketFlags;
use socket2::{Domain, Protocol, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use super::messages::{Adopt, StopAccepting};
use super::quotas::{ConnectionPermit, ConnectionQuotas};
use super::transport::Incoming;
use super::{ConnectionInfo, Hosts, Listener, spare};

/// The pause after the first failed accept of a streak; doubled up to [`LONGEST_PAUSE`].
const FIRST_PAUSE: Duration = Duration::from_millis(10);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// How often it may be said that there are too many connections.
const SAY_AGAIN_MS: u64 = 60_000;

/// Connections of one wake-up that stay on this core as visitors. Where more wait, they come
/// faster than one core may be able to serve them.
const FEW: usize = 8;

/// How sockets are set up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SocketOptions {
    /// `socket.send.buffer.bytes`; none leaves it to the system.
    pub send_buffer: Option<usize>,
    /// `socket.receive.buffer.bytes`; none leaves it to the system.
    pub receive_buffer: Option<usize>,
    /// `socket.listen.backlog.size`.
    pub backlog: i32,
}

/// So many connections may wait to be accepted, whatever the setting says. When thousands of
/// clients come back at once and there is no room for them, the system lets them believe that they
/// are connected, and resets them when they speak.
const LEAST_BACKLOG: i32 = 4096;

/// Binds a listening socket.
///
/// # Errors
/// The address is in use or not of this machine.
pub fn bind(address: SocketAddr, options: &SocketOptions) -> io::Result<std::net::TcpListener> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_nonblocking(true)?;
    if address.is_ipv6() {
        // [::] serves IPv4 clients too, as Java's sockets do
        socket.set_only_v6(false)?;
    }
    // accepted sockets inherit all of this
    socket.set_tcp_nodelay(true)?;
    socket.set_keepalive(true)?;
    if let Some(bytes) = options.receive_buffer {
        socket.set_recv_buffer_size(bytes)?;
    }
    if let Some(bytes) = options.send_buffer {
        socket.set_send_buffer_size(bytes)?;
    }
    socket.bind(&address.into())?;
    socket.listen(options.backlog.max(LEAST_BACKLOG))?;
    Ok(socket.into())
}

/// What an acceptor works with; kept over its restarts.
pub struct AcceptorParts {
    /// The bound socket.
    pub socket: std::net::TcpListener,
    /// What is known of the listener.
    pub listener: Arc<Listener>,
    /// The limits it accepts under.
    pub quotas: Arc<ConnectionQuotas>,
    /// The hosts it hands sockets to.
    pub hosts: Arc<Hosts>,
}

/// One listening socket.
///
/// Lives on core 0; owned by the broker's guardian; blocks on nothing. After a panic it goes on
/// with the same socket: clients wait in the backlog meanwhile.
pub struct Acceptor {
    parts: Arc<AcceptorParts>,
    epitaph: Epitaph,
}

impl Acceptor {
    /// An acceptor that starts accepting when it is started.
    #[must_use]
    pub fn new(parts: Arc<AcceptorParts>, epitaph: Epitaph) -> Self {
        Self { parts, epitaph }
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
            acceptor.epitaph.because(ExitReason::UpstreamGone);
            ctx.stop();
        }));
    }
}

impl Handler<StopAccepting> for Acceptor {
    type Result = ();

    fn handle(&mut self, StopAccepting: StopAccepting, ctx: &mut Self::Context) {
        self.epitaph.because(ExitReason::Asked);
        ctx.stop();
    }
}

async fn accept_all(parts: &AcceptorParts) -> io::Result<()> {
    #[expect(deprecated, reason = "sound for a listener of std's, which keeps its descriptor")]
    let socket = AsyncFd::with_interest(parts.socket.try_clone()?, Interest::READABLE)?;
    let listener = &*parts.listener.name;
    let mut pause = FIRST_PAUSE;
    let mut in_a_row = 0;
    let mut said_ms = None;
    loop {
        if !parts.quotas.has_room(&parts.listener) {
            say_full(parts, &mut said_ms);
            parts.quotas.room(&parts.listener).await;
        }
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
                pause = FIRST_PAUSE;
                in_a_row += 1;
                if spare::is_kept(stream.as_fd()) {
                    // closed at once: its client learns of it, and tries again
                    spare::refused(listener, None);
                    continue;
                }
                hand_over(parts, stream, peer, in_a_row > FEW);
                if let Some(wait) = parts.quotas.pace(monotonic_ms()) {
                    sleep(wait).await;
                }
            }
            Err(error) if is_of_one_connection(&error) => {}
            Err(error) => {
                if Trouble::of(&error) == Trouble::Shortage {
                    spare::refused(listener, Some(&error));
                } else if pause == FIRST_PAUSE {
                    tracing::error!(listener, %error, "cannot accept connections, trying again");
                }
                tokio::time::sleep(pause).await;
                pause = (pause * 2).min(LONGEST_PAUSE);
            }
        }
    }
}

/// Says, once in a while, that no more connections are accepted.
fn say_full(parts: &AcceptorParts, said_ms: &mut Option<u64>) {
    let now = monotonic_ms();
    if said_ms.is_some_and(|said| now < said + SAY_AGAIN_MS) {
        return;
    }
    *said_ms = Some(now);
    let (listener, open) = (&*parts.listener.name, parts.quotas.open());
    let (peer, of_peer) = parts.quotas.greediest().unzip();
    tracing::warn!(
        listener,
        open,
        peer = peer.map(tracing::field::display),
        of_peer,
        "max.connections is reached: new clients wait for a connection to close",
    );
}

/// Accepts without making the connection known to the event loop here: it lives elsewhere.
fn accept(socket: &std::net::TcpListener) -> io::Result<(std::net::TcpStream, SocketAddr)> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let (stream, peer) = rustix::net::acceptfrom_with(socket, flags)?;
    let peer = peer.and_then(|peer| SocketAddr::try_from(peer).ok());
    // a peer that is gone already has no address
    let peer = peer.ok_or(io::ErrorKind::ConnectionAborted)?;
    Ok((stream.into(), peer))
}

/// Whether an accept failed because of the one connection it would have returned: it is gone, or
/// its network has told of an error already, which Linux passes on here (`accept(2)`).
fn is_of_one_connection(error: &io::Error) -> bool {
    const OF_ONE: [Errno; 14] = [
        Errno::CONNABORTED,
        Errno::CONNREFUSED,
        Errno::CONNRESET,
        Errno::INTR,
        Errno::NETDOWN,
        Errno::PROTO,
        Errno::NOPROTOOPT,
        Errno::HOSTDOWN,
        Errno::NONET,
        Errno::HOSTUNREACH,
        Errno::OPNOTSUPP,
        Errno::NETUNREACH,
        Errno::TIMEDOUT,
        // a firewall's rule
        Errno::PERM,
    ];
    match error.raw_os_error() {
        Some(number) => OF_ONE.contains(&Errno::from_raw_os_error(number)),
        None => error.kind() == io::ErrorKind::ConnectionAborted,
    }
}

/// Gives a connection its place; none if its peer has too many.
pub(super) fn admit(
    quotas: &Arc<ConnectionQuotas>,
    listener: &Arc<Listener>,
    peer: SocketAddr,
) -> Option<(Arc<ConnectionInfo>, ConnectionPermit)> {
    match quotas.admit(peer.ip().to_canonical(), listener) {
        Ok(permit) => Some((Arc::new(ConnectionInfo::new(peer, Arc::clone(listener))), permit)),
        Err(limit) => {
            let listener = &*listener.name;
            tracing::info!(%peer, listener, limit, "connection rejected: too many of its peer");
            None
        }
    }
}

/// Hands a socket to the host of this core, which costs no other core a wake-up, or where there
/// are `many` to that of the next core.
fn hand_over(parts: &AcceptorParts, socket: std::net::TcpStream, peer: SocketAddr, many: bool) {
    let Some((info, permit)) = admit(&parts.quotas, &parts.listener, peer) else { return };
    let here = Cores::here().filter(|_| !many);
    let (core, settled) = match here {
        Some(core) => (core, false),
        None => (parts.hosts.next_core(), true),
    };
    // no host: its core is being rebuilt, and the client connects again
    if let Some(host) = parts.hosts.get(core) {
        let incoming = Incoming::Tcp(socket);
        tell(&host.addr, Adopt { incoming, info, permit, moves: 0, settled, begun: None });
    }
}
