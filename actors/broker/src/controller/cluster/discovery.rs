//! Asks the configured controllers for their cluster, and executes the decisions of
//! [`ottla_cluster::bootstrap`]. [`Discoverer`] runs before the log directories are opened, and
//! [`Bootstrap`] afterwards, in the controller actor.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{EnvelopeRequest, EnvelopeResponse};
use ottla_client::Transport;
use ottla_cluster::bootstrap::{
    Answer, Candidacy, Discovery, Formation, ListedVoter, Location, Peer, Role, confirm, discover,
};
use ottla_config::QuorumSettings;
use ottla_log::storage::{MetadataFault, base64_uuid};
use ottla_runtime::{monotonic_ms, sleep};
use ottla_wire::base::LogLimit;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::HOW_TO_JOIN;
use super::connection::PeerConnection;
use super::directory::{Directory, expand, parse_address, resolve};
use super::wire::{Address, DENIED, Introduction, OTHER_CLUSTER, rejection, wrong_node};

/// The pause between rounds at first, when the other nodes are probably starting too.
const FIRST_BACKOFF: Duration = Duration::from_millis(100);

/// The pause between rounds after [`STARTING_TOGETHER`].
const BACKOFF: Duration = Duration::from_millis(500);
const STARTING_TOGETHER: Duration = Duration::from_secs(3);

/// Limits how often a waiting node logs for whom it waits.
pub(crate) type WaitLog = LogLimit<10_000>;

/// Why a starting node does not serve yet, for the readiness check and for tools.
#[derive(Clone, Debug)]
pub(crate) struct StartupProgress(Arc<Mutex<String>>);

impl Default for StartupProgress {
    fn default() -> Self {
        Self(Arc::new(Mutex::new("the broker is starting".to_owned())))
    }
}

impl StartupProgress {
    /// The text while the node waits for nobody.
    pub(crate) const LOADING: &str = "loading logs";

    pub(crate) fn set(&self, text: &str) {
        text.clone_into(&mut self.0.lock());
    }

    pub(crate) fn get(&self) -> String {
        self.0.lock().clone()
    }
}

/// The cluster ids that one list of voters may draw. Their prefix is a hash of the list, so that
/// nodes with different lists never form a cluster together.
pub(crate) struct ProvisionalIds(String);

impl ProvisionalIds {
    /// The length of the prefix, of 22 characters.
    const PREFIX: usize = 10;

    /// Returns `None` unless several voters are listed.
    pub(crate) fn of(settings: &QuorumSettings) -> Option<Self> {
        let voters: Vec<_> = settings.voters.iter().map(ToString::to_string).collect();
        // This is FNV-1a.
        let mix = |hash: u128, byte: u8| {
            (hash ^ u128::from(byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
        };
        let hash = voters.join(",").bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, mix);
        let prefix = base64_uuid(Uuid::from_u128(hash)).chars().take(Self::PREFIX).collect();
        (voters.len() > 1).then_some(Self(prefix))
    }

    /// The id that ends like `random`.
    pub(crate) fn make(&self, random: &str) -> String {
        self.0.chars().chain(random.chars().skip(Self::PREFIX)).collect()
    }

    /// Whether `id` is one of them.
    pub(crate) fn has(&self, id: &str) -> bool {
        id.starts_with(&self.0)
    }

    fn voter(&self, settings: &QuorumSettings, node_id: i32) -> ListedVoter<'_> {
        let earlier = settings.voters.iter().take_while(|voter| voter.id != node_id).count();
        ListedVoter { earlier, id_prefix: &self.0 }
    }
}

/// The cluster whose id a node without metadata takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct FoundCluster {
    pub(crate) id: String,
    /// False if another listed voter is only about to form it.
    pub(crate) is_formed: bool,
}

/// What a node tells the others while it looks for a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Announcement(Arc<Mutex<Candidacy>>);

impl Announcement {
    pub(crate) fn respond(&self, request: &EnvelopeRequest) -> EnvelopeResponse {
        if request.request_principal.as_ref().is_some_and(|cluster| !cluster.is_empty()) {
            return rejection(ResponseError::NotController);
        }
        let candidacy = Some(*self.0.lock());
        Introduction { cluster_id: String::new(), is_formed: false, candidacy }.response()
    }
}

