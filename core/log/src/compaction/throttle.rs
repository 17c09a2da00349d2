//! The cleaner's I/O throttle, `log.cleaner.io.max.bytes.per.second`.

use ottla_wire::base::Tick;

/// The unused allowance that is kept, in milliseconds, to make up for timers that fire late.
const MAX_CREDIT_MS: f64 = 100.0;

/// The bytes that the cleaner has moved beyond its allowance. They are repaid at the rate that
/// applies at the time, so a change of the setting also affects a wait that has begun.
#[derive(Debug, Default)]
pub struct Throttle {
    debt: f64,
    updated_ms: u64,
}

impl Throttle {
    /// Counts `bytes` of I/O, and returns the milliseconds to wait before any more. A rate that is
    /// not positive means no limit.
    pub fn on_io(&mut self, now: Tick, bytes: u64, bytes_per_second: f64) -> u64 {
        let elapsed_ms = now.monotonic_ms.saturating_sub(self.updated_ms);
        self.updated_ms = now.monotonic_ms;
        let rate = bytes_per_second / 1000.0;
        if !rate.is_finite() || rate <= 0.0 {
            self.debt = 0.0;
            return 0;
        }
        self.debt =
            (self.debt - elapsed_ms as f64 * rate).max(-MAX_CREDIT_MS * rate) + bytes as f64;
        (self.debt / rate).ceil() as u64
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn io_is_held_to_the_rate_and_idle_time_saves_up_little() {
        let (mut throttle, mut now) = (Throttle::default(), Tick::at(3_600_000));
        for _ in 0..100 {
            now = now.plus_ms(throttle.on_io(now, 50_000, 1_000_000.0));
        }
        assert_eq!(now, Tick::at(3_600_000 + 4_900));
    }

    #[test]
    fn a_new_rate_applies_to_a_wait_that_has_begun() {
        let mut throttle = Throttle::default();
        assert_eq!(throttle.on_io(Tick::at(0), 1_000_000, 1000.0), 1_000_000);
        for unlimited in [f64::MAX, f64::INFINITY, 0.0, -1.0, f64::NAN] {
            let mut throttle = Throttle { ..throttle };
            assert_eq!(throttle.on_io(Tick::at(1000), 0, unlimited), 0);
            assert!(throttle.on_io(Tick::at(1000), 10_000, 1000.0) >= 9_900);
        }
    }
}
