//! Offloads logs to worker threads while the disk is slow.
//!
//! A write to the page cache takes microseconds and runs on the core. When writes outpace the disk,
//! the kernel throttles any thread that writes, creates or renames a file, for up to a second. The
//! whole log is then handed to a worker with its pending writes: the worker blocks, the core serves
//! the other logs, and messages for this log are queued and handled in order when it returns.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::StorageError;
use ottla_runtime::now;
use ottla_wire::base::{HashSet, Offset, Tick, TopicPartition, without_blocking};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::append::Written;
use super::events::LogOwner;
use super::follow::Followed;
use super::messages::{HighWatermark, Job, LogId, LogSize};
use super::slot::Slot;
use super::{StorageActor, StorageDir};

/// The logs that worker threads currently hold. A worker may still write to a log after its storage
/// actor has panicked, so the log is not reopened until the worker is done.
#[derive(Default)]
pub(super) struct OffloadedLogs {
    names: Mutex<HashSet<TopicPartition>>,
    returned: Notify,
    /// How many logs workers have returned so far.
    returns: AtomicU64,
}

impl OffloadedLogs {
    /// A count that rises whenever a worker returns a log; `None` while none holds one.
    pub(super) fn progress(&self) -> Option<u64> {
        (!self.names.lock().is_empty()).then(|| self.returns.load(Ordering::Relaxed))
    }

    /// Waits until no worker holds the log.
    pub(super) async fn await_return(&self, partition: &TopicPartition) {
        loop {
            let mut returned = pin!(self.returned.notified());
            returned.as_mut().enable();
            if !self.names.lock().contains(partition) {
                return;
            }
            returned.await;
        }
    }
}

/// What the storage actor keeps in place of a log while a worker thread holds the log.
pub(super) struct Offloaded {
    pub(super) partition: Arc<dyn LogOwner>,
    /// The operations that arrived while the worker thread held the log, in order.
    deferred: VecDeque<Deferred>,
    bytes: u64,
    end: Offset,
    high_watermark: Arc<HighWatermark>,
}

type Deferred = Box<dyn FnOnce(&mut StorageActor)>;

impl Offloaded {
    pub(super) fn of(slot: &Slot) -> Self {
        Self {
            partition: Arc::clone(&slot.partition),
            deferred: VecDeque::new(),
            bytes: slot.log.log().size_in_bytes(),
            end: slot.log.log().log_end_offset(),
            high_watermark: Arc::clone(&slot.high_watermark),
        }
    }

    /// Runs the queued operations when the log will not come back from its worker thread. Each
    /// finds no open log and fails its request.
    pub(super) fn fail_deferred(self, storage: &mut StorageActor) {
        for waiting in self.deferred {
            waiting(storage);
        }
    }

    pub(super) fn size(&self, partition: &TopicPartition) -> LogSize {
        let lag = self.high_watermark.get().map_or(0, |high| (self.end.0 - high.0).max(0));
        LogSize { partition: partition.clone(), bytes: self.bytes, lag }
    }
}

/// The task that a worker performs on an offloaded log.
#[derive(Clone, Copy, Debug)]
pub(super) enum OffloadTask {
    /// Write all queued appends.
    Write,
    /// Apply time and size retention.
    Retain,
    /// Apply the pending follower action.
    Follow,
    /// Replace the log with its future replica in another directory.
    Swap,
}

/// The result of an offloaded task.
pub(super) enum OffloadResult {
    Written(Written),
    Retained(Result<(), StorageError>),
    Followed(Option<Followed>),
    Swapped(Result<(), StorageError>),
}

/// An offloaded log, traveling to a worker and back.
pub(super) struct OffloadJob {
    id: LogId,
    slot: Box<Slot>,
    task: OffloadTask,
    /// Prevents the log from being reopened while this job holds it. Declared after `slot`, so that
    /// it is dropped only after the log.
    claim: Claim,
}

