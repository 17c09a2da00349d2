//! The sticky assignor: a balanced assignment that moves as few partitions between members as
//! possible.
//!
//! First, each member keeps its partitions, as far as balance allows. The remaining partitions go
//! one by one to the member with the fewest. If all members subscribe to the same topics, the
//! assignment is then complete. Otherwise, partitions move from their member to one that has at
//! least two fewer, until no such move is left. This terminates, because each move lowers the sum
//! of the squares of the members' partition counts.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::TopicPartition;

use super::{Assignment, Member, PartitionCounts, subscribed_partitions};

/// The partitions of each member, by its index in the member list.
struct Shares<'a> {
    members: &'a [&'a Member],
    held: Vec<Vec<TopicPartition>>,
}

impl Shares<'_> {
    fn load(&self, index: usize) -> usize {
        self.held.get(index).map_or(0, Vec::len)
    }

    fn give(&mut self, index: usize, partition: TopicPartition) {
        if let Some(held) = self.held.get_mut(index) {
            held.push(partition);
        }
    }

    /// The least loaded member that subscribes to this partition's topic. The first wins a tie.
    fn least_loaded(&self, partition: &TopicPartition) -> Option<usize> {
        let subscribers = self.members.iter().enumerate();
        let subscribers =
            subscribers.filter(|(_, member)| member.topics.contains(&partition.topic));
        subscribers.map(|(index, _)| index).min_by_key(|index| self.load(*index))
    }
}

/// Computes a balanced assignment that moves as few partitions as possible. `members` must already
/// be sorted: static members first, by instance id, then the others by member id.
pub(super) fn assign(partitions: &PartitionCounts, members: &[&Member]) -> Assignment {
    let all = subscribed_partitions(partitions, members);
    let mut shares = Shares { members, held: retainable(&all, members) };
    let first = members.first().map(|member| &member.topics);
    let equal = members.iter().all(|member| Some(&member.topics) == first);
    if equal {
        trim(&mut shares, all.len());
    }
    let taken: BTreeSet<&TopicPartition> = shares.held.iter().flatten().collect();
    let mut left: Vec<TopicPartition> =
        all.iter().filter(|partition| !taken.contains(partition)).cloned().collect();
    // Assign the partitions with the fewest subscribers first.
    let subscribers = |partition: &TopicPartition| {
        members.iter().filter(|member| member.topics.contains(&partition.topic)).count()
    };
    if !equal {
        left.sort_by_cached_key(subscribers);
    }
    for partition in left {
        if let Some(index) = shares.least_loaded(&partition) {
            shares.give(index, partition);
        }
    }
    if !equal {
        even_out(&mut shares);
    }
    let ids = members.iter().map(|member| member.id.clone());
    ids.zip(shares.held).collect()
}

/// The owned partitions that each member may keep: the partition exists, the member still
/// subscribes to its topic, and no member of a later generation claims to own it. If two members of
/// the same generation claim a partition, neither keeps it.
fn retainable(all: &[TopicPartition], members: &[&Member]) -> Vec<Vec<TopicPartition>> {
    let mut claims: BTreeMap<&TopicPartition, (i32, Option<usize>)> = BTreeMap::new();
    for (index, member) in members.iter().enumerate() {
        let own: BTreeSet<&TopicPartition> = member.owned.iter().collect();
        for partition in own {
            let claim = claims.entry(partition).or_insert((i32::MIN, None));
            if member.generation > claim.0 {
                *claim = (member.generation, Some(index));
            } else if member.generation == claim.0 {
                claim.1 = None;
            }
        }
    }
    let keeps = |index: usize, partition: &TopicPartition| {
        claims.get(partition).is_some_and(|claim| claim.1 == Some(index))
    };
    let existing: BTreeSet<&TopicPartition> = all.iter().collect();
    let kept = members.iter().enumerate().map(|(index, member)| {
        let mut seen = BTreeSet::new();
        let own = member.owned.iter().filter(|partition| {
            existing.contains(partition)
                && member.topics.contains(&partition.topic)
                && keeps(index, partition)
                && seen.insert(*partition)
        });
        own.cloned().collect()
    });
    kept.collect()
}

/// Trims each member's partitions to an even share of `total`. If the division leaves a remainder,
/// that many members may keep one extra partition.
fn trim(shares: &mut Shares<'_>, total: usize) {
    let count = shares.members.len().max(1);
    let (least, mut extra) = (total / count, total % count);
    for held in &mut shares.held {
        let keeps_more = extra > 0 && held.len() > least;
        extra -= usize::from(keeps_more);
        held.truncate(least + usize::from(keeps_more));
    }
}

fn even_out(shares: &mut Shares<'_>) {
    loop {
        let mut moved = false;
        for from in 0..shares.members.len() {
            moved |= shed(shares, from);
        }
        if !moved {
            return;
        }
    }
}

/// Moves partitions from member `from` to members that have at least two fewer. The partitions most
/// recently given to `from` move first, since it has not started consuming them.
fn shed(shares: &mut Shares<'_>, from: usize) -> bool {
    let mut moved = false;
    let held = shares.held.get(from).cloned().unwrap_or_default();
    for partition in held.iter().rev() {
        let Some(to) = shares.least_loaded(partition) else { continue };
        if shares.load(from) > shares.load(to) + 1 {
            if let Some(held) = shares.held.get_mut(from) {
                held.retain(|other| other != partition);
            }
            shares.give(to, partition.clone());
            moved = true;
        }
    }
    moved
}

/// Omits partitions that another member still owns. That member must revoke them first, which
/// triggers a second rebalance.
pub(super) fn without_transfers(mut assignment: Assignment, members: &[&Member]) -> Assignment {
    let mut owners: BTreeMap<&TopicPartition, BTreeSet<&str>> = BTreeMap::new();
    for member in members {
        for partition in &member.owned {
            owners.entry(partition).or_default().insert(&member.id);
        }
    }
    for (id, partitions) in &mut assignment {
        partitions.retain(|partition| match owners.get(partition) {
            None => true,
            Some(owners) => owners.contains(id.as_str()),
        });
    }
    assignment
}
