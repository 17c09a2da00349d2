//! The partition actor's message handlers: each translates its message, calls the state machine and
//! forwards the result.

use std::sync::Arc;

use actix::{AsyncContext, Context, Handler, Message};
use ottla_log::partition::{Isolation, PartitionError, PendingAck, ReadPlan};
use ottla_log::storage::{FoundOffset, OffsetQuery};
use ottla_runtime::{ReplyPort, monotonic_ms, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::messages::{
    DeleteRecords, DescribeProducers, EpochEnd, ListBoundaries, ListOffset, PruneLog, Read,
    RecordsDeleted, SpecChanged, SyncReplica, TryRead, Unwatch, Watch,
};
use super::{ParkedAck, PartitionActor, PartitionSpec};
use crate::storage::events::LogStartMoved;
use crate::storage::replies::{ListOffsetReply, ReadOutcome, ReadReply};
use crate::storage::{
    FindBoundaries, FindEpochEnd, FindOffset, ListProducers, MoveLogStart, ReadLog, Reconfigure,
    SyncLog,
};

impl Handler<Read> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Read, ctx: &mut Context<Self>) {
        self.read(msg, true, ctx);
    }
}

impl Handler<TryRead> for PartitionActor {
    type Result = ();

    fn handle(&mut self, TryRead(msg): TryRead, ctx: &mut Context<Self>) {
        self.read(msg, false, ctx);
    }
}

impl PartitionActor {
    /// `waits` says whether the reply waits for a download from tiered storage.
    fn read(&mut self, msg: Read, waits: bool, ctx: &mut Context<Self>) {
        match self.plan_read(&msg) {
            Ok(plan) if !plan.lookup => msg.reply.send(self.log().map(|()| ReadOutcome::of(&plan))),
            Ok(plan) if plan.is_consumer && self.machine.tiered().is_some() => {
                self.read_tiered(msg, plan, waits, ctx);
            }
            Ok(plan) => {
                let Read { request, max_bytes, reply, .. } = msg;
                let start = request.fetch_offset;
                self.read_log(start, request.last_fetched_epoch, max_bytes, plan, reply);
            }
            Err(refusal) => msg.reply.send(Err(refusal)),
        }
    }

    pub(super) fn plan_read(&self, msg: &Read) -> Result<ReadPlan, PartitionError> {
        match msg.allows_follower {
            true => self.machine.plan_follower_read(&msg.request),
            false => self.machine.plan_read(&msg.request),
        }
    }

    /// Asks the storage actor to read from an offset, checking the leader epoch of the preceding
    /// record.
    pub(super) fn read_log(
        &mut self,
        start: Offset,
        last_fetched_epoch: LeaderEpoch,
        max_bytes: u32,
        plan: ReadPlan,
        reply: ReplyPort<ReadReply>,
    ) {
        if let Err(refusal) = self.log() {
            return reply.send(Err(refusal));
        }
        self.tell_log(move |log| ReadLog {
            log,
            start,
            last_fetched_epoch,
            max_bytes,
            requested_bytes: max_bytes,
            is_sequential: false,
            plan,
            reply,
        });
    }
}

impl Handler<Watch> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Watch, ctx: &mut Context<Self>) {
        self.watch(msg.watcher, msg.seen);
        self.run(ctx);
    }
}

impl Handler<Unwatch> for PartitionActor {
    type Result = ();

    fn handle(&mut self, Unwatch(wait): Unwatch, _: &mut Context<Self>) {
        // The result is ignored: the watcher may already have been woken and removed.
        drop(self.machine.on_request_finished(wait.id()));
    }
}

/// The special timestamps of `ListOffsetsRequest`.
mod special {
    pub(super) const LATEST: i64 = -1;
    pub(super) const EARLIEST: i64 = -2;
    pub(super) const MAX_TIMESTAMP: i64 = -3;
    pub(super) const EARLIEST_LOCAL: i64 = -4;
    pub(super) const LATEST_TIERED: i64 = -5;
    pub(super) const EARLIEST_PENDING_UPLOAD: i64 = -6;
}

type Resume = Box<dyn FnOnce(&mut PartitionActor, &mut Context<PartitionActor>) + Send>;

/// Sent by the storage actor to the partition actor: the flush that a request waits for has ended.
#[derive(Message)]
#[rtype(result = "()")]
struct ResumeAfterFlush(Resume);

impl Handler<ResumeAfterFlush> for PartitionActor {
    type Result = ();

    fn handle(&mut self, ResumeAfterFlush(resume): ResumeAfterFlush, ctx: &mut Context<Self>) {
        resume(self, ctx);
    }
}

impl Handler<ListOffset> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ListOffset, ctx: &mut Context<Self>) {
        self.after_answered_writes(ctx, move |actor, ctx| actor.list_offset(msg, ctx));
    }
}

