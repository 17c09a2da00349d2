//! Which leader wrote which offsets of a log that has to be pieced together from several replicas.
//!
//! A leader writes each offset once, so batches with the same offset and leader epoch are equal on
//! all replicas. A lineage therefore decides for any batch whether it belongs to the log.

use ottla_wire::base::{LeaderEpoch, Offset};
use serde::{Deserialize, Serialize};

use super::log_extent::{EpochRange, LogExtent};

/// The offsets of each leader epoch, both ascending. No replica has the offsets between two ranges,
/// and some inside a range may be lost too.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lineage(Vec<EpochRange>);

impl Lineage {
    /// Combines `logs`, the most recent first. Each adds what does not contradict those before it.
    pub fn of<'a>(logs: impl IntoIterator<Item = &'a LogExtent>) -> Self {
        let mut lineage = Self::default();
        for log in logs {
            let mut has_diverged = false;
            for range in log.ranges().chain(log.pending.iter().copied()) {
                has_diverged = !lineage.add(range, has_diverged);
            }
        }
        lineage
    }

    /// Adds as much of `range` as fits, and returns whether all of it did. A log that
    /// `has_diverged` adds no epoch of its own.
    fn add(&mut self, range: EpochRange, has_diverged: bool) -> bool {
        let at = self.0.partition_point(|it| it.epoch < range.epoch);
        let after = self.0.partition_point(|it| it.epoch <= range.epoch);
        let floor =
            at.checked_sub(1).and_then(|at| self.0.get(at)).map_or(Offset::ZERO, |it| it.end);
        let end = self.0.get(after).map_or(range.end, |next| next.start.min(range.end));
        match self.0.get_mut(at).filter(|_| at < after) {
            Some(known) => {
                known.start = known.start.min(range.start.max(floor));
                known.end = known.end.max(end);
            }
            None if has_diverged || range.start < floor || end <= range.start => return false,
            None => self.0.insert(at, EpochRange { end, ..range }),
        }
        end == range.end
    }

    /// The ranges, oldest first.
    #[must_use]
    pub fn ranges(&self) -> &[EpochRange] {
        &self.0
    }

    /// The offset up to which `log`, without its pending batches, belongs to this lineage.
    #[must_use]
    pub fn common_end(&self, log: &LogExtent) -> Offset {
        let shared = log.ranges().filter_map(|own| Some(own.end.min(self.end_of(own.epoch)?)));
        // Records in old message formats precede every epoch.
        let unshared = log.epochs.first().map_or(log.end, |first| first.start);
        shared.last().unwrap_or(unshared)
    }

    /// The end of the range of `epoch`.
    #[must_use]
    pub fn end_of(&self, epoch: LeaderEpoch) -> Option<Offset> {
        self.0.iter().find(|it| it.epoch == epoch).map(|it| it.end)
    }

    /// Ends the range that contains `offset` there, because its later records were not committed.
    pub fn discard_from(&mut self, offset: Offset) {
        if let Some(range) = self.0.iter_mut().find(|it| (it.start..it.end).contains(&offset)) {
            range.end = offset;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::log_extent::EpochStart;
    use super::*;

    type Ranges<'a> = &'a [(i32, i64, i64)];

    fn ranges(ranges: Ranges<'_>) -> Vec<EpochRange> {
        let range = |&(epoch, start, end)| EpochRange {
            epoch: LeaderEpoch(epoch),
            start: Offset(start),
            end: Offset(end),
        };
        ranges.iter().map(range).collect()
    }

    fn log(intact: Ranges<'_>, pending: Ranges<'_>) -> LogExtent {
        let intact = ranges(intact);
        let epochs = intact.iter().map(|it| EpochStart { epoch: it.epoch, start: it.start });
        let (epochs, end) = (epochs.collect(), intact.last().map_or(Offset::ZERO, |it| it.end));
        LogExtent { end, epochs, pending: ranges(pending), ..LogExtent::default() }
    }

    #[test]
    fn an_older_log_fills_a_gap_up_to_the_next_epoch() {
        let (recent, stale) = (log(&[(4, 0, 90)], &[(5, 105, 200)]), log(&[(4, 0, 120)], &[]));
        let lineage = Lineage::of([&recent, &stale]);
        assert_eq!(lineage.ranges(), ranges(&[(4, 0, 105), (5, 105, 200)]));
        assert_eq!([&recent, &stale].map(|it| lineage.common_end(it).0), [90, 105]);
    }

    #[test]
    fn a_replica_that_followed_the_later_leader_shows_where_its_epoch_starts() {
        let recent = log(&[(4, 0, 90)], &[(6, 130, 200)]);
        let follower = log(&[(4, 0, 80)], &[(5, 100, 110), (6, 110, 140)]);
        let stale = log(&[(4, 0, 120)], &[]);
        let lineage = Lineage::of([&recent, &follower, &stale]);
        assert_eq!(lineage.ranges(), ranges(&[(4, 0, 100), (5, 100, 110), (6, 110, 200)]));
    }

    #[test]
    fn a_log_adds_nothing_after_it_has_diverged() {
        let committed = log(&[(4, 0, 90)], &[(4, 100, 120)]);
        let superseded = log(&[(4, 0, 110), (5, 110, 125)], &[(7, 130, 140)]);
        let lineage = Lineage::of([&committed, &superseded]);
        assert_eq!(lineage.ranges(), ranges(&[(4, 0, 120)]));
        assert_eq!(lineage.common_end(&superseded), Offset(110));
    }
}
