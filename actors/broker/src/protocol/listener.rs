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

impl Listener {
    /// The feature by which a node registers that its client listeners are all on loopback.
    pub(crate) const ALL_LOCAL: &str = "ottla.listens.locally";

    /// Whether only this machine can connect.
    pub(crate) fn is_local(&self) -> bool {
        self.bound.ip().to_canonical().is_loopback()
    }
}

/// Says how to let other machines connect to a broker that listens on loopback by default.
#[must_use]
pub fn how_to_open(port: u16) -> String {
    format!("for other machines, set listeners=PLAINTEXT://:{port}")
}
