//! The range assignor: contiguous partitions of each topic per member.

use std::collections::BTreeSet;

use ottla_wire::base::{TopicName, TopicPartition};

use super::{Assignment, Member, PartitionCounts, empty_assignment};

/// Gives each member a contiguous range of each topic's partitions. `members` must already be
/// sorted: static members first, by instance id, then the others by member id.
pub(super) fn assign(partitions: &PartitionCounts, members: &[&Member]) -> Assignment {
    let mut assignment = empty_assignment(members);
    let topics: BTreeSet<&TopicName> = members.iter().flat_map(|m| &m.topics).collect();
    for topic in topics {
        let Some(count) = partitions.get(topic).and_then(|count| usize::try_from(*count).ok())
        else {
            continue;
        };
        let subscribers: Vec<&&Member> =
            members.iter().filter(|m| m.topics.contains(topic)).collect();
        let (each, extra) = (count / subscribers.len(), count % subscribers.len());
        let mut next = 0;
        for (position, member) in subscribers.iter().enumerate() {
            // If the partitions do not divide evenly, the first `extra` members each take one more.
            let share = each + usize::from(position < extra);
            let taken = (next..next + share).filter_map(|index| i32::try_from(index).ok());
            let taken = taken.map(|index| TopicPartition::new(TopicName::clone(topic), index));
            assignment.entry(member.id.clone()).or_default().extend(taken);
            next += share;
        }
    }
    assignment
}
