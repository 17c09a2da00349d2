//! This node's view of its cluster, and its connections to the other nodes.
//!
//! Quorum messages are opaque here. They travel in Kafka's Envelope request, signed with the
//! cluster id, the node id and the incarnation id. Voters are reached at their controller listener;
//! observers need no such listener, because they poll the quorum leader.
//!
//! | file | job |
//! |---|---|
//! | `wire` | The messages between nodes, and who sent them |
//! | `connection` | A connection to a controller listener, with timeouts for slow links |
//! | `directory` | The addresses of the controllers |
//! | `discovery` | Finds the cluster to join, or the voters to form one with |
//! | `old_peers` | Keeps this node from starting beside nodes below the lowest metadata level |
//! | `origin` | Which restore the cluster comes from, and which nodes it awaits |
//! | `status` | This process's lifecycle and lease |
//! | `contacts` | The liveness of the other nodes |
//! | `peers`, `peer` | Outgoing requests; one `PeerActor` for each voter |
//! | `inbound`, `sessions` | Incoming requests, and the observers that poll this node |
//! | `probes` | Whether an observer without a connection has died |
//! | `observer` | `ObserverActor`: polls the quorum leader while this node is no voter |
//!
//! [`Cluster`] wires these parts together and answers the questions of the rest of the broker.

mod connection;
mod contacts;
mod directory;
mod discovery;
mod inbound;
mod observer;
mod old_peers;
mod origin;
mod peer;
mod peers;
mod probes;
mod sessions;
mod status;
mod wire;

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use actix::Recipient;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
pub(crate) use discovery::{
    Announcement, Bootstrap, Discoverer, FoundCluster, ProvisionalIds, StartupProgress, WaitLog,
    has_member,
};
use futures_util::future::{LocalBoxFuture, join_all};
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
pub(crate) use old_peers::OldPeers;
pub use origin::RestoreSource;
pub(crate) use origin::{Origin, ask_origins};
use ottla_client::{Connection, Transport};
use ottla_cluster::bootstrap::waiting_for;
use ottla_cluster::lifecycle::Duplicate;
use ottla_cluster::timing::{MIN_SESSION_MS, lease_ms};
use ottla_config::{QuorumSettings, Voter};
use ottla_metadata::{BrokerImage, MetadataImage};
use ottla_quorum::{
    BoxFuture, Consensus, Peers, Quorum, QuorumRole, QuorumStatus, RaftConsensus, RoleChangeError,
};
use ottla_runtime::{Supervisor, monotonic_ms, sleep};
use ottla_wire::base::BrokerId;
pub(crate) use status::NodeStatus;
pub(crate) use wire::{NodeIdentity, Sender, is_routine_envelope_error};

use self::connection::PeerConnection;
use self::contacts::Contacts;
use self::directory::{Directory, parse_address};
use self::inbound::Inbound;
use self::observer::ObserverHandles;
use self::peer::PeerHandles;
use self::peers::PeerSet;
use self::probes::Probes;
use self::sessions::ObserverSessions;
use self::wire::{Address, DUPLICATE};
use super::forwarding::{ForwardedBatch, Lane};
use crate::access::NodeToken;
use crate::protocol::{ConnectionInfo, Listener};

/// This node's member of the metadata quorum; empty while the controller is not running.
type ConsensusSlot = Arc<ArcSwapOption<RaftConsensus>>;

/// How often a node that awaits the active controller's response checks that it still is that.
const LEADER_CHECK_INTERVAL: Duration = Duration::from_millis(25);

/// The advice for a node that is in the wrong cluster.
const HOW_TO_JOIN: &str = "a node can join a cluster only with empty log directories; to keep its \
     data, make it a controller and let new, empty nodes join it";

/// One node's view of its cluster.
pub(crate) struct Cluster {
    identity: NodeIdentity,
    transport: Arc<dyn Transport>,
    broker_transport: Arc<dyn Transport>,
    directory: Arc<Directory>,
    peers: Arc<PeerSet>,
    inbound: Inbound,
    probes: Arc<Probes>,
    /// The number of requests with forwarded commands that this process has sent.
    attempts: AtomicU64,
    pub(super) contacts: Arc<Contacts>,
    pub(crate) status: Arc<NodeStatus>,
    pub(crate) bootstrap: Bootstrap,
    pub(crate) voter: ConsensusSlot,
    pub(crate) token: NodeToken,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("id", &self.identity.cluster_id).finish_non_exhaustive()
    }
}

