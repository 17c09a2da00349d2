//! Spreads replicas or preferred leaders evenly over the brokers.
//!
//! The search is greedy and runs in passes. To keep a step cheap in a large cluster, it takes the
//! best of a few candidates, and does not repeat a failed search within a pass. The last pass
//! changes nothing, so it has considered every move.

use std::cell::Cell;
use std::cmp::Reverse;
use std::collections::VecDeque;

use crate::layout::{Layout, Location, Room};
use crate::{Obstacle, Reason};

/// Differences of less than `mean load / TOLERANCE_DIVISOR`, or 5%, are not worth a move.
const TOLERANCE_DIVISOR: i64 = 20;
/// How many possible moves a step compares.
const CANDIDATES: usize = 8;
/// While a broker lacks more partitions than this, any will do: later steps make up for the choice.
const BULK: usize = 200;

/// What is being balanced. Moving a replica copies data; moving a leader only reorders replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Replica,
    Leader,
}

/// The transfer of one replica or leadership.
#[derive(Clone, Copy)]
struct Transfer {
    partition: usize,
    from: usize,
    to: Location,
}

struct Search<'a, 'b> {
    layout: &'a mut Layout<'b>,
    role: Role,
    /// For each broker, the partitions whose replica or leadership it may give up, in order.
    held: Vec<Vec<usize>>,
    /// The topic and the weight of each partition, packed so that they can be scanned quickly.
    summaries: Vec<(usize, i64)>,
    /// For each broker, the racks to which it can move nothing in this pass.
    closed_racks: Vec<Vec<Option<usize>>>,
    /// For each broker, whether only its disks have ruled out a move to it.
    lacks_room: Vec<Cell<bool>>,
    transfers: usize,
}

/// Makes moves until none helps. This terminates: each step lowers the sum of the squared per-topic
/// counts, or keeps it and lowers the sum of the squared loads.
pub(crate) fn balance(layout: &mut Layout, role: Role) -> Vec<Obstacle> {
    let brokers = layout.receivers;
    if brokers < 2 {
        return Vec::new();
    }
    let depth = if role == Role::Leader { 1 } else { usize::MAX };
    layout.count(depth);
    let mut held = vec![Vec::new(); brokers];
    for (index, partition) in layout.partitions.iter().enumerate().filter(|it| !it.1.is_fixed()) {
        for replica in partition.replicas.iter().take(depth).filter(|it| it.broker < brokers) {
            held[replica.broker].push(index);
        }
    }
    let mut search = Search {
        summaries: layout.partitions.iter().map(|it| (it.topic, it.weight.into())).collect(),
        layout,
        role,
        held,
        closed_racks: vec![Vec::new(); brokers],
        lacks_room: Vec::new(),
        transfers: 0,
    };
    loop {
        let before = search.transfers;
        search.lacks_room = vec![Cell::new(false); brokers];
        for topic in 0..search.layout.topics.len() {
            search.spread_topic(topic);
        }
        search.even_out_load();
        if search.transfers == before {
            let short = search.layout.brokers.iter().zip(&search.lacks_room);
            let short = short.filter(|(_, lacks_room)| lacks_room.get());
            return short.map(|(broker, _)| Obstacle::Uneven { broker: broker.id }).collect();
        }
    }
}

impl Search<'_, '_> {
    fn count(&self, topic: usize, broker: usize) -> i32 {
        self.layout.totals.count(topic, broker)
    }

    fn load(&self, broker: usize) -> i64 {
        self.layout.totals.loads[broker]
    }

    fn topic(&self, partition: usize) -> usize {
        self.summaries[partition].0
    }

    fn weight(&self, partition: usize) -> i64 {
        self.summaries[partition].1
    }

    /// The partitions that a broker may give up, of one topic or of all. Each step starts at
    /// another one, so that those that cannot move do not pile up at the front.
    fn held(&self, broker: usize, topic: Option<usize>) -> impl Iterator<Item = usize> {
        let mut held = self.held[broker].as_slice();
        if let Some(range) = topic.map(|topic| &self.layout.topics[topic]) {
            let position = |index: usize| held.partition_point(|it| *it < index);
            held = &held[position(range.start)..position(range.end)];
        }
        let (front, back) = held.split_at(self.transfers * CANDIDATES % held.len().max(1));
        back.iter().chain(front).copied()
    }

    /// The transfer of a partition between these brokers, if it is allowed.
    fn transfer(&self, partition: usize, from: usize, to: usize) -> Option<Transfer> {
        let on = |broker| self.layout.partitions[partition].on(broker);
        if self.role == Role::Leader {
            return Some(Transfer { partition, from, to: on(to)? });
        }
        if on(to).is_some() || !self.layout.keeps_racks(partition, from, to) {
            return None;
        }
        let location = self.layout.find_room(partition, to, Room::NoWorseThan(on(from)?));
        if location.is_none() {
            self.lacks_room[to].set(true);
        }
        Some(Transfer { partition, from, to: location? })
    }

