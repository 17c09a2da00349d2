//! What a connection's bytes travel over, shared by its parts.

use std::io;
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::task::Context;

use ottla_client::ByteStream;
use socket2::SockRef;
use tokio::net::TcpStream;

use super::socket;
use super::stream::AnyStream;

/// The server's end of a connection that no core serves yet.
pub(super) enum Incoming {
    Tcp(std::net::TcpStream),
    Stream(Box<dyn ByteStream + Send>),
}

/// The server's end of a connection.
///
/// Over plain TCP files are sent without a copy, any thread may write, and the connection may move
/// to another core. Over any other stream it does without.
pub(super) enum Transport {
    Tcp(TcpStream),
    Stream(AnyStream),
}

impl Transport {
    /// To be called on the core that serves the connection.
    pub(super) fn new(incoming: Incoming) -> io::Result<Self> {
        Ok(match incoming {
            Incoming::Tcp(socket) => Self::Tcp(TcpStream::from_std(socket)?),
            Incoming::Stream(stream) => Self::Stream(AnyStream::new(stream)),
        })
    }

    /// The socket, if this is plain TCP.
    pub(super) fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Self::Tcp(socket) => Some(socket),
            Self::Stream(_) => None,
        }
    }

    /// The same connection for another core; none if it has to stay. This end is to be dropped.
    pub(super) fn for_another_core(&self) -> Option<Incoming> {
        let socket = self.tcp()?.as_fd().try_clone_to_owned().ok()?;
        Some(Incoming::Tcp(socket.into()))
    }

    /// Bytes that have arrived and not been read; of a stream that is no socket a little at most.
    pub(super) fn arrived(&self, cx: &mut Context<'_>) -> usize {
        match self {
            Self::Tcp(socket) => socket::arrived(socket),
            Self::Stream(stream) => stream.look_ahead(cx),
        }
    }

    /// Wakes the task when there is more than [`arrived`](Self::arrived) has just said, or the peer
    /// ends the stream.
    pub(super) fn await_more(&self, cx: &mut Context<'_>) {
        // any other stream wakes it already
        if let Self::Tcp(socket) = self {
            socket::await_more(socket, cx);
        }
    }

    /// Keeps an eye on the peer while nothing is read; of a socket the event loop does so.
    pub(super) fn watch_peer(&self, cx: &mut Context<'_>) {
        if let Self::Stream(stream) = self {
            stream.look_ahead(cx);
        }
    }

    /// Resolves when the peer has said that it sends no more, or is gone.
    pub(super) async fn hung_up(&self) {
        match self {
            Self::Tcp(socket) => socket::hung_up(socket).await,
            Self::Stream(stream) => stream.ended().await,
        }
    }

    /// Whether the peer has said that it sends no more, or is gone.
    pub(super) fn has_hung_up(&self) -> bool {
        match self {
            Self::Tcp(socket) => socket::has_hung_up(socket),
            Self::Stream(stream) => stream.has_ended(),
        }
    }

    /// Ends the connection for everybody who still waits for its peer.
    pub(super) fn shut_down(&self) {
        match self {
            // If this fails, the connection has ended already.
            Self::Tcp(socket) => _ = SockRef::from(socket).shutdown(Shutdown::Both),
            Self::Stream(stream) => stream.end(),
        }
    }
}
