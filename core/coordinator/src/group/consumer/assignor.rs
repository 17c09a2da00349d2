//! The assignors that a member can name in `group.remote.assignor`.

use std::collections::BTreeSet;

use crate::group::Topic;
use crate::group::modern::Partition;

/// A way to divide partitions among the members of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Assignor {
    /// Evens out the members' partition counts, and moves few partitions to do so.
    Uniform,
    /// Gives each member one range of each topic, the same for topics of the same size.
    Range,
}

/// A member as an assignor sees it.
pub(super) struct Subscriber<'a> {
    /// An index into the subscriptions.
    pub(super) subscription: usize,
    pub(super) previous: &'a BTreeSet<Partition>,
}

impl Assignor {
    /// The assignor's name in Kafka.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Uniform => "uniform",
            Self::Range => "range",
        }
    }

    /// Returns the partitions of each member. A subscription is a set of indexes into `topics`.
    pub(super) fn assign(
        self,
        topics: &[&Topic],
        subscriptions: &[BTreeSet<usize>],
        members: &[Subscriber<'_>],
    ) -> Vec<BTreeSet<Partition>> {
        match self {
            Self::Uniform => super::uniform::assign(topics, subscriptions, members),
            Self::Range => assign_ranges(topics, subscriptions, members),
        }
    }
}

fn assign_ranges(
    topics: &[&Topic],
    subscriptions: &[BTreeSet<usize>],
    members: &[Subscriber<'_>],
) -> Vec<BTreeSet<Partition>> {
    let mut waiting = vec![0; topics.len()];
    for topic in members.iter().flat_map(|member| &subscriptions[member.subscription]) {
        waiting[*topic] += 1;
    }
    let mut left: Vec<_> = topics.iter().map(|topic| 0..topic.partitions).collect();
    let assigned = members.iter().map(|member| {
        let mut partitions = BTreeSet::new();
        for &topic in &subscriptions[member.subscription] {
            let count = left[topic].len().div_ceil(waiting[topic]);
            partitions.extend(left[topic].by_ref().take(count).map(|at| (topics[topic].id, at)));
            waiting[topic] -= 1;
        }
        partitions
    });
    assigned.collect()
}
