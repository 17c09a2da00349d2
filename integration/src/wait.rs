//! Helpers that wait for a condition instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// The bounds of the pause between two polls. Within them it is as long as the last poll took, so
/// that a condition that starts a process does not take a core from the brokers that it waits for.
const MIN_PAUSE: Duration = Duration::from_millis(2);
const MAX_PAUSE: Duration = Duration::from_millis(100);

/// Polls a condition until it returns `Some`, or returns `None` once `limit` has passed.
pub fn poll_until<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        let polled = Instant::now();
        if let Some(found) = check() {
            return Some(found);
        }
        if started.elapsed() > limit {
            return None;
        }
        std::thread::park_timeout(polled.elapsed().clamp(MIN_PAUSE, MAX_PAUSE));
    }
}

/// Like [`poll_until`], but panics with `what` on timeout.
#[track_caller]
pub fn wait_for<T>(what: &str, limit: Duration, check: impl FnMut() -> Option<T>) -> T {
    match poll_until(limit, check) {
        Some(found) => found,
        None => panic!("waited {limit:?} in vain for {what}"),
    }
}
