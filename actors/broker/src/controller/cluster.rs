//! The other nodes of a cluster: the way to each, and what was heard of it.
//!
//! Controllers speak through a listener of their own. What one says to another is opaque here
//! (`actors/quorum/src/wire.rs`); it travels in Kafka's Envelope, with the cluster's id and the
//! sender's, so that nobody takes part in another cluster's decisions by mistake. Brokers that do
//! not vote have no such listener: they come and ask what there is for them (`visits.rs`).

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::{fmt, io};

use arc_swap::ArcSwapOption;
use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_client::Transport;
use ottla_config::{QuorumSettings, Voter};
use ottla_metadata::MetadataImage;
use ottla_quorum::{
    BoxFuture, Consensus, NotChanged, Part, Peers, Quorum, RaftConsensus, Standing,
};
use ottla_runtime::{Cores, FatalError, monotonic_ms, new_id, timeout};
use ottla_wire::base::{BrokerId, Bug};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot};

use super::CONTROL_CORE;
use super::contacts::Contacts;
use super::founding::{self, Introduction};
use super::twins::Identity;
use super::visits::{Visit, Visitors};
use super::way::{Asked, CONNECT, Speaker, Way};
use crate::protocol::Listener;

/// Messages on their way to one node; whoever has more to say waits.
pub(super) const QUEUE: usize = 64;

/// A broker that was not heard for so long knows that others may take it for dead.
pub(super) const SILENCE_MS: u64 = 2_000;

/// After a death it may take so long until others lead.
const SETTLE_MS: u64 = 1_500;

/// A client that is slower than this to notice a death loses little by another second.
const JUST_GONE_MS: u64 = 5_000;

/// What a node answers to itself: its settings may name it among the others, by any name.
pub(super) const ITSELF: ResponseError = ResponseError::InvalidVoterKey;

/// What keeps a broker from taking part although it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Hindrance {
    /// One of its cores does not move, as when a disk hangs.
    Core = 1,
    /// It cannot write metadata down, and so does not learn who leads.
    Metadata = 2,
}

/// What one node of a cluster knows of the others.
pub(crate) struct Cluster {
    pub(super) speaker: Speaker,
    pub(super) settings: QuorumSettings,
    /// Where the others reach this node, if they do.
    listener: Option<Arc<Listener>>,
    /// What was known at the last stop, until others have agreed on it anew: without it voters
    /// might not find each other. None if the cluster was there before this node.
    remembered: Option<Arc<MetadataImage>>,
    /// The voters that something was said to.
    ways: Mutex<BTreeMap<BrokerId, (Voter, mpsc::Sender<Asked>)>>,
    /// Connections live on the control core.
    cores: Weak<Cores>,
    pub(super) lost: FatalError,
    pub(super) contacts: Arc<Contacts>,
    pub(super) visitors: Visitors,
    /// This node's part in the quorum, while it has one.
    pub(crate) voter: ArcSwapOption<RaftConsensus>,
    /// What keeps this broker from taking part, as bits: then others shall take it for dead.
    hindered: AtomicU8,
    /// Whether this broker has made itself known and does not stop.
    takes_part: AtomicBool,
    /// When it was last known that the metadata here is today's.
    agreed_ms: AtomicU64,
    pub(super) identity: Identity,
    /// A listed voter has another cluster id, which this node has to take.
    pub(crate) finds_older: Notify,
    /// Whether the log has said that a node of another cluster comes here.
    has_met_stranger: AtomicBool,
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cluster").field("id", &self.speaker.cluster).finish_non_exhaustive()
    }
}

/// Whether a node runs that was heard so long ago; the time is negative if it never was.
pub(crate) fn is_heard(silent_ms: i64) -> bool {
    u64::try_from(silent_ms).is_ok_and(|ms| ms < SILENCE_MS)
}

