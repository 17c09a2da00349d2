//! The replica placement planner: a pure function from one assignment to a better one.
//!
//! In order of priority, a plan keeps each partition's replicas in different racks, spreads the
//! replicas and leaders of each topic evenly, and evens out the weight on the brokers. Topics come
//! before weight because a topic that is idle while it is measured may be the busy one later.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use ottla_wire::base::TopicPartition;

/// A replica assignment: the brokers of each partition, preferred leader first.
pub type Placement = BTreeMap<TopicPartition, Vec<i32>>;

/// Brokers by id, with their racks.
pub type Racks = BTreeMap<i32, Option<String>>;

/// Differences of less than `mean load / TOLERANCE_DIVISOR`, or 5%, are not worth a move.
const TOLERANCE_DIVISOR: i64 = 20;

/// The constraints of a plan.
#[derive(Clone, Debug, Default)]
pub struct Planner {
    /// The brokers that may receive replicas.
    pub brokers: Racks,
    /// Brokers that keep their replicas but receive none. Replicas leave any broker that is neither
    /// here nor in `brokers`.
    pub unavailable: Racks,
    /// The load that a replica of each partition puts on its broker; 1 if not listed.
    pub weights: BTreeMap<TopicPartition, u32>,
    /// The minimum replica count per partition. Partitions not listed keep their current count.
    pub replicas: BTreeMap<TopicPartition, usize>,
    /// Partitions that count towards the load but must not change.
    pub pinned: BTreeSet<TopicPartition>,
}

impl Planner {
    /// Replaces the replicas that must leave their brokers and adds missing ones, as far as there
    /// are brokers for them. Nothing else moves.
    pub fn repair(&self, before: &Placement) -> Placement {
        let mut plan = Plan::new(self, before);
        plan.repair();
        plan.into_placement()
    }

    /// Like [`repair`](Self::repair), and then balances replicas and preferred leaders.
    pub fn spread(&self, before: &Placement) -> Placement {
        let mut plan = Plan::new(self, before);
        plan.repair();
        plan.balance(Role::Replica);
        plan.balance(Role::Leader);
        plan.into_placement()
    }

    fn rack(&self, broker: i32) -> Option<&str> {
        self.brokers.get(&broker).or_else(|| self.unavailable.get(&broker))?.as_deref()
    }

    /// How many of `replicas`, other than `except`, are in the rack of `broker`.
    fn in_rack_of(&self, broker: i32, replicas: &[i32], except: i32) -> usize {
        let Some(rack) = self.rack(broker) else { return 0 };
        replicas.iter().filter(|id| **id != except && self.rack(**id) == Some(rack)).count()
    }

    fn must_leave(&self, broker: i32) -> bool {
        !self.brokers.contains_key(&broker) && !self.unavailable.contains_key(&broker)
    }
}

/// What is being balanced. Moving a replica copies data; moving a leader only reorders replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    Replica,
    Leader,
}

/// A partition in a plan.
struct Partition<'a> {
    name: &'a TopicPartition,
    /// The index of the topic in [`Plan::topics`].
    topic: usize,
    replicas: Vec<i32>,
    weight: i64,
    is_pinned: bool,
}

/// The transfer of one replica or leadership. `partition` is an index into [`Plan::partitions`].
#[derive(Clone, Copy)]
struct Move {
    partition: usize,
    from: i32,
    to: i32,
}

/// An amount for each broker that may receive replicas.
type PerBroker = BTreeMap<i32, i64>;

fn amount(amounts: &PerBroker, broker: i32) -> i64 {
    amounts.get(&broker).copied().unwrap_or(0)
}

/// An assignment that is being improved, with running totals for one [`Role`].
struct Plan<'a> {
    planner: &'a Planner,
    partitions: Vec<Partition<'a>>,
    /// The indexes of each topic's partitions.
    topics: Vec<Range<usize>>,
    role: Role,
    /// For each topic, the number of its replicas or leaders on each broker.
    counts: Vec<PerBroker>,
    /// The weight of the replicas or leaders on each broker.
    loads: PerBroker,
}

impl<'a> Plan<'a> {
    fn new(planner: &'a Planner, before: &'a Placement) -> Self {
        let (mut partitions, mut topics) = (Vec::<Partition>::new(), Vec::<Range<usize>>::new());
        for (index, (name, replicas)) in before.iter().enumerate() {
            let continues = partitions.last().is_some_and(|last| last.name.topic == name.topic);
            match topics.last_mut().filter(|_| continues) {
                Some(range) => range.end += 1,
                None => topics.push(index..index + 1),
            }
            partitions.push(Partition {
                name,
                topic: topics.len() - 1,
                replicas: replicas.clone(),
                weight: planner.weights.get(name).map_or(1, |weight| i64::from(*weight).max(1)),
                is_pinned: planner.pinned.contains(name),
            });
        }
        let (counts, loads) = (Vec::new(), PerBroker::new());
        Self { planner, partitions, topics, role: Role::Replica, counts, loads }
    }

