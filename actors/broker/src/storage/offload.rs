//! Offloads logs to worker threads while the disk is slow.
//!
//! A write to the page cache takes microseconds and runs on the core. When writes outpace the disk,
//! the kernel throttles any thread that writes, creates or renames a file, for up to a second. The
//! whole log is then handed to a worker with its pending writes: the worker blocks, the core serves
//! the other logs, and messages for this log are queued and handled in order when it returns.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use ottla_log::storage::StorageError;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, Tick, TopicPartition, without_blocking};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::append::Written;
use super::events::LogOwner;
use super::follow::{FollowLog, Followed};
use super::in_doubt::FindInDoubt;
use super::lookup::{LookedUp, Lookup};
use super::messages::{HighWatermark, Job, LogId, LogSize};
use super::ops::LogOp;
use super::repair::{Install, Installed};
use super::slot::Slot;
use super::swap::PendingSwap;
use super::{StorageActor, StorageDir};

/// The logs that worker threads currently hold. A worker may still write to a log after its storage
/// actor has panicked, so the log is not reopened until the worker is done.
#[derive(Default)]
pub(super) struct OffloadedLogs {
    /// The number of [`Claim`]s on each log.
    names: Mutex<HashMap<TopicPartition, usize>>,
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
            if !self.names.lock().contains_key(partition) {
                return;
            }
            returned.await;
        }
    }
}

/// What the storage actor keeps in place of a log while a worker thread holds the log.
pub(super) struct Offloaded {
    pub(super) partition: Arc<dyn LogOwner>,
    bytes: u64,
    end: Offset,
    high_watermark: Arc<HighWatermark>,
}

impl Offloaded {
    pub(super) fn of(slot: &Slot) -> Self {
        Self {
            partition: Arc::clone(&slot.partition),
            bytes: slot.log.log().size_in_bytes(),
            end: slot.log.log().log_end_offset(),
            high_watermark: Arc::clone(&slot.high_watermark),
        }
    }

    pub(super) fn size(&self, partition: &TopicPartition) -> LogSize {
        let lag = self.high_watermark.get().map_or(0, |high| (self.end.0 - high.0).max(0));
        LogSize { partition: partition.clone(), bytes: self.bytes, lag }
    }
}

/// The task that a worker performs on an offloaded log.
pub(super) enum OffloadTask {
    /// Write all queued appends.
    Write,
    /// Take a step of retention.
    Retain,
    /// Take a step of a lookup by time.
    LookUp(Lookup),
    /// Roll the active segment for compaction.
    Roll,
    /// Write the producer snapshot of a checkpoint.
    Checkpoint,
    /// Apply a follower action.
    Follow(Box<FollowLog>),
    /// Give up the pending batches of a log that leads without them. With a leader epoch, also
    /// fill its lost tail.
    FinishRecovery(Option<LeaderEpoch>),
    /// Restart a new leader's log at the end of the tiered range.
    RestartAtTieredEnd(Offset),
    /// Find the transactions in doubt.
    FindInDoubt(FindInDoubt),
    /// Replace the log with its future replica in another directory.
    Swap(Box<PendingSwap>),
    /// Replace damaged segments with repaired ones.
    Install(Install),
    /// Derive the transaction index of the segment at this base offset again.
    RebuildTxnIndex(Offset, ReplyPort<Option<()>>),
}

/// The result of an offloaded task.
pub(super) enum OffloadResult {
    Written(Written),
    /// Whether another step of retention is due.
    Retained(Result<bool, StorageError>),
    LookedUp(Box<LookedUp>),
    Rolled(Result<bool, StorageError>),
    CheckpointBegun(Result<(), StorageError>),
    Followed(Box<Followed>),
    Recovered(Result<(), StorageError>),
    Searched(Result<(), StorageError>),
    Swapped(Result<(), StorageError>),
    Installed(Installed),
}

/// An offloaded log, traveling to a worker and back.
pub(super) struct OffloadJob {
    id: LogId,
    slot: Box<Slot>,
    /// Prevents the log from being reopened while this job holds it. Declared after `slot`, so that
    /// it is dropped only after the log.
    claim: Claim,
}

/// A worker thread's use of a log's files.
pub(super) struct Claim {
    dir: Arc<StorageDir>,
    partition: TopicPartition,
}

impl Claim {
    pub(super) fn new(dir: &Arc<StorageDir>, partition: &TopicPartition) -> Self {
        *dir.offloaded().names.lock().entry(partition.clone()).or_default() += 1;
        Self { dir: Arc::clone(dir), partition: partition.clone() }
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let loans = self.dir.offloaded();
        let mut names = loans.names.lock();
        match names.get_mut(&self.partition) {
            Some(claims @ 2..) => *claims -= 1,
            _ => drop(names.remove(&self.partition)),
        }
        drop(names);
        loans.returns.fetch_add(1, Ordering::Relaxed);
        loans.returned.notify_waiters();
    }
}