    /// The number of copies that a transfer adds to the plan; -1 if it undoes one.
    fn copies(&self, transfer: &Transfer) -> i64 {
        let partition = &self.layout.partitions[transfer.partition];
        let is_new =
            |broker| self.role == Role::Replica && partition.originally_on(broker).is_none();
        i64::from(is_new(transfer.to.broker)) - i64::from(is_new(transfer.from))
    }

    /// Whether the racks let any replica move between these brokers.
    fn is_rack_open(&mut self, topic: Option<usize>, from: usize, to: usize) -> bool {
        let rack = self.layout.brokers[to].rack;
        if self.role == Role::Leader || rack == self.layout.brokers[from].rack {
            return true;
        }
        if self.closed_racks[from].contains(&rack) {
            return false;
        }
        let is_open = self.held(from, topic).any(|it| self.layout.keeps_racks(it, from, to));
        if !is_open {
            self.closed_racks[from].push(rack);
        }
        is_open
    }

    fn apply(&mut self, Transfer { partition: index, from, to }: Transfer) {
        if self.role == Role::Replica {
            self.layout.place(index, Some(from), to, Reason::Spread);
        } else {
            let partition = &mut self.layout.partitions[index];
            let follower = partition.replicas.iter().position(|it| *it == to);
            partition.replicas.swap(0, follower.expect("the new leader is a replica"));
            self.layout.totals.add(partition, from, -1);
            self.layout.totals.add(partition, to.broker, 1);
        }
        let position = self.held[from].partition_point(|it| *it < index);
        self.held[from].remove(position);
        let position = self.held[to.broker].partition_point(|it| *it < index);
        self.held[to.broker].insert(position, index);
        self.transfers += 1;
    }

    /// Moves replicas or leaders of a topic to brokers that have at least two fewer.
    fn spread_topic(&mut self, topic: usize) {
        let brokers = 0..self.held.len();
        let counts = || brokers.clone().map(|broker| self.count(topic, broker));
        if self.layout.topics[topic].len() < 2 || counts().max() <= counts().min().map(|it| it + 1)
        {
            return;
        }
        self.closed_racks.iter_mut().for_each(Vec::clear);
        let rank = |search: &Self, it: usize| (search.count(topic, it), search.load(it), it);
        let mut ranked: Vec<_> = brokers.clone().map(|it| rank(self, it)).collect();
        ranked.sort_unstable();
        let mut shares = Shares::new(self, topic);
        let mut is_stuck = vec![false; brokers.len()];
        while let Some(&(most, _, from)) = ranked.iter().rfind(|(.., it)| !is_stuck[*it])
            && most > ranked[0].0 + 1
        {
            let mut goals = ranked.iter().take_while(|(count, ..)| count + 1 < most);
            let transfers = match self.role {
                Role::Leader => self.leader_path(topic, from, &mut is_stuck),
                Role::Replica => Vec::from_iter(
                    goals.find_map(|&(.., to)| self.replica_transfer(topic, from, to, &shares)),
                ),
            };
            is_stuck[from] = transfers.is_empty();
            for transfer in transfers {
                self.apply(transfer);
                for (broker, sign) in [(transfer.from, -1), (transfer.to.broker, 1)] {
                    shares.weights[broker] += sign * self.weight(transfer.partition);
                    ranked.retain(|(.., it)| *it != broker);
                    let entry = rank(self, broker);
                    ranked.insert(ranked.partition_point(|it| *it < entry), entry);
                }
            }
        }
    }

    /// The replica that best brings `to` towards its share of the topic's weight. More than that
    /// share would have to be evened out with further copies.
    fn replica_transfer(
        &mut self,
        topic: usize,
        from: usize,
        to: usize,
        shares: &Shares,
    ) -> Option<Transfer> {
        if !self.is_rack_open(Some(topic), from, to) {
            return None;
        }
        let missing = (shares.mean_count - i64::from(self.count(topic, to))).max(1);
        let ideal = (shares.mean_weight - shares.weights[to]) / missing;
        let possible = self.held(from, Some(topic)).filter_map(|it| self.transfer(it, from, to));
        possible
            .take(if missing > BULK as i64 { 1 } else { CANDIDATES })
            .min_by_key(|it| (self.copies(it), self.weight(it.partition).abs_diff(ideal)))
    }

    /// The transfers that take a leadership from `source` to a broker with at least two fewer. They
    /// may pass through other brokers, since no follower of the source need be on such a broker. If
    /// there are none, all brokers that the search has reached are stuck too.
    fn leader_path(&self, topic: usize, source: usize, is_stuck: &mut [bool]) -> Vec<Transfer> {
        let mut reached_by: Vec<Option<Transfer>> = vec![None; self.held.len()];
        let mut queue = VecDeque::from([source]);
        while let Some(from) = queue.pop_front() {
            let possible = || {
                self.held(from, Some(topic)).flat_map(|partition| {
                    let followers = self.layout.partitions[partition].replicas.iter().skip(1);
                    let followers = followers.filter(|to| to.broker < self.held.len());
                    followers.map(move |to| Transfer { partition, from, to: *to })
                })
            };
            let count = |it: &Transfer| self.count(topic, it.to.broker);
            let direct = possible().filter(|it| count(it) + 1 < self.count(topic, source));
            let last = direct.take(CANDIDATES).min_by_key(|it| {
                let gap = self.load(from) - self.load(it.to.broker);
                (count(it), Reverse(gain(self.weight(it.partition), gap)))
            });
            if last.is_some() {
                return std::iter::successors(last, |it| reached_by[it.from]).collect();
            }
            for transfer in possible() {
                let to = transfer.to.broker;
                if to != source && !is_stuck[to] && reached_by[to].is_none() {
                    reached_by[to] = Some(transfer);
                    queue.push_back(to);
                }
            }
        }
        for transfer in reached_by.into_iter().flatten() {
            is_stuck[transfer.to.broker] = true;
        }
        Vec::new()
    }

