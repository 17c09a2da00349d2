//! What a storage actor does for the scrubber and the repairer.

use actix::{Context, Handler, Message};
use ottla_log::storage::{
    Damage, LogDir, RepairPlan, ReplaceError, Rewritten, ScrubFinding, ScrubJob, StorageError,
};
use ottla_runtime::{ReplyPort, monotonic_ms, now};
use ottla_wire::base::{Bug, Offset, TopicId, TopicPartition};

use super::events::LogLost;
use super::messages::LogId;
use super::offload::OffloadTask;
use super::ops::{LogOp, Wait};
use super::slot::Slot;
use super::{DamagedLog, StorageActor};

/// Sent by the scrubber, the repairer or the cleaner to the storage actor: do one step of finding
/// or repairing damage. Replies through the step's port, which is dropped if the log is not open.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RepairLog {
    pub(crate) partition: TopicPartition,
    pub(crate) step: RepairStep,
}

/// What a [`RepairLog`] asks for.
pub(crate) enum RepairStep {
    /// Reply with the check of the first segment that has batches from this offset on.
    Scrub(Offset, ReplyPort<Option<ScrubJob>>),
    /// Take note of what such a check has found; reply once the damage is published.
    Report(ScrubFinding, ReplyPort<Option<()>>),
    /// Scan the segment that this error names as corrupt, or rebuild its transaction index.
    Scan(StorageError),
    /// Reply at once.
    Confirm(ReplyPort<Option<()>>),
    /// Reply with a plan, if the log belongs to this topic and its damaged segments are synced.
    Plan(TopicId, ReplyPort<Option<RepairPlan>>),
    /// Stop waiting for a range that no replica has.
    Abandon(Damage),
    /// Replace the damaged segments.
    Install(Install),
}

/// Repaired segments on their way into their log.
pub(crate) struct Install {
    pub(crate) rewritten: Box<Rewritten>,
    pub(crate) reply: ReplyPort<Result<(), ReplaceError>>,
}

/// The outcome of an [`Install`].
pub(super) struct Installed {
    /// Whether the producer state was replaced.
    result: Result<bool, ReplaceError>,
    reply: ReplyPort<Result<(), ReplaceError>>,
}

impl Handler<RepairLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, RepairLog { partition, step }: RepairLog, _: &mut Context<Self>) {
        let Some(id) = self.slots.by_name(&partition) else {
            return self.dir.damaged().remove(&partition, self.dir.id());
        };
        if matches!(step, RepairStep::Plan(..)) {
            self.catch_up_retention(id);
        }
        self.submit(id, LogOp::Repair(Box::new(step)));
    }
}

impl StorageActor {
    pub(super) fn repair(&mut self, id: LogId, step: RepairStep) {
        let Some(slot) = self.slots.get_mut(id).filter(|_| self.close_later.is_none()) else {
            return;
        };
        match step {
            RepairStep::Scrub(from, reply) => {
                let job = slot.log.scrub_job(from);
                if let Some(job) = &job {
                    slot.scrubber = job.active_reader();
                }
                reply.send(job);
            }
            RepairStep::Report(finding, reply) => {
                if let Some(base) = finding.corrupt_txn_index() {
                    self.dir.damaged().count_found();
                    return self.offload(id, OffloadTask::RebuildTxnIndex(base, reply));
                }
                let error = slot.log.note_finding(finding);
                self.publish_damage(id);
                if error.is_some_and(|error| self.start_scan(id, &error)) {
                    let confirm = LogOp::Repair(Box::new(RepairStep::Confirm(reply)));
                    self.slots.enqueue(id, confirm, Wait::Scan);
                }
            }
            RepairStep::Scan(error) => match error.corrupt_txn_index() {
                Some(base) => {
                    self.dir.damaged().count_found();
                    self.offload(id, OffloadTask::RebuildTxnIndex(base, ReplyPort::new(drop)));
                }
                None => _ = self.start_scan(id, &error),
            },
            RepairStep::Confirm(reply) => reply.send(Some(())),
            RepairStep::Plan(topic_id, reply) => {
                let may_repair = slot.topic_id == topic_id && slot.log.log().config().replicated;
                let plan = may_repair.then(|| slot.log.plan_repair(now()));
                self.publish_damage(id);
                match plan {
                    Some(Ok(Some(plan))) => reply.send(Some(plan)),
                    Some(Ok(None)) => self.flush(id),
                    // The directory has logged the error, and the repairer tries again.
                    Some(Err(_)) => self.check_health(),
                    None => {}
                }
            }
            RepairStep::Abandon(damage) => {
                let high_watermark = slot.high_watermark.get();
                slot.log.abandon(&damage, high_watermark);
                if high_watermark.unwrap_or_default() < damage.offsets.end
                    && !Bug::AbandonedBatchAcknowledged.is_planted()
                {
                    // Followers now skip the range, which would acknowledge the appends that wait
                    // for it. This fails them first, so that their producers retry.
                    slot.partition.notify(LogLost::Reattach);
                }
                self.publish_damage(id);
            }
            RepairStep::Install(install) => self.offload(id, OffloadTask::Install(install)),
        }
    }

    /// Does the follow-up work after repaired segments were installed.
    pub(super) fn installed(&mut self, id: LogId, Installed { result, reply }: Installed) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        if matches!(result, Ok(true)) {
            // The partition has the old last stable offset.
            slot.partition.notify(LogLost::Reattach);
        }
        slot.publish_dropped_end();
        self.sweep.note_deletions(id, slot);
        self.handles.used(id, &mut self.slots);
        self.publish_damage(id);
        reply.send(result.map(drop));
        self.check_health();
    }

    /// Publishes a log's damage. Call it after anything that may have found or removed some.
    pub(super) fn publish_damage(&mut self, id: LogId) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let (dir, core, damage) = (self.dir.id(), self.core, slot.log.log().damage());
        let log = DamagedLog { dir, core, damage, found_ms: monotonic_ms() };
        slot.awaits_repair = log.awaits_repair();
        self.dir.damaged().publish(slot.log.log().partition(), log);
    }
}

impl Slot {
    /// Runs on a worker thread. After a failure, the next scrub finds the index again.
    pub(super) fn rebuild_txn_index(
        &mut self,
        base: Offset,
        done: ReplyPort<Option<()>>,
    ) -> Installed {
        let reply = ReplyPort::new(move |result: Result<(), ReplaceError>| done.send(result.ok()));
        let result = self.log.rebuild_txn_index(now(), base).map_err(ReplaceError::from);
        Installed { result, reply }
    }

    /// Runs on a worker thread.
    pub(super) fn install(&mut self, dir: &LogDir, install: Install) -> Installed {
        let Install { rewritten, reply } = install;
        Installed { result: self.log.install_repair(Some(dir), now(), *rewritten), reply }
    }
}