/// Whether a node that has been silent for so long counts as running; negative means never heard.
pub(crate) fn is_responsive(silent_ms: i64) -> bool {
    u64::try_from(silent_ms).is_ok_and(|ms| ms < MIN_SESSION_MS)
}

/// The inputs of [`Cluster::start`].
pub(crate) struct ClusterParts {
    pub(crate) identity: NodeIdentity,
    /// The registered process that last used this node's log directories; `None` if they are new,
    /// or copies, whose originals that process may still be using.
    pub(crate) predecessor: Option<uuid::Uuid>,
    pub(crate) settings: QuorumSettings,
    /// The metadata found on disk; `None` if the node joins a cluster that has already formed.
    pub(crate) remembered: Option<Arc<MetadataImage>>,
    /// The transport to controller listeners.
    pub(crate) transport: Arc<dyn Transport>,
    /// The transport to inter-broker listeners.
    pub(crate) broker_transport: Arc<dyn Transport>,
    /// The controller listener, if the node has one.
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) progress: StartupProgress,
}

impl Cluster {
    /// Wires the parts together and starts their actors.
    pub(crate) fn start(parts: ClusterParts, supervisor: &Supervisor) -> Arc<Self> {
        let ClusterParts { identity, settings, transport, broker_transport, .. } = parts;
        let node_id = identity.node_id;
        if let Some(image) = parts.remembered.as_ref().filter(|it| it.brokers().next().is_some()) {
            identity.restore_id.get_or_init(|| image.timeline().restore_id());
        }
        let voter = ConsensusSlot::default();
        let contacts =
            Arc::new(Contacts::new(node_id, identity.incarnation_id, settings.session_timeout_ms));
        let status = Arc::new(NodeStatus::new(&identity, supervisor.fatal_error().clone()));
        let sessions = Arc::new(ObserverSessions::new(Arc::clone(&contacts)));
        let directory = Arc::new(Directory {
            node_id,
            settings,
            listener: parts.listener,
            remembered: parts.remembered,
            consensus: Arc::clone(&voter),
            published: Default::default(),
            discovered: Default::default(),
            proven: Default::default(),
        });
        let handles = PeerHandles {
            identity: identity.clone(),
            transport: Arc::clone(&transport),
            directory: Arc::clone(&directory),
            contacts: Arc::clone(&contacts),
            sessions: Arc::clone(&sessions),
        };
        let observer = ObserverHandles {
            dropped_ms: Default::default(),
            predecessor: parts.predecessor,
            identity: identity.clone(),
            transport: Arc::clone(&transport),
            directory: Arc::clone(&directory),
            status: Arc::clone(&status),
        };
        observer::start(observer, supervisor);
        let peers = PeerSet::new(handles, Arc::clone(&status), supervisor.clone());
        let inbound =
            Inbound::new(identity.clone(), Arc::clone(&directory), Arc::clone(&status), sessions);
        let bootstrap = Bootstrap::new(
            identity.cluster_id.clone(),
            Arc::clone(&directory),
            Arc::clone(&transport),
            parts.progress,
        );
        let peers = Arc::new(peers);
        Arc::new(Self {
            token: NodeToken::random(),
            probes: Arc::new(Probes::new(Arc::clone(&transport), Arc::clone(&inbound.sessions))),
            attempts: AtomicU64::new(0),
            identity,
            transport,
            broker_transport,
            directory,
            peers,
            inbound,
            contacts,
            status,
            bootstrap,
            voter,
        })
    }

    /// The initial voters of the metadata quorum, and the connections to all its members.
    pub(crate) fn quorum(&self) -> Quorum {
        let peers = Arc::clone(&self.peers) as Arc<dyn Peers>;
        let listed: Vec<_> = self.directory.listed().collect();
        match (self.directory.remembered.is_none(), listed.is_empty()) {
            (true, _) => Quorum::existing(listed, peers),
            (false, true) => Quorum::new(vec![self.identity.node_id], peers),
            (false, false) => Quorum::new(listed, peers),
        }
    }

