//! Formatting of network addresses.

use std::fmt::Display;

/// Formats `host:port`, with an IPv6 address in brackets.
#[must_use]
pub fn host_and_port(host: &str, port: impl Display) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}
