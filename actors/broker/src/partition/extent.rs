//! What an election needs from a replica, whatever its role: the extent of its log, its pending
//! batches, and the transactions in doubt.

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_log::storage::LogSlice;
use ottla_metadata::{EpochRange, LogExtent, PendingMerge};
use ottla_runtime::{ReplyPort, blocking};
use ottla_wire::base::{LeaderEpoch, TopicPartition};

use super::{PartitionActor, Partitions, Refusable};
use crate::storage::{ExtentReply, FindExtent, FindInDoubt, InDoubtReply};

/// The replica id of a fetch for pending batches.
pub(crate) const SALVAGE_REPLICA_ID: i32 = -4;

/// Sent by the replica manager or a starting broker to the partition actor: reply with the extent
/// of the log, provided that the partition has reached leader epoch `epoch`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadExtent {
    epoch: LeaderEpoch,
    reply: ReplyPort<ExtentReply>,
}

impl Refusable for ReadExtent {
    fn refuse(self, refusal: PartitionError) {
        self.reply.send(Err(refusal));
    }
}

impl Handler<ReadExtent> for PartitionActor {
    type Result = ();

    fn handle(&mut self, ReadExtent { epoch, reply }: ReadExtent, _: &mut Context<Self>) {
        let current = self.machine.leader_epoch();
        match self.log() {
            // In an earlier epoch the log may still grow or be truncated.
            Ok(_) if current < epoch => {
                reply.send(Err(PartitionError::UnknownLeaderEpoch { current }))
            }
            Ok(_) => self.tell_log(move |log| FindExtent { log, reply }),
            Err(refusal) => reply.send(Err(refusal)),
        }
    }
}

/// Sent by the merger, the transaction sweeper or the marker sender to the partition actor: see
/// [`FindInDoubt`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadInDoubt {
    merge: Option<Box<PendingMerge>>,
    reply: ReplyPort<InDoubtReply>,
}

impl Refusable for ReadInDoubt {
    fn refuse(self, refusal: PartitionError) {
        self.reply.send(Err(refusal));
    }
}

impl Handler<ReadInDoubt> for PartitionActor {
    type Result = ();

    fn handle(&mut self, ReadInDoubt { merge, reply }: ReadInDoubt, _: &mut Context<Self>) {
        // Before the partition has a leader, a merge may yet end its open transactions.
        let checked = match merge {
            Some(_) => Ok(()),
            None => self.machine.check_leader(LeaderEpoch::NONE),
        };
        match checked.and_then(|()| self.log()) {
            Ok(_) => self.tell_log(move |log| FindInDoubt { log, merge, reply }),
            Err(refusal) => reply.send(Err(refusal)),
        }
    }
}

impl Partitions {
    /// Finds the transactions that `merge` has to decide, or else the open ones.
    pub(crate) async fn in_doubt(
        &self,
        partition: &TopicPartition,
        merge: Option<&PendingMerge>,
    ) -> InDoubtReply {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadInDoubt { merge: merge.cloned().map(Box::new), reply });
        response.await
    }

    /// Reads the extent of a partition's log in leader epoch `epoch` or later.
    pub(crate) async fn extent(
        &self,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<LogExtent, PartitionError> {
        Ok(self.extent_and_pending(partition, epoch).await?.0)
    }

    /// Like [`Self::extent`], with the index of the log's pending batches.
    pub(crate) async fn extent_and_pending(
        &self,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> ExtentReply {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadExtent { epoch, reply });
        response.await
    }

    /// Finds the first pending batches of a partition that are in `wanted`.
    pub(crate) async fn find_pending(
        &self,
        partition: &TopicPartition,
        wanted: EpochRange,
    ) -> Result<Option<LogSlice>, PartitionError> {
        let (_, pending) = self.extent_and_pending(partition, LeaderEpoch::NONE).await?;
        let Some(pending) = pending else { return Ok(None) };
        let dir = self.dir(partition).ok_or(PartitionError::UnknownPartition)?;
        let find = move || pending.find(&*dir.log_dir().env().disk, wanted);
        blocking(find).await.map_err(|_| PartitionError::StorageError)?.map_err(|error| {
            tracing::warn!(%partition, %error, "cannot read the pending batches");
            PartitionError::StorageError
        })
    }
}
