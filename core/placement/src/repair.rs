//! Finds violations, and repairs those of replica counts and racks.

use std::cmp::Reverse;

use crate::layout::{Layout, Location, Room};
use crate::{HIGH_DISK_PERCENT, Obstacle, Reason, Violation};

impl Layout<'_> {
    pub(crate) fn violations(&self) -> Vec<Violation> {
        let mut found = Vec::new();
        for (index, partition) in self.partitions.iter().enumerate() {
            if !self.needed_replicas(index).is_empty() {
                found.push(Violation::MissingReplica(partition.name.clone()));
            }
            if !self.crowded_replicas(index).is_empty() {
                found.push(Violation::SharedRack(partition.name.clone()));
            }
        }
        for (index, broker) in self.brokers.iter().enumerate() {
            for report in self.dirs_of(index).map(|dir| self.dirs[dir].report) {
                let percent = report.used_percent();
                if percent > HIGH_DISK_PERCENT && !report.replicas.is_empty() {
                    let path = report.path.clone();
                    found.push(Violation::FullDisk { broker: broker.id, path, percent });
                }
            }
        }
        found
    }

    /// For each new replica that a partition needs, the broker that it replaces and the reason.
    fn needed_replicas(&self, index: usize) -> Vec<(Option<usize>, Reason)> {
        let partition = &self.partitions[index];
        let brokers = partition.replicas.iter().map(|it| it.broker);
        let leaving = brokers.filter_map(|it| Some((Some(it), self.brokers[it].leaving?)));
        // One replica more than there are brokers is enough to find the obstacle.
        let missing =
            partition.replicas.len()..partition.wanted_replicas.min(self.brokers.len() + 1);
        let mut needed: Vec<_> =
            leaving.chain(missing.map(|_| (None, Reason::MissingReplica))).collect();
        needed.sort_by_key(|(_, reason)| *reason);
        needed
    }

    /// The replicas of a partition for which there is a rack with fewer of the others.
    fn crowded_replicas(&self, index: usize) -> Vec<Location> {
        let partition = &self.partitions[index];
        let is_crowded = |from: usize| {
            let mut free = (0..self.receivers).filter(|to| partition.on(*to).is_none());
            self.in_rack_of(from, index, Some(from)) > 0
                && free.any(|to| self.improves_racks(index, from, to))
        };
        partition.replicas.iter().copied().filter(|it| is_crowded(it.broker)).collect()
    }

    /// A broker without a rack is no improvement, because it may stand in any rack.
    fn improves_racks(&self, index: usize, from: usize, to: usize) -> bool {
        self.brokers[to].rack.is_some()
            && self.in_rack_of(to, index, Some(from)) < self.in_rack_of(from, index, Some(from))
    }

    /// The best location for a new replica of a partition, among the brokers that `is_allowed`.
    pub(crate) fn best_location(
        &self,
        index: usize,
        from: Option<usize>,
        room: Room,
        is_allowed: impl Fn(usize) -> bool,
    ) -> Option<Location> {
        let partition = &self.partitions[index];
        let mut best = None;
        for broker in 0..self.receivers {
            let load = (self.totals.count(partition.topic, broker), self.totals.loads[broker]);
            // The load alone rules out most brokers, and is the cheapest to compare.
            if best.is_some_and(|(rank, _)| (0, false, load) >= rank)
                || partition.on(broker).is_some()
            {
                continue;
            }
            let in_rack = self.in_rack_of(broker, index, from);
            let is_better =
                |is_tight| best.is_none_or(|(rank, _)| (in_rack, is_tight, load) < rank);
            if is_better(false)
                && is_allowed(broker)
                && let Some(location) = self.find_room(index, broker, room)
            {
                let space = location.dir.map(|dir| &self.dirs[dir]);
                let is_tight = space.is_some_and(|it| !it.is_ample_for(partition.bytes));
                if is_better(is_tight) {
                    best = Some(((in_rack, is_tight, load), location));
                }
            }
        }
        best.map(|(_, location)| location)
    }

    /// Replaces the replicas that must leave their brokers, and adds missing ones.
    pub(crate) fn replace_replicas(&mut self) -> Vec<Obstacle> {
        self.count(usize::MAX);
        let mut indexes: Vec<usize> = (0..self.partitions.len()).collect();
        indexes
            .retain(|it| !self.partitions[*it].is_pinned && !self.needed_replicas(*it).is_empty());
        // Large partitions go first, while there is still a choice of disks for them.
        indexes.sort_by_key(|index| Reverse(self.partitions[*index].bytes));
        let mut obstacles = Vec::new();
        for index in indexes {
            for (from, reason) in self.needed_replicas(index) {
                let Some(to) = self.best_location(index, from, Room::Enough, |_| true) else {
                    obstacles.push(self.obstacle(index, reason));
                    break;
                };
                self.place(index, from, to, reason);
            }
        }
        obstacles
    }

    fn obstacle(&self, index: usize, reason: Reason) -> Obstacle {
        let stuck = &self.partitions[index];
        let partition = stuck.name.clone();
        match (0..self.receivers).all(|broker| stuck.on(broker).is_some()) {
            true => Obstacle::NoBroker { partition, reason },
            false => Obstacle::NoRoom { partition, bytes: stuck.bytes, reason },
        }
    }

    /// Moves replicas that share a rack to racks with fewer.
    pub(crate) fn repair_racks(&mut self) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        for index in 0..self.partitions.len() {
            if self.partitions[index].is_fixed() {
                continue;
            }
            let topic = self.partitions[index].topic;
            // Each move lowers the number of pairs of replicas that share a rack.
            loop {
                let mut crowded = self.crowded_replicas(index);
                crowded.retain(|it| it.broker < self.receivers);
                crowded.sort_by_key(|it| {
                    (self.totals.count(topic, it.broker), self.totals.loads[it.broker])
                });
                let found = crowded.iter().rev().find_map(|replica| {
                    let from = Some(replica.broker);
                    let improves = |to| self.improves_racks(index, replica.broker, to);
                    let room = Room::NoWorseThan(*replica);
                    Some((from, self.best_location(index, from, room, improves)?))
                });
                let Some((from, to)) = found else {
                    if !crowded.is_empty() {
                        obstacles.push(self.obstacle(index, Reason::SharedRack));
                    }
                    break;
                };
                self.place(index, from, to, Reason::SharedRack);
            }
        }
        obstacles
    }
}
