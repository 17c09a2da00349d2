//! Accounts for the memory used by the members of all groups on a broker.
//!
//! Kafka does not limit this memory: it keeps a member's metadata until the session expires, which
//! may take half an hour. The limit here is far above what legitimate members need.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ottla_wire::base::{LogLimit, Tick};

use super::GroupId;

/// The maximum bytes for all group members on a broker: enough for a million typical members.
const MAX_TOTAL_BYTES: usize = 512 << 20;

/// Members above this size are only admitted while all members together stay within half of
/// the limit, so that a few large members cannot lock out many small ones.
pub(super) const LARGE_MEMBER_BYTES: usize = 16 << 10;

/// Tracks the memory used by members. Clones share the counter.
#[derive(Clone, Debug)]
pub struct MemberMemory {
    max_bytes: usize,
    held: Arc<AtomicUsize>,
    /// The number of members whose heartbeat interval the broker chooses.
    members: Arc<AtomicU64>,
    warnings: Arc<LogLimit<60_000>>,
}

impl Default for MemberMemory {
    fn default() -> Self {
        Self::at_most(MAX_TOTAL_BYTES)
    }
}

impl MemberMemory {
    /// Lowers the usual limit to `bytes`.
    #[must_use]
    pub fn at_most(bytes: usize) -> Self {
        Self {
            max_bytes: bytes.min(MAX_TOTAL_BYTES),
            held: Arc::default(),
            members: Arc::default(),
            warnings: Arc::default(),
        }
    }

    /// Whether a member may grow from `before` to `after` bytes.
    pub(super) fn allows(&self, before: usize, after: usize) -> bool {
        let limit = if after > LARGE_MEMBER_BYTES { self.max_bytes / 2 } else { self.max_bytes };
        let grown = after.saturating_sub(before);
        grown == 0 || self.held.load(Ordering::Relaxed).saturating_add(grown) <= limit
    }

    /// Logs that a member was rejected, at most once a minute.
    pub(super) fn warn_full(&self, now: Tick, group: &GroupId, size: usize) {
        if self.warnings.allows(now.monotonic_ms) {
            let held = self.held.load(Ordering::Relaxed);
            tracing::warn!(group = %group, size, held, "group member memory limit exceeded");
        }
    }

    /// Accounts for `bytes` until the returned reservation is dropped.
    pub(super) fn reserve(&self, bytes: usize) -> Reservation {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Reservation { of: Some(self.clone()), bytes, members: 0 }
    }

    /// Like [`Self::reserve`], and counts towards [`Self::members`].
    pub(super) fn reserve_member(&self, bytes: usize) -> Reservation {
        let mut reservation = self.reserve(bytes);
        reservation.members = 1;
        self.members.fetch_add(1, Ordering::Relaxed);
        reservation
    }

    /// The number of members in all but the classic groups.
    pub(super) fn members(&self) -> u64 {
        self.members.load(Ordering::Relaxed)
    }
}

/// The memory accounted to one member.
#[derive(Default)]
pub(super) struct Reservation {
    of: Option<MemberMemory>,
    bytes: usize,
    members: u64,
}

impl Reservation {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Clone for Reservation {
    /// The clone reserves the same amount again.
    fn clone(&self) -> Self {
        self.of.as_ref().map_or_else(Self::default, |of| of.reserve(self.bytes))
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        if let Some(of) = &self.of {
            of.members.fetch_sub(self.members, Ordering::Relaxed);
            of.held.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({})", self.bytes)
    }
}
