//! What the check and the planner return, and how it is put to an operator.

use std::fmt;

use ottla_wire::base::TopicPartition;

use crate::Placement;

/// The changes that lead to a better placement.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The new replicas of the partitions whose brokers or preferred leader change.
    pub targets: Placement,
    /// The copies that this takes, most urgent first. None needs the space that another frees, so
    /// they can run in any order.
    pub moves: Vec<Move>,
    /// What the plan leaves undone, most urgent first.
    pub obstacles: Vec<Obstacle>,
}

/// The copy of one replica to another broker or log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The replica's partition.
    pub partition: TopicPartition,
    /// The broker that loses the replica; `None` if the partition gains one.
    pub from: Option<i32>,
    /// The broker that receives it.
    pub to: i32,
    /// The log directory that receives it, if that broker has several.
    pub dir: Option<String>,
    /// The size of the partition.
    pub bytes: u64,
    /// Why the replica moves.
    pub reason: Reason,
}

impl Move {
    /// Whether the replica only changes its log directory, which takes no reassignment.
    pub fn is_within_broker(&self) -> bool {
        self.from == Some(self.to)
    }
}

/// Why a replica moves, most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    /// Its broker is gone.
    DeadBroker,
    /// Its broker is to be emptied.
    Drain,
    /// The partition has too few replicas.
    MissingReplica,
    /// It shares a rack with another replica.
    SharedRack,
    /// Its disk is too full.
    FullDisk,
    /// Another broker or log directory has less load.
    Spread,
}

impl Reason {
    /// The name in metrics and JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::DeadBroker => "dead_broker",
            Self::Drain => "drain",
            Self::MissingReplica => "missing_replica",
            Self::SharedRack => "shared_rack",
            Self::FullDisk => "full_disk",
            Self::Spread => "spread",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::DeadBroker => "dead broker",
            Self::Drain => "draining a broker",
            Self::MissingReplica => "missing replica",
            Self::SharedRack => "shared rack",
            Self::FullDisk => "full disk",
            Self::Spread => "uneven load",
        })
    }
}

/// Why a plan falls short of its goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// Every broker that may receive a replica of the partition already has one.
    NoBroker {
        /// The partition.
        partition: TopicPartition,
        /// Why it needs a new replica.
        reason: Reason,
    },
    /// No suitable broker has room for a replica of the partition.
    NoRoom {
        /// The partition.
        partition: TopicPartition,
        /// Its size.
        bytes: u64,
        /// Why it needs a new replica.
        reason: Reason,
    },
    /// A disk stays too full, because no other can take its replicas.
    FullDisk {
        /// The broker.
        broker: i32,
        /// The log directory.
        path: String,
        /// How full the disk is after the plan.
        percent: u64,
    },
    /// A broker has no room for its share of the replicas.
    Uneven {
        /// The broker.
        broker: i32,
    },
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBroker { partition, reason } => {
                write!(f, "no broker is available for a new replica of {partition} ({reason})")
            }
            Self::NoRoom { partition, bytes, reason } => {
                let size = bytes.div_ceil(1_000_000);
                write!(f, "no suitable broker has room for the {size} MB of {partition} ({reason})")
            }
            Self::FullDisk { broker, path, percent } => write!(
                f,
                "the disk of {path} on broker {broker} stays {percent}% full: no other disk can \
                 take its replicas"
            ),
            Self::Uneven { broker } => {
                write!(f, "broker {broker} has no room for its share of the replicas")
            }
        }
    }
}

/// A way in which a placement misses its goals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Violation {
    /// The partition has too few replicas, not counting those that must leave their brokers.
    MissingReplica(TopicPartition),
    /// Replicas of the partition share a rack, although another rack could take one.
    SharedRack(TopicPartition),
    /// A disk with replicas is above [`HIGH_DISK_PERCENT`](crate::HIGH_DISK_PERCENT).
    FullDisk {
        /// The broker.
        broker: i32,
        /// The log directory.
        path: String,
        /// How full the disk is.
        percent: u64,
    },
}

impl Violation {
    /// All values of [`name`](Self::name).
    pub const NAMES: [&'static str; 3] = ["missing_replica", "shared_rack", "full_disk"];

    /// The name of the violation's kind in metrics and JSON.
    pub fn name(&self) -> &'static str {
        match self {
            Self::MissingReplica(_) => Reason::MissingReplica.name(),
            Self::SharedRack(_) => Reason::SharedRack.name(),
            Self::FullDisk { .. } => Reason::FullDisk.name(),
        }
    }
}