    /// Makes this node's member of the quorum respond to the others; `None` while it has none.
    pub(crate) fn publish(&self, voter: Option<Arc<RaftConsensus>>) {
        let own = [self.identity.node_id];
        let is_alone = voter.as_ref().is_some_and(|it| it.members().voters() == own);
        if is_alone && !self.directory.settings.votes() {
            tracing::warn!(
                "the local metadata belongs to a single-node cluster, so this node stays \
                 standalone; {HOW_TO_JOIN}"
            );
        }
        self.voter.store(voter);
    }

    /// Makes a node that started without metadata reject the nodes of other restores from now on.
    pub(crate) fn adopt_restore_id(&self, image: &MetadataImage) {
        self.identity.restore_id.get_or_init(|| image.timeline().restore_id());
    }

    /// Responds to another node.
    pub(crate) fn respond(
        &self,
        request: &EnvelopeRequest,
        connection: &Arc<ConnectionInfo>,
    ) -> BoxFuture<EnvelopeResponse> {
        self.inbound.respond(request, connection)
    }

    /// Sends a handshake to the addresses at which the other nodes expect this one, and tells the
    /// lifecycle if another incarnation responds there. That one distrusts its own log afterwards,
    /// unless this process has yet to join the quorum.
    pub(crate) async fn verify_own_addresses(&self) {
        let has_joined = self.voter.load().is_some();
        let request = if has_joined { self.identity.handshake() } else { self.identity.inquiry() };
        let check = async |address: Address| {
            let connection = PeerConnection::open(&*self.transport, &address).await.ok()?;
            let response = connection.call(&request).await.ok()?;
            (response.error_code == DUPLICATE.code()).then(|| address.to_string())
        };
        let found = join_all(self.directory.own_addresses().into_iter().map(check)).await;
        if let Some(address) = found.into_iter().flatten().next() {
            self.status.update(|it| it.on_duplicate(monotonic_ms(), Duplicate::Listening(address)));
        }
    }

    /// Checks that a connection to a client listener has reached `broker` of this cluster. After a
    /// change of addresses, a stale name may lead to another node.
    ///
    /// # Errors
    /// It has reached another node: drop the connection, so that the name is resolved again.
    pub(crate) fn verify_broker(
        &self,
        connection: &Connection,
        broker: BrokerId,
    ) -> Result<(), String> {
        let found = NodeIdentity::of(connection);
        found
            .and_then(|found| found.mismatch(&self.identity.cluster_id, broker))
            .map_or(Ok(()), Err)
    }