    fn into_placement(self) -> Placement {
        self.partitions.into_iter().map(|it| (it.name.clone(), it.replicas)).collect()
    }

    /// Computes the totals for `role`.
    fn count(&mut self, role: Role) {
        self.role = role;
        self.loads = self.planner.brokers.keys().map(|id| (*id, 0)).collect();
        self.counts = vec![self.loads.clone(); self.topics.len()];
        for index in 0..self.partitions.len() {
            let holders = if role == Role::Leader { 1 } else { usize::MAX };
            let replicas = self.partitions.get(index).map(|it| it.replicas.clone());
            for broker in replicas.into_iter().flatten().take(holders) {
                self.add(index, broker, 1);
            }
        }
    }

    /// Adds a partition to a broker's totals, or subtracts it if `sign` is -1.
    fn add(&mut self, index: usize, broker: i32, sign: i64) {
        let Some(partition) = self.partitions.get(index) else { return };
        let count = self.counts.get_mut(partition.topic).and_then(|it| it.get_mut(&broker));
        if let Some((count, load)) = count.zip(self.loads.get_mut(&broker)) {
            *count += sign;
            *load += sign * partition.weight;
        }
    }

    fn topic_count(&self, topic: usize, broker: i32) -> i64 {
        self.counts.get(topic).map_or(0, |counts| amount(counts, broker))
    }

    /// The partitions of a topic with their indexes.
    fn of_topic(&self, topic: usize) -> impl Iterator<Item = (usize, &Partition<'a>)> {
        let range = self.topics.get(topic).cloned().unwrap_or_default();
        range.clone().zip(self.partitions.get(range).unwrap_or_default())
    }

    /// The partitions of a topic whose replica or leadership may move between these brokers.
    fn movable(
        &self,
        topic: usize,
        from: i32,
        to: i32,
    ) -> impl Iterator<Item = (usize, &Partition<'a>)> {
        self.of_topic(topic).filter(move |(_, Partition { replicas, is_pinned, .. })| {
            let in_rack = |broker| self.planner.in_rack_of(broker, replicas, from);
            !is_pinned
                && match self.role {
                    Role::Leader => replicas.first() == Some(&from) && replicas.contains(&to),
                    Role::Replica => {
                        replicas.contains(&from)
                            && !replicas.contains(&to)
                            && in_rack(to) <= in_rack(from)
                    }
                }
        })
    }

    fn apply(&mut self, Move { partition, from, to }: Move) {
        // Exchanging the two ids replaces a replica, or swaps the leader with a follower.
        for id in self.partitions.get_mut(partition).into_iter().flat_map(|it| &mut it.replicas) {
            if *id == from {
                *id = to;
            } else if *id == to {
                *id = from;
            }
        }
        self.add(partition, from, -1);
        self.add(partition, to, 1);
    }

    fn repair(&mut self) {
        self.count(Role::Replica);
        for index in 0..self.partitions.len() {
            let Some(partition) = self.partitions.get(index).filter(|it| !it.is_pinned) else {
                continue;
            };
            let wanted = self.planner.replicas.get(partition.name).copied().unwrap_or(0);
            let missing = wanted.saturating_sub(partition.replicas.len());
            let mut leaving = partition.replicas.clone();
            leaving.retain(|id| self.planner.must_leave(*id));
            for from in leaving {
                let Some(to) = self.best_broker(index) else { break };
                self.apply(Move { partition: index, from, to });
            }
            for _ in 0..missing {
                let Some(to) = self.best_broker(index) else { break };
                if let Some(partition) = self.partitions.get_mut(index) {
                    partition.replicas.push(to);
                }
                self.add(index, to, 1);
            }
        }
    }

    /// The best broker for a new replica of a partition, if any is free.
    fn best_broker(&self, index: usize) -> Option<i32> {
        let Partition { topic, replicas, .. } = self.partitions.get(index)?;
        let free = self.loads.iter().filter(|(id, _)| !replicas.contains(id));
        let rank =
            |id: i32| (self.planner.in_rack_of(id, replicas, id), self.topic_count(*topic, id));
        free.min_by_key(|(id, load)| (rank(**id), **load)).map(|(id, _)| *id)
    }

    /// Makes moves until none helps. This terminates: each step lowers the sum of the squared
    /// per-topic counts, or keeps it and lowers the sum of the squared loads.
    fn balance(&mut self, role: Role) {
        self.count(role);
        let mut has_changed = true;
        while std::mem::take(&mut has_changed) {
            for topic in 0..self.topics.len() {
                while let Some(moves) = self.spread_topic(topic) {
                    moves.into_iter().for_each(|it| self.apply(it));
                }
            }
            while let Some(moves) = self.even_out_load() {
                moves.into_iter().for_each(|it| self.apply(it));
                has_changed = true;
            }
        }
    }

