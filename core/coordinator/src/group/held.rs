//! What members hold in memory, counted over all groups of a broker, and given back when they go.
//!
//! Kafka sets no limit: it keeps whatever a member says of itself until its session is over, which
//! may take half an hour. Here there is one, far above what honest members bring.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use ottla_wire::base::Tick;

use super::GroupId;

/// The most that all members of a broker's groups may hold: a million of ordinary ones.
const MOST: usize = 512 << 20;

/// Members that hold more than this get no more than half of it together, so that a few large ones
/// do not keep the many small ones out.
pub(super) const LARGE: usize = 16 << 10;

/// Counts what members hold. Clones count together.
#[derive(Clone, Debug, Default)]
pub struct MemberMemory {
    held: Arc<AtomicUsize>,
    /// When it was last said that there is no room.
    said: Arc<AtomicU64>,
}

impl MemberMemory {
    /// Whether somebody who holds `before` may hold `after`.
    pub(super) fn allows(&self, before: usize, after: usize) -> bool {
        let limit = if after > LARGE { MOST / 2 } else { MOST };
        let grown = after.saturating_sub(before);
        grown == 0 || self.held.load(Ordering::Relaxed).saturating_add(grown) <= limit
    }

    /// Says that a member is refused, once in a minute.
    pub(super) fn say_full(&self, now: Tick, group: &GroupId, size: usize) {
        let minute = now.monotonic_ms / 60_000 + 1;
        if self.said.swap(minute, Ordering::Relaxed) != minute {
            let held = self.held.load(Ordering::Relaxed);
            tracing::warn!(group = %group, size, held, "a member brings more than can be held");
        }
    }

    /// Notes that somebody holds so many bytes, until the share is dropped.
    pub(super) fn take(&self, bytes: usize) -> Share {
        self.held.fetch_add(bytes, Ordering::Relaxed);
        Share { of: Some(self.clone()), bytes }
    }
}

/// What one member holds.
#[derive(Default)]
pub(super) struct Share {
    of: Option<MemberMemory>,
    bytes: usize,
}

impl Share {
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Clone for Share {
    /// The copy is counted, too.
    fn clone(&self) -> Self {
        self.of.as_ref().map_or_else(Self::default, |of| of.take(self.bytes))
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some(of) = &self.of {
            of.held.fetch_sub(self.bytes, Ordering::Relaxed);
        }
    }
}

impl fmt::Debug for Share {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Share({})", self.bytes)
    }
}
