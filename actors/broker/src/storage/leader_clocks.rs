//! The wall clocks of the brokers that this one follows.
//!
//! Each replica is compacted on its own. A follower does that by its leader's clock, so that a
//! wrong clock of its own removes no tombstone or recent value that the leader keeps.

use std::collections::BTreeMap;

use kafka_protocol::messages::FetchResponse;
use ottla_wire::base::{BrokerId, Tick};
use parking_lot::Mutex;

/// For each leader, its wall clock less this broker's monotonic one; `None` if its release does not
/// send the time.
#[derive(Default)]
pub(crate) struct LeaderClocks(Mutex<BTreeMap<BrokerId, Option<i64>>>);

impl LeaderClocks {
    /// The tagged field of a fetch response to a follower that carries the leader's time.
    pub(crate) const TAG: u16 = 1_002;

    /// Whether the response to the request of this session epoch carries the time. The first does.
    pub(crate) fn is_due(session_epoch: i32) -> bool {
        session_epoch.max(0) % 16 == 0
    }

    /// Takes note of a response that has arrived from `leader`.
    pub(crate) fn observe(&self, leader: BrokerId, response: &FetchResponse, now: Tick) {
        if response.error_code != 0 {
            return;
        }
        let field = response.unknown_tagged_fields.get(&i32::from(Self::TAG));
        let wall_ms = field.and_then(|it| it.first_chunk()).map(|it| i64::from_be_bytes(*it));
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
        let plain = FetchResponse::default();
        let time = 1_000_i64.to_be_bytes().to_vec();
        let dated = plain.clone().with_unknown_tagged_field(LeaderClocks::TAG.into(), time.into());
        clocks.observe(BrokerId(1), &dated, before);
        clocks.observe(BrokerId(1), &plain, after);
        clocks.observe(BrokerId(2), &plain, before);
        let times = [1, 2, 3].map(|id| clocks.read(BrokerId(id), after).map(|it| it.wall_ms));
        assert_eq!(times, [Some(1_020), Some(after.wall_ms), None]);
    }
}
