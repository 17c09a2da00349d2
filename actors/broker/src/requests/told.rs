//! Which host a client is told for this broker where `advertised.listeners` names none.
//!
//! Whoever is on the same machine is told `localhost`, which leads back here whatever the machine
//! is called, and whoever comes from elsewhere the machine's name. (`localhost` is two addresses,
//! and some clients try one: both have to be listened on.) A container whose name is its id is
//! known by that name to its neighbours alone: who is none came by a published port, from the
//! machine that the container runs on, and is told `localhost` as well.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::OnceLock;

use ottla_metadata::BrokerEndpoint;
use ottla_wire::base::BrokerId;

use crate::node::Node;

/// The name that leads back to a machine on the machine itself.
const HERE: &str = "localhost";

/// The host of a broker's `endpoint`, for the client at `peer`.
pub(super) fn host<'a>(
    node: &Node,
    peer: SocketAddr,
    broker: BrokerId,
    endpoint: &'a BrokerEndpoint,
) -> &'a str {
    if broker != node.broker_id {
        return &endpoint.host;
    }
    let mut told = node.settings.advertised_listeners.iter();
    if told.any(|one| one.name == endpoint.name && !one.host.is_empty()) {
        return &endpoint.host;
    }
    let mut listeners = node.listeners.get().into_iter().flatten();
    let everywhere = Ipv6Addr::UNSPECIFIED;
    let is_open = listeners.any(|one| one.name == endpoint.name && one.bound.ip() == everywhere);
    let peer = peer.ip().to_canonical();
    let is_here = is_open && peer.is_loopback() || comes_by_published_port(peer);
    if is_here { HERE } else { &endpoint.host }
}

/// Whether this is a container, and the client comes from the machine that it runs on.
fn comes_by_published_port(peer: IpAddr) -> bool {
    static NEIGHBOURS: OnceLock<Option<Neighbours>> = OnceLock::new();
    let neighbours = NEIGHBOURS.get_or_init(Neighbours::of_container).as_ref();
    !peer.is_loopback() && neighbours.is_some_and(|all| !all.has(peer))
}

/// The networks that a container is in.
#[derive(Debug, PartialEq, Eq)]
struct Neighbours {
    /// Address and mask of each.
    networks: Vec<(u32, u32)>,
    /// The ways out of them: what comes from there is not from a neighbour.
    gateways: Vec<u32>,
}

impl Neighbours {
    /// None unless this is a container that is called by its id.
    fn of_container() -> Option<Self> {
        let name = rustix::system::uname().nodename().to_string_lossy().into_owned();
        // without routes nobody is a neighbour
        let routes = || std::fs::read_to_string("/proc/net/route").unwrap_or_default();
        is_id(&name).then(|| Self::read(&routes()))
    }

    /// Reads lines of `/proc/net/route`: interface, destination, gateway, four more fields, mask.
    fn read(routes: &str) -> Self {
        let (mut networks, mut gateways) = (Vec::new(), Vec::new());
        for line in routes.lines().skip(1) {
            let fields: Vec<&str> = line.split_whitespace().collect();
            let address = |at: usize| {
                let raw = u32::from_str_radix(fields.get(at)?, 16).ok()?;
                // the kernel prints the bytes of the address as a number of this machine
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

/// Whether a machine's name is what container runtimes make of an id: its first twelve digits.
fn is_id(name: &str) -> bool {
    name.len() == 12 && name.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Of a container at 172.18.0.2, as `cat /proc/net/route` prints it on x86-64.
    const ROUTES: &str = "\
Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth0\t00000000\t010012AC\t0003\t0\t0\t0\t00000000\t0\t0\t0
eth0\t000012AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";

    #[test]
    #[cfg(target_endian = "little")]
    fn neighbours_of_a_container_are_those_of_its_network() {
        let all = Neighbours::read(ROUTES);
        let has = |address: &str| all.has(address.parse().unwrap());
        assert!(has("172.18.0.3"));
        // by a published port
        assert!(!has("172.18.0.1") && !has("192.168.1.7") && !has("fe80::1"));
        assert!(!Neighbours::read("").has(Ipv4Addr::new(172, 18, 0, 3).into()));
    }

    #[test]
    fn ids_are_told_from_names() {
        assert!(is_id("3f2a9c1d77be"));
        assert!(!is_id("broker") && !is_id("3f2a9c1d77bx") && !is_id("3f2a9c1d77be0"));
    }
}
