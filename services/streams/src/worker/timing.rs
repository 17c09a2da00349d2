//! The decisions of a worker that depend only on time: when to commit, when an outage was too long,
//! and when to give up rebuilding.

use crate::error::Failure;

/// The longest that a backlog postpones a commit.
const MAX_POSTPONEMENT_MS: u64 = 3_000;

/// A shorter time without contact may be due to load.
const MIN_OUTAGE_MS: i64 = 300_000;

/// The most rebuilds in a row, each within `REBUILD_MEMORY_MS` of the one before.
const MAX_REBUILDS: u32 = 5;
const REBUILD_MEMORY_MS: u64 = 3_600_000;

/// When the next commit is due, in monotonic milliseconds.
#[derive(Default)]
pub(super) struct CommitSchedule {
    pub(super) next_ms: u64,
    /// Until when a backlog postpones it, so that slow commits leave time to process.
    backlog_ms: u64,
    /// When the last commit ended.
    pub(super) last_ms: u64,
}

impl CommitSchedule {
    pub(super) fn after(started_ms: u64, ended_ms: u64, interval_ms: u64) -> Self {
        let postponement = MAX_POSTPONEMENT_MS.min(3 * (ended_ms - started_ms));
        Self {
            next_ms: ended_ms + interval_ms,
            backlog_ms: ended_ms + postponement,
            last_ms: ended_ms,
        }
    }

    pub(super) fn is_due(&self, now_ms: u64, has_backlog: bool) -> bool {
        now_ms >= self.next_ms && !(has_backlog && now_ms < self.backlog_ms)
    }
}

/// When the cluster was last reached, by the wall clock, which also runs on a suspended host.
#[derive(Default)]
pub(super) struct Contact {
    asked_ms: i64,
    reached_ms: Option<i64>,
}

impl Contact {
    pub(super) fn on_request(&mut self, wall_ms: i64) {
        self.asked_ms = wall_ms;
    }

    /// The time of the request counts, because it may have been retried throughout an outage.
    pub(super) fn on_response(&mut self) {
        self.reached_ms = Some(self.asked_ms);
    }

    /// Fails after an outage in which compaction may have removed unread tombstones. Opening the
    /// stores again finds those that must be rebuilt.
    pub(super) fn check(&mut self, wall_ms: i64, retentions_ms: &[i64]) -> Result<(), Failure> {
        let outage_ms = wall_ms - *self.reached_ms.get_or_insert(wall_ms);
        if retentions_ms.iter().any(|it| outage_ms > MIN_OUTAGE_MS.max(*it)) {
            return Err(Failure::Disconnected);
        }
        Ok(())
    }
}

/// Counts rebuilds of the local state, which cannot cure a failing disk.
#[derive(Default)]
pub(super) struct Rebuilds {
    count: u32,
    last_ms: u64,
}

impl Rebuilds {
    /// Returns the number of the next rebuild, or `None` if there have been too many.
    pub(super) fn on_damage(&mut self, now_ms: u64) -> Option<u32> {
        let is_recent = now_ms - std::mem::replace(&mut self.last_ms, now_ms) < REBUILD_MEMORY_MS;
        self.count = if is_recent { self.count + 1 } else { 1 };
        (self.count <= MAX_REBUILDS).then_some(self.count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_backlog_after_a_slow_commit_postpones_the_next() {
        let pause = |took_ms, has_backlog| {
            let schedule = CommitSchedule::after(0, took_ms, 100);
            (0..10_000).find(|pause| schedule.is_due(took_ms + pause, has_backlog)).unwrap()
        };
        assert_eq!([pause(5, true), pause(500, false)], [100, 100]);
        assert_eq!([pause(500, true), pause(60_000, true)], [1_500, 3_000]);
    }

    #[test]
    fn an_outage_beyond_the_retention_of_tombstones_reopens_the_stores() {
        let (mut contact, hour) = (Contact::default(), 3_600_000);
        contact.check(0, &[hour]).unwrap();
        contact.check(60_000, &[1]).unwrap();
        contact.on_request(hour);
        contact.on_response();
        contact.check(2 * hour, &[hour]).unwrap();
        contact.on_request(2 * hour);
        assert!(contact.check(2 * hour + 1, &[24 * hour, hour]).is_err());
    }

    #[test]
    fn only_damage_that_keeps_returning_ends_the_rebuilds() {
        let mut rebuilds = Rebuilds::default();
        assert_eq!((0..10).map_while(|minute| rebuilds.on_damage(minute * 60_000)).count(), 5);
        assert!((1..10).all(|day| rebuilds.on_damage(day * 86_400_000) == Some(1)));
    }
}
