//! Relieves full disks, and spreads each broker's replicas over its log directories.

use std::cmp::Reverse;

use crate::layout::{Layout, Location, Room};
use crate::{HIGH_DISK_PERCENT, Obstacle, Reason};

/// Directories of a broker that differ by at most this many percent are not worth a move.
const TOLERANCE_PERCENT: u64 = 10;

impl Layout<'_> {
    /// The partitions that may leave each directory, largest first.
    fn movable_by_dir(&self) -> Vec<Vec<usize>> {
        let mut by_dir = vec![Vec::new(); self.dirs.len()];
        for (index, partition) in self.partitions.iter().enumerate() {
            let dirs = partition.replicas.iter().filter_map(|it| it.dir);
            for dir in dirs.filter(|_| !partition.is_fixed()) {
                by_dir[dir].push(index);
            }
        }
        for indexes in &mut by_dir {
            indexes.sort_by_cached_key(|index| Reverse(self.partitions[*index].bytes));
        }
        by_dir
    }

    /// Brings the disks above the upper threshold down to the lower one.
    pub(crate) fn relieve_disks(&mut self) -> Vec<Obstacle> {
        let mut obstacles = Vec::new();
        let mut movable = self.movable_by_dir();
        for broker in 0..self.receivers {
            for dir in self.dirs_of(broker) {
                let report = self.dirs[dir].report;
                if report.used_percent() <= HIGH_DISK_PERCENT && !report.is_relieving {
                    continue;
                }
                let indexes = &mut movable[dir];
                // An empty replica frees nothing, but it must leave a disk that takes no writes.
                if report.has_room_for(0) {
                    indexes.retain(|index| self.partitions[*index].bytes > 0);
                }
                self.relieve_into(Room::Ample, broker, dir, indexes);
                // A large disk that other files fill to a high percentage is the last resort.
                if self.dirs[dir].is_nearly_full() {
                    self.relieve_into(Room::SpareFor(dir), broker, dir, indexes);
                }
                let percent = self.dirs[dir].percent_with(0);
                if self.dirs[dir].is_nearly_full() && !indexes.is_empty() {
                    let broker = self.brokers[broker].id;
                    obstacles.push(Obstacle::FullDisk {
                        broker,
                        path: report.path.clone(),
                        percent,
                    });
                }
            }
        }
        obstacles
    }

    /// Relieves `dir` with the directories that have `room`, first those of the same broker.
    fn relieve_into(&mut self, room: Room, broker: usize, dir: usize, indexes: &mut Vec<usize>) {
        self.relieve(broker, dir, indexes, |layout, index| layout.find_room(index, broker, room));
        if (0..self.dirs.len()).any(|other| self.has_room(other, 0, room)) {
            self.relieve(broker, dir, indexes, |layout, index| {
                let keeps_racks = |to| layout.keeps_racks(index, broker, to);
                layout.best_location(index, Some(broker), room, keeps_racks)
            });
        }
    }

    /// Moves partitions out of `dir` to where `target` says, and removes them from `indexes`.
    fn relieve(
        &mut self,
        broker: usize,
        dir: usize,
        indexes: &mut Vec<usize>,
        target: impl Fn(&Self, usize) -> Option<Location>,
    ) {
        let mut untried = indexes.clone();
        while self.dirs[dir].excess() > 0 && !untried.is_empty() {
            // The smallest partition that suffices, or else the largest, takes the fewest moves.
            let excess = self.dirs[dir].excess();
            let sufficient = untried.partition_point(|it| self.partitions[*it].bytes >= excess);
            let index = untried.remove(sufficient.saturating_sub(1));
            if let Some(to) = target(self, index) {
                self.place(index, Some(broker), to, Reason::FullDisk);
            }
        }
        indexes.retain(|it| self.partitions[*it].on(broker).is_some_and(|it| it.dir == Some(dir)));
    }

    /// Moves replicas to the emptier directories of their brokers.
    pub(crate) fn spread_over_dirs(&mut self) {
        let movable = self.movable_by_dir();
        for broker in 0..self.receivers {
            let mut dirs: Vec<usize> = self.dirs_of(broker).collect();
            dirs.retain(|dir| self.dirs[*dir].report.total > 0);
            if dirs.len() < 2 {
                continue;
            }
            let mut untried: Vec<_> = dirs.iter().map(|dir| (*dir, movable[*dir].iter())).collect();
            while let Some((from, indexes)) = untried
                .iter_mut()
                .filter(|(_, indexes)| !indexes.as_slice().is_empty())
                .max_by_key(|(dir, _)| self.dirs[*dir].log_percent(0))
                && let Some(&index) = indexes.next()
            {
                if let Some(dir) = self.emptier_dir(index, *from, &dirs) {
                    let to = Location { broker, dir: Some(dir) };
                    self.place(index, Some(broker), to, Reason::Spread);
                }
            }
        }
    }

    /// The one of `dirs` to which it is worth moving a replica, if any.
    fn emptier_dir(&self, index: usize, from: usize, dirs: &[usize]) -> Option<usize> {
        let bytes = self.partitions[index].bytes;
        let percent =
            |dir: usize, sign: i64| self.dirs[dir].log_percent(sign * bytes.cast_signed());
        let helps = |to: &usize| {
            bytes > 0
                && percent(*to, 0) + TOLERANCE_PERCENT < percent(from, 0)
                && percent(*to, 1) < percent(from, 0)
                && percent(*to, 1) <= percent(from, -1) + TOLERANCE_PERCENT
                && self.has_room(*to, bytes, Room::Ample)
        };
        dirs.iter().copied().filter(helps).min_by_key(|to| percent(*to, 1))
    }
}
