//! A listener's bound and advertised addresses.

use std::net::SocketAddr;

pub use ottla_config::SecurityProtocol;

/// One bound listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener name in upper case, as in `listeners`.
    pub name: String,
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// The bound address. If port 0 was configured, it has the port that the OS chose.
    pub bound: SocketAddr,
    /// The host clients are told to connect to (`advertised.listeners`).
    pub advertised_host: String,
    /// The port clients are told to connect to.
    pub advertised_port: u16,
    /// The maximum concurrent connections (`listener.name.<name>.max.connections`).
    pub max_connections: usize,
}
