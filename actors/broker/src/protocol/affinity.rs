//! Core affinity: decides which core should serve a connection.
//!
//! A client that uses one partition and waits for each response causes two thread wake-ups per
//! request if its connection is on a different core than the partition. Such a connection moves to
//! the partition's core. A connection with many requests in flight stays where it is: passing its
//! requests between cores slows it little, and two cores give more throughput than one.

use std::time::Duration;

use ottla_runtime::monotonic_ms;

/// The number of consecutive responses from one other core after which a connection considers
/// moving there.
const STREAK: u32 = 16;
/// A connection considers moving to another core after `STREAK` consecutive responses from there.
/// That number doubles each time the connection moves or finds the other core too busy, up to this
/// many times.
const MAX_DOUBLINGS: u32 = 8;
/// The minimum period over which a core's load is measured before a connection moves to it.
const SAMPLE_MS: u64 = 5;

/// Tracks a connection's core and the core that its responses come from.
#[derive(Debug, Default)]
pub(super) struct CoreAffinity {
    home: usize,
    /// The most recent core, other than `home`, that produced a response for this connection.
    other: usize,
    streak: u32,
    doublings: u32,
    /// The start of a load measurement: a timestamp, and the total busy time of core `other` at
    /// that moment.
    sample: Option<(u64, Duration)>,
}

impl CoreAffinity {
    /// Creates the tracker for a connection that is on core `home` and has changed cores `moves`
    /// times to follow its responses.
    pub(super) fn new(home: usize, moves: u32) -> Self {
        Self { home, doublings: moves, ..Self::default() }
    }

    /// Records a response produced on `core`. `None` is a response that gives no reason to change
    /// cores, and resets the count of consecutive responses.
    pub(super) fn record(&mut self, core: Option<usize>) {
        match core {
            Some(core) if core != self.home && core == self.other => self.streak += 1,
            Some(core) if core != self.home => {
                (self.other, self.streak, self.sample) = (core, 1, None);
            }
            _ => (self.streak, self.sample) = (0, None),
        }
    }

    /// Whether enough consecutive responses came from one other core to [`decide`](Self::decide)
    /// about moving the connection there.
    pub(super) fn wants_to_move(&self) -> bool {
        self.streak >= STREAK << self.doublings.min(MAX_DOUBLINGS)
    }

    /// Returns the core to move the connection to: the one that produces its responses, if that
    /// core is idle more than half of the time. `busy` returns a core's total busy time.
    pub(super) fn decide(&mut self, busy: impl Fn(usize) -> Duration) -> Option<usize> {
        if !self.wants_to_move() {
            return None;
        }
        let (now, spent) = (monotonic_ms(), busy(self.other));
        let Some((since, before)) = self.sample else {
            (self.streak, self.sample) = (0, Some((now, spent)));
            return None;
        };
        let passed = now.saturating_sub(since);
        if passed < SAMPLE_MS {
            self.streak = 0;
            return None;
        }
        if spent.saturating_sub(before) * 2 < Duration::from_millis(passed) {
            return Some(self.other);
        }
        self.doublings += 1;
        (self.streak, self.sample) = (0, None);
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDLE: Duration = Duration::ZERO;

    fn record_responses(affinity: &mut CoreAffinity, core: usize, count: u32) {
        (0..count).for_each(|_| affinity.record(Some(core)));
    }

    /// Calls `decide` once to start measuring the load of `core`, and again when the measurement
    /// has lasted long enough.
    fn decide(
        affinity: &mut CoreAffinity,
        core: usize,
        busy: Duration,
        count: u32,
    ) -> Option<usize> {
        record_responses(affinity, core, count);
        assert_eq!(affinity.decide(|_| IDLE), None);
        let since = monotonic_ms();
        while monotonic_ms() < since + 2 * SAMPLE_MS {
            std::thread::yield_now();
        }
        record_responses(affinity, core, count);
        affinity.decide(|_| busy)
    }

    #[test]
    fn a_streak_of_answers_from_an_idle_core_moves_a_connection() {
        let mut affinity = CoreAffinity::new(0, 0);
        assert_eq!(decide(&mut affinity, 1, IDLE, STREAK), Some(1));
    }

    #[test]
    fn a_busy_core_rejects_migrations_and_retries_back_off() {
        let mut affinity = CoreAffinity::new(0, 0);
        assert_eq!(decide(&mut affinity, 1, Duration::from_secs(9), STREAK), None);
        record_responses(&mut affinity, 1, STREAK);
        assert!(!affinity.wants_to_move());
        record_responses(&mut affinity, 1, STREAK);
        assert!(affinity.wants_to_move());
    }

    #[test]
    fn answers_from_home_or_from_several_cores_keep_it() {
        let mut affinity = CoreAffinity::new(0, 0);
        for core in [0, 1, 2].into_iter().cycle().take(100) {
            affinity.record(Some(core));
            assert!(!affinity.wants_to_move());
        }
        record_responses(&mut affinity, 1, STREAK - 1);
        affinity.record(None);
        record_responses(&mut affinity, 1, 1);
        assert!(!affinity.wants_to_move());
    }

    #[test]
    fn each_move_needs_a_longer_streak() {
        let mut affinity = CoreAffinity::new(1, 2);
        record_responses(&mut affinity, 0, STREAK * 4 - 1);
        assert!(!affinity.wants_to_move());
        record_responses(&mut affinity, 0, 1);
        assert!(affinity.wants_to_move());
        let mut old = CoreAffinity::new(1, 1_000);
        record_responses(&mut old, 0, STREAK << MAX_DOUBLINGS);
        assert!(old.wants_to_move());
    }
}
