//! The rate limit of a log line that would otherwise repeat for as long as its cause lasts.

use std::sync::atomic::{AtomicU64, Ordering};

/// Allows a log line at once, and then at most once per `INTERVAL_MS`. Threads may share it.
#[derive(Debug, Default)]
pub struct LogLimit<const INTERVAL_MS: u64> {
    next_ms: AtomicU64,
}

impl<const INTERVAL_MS: u64> LogLimit<INTERVAL_MS> {
    /// Whether to log the line at the monotonic time `now_ms`. If so, a new interval begins.
    #[must_use]
    pub fn allows(&self, now_ms: u64) -> bool {
        let (due_ms, next_ms) =
            (self.next_ms.load(Ordering::Relaxed), now_ms.saturating_add(INTERVAL_MS));
        now_ms >= due_ms
            && self
                .next_ms
                .compare_exchange(due_ms, next_ms, Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_interval_counts_from_the_last_line() {
        let limit = LogLimit::<10>::default();
        let allowed = [0, 0, 9, 10, 25, 34, 35].map(|now_ms| limit.allows(now_ms));
        assert_eq!(allowed, [true, false, false, true, true, false, true]);
    }
}