    /// The probes of observers that are due on a voter. If it `leads`, those include the observers
    /// without a connection.
    pub(super) fn observer_probes(
        &self,
        image: &MetadataImage,
        leads: bool,
    ) -> Vec<LocalBoxFuture<'static, ()>> {
        if !self.directory.settings.votes() {
            return Vec::new();
        }
        self.probes.retain_registered(image);
        let voters = self.voters();
        // A voter without a controller listener polls too.
        let polls = |id| !voters.contains(&id) || self.directory.lacks_listener(id);
        let observers = image.brokers().filter(|it| !it.fenced && polls(it.id));
        let observers: Vec<_> = observers.collect();
        let mut probes: Vec<_> = observers.iter().filter_map(|it| self.probes.search(it)).collect();
        if leads {
            let silent = self.inbound.sessions.due_for_probe(observers.iter().map(|it| it.id));
            let silent = observers.iter().filter(|it| silent.contains(&it.id));
            probes.extend(silent.filter_map(|it| self.probes.check(it)));
        }
        probes
    }

    /// Whether the registered process of `broker` has a connection on which it polls this node.
    pub(super) fn is_polled_by(&self, broker: &BrokerImage) -> bool {
        self.inbound.sessions.connected_process(broker.id) == Some(broker.incarnation_id)
    }

    /// Sends the commands that other nodes forward to `controller`; `None` while there is none.
    pub(super) fn direct_commands_to(&self, controller: Option<Recipient<ForwardedBatch>>) {
        self.inbound.controller.store(controller.map(Arc::new));
    }

    /// The number for this process's next request with forwarded commands.
    pub(super) fn next_attempt(&self) -> u64 {
        self.attempts.fetch_add(1, Ordering::Relaxed)
    }

    /// Sends forwarded commands to the active `controller` of an epoch, which may be this node by
    /// now. Resolves to its response, or to `None` as soon as it is no longer active.
    pub(super) fn forward(
        self: &Arc<Self>,
        controller: (BrokerId, u64),
        lane: Lane,
        request: Bytes,
    ) -> BoxFuture<Option<Bytes>> {
        let (cluster, NodeIdentity { node_id, incarnation_id, .. }) =
            (Arc::clone(self), &self.identity);
        let response: BoxFuture<_> = if controller.0 == *node_id {
            self.inbound
                .decide(Sender { node_id: *node_id, incarnation_id: *incarnation_id }, request)
        } else {
            let response = self.peers.forward(controller.0, lane, request);
            Box::pin(async { response.await.ok() })
        };
        let deposed = async move {
            while cluster.leader_and_epoch() == Some(controller) {
                sleep(LEADER_CHECK_INTERVAL).await;
            }
        };
        Box::pin(async {
            tokio::select! {
                biased;
                response = response => response,
                () = deposed => None,
            }
        })
    }

    /// Why this node does not serve yet; `None` while the bootstrap reports that itself.
    pub(crate) fn startup_delay(&self) -> Option<String> {
        let voter = self.voter.load_full().filter(|voter| !voter.may_bootstrap())?;
        if voter.lease_renewed_ms() > 0 && self.has_quorum() {
            return Some(StartupProgress::LOADING.to_owned());
        }
        let mut voters = voter.members().voters();
        if voters.is_empty() {
            voters.extend(self.directory.listed());
        }
        let is_missing =
            |id: &&BrokerId| **id != self.identity.node_id && !self.contacts.is_responsive(**id);
        Some(match voter.members().is_voter() {
            true => {
                let missing = voters.iter().filter(is_missing).map(ToString::to_string);
                waiting_for(&missing.collect::<Vec<_>>())
            }
            false => {
                let known = self.directory.controllers();
                let known: Vec<_> = known.iter().map(ToString::to_string).collect();
                format!("waiting for an active controller among {}", known.join(", "))
            }
        })
    }

    /// The effective session timeout.
    pub(crate) fn session_ms(&self) -> u64 {
        self.contacts.update(|liveness, _| liveness.session_ms())
    }

    /// How this node reaches the inter-broker listeners of the others.
    pub(crate) fn broker_transport(&self) -> &dyn Transport {
        &*self.broker_transport
    }

    /// Whether `listener` is this node's controller listener.
    pub(crate) fn is_controller_listener(&self, listener: &str) -> bool {
        self.directory.settings.listener.as_ref().is_some_and(|own| own.name == listener)
    }

    /// The name of the controller listener on every controller.
    pub(crate) fn controller_listener_name(&self) -> &str {
        &self.directory.settings.name
    }

    /// This node's controller listener, if it has one.
    pub(crate) fn listener(&self) -> Option<&Arc<Listener>> {
        self.directory.listener.as_ref()
    }

    /// The address of a controller: from the settings, or else from its registration.
    pub(crate) fn address_of(&self, id: BrokerId) -> Option<Voter> {
        self.directory.address_of(id).map(|address| Voter::new(id.0, address.host, address.port))
    }

    /// Takes the `host:port` that each running controller has published in ZooKeeper.
    pub(crate) fn set_published(&self, addresses: &BTreeMap<BrokerId, String>) {
        let parsed = addresses.iter().filter_map(|(id, it)| Some((*id, parse_address(it)?)));
        self.directory.published.store(Arc::new(parsed.collect()));
    }

    /// This process's registration in `image`, while it may act as that broker.
    pub(crate) fn own_registration<'a>(&self, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        self.status.read(|lifecycle| lifecycle.registration(image))
    }

    /// Extends the lease to what the quorum has confirmed.
    pub(crate) fn renew_lease(&self) {
        if let Some(voter) = &*self.voter.load() {
            let confirmed_ms = voter.lease_renewed_ms();
            let lease_ms = lease_ms(&voter.newest(), &voter.members().voters());
            self.status.update(|lifecycle| lifecycle.on_confirmed(confirmed_ms, lease_ms));
        }
    }

    /// Whether the metadata lease is valid: nobody can have fenced this broker without its
    /// knowledge.
    pub(crate) fn has_lease(&self) -> bool {
        self.status.has_lease()
    }

    /// Whether a majority of the voters has recently confirmed the local metadata.
    fn has_quorum(&self) -> bool {
        self.status.has_quorum()
    }

    /// The voters of the metadata quorum; empty while they are unknown.
    pub(crate) fn voters(&self) -> Vec<BrokerId> {
        self.voter.load().as_ref().map_or_else(Vec::new, |voter| voter.members().voters())
    }

    /// Whether a node is listed in the settings or in ZooKeeper, votes, or polls this one, but is
    /// not in `image`. Only its registration tells whether it is a broker.
    pub(super) fn knows_unregistered_node(&self, image: &MetadataImage) -> bool {
        let published = self.directory.published.load();
        let listed = self.directory.listed().chain(published.keys().copied());
        let mut known = listed.chain(self.voters()).chain(self.inbound.sessions.connected());
        known.any(|id| image.broker(id).is_none())
            || self.directory.settings.bootstrap.len() > image.brokers().count()
    }

    /// Warns if the settings list other voters than the metadata, which takes precedence.
    pub(crate) fn compare_voters(&self) {
        let voters = self.voters();
        // This node may be about to be promoted.
        let is_other = |id: &BrokerId| *id != self.identity.node_id;
        let listed = self.directory.listed().filter(is_other);
        let differs = listed.ne(voters.iter().copied().filter(is_other));
        if differs && !self.directory.settings.voters.is_empty() {
            let voters = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            tracing::warn!(
                voters,
                "controller.quorum.voters differs from the voters in the cluster metadata, \
                 which remain in effect"
            );
        }
    }

    /// The leader of the quorum, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<BrokerId> {
        self.voter.load().as_ref().and_then(|voter| voter.leader())
    }

    /// The leader of the quorum, and the epoch in which it was elected.
    pub(crate) fn leader_and_epoch(&self) -> Option<(BrokerId, u64)> {
        self.voter.load().as_ref()?.leader_and_epoch()
    }

    /// Whether another broker may lead this one's partitions by now: the lease has expired, and
    /// nothing shows that a majority of the voters is down.
    pub(crate) fn may_have_successor(&self) -> bool {
        !self.has_lease() && {
            let voters = self.voters();
            !self.contacts.update(|liveness, _| liveness.is_majority_down(&voters))
        }
    }

    /// Changes a node's role in the quorum.
    pub(crate) async fn set_role(
        &self,
        node: BrokerId,
        role: QuorumRole,
    ) -> Result<(), RoleChangeError> {
        let voter = self.voter.load_full().ok_or(RoleChangeError::Unavailable)?;
        voter.set_role(node, role).await
    }

    /// The status of the quorum, if its leader can be reached.
    pub(crate) async fn quorum_status(&self) -> Option<QuorumStatus> {
        self.renew_lease();
        let voter = self.voter.load_full().filter(|_| self.has_lease())?;
        voter.status().await
    }

    /// A replica fetcher has connected to `broker`, or lost its connection. On a node that does not
    /// lead the quorum, that may be the only sign of a failure.
    pub(crate) fn set_connected(&self, broker: BrokerId, is_connected: bool) {
        self.contacts.update(|it, now_ms| it.on_connection(now_ms, broker, is_connected));
    }

    /// Whether a broker was fenced so recently that clients may still take it for a leader.
    pub(crate) fn was_recently_fenced(&self, broker: BrokerId) -> bool {
        self.contacts.update(|it, now_ms| it.was_recently_fenced(now_ms, broker))
    }

    /// Whether a broker seems to have just died, and `image` does not show that yet.
    pub(crate) fn is_failover_pending(&self, image: &MetadataImage) -> bool {
        self.contacts.update(|it, now_ms| it.is_failover_pending(now_ms, image))
    }
}