/// The inputs of [`Cluster::new`].
pub(crate) struct ClusterParts {
    pub(crate) node_id: BrokerId,
    pub(crate) cluster_id: Arc<str>,
    pub(crate) settings: QuorumSettings,
    /// The metadata found on disk; `None` if the node joins a cluster that has already formed.
    pub(crate) remembered: Option<Arc<MetadataImage>>,
    pub(crate) transport: Arc<dyn Transport>,
    /// The controller listener, if the node has one.
    pub(crate) listener: Option<Arc<Listener>>,
    pub(crate) cores: Weak<Cores>,
    /// Receives errors that are fatal to the broker.
    pub(crate) lost: FatalError,
}

impl Cluster {
    /// A node's view of its cluster, before it has contacted anybody.
    pub(crate) fn new(parts: ClusterParts) -> Arc<Self> {
        let ClusterParts {
            node_id,
            cluster_id,
            settings,
            remembered,
            transport,
            listener,
            cores,
            lost,
        } = parts;
        Arc::new(Self {
            speaker: Speaker { me: node_id, incarnation: new_id(), cluster: cluster_id, transport },
            settings,
            listener,
            remembered,
            ways: Mutex::default(),
            cores,
            lost,
            contacts: Arc::default(),
            visitors: Visitors::default(),
            voter: ArcSwapOption::empty(),
            hindered: AtomicU8::new(0),
            takes_part: AtomicBool::new(false),
            agreed_ms: AtomicU64::new(0),
            identity: Identity::default(),
            finds_older: Notify::new(),
            has_met_stranger: AtomicBool::new(false),
        })
    }

    /// Who begins the metadata log, and the way to all.
    pub(crate) fn quorum(self: &Arc<Self>) -> Quorum {
        let peers = Arc::clone(self) as Arc<dyn Peers>;
        let listed = self.settings.voters.iter().map(|voter| BrokerId(voter.id));
        match (self.remembered.is_none(), self.settings.voters.is_empty()) {
            (true, _) => Quorum::joined(listed.collect(), peers),
            (false, true) => Quorum::of(vec![self.speaker.me], peers),
            (false, false) => Quorum::of(listed.collect(), peers),
        }
    }

    /// Returns when all voters are there that the settings name: whether they begin a metadata log
    /// together, as none of them has one.
    pub(crate) async fn begins(&self) -> bool {
        founding::all_begin(&self.settings, &self.speaker, &self.finds_older).await
    }

    /// After how long a silent broker has gone. Never before it knows that itself, whatever each
    /// node's settings say.
    pub(crate) fn session_ms(&self) -> u64 {
        self.settings.session_timeout_ms.max(SILENCE_MS)
    }

    /// How this node reaches the others.
    pub(crate) fn transport(&self) -> &dyn Transport {
        &*self.speaker.transport
    }

    /// Whether `listener` is the one that controllers speak through.
    pub(crate) fn speaks_at(&self, listener: &str) -> bool {
        self.settings.listener.as_ref().is_some_and(|own| own.name == listener)
    }

    /// What controllers call the listener that they speak through.
    pub(crate) fn controllers_listener(&self) -> &str {
        &self.settings.name
    }

    /// Where the others reach this node, if they do.
    pub(crate) fn listener(&self) -> Option<&Arc<Listener>> {
        self.listener.as_ref()
    }

    /// From here on this node's part in the quorum answers the others; `None` while it has none.
    pub(crate) fn publish(&self, voter: Option<Arc<RaftConsensus>>) {
        if !self.settings.votes() && voter.as_ref().is_some_and(|it| it.members().is_voter()) {
            tracing::warn!(
                "the local metadata belongs to a single-node cluster, so this node stays \
                 standalone; {}",
                founding::HOW_TO_JOIN
            );
        }
        self.voter.store(voter);
    }

    /// This broker has made itself known, or is about to stop.
    pub(crate) fn take_part(&self, takes_part: bool) {
        self.takes_part.store(takes_part, Ordering::Release);
    }

