//! Offloads logs to worker threads while the disk is slow.
//!
//! A write to the page cache takes microseconds and runs on the core. When writes outpace the disk,
//! the kernel throttles any thread that writes, creates or renames a file, for up to a second. The
//! whole log is then handed to a worker with its pending writes: the worker blocks, the core serves
//! the other logs, and messages for this log are queued and handled in order when it returns.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::Arc;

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

/// The logs that are offloaded. A worker may still write to a log after its storage actor has
/// panicked, so the log is not reopened until the worker is done.
#[derive(Default)]
pub(super) struct Loans {
    names: Mutex<HashSet<TopicPartition>>,
    returned: Notify,
}

impl Loans {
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

/// The placeholder for an offloaded log.
pub(super) struct Lent {
    pub(super) partition: Arc<dyn LogOwner>,
    /// The operations queued for the log in the meantime, in order.
    later: VecDeque<Later>,
    bytes: u64,
    end: Offset,
    high_watermark: Arc<HighWatermark>,
}

type Later = Box<dyn FnOnce(&mut StorageActor)>;

impl Lent {
    pub(super) fn of(slot: &Slot) -> Self {
        Self {
            partition: Arc::clone(&slot.partition),
            later: VecDeque::new(),
            bytes: slot.log.log().size_in_bytes(),
            end: slot.log.log().log_end_offset(),
            high_watermark: Arc::clone(&slot.high_watermark),
        }
    }

    /// Runs the queued operations after the log is gone, so that they fail.
    pub(super) fn refuse(self, storage: &mut StorageActor) {
        for waiting in self.later {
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
pub(super) enum Errand {
    /// Write all queued appends.
    Write,
    /// Apply time and size retention.
    Retain,
    /// Apply the pending follower action.
    Follow,
    /// Replace the log with its future replica in another directory.
    Leave,
}

/// The result of an offloaded task.
pub(super) enum Done {
    Written(Written),
    Retained(Result<(), StorageError>),
    Followed(Option<Followed>),
    Left(Result<(), StorageError>),
}

/// An offloaded log, traveling to a worker and back.
pub(super) struct Loan {
    id: LogId,
    slot: Box<Slot>,
    errand: Errand,
    /// Declared after the log, so that it is dropped last.
    claim: Claim,
}

struct Claim {
    dir: Arc<StorageDir>,
    partition: TopicPartition,
}

impl Claim {
    fn new(dir: &Arc<StorageDir>, partition: &TopicPartition) -> Self {
        dir.loans().names.lock().insert(partition.clone());
        Self { dir: Arc::clone(dir), partition: partition.clone() }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let loans = self.dir.loans();
        loans.names.lock().remove(&self.partition);
        loans.returned.notify_waiters();
    }
}

impl Loan {
    /// Runs on the worker thread.
    pub(super) fn run(mut self) -> (Self, Done) {
        let begun = now();
        let work = self.claim.dir.pace().begin(begun);
        let done = without_blocking(|| match self.errand {
            Errand::Write => Done::Written(self.slot.write_all(&mut Vec::new())),
            Errand::Retain => Done::Retained(self.slot.retain(begun)),
            Errand::Follow => Done::Followed(self.slot.follow(self.claim.dir.log_dir())),
            Errand::Leave => Done::Left(self.slot.leave(&self.claim.dir)),
        });
        self.claim.dir.pace().end(work);
        (self, done)
    }
}

impl StorageActor {
    /// Whether file operations should be offloaded.
    pub(super) fn lends(&self, now: Tick) -> bool {
        self.close_later.is_none() && self.dir.pace().is_slow(now)
    }

    /// Runs an operation on a log immediately or, if it is offloaded, when it returns.
    pub(super) fn soon(&mut self, id: LogId, act: impl FnOnce(&mut Self) + 'static) {
        match self.slots.lent(id) {
            Some(lent) => lent.later.push_back(Box::new(act)),
            None => act(self),
        }
    }

    /// Offloads a log to a worker for a task that may block on the disk.
    pub(super) fn lend(&mut self, id: LogId, errand: Errand) {
        let Some(slot) = self.slots.lend(id) else { return };
        let claim = Claim::new(&self.dir, slot.log.log().partition());
        self.push_job(Job::Lend(Loan { id, slot, errand, claim }));
    }

    /// Handles a log that a worker has returned.
    pub(super) fn given_back(&mut self, loan: Loan, done: Done) {
        let Loan { id, slot, claim, .. } = loan;
        let lent = match self.slots.put_back(id, slot) {
            Ok(lent) => lent,
            Err(mut slot) => {
                // The directory has failed in the meantime.
                slot.refuse_inbox();
                return;
            }
        };
        drop(claim);
        match done {
            Done::Written(written) => self.written(id, written),
            Done::Retained(retained) => self.retained(id, retained),
            Done::Followed(followed) => self.followed(id, followed),
            Done::Left(left) => self.left(id, left),
        }
        self.catch_up(id, lent.later);
        if !self.slots.any_lent()
            && let Some(close) = self.close_later.take()
        {
            self.close_all(close);
        }
    }

    /// Runs the operations that were queued while the log was offloaded.
    fn catch_up(&mut self, id: LogId, mut later: VecDeque<Later>) {
        while let Some(next) = later.pop_front() {
            next(self);
            if let Some(lent) = self.slots.lent(id) {
                // The log was offloaded again, so the remaining operations stay queued.
                later.append(&mut lent.later);
                lent.later = later;
                return;
            }
        }
    }
}

#[cfg(test)]
#[path = "lending_tests.rs"]
mod tests;