struct Claim {
    dir: Arc<StorageDir>,
    partition: TopicPartition,
}

impl Claim {
    fn new(dir: &Arc<StorageDir>, partition: &TopicPartition) -> Self {
        dir.offloaded().names.lock().insert(partition.clone());
        Self { dir: Arc::clone(dir), partition: partition.clone() }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let loans = self.dir.offloaded();
        loans.names.lock().remove(&self.partition);
        loans.returns.fetch_add(1, Ordering::Relaxed);
        loans.returned.notify_waiters();
    }
}

impl OffloadJob {
    /// Runs on the worker thread.
    pub(super) fn run(mut self) -> (Self, OffloadResult) {
        let begun = now();
        let work = self.claim.dir.slow_disk_detector().begin(begun);
        let done = without_blocking(|| match self.task {
            OffloadTask::Write => OffloadResult::Written(self.slot.write_all(&mut Vec::new())),
            OffloadTask::Retain => OffloadResult::Retained(self.slot.retain(begun)),
            OffloadTask::Follow => {
                OffloadResult::Followed(self.slot.follow(self.claim.dir.log_dir()))
            }
            OffloadTask::Swap => OffloadResult::Swapped(self.slot.swap_log(&self.claim.dir)),
        });
        self.claim.dir.slow_disk_detector().end(work);
        (self, done)
    }
}

impl StorageActor {
    /// Whether file operations should run on a worker thread: the disk is slow and no shutdown is
    /// pending.
    pub(super) fn should_offload(&self, now: Tick) -> bool {
        self.close_later.is_none() && self.dir.slow_disk_detector().is_slow(now)
    }

    /// Runs an operation on a log immediately or, if a worker thread holds the log, once the worker
    /// hands it back.
    pub(super) fn run_or_defer(&mut self, id: LogId, act: impl FnOnce(&mut Self) + 'static) {
        match self.slots.offloaded(id) {
            Some(offloaded) => offloaded.deferred.push_back(Box::new(act)),
            None => act(self),
        }
    }

    /// Offloads a log to a worker for a task that may block on the disk.
    pub(super) fn offload(&mut self, id: LogId, task: OffloadTask) {
        let Some(slot) = self.slots.take_for_offload(id) else { return };
        let claim = Claim::new(&self.dir, slot.log.log().partition());
        self.push_job(Job::Offload(OffloadJob { id, slot, task, claim }));
    }

    /// Handles a log that a worker has returned.
    pub(super) fn offload_done(&mut self, offload_job: OffloadJob, done: OffloadResult) {
        let OffloadJob { id, slot, claim, .. } = offload_job;
        let offloaded = match self.slots.put_back(id, slot) {
            Ok(offloaded) => offloaded,
            Err(mut slot) => {
                // The directory has failed in the meantime.
                slot.reject_inbox();
                return;
            }
        };
        drop(claim);
        match done {
            OffloadResult::Written(written) => self.written(id, written),
            OffloadResult::Retained(retained) => self.retained(id, retained),
            OffloadResult::Followed(followed) => self.followed(id, followed),
            OffloadResult::Swapped(left) => self.swap_done(id, left),
        }
        self.run_deferred(id, offloaded.deferred);
        if !self.slots.any_offloaded()
            && let Some(close) = self.close_later.take()
        {
            self.close_all(close);
        }
    }

    /// Runs the operations that were queued while the log was offloaded.
    fn run_deferred(&mut self, id: LogId, mut later: VecDeque<Deferred>) {
        while let Some(next) = later.pop_front() {
            next(self);
            if let Some(offloaded) = self.slots.offloaded(id) {
                // The log was offloaded again, so the remaining operations stay queued.
                later.append(&mut offloaded.deferred);
                offloaded.deferred = later;
                return;
            }
        }
    }
}

#[cfg(test)]
#[path = "offload_tests.rs"]
mod tests;
