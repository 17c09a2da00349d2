//! Bounds the file descriptors held by the logs of one storage actor: the least recently used log
//! closes its files first, and reopens them on demand.
//!
//! A file with unsynced writes must be fsynced before it is closed
//! (`core/log/src/storage/unsynced.rs`), so files without such writes are closed first.

use std::collections::VecDeque;

use ottla_log::storage::shortages;

use super::messages::LogId;
use super::slot::{Place, Slot, Slots};

/// The minimum open-file limit of a storage actor, regardless of the process limit.
const MIN_LIMIT: usize = 16;

/// After this many logs in a row whose files are all unsynced, the search for synced files ends.
/// Otherwise every opened file would cost a visit to all logs while most of them are written to.
const MAX_UNSYNCED_VISITS: usize = 64;

/// The logs with open files, in second-chance (CLOCK) eviction order.
pub(super) struct Handles {
    open: usize,
    /// The current limit on open files.
    limit: usize,
    /// The limit while the process has enough file descriptors.
    max_limit: usize,
    /// The process-wide count of file descriptor shortages at the last check; an increase lowers
    /// `limit`.
    shortages: u64,
    order: VecDeque<LogId>,
}

/// The state that decides when one log's open files are closed to save file descriptors.
#[derive(Default)]
pub(super) struct HandleUse {
    /// The number of open files at the last count.
    counted: usize,
    /// Whether the log was used since the second-chance (CLOCK) eviction last visited it.
    used: bool,
    /// Whether the log is in the eviction queue.
    listed: bool,
}

impl Slot {
    /// Marks the log as used. Returns true if its number of open files has changed.
    fn note_use(&mut self) -> bool {
        self.handles.used = true;
        self.log.log().open_handles() != self.handles.counted
    }
}

impl Handles {
    pub(super) fn new(limit: usize) -> Self {
        let max_limit = limit.max(MIN_LIMIT);
        Self {
            open: 0,
            limit: max_limit,
            max_limit,
            shortages: shortages(),
            order: VecDeque::new(),
        }
    }

    /// Records a use of a log, which may have opened files.
    pub(super) fn used(&mut self, id: LogId, slots: &mut Slots) {
        let Some(slot) = slots.get_mut(id) else { return };
        if !slot.note_use() {
            return;
        }
        self.count(slot);
        if !std::mem::replace(&mut slot.handles.listed, true) {
            self.order.push_back(id);
        }
        self.enforce_limit(slots);
    }

    /// Removes a dropped log's files from the count.
    pub(super) fn remove(&mut self, slot: &Slot) {
        self.open = self.open.saturating_sub(slot.handles.counted);
    }

    /// Halves the limit after a file descriptor shortage, then gradually restores it.
    pub(super) fn adapt(&mut self, slots: &mut Slots) {
        let shortages = shortages();
        if std::mem::replace(&mut self.shortages, shortages) != shortages {
            self.limit = (self.open.min(self.limit) / 2).max(MIN_LIMIT);
            self.enforce_limit(slots);
        } else if self.limit < self.max_limit {
            self.limit = (self.limit + self.limit / 16).min(self.max_limit);
        }
    }

    fn count(&mut self, slot: &mut Slot) {
        let now = slot.log.log().open_handles();
        self.open = (self.open + now).saturating_sub(slot.handles.counted);
        slot.handles.counted = now;
    }

    fn enforce_limit(&mut self, slots: &mut Slots) {
        // Go through the eviction queue twice, because the first visit to a recently used log only
        // clears its `used` flag.
        let mut unsynced_visits = 0;
        for _ in 0..self.order.len() * 2 {
            if self.open <= self.limit || unsynced_visits == MAX_UNSYNCED_VISITS {
                break;
            }
            let before = self.open;
            let has_unsynced = self.close_oldest(slots, false);
            unsynced_visits = match self.open < before {
                true => 0,
                false => unsynced_visits + usize::from(has_unsynced),
            };
        }
        for _ in 0..self.order.len() * 2 {
            if self.open <= self.limit {
                return;
            }
            self.close_oldest(slots, true);
        }
    }

    /// Closes the files of the first log in the eviction queue, or requeues the log if it was used
    /// recently. Files with unsynced writes are closed only if `unsynced` is set. Returns whether
    /// such files were left open.
    fn close_oldest(&mut self, slots: &mut Slots, unsynced: bool) -> bool {
        let Some(oldest) = self.order.pop_front() else { return false };
        let slot = match slots.locate(oldest) {
            Place::Here(slot) => slot,
            Place::Offloaded => {
                self.order.push_back(oldest);
                return false;
            }
            Place::Gone => return false,
        };
        if std::mem::take(&mut slot.handles.used) {
            self.order.push_back(oldest);
            return false;
        }
        if unsynced {
            slot.log.release_handles();
        } else {
            slot.log.release_synced_handles();
        }
        self.count(slot);
        let has_unsynced = slot.handles.counted > 0 && !unsynced;
        if has_unsynced {
            self.order.push_back(oldest);
        } else {
            slot.handles.listed = false;
        }
        has_unsynced
    }
}
