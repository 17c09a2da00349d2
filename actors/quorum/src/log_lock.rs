//! The lock that lets one owner at a time open the metadata log, and what a process remembers
//! about its log from one owner to the next.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::{Mutex, OwnedMutexGuard};

use super::types::LogId;

/// The right to have the metadata log open. A controller that panicked releases it when the last of
/// its tasks has ended, so that its successor never writes at the same time.
#[derive(Clone, Debug, Default)]
pub struct LogLock {
    mutex: Arc<Mutex<()>>,
    history: Arc<History>,
}

#[derive(Debug, Default)]
struct History {
    /// The number of entries that this process has applied.
    applied: AtomicU64,
    /// Whether this process has caught up with a leader.
    has_caught_up: AtomicBool,
    /// Why the log must not be used again.
    failure: OnceLock<String>,
}

/// The held lock, shared by all that write in the log's directory.
#[derive(Clone, Debug)]
pub(super) struct LogGuard {
    _held: Arc<OwnedMutexGuard<()>>,
    history: Arc<History>,
}

impl LogLock {
    /// Waits until nobody has the log open.
    pub(super) async fn acquire(&self) -> LogGuard {
        let held = Arc::new(Arc::clone(&self.mutex).lock_owned().await);
        LogGuard { _held: held, history: Arc::clone(&self.history) }
    }

    /// Whether an earlier owner has caught up, so that the log is as new as all else on this node.
    pub(super) fn has_caught_up(&self) -> bool {
        self.history.has_caught_up.load(Ordering::Relaxed)
    }

    pub(super) fn on_caught_up(&self) {
        self.history.has_caught_up.store(true, Ordering::Relaxed);
    }

    /// Why the log must not be used again, if so.
    pub(super) fn failure(&self) -> Option<&str> {
        self.history.failure.get().map(String::as_str)
    }

    /// Bars this process from using the log again. The first reason is kept.
    pub(super) fn fail(&self, reason: String) {
        self.history.failure.get_or_init(|| reason);
    }

    /// Fails the log if it has fewer `entries` than this process has applied. The broker must not
    /// take a log that was removed under it for the deletion of all topics.
    pub(super) fn verify_length(&self, entries: u64) {
        let applied = self.history.applied.load(Ordering::Relaxed);
        if entries < applied {
            self.fail(format!(
                "the metadata log had {applied} entries and now has {entries}: it was removed or \
                 replaced while the broker was running"
            ));
        }
    }
}

impl LogGuard {
    /// The entries up to `last` are applied.
    pub(super) fn on_applied(&self, last: &LogId) {
        self.history.applied.fetch_max(last.index + 1, Ordering::Relaxed);
    }
}
