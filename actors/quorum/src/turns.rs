//! The order in which the leader serves proposers. There are several only below metadata level 9,
//! where every node decides for itself.
//!
//! A proposal is appended only if no other entry has changed the metadata since it was decided, so
//! a distant proposer would always lose against a busy one next to the leader. Proposers therefore
//! take turns in order of arrival, and one whose proposal is stale keeps its turn while it decides
//! again. One that does not come back within its grace period loses its place.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use ottla_runtime::monotonic_ms;
use ottla_wire::base::BrokerId;
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::view::{View, transfer_ms};

/// How long a proposal waits for its turn. It must leave time for the commit within the transport's
/// request timeout; the proposer then sends it again and keeps its place.
const MAX_QUEUE_TIME: Duration = Duration::from_millis(700);

/// How often a waiting proposal renews its place and checks whether an earlier one has expired.
const QUEUE_POLL: Duration = Duration::from_millis(20);

/// The time that a proposer on a LAN gets to decide again.
const MIN_GRACE_MS: u64 = 200;
const MAX_GRACE_MS: u64 = 5_000;

/// The round trips that a proposer gets in addition: to receive the last entry, to learn of its
/// commit, and to send its proposal again.
const GRACE_ROUND_TRIPS: u64 = 3;

/// The longest round trip that is allowed for, and the one assumed for an unidentified proposer.
const MAX_ROUND_TRIP_MS: u64 = 500;
const DEFAULT_ROUND_TRIP_MS: u64 = 30;

/// The stale proposals after which a proposer goes to the end of the queue. Its first retry may
/// have been decided before it had applied the last entry.
const MAX_STALE: u32 = 2;

/// The bound on the number of waiting proposers.
const MAX_PROPOSERS: usize = 4_096;

/// The proposals that wait at the leader.
#[derive(Default)]
pub(super) struct TurnQueue {
    turns: Mutex<Turns>,
    released: Notify,
}

/// The exclusive right to check a base and append, released on drop.
pub(super) struct Turn {
    queue: Arc<TurnQueue>,
    pub(super) was_stale: bool,
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.queue.turns.lock().release(monotonic_ms(), self.was_stale);
        self.queue.released.notify_waiters();
    }
}

impl TurnQueue {
    /// Waits for the turn of a proposal of `bytes` bytes; `None` if that takes too long.
    pub(super) async fn wait_for_turn(
        self: &Arc<Self>,
        view: &View,
        proposer: BrokerId,
        bytes: usize,
    ) -> Option<Turn> {
        let (start, grace_ms) = (Instant::now(), grace_ms(view, proposer, bytes));
        loop {
            let released = self.released.notified();
            if self.turns.lock().try_take(monotonic_ms(), proposer, grace_ms) {
                return Some(Turn { queue: Arc::clone(self), was_stale: false });
            }
            if start.elapsed() >= MAX_QUEUE_TIME {
                return None;
            }
            _ = timeout(QUEUE_POLL, released).await;
        }
    }
}

/// The time that `proposer` needs to send a proposal of `bytes` bytes again.
fn grace_ms(view: &View, proposer: BrokerId, bytes: usize) -> u64 {
    let round_trip_ms = match proposer == view.me {
        true => 0,
        false => view.lease.lock().round_trip_ms(proposer).unwrap_or(DEFAULT_ROUND_TRIP_MS),
    };
    let network_ms = GRACE_ROUND_TRIPS * round_trip_ms.min(MAX_ROUND_TRIP_MS) + transfer_ms(bytes);
    (MIN_GRACE_MS + network_ms).min(MAX_GRACE_MS)
}

#[derive(Debug)]
struct Place {
    proposer: BrokerId,
    grace_ms: u64,
    expires_ms: u64,
    /// The stale proposals that it has made in this turn.
    stale: u32,
}

/// The queue of proposers. The first one has the turn.
#[derive(Debug, Default)]
struct Turns {
    queue: VecDeque<Place>,
    /// Whether a proposal of the first proposer is being processed.
    is_taken: bool,
}

impl Turns {
    /// Returns whether the proposal may be processed now; [`Self::release`] must then follow.
    /// Otherwise the proposer keeps its place if it calls again within `grace_ms`.
    fn try_take(&mut self, now_ms: u64, proposer: BrokerId, grace_ms: u64) -> bool {
        let writer = self.queue.front().filter(|_| self.is_taken).map(|place| place.proposer);
        self.queue.retain(|place| {
            place.expires_ms > now_ms || [Some(proposer), writer].contains(&Some(place.proposer))
        });
        let (expires_ms, has_room) = (now_ms + grace_ms, self.queue.len() < MAX_PROPOSERS);
        match self.queue.iter_mut().find(|place| place.proposer == proposer) {
            Some(place) => (place.grace_ms, place.expires_ms) = (grace_ms, expires_ms),
            None if has_room => {
                self.queue.push_back(Place { proposer, grace_ms, expires_ms, stale: 0 });
            }
            None => return false,
        }
        let is_first = self.queue.front().is_some_and(|place| place.proposer == proposer);
        let may_take = is_first && !self.is_taken;
        self.is_taken |= may_take;
        may_take
    }

    /// The proposal has been processed. If it `was_stale`, its proposer keeps the turn.
    fn release(&mut self, now_ms: u64, was_stale: bool) {
        assert!(self.is_taken, "a turn is released that was not taken");
        self.is_taken = false;
        match self.queue.front_mut() {
            Some(place) if was_stale && place.stale < MAX_STALE => {
                place.stale += 1;
                place.expires_ms = now_ms + place.grace_ms;
            }
            _ => drop(self.queue.pop_front()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NEAR: BrokerId = BrokerId(1);
    const FAR: BrokerId = BrokerId(2);
    const THIRD: BrokerId = BrokerId(3);

    #[test]
    fn proposers_are_served_one_at_a_time_in_order_of_arrival() {
        let mut turns = Turns::default();
        assert!(turns.try_take(0, NEAR, 100));
        assert!(!turns.try_take(500, FAR, 100), "a turn does not expire while it is used");
        assert!(!turns.try_take(501, THIRD, 100));
        assert!(!turns.try_take(502, NEAR, 100));
        turns.release(503, false);
        for next in [FAR, THIRD] {
            assert!(!turns.try_take(504, NEAR, 100));
            assert!(turns.try_take(504, next, 100));
            turns.release(504, false);
        }
        assert!(turns.try_take(505, NEAR, 100));
    }

    #[test]
    fn a_proposer_that_lost_has_the_next_turn_until_its_grace_period_ends() {
        for (retry_ms, keeps_turn) in [(1_009, true), (1_010, false)] {
            let mut turns = Turns::default();
            assert!(turns.try_take(0, FAR, 1_000));
            turns.release(10, true);
            assert_eq!(turns.try_take(retry_ms, NEAR, 100), !keeps_turn);
            assert_eq!(turns.try_take(retry_ms, FAR, 1_000), keeps_turn);
        }
    }

    #[test]
    fn a_proposer_that_stays_stale_does_not_keep_the_turn() {
        let mut turns = Turns::default();
        for _ in 0..=MAX_STALE {
            assert!(turns.try_take(0, FAR, 1_000));
            assert!(!turns.try_take(0, NEAR, 100));
            turns.release(0, true);
        }
        assert!(!turns.try_take(1, FAR, 1_000));
        assert!(turns.try_take(1, NEAR, 100));
    }
}
