//! Chooses the host to advertise for this broker when `advertised.listeners` names none.
//!
//! Clients on the same machine get `localhost`, which works whatever the host name is; remote
//! clients get the host name. `localhost` is both an IPv4 and an IPv6 address, and some clients try
//! only one, so the listener must cover both.
//!
//! If the broker runs in a container whose host name is the container id, that name resolves only
//! on the container's own networks. A client from outside those networks came through a published
//! port from the container's host machine, and also gets `localhost`.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::OnceLock;

use ottla_metadata::BrokerEndpoint;
use ottla_wire::base::BrokerId;

use crate::node::Node;

/// The loopback host name.
const LOCALHOST: &str = "localhost";

/// The host to advertise for a broker's `endpoint` to the client at `peer`.
pub(super) fn host<'a>(
    node: &Node,
    peer: SocketAddr,
    broker: BrokerId,
    endpoint: &'a BrokerEndpoint,
) -> &'a str {
    if broker != node.broker_id {
        return &endpoint.host;
    }
    let mut advertised = node.settings.advertised_listeners.iter();
    if advertised.any(|one| one.name == endpoint.name && !one.host.is_empty()) {
        return &endpoint.host;
    }
    let mut listeners = node.listeners.get().into_iter().flatten();
    let everywhere = Ipv6Addr::UNSPECIFIED;
    let is_open = listeners.any(|one| one.name == endpoint.name && one.bound.ip() == everywhere);
    let peer = peer.ip().to_canonical();
    let is_here = is_open && peer.is_loopback() || comes_by_published_port(peer);
    if is_here { LOCALHOST } else { &endpoint.host }
}

/// Whether the broker runs in a container and the client connects from the container's host
/// machine.
fn comes_by_published_port(peer: IpAddr) -> bool {
    static NETWORKS: OnceLock<Option<ContainerNetworks>> = OnceLock::new();
    let neighbours = NETWORKS.get_or_init(ContainerNetworks::of_container).as_ref();
    !peer.is_loopback() && neighbours.is_some_and(|all| !all.has(peer))
}

/// The networks that a container is attached to.
#[derive(Debug, PartialEq, Eq)]
struct ContainerNetworks {
    /// The address and mask of each network.
    networks: Vec<(u32, u32)>,
    /// The gateways of those networks. Traffic from a gateway comes from outside.
    gateways: Vec<u32>,
}

impl ContainerNetworks {
    /// Returns `None` unless this is a container whose host name is its id.
    fn of_container() -> Option<Self> {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        // Without routes, no peer counts as being on the container's networks.
        let routes = || std::fs::read_to_string("/proc/net/route").unwrap_or_default();
        is_container_id(&name).then(|| Self::read(&routes()))
    }

    /// Reads lines of `/proc/net/route`: interface, destination, gateway, four more fields, mask.
    fn read(routes: &str) -> Self {
        let (mut networks, mut gateways) = (Vec::new(), Vec::new());
        for line in routes.lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let address = |at: usize| {
                let raw = u32::from_str_radix(fields.get(at)?, 16).ok()?;
                // The kernel prints the address bytes as a native-endian number.
                Some(u32::from(Ipv4Addr::from(raw.to_ne_bytes())))
            };
            match (address(1), address(2), address(7)) {
                (Some(network), Some(0), Some(mask)) if mask != 0 => networks.push((network, mask)),
                (_, Some(gateway), _) if gateway != 0 => gateways.push(gateway),
                _ => {}
            }
        }
        Self { networks, gateways }
    }

    fn has(&self, peer: IpAddr) -> bool {
        let IpAddr::V4(peer) = peer else { return false };
        let peer = u32::from(peer);
        !self.gateways.contains(&peer)
            && self.networks.iter().any(|(network, mask)| peer & mask == *network)
    }
}

/// Whether a host name looks like a container id, which runtimes shorten to twelve hex digits.
fn is_container_id(name: &str) -> bool {
    name.len() == 12 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The routes of a container at 172.18.0.2, as `cat /proc/net/route` prints them on x86-64.
    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t010012AC\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t000012AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";

    #[test]
    #[cfg(target_endian = "little")]
    fn neighbours_of_a_container_are_those_of_its_network() {
        let all = ContainerNetworks::read(ROUTES);
        let has = |address: &str| all.has(address.parse().unwrap());
        assert!(has("172.18.0.3"));
        // These peers are the gateway or outside the container's network, so they come through a
        // published port.
        assert!(!has("172.18.0.1") && !has("192.168.1.7") && !has("fe80::1"));
        assert!(!ContainerNetworks::read("").has(Ipv4Addr::new(172, 18, 0, 3).into()));
    }

    #[test]
    fn ids_are_distinguished_from_names() {
        assert!(is_container_id("3f2a9c1d77be"));
        assert!(
            !is_container_id("broker")
                && !is_container_id("3f2a9c1d77bx")
                && !is_container_id("3f2a9c1d77be0")
        );
    }
}
