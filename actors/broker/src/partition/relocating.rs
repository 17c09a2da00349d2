//! Moving a partition's log to another log directory. The log is first copied to a future replica,
//! which then replaces it. From that swap until the log is open in the new directory, the partition
//! actor queues messages for the log in order.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::{Addr, Context, Handler, Message};
use ottla_log::partition::{PartitionError, ReadPlan};
use ottla_log::storage::relocation::FutureLog;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{Bug, LeaderEpoch, Offset, TopicId};

use super::phase::Phase;
use super::{FutureClaim, FutureDir, PartitionActor};
use crate::storage::events::SwapResult;
use crate::storage::replies::ReadReply;
use crate::storage::{LogId, PendingSwap, ReadLog, StorageActor, StorageDir, SwapLog};

/// Sent by a mover to the partition actor: read what follows the end of a future replica.
/// Replies immediately, with or without records.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadForFutureReplica {
    /// The topic that the future replica belongs to.
    pub(crate) topic_id: TopicId,
    /// The future replica's log end offset.
    pub(crate) end: Offset,
    /// The leader epoch of the future replica's last record; -1 if it has none.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) max_bytes: u32,
    pub(crate) reply: ReplyPort<ReadReply>,
}

/// Sent by a mover to the partition actor: replace the log with its future replica.
/// Replies when the log is open in the new directory, or cannot be moved now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Relocate {
    /// The topic that the future replica belongs to.
    pub(crate) topic_id: TopicId,
    pub(crate) copy: Box<FutureLog>,
    /// Held until the swap is over, even if this actor or the mover dies meanwhile.
    pub(crate) claim: FutureClaim,
    pub(crate) to: Arc<StorageDir>,
    pub(crate) reply: ReplyPort<Option<Relocated>>,
}

/// The reply to [`Relocate`]; `None` if the outcome is unknown.
pub(crate) enum Relocated {
    /// The future replica has become the log.
    Done,
    /// The log is busy: retry later with this future replica.
    RetryLater(Box<FutureLog>),
    /// One of the disks failed, or the partition is of another topic.
    Failed,
}

type QueuedMessage = Box<dyn FnOnce(LogId, &Addr<StorageActor>) + Send>;

/// The messages that are queued while a log is being moved to another directory, and the reply port
/// of the `Relocate` request.
pub(super) struct PendingRelocation {
    waiting: Vec<QueuedMessage>,
    reply: ReplyPort<Option<Relocated>>,
}

impl PartitionActor {
    /// Sends a message about the log to its storage actor. While the log is moving to another
    /// directory, queues the message until the log is open again.
    pub(super) fn tell_log<M>(&mut self, message: impl FnOnce(LogId) -> M + Send + 'static)
    where
        StorageActor: Handler<M>,
        Context<StorageActor>: ToEnvelope<StorageActor, M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        match &mut self.phase {
            Phase::Open(log) => tell(&log.storage, message(log.id)),
            Phase::Moving(_, relocation) => {
                relocation.waiting.push(Box::new(move |log, storage| tell(storage, message(log))));
            }
            Phase::Attaching | Phase::Failed => {}
        }
    }

    /// Ends [`Phase::Moving`], successfully or not: forwards the queued messages to the open log.
    pub(super) fn finish_relocation(&mut self, outcome: Relocated) {
        let Phase::Moving(log, relocation) = std::mem::replace(&mut self.phase, Phase::Attaching)
        else {
            panic!("only a moving log can finish its move");
        };
        relocation.waiting.into_iter().for_each(|queued| queued(log.id, &log.storage));
        relocation.reply.send(Some(outcome));
        self.phase = Phase::Open(log);
    }

    /// Whether a future replica of the topic `topic_id` is a copy of this partition.
    fn is_source_of(&self, topic_id: TopicId) -> bool {
        topic_id == self.cell.topic_id || Bug::MoveOutlivesTopic.is_planted()
    }
}

impl Handler<ReadForFutureReplica> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadForFutureReplica, _: &mut Context<Self>) {
        let ReadForFutureReplica { topic_id, end, last_epoch, max_bytes, reply } = msg;
        if !self.is_source_of(topic_id) {
            return reply.send(Err(PartitionError::UnknownTopicId));
        }
        let bounds = self.machine.bounds();
        // Uncommitted records are copied too: the future replica needs the whole log.
        let plan = ReadPlan {
            is_follower: false,
            checks_only: false,
            follower_start: Offset::NONE,
            limit: bounds.log_end,
            high_watermark: bounds.high_watermark,
            last_stable_offset: bounds.high_watermark,
            log_start: bounds.log_start,
            lists_aborted: false,
            is_consumer: false,
            lookup: true,
        };
        self.read_log(end, last_epoch, max_bytes, plan, reply);
    }
}

/// Sent by the storage actor to the partition actor: retry a read whose log has moved to another
/// directory.
impl Handler<ReadLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadLog, _: &mut Context<Self>) {
        let ReadLog { start, last_fetched_epoch, max_bytes, plan, reply, .. } = msg;
        self.read_log(start, last_fetched_epoch, max_bytes, plan, reply);
    }
}

impl Handler<Relocate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Relocate, _: &mut Context<Self>) {
        let Relocate { topic_id, copy, mut claim, to, reply } = msg;
        if !self.is_source_of(topic_id) {
            return reply.send(Some(Relocated::Failed));
        }
        let Phase::Open(log) = &self.phase else {
            return reply.send(Some(Relocated::RetryLater(copy)));
        };
        let cell = Arc::clone(&self.cell);
        let there = Arc::clone(&to);
        let on_swapped = Box::new(move || {
            cell.dir.store(there);
            *claim = FutureDir::Promoted;
        });
        let pending_swap = Box::new(PendingSwap { copy, to, on_swapped });
        tell(&log.storage, SwapLog { log: log.id, pending_swap });
        self.phase = Phase::Moving(log.clone(), PendingRelocation { waiting: Vec::new(), reply });
    }
}

impl Handler<SwapResult> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: SwapResult, ctx: &mut Context<Self>) {
        if !matches!(self.phase, Phase::Moving(..)) {
            // The partition has lost its log in the meantime and reattaches in its current
            // directory.
            return;
        }
        match msg {
            // The move is finished when the storage actor of the new directory replies with
            // `Attached`.
            SwapResult::Swapped => self.attach(ctx),
            SwapResult::RetryLater(leaving) => {
                self.finish_relocation(Relocated::RetryLater(leaving.copy));
                // A lost tail must be marked first, which no follower prompts on an only replica.
                self.begin_epoch(true);
                self.stop_if_requested(ctx);
            }
            SwapResult::Failed => {
                self.finish_relocation(Relocated::Failed);
                self.stop_if_requested(ctx);
            }
        }
    }
}

#[cfg(test)]
#[path = "relocating_tests.rs"]
mod tests;
