//! The writes of a mirror fetcher. The log applies them like a follower's, and the partition
//! acknowledges them like a producer's with acks=all.

use actix::{Context, Handler, Message};
use ottla_log::follower::{FollowerAction, FollowerPosition};
use ottla_log::mirror::MirrorWrite;
use ottla_log::partition::{AppendEffect, PartitionError, PendingAck};
use ottla_runtime::{ReplyPort, monotonic_ms};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};

use super::{ParkedAck, PartitionActor, Refusable};
use crate::storage::FollowLog;
use crate::storage::replies::ReplicateReply;

/// How long a write waits for the ISR. The other partitions of its fetch wait as long.
const COMMIT_TIMEOUT_MS: u64 = 1_000;

/// Sent by a mirror fetcher to the partition actor: apply a write to this leader's log. Replies
/// when the ISR has the whole log, so that a mirror never outruns the followers.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WriteMirrored {
    pub(crate) topic_id: TopicId,
    /// The leader epoch that the partition must have.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) write: MirrorWrite,
    /// The source's [dropped end](ottla_wire::dropped_jobs).
    pub(crate) dropped_end: Offset,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

impl Refusable for WriteMirrored {
    fn refuse(self, refusal: PartitionError) {
        self.reply.send(Err(refusal));
    }
}

impl Handler<WriteMirrored> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: WriteMirrored, ctx: &mut Context<Self>) {
        if self.cell.gate.is_closed() {
            return self.wait_at_gate(ctx, move |actor, ctx| actor.handle(msg, ctx));
        }
        if msg.topic_id != self.cell.topic_id {
            return msg.refuse(PartitionError::UnknownTopicId);
        }
        let admitted = self.machine.admit_mirrored(msg.epoch, msg.write == MirrorWrite::Locate);
        if let Err(refusal) = admitted.and_then(|()| self.log()) {
            return msg.refuse(refusal);
        }
        let WriteMirrored { epoch, write, dropped_end, reply, .. } = msg;
        let in_flight = self.in_flight_actions.begin();
        let reply = ReplyPort::new(move |response| {
            drop(in_flight);
            reply.send(response);
        });
        self.tell_log(move |log| FollowLog {
            log,
            epoch,
            action: FollowerAction::Mirror(write),
            committed: Offset::NONE,
            leader_start: Offset::NONE,
            expired: None,
            is_stale_from_kafka: false,
            late_writes_start: None,
            dropped_end,
            is_adding: false,
            is_mirrored: true,
            reply,
        });
    }
}

impl PartitionActor {
    /// Handles the result of a write of `bytes`. One that failed may have changed the log too.
    pub(super) fn mirrored(
        &mut self,
        position: FollowerPosition,
        bytes: u64,
        result: Result<(), PartitionError>,
        reply: ReplyPort<ReplicateReply>,
    ) {
        if bytes > 0 {
            self.cell.traffic.written(position.end.0 - self.machine.bounds().log_end.0, bytes);
        }
        // Below the minimum ISR, a timeout would hide the cause and hold up the other partitions.
        let ack = match result.and_then(|()| self.machine.admit(-1)) {
            Ok(_) => Some(PendingAck {
                required: position.end,
                deadline_ms: monotonic_ms() + COMMIT_TIMEOUT_MS,
                port: ParkedAck::Mirror { reply, position },
            }),
            Err(error) => {
                reply.send(Err(error));
                None
            }
        };
        let effect = AppendEffect { log_end: position.end, log_start: position.start, bytes };
        self.machine.on_mirrored(effect, ack, &mut self.out);
    }
}
