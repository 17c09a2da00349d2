//! Counts the committed offsets of all groups on a broker against a memory budget.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// The memory that a committed offset takes, with its share of its group's.
const OFFSET_BYTES: usize = 200;
/// The largest budget: over a million offsets.
const MAX_BYTES: usize = 256 << 20;

/// One coordinator's part of the count. A clone shares the budget, and has counted nothing yet.
#[derive(Debug)]
pub struct OffsetMemory {
    max_offsets: usize,
    total: Arc<AtomicUsize>,
    own: usize,
}

impl OffsetMemory {
    /// Lowers the usual budget to `bytes`.
    #[must_use]
    pub fn at_most(bytes: usize) -> Self {
        Self { max_offsets: bytes.min(MAX_BYTES) / OFFSET_BYTES, total: Arc::default(), own: 0 }
    }

    /// Replaces this coordinator's count, and returns its share of the offsets beyond the budget.
    pub(super) fn update(&mut self, offsets: usize) -> usize {
        self.total.fetch_add(offsets, Ordering::Relaxed);
        let before = std::mem::replace(&mut self.own, offsets);
        let total = self.total.fetch_sub(before, Ordering::Relaxed) - before;
        (total.saturating_sub(self.max_offsets) * offsets).div_ceil(total.max(1))
    }
}

impl Default for OffsetMemory {
    fn default() -> Self {
        Self::at_most(MAX_BYTES)
    }
}

impl Clone for OffsetMemory {
    fn clone(&self) -> Self {
        Self { max_offsets: self.max_offsets, total: Arc::clone(&self.total), own: 0 }
    }
}

impl Drop for OffsetMemory {
    fn drop(&mut self) {
        self.total.fetch_sub(self.own, Ordering::Relaxed);
    }
}
