//! Starts write-back early and steadily.
//!
//! On its own, the kernel accumulates dirty pages and throttles every writer once there are too
//! many. So when a directory's dirty bytes reach half of its limit, its logs write back a few
//! megabytes at a time; a short burst causes no disk I/O. If the disk is slower than the incoming
//! data, only the heavily written logs wait for it, by delaying their own appends; the other logs
//! and the core keep running.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::StorageError;

use super::StorageActor;
use super::messages::{Job, LogId};
use super::slot::Place;

/// The dirty bytes per log that start a write-back: enough for good throughput, yet done quickly.
const STEP: u64 = 4 << 20;

/// The maximum bytes per write-back, so that appends that wait for the write-back do not wait long.
pub(super) const MAX_WRITE_BACK_BYTES: u32 = 4 << 20;

/// The dirty bytes of a directory: written by its logs but possibly not on disk yet.
pub(super) struct Dirty {
    bytes: AtomicU64,
    limit: u64,
}

impl Dirty {
    /// Creates a directory's counter of dirty bytes with this `limit`. Each log may push the count
    /// slightly past the limit.
    pub(super) fn new(limit: u64) -> Arc<Self> {
        Arc::new(Self { bytes: AtomicU64::new(0), limit })
    }

    fn step(&self) -> u64 {
        STEP.min(self.limit / 32).max(16)
    }

    /// Returns the accounting granularity in bytes: a log's dirty bytes are counted again only once
    /// they have grown by this much.
    fn grain(&self) -> u64 {
        self.step() / 16
    }

    fn is_full(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit
    }

    fn is_near_limit(&self) -> bool {
        self.bytes.load(Ordering::Relaxed) >= self.limit / 4 * 3
    }

    /// Returns how many dirty bytes a log must have to start a write-back. The threshold drops as
    /// the directory nears its limit on dirty bytes, because many small writers add up.
    fn due(&self) -> u64 {
        if self.is_near_limit() {
            self.grain()
        } else if self.bytes.load(Ordering::Relaxed) >= self.limit / 2 {
            self.step()
        } else {
            u64::MAX
        }
    }
}

/// One log's share of the directory's dirty bytes.
pub(super) struct DirtyShare {
    of: Arc<Dirty>,
    counted: u64,
    /// Whether a write-back is in flight; at most one per log.
    running: bool,
    /// Whether appends are held until the write-back completes.
    pub(super) is_held: bool,
}

impl DirtyShare {
    pub(super) fn new(of: &Arc<Dirty>) -> Self {
        Self { of: Arc::clone(of), counted: 0, running: false, is_held: false }
    }

    /// Stops counting the bytes that an fsync has written, of which `bytes` are left.
    pub(super) fn synced(&mut self, bytes: u64) {
        self.count(bytes.min(self.counted));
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

impl Drop for DirtyShare {
    fn drop(&mut self) {
        self.count(0);
    }
}

impl StorageActor {
    /// Updates a log's dirty byte count and starts a write-back if it is high enough.
    pub(super) fn maybe_write_back(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let (dirty, share) = (slot.log.log().dirty_bytes(), &mut slot.dirty);
        if dirty < share.counted + share.of.grain() {
            return;
        }
        share.count(dirty);
        let due = share.of.due();
        self.write_back_if_due(id, due);
    }

    /// If the directory is near its limit on dirty bytes, writes back all logs. The dirty bytes of
    /// idle logs would otherwise count against the limit forever.
    pub(super) fn write_back_idle_logs(&mut self) {
        if !self.dir.dirty().is_near_limit() {
            return;
        }
        for id in self.slots.ids() {
            if let Place::Here(slot) = self.slots.locate(id) {
                slot.dirty.count(slot.log.log().dirty_bytes());
                self.write_back_if_due(id, 1);
            }
        }
    }

    /// Starts a write-back if the log has at least `due` dirty bytes.
    fn write_back_if_due(&mut self, id: LogId, due: u64) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let share = &mut slot.dirty;
        let begins = !share.running && share.counted >= due;
        share.running |= begins;
        // At the directory's limit on dirty bytes, hold this log's appends until its write-back
        // completes.
        share.is_held = share.running && share.of.is_full();
        if begins {
            let job = slot.log.take_write_back_job(MAX_WRITE_BACK_BYTES);
            self.push_job(Job::WriteBack(id, job));
        }
    }

    /// Handles a completed write-back.
    pub(super) fn write_back_done(&mut self, id: LogId, result: Result<u64, StorageError>) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        slot.dirty.running = false;
        match result {
            Ok(upto) => {
                slot.log.written_back(upto);
                slot.dirty.count(slot.log.log().dirty_bytes());
                let due = slot.dirty.of.due();
                self.write_back_if_due(id, due);
                self.write_some(id);
            }
            Err(error) => {
                tracing::error!(%error, "write-back to disk failed");
                self.check_health();
            }
        }
    }
}

#[cfg(test)]
#[path = "write_back_tests.rs"]
mod tests;
