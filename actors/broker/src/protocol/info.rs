//! What is known of one connection, shared by the requests that come over it.

use std::fmt;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use ottla_runtime::serial;

use super::Listener;
use crate::changes::SetByHand;

/// A connection's number; never used twice in one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId(pub u64);

impl fmt::Display for ConnectionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The client library behind a connection (KIP-511).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSoftware {
    /// Its name, for example `apache-kafka-java`.
    pub name: String,
    /// Its version.
    pub version: String,
}

/// What is known of one connection.
#[derive(Debug)]
pub struct ConnectionInfo {
    /// Its number.
    pub id: ConnectionId,
    /// The other end.
    pub peer: SocketAddr,
    /// The listener it came in by.
    pub listener: Arc<Listener>,
    /// The client library, once it has said so in ApiVersions.
    pub software: OnceLock<ClientSoftware>,
    /// The next request is to wait for the answer to the one that has just begun.
    holds: AtomicBool,
    /// The log has told of something that its client is refused for good.
    warned: AtomicBool,
    /// When offsets were last set by hand on it.
    pub(crate) set_by_hand: SetByHand,
}

impl ConnectionInfo {
    /// Whether the client says that it is librdkafka, or is built on it.
    pub(crate) fn is_librdkafka(&self) -> bool {
        let software = self.software.get();
        software.is_some_and(|it| it.name.contains("rdkafka") || it.version.contains("rdkafka"))
    }

    /// What is known of a connection that was just accepted.
    #[must_use]
    pub fn new(peer: SocketAddr, listener: Arc<Listener>) -> Self {
        let id = ConnectionId(serial());
        Self {
            id,
            peer,
            warned: AtomicBool::new(false),
            listener,
            software: OnceLock::new(),
            holds: AtomicBool::new(false),
            set_by_hand: SetByHand::default(),
        }
    }

    /// Notes that its client is refused for good; true the first time.
    pub(crate) fn is_first_refusal(&self) -> bool {
        !self.warned.swap(true, Ordering::Relaxed)
    }

    /// Said by a handler before it returns: its request has not found its place in the queues yet,
    /// and the next one of the connection must not come before it.
    pub(crate) fn hold_next(&self) {
        self.holds.store(true, Ordering::Relaxed);
    }

    /// Whether a handler has said so since this was last asked, on the same thread.
    pub(super) fn takes_hold(&self) -> bool {
        self.holds.load(Ordering::Relaxed) && self.holds.swap(false, Ordering::Relaxed)
    }
}