    /// Whether this broker should be known as one that lives.
    pub(crate) fn takes_part(&self) -> bool {
        self.takes_part.load(Ordering::Acquire)
    }

    /// Something keeps this broker from taking part, or does so no more. Meanwhile it is silent, so
    /// that others lead what it led, and promises nothing; true if that is new.
    pub(crate) fn hinder(&self, by: Hindrance, is_so: bool) -> bool {
        let bit = by as u8;
        let before = match is_so {
            true => self.hindered.fetch_or(bit, Ordering::AcqRel),
            false => self.hindered.fetch_and(!bit, Ordering::AcqRel),
        };
        (before & bit != 0) != is_so
    }

    fn is_hindered(&self) -> bool {
        self.hindered.load(Ordering::Acquire) != 0
    }

    /// Where a controller listens: as the settings say, or as it has made known itself.
    pub(crate) fn address_of(&self, id: BrokerId) -> Option<Voter> {
        let listed = self.settings.voters.iter().find(|voter| voter.id == id.0);
        listed.cloned().or_else(|| {
            let told = |image: &MetadataImage| {
                let endpoint = image.broker(id)?.endpoint(&self.settings.name)?;
                Some(Voter::new(id.0, endpoint.host.clone(), endpoint.port))
            };
            let newest = self.voter.load().as_ref().map(|voter| voter.newest());
            newest.and_then(|image| told(&image)).or_else(|| told(self.remembered.as_ref()?))
        })
    }

    /// The way to a node: to its next visit, or to where it listens.
    fn way_to(&self, id: BrokerId) -> Option<mpsc::Sender<Asked>> {
        if let Some(way) = self.visitors.way_to(id) {
            return Some(way);
        }
        let address = self.address_of(id)?;
        let mut ways = self.ways.lock();
        if let Some((_, way)) = ways.get(&id).filter(|(known, _)| *known == address) {
            return Some(way.clone());
        }
        let (sender, asked) = mpsc::channel(QUEUE);
        let way = Way::to(address.clone(), self.speaker.clone(), Arc::clone(&self.contacts));
        self.cores.upgrade()?.run_on(CONTROL_CORE, move || drop(actix_rt::spawn(way.run(asked))));
        ways.insert(id, (address, sender.clone()));
        Some(sender)
    }

    /// Answers another node.
    pub(crate) fn answer(
        self: &Arc<Self>,
        request: &EnvelopeRequest,
    ) -> BoxFuture<EnvelopeResponse> {
        let refuse = |error: ResponseError| -> BoxFuture<EnvelopeResponse> {
            Box::pin(async move { EnvelopeResponse::default().with_error_code(error.code()) })
        };
        let (from, me) = (&request.client_host_address, self.speaker.me);
        let principal = request.request_principal.as_deref().unwrap_or_default();
        if principal.is_empty() {
            let Some(voter) = &*self.voter.load() else {
                // its log may hold a cluster
                return refuse(ResponseError::NotController);
            };
            let has_begun = voter.members().has_begun();
            let introduction =
                Introduction { cluster: self.speaker.cluster.to_string(), has_begun };
            let data = Some(introduction.encode());
            return Box::pin(async { EnvelopeResponse::default().with_response_data(data) });
        }
        if principal != self.speaker.cluster.as_bytes() {
            // Listed voters call each other, and the way to one says it then.
            let is_unlisted = self.settings.voters.is_empty();
            if is_unlisted && !self.has_met_stranger.swap(true, Ordering::Relaxed) {
                tracing::warn!(
                    cluster = ?String::from_utf8_lossy(principal.get(..64).unwrap_or(principal)),
                    "rejected a request from a node of another cluster that treats this node as \
                     a member; {}",
                    founding::HOW_TO_JOIN
                );
            }
            return refuse(ResponseError::InconsistentClusterId);
        }
        if **from == self.speaker.name() {
            // It looks whether anybody else is where it should be, or tries each address it knows.
            return refuse(ITSELF);
        }
        if from.starts_with(&me.0.to_be_bytes()) {
            return refuse(ResponseError::DuplicateBrokerRegistration);
        }
        let voter = self.voter.load_full().filter(|_| !self.is_hindered());
        let Some(voter) = voter else {
            return refuse(ResponseError::NotController);
        };
        if let Some(visit) = Visit::decode(&request.request_data) {
            return self.receive(&voter, from, visit);
        }
        let answered = voter.answer(&request.request_data);
        Box::pin(async move {
            match answered.await {
                Ok(answer) => EnvelopeResponse::default().with_response_data(Some(answer)),
                Err(error) => {
                    tracing::debug!(%error, "cannot handle a request from a quorum voter");
                    let code = ResponseError::InvalidRequest.code();
                    EnvelopeResponse::default().with_error_code(code)
                }
            }
        })
    }

