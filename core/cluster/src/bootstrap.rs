//! Cluster bootstrap: what a node without metadata does, given what the configured controllers say.
//!
//! 1. If one of them belongs to a cluster, the node joins it.
//! 2. Otherwise a cluster is formed only when **all** of them have answered: a silent one may hold
//!    the metadata that the others have lost.
//! 3. The voters of a static list form it together. Each cluster has an id of its own, so they
//!    start with provisional ids ([`discover`]) and settle on that of the voter listed first
//!    ([`confirm`]).
//! 4. With bootstrap servers, the node at the first address forms it, and the others join. That
//!    node announces its [`Candidacy`] before it asks, so of two that list each other at least one
//!    sees the other and waits.

/// How long the first listed voter looks for an existing cluster id before it draws one.
const FIRST_VOTER_DELAY_MS: u64 = 1_000;

/// The same for the other voters. If all start together, they find the first voter's id in time.
const LATER_VOTER_DELAY_MS: u64 = 1_500;

/// What an entry of `controller.quorum.bootstrap.servers` stands for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// This node, and no other.
    Local,
    /// Other nodes only.
    Remote,
    /// This node and possibly others. The name's records need not include a node that is down.
    Shared,
    /// The name does not resolve.
    Unresolved,
}

/// Whether a node without metadata intends to form a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Candidacy {
    /// The node cannot tell yet.
    #[default]
    Undecided,
    /// The node forms a cluster if all the others only join.
    Forms,
    /// The node only joins.
    Joins,
}

/// What a controller says about its cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// There was no usable response, for this reason.
    Silent(String),
    /// It has no metadata.
    Empty(Candidacy),
    /// It is about to form the cluster with this id.
    Forming(String),
    /// It has the metadata of the cluster with this id.
    Formed(String),
}

/// A configured controller other than this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Peer {
    /// Its node id, if the settings give it.
    pub id: Option<i32>,
    /// Its address, as `host:port`.
    pub address: String,
    /// What it said last.
    pub answer: Answer,
}

/// This node's place in a static list of several voters.
#[derive(Clone, Copy, Debug)]
pub struct ListedVoter<'a> {
    /// How many voters are listed before it. They come first among the peers.
    pub earlier: usize,
    /// The prefix of all provisional cluster ids of this list.
    pub id_prefix: &'a str,
}

/// The part that the settings give this node in forming a cluster.
#[derive(Clone, Copy, Debug)]
pub enum Role<'a> {
    /// None: it is only a broker.
    Broker,
    /// It is one of several listed voters.
    Listed(ListedVoter<'a>),
    /// It is a controller, and this is what the first configured address stands for.
    Unlisted(Location),
}

impl Role<'_> {
    /// What a node with this role tells others while it has no metadata.
    #[must_use]
    pub fn candidacy(self) -> Candidacy {
        match self {
            Self::Unlisted(Location::Local) | Self::Listed(_) => Candidacy::Forms,
            Self::Unlisted(Location::Unresolved) => Candidacy::Undecided,
            Self::Unlisted(Location::Remote | Location::Shared) | Self::Broker => Candidacy::Joins,
        }
    }
}

/// The next step of a node without metadata.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Discovery {
    /// Join the existing cluster with this id.
    Join(String),
    /// Take this provisional id from another listed voter.
    Adopt(String),
    /// Draw a cluster id. A listed voter must still [`confirm`] it.
    Form,
    /// Ask again; the text says for whom the node waits.
    Wait(String),
    /// These settings never form a cluster; the text says what to set. The node asks again, because
    /// it can still join one.
    Refuse(String),
}

