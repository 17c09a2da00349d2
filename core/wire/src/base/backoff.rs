//! Exponential backoff. It has no jitter and reads no clock, so state machines can use it.

use std::time::Duration;

/// A delay that doubles with each failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backoff {
    /// The delay after the first failure.
    pub initial: Duration,
    /// The longest delay.
    pub max: Duration,
}

impl Default for Backoff {
    fn default() -> Self {
        Self::from_millis(10, 5_000)
    }
}

impl Backoff {
    /// A backoff with the first and the longest delay in milliseconds.
    #[must_use]
    pub const fn from_millis(initial: u64, max: u64) -> Self {
        Self { initial: Duration::from_millis(initial), max: Duration::from_millis(max) }
    }

    /// The delay after this many consecutive failures, counted from 1.
    #[must_use]
    pub fn delay(&self, failures: u32) -> Duration {
        self.initial.saturating_mul(2_u32.saturating_pow(failures.saturating_sub(1))).min(self.max)
    }

    /// [`Self::delay`] in whole milliseconds.
    #[must_use]
    pub fn delay_ms(&self, failures: u32) -> u64 {
        u64::try_from(self.delay(failures).as_millis()).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_delay_doubles_up_to_the_maximum() {
        let delays = [0, 1, 2, 3, 4, u32::MAX].map(|it| Backoff::from_millis(5, 30).delay_ms(it));
        assert_eq!(delays, [5, 5, 10, 20, 30, 30]);
        assert_eq!(Backoff::from_millis(u64::MAX, u64::MAX).delay_ms(u32::MAX), u64::MAX);
    }
}