impl OffloadJob {
    /// Runs on the worker thread.
    pub(super) fn run(mut self, task: OffloadTask) -> (Self, OffloadResult) {
        let begun = now();
        // Waiting for an fsync or a long read is no sign that the kernel throttles writes.
        let syncs = match &task {
            OffloadTask::Write => self.slot.has_queued_abort(),
            OffloadTask::Follow(message) => self.slot.may_sync(message),
            OffloadTask::Checkpoint
            | OffloadTask::Retain
            | OffloadTask::LookUp(_)
            | OffloadTask::FinishRecovery(_)
            | OffloadTask::RestartAtTieredEnd(_)
            | OffloadTask::FindInDoubt(_) => true,
            _ => false,
        };
        let work = (!syncs).then(|| self.claim.dir.slow_disk_detector().begin(begun));
        let done = without_blocking(|| match task {
            OffloadTask::Write => OffloadResult::Written(self.slot.write_all(&mut Vec::new())),
            OffloadTask::Retain => OffloadResult::Retained(self.slot.retain(begun)),
            OffloadTask::LookUp(lookup) => {
                OffloadResult::LookedUp(Box::new(self.slot.look_up(lookup)))
            }
            OffloadTask::Roll => OffloadResult::Rolled(self.slot.roll_for_compaction(begun)),
            OffloadTask::Checkpoint => {
                OffloadResult::CheckpointBegun(self.slot.begin_checkpoint(self.claim.dir.log_dir()))
            }
            OffloadTask::Follow(message) => {
                let followed = self.slot.follow(self.claim.dir.log_dir(), begun, *message);
                OffloadResult::Followed(Box::new(followed))
            }
            OffloadTask::FinishRecovery(epoch) => {
                let (log, dir) = (&mut self.slot.log, self.claim.dir.log_dir());
                let filled = epoch.map_or(Ok(()), |epoch| log.fill_lost_tail(dir, begun, epoch));
                OffloadResult::Recovered(filled.and_then(|()| log.settle_pending(true)))
            }
            OffloadTask::RestartAtTieredEnd(end) => {
                let dir = self.claim.dir.log_dir();
                OffloadResult::Recovered(self.slot.restart_at_tiered_end(dir, end))
            }
            OffloadTask::FindInDoubt(msg) => {
                OffloadResult::Searched(self.slot.find_in_doubt(self.claim.dir.log_dir(), msg))
            }
            OffloadTask::Install(install) => {
                OffloadResult::Installed(self.slot.install(self.claim.dir.log_dir(), install))
            }
            OffloadTask::RebuildTxnIndex(base, done) => {
                OffloadResult::Installed(self.slot.rebuild_txn_index(base, done))
            }
            OffloadTask::Swap(swap) => {
                OffloadResult::Swapped(self.slot.swap_log(&self.claim.dir, *swap))
            }
        });
        if let Some(work) = work {
            self.claim.dir.slow_disk_detector().end(work);
        }
        (self, done)
    }
}

impl StorageActor {
    /// Whether file operations should run on a worker thread: the disk is slow and no shutdown is
    /// pending.
    pub(super) fn should_offload(&self, now: Tick) -> bool {
        self.close_later.is_none() && self.dir.slow_disk_detector().is_slow(now)
    }

    /// Offloads a log to a worker for a task that may block on the disk.
    pub(super) fn offload(&mut self, id: LogId, task: OffloadTask) {
        let Some(slot) = self.slots.take_for_offload(id) else { return };
        let claim = Claim::new(&self.dir, slot.log.log().partition());
        self.push_job(Job::Offload(OffloadJob { id, slot, claim }, task));
    }

    /// Handles a log that a worker has returned.
    pub(super) fn offload_done(&mut self, offload_job: OffloadJob, done: OffloadResult) {
        let OffloadJob { id, slot, claim } = offload_job;
        let is_step = matches!(done, OffloadResult::Retained(_) | OffloadResult::LookedUp(_));
        if let Err(mut slot) = self.slots.put_back(id, slot) {
            // The directory has failed in the meantime.
            if is_step {
                self.step_done();
            }
            return slot.reject_inbox();
        }
        drop(claim);
        match done {
            OffloadResult::Written(written) => self.written(id, written),
            OffloadResult::Retained(retained) => {
                if matches!(retained, Ok(true)) && self.close_later.is_none() {
                    self.queue_step(id, LogOp::Retain);
                }
                self.retained(id, retained.map(drop));
            }
            OffloadResult::LookedUp(done) => self.looked_up(id, *done),
            OffloadResult::Rolled(rolled) => self.rolled(id, rolled),
            OffloadResult::CheckpointBegun(result) => self.checkpoint_begun(id, result),
            OffloadResult::Followed(followed) => {
                // A truncation removes damage, and its replay may find some.
                self.publish_damage(id);
                self.followed(id, *followed);
            }
            OffloadResult::Recovered(Ok(())) => self.flush(id),
            OffloadResult::Searched(Ok(())) => self.publish_damage(id),
            OffloadResult::Recovered(Err(error)) | OffloadResult::Searched(Err(error)) => {
                if let Some(slot) = self.slots.get_mut(id)
                    && slot.log.unreached_tiered_end().is_some()
                {
                    // An immediate retry would spin for as long as the disk is full.
                    self.sweep.reopen.push(Arc::clone(&slot.partition));
                }
                self.read_failed(id, error);
            }
            OffloadResult::Installed(installed) => self.installed(id, installed),
            OffloadResult::Swapped(left) => self.swap_done(id, left),
        }
        // The turn goes to the logs that have waited for it, before this one can take it again.
        if is_step {
            self.step_done();
        }
        self.resume(id);
    }
}

#[cfg(test)]
#[path = "offload_tests.rs"]
mod tests;
