//! The messages between acceptors, hosts and connections.

use std::sync::Arc;

use actix::Message;
use bytes::Bytes;
use ottla_runtime::{MemoryPermit, ReplyPort};

use super::connection::CloseReason;
use super::quotas::ConnectionPermit;
use super::transport::Incoming;
use super::{ConnectionId, ConnectionInfo};

/// Acceptor, server or moving connection → a core's host, one-way: serve this connection.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Adopt {
    pub(super) incoming: Incoming,
    pub(super) info: Arc<ConnectionInfo>,
    pub(super) permit: ConnectionPermit,
    /// The number of times the connection has moved to the core that produces its responses.
    pub(super) moves: u32,
    /// Whether this is the connection's assigned core, rather than just the core that accepted it.
    pub(super) assigned: bool,
    /// The input already read from the connection.
    pub(super) pending_input: Option<PendingInput>,
}

/// Unprocessed request bytes that a moving connection takes along, with their memory permit.
#[derive(Debug)]
pub(super) struct PendingInput {
    pub(super) bytes: Bytes,
    pub(super) memory: MemoryPermit,
}

/// Connection → its host, one-way: the connection has closed.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Closed(pub(super) ConnectionId);

/// Host → connection, one-way: close immediately.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Close(pub(super) CloseReason);

/// Broker → host, host → connection, one-way: stop reading, finish in-flight requests, then close.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct Drain;

/// Broker → host: drain all connections, and close the rest after `deadline_ms`. Replies when no
/// connection is left.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct DrainAll {
    pub(super) deadline_ms: u64,
    pub(super) done: ReplyPort<()>,
}

/// Broker → acceptor, one-way: stop accepting connections.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(super) struct StopAccepting;
