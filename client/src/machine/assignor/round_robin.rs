//! The round-robin assignor: deals out the partitions to the members in turn.

use super::{Assignment, Member, PartitionCounts, empty_assignment, subscribed_partitions};

/// `members` must already be in assignment order.
pub(super) fn assign(partitions: &PartitionCounts, members: &[&Member]) -> Assignment {
    let mut assignment = empty_assignment(members);
    let mut turn = members.iter().cycle();
    for partition in subscribed_partitions(partitions, members) {
        // Every listed partition has a subscriber, so one round always finds one.
        let taker = turn.by_ref().take(members.len()).find(|m| m.topics.contains(&partition.topic));
        if let Some(member) = taker {
            assignment.entry(member.id.clone()).or_default().push(partition);
        }
    }
    assignment
}
