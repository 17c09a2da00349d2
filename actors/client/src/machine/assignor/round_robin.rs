//! The round-robin assignor: deals out the partitions to the members in turn.

use super::{Assignment, Member, PartitionCounts, empty_assignment, subscribed_partitions};

/// Deals out the partitions to the members in turn. `members` must already be sorted: static
/// members first, by instance id, then the others by member id.
pub(super) fn assign(partitions: &PartitionCounts, members: &[&Member]) -> Assignment {
    let mut assignment = empty_assignment(members);
    let mut turn = members.iter().cycle();
    for partition in subscribed_partitions(partitions, members) {
        // Every listed partition's topic has a subscriber, so one pass over the members always
        // finds a member to take the partition.
        let taker = turn.by_ref().take(members.len()).find(|m| m.topics.contains(&partition.topic));
        if let Some(member) = taker {
            assignment.entry(member.id.clone()).or_default().push(partition);
        }
    }
    assignment
}
