//! How a node without metadata finds its cluster, or begins one.
//!
//! It asks the controllers that its settings name. If one of them belongs to a cluster, the node
//! joins that: so a single node grows, and a node that has lost its disk comes back to the others.
//! If none does, the voters that are listed begin one together, once all of them are there: as long
//! as one is missing, it may have the metadata that the others have lost. Where only addresses are
//! known, the first begins alone, and the others join it.
//!
//! Each cluster has an id of its own, also where one is built anew with the same settings: the data
//! of the former one must not get in. Until they begin, the voters have drafts of it, and each
//! takes that of a voter listed before it.

use std::net::{SocketAddr, TcpListener};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::join_all;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::EnvelopeRequest;
use ottla_client::{ClientError, Connection, Transport};
use ottla_config::QuorumSettings;
use ottla_log::storage::base64_uuid;
use ottla_runtime::{sleep, timeout};
use ottla_wire::base::fields::{FieldError, Reader, Writer};
use ottla_wire::base::host_and_port;
use tokio::sync::Notify;
use tokio::time::Instant;
use uuid::Uuid;

use super::cluster::Cluster;
use super::way::{ANSWER, CONNECT, Speaker, mistake};

/// How soon the others are asked again.
const ASK_AGAIN: Duration = Duration::from_millis(500);

/// How long a node that may begin a cluster looks for one as long as another controller does not
/// answer: what it joins gives it its id.
const HESITATION: Duration = Duration::from_millis(1_000);

/// How often a node says that it waits for controllers.
const WAITING: Duration = Duration::from_secs(10);

/// What helps a node that is in the wrong cluster.
pub(super) const HOW_TO_JOIN: &str = "a node can join a cluster only with empty log directories; \
     to keep its data, make it a controller and let new, empty nodes join it";

/// The ids that one list of voters may give its cluster. Their first characters follow from the
/// list, so that nodes with different lists never begin together; the others are drawn.
pub(crate) struct Drafts(String);

impl Drafts {
    /// So many of the 22 characters follow from the list.
    const COMMON: usize = 10;

    /// None unless several voters are listed.
    pub(crate) fn of(settings: &QuorumSettings) -> Option<Self> {
        let voters: Vec<_> = settings.voters.iter().map(ToString::to_string).collect();
        // This is FNV-1a.
        let mix = |hash: u128, byte: u8| {
            (hash ^ u128::from(byte)).wrapping_mul(0x0000_0000_0100_0000_0000_0000_0000_013b)
        };
        let hash = voters.join(",").bytes().fold(0x6c62_272e_07bb_0142_62b8_2175_6295_c58d, mix);
        let common = base64_uuid(Uuid::from_u128(hash)).chars().take(Self::COMMON).collect();
        (voters.len() > 1).then_some(Self(common))
    }

    /// One of them, with the end of a `random` id.
    pub(crate) fn make(&self, random: &str) -> String {
        self.0.chars().chain(random.chars().skip(Self::COMMON)).collect()
    }

    /// Whether an id is one of them.
    pub(crate) fn has(&self, id: &str) -> bool {
        id.starts_with(&self.0)
    }
}

/// What a node says about its cluster to one that belongs to none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Introduction {
    /// The cluster's id.
    pub(crate) cluster: String,
    /// Whether most voters have agreed on something in it.
    pub(crate) has_begun: bool,
}

impl Introduction {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.string(&self.cluster);
        out.bool(self.has_begun);
        out.no_tagged();
        out.into()
    }

    fn decode(bytes: &[u8]) -> Result<Self, FieldError> {
        let mut fields = Reader::new(bytes);
        Ok(Self { cluster: fields.string()?, has_begun: fields.bool()? })
    }
}

/// Asks one controller where it belongs; why it does not say, if it does not.
async fn ask(transport: &dyn Transport, host: &str, port: u16) -> Result<Introduction, String> {
    let connection = Connection::connect(transport, host, port, "ottla-controller", CONNECT);
    let connection = timeout(CONNECT, connection).await.unwrap_or(Err(ClientError::TimedOut));
    let connection = connection.map_err(|error| error.to_string())?;
    let answer = connection.call(0, &EnvelopeRequest::default(), ANSWER).await;
    let answer = answer.ok();
    if answer.as_ref().is_some_and(|it| it.error_code == ResponseError::NotController.code()) {
        return Err("still loading its metadata".to_owned());
    }
    let data = answer.and_then(|answer| answer.response_data);
    data.and_then(|data| Introduction::decode(&data).ok()).ok_or_else(|| {
        "no controller responds there: is this the port of its controller listener?".to_owned()
    })
}

type Met = Result<Introduction, String>;

/// What a node says while it waits for others, and when it has said it last.
struct Waiting {
    what: &'static str,
    said: Option<Instant>,
}

impl Waiting {
    /// Waits a little, and says now and then for whom.
    async fn pause<'a>(&mut self, others: impl Iterator<Item = ((&'a str, u16), &'a Met)>) {
        if self.said.is_none_or(|said| said.elapsed() >= WAITING) {
            let state = |met: &Met| match met {
                Ok(_) => "also waiting for other nodes".to_owned(),
                Err(why) => why.clone(),
            };
            let all = others.map(|((host, port), met)| {
                format!("{} ({})", host_and_port(host, port), state(met))
            });
            let controllers = all.collect::<Vec<_>>().join(", ");
            tracing::info!(controllers, "{}", self.what);
            self.said = Some(Instant::now());
        }
        sleep(ASK_AGAIN).await;
    }
}

