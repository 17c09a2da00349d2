//! Reserves file descriptors for the partitions' log files, so that connections cannot use them all
//! up.

use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::atomic::{AtomicU64, Ordering};

use rustix::process::{Resource, getrlimit};

/// The minimum number of file descriptors reserved for log files, provided that the process limit
/// is at least twice as high.
const MIN_RESERVED: u64 = 64;
/// The maximum number of file descriptors reserved for log files.
const MAX_RESERVED: u64 = 4_096;

/// The number of connections rejected, or not accepted, for lack of file descriptors.
static REJECTED: AtomicU64 = AtomicU64::new(0);

/// The number of file descriptors out of `limit` that are reserved for logs.
fn reserved(limit: u64) -> u64 {
    (limit / 8).clamp(MIN_RESERVED, MAX_RESERVED).min(limit / 2)
}

/// Whether a connection got one of the highest file descriptors, which are reserved for logs.
///
/// A new descriptor always gets the lowest free number. So if no connection keeps one of the
/// highest numbers, that many stay available for other uses, however many clients connect.
pub(super) fn is_reserved(socket: BorrowedFd<'_>) -> bool {
    // The limit can change while the process runs.
    let Some(limit) = getrlimit(Resource::Nofile).current else { return false };
    u64::try_from(socket.as_raw_fd()).is_ok_and(|number| number >= limit - reserved(limit))
}

/// Logs a rejected connection: the first one, then at exponentially growing intervals.
pub(super) fn log_rejection(listener: &str, error: Option<&io::Error>) {
    let refused = REJECTED.fetch_add(1, Ordering::Relaxed) + 1;
    if refused.is_power_of_two() {
        let limit = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let error = error.map(ToString::to_string);
        tracing::warn!(
            listener,
            refused,
            limit,
            error,
            "rejecting connections: too many open files, the remaining file descriptors are \
             reserved for logs. Raise the limit on open files (LimitNOFILE, ulimit -n), or have \
             clients close unused connections"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn some_are_kept_and_never_more_than_half() {
        let limits = [0, 10, 128, 256, 1_024, 20_000, 1 << 20, u64::MAX];
        let kept = limits.map(reserved);
        assert_eq!(kept, [0, 5, 64, 64, 128, 2_500, 4_096, 4_096]);
    }
}
