//! Limits the produce rate, like Kafka's `ThroughputThrottler`.

use std::time::Duration;

/// The shortest sleep. Shorter delays between records are added up until they reach this, and then
/// slept at once.
const MIN_SLEEP_NS: i128 = 2_000_000;

/// Enforces a rate by telling the caller how long to sleep.
#[derive(Debug)]
pub(crate) struct Throttle {
    target: f64,
    sleep_time_ns: i128,
    deficit_ns: i128,
    started_ms: i64,
}

impl Throttle {
    /// Creates a throttle of `target` records per second, counted from `started_ms`. A negative
    /// target means no limit.
    pub(crate) fn new(target: f64, started_ms: i64) -> Self {
        #[expect(clippy::cast_possible_truncation, reason = "a sleep time in nanoseconds")]
        let sleep_time_ns =
            if target > 0.0 { (1e9 / target) as i128 } else { i128::from(i64::MAX) };
        Self { target, sleep_time_ns, deficit_ns: 0, started_ms }
    }

    /// Returns how long to sleep before the next record, given that `so_far` were sent by `now_ms`.
    pub(crate) fn delay(&mut self, so_far: u64, now_ms: i64) -> Option<Duration> {
        if self.target < 0.0 {
            return None;
        }
        #[expect(clippy::cast_precision_loss, reason = "seconds and records of one run")]
        let (elapsed, so_far) = ((now_ms - self.started_ms).max(1) as f64 / 1000.0, so_far as f64);
        // `elapsed` is at least 1 ms, so the rate is limited in the first millisecond too. Kafka's
        // Java tool does not need that, because its first record waits for metadata.
        let ahead = so_far / elapsed > self.target;
        // With a target of zero, only the first record is sent.
        if self.target == 0.0 {
            return Some(Duration::MAX);
        }
        if !ahead {
            return None;
        }
        self.deficit_ns += self.sleep_time_ns;
        if self.deficit_ns < MIN_SLEEP_NS {
            return None;
        }
        let rest = u64::try_from(self.deficit_ns).unwrap_or(u64::MAX);
        self.deficit_ns = 0;
        Some(Duration::from_nanos(rest))
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::Throttle;

    #[test]
    fn short_pauses_accumulate() {
        let mut throttle = Throttle::new(1000.0, 0);
        assert_eq!(throttle.delay(1, 0), None);
        assert_eq!(throttle.delay(5, 10), None);
        assert_eq!(throttle.delay(11, 10), None);
        assert_eq!(throttle.delay(12, 10), Some(Duration::from_millis(2)));
        let mut slow = Throttle::new(10.0, 0);
        assert_eq!(slow.delay(2, 100), Some(Duration::from_millis(100)));
        // The rate also applies at time 0, before the clock has advanced, so there is no initial
        // burst.
        let mut begins = Throttle::new(10.0, 0);
        assert_eq!(begins.delay(0, 0), None);
        assert_eq!(begins.delay(1, 0), Some(Duration::from_millis(100)));
    }

    #[test]
    fn a_negative_rate_is_no_limit() {
        let mut throttle = Throttle::new(-1.0, 0);
        assert_eq!(throttle.delay(1_000_000, 1), None);
        assert_eq!(Throttle::new(0.0, 0).delay(1, 1), Some(Duration::MAX));
    }
}
