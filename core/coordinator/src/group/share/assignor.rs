//! Spreads members over partitions, with the goals of Kafka's `simple` assignor.
//!
//! Topics with the same subscribers form a pool. All its partitions get the same number of members:
//! the lowest that leaves no member idle. Members keep what they have, up to their fair share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Share;
use crate::group::modern::{Group, Partition, Target};

pub(super) const NAME: &str = "simple";

pub(super) fn assign(group: &Group<Share>) -> Target<Partition> {
    let mut pools: BTreeMap<Vec<_>, Vec<Partition>> = BTreeMap::new();
    for (name, topic) in &group.topics {
        let subscribers = group.members.values().filter(|it| it.profile.details.contains(name));
        let pool = pools.entry(subscribers.map(|member| &member.id).collect()).or_default();
        pool.extend((0..topic.partitions).map(|index| (topic.id, index)));
    }
    let mut target = Target::<Partition>::new();
    for (members, partitions) in pools {
        let previous: Vec<_> = members.iter().map(|id| &group.members[*id].target).collect();
        for (id, units) in members.into_iter().zip(spread(&partitions, &previous)) {
            target.entry(Arc::clone(id)).or_default().extend(units);
        }
    }
    target
}

/// Returns the partitions of each member of a pool, given those that it had.
fn spread(partitions: &[Partition], previous: &[&BTreeSet<Partition>]) -> Vec<BTreeSet<Partition>> {
    let members = previous.len();
    let mut assigned = vec![BTreeSet::new(); members];
    if partitions.is_empty() || members == 0 {
        return assigned;
    }
    let sharing = members.div_ceil(partitions.len());
    let mut vacancies: BTreeMap<_, _> = partitions.iter().map(|it| (*it, sharing)).collect();
    let total = sharing * partitions.len();
    // No member keeps a partition beyond its share that another could keep within its own.
    for (limit, mut budget) in [(total / members, total), (total / members + 1, total % members)] {
        for (own, previous) in assigned.iter_mut().zip(previous) {
            for partition in *previous {
                let Some(vacant) = vacancies.get_mut(partition) else { continue };
                if *vacant > 0 && budget > 0 && own.len() < limit && own.insert(*partition) {
                    *vacant -= 1;
                    budget -= 1;
                }
            }
        }
    }
    let mut by_load: BTreeSet<_> = assigned.iter().map(BTreeSet::len).zip(0usize..).collect();
    for partition in vacancies.into_iter().flat_map(|(it, count)| std::iter::repeat_n(it, count)) {
        let next = by_load.iter().find(|(_, member)| !assigned[*member].contains(&partition));
        let (load, member) = *next.expect("a partition has no more places than there are members");
        by_load.remove(&(load, member));
        by_load.insert((load + 1, member));
        assigned[member].insert(partition);
    }
    assigned
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::TopicId;

    use super::*;

    #[test]
    fn no_member_is_idle_and_partitions_are_shared_evenly() {
        for count in 1..10 {
            let partitions: Vec<_> = (0..count).map(|index| (TopicId::nil(), index)).collect();
            let next = |old: &[BTreeSet<Partition>]| spread(&partitions, &Vec::from_iter(old));
            let mut assigned = Vec::new();
            for members in (1..25usize).chain((1..25).rev()) {
                assigned.resize(members, BTreeSet::new());
                assigned = next(&assigned);
                for partition in &partitions {
                    let holders = assigned.iter().filter(|it| it.contains(partition)).count();
                    assert_eq!(holders, members.div_ceil(partitions.len()));
                }
                let loads = || assigned.iter().map(BTreeSet::len);
                let (least, most) = (loads().min().unwrap(), loads().max().unwrap());
                assert!(
                    least >= 1 && most <= least + if members > partitions.len() { 2 } else { 1 }
                );
                if most <= least + 1 {
                    assert_eq!(next(&assigned), assigned, "a balanced assignment was changed");
                }
                assigned.rotate_left(members / 2);
            }
        }
    }
}
