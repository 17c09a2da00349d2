//! Spreads members over partitions.
//!
//! Unlike with Kafka's `simple` assignor, a member gets all partitions unless there are many, so
//! that no record waits for a busy or hung member while another is idle.
//!
//! Topics with the same subscribers form a pool. All its partitions get the same number of members.
//! Members keep what they have, up to their fair share.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::Share;
use crate::group::modern::{Group, Partition, Target};

pub(super) const NAME: &str = "simple";

/// The average number of a pool's partitions per member, beyond which members divide them. Each
/// partition adds to the cost of a fetch.
const PARTITIONS_PER_MEMBER: usize = 64;

/// The number of members that a partition gets however large its pool is.
const MIN_MEMBERS_PER_PARTITION: usize = 3;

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
    let affordable = members * PARTITIONS_PER_MEMBER / partitions.len();
    let sharing = affordable.max(MIN_MEMBERS_PER_PARTITION).min(members);
    let mut vacancies: BTreeMap<_, _> = partitions.iter().map(|it| (*it, sharing)).collect();
    let total = sharing * partitions.len();
    // No member keeps a partition beyond its share that another could keep within its own.
    for (limit, mut budget) in [(total / members, total), (total / members + 1, total % members)] {
        for (own, previous) in assigned.iter_mut().zip(previous) {
            // Members must give up different partitions, since a new one can take each only once.
            let mut candidates = Vec::from_iter(*previous);
            candidates.sort_by_cached_key(|partition| Reverse(vacancies.get(*partition).copied()));
            for partition in candidates {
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
        for count in [1, 2, 9, 64, 65, 100, 300] {
            let partitions: Vec<_> = (0..count).map(|index| (TopicId::nil(), index)).collect();
            let next = |old: &[BTreeSet<Partition>]| spread(&partitions, &Vec::from_iter(old));
            let mut assigned = Vec::new();
            for members in (1..25usize).chain((1..25).rev()) {
                assigned.resize(members, BTreeSet::new());
                assigned = next(&assigned);
                for partition in &partitions {
                    let holders = assigned.iter().filter(|it| it.contains(partition)).count();
                    assert_eq!(holders, (members * 64 / partitions.len()).max(3).min(members));
                }
                let loads = || assigned.iter().map(BTreeSet::len);
                let (least, most) = (loads().min().unwrap(), loads().max().unwrap());
                assert!(
                    least >= 1 && most <= least + least / 2,
                    "{count} partitions: {least} to {most}"
                );
                if most <= least + 1 {
                    assert_eq!(next(&assigned), assigned, "a balanced assignment was changed");
                }
                assigned.rotate_left(members / 2);
            }
        }
    }
}