    /// Looks again whether the metadata here is today's.
    pub(crate) fn look(&self) {
        if let Some(voter) = &*self.voter.load() {
            self.agreed_ms.fetch_max(voter.agreed_ms(), Ordering::Relaxed);
        }
    }

    /// Whether nobody can have taken this broker for dead without its knowledge.
    pub(crate) fn is_in_touch(&self) -> bool {
        if Bug::ZombieCoordinator.is_planted() {
            return true;
        }
        self.hears_voters() && !self.is_hindered() && self.lost.reason().is_none()
    }

    /// Whether most voters have lately agreed with the metadata here.
    pub(crate) fn hears_voters(&self) -> bool {
        monotonic_ms().saturating_sub(self.agreed_ms.load(Ordering::Relaxed)) < SILENCE_MS
    }

    /// Who agrees on the metadata.
    pub(crate) fn voters(&self) -> Vec<BrokerId> {
        self.voter.load().as_ref().map_or_else(Vec::new, |voter| voter.members().voters())
    }

    /// Says so if the settings name other voters than the metadata, which decides.
    pub(crate) fn compare_voters(&self) {
        let voters = self.voters();
        let listed = self.settings.voters.iter().map(|voter| BrokerId(voter.id));
        // This node may be about to get its vote.
        let is_other = |id: &BrokerId| *id != self.speaker.me;
        if listed.len() > 0 && listed.filter(is_other).ne(voters.iter().copied().filter(is_other)) {
            let voters = voters.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
            tracing::warn!(
                voters,
                "controller.quorum.voters differs from the voters in the cluster metadata, \
                 which remain in effect"
            );
        }
    }

    /// Whether this node leads the quorum.
    pub(crate) fn leads(&self) -> bool {
        let leader = self.voter.load().as_ref().and_then(|voter| voter.leader());
        leader == Some(self.speaker.me)
    }

    /// Ends a change of voters that a leader before this one began.
    pub(super) fn settle_members(&self) {
        if let Some(voter) = &*self.voter.load() {
            voter.members().settle();
        }
    }

    /// Gives a node another part in the quorum.
    pub(crate) async fn give_part(&self, node: BrokerId, part: Part) -> Result<(), NotChanged> {
        let voter = self.voter.load_full().ok_or(NotChanged::Later)?;
        voter.give_part(node, part).await
    }

    /// How the quorum stands, if its leader can be reached.
    pub(crate) async fn standing(&self) -> Option<Standing> {
        self.look();
        // A leader that most voters have left does not step down by itself.
        let voter = self.voter.load_full().filter(|_| self.is_in_touch())?;
        voter.ask_standing().await
    }

