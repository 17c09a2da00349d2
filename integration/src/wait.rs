//! Helpers that wait for a condition instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// The interval between two polls of a condition.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Polls a condition until it returns `Some`, or returns `None` once `limit` has passed.
pub fn poll_until<T>(limit: Duration, mut check: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = check() {
            return Some(found);
        }
        if started.elapsed() > limit {
            return None;
        }
        std::thread::park_timeout(POLL_INTERVAL);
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
