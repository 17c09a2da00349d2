//! File descriptors that connections leave to the logs.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, getrlimit};

/// The least that is kept, where the process may have twice as many.
const LEAST: u64 = 64;
/// The most that is kept.
const MOST: u64 = 4_096;

/// Connections that were refused, or could not be accepted, for want of descriptors.
static REFUSED: AtomicU64 = AtomicU64::new(0);

/// How many of `limit` descriptors are kept for logs.
fn kept(limit: u64) -> u64 {
    (limit / 8).clamp(LEAST, MOST).min(limit / 2)
}

/// Whether a connection took one of the last descriptors, which are the logs'.
///
/// A new one always gets the lowest number that is free. So if no connection keeps one of the
/// highest numbers, as many are free for others, however many connections come.
pub(super) fn is_kept(socket: BorrowedFd<'_>) -> bool {
    // the limit of a running process may be changed
    let Some(limit) = getrlimit(Resource::Nofile).current else { return false };
    u64::try_from(socket.as_raw_fd()).is_ok_and(|number| number >= limit - kept(limit))
}

/// Says that a connection was refused: the first time, and ever more seldom.
pub(super) fn refused(listener: &str, error: Option<&io::Error>) {
    let refused = REFUSED.fetch_add(1, Ordering::Relaxed) + 1;
    if refused.is_power_of_two() {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let error = error.map(ToString::to_string);
        tracing::warn!(
            listener,
            refused,
            limit,
            error,
            "connections are refused: the file descriptors that are left are kept for logs. Raise \
             the limit on open files (LimitNOFILE, ulimit -n), or have clients close connections \
             they do not use"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_are_kept_and_never_more_than_half() {
        let limits = [0, 10, 128, 256, 1_024, 20_000, 1 << 20, u64::MAX];
        let kept = limits.map(kept);
        assert_eq!(kept, [0, 5, 64, 64, 128, 2_500, 4_096, 4_096]);
    }
}