/// A controller to ask.
struct Target {
    id: Option<i32>,
    address: Address,
}

/// Finds the cluster of a node without metadata.
pub(crate) struct Discoverer<'a> {
    pub(crate) settings: &'a QuorumSettings,
    pub(crate) node_id: i32,
    pub(crate) transport: &'a dyn Transport,
}

impl Discoverer<'_> {
    /// Returns the cluster id to take, or `None` once this node may draw one.
    pub(crate) async fn find_cluster(
        &self,
        announcement: &Announcement,
        progress: &StartupProgress,
    ) -> Option<FoundCluster> {
        let ids = ProvisionalIds::of(self.settings);
        let (started, log) = (Instant::now(), WaitLog::default());
        loop {
            let (first, targets) = self.targets().await;
            let role = match &ids {
                _ if !self.settings.votes() => Role::Broker,
                Some(ids) => Role::Listed(ids.voter(self.settings, self.node_id)),
                None => Role::Unlisted(first),
            };
            if !targets.is_empty() {
                *announcement.0.lock() = role.candidacy();
            }
            let peers = ask_all(self.transport, &targets, true).await;
            let elapsed = started.elapsed();
            match discover(elapsed.as_millis().try_into().unwrap_or(u64::MAX), role, &peers) {
                Discovery::Join(id) => return Some(FoundCluster { id, is_formed: true }),
                Discovery::Adopt(id) => return Some(FoundCluster { id, is_formed: false }),
                Discovery::Form => return None,
                Discovery::Wait(reason) => {
                    progress.set(&reason);
                    if !matches!(role, Role::Listed(_)) && log.allows(monotonic_ms()) {
                        tracing::info!(
                            controllers = describe(&peers, |_| false),
                            "waiting for a controller in order to join its cluster; a new cluster \
                             forms once all configured controllers are running"
                        );
                    }
                }
                Discovery::Refuse(reason) => {
                    progress.set(&reason);
                    if log.allows(monotonic_ms()) {
                        tracing::warn!(controllers = describe(&peers, |_| false), "{reason}");
                    }
                }
            }
            sleep(if elapsed < STARTING_TOGETHER { FIRST_BACKOFF } else { BACKOFF }).await;
        }
    }

    /// Waits until another controller has the metadata of the cluster `id`, for a node whose own
    /// log has a `fault`. Returns `None` if the settings name no other controller.
    pub(crate) async fn find_copy(
        &self,
        id: &str,
        fault: &MetadataFault,
        progress: &StartupProgress,
    ) -> Option<FoundCluster> {
        let log = WaitLog::default();
        loop {
            let (first, targets) = self.targets().await;
            if targets.is_empty() && first != Location::Shared {
                return None;
            }
            progress.set("the metadata log is corrupt: waiting for a controller that has a copy");
            let peers = ask_all(self.transport, &targets, false).await;
            if peers.iter().any(|peer| matches!(&peer.answer, Answer::Formed(it) if it == id)) {
                return Some(FoundCluster { id: id.to_owned(), is_formed: true });
            }
            if log.allows(monotonic_ms()) {
                tracing::warn!(
                    controllers = describe(&peers, |found| found != id),
                    "{fault}; waiting for a controller that has a copy. If none has one, restore \
                     __cluster_metadata-0 from a backup, or start once with --override \
                     ottla.unknown.logs=import"
                );
            }
            sleep(BACKOFF).await;
        }
    }

    /// What the first configured address stands for, and all configured controllers but this node.
    async fn targets(&self) -> (Location, Vec<Target>) {
        let mut targets = other_voters(self.settings, self.node_id);
        let servers = self.settings.bootstrap.iter().cloned();
        let located = servers.map(|(host, port)| self.locate(Address { host, port }));
        let located = join_all(located).await;
        let first = located.first().filter(|_| self.settings.voters.is_empty());
        let first = first.map_or(Location::Local, |(location, _)| *location);
        for address in located.into_iter().flat_map(|(_, others)| others) {
            let is_listed = self.settings.voters.iter().any(|it| Address::from(it) == address);
            if !is_listed && targets.iter().all(|target| target.address != address) {
                targets.push(Target { id: None, address });
            }
        }
        (first, targets)
    }

    /// What a bootstrap address stands for, and the other nodes behind it.
    pub(super) async fn locate(&self, address: Address) -> (Location, Vec<Address>) {
        let ips = resolve(self.transport, &address.host).await;
        if ips.is_empty() {
            return (Location::Unresolved, vec![address]);
        }
        let own = self.listening_at(&ips, address.port).await;
        let Some(is_v4) = own.first().map(IpAddr::is_ipv4) else {
            return (Location::Remote, expand(&address, &ips));
        };
        let others = ips.iter().filter(|ip| ip.is_ipv4() == is_v4 && !own.contains(ip));
        let others = others.map(|ip| Address { host: ip.to_string(), port: address.port });
        let others: Vec<_> = others.collect();
        let is_shared = !others.is_empty() || self.is_service_name(&address.host);
        (if is_shared { Location::Shared } else { Location::Local }, others)
    }

    /// Those of `ips` at which this node's controller listener accepts connections on `port`.
    async fn listening_at(&self, ips: &[IpAddr], port: u16) -> Vec<IpAddr> {
        let Some(listener) = self.settings.listener.as_ref().filter(|own| own.port == port) else {
            return Vec::new();
        };
        let bound = match listener.host.as_str() {
            "" | "0.0.0.0" | "::" => None,
            host => Some(resolve(self.transport, host).await),
        };
        let is_own = |ip: &IpAddr| {
            bound.as_ref().is_none_or(|bound| bound.contains(ip)) && self.transport.is_local(*ip)
        };
        ips.iter().copied().filter(is_own).collect()
    }

    /// Whether `host` is the only configured name while this node advertises another one. Such a
    /// name resolves to this node alone whenever the other controllers are down.
    fn is_service_name(&self, host: &str) -> bool {
        let advertised = self.settings.advertised.as_ref().map_or("", |(host, _)| host);
        self.settings.bootstrap.len() == 1
            && host.parse::<IpAddr>().is_err()
            && host != "localhost"
            && !["", "localhost", "127.0.0.1"].contains(&advertised)
            && !advertised.eq_ignore_ascii_case(host)
    }
}

