//! The input and the result of planning one subject.

use std::collections::BTreeMap;

use ottla_metadata::MetadataImage;
use ottla_wire::base::{BrokerId, Tick, TopicId};

use super::view::View;
use super::{Identity, Status};
use crate::command::{Change, Mark};
use crate::znode::{Op, Znode};

/// The most operations in a multi. With the longest topic name that is half of the limit of 1 MB.
const MAX_OPS: usize = 1_000;

/// A group of znodes that are compared with the metadata together. Those declared first are planned
/// first: a topic's znodes show a reassignment's result before the request is removed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Subject {
    /// Who owns the tree, and the znodes that always exist.
    Tree,
    /// The addresses of the controller listeners.
    Peers,
    /// This node's registration, and `/controller`.
    Node,
    /// The registrations of the other brokers. This and all below are the bridge's alone.
    Brokers,
    /// The lists in which new topics and deletions appear.
    Listings,
    /// The notifications of changed settings.
    Changes,
    /// The notifications of changed ACLs.
    AclChanges,
    Topic(String),
    /// The settings of the broker with this name under `/config/brokers`.
    BrokerConfig(String),
    Reassignment,
    Election,
}

impl Subject {
    /// The name of a subject that can have a command, for its mark.
    pub(super) fn name(&self) -> String {
        match self {
            Self::Topic(name) => format!("topics/{name}"),
            Self::BrokerConfig(name) => format!("brokers/{name}"),
            Self::Reassignment => "reassignment".to_owned(),
            Self::Election => "election".to_owned(),
            _ => String::new(),
        }
    }

    pub(super) fn named(name: &str) -> Option<Self> {
        match name.split_once('/') {
            Some(("topics", name)) => Some(Self::Topic(name.to_owned())),
            Some(("brokers", name)) => Some(Self::BrokerConfig(name.to_owned())),
            _ => [Self::Reassignment, Self::Election].into_iter().find(|it| it.name() == name),
        }
    }
}

/// The term of a broker as the holder of `/controller`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Term {
    pub(super) epoch: i32,
    /// The version of `/controller_epoch`, which every write of the term checks.
    pub(super) version: i32,
}

/// What a planner may look at.
pub(super) struct Inputs<'a> {
    pub(super) view: &'a View,
    pub(super) identity: &'a Identity,
    pub(super) status: &'a Status,
    pub(super) image: &'a MetadataImage,
    pub(super) now: Tick,
    /// The zxids of the writes that the last command has executed or refused.
    pub(super) executed: &'a [i64],
    /// The topic that the last command has created or altered.
    pub(super) executed_on: Option<TopicId>,
    /// The image has all metadata that was committed before the write with this zxid.
    pub(super) caught_up_zxid: i64,
    pub(super) controller_epoch: i32,
    /// Whether this machine has seen the tree belong to its cluster.
    pub(super) was_owner: bool,
}

impl Inputs<'_> {
    /// Whether a tool has written `znode` after `receipt`, and no command has dealt with that.
    pub(super) fn is_request(&self, znode: &Znode, receipt: Option<&Znode>) -> bool {
        receipt.is_none_or(|it| znode.mzxid > it.mzxid) && !self.executed.contains(&znode.mzxid)
    }
}

/// What a subject has shown about this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Finding {
    /// The tree is this cluster's and complete. It was created at this time.
    Owned(i64),
    /// The tree is another cluster's.
    Foreign,
    /// Nobody uses the tree; these operations claim it.
    Unclaimed(Vec<Op>),
    Peers(BTreeMap<BrokerId, String>),
    /// The node is registered. It has a term if it is the holder of `/controller`.
    Registered {
        holder: BrokerId,
        term: Option<Term>,
    },
}

/// What to do about a subject. An empty plan means that znodes and metadata agree.
#[derive(Debug, Default)]
pub(super) struct Plan {
    /// Multis to write, in this order.
    pub(super) writes: Vec<Vec<Op>>,
    /// A change to execute, with the zxids of the writes that asked for it.
    pub(super) command: Option<(Change, Vec<i64>)>,
    /// Whether the writes only update partition states, which no tool writes.
    pub(super) is_only_states: bool,
    /// Whether the subject waits for another, and must be planned again later.
    pub(super) is_waiting: bool,
    /// The zxid of a tool's write that can be judged only after the image has caught up with it.
    pub(super) catch_up_with: Option<i64>,
    /// Other subjects to plan.
    pub(super) wake: Vec<Subject>,
    pub(super) warning: Option<String>,
    pub(super) finding: Option<Finding>,
}

impl Plan {
    /// Writes `ops`, in several multis if they are many.
    pub(super) fn write(ops: Vec<Op>) -> Self {
        Self { writes: ops.chunks(MAX_OPS).map(<[Op]>::to_vec).collect(), ..Self::default() }
    }

    pub(super) fn execute(change: Change, zxids: Vec<i64>) -> Self {
        Self { command: Some((change, zxids)), ..Self::default() }
    }

    pub(super) fn found(finding: Finding) -> Self {
        Self { finding: Some(finding), ..Self::default() }
    }

    /// Adds `ops` to the last multi.
    pub(super) fn ending_with(mut self, ops: Vec<Op>) -> Self {
        match self.writes.last_mut() {
            Some(last) => last.extend(ops),
            None => self.writes.extend(Some(ops).filter(|ops| !ops.is_empty())),
        }
        self
    }

    pub(super) fn warning(self, warning: Option<String>) -> Self {
        Self { warning, ..self }
    }

    /// Whether the znodes show the outcome of the subject's last command, so that its [`Mark`] is
    /// no longer needed.
    pub(super) fn is_settled(&self) -> bool {
        self.command.is_none() && (self.writes.is_empty() || self.is_only_states)
    }
}

/// The zxids of `mark` if they belong to this tree.
pub(super) fn executed(mark: &Mark, tree: Option<i64>) -> &[i64] {
    if Some(mark.tree) == tree { &mark.zxids } else { &[] }
}