impl PartitionActor {
    /// Calls `resume` once a single replica has committed what it has acknowledged with `acks=1`,
    /// so that a client finds the offsets of its own writes.
    fn after_answered_writes(
        &mut self,
        ctx: &mut Context<Self>,
        resume: impl FnOnce(&mut Self, &mut Context<Self>) + Send + 'static,
    ) {
        if !self.machine.has_unflushed_answers() {
            return resume(self, ctx);
        }
        let me = ctx.address();
        let reply = ReplyPort::new(move |_| tell(&me, ResumeAfterFlush(Box::new(resume))));
        self.tell_log(move |log| SyncLog { log, reply });
    }

    fn list_offset(&mut self, msg: ListOffset, ctx: &mut Context<Self>) {
        let (epoch, machine) = (msg.current_leader_epoch, &self.machine);
        let (checked, end_is_known, isolation) = match msg.inspects {
            true => (machine.check_replica(epoch), Ok(()), Isolation::LogEnd),
            false => (machine.check_leader(epoch), machine.check_latest_offset(), msg.isolation),
        };
        if let Err(refusal) = checked.and_then(|()| self.log()) {
            return msg.reply.send(Err(refusal));
        }
        let limit = self.machine.limit(isolation);
        let local_start = self.machine.bounds().log_start;
        let found =
            |offset, leader_epoch| Some(FoundOffset { timestamp: -1, offset, leader_epoch });
        let query = match msg.timestamp {
            special::LATEST => {
                let latest = found(limit, self.machine.latest_offset_epoch());
                return msg.reply.send(end_is_known.map(|()| latest));
            }
            special::LATEST_TIERED => {
                let tiered = self.machine.tiered().filter(|it| !it.is_empty());
                let offset = tiered.map_or(Offset::NONE, |it| it.end.plus(-1));
                return msg.reply.send(Ok(found(offset, LeaderEpoch::NONE)));
            }
            special::EARLIEST_PENDING_UPLOAD => {
                let tiered = self.machine.tiered();
                let offset = tiered.map_or(Offset::NONE, |it| it.end.max(local_start));
                return msg.reply.send(Ok(found(offset, LeaderEpoch::NONE)));
            }
            special::EARLIEST if self.machine.tiered().is_some() => {
                return msg.reply.send(Ok(found(self.machine.earliest(), LeaderEpoch::NONE)));
            }
            special::EARLIEST | special::EARLIEST_LOCAL => OffsetQuery::Earliest,
            special::MAX_TIMESTAMP => OffsetQuery::MaxTimestamp,
            timestamp => OffsetQuery::Timestamp(timestamp),
        };
        // A record that lies above the high watermark of a new leader may be committed already.
        let reply = ReplyPort::new(move |found: ListOffsetReply| match found {
            Ok(None) => msg.reply.send(end_is_known.map(|()| None)),
            found => msg.reply.send(found),
        });
        let reply = self.across_tiers(query, reply, ctx);
        self.tell_log(move |log| FindOffset { log, query, limit, reply });
    }
}

impl Handler<ListBoundaries> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ListBoundaries, ctx: &mut Context<Self>) {
        self.after_answered_writes(ctx, move |actor, _| actor.list_boundaries(msg));
    }
}

impl PartitionActor {
    fn list_boundaries(&mut self, msg: ListBoundaries) {
        let ListBoundaries { timestamp, max_count, inspects, reply } = msg;
        let has_end = timestamp != special::EARLIEST && !inspects;
        let (checked, isolation) = match inspects {
            true => (self.machine.check_replica(LeaderEpoch::NONE), Isolation::LogEnd),
            false => (self.machine.check_leader(LeaderEpoch::NONE), Isolation::ReadUncommitted),
        };
        let checked = checked
            .and_then(|()| if has_end { self.machine.check_latest_offset() } else { Ok(()) });
        if let Err(refusal) = checked.and_then(|()| self.log()) {
            return reply.send(Err(refusal));
        }
        let before = match timestamp {
            special::EARLIEST if self.machine.tiered().is_some() => {
                return reply.send(Ok(vec![self.machine.earliest(); max_count.min(1)]));
            }
            special::EARLIEST => None,
            special::LATEST => Some(i64::MAX),
            timestamp => Some(timestamp),
        };
        let limit = self.machine.limit(isolation);
        self.tell_log(move |log| FindBoundaries { log, before, max_count, limit, reply });
    }
}

impl Handler<DeleteRecords> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: DeleteRecords, ctx: &mut Context<Self>) {
        let DeleteRecords { before, timeout_ms, reply } = msg;
        self.after_answered_writes(ctx, move |actor, ctx| {
            let (epoch, if_synced) = (actor.machine.leader_epoch(), Offset::NONE);
            match actor.machine.plan_delete(before) {
                Ok(before) => {
                    actor.handle(PruneLog { epoch, before, if_synced, timeout_ms, reply }, ctx);
                }
                Err(refusal) => reply.send(Err(refusal)),
            }
        });
    }
}

