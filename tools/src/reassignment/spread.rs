//! Balances replicas across brokers with as few moves as possible.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::TopicPartition;

/// A replica assignment: the brokers of each partition, preferred leader first.
pub(crate) type Placement = BTreeMap<TopicPartition, Vec<i32>>;

/// A replica is moved only if that lowers the load of the most loaded broker by at least `mean load
/// / MIN_GAIN_DIVISOR`, that is, 5% of the mean.
const MIN_GAIN_DIVISOR: u64 = 20;

/// The cluster state that balancing works from.
#[derive(Clone, Debug, Default)]
pub(crate) struct Cluster {
    /// The brokers that may host replicas, with their racks.
    pub(crate) brokers: BTreeMap<i32, Option<String>>,
    /// The weight of one replica of each partition: how much it adds to its broker's load.
    pub(crate) weights: BTreeMap<TopicPartition, u64>,
    /// The minimum replica count per partition. Partitions not listed keep their current count.
    pub(crate) replicas: BTreeMap<TopicPartition, usize>,
}

impl Cluster {
    fn weight(&self, at: &TopicPartition) -> u64 {
        self.weights.get(at).copied().unwrap_or(0) + 1
    }

    /// Returns the total replica weight on each broker.
    pub(crate) fn loads(&self, placement: &Placement) -> BTreeMap<i32, u64> {
        let mut loads: BTreeMap<i32, u64> = self.brokers.keys().map(|id| (*id, 0)).collect();
        for (at, brokers) in placement {
            for broker in brokers {
                if let Some(load) = loads.get_mut(broker) {
                    *load += self.weight(at);
                }
            }
        }
        loads
    }

    /// Whether another replica of the partition is in this broker's rack.
    fn shares_rack(&self, broker: i32, others: &[i32]) -> bool {
        let rack = |id: &i32| self.brokers.get(id).and_then(Option::as_deref);
        let own = rack(&broker);
        own.is_some() && others.iter().any(|id| *id != broker && rack(id) == own)
    }

    /// Returns the least loaded broker without a replica of the partition, preferring a different
    /// rack.
    fn least_loaded_broker(&self, loads: &BTreeMap<i32, u64>, others: &[i32]) -> Option<i32> {
        let free = loads.iter().filter(|(id, _)| !others.contains(id));
        free.min_by_key(|(id, load)| (self.shares_rack(**id, others), **load, **id)).map(|it| *it.0)
    }

    /// Returns the balanced replica assignment, computed in four steps. Replicas on brokers that
    /// are not in `self.brokers` are moved elsewhere. Missing replicas are added. Replicas move
    /// from the most to the least loaded broker for as long as that helps enough
    /// (`MIN_GAIN_DIVISOR`). Finally, preferred leaders are balanced by reordering replicas, which
    /// moves no data.
    pub(crate) fn spread(&self, before: &Placement) -> Placement {
        let mut placement = before.clone();
        let mut loads = self.loads(&placement);
        for (at, brokers) in &mut placement {
            for index in 0..brokers.len() {
                if brokers.get(index).is_none_or(|id| self.brokers.contains_key(id)) {
                    continue;
                }
                let Some(home) = self.least_loaded_broker(&loads, brokers) else { continue };
                *loads.entry(home).or_default() += self.weight(at);
                if let Some(slot) = brokers.get_mut(index) {
                    *slot = home;
                }
            }
        }
        for (at, brokers) in &mut placement {
            while brokers.len() < self.replicas.get(at).copied().unwrap_or(0) {
                let Some(home) = self.least_loaded_broker(&loads, brokers) else { break };
                *loads.entry(home).or_default() += self.weight(at);
                brokers.push(home);
            }
        }
        // Each step moves one replica off the most loaded broker, so the total replica count serves
        // as the limit on the number of steps.
        let max_moves = placement.values().map(Vec::len).sum::<usize>();
        for _ in 0..max_moves {
            if !self.move_one(&mut placement, &mut loads) {
                break;
            }
        }
        self.spread_leaders(&mut placement);
        placement
    }

    fn move_one(&self, placement: &mut Placement, loads: &mut BTreeMap<i32, u64>) -> bool {
        let mean = loads.values().sum::<u64>() / loads.len().max(1) as u64;
        let fullest = loads.iter().max_by_key(|(id, load)| (**load, **id)).map(|it| (*it.0, *it.1));
        let emptiest =
            loads.iter().min_by_key(|(id, load)| (**load, **id)).map(|it| (*it.0, *it.1));
        let (Some((from, high)), Some((to, low))) = (fullest, emptiest) else { return false };
        let gap = high - low;
        let best = placement
            .iter()
            .filter(|(_, brokers)| brokers.contains(&from) && !brokers.contains(&to))
            .filter(|(_, brokers)| {
                let others: Vec<i32> = brokers.iter().copied().filter(|id| *id != from).collect();
                !self.shares_rack(to, &others) || self.shares_rack(from, &others)
            })
            .map(|(at, _)| (self.weight(at), at))
            // Moving a replica that weighs as much as the load difference between the two brokers,
            // or more, would only reverse the imbalance.
            .filter(|(weight, _)| *weight < gap)
            .max_by_key(|(weight, _)| (*weight).min(gap - weight));
        let Some((weight, at)) = best else { return false };
        if weight.min(gap - weight) * MIN_GAIN_DIVISOR < mean {
            return false;
        }
        let at = at.clone();
        let slot = placement.get_mut(&at).and_then(|all| all.iter_mut().find(|id| **id == from));
        let Some(slot) = slot else { return false };
        *slot = to;
        *loads.entry(from).or_default() -= weight;
        *loads.entry(to).or_default() += weight;
        true
    }