    /// Shifts weight to less loaded brokers, and spreads no topic less evenly.
    fn even_out_load(&mut self) {
        let brokers = self.held.len();
        let mean = self.layout.totals.loads.iter().sum::<i64>() / brokers as i64;
        let tolerance = (mean / TOLERANCE_DIVISOR).max(1);
        self.closed_racks.iter_mut().for_each(Vec::clear);
        let mut has_failed = vec![vec![false; brokers]; brokers];
        let mut is_stuck = vec![false; brokers];
        let mut ranked: Vec<usize> = (0..brokers).collect();
        loop {
            ranked.sort_by_key(|it| self.load(*it));
            let Some(&from) = ranked.iter().rfind(|it| !is_stuck[**it]) else { return };
            let lighter = ranked.partition_point(|to| self.load(from) - self.load(*to) > tolerance);
            let transfers = ranked[..lighter].iter().find_map(|&to| {
                if has_failed[from][to] || !self.is_rack_open(None, from, to) {
                    return None;
                }
                let transfers = self.shift_weight(from, to, tolerance);
                has_failed[from][to] = transfers.is_none();
                transfers
            });
            is_stuck[from] = transfers.is_none();
            transfers.into_iter().flatten().for_each(|it| self.apply(it));
        }
    }

    /// The transfer, or else the exchange within a topic, that best evens out two brokers.
    fn shift_weight(&self, from: usize, to: usize, tolerance: i64) -> Option<Vec<Transfer>> {
        let gap = self.load(from) - self.load(to);
        // Shifting about as much as the gap would only reverse the imbalance.
        let helps = |weight: i64| gap - weight >= tolerance;
        let is_uneven = |topic| self.count(topic, from) > self.count(topic, to);
        let is_bulk = self.held[from].len() > self.held[to].len() + BULK;
        let single = self
            .held(from, None)
            .filter(|it| helps(self.weight(*it)) && is_uneven(self.topic(*it)))
            .filter_map(|it| self.transfer(it, from, to))
            .take(if is_bulk { 1 } else { CANDIDATES })
            .min_by_key(|it| {
                // Preferring heavy replicas would fill a new broker with more than its share of
                // the bytes, so all that leave it the lighter of the two are equally good.
                let weight = self.weight(it.partition);
                let weight = if self.role == Role::Replica { weight.max(gap / 2) } else { weight };
                (self.copies(it), Reverse(gain(weight, gap)))
            });
        if let Some(single) = single {
            return Some(vec![single]);
        }
        let heavy = self.held(from, None).filter(|it| self.weight(*it) > tolerance);
        let exchanges = heavy.filter_map(|heavy| {
            let shift = |light: usize| self.weight(heavy) - self.weight(light);
            let back = self
                .held(to, Some(self.topic(heavy)))
                .filter(|it| shift(*it) >= tolerance && helps(shift(*it)))
                .filter_map(|it| self.transfer(it, to, from))
                .take(CANDIDATES)
                .min_by_key(|it| (self.copies(it), self.weight(it.partition)))?;
            let forth = self.transfer(heavy, from, to)?;
            let copies = self.copies(&forth) + self.copies(&back);
            Some(((-copies, gain(shift(back.partition), gap)), vec![forth, back]))
        });
        exchanges.max_by_key(|(rank, _)| *rank).map(|(_, transfers)| transfers)
    }
}

/// How the weight of one topic is shared among the brokers.
struct Shares {
    weights: Vec<i64>,
    mean_weight: i64,
    mean_count: i64,
}

impl Shares {
    fn new(search: &Search, topic: usize) -> Self {
        let mut weights = vec![0; search.held.len()];
        let mut count = 0;
        for partition in &search.layout.partitions[search.layout.topics[topic].clone()] {
            for replica in partition.replicas.iter().filter(|it| it.broker < search.held.len()) {
                weights[replica.broker] += i64::from(partition.weight);
                count += 1;
            }
        }
        let brokers = weights.len() as i64;
        let mean_weight = weights.iter().sum::<i64>() / brokers;
        Self { weights, mean_weight, mean_count: count / brokers }
    }
}

/// Half the amount by which shifting `weight` across a load difference of `gap` lowers the sum of
/// the squared loads.
fn gain(weight: i64, gap: i64) -> i128 {
    i128::from(weight) * i128::from(gap - weight)
}
