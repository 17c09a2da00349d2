//! The wall clocks of the brokers that this one follows.
//!
//! Each replica is compacted on its own. A follower does that by its leader's clock, so that a
//! wrong clock of its own removes no tombstone or recent value that the leader keeps.

use std::collections::BTreeMap;

use ottla_wire::base::{BrokerId, Tick};
use parking_lot::Mutex;

/// For each leader, its wall clock less this broker's monotonic one; `None` if its release does not
/// send the time.
#[derive(Default)]
pub(crate) struct LeaderClocks(Mutex<BTreeMap<BrokerId, Option<i64>>>);

impl LeaderClocks {
    /// Whether the response to the request of this session epoch carries the time. The first does.
    pub(crate) fn is_due(session_epoch: i32) -> bool {
        session_epoch.max(0) % 16 == 0
    }

    /// Takes note of a successful response of `leader`, and of the time that it may carry.
    pub(crate) fn observe(&self, leader: BrokerId, wall_ms: Option<i64>, now: Tick) {
        let mut clocks = self.0.lock();
        let known = clocks.entry(leader).or_default();
        *known = wall_ms.map(|it| it.saturating_sub_unsigned(now.monotonic_ms)).or(*known);
    }

    /// `now` with the wall clock of `leader`; `None` until that broker has responded.
    pub(super) fn read(&self, leader: BrokerId, now: Tick) -> Option<Tick> {
        let origin_ms = *self.0.lock().get(&leader)?;
        let wall_ms = origin_ms.map(|it| it.saturating_add_unsigned(now.monotonic_ms));
        Some(Tick { wall_ms: wall_ms.unwrap_or(now.wall_ms), ..now })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_of_the_local_clock_does_not_move_a_leaders() {
        let clocks = LeaderClocks::default();
        let before = Tick { monotonic_ms: 10, wall_ms: 500 };
        let after = Tick { monotonic_ms: 30, wall_ms: 9_000_000 };
        clocks.observe(BrokerId(1), Some(1_000), before);
        clocks.observe(BrokerId(1), None, after);
        clocks.observe(BrokerId(2), None, before);
        let times = [1, 2, 3].map(|id| clocks.read(BrokerId(id), after).map(|it| it.wall_ms));
        assert_eq!(times, [Some(1_020), Some(after.wall_ms), None]);
    }
}