/// Returns when all listed voters are there: whether none of them has a metadata log. `older` is
/// told of one whose id this node has to take: it had a cluster before them, as a single broker
/// that grows, or it is listed earlier and has another draft.
pub(super) async fn all_begin(
    settings: &QuorumSettings,
    speaker: &Speaker,
    older: &Notify,
) -> bool {
    let others = settings.voters.iter().filter(|voter| voter.id != speaker.me.0);
    let places: Vec<_> = others.map(|voter| (voter.host.as_str(), voter.port)).collect();
    let (earlier, drafts) = (listed_before(settings, speaker.me.0), Drafts::of(settings));
    let is_draft = |id: &str| drafts.as_ref().is_some_and(|drafts| drafts.has(id));
    let what = "waiting for all quorum voters to be reachable before bootstrapping a new cluster";
    let mut waiting = Waiting { what, said: None };
    loop {
        let asked = places.iter().map(|(host, port)| ask(&*speaker.transport, host, *port));
        let mut met: Vec<Met> = join_all(asked).await;
        let is_ours = |met: &Introduction| met.cluster == *speaker.cluster;
        if met.iter().flatten().any(|met| met.has_begun && is_ours(met)) {
            return false;
        }
        let first = met.iter().take(earlier).flatten().find(|met| is_draft(&met.cluster));
        if met.iter().flatten().any(|met| met.has_begun) || first.is_some_and(|it| !is_ours(it)) {
            older.notify_one();
        }
        if met.iter().all(|met| met.as_ref().is_ok_and(is_ours)) {
            return true;
        }
        let will_agree = |met: &Introduction| is_draft(&met.cluster) && is_draft(&speaker.cluster);
        let is_stranger = |met: &Introduction| !is_ours(met) && !will_agree(met);
        for other in met.iter_mut().filter(|met| met.as_ref().is_ok_and(is_stranger)) {
            *other = Err(mistake(ResponseError::InconsistentClusterId.code()).unwrap_or_default());
        }
        waiting.pause(places.iter().copied().zip(&met)).await;
    }
}

/// How many voters the settings name before node `me`.
fn listed_before(settings: &QuorumSettings, me: i32) -> usize {
    settings.voters.iter().take_while(|voter| voter.id != me).count()
}

/// As long as a node is the only voter: warns if a controller of its settings has another cluster.
pub(crate) async fn look_for_other_cluster(cluster: Weak<Cluster>) {
    while let Some(cluster) = cluster.upgrade().filter(|it| it.voters() == [it.speaker.me]) {
        let (others, _) = others(&cluster.settings, cluster.speaker.me.0).await;
        if others.is_empty() {
            return;
        }
        for (host, port) in others {
            let met = ask(cluster.transport(), host, port).await;
            if met.is_ok_and(|met| met.has_begun && met.cluster != *cluster.speaker.cluster) {
                let at = host_and_port(host, port);
                return tracing::warn!(
                    "the controller at {at} belongs to another cluster, which this node will \
                     not join; {HOW_TO_JOIN}"
                );
            }
        }
        drop(cluster);
        sleep(WAITING).await;
    }
}

/// Whether the node itself listens there: nobody else can bind one of its addresses.
async fn is_own(settings: &QuorumSettings, host: &str, port: u16) -> bool {
    if settings.listener.as_ref().is_none_or(|own| own.port != port) {
        return false;
    }
    let found = tokio::net::lookup_host((host, 0)).await.map(Iterator::collect::<Vec<SocketAddr>>);
    // a name that only others can look up is this node's own in many a container
    found.map_or(true, |all| all.iter().any(|address| TcpListener::bind(address).is_ok()))
}

/// The controllers that the settings of node `me` name beside itself, and whether it may begin a
/// cluster.
async fn others(settings: &QuorumSettings, me: i32) -> (Vec<(&str, u16)>, bool) {
    let others = settings.voters.iter().filter(|voter| voter.id != me);
    let mut others: Vec<_> = others.map(|voter| (voter.host.as_str(), voter.port)).collect();
    let mut begins = settings.votes() && !settings.voters.is_empty();
    for (index, (host, port)) in settings.bootstrap.iter().enumerate() {
        match settings.voters.is_empty() && is_own(settings, host, *port).await {
            true => begins |= index == 0,
            false => others.push((host, *port)),
        }
    }
    (others, begins)
}

/// The cluster that node `me`, which has no metadata, is to join, or to begin with other voters;
/// none if it is the first to think of one.
pub(crate) async fn find_cluster(
    settings: &QuorumSettings,
    me: i32,
    transport: &Arc<dyn Transport>,
) -> Option<Introduction> {
    let (others, begins) = others(settings, me).await;
    let what = "waiting for a controller in order to join its cluster";
    let mut waiting = Waiting { what, said: None };
    let (begun, drafts) = (Instant::now(), Drafts::of(settings));
    // Where all start at once, the first makes the draft, and the others need not start again.
    let hesitation = HESITATION * if listed_before(settings, me) > 0 { 3 } else { 2 } / 2;
    loop {
        let asked = others.iter().map(|(host, port)| ask(&**transport, host, *port));
        let met: Vec<Met> = join_all(asked).await;
        if let Some(found) = met.iter().flatten().find(|met| met.has_begun) {
            return Some(found.clone());
        }
        if !begins {
            waiting.pause(others.iter().copied().zip(&met)).await;
            continue;
        }
        let is_draft = |met: &&Introduction| drafts.as_ref().is_some_and(|it| it.has(&met.cluster));
        if let Some(draft) = met.iter().flatten().find(is_draft) {
            return Some(draft.clone());
        }
        if begun.elapsed() >= hesitation || met.iter().all(Result::is_ok) {
            return None;
        }
        sleep(HESITATION / 10).await;
    }
}
