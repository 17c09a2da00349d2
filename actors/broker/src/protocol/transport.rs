//! The transport of a connection, shared by its components.

use std::io;
use std::os::fd::AsFd;
use std::sync::Arc;
use std::task::Context;

use ottla_client::ByteStream;
use tokio::net::TcpStream;

use super::in_process::FrameChannel;
use super::socket;
use super::stream::AnyStream;

/// The server's end of a connection that no core serves yet.
pub(super) enum Incoming {
    /// Shared only so that the gate can hold a weak reference.
    Tcp(Arc<std::net::TcpStream>),
    Stream(Box<dyn ByteStream + Send>),
    /// A stream whose TLS handshake is complete.
    Encrypted(Box<dyn ByteStream + Send>),
    InProcess(Arc<FrameChannel>),
}

/// Registers a socket with the event loop of the current core.
pub(super) fn register(socket: Arc<std::net::TcpStream>) -> io::Result<TcpStream> {
    TcpStream::from_std(Arc::try_unwrap(socket).or_else(|shared| shared.try_clone())?)
}

/// The server's end of a connection.
///
/// Plain TCP supports zero-copy file transfer, writes from any thread, and moving the connection to
/// another core. An in-process channel can move too. Other streams support none of these.
pub(super) enum Transport {
    Tcp(TcpStream),
    Stream(AnyStream),
    InProcess(Arc<FrameChannel>),
}

impl Transport {
    /// Must be called on the core that serves the connection.
    pub(super) fn new(incoming: Incoming) -> io::Result<Self> {
        Ok(match incoming {
            Incoming::Tcp(socket) => Self::Tcp(register(socket)?),
            Incoming::Encrypted(stream) => Self::Stream(AnyStream::encrypted(stream)),
            Incoming::Stream(stream) => Self::Stream(AnyStream::new(stream)),
            Incoming::InProcess(channel) => Self::InProcess(channel),
        })
    }

    /// The socket, if this is plain TCP.
    pub(super) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(socket) => Some(socket),
            Self::Stream(_) | Self::InProcess(_) => None,
        }
    }

    /// Duplicates the connection for another core, or returns `None` if it cannot move. The caller
    /// must then drop this end.
    pub(super) fn for_another_core(&self) -> Option<Incoming> {
        if let Self::InProcess(channel) = self {
            return Some(Incoming::InProcess(Arc::clone(channel)));
        }
        let socket = self.tcp()?.as_fd().try_clone_to_owned().ok()?;
        Some(Incoming::Tcp(Arc::new(socket.into())))
    }

    /// The number of bytes received but not yet read. For a non-socket stream, at most the small
    /// read-ahead.
    pub(super) fn arrived(&self, cx: &mut Context<'_>) -> usize {
        match self {
            Self::Tcp(socket) => socket::arrived(socket),
            Self::Stream(stream) => stream.read_ahead(cx),
            Self::InProcess(_) => 0,
        }
    }

    /// Wakes the task when there is more data than [`arrived`](Self::arrived) just reported, or the
    /// peer closes the stream.
    pub(super) fn await_more(&self, cx: &mut Context<'_>) {
        // For other streams, the read-ahead has already registered the waker.
        if let Self::Tcp(socket) = self {
            socket::await_more(socket, cx);
        }
    }

    /// Watches for a disconnect while the connection is not reading, by reading ahead on a
    /// non-socket stream. For a socket, the event loop reports the disconnect.
    pub(super) fn watch_peer(&self, cx: &mut Context<'_>) {
        if let Self::Stream(stream) = self {
            stream.read_ahead(cx);
        }
    }

    /// Resolves when the peer has closed its sending side or disconnected.
    pub(super) async fn hung_up(&self) {
        match self {
            Self::Tcp(socket) => crate::os::hung_up(socket).await,
            Self::Stream(stream) => stream.ended().await,
            Self::InProcess(channel) => channel.hung_up().await,
        }
    }

    /// Whether the peer has closed its sending side or disconnected.
    pub(super) fn has_hung_up(&self) -> bool {
        match self {
            Self::Tcp(socket) => crate::os::has_hung_up(socket),
            Self::Stream(stream) => stream.has_ended(),
            Self::InProcess(channel) => channel.has_hung_up(),
        }
    }

    /// Shuts the connection down, which wakes every task that still watches the peer.
    pub(super) fn shut_down(&self) {
        match self {
            Self::Tcp(socket) => crate::os::shut_down(socket),
            Self::Stream(stream) => stream.end(),
            Self::InProcess(channel) => channel.shut_down(),
        }
    }
}
