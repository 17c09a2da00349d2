//! The assignment that a plan is improving, with running totals.
//!
//! Brokers, racks, log directories, topics and partitions are referred to by their indexes here,
//! because the searches look them up millions of times in a large cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_wire::base::{HashMap, TopicPartition};

use crate::space::Space;
use crate::{Move, Obstacle, Placement, Plan, Planner, Reason};

pub(crate) struct Broker {
    pub(crate) id: i32,
    pub(crate) rack: Option<usize>,
    /// Why its replicas must leave, if they must.
    pub(crate) leaving: Option<Reason>,
    /// Its log directories, if it has reported them.
    pub(crate) dirs: Option<Range<usize>>,
}

/// Where a replica is.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Location {
    pub(crate) broker: usize,
    pub(crate) dir: Option<usize>,
}

pub(crate) struct Partition<'a> {
    pub(crate) name: &'a TopicPartition,
    pub(crate) topic: usize,
    pub(crate) replicas: Vec<Location>,
    /// The replicas before the plan.
    pub(crate) original: Vec<Location>,
    /// The brokers that replicas have left, each with the reason.
    departures: Vec<(usize, Reason)>,
    pub(crate) wanted_replicas: usize,
    pub(crate) bytes: u64,
    pub(crate) weight: u32,
    pub(crate) is_pinned: bool,
    /// Whether a replica is already moving between log directories.
    pub(crate) has_future_replica: bool,
}

impl Partition<'_> {
    pub(crate) fn on(&self, broker: usize) -> Option<Location> {
        self.replicas.iter().copied().find(|it| it.broker == broker)
    }

    pub(crate) fn originally_on(&self, broker: usize) -> Option<Location> {
        self.original.iter().copied().find(|it| it.broker == broker)
    }

    /// Whether only a replica that must leave its broker may move.
    pub(crate) fn is_fixed(&self) -> bool {
        self.is_pinned || self.has_future_replica
    }
}

/// How much space a new replica asks of its directory.
#[derive(Clone, Copy)]
pub(crate) enum Room {
    /// It fits.
    Enough,
    /// The disk stays well below the upper threshold.
    Ample,
    /// Whatever its percentage, the disk has space to spare for the replicas of this directory.
    SpareFor(usize),
    /// The space is ample, or no less than where the replica is now.
    NoWorseThan(Location),
}

/// The replicas, or the leaders, of each broker that may receive replicas.
#[derive(Default)]
pub(crate) struct Totals {
    /// Their number, in one row of all brokers for each topic.
    counts: Vec<i32>,
    /// Their weight, by broker.
    pub(crate) loads: Vec<i64>,
}

impl Totals {
    pub(crate) fn count(&self, topic: usize, broker: usize) -> i32 {
        self.counts[topic * self.loads.len() + broker]
    }

    /// Adds a partition to a broker's totals, or subtracts it if `sign` is -1.
    pub(crate) fn add(&mut self, partition: &Partition, broker: usize, sign: i32) {
        if let Some(load) = self.loads.get_mut(broker) {
            *load += i64::from(sign) * i64::from(partition.weight);
            self.counts[partition.topic * self.loads.len() + broker] += sign;
        }
    }
}

#[derive(Default)]
pub(crate) struct Layout<'a> {
    /// All brokers, starting with those that may receive replicas.
    pub(crate) brokers: Vec<Broker>,
    /// How many brokers may receive replicas.
    pub(crate) receivers: usize,
    pub(crate) dirs: Vec<Space<'a>>,
    pub(crate) partitions: Vec<Partition<'a>>,
    /// The partitions of each topic.
    pub(crate) topics: Vec<Range<usize>>,
    /// Empty until [`count`](Self::count) is called.
    pub(crate) totals: Totals,
    max_disk_percent: Option<u64>,
}

/// A log that a broker has reported.
struct ReportedLog {
    broker: usize,
    dir: usize,
    bytes: u64,
    is_future: bool,
}

