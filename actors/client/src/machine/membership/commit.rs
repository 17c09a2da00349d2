//! Schedules automatic offset commits (`enable.auto.commit`).

use std::collections::BTreeMap;

use ottla_wire::base::{Tick, TopicPartition};

use crate::machine::fetcher::Position;

/// Commits the changed offsets every `auto.commit.interval.ms`.
#[derive(Clone, Debug)]
pub(crate) struct AutoCommit {
    interval_ms: u64,
    next_at: u64,
    committed: BTreeMap<TopicPartition, Position>,
}

impl AutoCommit {
    /// Schedules the first commit one interval from now.
    #[must_use]
    pub(crate) fn new(interval_ms: u64, now: Tick) -> Self {
        let next_at = now.monotonic_ms.saturating_add(interval_ms);
        Self { interval_ms, next_at, committed: BTreeMap::new() }
    }

    /// The time of the next commit, in monotonic milliseconds.
    #[must_use]
    pub(crate) fn next_deadline(&self) -> u64 {
        self.next_at
    }

    /// The offsets in `done` to commit now. `None` if no commit is due or nothing has changed.
    pub(crate) fn due(
        &mut self,
        now: Tick,
        done: BTreeMap<TopicPartition, Position>,
    ) -> Option<BTreeMap<TopicPartition, Position>> {
        if now.monotonic_ms < self.next_at {
            return None;
        }
        self.next_at = now.monotonic_ms.saturating_add(self.interval_ms);
        let due = done.iter().filter(|(partition, at)| self.committed.get(partition) != Some(at));
        let due: BTreeMap<_, _> = due.map(|(partition, at)| (partition.clone(), *at)).collect();
        self.committed = done;
        (!due.is_empty()).then_some(due)
    }

    /// Postpones a commit that is due by one interval. Used while the member cannot commit, such as
    /// during a rebalance.
    pub(crate) fn skip(&mut self, now: Tick) {
        if now.monotonic_ms >= self.next_at {
            self.next_at = now.monotonic_ms.saturating_add(self.interval_ms);
        }
    }

    /// Notes a failed commit, so that the next one includes all offsets again.
    pub(crate) fn on_failed(&mut self) {
        self.committed.clear();
    }
}

#[cfg(test)]
mod tests {
    use ottla_wire::base::Offset;

    use super::*;

    #[test]
    fn new_offsets_are_committed_at_the_interval() {
        let done = |offset| {
            BTreeMap::from([
                (TopicPartition::new("t", 0), Position::at(Offset(offset))),
                (TopicPartition::new("t", 1), Position::at(Offset(9))),
            ])
        };
        let mut auto = AutoCommit::new(100, Tick::at(0));
        assert_eq!(auto.due(Tick::at(99), done(1)), None);
        assert_eq!(auto.due(Tick::at(100), done(1)), Some(done(1)));
        assert_eq!(auto.next_deadline(), 200);
        assert_eq!(auto.due(Tick::at(200), done(1)), None);
        let new = auto.due(Tick::at(300), done(2)).unwrap();
        assert_eq!(new.into_values().collect::<Vec<_>>(), [Position::at(Offset(2))]);
        auto.on_failed();
        auto.skip(Tick::at(350));
        assert_eq!(auto.due(Tick::at(399), done(2)), None);
        auto.skip(Tick::at(400));
        assert_eq!(auto.due(Tick::at(500), done(2)), Some(done(2)));
    }
}
