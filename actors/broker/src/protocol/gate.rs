//! Lets any thread reset all connections of a server and reject new ones, without help from the
//! cores that serve them. A connection is registered when it reaches a core or leaves for one;
//! requests never touch the gate.

use std::net::TcpStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use parking_lot::Mutex;

use super::transport::{Incoming, Transport};
use crate::os;

/// A connection that can be shut down from any thread.
pub(super) trait Disconnect: Send + Sync {
    fn disconnect(&self);
}

impl Disconnect for Transport {
    fn disconnect(&self) {
        self.tcp().into_iter().for_each(os::disconnect);
        self.shut_down();
    }
}

impl Disconnect for TcpStream {
    fn disconnect(&self) {
        os::disconnect(self);
    }
}

impl Disconnect for tokio::net::TcpStream {
    fn disconnect(&self) {
        os::disconnect(self);
    }
}

/// The open connections of a server, and whether it accepts more.
#[derive(Default)]
pub(super) struct Gate {
    is_closed: AtomicBool,
    connections: Mutex<Vec<Weak<dyn Disconnect>>>,
}

impl Gate {
    /// Registers a connection, or shuts it down if the gate is closed.
    pub(super) fn register<T: Disconnect + 'static>(&self, connection: &Arc<T>) {
        let mut connections = self.connections.lock();
        if self.is_closed.load(Ordering::Relaxed) {
            return connection.disconnect();
        }
        if connections.len() == connections.capacity() {
            connections.retain(|connection| connection.strong_count() > 0);
            // Room for as many again keeps pruning at amortized constant time.
            let open = connections.len();
            connections.reserve(open);
        }
        let connection: Weak<T> = Arc::downgrade(connection);
        connections.push(connection);
    }

    /// Registers a socket that is sent to a core, where it may wait in a stalled mailbox.
    pub(super) fn register_incoming(&self, incoming: &Incoming) {
        if let Incoming::Tcp(socket) = incoming {
            self.register(socket);
        }
    }

    /// Closes the gate, which shuts down every connection, or opens it again.
    pub(super) fn set_closed(&self, is_closed: bool) {
        if self.is_closed.swap(is_closed, Ordering::Relaxed) || !is_closed {
            return;
        }
        let connections = std::mem::take(&mut *self.connections.lock());
        connections.iter().filter_map(Weak::upgrade).for_each(|connection| connection.disconnect());
    }
}
