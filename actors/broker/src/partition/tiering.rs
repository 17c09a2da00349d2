//! Reads, lookups and deletions in a tiered partition: which tier serves them.
//!
//! Local retention may delete a segment while a request is on its way to the log. So a local result
//! that may depend on that comes back here, and is judged against the current tiered range.

use actix::{AsyncContext, Context, Handler, Message};
use ottla_bucket::LogKey;
use ottla_log::partition::{PartitionError, ReadPlan};
use ottla_log::storage::{FoundOffset, OffsetQuery};
use ottla_metadata::{TieredChange, TieredRange};
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::PartitionActor;
use super::messages::{ListOffsetReply, PruneLog, Read, ReadReply};
use super::tier_handle::{FindRemoteOffset, RaiseTieredStart, ReadRemote, TieredLog};
use crate::storage::{FindLocalTier, LocalTierReply};

/// Sent by the partition actor to itself: the local log of a tiered partition has failed a
/// consumer's read, or has skipped its fetch offset.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct MissedLocally {
    read: Read,
    waits: bool,
    local: ReadReply,
}

/// Sent by the partition actor to itself: the local log of a tiered partition has answered a lookup
/// by time.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FoundLocally {
    query: OffsetQuery,
    local: Option<FoundOffset>,
    reply: ReplyPort<ListOffsetReply>,
}

/// Sent by the tier manager to the partition actor: describe the local log of the leader of
/// `epoch`. Replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadLocalTier {
    pub(crate) epoch: LeaderEpoch,
    /// The retention of both tiers.
    pub(crate) retention_ms: i64,
    pub(crate) reply: ReplyPort<LocalTierReply>,
}

impl PartitionActor {
    /// Serves a consumer's admitted read from the tier that has its fetch offset.
    pub(super) fn read_tiered(
        &mut self,
        read: Read,
        plan: ReadPlan,
        waits: bool,
        ctx: &mut Context<Self>,
    ) {
        let from = read.request.fetch_offset;
        let local_start = self.machine.bounds().log_start;
        if let Some(log) = self.tiered_log().filter(|it| from < it.range.end.min(plan.limit))
            && (from < local_start || self.has_damage(&log, from))
        {
            return self.cell.tier.read(ReadRemote { log, read, plan, waits });
        }
        // Offsets between the tiers are a gap.
        let start = from.max(local_start);
        let Read { request, max_bytes, .. } = read;
        let me = ctx.address();
        let reply = ReplyPort::new(move |local: ReadReply| {
            let is_hit = local.as_ref().is_ok_and(|outcome| {
                outcome.records.as_ref().is_some_and(|it| it.segment_base_offset <= start)
            });
            match is_hit {
                true => read.reply.send(local),
                false => tell(&me, MissedLocally { read, waits, local }),
            }
        });
        self.read_log(start, request.last_fetched_epoch, max_bytes, plan, reply);
    }

    /// Returns the port for the local part of a lookup by time, which has the bucket searched next.
    pub(super) fn across_tiers(
        &self,
        query: OffsetQuery,
        reply: ReplyPort<ListOffsetReply>,
        ctx: &mut Context<Self>,
    ) -> ReplyPort<ListOffsetReply> {
        if self.machine.tiered().is_none() || query == OffsetQuery::Earliest {
            return reply;
        }
        let me = ctx.address();
        ReplyPort::new(move |found: ListOffsetReply| match found {
            Ok(local) => tell(&me, FoundLocally { query, local, reply }),
            Err(refusal) => reply.send(Err(refusal)),
        })
    }

    /// Raises the tiered start, then handles `prune` again for the local log. The metadata comes
    /// first, so that no later leader serves the records from the bucket.
    pub(super) fn prune_tiered(&self, log: &TieredLog, prune: PruneLog, ctx: &mut Context<Self>) {
        let change = TieredChange {
            topic_id: log.key.topic_id,
            partition: log.key.partition,
            leader_epoch: prune.epoch,
            is_first: false,
            range: TieredRange::empty_at(prune.before),
        };
        let me = ctx.address();
        let reply = ReplyPort::new(move |raised: Result<(), PartitionError>| match raised {
            Ok(()) => tell(&me, prune),
            Err(refusal) => prune.reply.send(Err(refusal)),
        });
        self.cell.tier.raise_start(RaiseTieredStart { change, reply });
    }

    pub(super) fn tiered_log(&self) -> Option<TieredLog> {
        let range = self.machine.tiered()?;
        let spec = self.cell.spec.load();
        let key = LogKey { topic_id: spec.topic_id, partition: spec.partition.partition };
        Some(TieredLog {
            partition: spec.partition.clone(),
            key,
            range,
            leader_epoch: self.machine.leader_epoch(),
        })
    }

    /// Whether the local copy of the tiered records is damaged anywhere from `from` on.
    fn has_damage(&self, log: &TieredLog, from: Offset) -> bool {
        let last = log.range.end.plus(-1);
        self.cell.dir.load().damaged().end_of_damage(&log.partition, from, last).is_some()
    }
}

impl Handler<MissedLocally> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: MissedLocally, _: &mut Context<Self>) {
        let MissedLocally { read, waits, local } = msg;
        let plan = match self.plan_read(&read) {
            Ok(plan) => plan,
            Err(refusal) => return read.reply.send(Err(refusal)),
        };
        let from = read.request.fetch_offset;
        match self.tiered_log().filter(|it| from < it.range.end.min(plan.limit)) {
            Some(log) => self.cell.tier.read(ReadRemote { log, read, plan, waits }),
            None => read.reply.send(local),
        }
    }
}

impl Handler<FoundLocally> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: FoundLocally, _: &mut Context<Self>) {
        let FoundLocally { query, local, reply } = msg;
        let Some(mut log) = self.tiered_log() else { return reply.send(Ok(local)) };
        log.range.end = log.range.end.min(self.machine.bounds().log_start);
        match log.range.is_empty() {
            true => reply.send(Ok(local)),
            false => self.cell.tier.find(FindRemoteOffset { log, query, local, reply }),
        }
    }
}

impl Handler<ReadLocalTier> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadLocalTier, _: &mut Context<Self>) {
        let ReadLocalTier { epoch, retention_ms, reply } = msg;
        match self.machine.check_leader(epoch).and_then(|()| self.log()) {
            Ok(_) => self.tell_log(move |log| FindLocalTier { log, retention_ms, reply }),
            Err(refusal) => reply.send(Err(refusal)),
        }
    }
}