    /// The unfenced brokers that must be fenced, each with the reason. Silence counts from
    /// `since_ms` at the earliest, when this node became the active controller.
    pub(crate) fn unresponsive(
        &self,
        image: &MetadataImage,
        since_ms: u64,
    ) -> BTreeMap<BrokerId, &'static str> {
        let (now_ms, limit_ms) = (monotonic_ms(), self.session_ms());
        let reason = |id: BrokerId| {
            let contact = self.contacts.of(id);
            let last_ms = contact.heard_ms.max(since_ms);
            if contact.refused_ms > last_ms {
                return Some("connection refused");
            }
            (now_ms.saturating_sub(last_ms) >= limit_ms).then_some("session timed out")
        };
        let alive = image.brokers().map(|broker| broker.id).filter(|id| image.is_alive(*id));
        alive.filter(|id| *id != self.speaker.me).filter_map(|id| Some((id, reason(id)?))).collect()
    }

    /// A fetcher has lost its connection to a broker, or has one again. A node that does not lead
    /// the quorum may have no other by which to notice a death.
    pub(crate) fn set_connected(&self, broker: BrokerId, is_connected: bool) {
        if is_connected { self.contacts.found(broker) } else { self.contacts.lost(broker) }
    }

    /// Whether a broker has gone so lately that clients may still take it for a leader.
    pub(crate) fn has_just_gone(&self, broker: BrokerId) -> bool {
        let fenced_ms = self.contacts.of(broker).fenced_ms;
        fenced_ms.is_some_and(|ms| monotonic_ms().saturating_sub(ms) < JUST_GONE_MS)
    }

    /// Whether a broker seems to have died just now, of which `image` does not know yet.
    pub(crate) fn is_unsettled(&self, image: &MetadataImage) -> bool {
        self.contacts.lost_within(SETTLE_MS).into_iter().any(|id| image.is_alive(id))
    }
}

impl Peers for Cluster {
    fn ask(&self, node: BrokerId, request: Bytes) -> BoxFuture<io::Result<Bytes>> {
        let way = self.way_to(node).filter(|_| !self.is_hindered());
        Box::pin(async move {
            let way = way.ok_or(io::ErrorKind::NotConnected)?;
            let (answer, answered) = oneshot::channel();
            let sent = way.send(Asked { request, answer }).await;
            sent.map_err(|_| io::ErrorKind::NotConnected)?;
            answered.await.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
        })
    }

    fn reaches(&self, node: BrokerId) -> BoxFuture<bool> {
        let (address, transport) = (self.address_of(node), Arc::clone(&self.speaker.transport));
        // A connection cannot leave the core on which it is made.
        let tried = actix_rt::spawn(async move {
            let Some(Voter { host, port, .. }) = address else { return false };
            timeout(CONNECT, transport.connect(&host, port)).await.is_some_and(|made| made.is_ok())
        });
        Box::pin(async { tried.await.unwrap_or(false) })
    }
}

#[cfg(test)]
mod tests {
    use ottla_client::Tcp;
    use ottla_config::Settings;
    use ottla_runtime::Clock;

    use super::*;
    use crate::test_kit::node_with_clock;

    #[test]
    fn a_broker_that_cannot_go_on_promises_nothing() {
        actix::System::new().block_on(async {
            let pairs = [
                ("process.roles", "broker"),
                ("controller.quorum.bootstrap.servers", "127.0.0.1:1"),
            ];
            let node = node_with_clock(Clock::system(), 1, Settings::with(pairs).unwrap());
            let quorum = node.settings.quorum.as_ref().unwrap();
            let cluster = Cluster::new(ClusterParts {
                node_id: node.broker_id,
                cluster_id: Arc::clone(&node.cluster_id),
                settings: quorum.clone(),
                remembered: None,
                transport: Arc::new(Tcp),
                listener: None,
                cores: Arc::downgrade(&node.cores),
                lost: node.supervisor.fatal_error().clone(),
            });
            cluster.agreed_ms.store(u64::MAX, Ordering::Relaxed);
            assert!(cluster.is_in_touch());
            node.supervisor.fatal_error().report("its metadata disk has broken");
            assert!(!cluster.is_in_touch());
            node.cores.stop().await;
        });
    }
}
