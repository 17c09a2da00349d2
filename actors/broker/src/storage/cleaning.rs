//! What the cleaner asks of a storage actor before a pass: which logs are due, and a plan for one.

use actix::{Context, Handler, Message};
use ottla_log::compaction::{Backlog, Candidate, Plan};
use ottla_log::storage::{LogDir, StorageError};
use ottla_runtime::{ReplyPort, now};

use super::messages::LogId;
use super::ops::LogOp;
use super::slot::PendingPass;
use super::{Slot, StorageActor};

/// Sent by the cleaner to the storage actor: list the compacted logs.
#[derive(Message)]
#[rtype(result = "Vec<LogId>")]
pub(crate) struct ListCompactedLogs;

/// Sent by the cleaner to the storage actor: return the backlog of each of these logs that has one.
#[derive(Message)]
#[rtype(result = "Vec<Candidate<LogId>>")]
pub(crate) struct AssessLogs(pub(crate) Vec<LogId>);

/// Sent by the cleaner to the storage actor: plan a pass over a log; `None` if it is no longer due.
#[derive(Message)]
#[rtype(result = "Result<Option<Plan>, StorageError>")]
pub(crate) struct PlanCleaning {
    pub(crate) log: LogId,
    /// Gets a reply when all that the plan rests on is fsynced, and the pass may start. A pass
    /// follows markers in the active segment, and cannot be undone if a power loss takes them.
    pub(crate) synced: ReplyPort<Option<()>>,
}

impl Slot {
    fn backlog(&mut self, dir: &LogDir) -> Result<Backlog, StorageError> {
        let is_compacted = self.log.log().config().compact;
        let Some(high_watermark) = self.high_watermark.get().filter(|_| is_compacted) else {
            return Ok(Backlog::default());
        };
        let state = dir.cleaner_state(self.log.log());
        Backlog::assess(&mut self.log, state, high_watermark, now())
    }
}

impl StorageActor {
    fn assess(&mut self, id: LogId) -> Option<Candidate<LogId>> {
        let slot = self.slots.idle(id)?;
        slot.log.log().closed_segments().next()?;
        let backlog = slot.backlog(self.dir.log_dir());
        let backlog = backlog.unwrap_or_else(|_| Backlog::unknown(slot.log.log().size_in_bytes()));
        let partition = slot.log.log().partition().clone();
        self.handles.used(id, &mut self.slots);
        let has_work = backlog.due.is_some() || backlog.dirty_bytes > 0;
        has_work.then_some(Candidate { partition, location: id, backlog })
    }
}

impl Handler<ListCompactedLogs> for StorageActor {
    type Result = Vec<LogId>;

    fn handle(&mut self, _: ListCompactedLogs, _: &mut Context<Self>) -> Self::Result {
        self.cleanable_logs()
    }
}

impl Handler<AssessLogs> for StorageActor {
    type Result = Vec<Candidate<LogId>>;

    fn handle(&mut self, AssessLogs(ids): AssessLogs, _: &mut Context<Self>) -> Self::Result {
        ids.into_iter().filter_map(|id| self.assess(id)).collect()
    }
}

impl Handler<PlanCleaning> for StorageActor {
    type Result = Result<Option<Plan>, StorageError>;

    fn handle(&mut self, msg: PlanCleaning, _: &mut Context<Self>) -> Self::Result {
        let PlanCleaning { log: id, synced } = msg;
        let slot = self.slots.idle(id);
        let slot = slot.filter(|slot| !self.dir.is_cleaning_paused(slot.log.log().partition()));
        let Some(slot) = slot else { return Ok(None) };
        let backlog = slot.backlog(self.dir.log_dir());
        let plan = backlog.and_then(|backlog| Plan::new(&mut slot.log, &backlog, now()));
        let is_planned = matches!(plan, Ok(Some(_)));
        if is_planned {
            slot.pending_pass = Some(PendingPass { upto: slot.log.log().log_end_offset(), synced });
        }
        self.handles.used(id, &mut self.slots);
        if is_planned {
            self.submit(id, LogOp::Flush);
        }
        plan
    }
}
