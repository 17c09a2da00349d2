//! The addresses of the controllers: from the settings, their registrations or ZooKeeper.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use ottla_client::Transport;
use ottla_cluster::timing::CONNECT_MS;
use ottla_config::{QuorumSettings, Voter};
use ottla_metadata::MetadataImage;
use ottla_quorum::Consensus;
use ottla_runtime::timeout;
use ottla_wire::base::{BrokerId, Bug};
use parking_lot::Mutex;
use uuid::Uuid;

use super::ConsensusSlot;
use super::connection::PeerConnection;
use super::wire::Address;
use crate::protocol::Listener;

/// The most addresses of one name that are used.
const MAX_ADDRESSES: usize = 64;

/// Where the controllers listen.
pub(super) struct Directory {
    pub(super) node_id: BrokerId,
    pub(super) settings: QuorumSettings,
    /// This node's controller listener.
    pub(super) listener: Option<Arc<Listener>>,
    /// The metadata found on disk, by which the voters find each other before there is a leader.
    /// `None` if this node joins a cluster that has already formed.
    pub(super) remembered: Option<Arc<MetadataImage>>,
    pub(super) consensus: ConsensusSlot,
    /// The addresses that running controllers have published in ZooKeeper.
    pub(super) published: ArcSwap<BTreeMap<BrokerId, Address>>,
    /// The bootstrap servers at which voters have responded after their registered address failed.
    pub(super) discovered: Mutex<BTreeMap<BrokerId, Address>>,
    /// Where each controller has responded to this node.
    pub(super) proven: Mutex<BTreeMap<BrokerId, Proven>>,
}

/// The addresses at which the latest process of a controller has identified itself.
#[derive(Default)]
pub(super) struct Proven {
    incarnation: Uuid,
    addresses: BTreeSet<Address>,
}

/// Parses `host:port`, with brackets around an IPv6 host.
pub(super) fn parse_address(text: &str) -> Option<Address> {
    let (host, port) = text.rsplit_once(':')?;
    Some(Address { host: host.trim_matches(['[', ']']).to_owned(), port: port.parse().ok()? })
}

impl From<&Voter> for Address {
    fn from(voter: &Voter) -> Self {
        Self { host: voter.host.clone(), port: voter.port }
    }
}

impl Directory {
    /// The nodes of `controller.quorum.voters`.
    pub(super) fn listed(&self) -> impl Iterator<Item = BrokerId> {
        self.settings.voters.iter().map(|voter| BrokerId(voter.id))
    }

    fn configured(&self, id: BrokerId) -> Option<Address> {
        self.settings.voters.iter().find(|voter| voter.id == id.0).map(Address::from)
    }

