//! What the cleaner asks of a storage actor before a pass: which logs are due, and a plan for one.
//!
//! Both wait in the log's queue, because on a slow disk a busy log is nearly always with a worker.

use std::sync::atomic::Ordering;

use actix::{Context, Handler, Message};
use ottla_log::compaction::{Backlog, Candidate, Plan, QueueBacklog};
use ottla_log::storage::StorageError;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::Tick;

use super::messages::LogId;
use super::ops::LogOp;
use super::{Slot, StorageActor, StorageDir};

/// Gets the backlog of a log; `None` if it has none.
pub(super) type BacklogPort = ReplyPort<Option<Candidate<LogId>>>;

/// Sent by the cleaner to the storage actor: list the logs that may need it.
#[derive(Message)]
#[rtype(result = "Vec<LogId>")]
pub(crate) struct ListCompactedLogs;

/// Sent by the cleaner to the storage actor: report the backlog of each of these logs.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AssessLogs(pub(crate) Vec<(LogId, BacklogPort)>);

/// Sent by the cleaner to the storage actor: plan a pass over a log.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PlanCleaning {
    pub(crate) log: LogId,
    /// Gets the plan; `None` if no pass is due any more.
    pub(crate) reply: ReplyPort<Option<Result<Plan, StorageError>>>,
    /// Gets a reply when all that the plan rests on is fsynced, and the pass may start. A pass
    /// follows markers in the active segment, and cannot be undone if a power loss takes them.
    pub(crate) synced: ReplyPort<Option<()>>,
}

impl Slot {
    /// The time by which the log is compacted: its leader's. `None` while that is unknown.
    fn cleaning_time(&self, dir: &StorageDir) -> Option<Tick> {
        let Some(leader) = self.high_watermark.followed() else { return Some(now()) };
        // A follower with a full disk does not fetch, and may need compaction to free it.
        let is_disk_full = dir.log_dir().health().is_rejecting();
        dir.leader_clocks.read(leader, now()).or_else(|| is_disk_full.then(now))
    }

    fn backlog(&mut self, dir: &StorageDir, now: Tick) -> Result<Backlog, StorageError> {
        let Some(high_watermark) = self.high_watermark.get() else { return Ok(Backlog::default()) };
        let state = dir.log_dir().cleaner_state(self.log.log());
        let limit = self.high_watermark.holds.limit_compaction(high_watermark);
        Backlog::assess(&mut self.log, state, limit, now)
    }

    fn queue_backlog(&mut self, now: Tick) -> Result<QueueBacklog, StorageError> {
        let high_watermark = self.high_watermark.get().unwrap_or_default();
        QueueBacklog::assess(&mut self.log, &self.high_watermark.queues, high_watermark, now)
    }

    fn plan(&mut self, dir: &StorageDir, now: Tick) -> Result<Option<Plan>, StorageError> {
        if !self.log.log().config().compact {
            return self.queue_backlog(now)?.plan(&mut self.log, now);
        }
        let backlog = self.backlog(dir, now)?;
        Plan::new(&mut self.log, &backlog, now)
    }

    /// Whether the log is compacted, or has expired records that a queue keeps.
    fn may_need_cleaner(&self) -> bool {
        self.log.log().config().compact || self.high_watermark.queues.is_holding()
    }

    /// A partition that is near its limit asks again at every survey, so that it soon takes records
    /// again when the workers have caught up.
    fn ask_if_nearly_full(&self, dir: &StorageDir) {
        let queues = &self.high_watermark.queues;
        let limit = self.log.log().config().max_expired_bytes;
        if limit.is_some_and(|limit| queues.kept_bytes() > limit / 2) {
            queues.ask();
            dir.asks_about_queues.store(true, Ordering::Release);
        }
    }
}

impl StorageActor {
    /// Reports a log's backlog. Also gets its newest records ready for a later pass, which takes
    /// only closed and synced segments.
    pub(super) fn assess(&mut self, id: LogId, reply: BacklogPort) {
        let Some(slot) = self.slots.get_mut(id) else { return };
        let log = slot.log.log();
        if !slot.may_need_cleaner() || self.dir.is_cleaning_paused(log.partition()) {
            return;
        }
        let is_compacted = log.config().compact;
        let mut must_roll =
            is_compacted && log.is_active_older(now(), log.config().max_compaction_lag_ms);
        let must_flush = log.recovery_point() < log.active_base_offset();
        if (log.closed_segments().next().is_some() || slot.high_watermark.queues.is_holding())
            && let Some(time) = slot.cleaning_time(&self.dir)
        {
            let (partition, bytes) = (log.partition().clone(), log.size_in_bytes());
            let queue = slot.queue_backlog(time);
            slot.ask_if_nearly_full(&self.dir);
            must_roll |= queue.as_ref().is_ok_and(|it| it.must_roll);
            let backlog = match is_compacted {
                true => slot.backlog(&self.dir, time),
                false => queue.map(|it| it.backlog),
            };
            let backlog = backlog.unwrap_or_else(|_| Backlog::unknown(bytes));
            self.handles.used(id, &mut self.slots);
            let has_work = backlog.due.is_some() || backlog.dirty_bytes > 0;
            reply.send(has_work.then_some(Candidate { partition, location: id, backlog }));
        }
        if must_roll {
            self.submit(id, LogOp::Roll);
        } else if must_flush {
            self.flush(id);
        }
    }

    pub(super) fn plan_cleaning(&mut self, msg: PlanCleaning) {
        let PlanCleaning { log: id, reply, synced } = msg;
        let slot = self.slots.get_mut(id);
        let slot = slot.filter(|slot| !self.dir.is_cleaning_paused(slot.log.log().partition()));
        let Some(slot) = slot else { return };
        let Some(time) = slot.cleaning_time(&self.dir) else { return };
        let plan = slot.plan(&self.dir, time);
        let is_planned = matches!(plan, Ok(Some(_)));
        self.handles.used(id, &mut self.slots);
        if is_planned {
            self.sync(id, synced);
        }
        reply.send(plan.transpose());
    }
}

impl Handler<ListCompactedLogs> for StorageActor {
    type Result = Vec<LogId>;

    fn handle(&mut self, _: ListCompactedLogs, _: &mut Context<Self>) -> Self::Result {
        let mut ids = self.slots.ids();
        ids.retain(|id| self.slots.idle(*id).is_none_or(|slot| slot.may_need_cleaner()));
        // The log of a hung disk would otherwise collect an assessment from every survey.
        ids.retain(|id| self.slots.queue(*id).is_some_and(|queue| !queue.has_assessment()));
        ids
    }
}

impl Handler<AssessLogs> for StorageActor {
    type Result = ();

    fn handle(&mut self, AssessLogs(logs): AssessLogs, _: &mut Context<Self>) {
        for (id, reply) in logs {
            self.submit(id, LogOp::Assess(reply));
        }
    }
}

impl Handler<PlanCleaning> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: PlanCleaning, _: &mut Context<Self>) {
        self.catch_up_retention(msg.log);
        self.submit(msg.log, LogOp::PlanCleaning(msg));
    }
}
