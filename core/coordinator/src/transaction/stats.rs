//! Counters that all transaction coordinators of a broker share, for metrics.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

/// The shared counters.
#[derive(Debug, Default)]
pub struct TransactionStats {
    pub(super) committed: AtomicU64,
    pub(super) aborted: AtomicU64,
    pub(super) timed_out: AtomicU64,
    pub(super) ids: AtomicU64,
    pub(super) open: AtomicU64,
    pub(super) id_bytes: AtomicU64,
    pub(super) max_id_bytes: AtomicU64,
}

/// A reading of [`TransactionStats`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// Decisions to commit.
    pub committed: u64,
    /// Decisions to abort, for any reason.
    pub aborted: u64,
    /// Decisions to abort because of a timeout.
    pub timed_out: u64,
    /// The transactional ids that are coordinated now.
    pub ids: u64,
    /// Those of them with a transaction that is ongoing or waits for markers.
    pub open: u64,
    /// The estimated memory of the ids.
    pub id_bytes: u64,
    /// The sum of the coordinators' budgets for it.
    pub max_id_bytes: u64,
}

impl TransactionStats {
    /// Reads the counters.
    #[must_use]
    pub fn read(&self) -> TransactionCounts {
        TransactionCounts {
            committed: self.committed.load(Relaxed),
            aborted: self.aborted.load(Relaxed),
            timed_out: self.timed_out.load(Relaxed),
            ids: self.ids.load(Relaxed),
            open: self.open.load(Relaxed),
            id_bytes: self.id_bytes.load(Relaxed),
            max_id_bytes: self.max_id_bytes.load(Relaxed),
        }
    }
}

/// Replaces one coordinator's share `before` of `gauge` with `after`.
pub(super) fn adjust(gauge: &AtomicU64, before: usize, after: usize) {
    if before != after {
        gauge.fetch_add((after as u64).wrapping_sub(before as u64), Relaxed);
    }
}
