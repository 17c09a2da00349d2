//! What a storage actor does for compaction: it prepares logs for cleaning, and replaces segments.
//!
//! The log stays with the actor during a replacement. A worker thread renames the files, and only
//! the operations that need them wait (`ops.rs`).

use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::storage::{ReplaceError, ReplaceJob, Replaced, Replacement, StorageError};
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{Tick, TopicPartition};

use super::messages::{Job, LogId};
use super::offload::{Claim, OffloadTask};
use super::ops::LogOp;
use super::slot::Slot;
use super::{Storage, StorageActor, StorageDir};

type ReplacePort = ReplyPort<Result<(), ReplaceError>>;

/// Sent by the cleaner to the storage actor: replace closed segments with cleaned ones. Replies
/// when that is durable, or when the cleaned files have been removed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReplaceSegments {
    pub(crate) replacement: Replacement,
    pub(crate) reply: ReplacePort,
}

/// A replacement on its way to a worker thread.
pub(super) struct ReplaceTask {
    id: LogId,
    job: ReplaceJob,
    reply: ReplacePort,
    /// Prevents the log from being reopened while its files are renamed.
    claim: Claim,
}

/// A replacement on its way back.
pub(super) struct ReplaceDone {
    pub(super) id: LogId,
    replaced: Replaced,
    reply: ReplacePort,
}

impl ReplaceTask {
    /// Runs on the worker thread.
    pub(super) fn run(self, dir: &StorageDir) -> ReplaceDone {
        let Self { id, job, reply, claim } = self;
        let replaced = job.run(Some(dir.log_dir()));
        drop(claim);
        ReplaceDone { id, replaced, reply }
    }
}

impl Handler<ReplaceSegments> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: ReplaceSegments, _: &mut Context<Self>) {
        match self.slots.by_name(msg.replacement.partition()) {
            Some(id) => self.submit(id, LogOp::Replace(Box::new(msg))),
            None => self.push_job(Job::Discard(Box::new(msg))),
        }
    }
}

impl StorageActor {
    /// Rolls a log that would otherwise keep records from compaction for longer than
    /// `max.compaction.lag.ms`, because no append comes to roll it.
    pub(super) fn roll_for_compaction(&mut self, id: LogId) {
        let now = now();
        if self.should_offload(now) {
            return self.offload(id, OffloadTask::Roll);
        }
        let Some(slot) = self.slots.get_mut(id) else { return };
        let work = self.dir.slow_disk_detector().begin(now);
        let rolled = slot.roll_for_compaction(now);
        self.dir.slow_disk_detector().end(work);
        self.rolled(id, rolled);
    }

    /// Does the follow-up work after a roll.
    pub(super) fn rolled(&mut self, id: LogId, rolled: Result<bool, StorageError>) {
        self.handles.used(id, &mut self.slots);
        match rolled {
            Ok(true) => self.flush(id),
            Ok(false) => {}
            // The directory has logged the error, and the next listing tries again.
            Err(_) => self.check_health(),
        }
    }

    pub(super) fn replace(&mut self, id: LogId, msg: ReplaceSegments) {
        let is_allowed =
            self.close_later.is_none() && !self.dir.is_cleaning_paused(msg.replacement.partition());
        let slot = self.slots.get_mut(id);
        let slot = slot.filter(|slot| is_allowed && slot.log.log().can_replace(&msg.replacement));
        let Some(slot) = slot else { return self.push_job(Job::Discard(Box::new(msg))) };
        let ReplaceSegments { replacement, reply } = msg;
        let job = match slot.log.begin_replace(replacement) {
            Ok(job) => job,
            Err(error) => return reply.send(Err(error)),
        };
        slot.publish_dropped_end();
        let claim = Claim::new(&self.dir, slot.log.log().partition());
        self.handles.used(id, &mut self.slots);
        self.replacing += 1;
        self.push_job(Job::Replace(Box::new(ReplaceTask { id, job, reply, claim })));
    }

    pub(super) fn replaced(&mut self, id: LogId, done: ReplaceDone) {
        let ReplaceDone { replaced, reply, .. } = done;
        self.replacing -= 1;
        let Some(slot) = self.slots.get_mut(id) else {
            return reply.send(Err(ReplaceError::Stale));
        };
        let result = slot.log.complete_replace(now(), replaced);
        self.sweep.note_deletions(id, slot);
        reply.send(result);
        self.check_health();
    }
}

impl Slot {
    /// Shows the log's dropped end to lookups, before any read can find the jobs missing.
    pub(super) fn publish_dropped_end(&self) {
        self.high_watermark.queues.set_dropped_end(self.log.log().dropped_end());
    }

    pub(super) fn roll_for_compaction(&mut self, now: Tick) -> Result<bool, StorageError> {
        let config = self.log.log().config();
        // Any other log is rolled only because its active segment has expired.
        let age_ms = if config.compact { config.max_compaction_lag_ms } else { i64::MIN };
        self.log.roll_if_older(now, age_ms)
    }
}

/// Keeps a partition's log from being compacted until it is dropped.
///
/// A copy of a log must not be overtaken by the cleaner: it could get a value from before a pass
/// and miss the tombstone that the pass removes.
pub(crate) struct CleaningPause {
    storage: Arc<Storage>,
    partition: TopicPartition,
}

impl CleaningPause {
    pub(crate) fn new(storage: &Arc<Storage>, partition: &TopicPartition) -> Self {
        storage.dirs().iter().for_each(|dir| dir.pause_cleaning(partition));
        Self { storage: Arc::clone(storage), partition: partition.clone() }
    }
}

impl Drop for CleaningPause {
    fn drop(&mut self) {
        self.storage.dirs().iter().for_each(|dir| dir.resume_cleaning(&self.partition));
    }
}

#[cfg(test)]
#[path = "replace_tests.rs"]
mod tests;