    fn spread_leaders(&self, placement: &mut Placement) {
        let mut leads: BTreeMap<i32, usize> = self.brokers.keys().map(|id| (*id, 0)).collect();
        for first in placement.values().filter_map(|brokers| brokers.first()) {
            *leads.entry(*first).or_default() += 1;
        }
        let mut changed = true;
        while changed {
            changed = false;
            for brokers in placement.values_mut() {
                let count = |id: &i32| leads.get(id).copied().unwrap_or(usize::MAX);
                let Some(first) = brokers.first().copied() else { continue };
                let least = brokers.iter().enumerate().min_by_key(|(_, id)| count(id));
                let Some((index, next)) = least.map(|(index, id)| (index, *id)) else { continue };
                // Swap only if the leader counts of the two brokers differ by more than one. Each
                // swap then lowers the sum of the squared leader counts, so the loop terminates.
                if count(&first) > count(&next) + 1 {
                    brokers.swap(0, index);
                    *leads.entry(first).or_default() -= 1;
                    *leads.entry(next).or_default() += 1;
                    changed = true;
                }
            }
        }
    }
}

/// Returns each added replica's broker, paired with the broker it replaces, if any.
pub(crate) fn moves(before: &[i32], after: &[i32]) -> Vec<(Option<i32>, i32)> {
    let old: BTreeSet<i32> = before.iter().copied().collect();
    let new: BTreeSet<i32> = after.iter().copied().collect();
    let mut leaving = old.difference(&new);
    new.difference(&old).map(|to| (leaving.next().copied(), *to)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cluster(brokers: i32) -> Cluster {
        let brokers = (1..=brokers).map(|id| (id, None)).collect();
        Cluster { brokers, ..Cluster::default() }
    }

    fn placed(count: i32, brokers: impl Fn(i32) -> Vec<i32>) -> Placement {
        (0..count).map(|index| (TopicPartition::new("t", index), brokers(index))).collect()
    }

    fn moved(before: &Placement, after: &Placement) -> usize {
        before.iter().map(|(at, old)| moves(old, &after[at]).len()).sum()
    }

    #[test]
    fn a_new_broker_gets_its_share_and_no_more_moves_than_that() {
        let before = placed(30, |index| vec![index % 3 + 1, (index + 1) % 3 + 1]);
        let cluster = cluster(4);
        let after = cluster.spread(&before);
        assert_eq!(moved(&before, &after), 15);
        assert!(cluster.loads(&after).values().all(|load| *load == 15));
        let leads = |id| after.values().filter(|brokers| brokers[0] == id).count();
        assert!((1..=4).all(|id| (7..=8).contains(&leads(id))), "{after:?}");
        assert_eq!(cluster.spread(&after), after);
    }

    #[test]
    fn replicas_leave_a_broker_that_is_not_there_and_racks_stay_apart() {
        let before = placed(12, |index| vec![index % 4 + 1, (index + 1) % 4 + 1]);
        let mut cluster = cluster(3);
        for (id, rack) in [(1, "a"), (2, "b"), (3, "a")] {
            cluster.brokers.insert(id, Some(rack.to_owned()));
        }
        let after = cluster.spread(&before);
        assert!(after.values().flatten().all(|id| *id < 4));
        assert!(after.values().all(|brokers| brokers[0] != brokers[1]));
        let apart = after.values().filter(|brokers| brokers.contains(&2)).count();
        assert!(apart >= 6, "{after:?}");
    }

    #[test]
    fn missing_replicas_are_added_as_far_as_there_are_brokers() {
        let before = placed(6, |_| vec![1]);
        let mut cluster = cluster(3);
        cluster.replicas = (0..3).map(|at| (TopicPartition::new("t", at), 5)).collect();
        let after = cluster.spread(&before);
        let counts: Vec<usize> = after.values().map(Vec::len).collect();
        assert_eq!(counts, [3, 3, 3, 1, 1, 1]);
        assert!(after.values().all(|all| all.iter().collect::<BTreeSet<_>>().len() == all.len()));
    }

    #[test]
    fn the_large_ones_leave_a_full_disk() {
        let before = placed(6, |_| vec![1]);
        let mut cluster = cluster(2);
        cluster.weights = (0..6).map(|at| (TopicPartition::new("t", at), 1 << (at * 2))).collect();
        let after = cluster.spread(&before);
        assert_eq!(moved(&before, &after), 1, "{after:?}");
    }
}
