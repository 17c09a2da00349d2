//! The network layer: listeners, connections and response ordering.
//!
//! Each core (an event loop that runs actors) has a `ConnectionHost`, the actor that owns the
//! core's connections. An `Acceptor` hands each socket to the host on the acceptor's own core.
//! There a connection actor splits the stream into frames, starts their handlers and writes the
//! responses in request order. A connection that lasts more than a few requests is assigned a core
//! round-robin.
//!
//! A connection is assigned its core at its eighth request, or at once if many sockets are waiting
//! to be accepted. It may later move to the core of the partitions that it uses (`affinity.rs`).
//!
//! If a response is the only one in flight on its connection, the thread that completes the
//! response also sends it, without waking the connection's task. While a long response is written,
//! the task yields to the core's other sockets every 512 KB, or every 1 MB if file data is spliced
//! through a pipe.
//!
//! A connection works over any byte stream (`Server::connect`). If the stream is not a plain TCP
//! socket, the connection's own task writes every response, file ranges are copied through memory,
//! and the connection never changes core. On a listener with TLS, a `Handshake` actor first turns
//! the socket into such a stream. Its core is assigned at once, which spreads the encryption.

mod acceptor;
mod affinity;
mod buffers;
mod connection;
mod counts;
mod dispatch;
mod fd_reserve;
mod first_batches;
mod frames;
mod gate;
mod handshake;
mod host;
mod hosts;
mod in_process;
mod info;
mod intake;
mod listener;
mod messages;
mod outbox;
mod overrides;
mod quotas;
mod reset;
mod server;
mod short;
mod socket;
mod stream;
mod transport;
mod usage;
mod writer;

pub(crate) use acceptor::{SocketOptions, bind};
pub(crate) use connection::CloseReason;
pub use counts::RequestCounts;
pub(crate) use dispatch::{Dispatcher, Dispatchers, RequestError, Routed, Stage};
pub(crate) use first_batches::FirstBatchKey;
pub(crate) use host::{ConnectionHandles, ConnectionHost, ConnectionRules};
pub(crate) use hosts::Hosts;
pub(crate) use info::{ClientSoftware, ConnectionId, ConnectionInfo, EmbeddedClient};
pub use listener::{Listener, SecurityProtocol, how_to_open};
pub(crate) use outbox::{ReplySlot, Segment};
pub(crate) use overrides::{OVERRIDES, resolve_overrides};
pub(crate) use quotas::ConnectionQuotas;
pub use server::Server;
pub(crate) use short::SHORT_RESPONSE_BYTES;

/// Releases this thread's cached pipes and buffers. Call it once no broker task runs on the thread.
pub(crate) fn leave_thread() {
    crate::os::close_idle_pipes();
    buffers::free_idle();
}