    /// Finds moves that take one replica or leader of the topic from a broker to another that has
    /// at least two fewer.
    fn spread_topic(&self, topic: usize) -> Option<Vec<Move>> {
        let count = |id: i32| self.topic_count(topic, id);
        let mut brokers: Vec<i32> = self.loads.keys().copied().collect();
        brokers.sort_by_key(|id| (count(*id), amount(&self.loads, *id)));
        let fewest = count(*brokers.first()?);
        let mut sources = brokers.iter().rev().take_while(|id| count(**id) > fewest + 1);
        sources.find_map(|source| {
            // Leaders may pass through other brokers, since no replica of the source's partitions
            // need be on a broker with few leaders. For replicas each hop would be another copy.
            let mut queue = VecDeque::from([(*source, Vec::new())]);
            let mut reached = BTreeSet::from([*source]);
            while let Some((from, path)) = queue.pop_front() {
                for to in brokers.iter().copied() {
                    let is_goal = count(to) + 1 < count(*source);
                    if reached.contains(&to) || !is_goal && self.role == Role::Replica {
                        continue;
                    }
                    let gap = amount(&self.loads, from) - amount(&self.loads, to);
                    let best =
                        self.movable(topic, from, to).max_by_key(|(_, it)| gain(it.weight, gap));
                    let Some((partition, _)) = best else { continue };
                    let path = [path.as_slice(), &[Move { partition, from, to }]].concat();
                    if is_goal {
                        return Some(path);
                    }
                    reached.insert(to);
                    queue.push_back((to, path));
                }
            }
            None
        })
    }

    /// Finds moves that shift weight to a less loaded broker and spread no topic less evenly.
    fn even_out_load(&self) -> Option<Vec<Move>> {
        let brokers = i64::try_from(self.loads.len()).ok().filter(|count| *count > 0)?;
        let tolerance = (self.loads.values().sum::<i64>() / brokers / TOLERANCE_DIVISOR).max(1);
        let mut ranked: Vec<_> = self.loads.iter().map(|(id, load)| (*load, *id)).collect();
        ranked.sort_unstable();
        ranked.iter().rev().find_map(|&(high, from)| {
            let mut lighter = ranked.iter().take_while(|(low, _)| high - low > tolerance);
            lighter.find_map(|&(_, to)| self.best_transfer(from, to, tolerance))
        })
    }

    /// The move, or else the exchange within a topic, that best evens out two brokers.
    fn best_transfer(&self, from: i32, to: i32, tolerance: i64) -> Option<Vec<Move>> {
        let gap = amount(&self.loads, from) - amount(&self.loads, to);
        // Shifting about as much as the gap would only reverse the imbalance.
        let helps = |weight: i64| gap - weight >= tolerance;
        let topics = 0..self.topics.len();
        let uneven =
            topics.clone().filter(|it| self.topic_count(*it, from) > self.topic_count(*it, to));
        let single = uneven.flat_map(|topic| self.movable(topic, from, to));
        let single = single.filter(|(_, it)| helps(it.weight));
        if let Some((partition, _)) = single.max_by_key(|(_, it)| gain(it.weight, gap)) {
            return Some(vec![Move { partition, from, to }]);
        }
        let exchanges = topics.filter_map(|topic| {
            let (back, light) = self.movable(topic, to, from).min_by_key(|(_, it)| it.weight)?;
            let shifts =
                self.movable(topic, from, to).map(|(at, it)| (at, it.weight - light.weight));
            let shifts = shifts.filter(|(_, shift)| *shift >= tolerance && helps(*shift));
            let (partition, shift) = shifts.max_by_key(|(_, shift)| gain(*shift, gap))?;
            let back = Move { partition: back, from: to, to: from };
            Some((Reverse(gain(shift, gap)), vec![Move { partition, from, to }, back]))
        });
        exchanges.min_by_key(|(rank, _)| *rank).map(|(_, moves)| moves)
    }
}

/// Half the amount by which shifting `weight` across a load difference of `gap` lowers the sum of
/// the squared loads.
fn gain(weight: i64, gap: i64) -> i128 {
    i128::from(weight) * i128::from(gap - weight)
}

/// Returns each added replica's broker, paired with the broker it replaces, if any.
pub fn moves(before: &[i32], after: &[i32]) -> Vec<(Option<i32>, i32)> {
    let old: BTreeSet<i32> = before.iter().copied().collect();
    let new: BTreeSet<i32> = after.iter().copied().collect();
    let mut leaving = old.difference(&new);
    new.difference(&old).map(|to| (leaving.next().copied(), *to)).collect()
}

#[cfg(test)]
#[path = "spread_tests.rs"]
mod tests;
