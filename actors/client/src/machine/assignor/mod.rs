//! Partition assignors (`partition.assignment.strategy`).
//!
//! The leader of a classic group runs an assignor over the members' subscriptions. The assignors
//! decide as Kafka's do and use the same wire format (see [`protocol`]), so that Java consumers and
//! ours can share a group.

mod custom;
pub mod protocol;
mod range;
mod round_robin;
mod sticky;

use std::collections::{BTreeMap, BTreeSet};

pub(crate) use custom::AnyAssignor;
pub use custom::{MemberAssignment, MemberSubscription, PartitionAssignor};
use ottla_wire::base::{TopicName, TopicPartition};
pub use protocol::{ProtocolError, Subscription};

/// A group member, as seen by the group leader.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Member {
    /// The member id, assigned by the coordinator.
    pub id: String,
    /// The instance id of a static member (`group.instance.id`).
    pub instance_id: Option<String>,
    /// The subscribed topics.
    pub topics: BTreeSet<TopicName>,
    /// The partitions that the member owns.
    pub owned: Vec<TopicPartition>,
    /// The group generation in which the `owned` partitions were assigned; -1 if unknown.
    pub generation: i32,
}

/// The partition count of each topic. Topics that do not exist are omitted.
pub type PartitionCounts = BTreeMap<TopicName, i32>;

/// The assigned partitions by member id. Every member has an entry.
pub type Assignment = BTreeMap<String, Vec<TopicPartition>>;

/// Kafka's four partition assignment strategies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Assignor {
    /// Gives each member a contiguous range of each topic's partitions.
    Range,
    /// Deals out all partitions to the members in turn.
    RoundRobin,
    /// Balances while moving as few partitions as possible. Eager: members revoke all partitions
    /// during a rebalance.
    Sticky,
    /// Like `Sticky`, but members revoke only the partitions that move (KIP-429).
    CooperativeSticky,
}

impl Assignor {
    /// Every assignor.
    pub const ALL: [Self; 4] =
        [Self::Range, Self::RoundRobin, Self::Sticky, Self::CooperativeSticky];

    /// The protocol name used in JoinGroup.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
            Self::Sticky => "sticky",
            Self::CooperativeSticky => "cooperative-sticky",
        }
    }

    /// The assignor with this name.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|assignor| assignor.name() == name)
    }

    /// Whether members keep their partitions while the group rebalances.
    #[must_use]
    pub fn is_cooperative(self) -> bool {
        self == Self::CooperativeSticky
    }

    /// Computes the assignment.
    #[must_use]
    pub fn assign(self, partitions: &PartitionCounts, members: &[Member]) -> Assignment {
        let mut members: Vec<&Member> = members.iter().collect();
        members.sort_by(|a, b| by_name(a, b));
        match self {
            Self::Range => range::assign(partitions, &members),
            Self::RoundRobin => round_robin::assign(partitions, &members),
            Self::Sticky => sticky::assign(partitions, &members),
            Self::CooperativeSticky => {
                let wanted = sticky::assign(partitions, &members);
                sticky::without_transfers(wanted, &members)
            }
        }
    }
}

/// Orders static members first, by instance id, which is stable across restarts. The others follow
/// by member id.
fn by_name(a: &Member, b: &Member) -> std::cmp::Ordering {
    match (&a.instance_id, &b.instance_id) {
        (Some(a), Some(b)) => a.cmp(b),
        (Some(_), None) => std::cmp::Ordering::Less,
        (None, Some(_)) => std::cmp::Ordering::Greater,
        (None, None) => a.id.cmp(&b.id),
    }
}

fn empty_assignment(members: &[&Member]) -> Assignment {
    members.iter().map(|member| (member.id.clone(), Vec::new())).collect()
}

/// All partitions of all subscribed topics, sorted by topic and index.
fn subscribed_partitions(partitions: &PartitionCounts, members: &[&Member]) -> Vec<TopicPartition> {
    let topics: BTreeSet<&TopicName> = members.iter().flat_map(|m| &m.topics).collect();
    let counted = topics.into_iter().filter_map(|topic| Some((topic, *partitions.get(topic)?)));
    let all = counted.flat_map(|(topic, count)| {
        (0..count).map(|index| TopicPartition::new(TopicName::clone(topic), index))
    });
    all.collect()
}

#[cfg(test)]
mod tests;
