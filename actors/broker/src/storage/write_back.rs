//! What was written gets to the disk early and steadily.
//!
//! Left to itself, the system collects what is written, and makes everybody wait when that is too
//! much. So once a directory has collected some, its logs hand over what they have written a few
//! megabytes at a time; a short burst does not share its time with the disk. If a disk is slower
//! than what comes, the logs that bring much wait for it, each with its own appends; the others,
//! and the core, do not.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::StorageError;

use super::StorageActor;
use super::messages::{Job, LogId};

/// What is handed over at a time: enough for a disk to be quick, and done soon.
const STEP: u64 = 4 << 20;

/// No more than this at once, so that whoever waits for it does not wait long.
const MOST: u32 = 8 << 20;

/// What the logs of a directory have written and its disk may not have.
pub(super) struct Dirty {
    bytes: AtomicU64,
    limit: u64,
}

impl Dirty {
    /// For a directory that may have so many such bytes; each log may have a little more.
    pub(super) fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicU64::new(0), limit })
    }

    fn step(&self) -> u64 {
        STEP.min(self.limit / 32).max(16)
    }

    /// What a log has beyond the last count is not looked at below this.
    fn grain(&self) -> u64 {
        self.step() / 16
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit
    }

    fn is_much(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit / 4 * 3
    }

    /// From so many bytes on a log hands them over: many logs that write little may have much.
    fn due(&self) -> u64 {
        if self.is_much() {
            self.grain()
        } else if self.bytes.load(Ordering::Relaxed) >= self.limit / 2 {
            self.step()
        } else {
            u64::MAX
        }
    }
}

/// A log's part of it.
pub(super) struct Share {
    of: Arc<Dirty>,
    counted: u64,
    /// Bytes are being handed over: at most once for each log.
    running: bool,
    /// Its appends wait until that is done.
    pub(super) is_held: bool,
}

impl Share {
    pub(super) fn new(of: &Arc<Dirty>) -> Self {
        Self { of: Arc::clone(of), counted: 0, running: false, is_held: false }
    }

    fn count(&mut self, bytes: u64) {
        let (of, before) = (&self.of.bytes, std::mem::replace(&mut self.counted, bytes));
        if bytes >= before {
            of.fetch_add(bytes - before, Ordering::Relaxed);
        } else {
            of.fetch_sub(before - bytes, Ordering::Relaxed);
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.count(0);
    }
}

impl StorageActor {
    /// Looks at what a log has written since, and hands it over if that is enough.
    pub(super) fn hand_over(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let (dirty, share) = (slot.log.log().dirty_bytes(), &mut slot.dirty);
        if dirty < share.counted + share.of.grain() {
            return;
        }
        share.count(dirty);
        let due = share.of.due();
        self.hand_over_from(id, due);
    }

    /// If a directory has much, hands over what is left in all its logs: some may be idle, and
    /// would keep their parts for ever.
    pub(super) fn hand_over_rests(&mut self) {
        if !self.dir.dirty().is_much() {
            return;
        }
        for id in self.slots.ids() {
            if let Some(slot) = self.slots.get_mut(id) {
                slot.dirty.count(slot.log.log().dirty_bytes());
            }
            self.hand_over_from(id, 1);
        }
    }

    /// Hands over some of what a log has, if that is at least `due`.
    fn hand_over_from(&mut self, id: LogId, due: u64) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let share = &mut slot.dirty;
        let begins = !share.running && share.counted >= due;
        share.running |= begins;
        // whoever waits is let go when that is done
        share.is_held = share.running && share.of.is_full();
        if begins {
            let job = slot.log.take_write_back_job(MOST);
            self.push_job(Job::WriteBack(id, job));
        }
    }

    /// The disk has what a log had written.
    pub(super) fn handed_over(&mut self, id: LogId, result: Result<u64, StorageError>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.dirty.running = false;
        match result {
            Ok(upto) => {
                slot.log.written_back(upto);
                slot.dirty.count(slot.log.log().dirty_bytes());
                let due = slot.dirty.of.due();
                self.hand_over_from(id, due);
                self.write_some(id);
            }
            Err(error) => {
                tracing::error!(%error, "the disk does not take what was written");
                self.check_health();
            }
        }
    }
}

#[cfg(test)]
#[path = "write_back_tests.rs"]
mod tests;