/// Forms a cluster with the other listed voters.
pub(crate) struct Bootstrap {
    cluster_id: Arc<str>,
    directory: Arc<Directory>,
    transport: Arc<dyn Transport>,
    pub(crate) progress: StartupProgress,
    superseded: Notify,
}

impl Bootstrap {
    pub(super) fn new(
        cluster_id: Arc<str>,
        directory: Arc<Directory>,
        transport: Arc<dyn Transport>,
        progress: StartupProgress,
    ) -> Self {
        Self { cluster_id, directory, transport, progress, superseded: Notify::new() }
    }

    /// Waits for the other listed voters. Returns true if this node must initialize the metadata
    /// log, and false if another one has it.
    pub(crate) async fn should_form(&self) -> bool {
        let (settings, node_id) = (&self.directory.settings, self.directory.node_id.0);
        let Some(ids) = ProvisionalIds::of(settings) else { return true };
        let (targets, log) = (other_voters(settings, node_id), WaitLog::default());
        let is_foreign =
            |id: &str| *id != *self.cluster_id && !(ids.has(id) && ids.has(&self.cluster_id));
        loop {
            let peers = ask_all(&*self.transport, &targets, false).await;
            match confirm(&self.cluster_id, ids.voter(settings, node_id), &peers) {
                Formation::Form => return true,
                Formation::Follow => return false,
                Formation::Wait { reason, is_superseded } => {
                    self.progress.set(&reason);
                    if is_superseded {
                        self.superseded.notify_one();
                    }
                }
            }
            if log.allows(monotonic_ms()) {
                tracing::info!(
                    controllers = describe(&peers, is_foreign),
                    "waiting for all quorum voters to be reachable before bootstrapping a new \
                     cluster"
                );
            }
            sleep(BACKOFF).await;
        }
    }

    /// Whether an earlier cluster may have had this id. Only several voters draw theirs together;
    /// any other may come from the settings, from `ottla storage format` or from a log directory.
    pub(crate) fn may_reuse_id(&self) -> bool {
        ProvisionalIds::of(&self.directory.settings).is_none_or(|ids| !ids.has(&self.cluster_id))
    }

    /// Resolves when another voter's cluster id takes precedence over a provisional one.
    pub(crate) async fn superseded(&self) {
        self.superseded.notified().await;
    }

