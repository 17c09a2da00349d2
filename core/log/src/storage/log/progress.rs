//! The recovery progress of a log directory.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_wire::base::{HashSet, TopicPartition};
use parking_lot::Mutex;

use super::{Log, Recovery};

/// Recovery progress is logged each time this many more bytes have been scanned, which takes a few
/// seconds.
const LINE_EVERY: u64 = 4 << 30;

/// Counters of a log directory's recovery. Logs progress during a long recovery, and a summary once
/// the last log is open.
#[derive(Debug, Default)]
pub struct RecoveryProgress {
    /// Logs to open.
    logs_total: AtomicU64,
    /// Logs opened.
    logs_done: AtomicU64,
    /// Logs that had to be scanned.
    logs_scanned: AtomicU64,
    /// The bytes to scan as far as known; grows as logs are opened.
    bytes_total: AtomicU64,
    /// The bytes scanned, plus those skipped because they precede a recovery point.
    bytes_done: AtomicU64,
    /// The bytes truncated.
    bytes_truncated: AtomicU64,
    /// The logs that were truncated or found damaged.
    incomplete: Mutex<HashSet<TopicPartition>>,
    /// The logs with pending batches, until the broker has registered and so reported them.
    pending: Mutex<BTreeSet<TopicPartition>>,
}

impl RecoveryProgress {
    /// Creates the counters for a directory with `count` logs.
    #[must_use]
    pub(crate) fn of_logs(count: usize) -> Self {
        Self { logs_total: AtomicU64::new(count as u64), ..Self::default() }
    }

    /// Logs opened so far, and logs to open.
    #[must_use]
    #[cfg(test)]
    pub(crate) fn logs(&self) -> (u64, u64) {
        (get(&self.logs_done), get(&self.logs_total))
    }

    pub(super) fn will_scan(&self, bytes: u64) {
        self.bytes_total.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(super) fn scanned(&self, bytes: u64) {
        let before = self.bytes_done.fetch_add(bytes, Ordering::Relaxed);
        if before / LINE_EVERY != (before + bytes) / LINE_EVERY {
            tracing::info!("recovering logs: {self}");
        }
    }

    /// Whether recovery removed a torn tail from a partition's log, or found it damaged or cut.
    #[must_use]
    pub fn is_incomplete(&self, partition: &TopicPartition) -> bool {
        self.incomplete.lock().contains(partition)
    }

    /// The logs with pending batches that the metadata does not know of.
    #[must_use]
    pub fn unreported_pending(&self) -> BTreeSet<TopicPartition> {
        self.pending.lock().clone()
    }

    /// Records that the broker has reported [`Self::unreported_pending`].
    pub fn on_reported(&self) {
        self.pending.lock().clear();
    }

    pub(crate) fn found_incomplete(&self, partition: &TopicPartition) {
        self.incomplete.lock().insert(partition.clone());
    }

    pub(crate) fn found_pending(&self, partition: &TopicPartition) {
        self.pending.lock().insert(partition.clone());
    }

    pub(super) fn log_is_open(&self, log: &Log, recovery: &Recovery) {
        let mut segments = log.closed.iter().chain([&log.active]);
        if recovery.truncated_bytes > 0 || segments.any(|it| !it.corruptions().is_empty()) {
            self.found_incomplete(&log.partition);
        }
        self.bytes_truncated.fetch_add(recovery.truncated_bytes, Ordering::Relaxed);
        if recovery.segments > 0 {
            self.logs_scanned.fetch_add(1, Ordering::Relaxed);
        }
        let done = self.logs_done.fetch_add(1, Ordering::Relaxed) + 1;
        if done == get(&self.logs_total) && get(&self.logs_scanned) > 0 {
            tracing::info!("recovered logs: {self}");
        }
    }
}

fn get(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

impl fmt::Display for RecoveryProgress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} logs open, {} of them scanned, {} of {} MiB done, {} bytes truncated",
            get(&self.logs_done),
            get(&self.logs_total),
            get(&self.logs_scanned),
            get(&self.bytes_done) >> 20,
            get(&self.bytes_total) >> 20,
            get(&self.bytes_truncated)
        )
    }
}
