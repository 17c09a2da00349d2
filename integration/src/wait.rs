//! Helpers that wait for a condition instead of sleeping for a fixed time.

use std::time::{Duration, Instant};

/// The interval between two polls of a condition.
const PAUSE: Duration = Duration::from_millis(2);

/// Polls a condition until it returns `Some`, or returns `None` once `limit` has passed.
pub fn poll_until<T>(limit: Duration, mut look: impl FnMut() -> Option<T>) -> Option<T> {
    let started = Instant::now();
    loop {
        if let Some(found) = look() {
            return Some(found);
        }
        if started.elapsed() > limit {
            return None;
        }
        std::thread::park_timeout(PAUSE);
    }
}

/// Like [`poll_until`], but panics with `what` on timeout.
#[track_caller]
pub fn wait_for<T>(what: &str, limit: Duration, look: impl FnMut() -> Option<T>) -> T {
    match poll_until(limit, look) {
        Some(found) => found,
        None => panic!("waited {limit:?} in vain for {what}"),
    }
}
