//! The messages between the acceptors, the `ConnectionHost` of each core, and the connections.

use std::sync::Arc;

use actix::Message;
use bytes::Bytes;
use ottla_runtime::{MemoryPermit, ReplyPort};

use super::connection::CloseReason;
use super::outbox::Outbox;
use super::quotas::ConnectionPermit;
use super::transport::Incoming;
use super::usage::ListedConnection;
use super::{ConnectionId, ConnectionInfo};
use crate::login::ConnectionLogin;
use crate::tls::ListenerTls;

/// Asks a core's `ConnectionHost` to serve this connection. Sent by an acceptor, by the server, by
/// a handshake, or by a connection that moves to that core. There is no reply.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Adopt {
    pub(super) incoming: Incoming,
    pub(super) info: Arc<ConnectionInfo>,
    /// `None` for an in-process connection, which no connection limit applies to.
    pub(super) permit: Option<ConnectionPermit>,
    /// The number of times the connection has moved to the core that produces its responses.
    pub(super) moves: u32,
    /// The core that the connection is assigned to; `None` while it just stays where it is.
    pub(super) core: Option<usize>,
    /// The input already read from the connection.
    pub(super) pending_input: Option<PendingInput>,
    /// Set for a new connection to a listener with TLS.
    pub(super) handshake: Option<Arc<ListenerTls>>,
}

impl Adopt {
    /// A connection without any input or an assigned core yet.
    pub(super) fn new(
        incoming: Incoming,
        info: Arc<ConnectionInfo>,
        permit: impl Into<Option<ConnectionPermit>>,
    ) -> Self {
        let (permit, pending_input, handshake) = (permit.into(), None, None);
        Self { incoming, info, permit, moves: 0, core: None, pending_input, handshake }
    }
}

/// What a connection takes along to another core: its unprocessed request bytes, the memory
/// reserved for them, and the state of its login.
#[derive(Debug)]
pub(super) struct PendingInput {
    pub(super) bytes: Bytes,
    pub(super) memory: MemoryPermit,
    /// `None` if the connection needs no further login.
    pub(super) login: Option<Box<ConnectionLogin>>,
}

/// Tells a `ConnectionHost` that one of its connections has closed. There is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Closed {
    pub(super) id: ConnectionId,
    /// Identifies the actor: a connection that has moved away may be back already, with a new one.
    pub(super) outbox: Arc<Outbox>,
}

/// Sent by a `ConnectionHost` to make a connection close immediately. There is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Close(pub(super) CloseReason);

/// Sent by a `ConnectionHost` to make a connection stop reading, finish its in-flight requests,
/// then close. There is no reply.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Drain;

/// Sent at shutdown to a `ConnectionHost`: let all connections finish their in-flight requests, and
/// close those that remain after `deadline_ms`. Replies when no connection is left.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct DrainAll {
    pub(super) deadline_ms: u64,
    pub(super) done: ReplyPort<()>,
}

/// Sent by the server to a `ConnectionHost`, which replies with its open connections.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct ListConnections(pub(super) ReplyPort<Option<Vec<ListedConnection>>>);

/// Sent by the broker to the acceptor: stop accepting connections.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct StopAccepting;
