//! One share partition's part of the memory budget that all queues of a broker share.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// What a share partition may use whatever the others do, so that none stops for lack of memory.
const GUARANTEED_BYTES: usize = 16 << 10;
/// The size up to which a share partition may use the last quarter of the budget.
pub(super) const SMALL_BYTES: usize = 1 << 20;
/// The unit of accounting, which keeps a busy queue from writing to the shared counter.
const UNIT_BYTES: usize = 4 << 10;

pub(super) struct MemoryShare {
    /// The bytes of all share partitions.
    total: Arc<AtomicUsize>,
    own: usize,
}

impl MemoryShare {
    pub(super) fn new(total: &Arc<AtomicUsize>) -> Self {
        Self { total: Arc::clone(total), own: 0 }
    }

    /// Records that the share partition uses `bytes`, and returns the size to which it may grow.
    pub(super) fn update(&mut self, bytes: usize, budget: usize) -> usize {
        let bytes = bytes - bytes % UNIT_BYTES;
        if bytes != self.own {
            self.total.fetch_add(bytes.wrapping_sub(self.own), Ordering::Relaxed);
            self.own = bytes;
        }
        let free = budget.saturating_sub(self.total.load(Ordering::Relaxed) - self.own);
        free.saturating_sub(budget / 4).max(free.clamp(GUARANTEED_BYTES, SMALL_BYTES))
    }
}

impl Drop for MemoryShare {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Ordering::Relaxed);
    }
}