    /// Warns, and returns true, if a configured controller belongs to another cluster.
    pub(crate) async fn warn_of_other_cluster(&self) -> bool {
        let (settings, node_id) = (&self.directory.settings, self.directory.node_id.0);
        let discoverer = Discoverer { settings, node_id, transport: &*self.transport };
        let (_, targets) = discoverer.targets().await;
        let peers = ask_all(&*self.transport, &targets, false).await;
        let is_foreign =
            |peer: &&Peer| matches!(&peer.answer, Answer::Formed(id) if **id != *self.cluster_id);
        let Some(peer) = peers.iter().find(is_foreign) else { return false };
        tracing::warn!(
            "the controller at {} belongs to another cluster, which this node will not join; \
             {HOW_TO_JOIN}",
            peer.address
        );
        true
    }
}

/// Whether a controller at one of these `host:port` has the metadata of the cluster `id`.
pub(crate) async fn has_member(
    transport: &dyn Transport,
    addresses: impl Iterator<Item = &String>,
    id: &str,
) -> bool {
    let target = |text: &String| Some(Target { id: None, address: parse_address(text)? });
    let targets: Vec<_> = addresses.filter_map(target).collect();
    let peers = ask_all(transport, &targets, true).await;
    peers.iter().any(|peer| matches!(&peer.answer, Answer::Formed(found) if found == id))
}

fn other_voters(settings: &QuorumSettings, node_id: i32) -> Vec<Target> {
    let others = settings.voters.iter().filter(|voter| voter.id != node_id);
    others.map(|voter| Target { id: Some(voter.id), address: voter.into() }).collect()
}

/// Asks all targets at once. With `until_formed`, the first that has a cluster ends the round.
async fn ask_all(transport: &dyn Transport, targets: &[Target], until_formed: bool) -> Vec<Peer> {
    let unanswered = |target: &Target| Peer {
        id: target.id,
        address: target.address.to_string(),
        answer: Answer::Silent(String::new()),
    };
    let mut peers: Vec<_> = targets.iter().map(unanswered).collect();
    let mut pending: FuturesUnordered<_> = targets
        .iter()
        .enumerate()
        .map(|(index, target)| async move { (index, ask(transport, target).await) })
        .collect();
    while let Some((index, answer)) = pending.next().await {
        peers[index].answer = answer.unwrap_or_else(Answer::Silent);
        if until_formed && matches!(peers[index].answer, Answer::Formed(_)) {
            break;
        }
    }
    peers
}

/// Asks one controller for its cluster. The error says why it has not answered.
async fn ask(transport: &dyn Transport, target: &Target) -> Result<Answer, String> {
    let connection = PeerConnection::open(transport, &target.address).await;
    let connection = connection.map_err(|error| error.to_string())?;
    let response = connection.call(&EnvelopeRequest::default()).await.ok();
    match response.as_ref().and_then(|it| ResponseError::try_from_code(it.error_code)) {
        Some(ResponseError::NotController) => return Err("still loading its metadata".to_owned()),
        Some(ResponseError::ClusterAuthorizationFailed) => return Err(DENIED.to_owned()),
        _ => {}
    }
    let answer = response.and_then(|it| Introduction::decode(&it.response_data?).ok());
    let answer = answer
        .ok_or("no controller responds there: is this the port of its controller listener?")?;
    // Under a stale name, one empty node could otherwise count as two voters.
    match (&answer, connection.peer.as_ref().zip(target.id)) {
        (Answer::Forming(_), Some((peer, id))) if peer.node_id.0 != id => {
            Err(wrong_node(&format!("node {}", peer.node_id)))
        }
        _ => Ok(answer),
    }
}

/// Lists the peers with their answers, for the log.
fn describe(peers: &[Peer], is_foreign: impl Fn(&str) -> bool) -> String {
    let describe = |peer: &Peer| {
        let state = match &peer.answer {
            Answer::Silent(reason) => reason.as_str(),
            Answer::Forming(id) | Answer::Formed(id) if is_foreign(id) => OTHER_CLUSTER,
            _ => "also waiting for other nodes",
        };
        format!("{} ({state})", peer.address)
    };
    peers.iter().map(describe).collect::<Vec<_>>().join(", ")
}
