//! The actor that performs the TLS handshake of one connection, before a `Connection` serves it.

use std::io;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use actix::WeakAddr;
use actix::prelude::*;
use ottla_runtime::tell;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::Mutex;

use super::messages::Adopt;
use super::quotas::ConnectionPermit;
use super::socket::SharedSocket;
use super::transport::Incoming;
use super::{ConnectionHost, ConnectionInfo};
use crate::tls::{Accepted, BoxedStream, ListenerTls};

/// After a failed handshake, input is discarded for so long, and up to so many bytes. Closing a
/// socket with unread input resets it, and the peer would then miss the alert that says why.
const LINGER: Duration = Duration::from_millis(500);
const LINGER_BYTES: u64 = 64 * 1024;

/// What a handshake starts from.
pub(super) struct HandshakeParts {
    pub(super) stream: BoxedStream,
    /// The socket under `stream`, if it has one.
    pub(super) socket: Option<Arc<TcpStream>>,
    pub(super) tls: Arc<ListenerTls>,
    pub(super) info: Arc<ConnectionInfo>,
    pub(super) permit: Option<ConnectionPermit>,
    pub(super) host: WeakAddr<ConnectionHost>,
    /// Shared by the handshakes of a core, which take turns.
    pub(super) turn: Rc<Mutex<()>>,
}

/// Runs on the core that will serve the connection, never blocks and is never restarted. On success
/// it sends the decrypted stream to that core's [`ConnectionHost`].
pub(super) struct Handshake(Option<HandshakeParts>);

impl Handshake {
    pub(super) fn new(parts: HandshakeParts) -> Self {
        Self(Some(parts))
    }
}

impl Actor for Handshake {
    type Context = Context<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(parts) = self.0.take() {
            ctx.spawn(perform(parts).into_actor(self).map(|(), _, ctx| ctx.stop()));
        }
    }
}

async fn perform(parts: HandshakeParts) {
    let HandshakeParts { stream, socket, tls, info, permit, host, turn } = parts;
    // A signature takes up to milliseconds. The core's other sockets are polled between any two, so
    // that a wave of new clients does not stall the existing ones.
    let pace = async || {
        let _turn = turn.lock().await;
        tokio::task::yield_now().await;
    };
    let Some(Accepted { stream, principal }) = tls.accept(stream, info.peer, pace).await else {
        if let Some(socket) = socket {
            // However this ends, the socket is closed next.
            _ = tokio::time::timeout(LINGER, linger(SharedSocket(socket))).await;
        }
        return;
    };
    if let Some(principal) = principal {
        assert!(info.authenticate(&principal), "a new connection has no principal yet");
    }
    let incoming = Incoming::Encrypted(stream);
    if let Some(host) = host.upgrade() {
        tell(&host, Adopt::new(incoming, info, permit));
    }
}

async fn linger(mut socket: SharedSocket) -> io::Result<u64> {
    socket.shutdown().await?;
    tokio::io::copy(&mut socket.take(LINGER_BYTES), &mut tokio::io::sink()).await
}
