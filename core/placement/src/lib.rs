//! The check and the planner of replica placement: pure functions of an assignment, the brokers and
//! their log directories. The commands, the console and the balancer share them.
//!
//! In order of priority, a plan fits on the disks, gives each partition its replicas, keeps those
//! in different racks, relieves full disks, spreads the replicas and leaders of each topic evenly,
//! and evens out the weight on the brokers. Topics come before weight because a topic that is idle
//! while it is measured may be the busy one later.

mod disks;
mod layout;
mod outcome;
mod repair;
mod space;
mod spread;
mod weights;

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::TopicPartition;

use layout::Layout;
pub use outcome::{Move, Obstacle, Plan, Reason, Violation};
pub use space::{HIGH_DISK_PERCENT, LOW_DISK_PERCENT, LogDir, headroom, is_nearly_full};
use spread::Role;
pub use weights::weights;

/// A replica assignment: the brokers of each partition, preferred leader first.
pub type Placement = BTreeMap<TopicPartition, Vec<i32>>;

/// Brokers by id, with their racks.
pub type Racks = BTreeMap<i32, Option<String>>;

/// A number of bytes, or bytes per second, for each partition.
pub type Amounts = BTreeMap<TopicPartition, u64>;

/// How much a plan may change. Each goal includes those before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Goal {
    /// Replace the replicas that must leave their brokers, and add missing ones.
    Replace,
    /// Separate replicas that share a rack, and relieve full disks.
    Heal,
    /// Spread replicas over brokers and log directories, and preferred leaders over brokers.
    Balance,
}

/// The constraints of a plan.
#[derive(Clone, Debug, Default)]
pub struct Planner {
    /// The brokers that may receive replicas.
    pub brokers: Racks,
    /// Brokers that keep their replicas but receive none. Replicas leave any broker that is neither
    /// here nor in `brokers`.
    pub unavailable: Racks,
    /// The brokers that replicas leave with [`Reason::DeadBroker`] instead of [`Reason::Drain`].
    pub dead: BTreeSet<i32>,
    /// The online log directories of each broker. A broker that is not listed has unlimited space.
    /// A partition is as large as its largest replica here.
    pub dirs: BTreeMap<i32, Vec<LogDir>>,
    /// The load that a replica of each partition puts on its broker; 1 if not listed.
    pub weights: BTreeMap<TopicPartition, u32>,
    /// The minimum replica count per partition. Partitions not listed keep their current count.
    pub replicas: BTreeMap<TopicPartition, usize>,
    /// Partitions that count towards the load but must not change.
    pub pinned: BTreeSet<TopicPartition>,
    /// Partitions that are being reassigned to the given placement. Space is reserved for what
    /// their replicas have yet to copy.
    pub moving: BTreeSet<TopicPartition>,
    /// How full a plan may make a disk. With `None`, only the producers' [`headroom`] limits it.
    pub max_disk_percent: Option<u64>,
}

impl Planner {
    /// Lists what is wrong with a placement, whether or not a plan could repair it.
    pub fn check(&self, placement: &Placement) -> Vec<Violation> {
        Layout::new(self, placement).violations()
    }

    /// Plans the moves towards `goal`, as far as there are brokers and space for them.
    pub fn plan(&self, before: &Placement, goal: Goal) -> Plan {
        let mut layout = Layout::new(self, before);
        let mut obstacles = layout.replace_replicas();
        if goal >= Goal::Heal {
            obstacles.extend(layout.repair_racks());
            obstacles.extend(layout.relieve_disks());
        }
        if goal == Goal::Balance {
            obstacles.extend(spread::balance(&mut layout, Role::Replica));
            layout.spread_over_dirs();
            obstacles.extend(spread::balance(&mut layout, Role::Leader));
        }
        layout.into_plan(obstacles)
    }
}

#[cfg(test)]
mod scale_tests;
#[cfg(test)]
mod space_tests;
#[cfg(test)]
mod tests;
