//! Listeners: `NAME://host:port`, and the security protocol behind each name.

use std::collections::BTreeMap;
use std::fmt;

use crate::error::SettingError;

/// The security protocol of a listener, under Kafka's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SecurityProtocol {
    /// Plain TCP.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL over plain TCP.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name for the protocol.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Plaintext => "PLAINTEXT",
            Self::Ssl => "SSL",
            Self::SaslPlaintext => "SASL_PLAINTEXT",
            Self::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether connections are encrypted with TLS.
    #[must_use]
    pub fn uses_tls(self) -> bool {
        matches!(self, Self::Ssl | Self::SaslSsl)
    }

    /// Looks up a protocol by name, ignoring case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Plaintext, Self::Ssl, Self::SaslPlaintext, Self::SaslSsl]
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name))
    }
}

/// An address that the broker listens on or advertises to clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listener {
    /// The listener name, in upper case.
    pub name: String,
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// The host; empty means every interface (listening) or this machine's name (advertised).
    pub host: String,
    /// The port; 0 picks a free one.
    pub port: u16,
    /// The connection limit (`listener.name.<name>.max.connections`).
    pub max_connections: i32,
    /// The limit on new connections per second
    /// (`listener.name.<name>.max.connection.creation.rate`).
    pub max_connection_creation_rate: i32,
}

impl Listener {
    /// The host that stands for both loopback addresses.
    pub const LOCALHOST: &str = "localhost";
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.host.contains(':') {
            write!(f, "{}://[{}]:{}", self.name, self.host, self.port)
        } else {
            write!(f, "{}://{}:{}", self.name, self.host, self.port)
        }
    }
}

/// Listener names and their protocols (`listener.security.protocol.map`).
pub type ProtocolMap = BTreeMap<String, SecurityProtocol>;

/// Parses `NAME:PROTOCOL,…`.
pub(crate) fn parse_protocol_map(key: &str, text: &str) -> Result<ProtocolMap, SettingError> {
    let mut map = ProtocolMap::new();
    for pair in text.split(',').map(str::trim).filter(|pair| !pair.is_empty()) {
        let known = pair.rsplit_once(':').and_then(|(name, protocol)| {
            Some((name, SecurityProtocol::from_name(protocol.trim())?))
        });
        let Some((name, protocol)) = known else {
            let allowed = "NAME:PROTOCOL pairs, with PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL";
            return Err(SettingError::invalid(key, text, allowed));
        };
        map.insert(name.trim().to_ascii_uppercase(), protocol);
    }
    Ok(map)
}

/// Parses one `NAME://host:port`. `limits` returns the two connection limits for a listener name.
pub(crate) fn parse_listener(
    key: &str,
    text: &str,
    map: &ProtocolMap,
    limits: impl FnOnce(&str) -> Result<(i32, i32), SettingError>,
) -> Result<Listener, SettingError> {
    let unreadable = || {
        SettingError::invalid(
            key,
            text,
            "NAME://host:port, such as PLAINTEXT://:9092 for all interfaces",
        )
    };
    let (name, address) = text.trim().split_once("://").ok_or_else(unreadable)?;
    let (host, port) = parse_address(address).ok_or_else(unreadable)?;
    let name = name.trim().to_ascii_uppercase();
    if name.is_empty() {
        return Err(unreadable());
    }
    let Some(&protocol) = map.get(&name) else {
        let reason = format!("listener.security.protocol.map has no protocol for {name}");
        return Err(SettingError::conflict(key, text, reason));
    };
    let (max_connections, max_connection_creation_rate) = limits(&name)?;
    Ok(Listener { name, protocol, host, port, max_connections, max_connection_creation_rate })
}

/// Parses `host:port`. The host may be empty, and an IPv6 address is written in brackets.
pub(crate) fn parse_address(text: &str) -> Option<(String, u16)> {
    let (host, port) = text.trim().rsplit_once(':')?;
    let port = port.trim().parse().ok()?;
    let host = host.trim();
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };
    (!host.contains(['/', ' '])).then(|| (host.to_owned(), port))
}

/// Rejects duplicate listener names and ports, as Kafka does. One IPv4 and one IPv6 address may
/// share a port (KIP-797).
pub(crate) fn check_distinct(key: &str, listeners: &[Listener]) -> Result<(), SettingError> {
    let all = || listeners.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    for (index, one) in listeners.iter().enumerate() {
        for other in listeners.iter().take(index) {
            if one.name == other.name {
                let reason = format!("duplicate listener name {}", one.name);
                return Err(SettingError::conflict(key, all(), reason));
            }
            if one.port == 0 || one.port != other.port {
                continue;
            }
            match (is_ip(&one.host), is_ip(&other.host)) {
                (Some(a), Some(b)) if a != b => {}
                (Some(_), Some(_)) => {
                    let reason = format!("duplicate port {} in the same address family", one.port);
                    return Err(SettingError::conflict(key, all(), reason));
                }
                _ => {
                    let reason = format!("duplicate port {}", one.port);
                    return Err(SettingError::conflict(key, all(), reason));
                }
            }
        }
    }
    Ok(())
}

/// Whether `host` is an IPv6 address (`true`), an IPv4 address (`false`) or neither.
fn is_ip(host: &str) -> Option<bool> {
    host.parse::<std::net::IpAddr>().ok().map(|address| address.is_ipv6())
}

#[cfg(test)]
#[path = "listener_tests.rs"]
mod tests;