    fn registered(&self, image: &MetadataImage, id: BrokerId) -> Option<Address> {
        let endpoint = image.broker(id)?.endpoint(&self.settings.name)?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    fn newest(&self) -> Option<Arc<MetadataImage>> {
        self.consensus.load().as_ref().map(|consensus| consensus.newest())
    }

    /// Voters that have moved can register their addresses only after an election. Once there is a
    /// leader the registrations count, because ZooKeeper may be down and its addresses outdated.
    fn published_without_leader(&self, id: BrokerId) -> Option<Address> {
        let address = self.published.load().get(&id).cloned()?;
        self.consensus.load().as_ref()?.leader().is_none().then_some(address)
    }

    /// Whether `id` may have moved without this node's knowledge. A restored log is updated only
    /// after the other voters have confirmed the leader, so it cannot be the only way to find them.
    pub(super) fn may_have_moved(&self, id: BrokerId) -> bool {
        !self.settings.bootstrap.is_empty()
            && self.configured(id).is_none()
            && self.consensus.load().as_ref().is_some_and(|it| it.is_restored())
    }

    /// Looks for `id` among the bootstrap servers, and remembers the outcome.
    pub(super) async fn discover(&self, transport: &dyn Transport, cluster_id: &str, id: BrokerId) {
        let found = find_node(transport, &self.settings.bootstrap, cluster_id, id).await;
        let mut discovered = self.discovered.lock();
        match found {
            Some(address) => discovered.insert(id, address),
            None => discovered.remove(&id),
        };
    }

    fn discovered_while_restored(&self, id: BrokerId) -> Option<Address> {
        let address = self.discovered.lock().get(&id).cloned()?;
        self.may_have_moved(id).then_some(address)
    }

    pub(super) fn address_of(&self, id: BrokerId) -> Option<Address> {
        self.configured(id)
            .or_else(|| self.published_without_leader(id))
            .or_else(|| self.discovered_while_restored(id))
            .or_else(|| self.registered(&*self.newest()?, id))
            .or_else(|| self.registered(self.remembered.as_ref()?, id))
    }

    /// Where this node will look for `id` once that has registered what it `advertises`.
    pub(super) fn future_address(&self, id: BrokerId, advertises: Option<&str>) -> Option<Address> {
        self.configured(id).or_else(|| parse_address(advertises?)).or_else(|| self.address_of(id))
    }

    /// The process `incarnation` of controller `id` has responded at `address`.
    pub(super) fn on_response(&self, id: BrokerId, incarnation: Uuid, address: &Address) {
        let mut all = self.proven.lock();
        let proven = all.entry(id).or_default();
        if std::mem::replace(&mut proven.incarnation, incarnation) != incarnation {
            proven.addresses.clear();
        }
        proven.addresses.insert(address.clone());
    }

    /// The process of `id` that has responded at `address`, if the latest one has.
    pub(super) fn found_at(&self, id: BrokerId, address: &Address) -> Option<Uuid> {
        let all = self.proven.lock();
        all.get(&id).filter(|it| it.addresses.contains(address)).map(|it| it.incarnation)
    }

    /// Whether a refusal at `address` shows that the registered process of `id` has ended. Unless
    /// that has responded there, the address may be outdated or may never have worked. It then
    /// counts only for a voter, and only if that is not at its registered address instead.
    pub(super) async fn trusts_refusal(
        &self,
        transport: &dyn Transport,
        cluster_id: &str,
        id: BrokerId,
        address: &Address,
    ) -> bool {
        let Some(image) = self.newest() else { return true };
        let Some(node) = image.broker(id) else { return true };
        if self.found_at(id, address) == Some(node.incarnation_id)
            || Bug::OldAddressFencesBroker.is_planted()
        {
            return true;
        }
        let votes =
            self.consensus.load().as_ref().is_some_and(|it| it.members().voters().contains(&id));
        let Some(registered) = self.registered(&image, id).filter(|_| votes) else { return false };
        registered == *address || identify(transport, &registered, cluster_id, id).await.is_none()
    }

    /// Whether `id` is the active controller; false while this node's consensus is not running.
    pub(super) fn is_active(&self, id: BrokerId) -> bool {
        self.consensus.load().as_ref().is_some_and(|it| it.leader() == Some(id))
    }

    /// The addresses to try for `id`, in order. A node keeps its session by polling the active
    /// controller or by responding to it, whatever its own file says. So it must also be able to
    /// ask that one, and tries every address that it knows.
    pub(super) fn routes_to(&self, id: BrokerId) -> Vec<Address> {
        let mut all = Vec::from_iter(self.address_of(id));
        if self.is_active(id) && !Bug::CommandsUseListedAddress.is_planted() {
            let proven = self.proven.lock().get(&id).map(|it| it.addresses.clone());
            let registered = self.newest().and_then(|image| self.registered(&image, id));
            for address in proven.into_iter().flatten().chain(registered) {
                if !all.contains(&address) {
                    all.push(address);
                }
            }
        }
        all
    }

    /// Where a running process with this node's id would listen.
    pub(super) fn own_addresses(&self) -> Vec<Address> {
        let me = self.node_id;
        let image = self.newest().filter(|image| image.is_alive(me));
        let registered = image.and_then(|image| self.registered(&image, me));
        let mut all: Vec<_> = self.configured(me).into_iter().chain(registered).collect();
        all.dedup();
        all
    }

    /// Whether the other nodes look for this one at its listener.
    pub(super) fn is_reachable(&self) -> bool {
        let own = self.listener.as_ref();
        let own =
            own.map(|it| Address { host: it.advertised_host.clone(), port: it.advertised_port });
        let registered = || self.registered(&*self.newest()?, self.node_id);
        self.configured(self.node_id).is_some() || own.is_some() && registered() == own
    }

    /// Whether `id` is known to run without a controller listener.
    pub(super) fn lacks_listener(&self, id: BrokerId) -> bool {
        if id == self.node_id {
            return !self.settings.votes();
        }
        let (newest, remembered) = (self.newest(), self.remembered.clone());
        let images = newest.into_iter().chain(remembered);
        let node = images.max_by_key(|image| image.offset()).and_then(|it| it.broker(id).cloned());
        node.is_some_and(|node| node.endpoint(&self.settings.name).is_none())
    }

    /// Whether this node had registered as a controller before it last stopped.
    pub(super) fn was_controller(&self) -> bool {
        self.remembered.as_ref().is_some_and(|it| self.registered(it, self.node_id).is_some())
    }

    /// Every known address at which another controller may listen.
    pub(super) fn controllers(&self) -> Vec<Address> {
        let voters = self.consensus.load().as_ref().map(|it| it.members().voters());
        let ids = self.listed().chain(voters.unwrap_or_default());
        let known = ids.filter(|id| *id != self.node_id).filter_map(|id| self.address_of(id));
        let bootstrap = self.settings.bootstrap.iter().cloned();
        let mut all: Vec<_> = bootstrap.map(|(host, port)| Address { host, port }).collect();
        all.extend(known);
        let published = self.published.load();
        all.extend(published.iter().filter(|(id, _)| **id != self.node_id).map(|it| it.1.clone()));
        all.sort_unstable();
        all.dedup();
        all
    }
}

/// The address behind `servers` at which node `id` of this cluster responds.
pub(super) async fn find_node(
    transport: &dyn Transport,
    servers: &[(String, u16)],
    cluster_id: &str,
    id: BrokerId,
) -> Option<Address> {
    let expanded = servers.iter().map(|(host, port)| async move {
        let name = Address { host: host.clone(), port: *port };
        expand(&name, &resolve(transport, host).await)
    });
    let checks = join_all(expanded).await.into_iter().flatten().map(|address| async move {
        identify(transport, &address, cluster_id, id).await.map(|_| address)
    });
    join_all(checks).await.into_iter().flatten().next()
}

/// The incarnation id of the process at `address`, if it is node `id` of this cluster.
pub(super) async fn identify(
    transport: &dyn Transport,
    address: &Address,
    cluster_id: &str,
    id: BrokerId,
) -> Option<Uuid> {
    let connection = PeerConnection::open(transport, address).await.ok()?;
    let peer = connection.peer.as_ref()?;
    peer.mismatch(cluster_id, id).is_none().then_some(peer.incarnation_id)
}

/// The IP addresses of `host`, sorted; empty if it does not resolve.
pub(super) async fn resolve(transport: &dyn Transport, host: &str) -> Vec<IpAddr> {
    if let Ok(literal) = host.parse() {
        return vec![literal];
    }
    let found = timeout(Duration::from_millis(CONNECT_MS), transport.resolve(host)).await;
    let mut found = found.and_then(Result::ok).unwrap_or_default();
    found.sort_unstable();
    found.dedup();
    found.truncate(MAX_ADDRESSES);
    found
}

/// The nodes behind an address whose host resolves to `ips`. A dual-stack name lists each node
/// twice, so only one address family counts, and the name of a single node is kept.
pub(super) fn expand(address: &Address, ips: &[IpAddr]) -> Vec<Address> {
    let is_v4 = ips.iter().any(IpAddr::is_ipv4);
    let family = ips.iter().filter(|ip| ip.is_ipv4() == is_v4);
    let all: Vec<_> =
        family.map(|ip| Address { host: ip.to_string(), port: address.port }).collect();
    if all.len() > 1 { all } else { vec![address.clone()] }
}
