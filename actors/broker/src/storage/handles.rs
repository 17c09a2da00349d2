//! Bounds the files that the logs of one storage actor keep open: whichever log was not used for
//! longest closes its files first, and opens them again when it needs them.
//!
//! A file with writes that no sync has covered is synced before it is closed
//! (`core/src/storage/unsynced.rs`), so logs without any go first.

use std::collections::VecDeque;

use ottla_log::storage::shortages;

use super::messages::LogId;
use super::slot::{Slot, Slots};

/// The least a storage actor may keep open, whatever the process may.
const LEAST: usize = 16;

/// Who has files open, in the order of a second-chance clock.
pub(super) struct Handles {
    open: usize,
    /// How many may be open now.
    limit: usize,
    /// How many may be open while the process has enough.
    most: usize,
    /// How often the process had too few when this was looked at last.
    shortages: u64,
    order: VecDeque<LogId>,
}

/// What the clock knows of one log.
#[derive(Default)]
pub(super) struct HandleUse {
    /// Files it had open when it was looked at last.
    counted: usize,
    /// Whether it was used since the hand passed.
    used: bool,
    /// Whether it is in the clock's order.
    listed: bool,
}

impl Slot {
    /// Notes a use; true if the number of open files has changed by it.
    fn note_use(&mut self) -> bool {
        self.handles.used = true;
        self.log.log().open_handles() != self.handles.counted
    }
}

impl Handles {
    pub(super) fn new(limit: usize) -> Self {
        let most = limit.max(LEAST);
        Self { open: 0, limit: most, most, shortages: shortages(), order: VecDeque::new() }
    }

    /// A log was used, and may have opened files.
    pub(super) fn used(&mut self, id: LogId, slots: &mut Slots) {
        let Some(slot) = slots.get_mut(id) else { return };
        if !slot.note_use() {
            return;
        }
        self.count(slot);
        if !std::mem::replace(&mut slot.handles.listed, true) {
            self.order.push_back(id);
        }
        self.keep_within(slots);
    }

    /// A log is given up, and its files with it.
    pub(super) fn gone(&mut self, slot: &Slot) {
        self.open = self.open.saturating_sub(slot.handles.counted);
    }

    /// Keeps fewer files open after a shortage, and by and by as many as before.
    pub(super) fn adapt(&mut self, slots: &mut Slots) {
        let shortages = shortages();
        if std::mem::replace(&mut self.shortages, shortages) != shortages {
            self.limit = (self.open.min(self.limit) / 2).max(LEAST);
            self.keep_within(slots);
        } else if self.limit < self.most {
            self.limit = (self.limit + self.limit / 16).min(self.most);
        }
    }

    fn count(&mut self, slot: &mut Slot) {
        let now = slot.log.log().open_handles();
        self.open = (self.open + now).saturating_sub(slot.handles.counted);
        slot.handles.counted = now;
    }

    fn keep_within(&mut self, slots: &mut Slots) {
        // twice round: whoever was used since has a second chance
        for _ in 0..self.order.len() * 2 {
            if self.open <= self.limit {
                return;
            }
            self.close_oldest(slots, false);
        }
        for _ in 0..self.order.len() {
            if self.open <= self.limit {
                return;
            }
            self.close_oldest(slots, true);
        }
    }

    /// Closes the files of the log at the hand; those with writes that no sync has covered only if
    /// it must be.
    fn close_oldest(&mut self, slots: &mut Slots, unsynced: bool) {
        let Some(oldest) = self.order.pop_front() else { return };
        let Some(slot) = slots.get_mut(oldest) else {
            if slots.lent(oldest).is_some() {
                self.order.push_back(oldest);
            }
            return;
        };
        if std::mem::take(&mut slot.handles.used) {
            self.order.push_back(oldest);
            return;
        }
        if unsynced {
            slot.log.release_handles();
        } else {
            slot.log.release_synced_handles();
        }
        self.count(slot);
        if slot.handles.counted > 0 && !unsynced {
            self.order.push_back(oldest);
        } else {
            slot.handles.listed = false;
        }
    }
}
