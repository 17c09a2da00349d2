//! The result of planning a takeover, to which each part adds its sentences.

use std::collections::BTreeMap;

use ottla_metadata::KafkaCluster;
use ottla_wire::base::TopicId;

use crate::znode::Op;

/// A broker's part in a takeover.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum Role {
    /// None: the tree holds no cluster.
    #[default]
    Unused,
    /// It forms the cluster, with this metadata.
    Founder(KafkaCluster),
    /// It waits for the founder, for this reason.
    Waiting(String),
    /// It joins the cluster that has taken over.
    Member,
}

/// What starting a broker on Kafka's log directories does.
#[derive(Debug, Default)]
pub struct Takeover {
    /// The broker's part.
    pub role: Role,
    /// The id of the tree's cluster.
    pub cluster_id: String,
    /// The ids that Kafka's topics got, for the logs that store none.
    pub topic_ids: BTreeMap<String, TopicId>,
    /// What happens, in sentences.
    pub summary: Vec<String>,
    /// What does not carry over unchanged.
    pub warnings: Vec<String>,
    /// Why the broker must not start, each with its remedy.
    pub refusals: Vec<String>,
    /// The multis that claim the tree.
    pub(super) claim: Vec<Vec<Op>>,
}

/// The most names in a sentence.
const MAX_NAMED: usize = 5;

/// Lists the first few of `all`.
pub(super) fn listed<T: ToString>(all: impl IntoIterator<Item = T>) -> String {
    let mut all = all.into_iter();
    let first: Vec<_> = all.by_ref().take(MAX_NAMED).map(|it| it.to_string()).collect();
    match all.count() {
        0 => first.join(", "),
        more => format!("{} and {more} more", first.join(", ")),
    }
}