impl<'a> Layout<'a> {
    pub(crate) fn new(planner: &'a Planner, placement: &'a Placement) -> Self {
        let (receivers, max_disk_percent) = (planner.brokers.len(), planner.max_disk_percent);
        let mut layout = Self { receivers, max_disk_percent, ..Self::default() };
        layout.add_brokers(planner, placement);
        let indexes: BTreeMap<_, _> = layout.brokers.iter().map(|it| it.id).zip(0..).collect();
        let logs = layout.reported_logs(placement.len());
        let mut weights = planner.weights.iter().peekable();
        for (index, (name, ids)) in placement.iter().enumerate() {
            let continues = layout.partitions.last().is_some_and(|it| it.name.topic == name.topic);
            match layout.topics.last_mut().filter(|_| continues) {
                Some(range) => range.end += 1,
                None => layout.topics.push(index..index + 1),
            }
            let logs = logs.get(name).map_or(&[][..], Vec::as_slice);
            let bytes = logs.iter().map(|log| log.bytes).max().unwrap_or(0);
            let is_moving = planner.moving.contains(name);
            let replicas: Vec<Location> =
                ids.iter().map(|id| layout.locate(indexes[id], logs, bytes, is_moving)).collect();
            for log in logs.iter().filter(|log| replicas.iter().all(|it| it.dir != Some(log.dir))) {
                layout.dirs[log.dir].outgoing += log.bytes;
            }
            // Both maps are sorted, so one pass over the weights replaces a lookup for each.
            while weights.next_if(|(other, _)| *other < name).is_some() {}
            let weight = weights.next_if(|(other, _)| *other == name);
            layout.partitions.push(Partition {
                name,
                topic: layout.topics.len() - 1,
                original: replicas.clone(),
                replicas,
                departures: Vec::new(),
                wanted_replicas: planner.replicas.get(name).copied().unwrap_or(0),
                bytes,
                weight: weight.map_or(1, |(_, weight)| (*weight).max(1)),
                is_pinned: planner.pinned.contains(name),
                has_future_replica: logs.iter().any(|log| log.is_future),
            });
        }
        layout
    }

    fn add_brokers(&mut self, planner: &'a Planner, placement: &Placement) {
        let mut others: BTreeSet<i32> = planner.dirs.keys().copied().collect();
        others.extend(placement.values().flatten());
        others.retain(|id| !planner.brokers.contains_key(id));
        let mut racks = BTreeMap::new();
        for id in planner.brokers.keys().copied().chain(others) {
            let listed = planner.brokers.get(&id).or_else(|| planner.unavailable.get(&id));
            let rack = listed.and_then(Option::as_deref).map(|name| {
                let next = racks.len();
                *racks.entry(name).or_insert(next)
            });
            let dirs = planner.dirs.get(&id).map(|dirs| {
                let start = self.dirs.len();
                self.dirs.extend(dirs.iter().map(Space::new));
                start..self.dirs.len()
            });
            let reason =
                if planner.dead.contains(&id) { Reason::DeadBroker } else { Reason::Drain };
            self.brokers.push(Broker {
                id,
                rack,
                leaving: listed.is_none().then_some(reason),
                dirs,
            });
        }
    }

