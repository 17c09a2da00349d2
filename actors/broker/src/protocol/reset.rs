//! Makes a broker that cannot serve a new connection reset it instead of closing it.
//!
//! Kafka closes a connection before the first response only if TLS or SASL do not match, and
//! franz-go then fails its buffered records. A reset is a network error, which clients retry.
//! Sockets inherit the option from their listener, so it covers every way of dropping one, even the
//! death of the process.

use std::os::fd::AsFd;
use std::time::Duration;

use socket2::SockRef;

/// Sets whether closing `socket` resets the connection, which also discards unsent bytes.
pub(super) fn reset_on_close(socket: &impl AsFd, resets: bool) {
    // This fails only for a descriptor that is no socket.
    _ = SockRef::from(socket).set_linger(resets.then_some(Duration::ZERO));
}
