//! Keeps retention from deleting the segments that a pass of the cleaner or a repair is rewriting.
//!
//! Such work may take longer than the interval of the retention check. If every check cancelled it,
//! it would never end on a busy log. So retention waits, as it does for Kafka's cleaner, unless the
//! disk is full. The log start offset still moves when records are deleted on request.

use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Weak};

use ottla_wire::base::Offset;
use parking_lot::Mutex;

use super::Log;

/// Holds a log's segments until its last clone is dropped.
#[derive(Clone, Debug)]
pub(crate) struct RetentionHold {
    /// The offset from which segments are held.
    from: Arc<AtomicI64>,
}

impl RetentionHold {
    /// Lets retention delete the segments that end at or before `offset`.
    pub(crate) fn release_below(&self, offset: Offset) {
        self.from.store(offset.0, Ordering::Release);
    }
}

/// The holds on one log.
#[derive(Debug, Default)]
pub(super) struct Holds {
    taken: Mutex<Vec<Weak<AtomicI64>>>,
    /// Whether the last retention check had to leave a segment.
    pub(super) delays_retention: bool,
    /// The offset from which records are not deleted by age, because a queue may wait for them.
    unfinished_from: Option<Offset>,
}

impl Holds {
    /// The offset from which segments are held.
    fn held_from(&self) -> Option<Offset> {
        let taken = self.taken.lock();
        taken.iter().filter_map(Weak::upgrade).map(|it| Offset(it.load(Ordering::Acquire))).min()
    }
}

impl Log {
    /// Holds all segments.
    pub(crate) fn hold_retention(&self) -> RetentionHold {
        let from = Arc::new(AtomicI64::new(0));
        let mut taken = self.holds.taken.lock();
        taken.retain(|hold| hold.strong_count() > 0);
        taken.push(Arc::downgrade(&from));
        RetentionHold { from }
    }

    /// Keeps the records from `offset` on, whatever their age.
    pub(crate) fn keep_unfinished_from(&mut self, offset: Option<Offset>) {
        self.holds.unfinished_from = offset;
    }

    /// Lowers `limit` to the first record that a queue may wait for.
    pub(super) fn finished_below(&self, limit: Offset) -> Offset {
        self.holds.unfinished_from.map_or(limit, |unfinished| unfinished.min(limit))
    }

    /// Whether a pass or a repair has kept the last retention check from deleting a segment. Apply
    /// retention again before the next one is planned, or a series of them would stop it for good.
    #[must_use]
    pub fn is_retention_delayed(&self) -> bool {
        self.holds.delays_retention
    }

    /// How many of the first `count` segments retention may delete now.
    pub(super) fn count_unheld(&mut self, count: usize) -> usize {
        if count == 0 || self.env.health.is_rejecting() {
            return count;
        }
        let Some(held_from) = self.holds.held_from() else { return count };
        let unheld = count.min(self.segment_for(held_from));
        self.holds.delays_retention |= unheld < count;
        unheld
    }
}