    fn reported_logs(&self, partitions: usize) -> HashMap<&'a TopicPartition, Vec<ReportedLog>> {
        let mut logs: HashMap<_, Vec<_>> = HashMap::default();
        logs.reserve(partitions);
        for broker in 0..self.brokers.len() {
            for dir in self.dirs_of(broker) {
                let report = self.dirs[dir].report;
                for (sizes, is_future) in
                    [(&report.replicas, false), (&report.future_replicas, true)]
                {
                    for (name, &bytes) in sizes {
                        logs.entry(name).or_default().push(ReportedLog {
                            broker,
                            dir,
                            bytes,
                            is_future,
                        });
                    }
                }
            }
        }
        logs
    }

    /// Finds the directory in which a replica ends up, and reserves what it has yet to copy.
    fn locate(
        &mut self,
        broker: usize,
        logs: &[ReportedLog],
        bytes: u64,
        is_moving: bool,
    ) -> Location {
        let log = logs.iter().filter(|log| log.broker == broker).max_by_key(|log| log.is_future);
        let dir = match log {
            Some(log) => Some(log.dir),
            None if is_moving => self.dirs_of(broker).min_by_key(|dir| self.dir_rank(*dir, bytes)),
            None => None,
        };
        if let Some(dir) = dir {
            self.dirs[dir].replicas += 1;
            if is_moving || log.is_some_and(|log| log.is_future) {
                self.dirs[dir].incoming += bytes - log.map_or(0, |log| log.bytes);
            }
        }
        Location { broker, dir }
    }

    pub(crate) fn dirs_of(&self, broker: usize) -> Range<usize> {
        self.brokers[broker].dirs.clone().unwrap_or_default()
    }

    /// Computes the totals of the first `depth` replicas of each partition.
    pub(crate) fn count(&mut self, depth: usize) {
        self.totals.loads = vec![0; self.receivers];
        self.totals.counts.clear();
        self.totals.counts.resize(self.receivers * self.topics.len(), 0);
        for partition in &self.partitions {
            for replica in partition.replicas.iter().take(depth) {
                self.totals.add(partition, replica.broker, 1);
            }
        }
    }

    /// How many replicas of a partition, other than that on `except`, are in the rack of `broker`.
    pub(crate) fn in_rack_of(&self, broker: usize, index: usize, except: Option<usize>) -> usize {
        let Some(rack) = self.brokers[broker].rack else { return 0 };
        let others = self.partitions[index].replicas.iter().filter(|it| Some(it.broker) != except);
        others.filter(|it| self.brokers[it.broker].rack == Some(rack)).count()
    }

    /// Whether a move leaves a partition spread over the racks at least as well as it is.
    pub(crate) fn keeps_racks(&self, index: usize, from: usize, to: usize) -> bool {
        self.brokers[to].rack == self.brokers[from].rack
            || self.in_rack_of(to, index, Some(from)) <= self.in_rack_of(from, index, Some(from))
    }

    /// Orders directories for a new replica: by replica count while space is ample, then by space.
    fn dir_rank(&self, dir: usize, bytes: u64) -> (Option<u64>, usize) {
        let space = &self.dirs[dir];
        ((!space.is_ample_for(bytes)).then(|| space.percent_with(bytes)), space.replicas)
    }

    pub(crate) fn has_room(&self, dir: usize, bytes: u64, room: Room) -> bool {
        let space = &self.dirs[dir];
        let is_no_worse = |source: usize| space.is_no_worse_than(&self.dirs[source], bytes);
        !space.report.is_cordoned
            && space.fits(bytes)
            && self.max_disk_percent.is_none_or(|max| space.stays_within(max, bytes))
            && match room {
                Room::Enough => true,
                Room::Ample => space.is_ample_for(bytes),
                Room::SpareFor(source) => space.has_spare_for(&self.dirs[source], bytes),
                Room::NoWorseThan(source) => {
                    space.is_ample_for(bytes) || source.dir.is_some_and(is_no_worse)
                }
            }
    }

    /// The best location on a broker for a new replica of a partition, if it has room.
    pub(crate) fn find_room(&self, index: usize, broker: usize, room: Room) -> Option<Location> {
        let Some(dirs) = self.brokers[broker].dirs.clone() else {
            return Some(Location { broker, dir: None });
        };
        let partition = &self.partitions[index];
        let current = partition.on(broker).and_then(|it| it.dir);
        let original = partition.originally_on(broker).and_then(|it| it.dir);
        let dir = dirs
            .filter(|dir| Some(*dir) != current && self.has_room(*dir, partition.bytes, room))
            .min_by_key(|dir| (Some(*dir) != original, self.dir_rank(*dir, partition.bytes)))?;
        Some(Location { broker, dir: Some(dir) })
    }

    /// Moves the replica on the broker `from`, or adds one.
    pub(crate) fn place(
        &mut self,
        index: usize,
        from: Option<usize>,
        to: Location,
        reason: Reason,
    ) {
        let partition = &mut self.partitions[index];
        match partition.replicas.iter_mut().find(|it| Some(it.broker) == from) {
            None => partition.replicas.push(to),
            Some(replica) => {
                let left = std::mem::replace(replica, to);
                partition.departures.push((left.broker, reason));
                self.totals.add(partition, left.broker, -1);
                if let Some(space) = left.dir.map(|dir| &mut self.dirs[dir]) {
                    space.replicas -= 1;
                    match partition.original.contains(&left) {
                        true => space.outgoing += partition.bytes,
                        false => space.incoming -= partition.bytes,
                    }
                }
            }
        }
        self.totals.add(partition, to.broker, 1);
        if let Some(space) = to.dir.map(|dir| &mut self.dirs[dir]) {
            space.replicas += 1;
            match partition.original.contains(&to) {
                true => space.outgoing -= partition.bytes,
                false => space.incoming += partition.bytes,
            }
        }
    }

    /// The net changes: a replica that the search moved several times is copied at most once.
    pub(crate) fn into_plan(self, obstacles: Vec<Obstacle>) -> Plan {
        let ids = |replicas: &[Location]| -> Vec<i32> {
            replicas.iter().map(|it| self.brokers[it.broker].id).collect()
        };
        let changed = || self.partitions.iter().filter(|it| it.replicas != it.original);
        let reassigned = changed().filter(|it| ids(&it.replicas) != ids(&it.original));
        let targets = reassigned.map(|it| (it.name.clone(), ids(&it.replicas))).collect();
        let mut moves: Vec<Move> = changed().flat_map(|it| self.moves_of(it)).collect();
        moves.sort_by_key(|it| it.reason);
        Plan { targets, moves, obstacles }
    }

    fn moves_of(&self, partition: &Partition) -> Vec<Move> {
        let original = partition.original.iter().map(|it| it.broker);
        let mut left = original.filter(|broker| partition.on(*broker).is_none());
        let added = partition.replicas.iter().filter(|it| !partition.original.contains(it));
        let moves = added.map(|to| {
            let from =
                partition.originally_on(to.broker).map(|it| it.broker).or_else(|| left.next());
            let departure = partition.departures.iter().find(|(broker, _)| Some(*broker) == from);
            let dir = to.dir.filter(|_| self.dirs_of(to.broker).len() > 1);
            Move {
                partition: partition.name.clone(),
                from: from.map(|broker| self.brokers[broker].id),
                to: self.brokers[to.broker].id,
                dir: dir.map(|dir| self.dirs[dir].report.path.clone()),
                bytes: partition.bytes,
                reason: departure.map_or(Reason::MissingReplica, |(_, reason)| *reason),
            }
        });
        // A replica that was not reported has only seemingly moved if it is back on its broker.
        moves.filter(|it| !it.is_within_broker() || it.dir.is_some()).collect()
    }
}
