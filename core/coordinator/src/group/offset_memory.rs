//! Counts the groups of a broker, their offsets and their share partitions against a memory budget.
//!
//! These outlast their clients and are loaded at each start, so a broker must not store more than
//! it can load. Only the creation of a group is refused: one that exists can always commit, and
//! what the log has is always loaded. Another broker may hold a share partition's state, but on
//! average each holds as much as it counts.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LogLimit, Tick};

use super::GroupCoordinator;

/// The memory of a group without members and offsets.
pub(super) const GROUP_BYTES: usize = 1_000;
/// Offsets outlast their retention only within this, or half of the budget: over a million of them.
const MAX_OUTLASTING_BYTES: usize = 256 << 20;
/// The one group that the brokers form themselves, without which no connector runs.
const CONNECT_GROUP: &str = "__connect";

/// A coordinator's or a group's part of the count. A clone shares the budget, and starts at zero.
#[derive(Debug)]
pub struct OffsetMemory {
    max_bytes: usize,
    total: Arc<AtomicUsize>,
    own: usize,
    warnings: Arc<LogLimit<60_000>>,
}

impl OffsetMemory {
    /// What frees this memory, for messages.
    pub const REMEDY: &str = "reuse group ids, delete unused groups (`ottla groups ID --delete`), \
                              set offsets.retention.minutes, or raise the broker's memory limit";

    /// A budget of `max_bytes`, beyond which no group is created.
    #[must_use]
    pub fn at_most(max_bytes: usize) -> Self {
        Self { max_bytes, total: Arc::default(), own: 0, warnings: Arc::default() }
    }

    /// The estimated bytes of all coordinators.
    #[must_use]
    pub fn used(&self) -> usize {
        self.total.load(Ordering::Relaxed)
    }

    /// The budget in bytes.
    #[must_use]
    pub fn limit(&self) -> usize {
        self.max_bytes
    }

    /// This coordinator's share of the bytes beyond those in which offsets outlast the retention.
    pub(super) fn excess(&self) -> usize {
        let total = self.used();
        let excess = total.saturating_sub(MAX_OUTLASTING_BYTES.min(self.max_bytes / 2));
        let share = (excess as u128 * self.own as u128).div_ceil(total.max(1) as u128);
        usize::try_from(share).unwrap_or(usize::MAX)
    }

    /// Logs what holds the memory from three quarters of the budget on, at most once a minute.
    pub(super) fn warn_if_short(&self, now: Tick) {
        let (used, limit) = (self.used(), self.max_bytes);
        if used >= limit / 4 * 3 && self.warnings.allows(now.monotonic_ms) {
            tracing::warn!(
                used,
                limit,
                "groups and their offsets are near their memory budget, or at it, where new groups \
                 are refused: {}",
                Self::REMEDY
            );
        }
    }

    /// Replaces this part of the count.
    pub(super) fn set(&mut self, bytes: usize) {
        // Most commits replace offsets, and need not touch the shared counter.
        if bytes != self.own {
            self.total.fetch_add(bytes.wrapping_sub(self.own), Ordering::Relaxed);
            self.own = bytes;
        }
    }
}

impl Default for OffsetMemory {
    fn default() -> Self {
        Self::at_most(usize::MAX)
    }
}

impl Clone for OffsetMemory {
    fn clone(&self) -> Self {
        let (total, warnings) = (Arc::clone(&self.total), Arc::clone(&self.warnings));
        Self { max_bytes: self.max_bytes, total, own: 0, warnings }
    }
}

impl Drop for OffsetMemory {
    fn drop(&mut self) {
        self.set(0);
    }
}

impl GroupCoordinator {
    /// Brings this coordinator's part of the count up to date.
    pub(super) fn count_memory(&mut self) {
        let groups = (self.groups.len() + self.modern.len()) * GROUP_BYTES;
        self.offset_memory.set(groups + self.offsets.bytes() + self.pending_offsets.bytes());
    }

    /// Fails if the group does not exist, and the broker has no memory for another one.
    pub(super) fn check_memory_for(&mut self, now: Tick, id: &str) -> Result<(), ResponseError> {
        // A group without members exists only once its first commit is written.
        if self.type_of(id).is_some() || self.writes.is_busy(id) || id == CONNECT_GROUP {
            return Ok(());
        }
        self.count_memory();
        self.offset_memory.warn_if_short(now);
        match self.offset_memory.used() < self.offset_memory.limit() {
            true => Ok(()),
            false => Err(ResponseError::PolicyViolation),
        }
    }
}