impl Handler<PruneLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: PruneLog, ctx: &mut Context<Self>) {
        if self.cell.gate.is_closed() {
            return self.wait_at_gate(ctx, move |actor, ctx| actor.handle(msg, ctx));
        }
        if let Err(refusal) = self.machine.check_leader(msg.epoch).and_then(|()| self.log()) {
            return msg.reply.send(Err(refusal));
        }
        if let Some(log) = self.tiered_log().filter(|it| it.range.start < msg.before) {
            return self.prune_tiered(&log, msg, ctx);
        }
        let PruneLog { epoch, before: to, if_synced, timeout_ms, reply } = msg;
        let me = ctx.address();
        let deadline_ms = monotonic_ms().saturating_add(u64::from(timeout_ms));
        let reply = ReplyPort::new(move |moved| match moved {
            Ok(log_start) => tell(&me, RecordsDeleted { epoch, log_start, deadline_ms, reply }),
            Err(refusal) => reply.send(Err(refusal)),
        });
        self.tell_log(move |log| MoveLogStart { log, to, if_synced, reply });
    }
}

impl Handler<RecordsDeleted> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: RecordsDeleted, ctx: &mut Context<Self>) {
        let RecordsDeleted { epoch, log_start, deadline_ms, reply } = msg;
        let earliest = self.machine.tiered().map_or(log_start, |it| it.log_start(log_start));
        let port = ParkedAck::Delete { reply, log_start: earliest };
        let ack = PendingAck { required: log_start, deadline_ms, port };
        self.machine.on_records_deleted(epoch, ack, &mut self.out);
        self.run(ctx);
    }
}

impl Handler<SyncReplica> for PartitionActor {
    type Result = ();

    fn handle(&mut self, SyncReplica(reply): SyncReplica, _: &mut Context<Self>) {
        match self.machine.has_flushed_committed() {
            true => reply.send(Some(())),
            false => self.tell_log(move |log| SyncLog { log, reply }),
        }
    }
}

impl Handler<EpochEnd> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: EpochEnd, _: &mut Context<Self>) {
        let checked = self.machine.check_leader(msg.current_leader_epoch);
        match checked.and_then(|()| self.log()) {
            Ok(_) => {
                self.tell_log(move |log| FindEpochEnd { log, epoch: msg.epoch, reply: msg.reply });
            }
            Err(refusal) => msg.reply.send(Err(refusal)),
        }
    }
}

impl Handler<DescribeProducers> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: DescribeProducers, _: &mut Context<Self>) {
        let checked = match msg.leader_only {
            true => self.machine.check_leader(LeaderEpoch::NONE),
            false => Ok(()),
        };
        match checked.and_then(|()| self.log()) {
            Ok(_) => self.tell_log(move |log| ListProducers { log, reply: msg.reply }),
            Err(refusal) => msg.reply.send(Err(refusal)),
        }
    }
}

impl Handler<SpecChanged> for PartitionActor {
    type Result = ();

    fn handle(&mut self, _: SpecChanged, ctx: &mut Context<Self>) {
        let spec = self.cell.spec.load_full();
        self.owes_sync |= self.machine.must_sync_for(&spec.leadership, spec.rules);
        self.machine.on_rules(spec.rules);
        if self.phase.has_log() {
            self.configure_log(&spec);
            self.raise_log_start();
        }
        if !self.in_flight_actions.is_empty() && self.machine.is_promoted_by(&spec.leadership) {
            // This broker became the leader while writes that it fetched as a follower are still in
            // flight, so the log end offset is uncertain.
            self.reattach(ctx);
        }
        if !spec.leadership.is_consistent() {
            let (partition, leadership) = (&spec.partition, &spec.leadership);
            tracing::error!(
                %partition, ?leadership,
                "inconsistent metadata: the leader is outside the ISR, or the ISR has a non-replica"
            );
        }
        self.schema_checks.is_on = spec.schemas.is_some();
        let epoch = self.machine.leader_epoch();
        self.machine.set_elr(&spec.elr);
        self.machine.on_leadership(spec.leadership.clone(), &mut self.out);
        self.check_lease();
        if epoch != self.machine.leader_epoch() || !self.machine.serves() {
            self.reset_verifications();
        }
        self.begin_epoch(false);
        self.run(ctx);
    }
}

impl PartitionActor {
    /// Gives the log its settings, and starts the fsync that a change of them may need.
    pub(super) fn configure_log(&mut self, spec: &PartitionSpec) {
        let config = Arc::clone(&spec.log);
        let rules = spec.records.clone();
        self.tell_log(move |log| Reconfigure { log, config, rules });
        if std::mem::take(&mut self.owes_sync) {
            self.tell_log(|log| SyncLog { log, reply: ReplyPort::new(drop) });
        }
    }

    /// Raises the log start offset to the tiered start, if retention has moved that beyond it.
    /// Lookups by time must not go below the tiered start.
    pub(super) fn raise_log_start(&mut self) {
        let to = self.machine.earliest();
        if self.machine.serves() && to > self.machine.bounds().log_start {
            let reply = ReplyPort::new(drop);
            self.tell_log(move |log| MoveLogStart { log, to, if_synced: Offset::NONE, reply });
        }
    }
}

impl Handler<LogStartMoved> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogStartMoved, ctx: &mut Context<Self>) {
        self.machine.on_log_start(msg.0, &mut self.out);
        self.run(ctx);
    }
}
