//! The inputs and outputs of the balancer.

use std::collections::BTreeMap;

use ottla_metadata::reports::BalancerReport;
use ottla_metadata::{BalancerChange, MoveReason};
use ottla_wire::base::{BrokerId, TopicPartition};
use serde::{Deserialize, Serialize};

/// The online log directories of each broker that was asked, or why it has not responded.
pub type Reports = BTreeMap<BrokerId, Result<Vec<DirReport>, String>>;

/// A log directory, as its broker describes it.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct DirReport {
    /// Its absolute path.
    pub path: String,
    /// Whether it receives no new replicas.
    pub is_cordoned: bool,
    /// The size of its file system; 0 if that is unknown.
    pub total_bytes: u64,
    /// The free space of its file system.
    pub free_bytes: u64,
    /// The broker's `ottla.disk.min.free.bytes`.
    pub min_free_bytes: u64,
    /// The size of removed replicas whose files are about to be deleted.
    pub deleted_bytes: u64,
    /// Its replicas.
    pub logs: Vec<LogReport>,
    /// The replicas that are arriving from another directory of the broker.
    pub futures: Vec<FutureReport>,
}

/// The size of one log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LogReport {
    topic: String,
    index: i32,
    pub(crate) bytes: u64,
}

impl LogReport {
    /// Describes a log of `partition`.
    #[must_use]
    pub fn new(partition: &TopicPartition, bytes: u64) -> Self {
        Self { topic: partition.topic.to_string(), index: partition.partition, bytes }
    }

    pub(crate) fn partition(&self) -> TopicPartition {
        TopicPartition::new(self.topic.as_str(), self.index)
    }
}

/// A future replica.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FutureReport {
    /// Its size so far.
    pub log: LogReport,
    /// Why the balancer has started the move; `None` if it is an operator's.
    pub reason: Option<MoveReason>,
}

/// Chooses the log directory of a replica, like AlterReplicaLogDirs. Its present directory cancels
/// a move, and the choice is remembered for a replica that the broker does not have yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirMove {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub partition: i32,
    /// The directory.
    pub path: String,
    /// Why the replica moves.
    pub reason: MoveReason,
}

impl DirMove {
    pub(crate) fn new(at: &TopicPartition, path: &str, reason: MoveReason) -> Self {
        Self { topic: at.topic.to_string(), partition: at.partition, path: path.to_owned(), reason }
    }
}

/// What the balancer's actor does next.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// Waits until the metadata changes.
    Wait {
        /// The longest wait, in milliseconds.
        ms: u64,
    },
    /// Runs a round.
    Round {
        /// The brokers whose reports it needs.
        brokers: Vec<BrokerId>,
    },
}

/// A decision of a round.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Changes the metadata, after all directories have been chosen.
    Change(BalancerChange),
    /// Chooses a log directory on a broker.
    MoveToDir(BrokerId, DirMove),
    /// Logs a line.
    Log(String),
    /// Logs a warning.
    Alert(String),
}

/// The result of a round.
#[derive(Debug)]
pub struct Round {
    /// What to do.
    pub actions: Vec<Action>,
    /// What to tell an operator who asks.
    pub report: BalancerReport,
    /// The number of placement violations, by kind.
    pub violations: BTreeMap<&'static str, usize>,
}
