//! The generation of a log: how work on other threads learns that it has become stale.
//!
//! The generation rises whenever bytes that the log already had change: on truncation, and when
//! segments are replaced. Every job takes a [`Stamp`] when it is created. A flush, a corruption
//! scan, a cold read or a cleaning pass whose stamp is no longer current has no effect on the log.
//! Retention only removes whole segments from the front, so it is tracked by offset instead.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use ottla_wire::base::Offset;
use parking_lot::Mutex;

/// The generation of one open log. Dropping it, with the log, makes all stamps stale.
#[derive(Debug, Default)]
pub(super) struct Generation(Arc<Shared>);

#[derive(Debug, Default)]
struct Shared {
    number: AtomicU64,
    /// Held to raise the number, and by a job while it changes files of its generation.
    changing: Mutex<()>,
    /// Retention has deleted the segments below this offset.
    retained_from: AtomicI64,
    is_closed: AtomicBool,
    is_renamed: AtomicBool,
}

/// The generation that a log had when a job was created.
#[derive(Clone, Debug)]
pub(super) struct Stamp {
    shared: Arc<Shared>,
    number: u64,
}

impl Generation {
    pub(super) fn stamp(&self) -> Stamp {
        Stamp { shared: Arc::clone(&self.0), number: self.0.number.load(Ordering::Acquire) }
    }

    /// Whether `stamp` is a current stamp of this log.
    pub(super) fn accepts(&self, stamp: &Stamp) -> bool {
        Arc::ptr_eq(&self.0, &stamp.shared) && stamp.is_current()
    }

    /// Records that the segments below `offset` are about to be deleted, or that a truncation has
    /// restarted the log there.
    pub(super) fn retain_from(&self, offset: Offset) {
        self.0.retained_from.store(offset.0, Ordering::Release);
    }

    /// Records that the partition directory is about to be renamed.
    pub(super) fn mark_renamed(&self) {
        self.0.is_renamed.store(true, Ordering::Release);
    }
}

impl Drop for Generation {
    fn drop(&mut self) {
        self.0.is_closed.store(true, Ordering::Release);
    }
}

impl Stamp {
    pub(super) fn is_current(&self) -> bool {
        self.shared.number.load(Ordering::Acquire) == self.number
            && !self.shared.is_closed.load(Ordering::Acquire)
    }

    /// Starts the log's next generation and returns its stamp. Call it before changing any file.
    /// Blocks while a job is inside [`Self::while_current`].
    pub(super) fn raise(&self) -> Self {
        let _changing = self.shared.changing.lock();
        let number = self.shared.number.fetch_add(1, Ordering::AcqRel) + 1;
        Self { shared: Arc::clone(&self.shared), number }
    }

    /// Runs `change` if the stamp is current, and keeps the generation from rising meanwhile.
    pub(super) fn while_current(&self, change: impl FnOnce()) {
        let _changing = self.shared.changing.lock();
        if self.is_current() {
            change();
        }
    }

    /// Whether retention has left the segment at `base` alone.
    pub(super) fn is_retained(&self, base: Offset) -> bool {
        base.0 >= self.shared.retained_from.load(Ordering::Acquire)
    }

    /// Whether the partition directory has been renamed, so that its absence is no disk failure.
    pub(super) fn is_renamed(&self) -> bool {
        self.shared.is_renamed.load(Ordering::Acquire)
    }
}