/// Decides on one round of answers, `elapsed_ms` after the first.
#[must_use]
pub fn discover(elapsed_ms: u64, role: Role<'_>, peers: &[Peer]) -> Discovery {
    if let Some(id) = peers.iter().find_map(Peer::formed) {
        return Discovery::Join(id.to_owned());
    }
    let is_silent = |peer: &&Peer| matches!(peer.answer, Answer::Silent(_));
    let has_silent = peers.iter().any(|peer| is_silent(&peer));
    let joins = |peer: &Peer| peer.answer == Answer::Empty(Candidacy::Joins);
    let rival = peers.iter().find(|peer| peer.answer == Answer::Empty(Candidacy::Forms));
    let decision = match (role, rival) {
        (Role::Listed(voter), _) => {
            let delay_ms =
                if voter.earlier == 0 { FIRST_VOTER_DELAY_MS } else { LATER_VOTER_DELAY_MS };
            match peers.iter().find_map(|peer| peer.provisional(voter)) {
                Some(id) => Discovery::Adopt(id.to_owned()),
                None if elapsed_ms >= delay_ms || !has_silent => Discovery::Form,
                None => Discovery::Wait(waiting_for_peers(peers.iter().filter(is_silent))),
            }
        }
        (Role::Unlisted(Location::Local), _) if peers.iter().all(joins) => Discovery::Form,
        (Role::Unlisted(Location::Local), Some(rival)) => Discovery::Refuse(format!(
            "cannot form a cluster: both this node and the controller at {} list themselves \
             first; set the same controller.quorum.bootstrap.servers on all nodes",
            rival.address
        )),
        (Role::Unlisted(Location::Shared), _) => Discovery::Refuse(
            "found no cluster to join, and cannot form one: the first name in \
             controller.quorum.bootstrap.servers is not this node's alone, so it does not tell \
             which controllers exist; list every controller there by its own advertised name, or \
             set controller.quorum.voters"
                .to_owned(),
        ),
        _ if has_silent => Discovery::Wait(waiting_for_peers(peers.iter().filter(is_silent))),
        _ => Discovery::Wait("waiting for the first controller to form the cluster".to_owned()),
    };
    let forms_alone = decision == Discovery::Form && !matches!(role, Role::Listed(_));
    assert!(!(forms_alone && has_silent), "a silent controller may hold the metadata");
    decision
}

/// The next step of a listed voter that has a cluster id but an empty metadata log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Formation {
    /// All voters have this id and no metadata: initialize the log.
    Form,
    /// The cluster exists: replicate its log.
    Follow,
    /// Ask again.
    Wait {
        /// For whom the node waits.
        reason: String,
        /// Whether another voter's cluster id takes precedence over a provisional one.
        is_superseded: bool,
    },
}

/// Decides on one round of answers from all other listed voters.
#[must_use]
pub fn confirm(cluster_id: &str, voter: ListedVoter<'_>, peers: &[Peer]) -> Formation {
    assert!(voter.earlier <= peers.len(), "every listed voter is asked");
    if peers.iter().any(|peer| peer.formed() == Some(cluster_id)) {
        return Formation::Follow;
    }
    let agrees = |peer: &Peer| matches!(&peer.answer, Answer::Forming(id) if id == cluster_id);
    if peers.iter().all(agrees) {
        return Formation::Form;
    }
    let first = peers.iter().take(voter.earlier).find_map(|peer| peer.provisional(voter));
    Formation::Wait {
        reason: waiting_for_peers(peers.iter().filter(|peer| !agrees(peer))),
        is_superseded: peers.iter().any(|peer| peer.formed().is_some())
            || first.is_some_and(|id| id != cluster_id),
    }
}

impl Peer {
    fn formed(&self) -> Option<&str> {
        if let Answer::Formed(id) = &self.answer { Some(id) } else { None }
    }

    /// Its cluster id, if that is a provisional one of the same list of voters.
    fn provisional(&self, voter: ListedVoter<'_>) -> Option<&str> {
        match &self.answer {
            Answer::Forming(id) if id.starts_with(voter.id_prefix) => Some(id),
            _ => None,
        }
    }
}

fn waiting_for_peers<'a>(peers: impl Iterator<Item = &'a Peer>) -> String {
    let name = |peer: &Peer| peer.id.map_or_else(|| peer.address.clone(), |id| id.to_string());
    waiting_for(&peers.map(name).collect::<Vec<_>>())
}

/// Says for which controllers a node waits, by id or address: "waiting for controllers 2 and 3".
#[must_use]
pub fn waiting_for(controllers: &[String]) -> String {
    match controllers {
        [] => "waiting for the controllers to elect a leader".to_owned(),
        [one] => format!("waiting for controller {one}"),
        [rest @ .., last] => format!("waiting for controllers {} and {last}", rest.join(", ")),
    }
}

#[cfg(test)]
#[path = "bootstrap_tests.rs"]
mod tests;
