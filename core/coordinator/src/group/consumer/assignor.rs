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

#[cfg(test)]
mod tests {
    use ottla_wire::base::TopicId;

    use super::*;

    type Assigned = Vec<BTreeSet<Partition>>;

    /// Assigns topics of these `sizes` to members, given as the topics that they subscribe to.
    fn run(assignor: Assignor, sizes: &[i32], members: &[&[usize]], old: &Assigned) -> Assigned {
        let id = |index: usize| TopicId::from_u128(index as u128);
        let topic = |(index, size): (usize, &i32)| Topic {
            id: id(index),
            name: "t".into(),
            partitions: *size,
        };
        let topics: Vec<Topic> = sizes.iter().enumerate().map(topic).collect();
        let mut distinct = members.to_vec();
        distinct.dedup();
        let subscriptions: Vec<_> =
            distinct.iter().map(|it| it.iter().copied().collect()).collect();
        let none = BTreeSet::new();
        let subscribers = members.iter().enumerate().map(|(index, wanted)| Subscriber {
            subscription: distinct.iter().position(|it| it == wanted).unwrap(),
            previous: old.get(index).unwrap_or(&none),
        });
        let new =
            assignor.assign(&Vec::from_iter(&topics), &subscriptions, &Vec::from_iter(subscribers));
        for (partitions, wanted) in new.iter().zip(members) {
            assert!(partitions.iter().all(|(topic, _)| wanted.iter().any(|it| id(*it) == *topic)));
        }
        let total = sizes.iter().sum::<i32>() as usize;
        assert_eq!(new.iter().flatten().count(), total);
        assert_eq!(new.iter().flatten().collect::<BTreeSet<_>>().len(), total);
        new
    }

    fn indexes(assigned: &Assigned) -> Vec<Vec<i32>> {
        assigned.iter().map(|it| it.iter().map(|(_, index)| *index).collect()).collect()
    }

    #[test]
    fn ranges_are_the_same_for_topics_of_the_same_size() {
        let assigned = run(Assignor::Range, &[3, 3, 1], &[&[0, 1], &[0, 1, 2], &[2]], &Vec::new());
        assert_eq!(indexes(&assigned), [vec![0, 1, 0, 1], vec![2, 2, 0], vec![]]);
    }

    #[test]
    fn a_uniform_assignment_is_even_and_moves_only_what_it_must() {
        let mut old = Vec::new();
        for count in [1, 1_000, 1_001, 700] {
            let new = run(Assignor::Uniform, &[9_000, 1_000], &vec![&[0, 1][..]; count], &old);
            let even = 10_000 / count..=10_000usize.div_ceil(count);
            assert!(new.iter().all(|partitions| even.contains(&partitions.len())));
            for (before, after) in old.iter().zip(&new) {
                assert!(if count > old.len() {
                    after.is_subset(before)
                } else {
                    after.is_superset(before)
                });
            }
            old = new;
        }
    }

    #[test]
    fn a_uniform_assignment_respects_subscriptions_and_drops_duplicates() {
        let all = run(Assignor::Uniform, &[4, 4], &[&[0, 1]], &Vec::new());
        let twice = [all.clone(), all].concat();
        let shared = run(Assignor::Uniform, &[4, 4], &[&[0, 1], &[0, 1]], &twice);
        assert_eq!(indexes(&shared), [[0, 1, 0, 1], [2, 3, 2, 3]]);
        let mixed = run(Assignor::Uniform, &[4, 4], &[&[0], &[0, 1], &[1], &[1]], &shared);
        assert!(mixed.iter().all(|partitions| (1..=3).contains(&partitions.len())));
    }
}
