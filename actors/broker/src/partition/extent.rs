//! What an election needs from a replica, whatever its role: the extent of its log, and the
//! quarantined batches that continue the elected log.

use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{LogEnd, LogSlice};
use ottla_metadata::LogExtent;
use ottla_runtime::{ReplyPort, blocking};
use ottla_wire::base::{LeaderEpoch, Offset, TopicPartition};

use super::{PartitionActor, Partitions, Refusable};
use crate::storage::FindExtent;

/// The replica id of a fetch for quarantined batches.
pub(crate) const SALVAGE_REPLICA_ID: i32 = -4;

/// Sent by the replica manager or a starting broker to the partition actor: reply with the extent
/// of the log, provided that the partition has reached leader epoch `epoch`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadExtent {
    epoch: LeaderEpoch,
    reply: ReplyPort<Result<LogExtent, PartitionError>>,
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

impl Partitions {
    /// Reads the extent of a partition's log in leader epoch `epoch` or later.
    pub(crate) async fn extent(
        &self,
        partition: &TopicPartition,
        epoch: LeaderEpoch,
    ) -> Result<LogExtent, PartitionError> {
        let (reply, response) = ReplyPort::oneshot();
        self.send(partition, ReadExtent { epoch, reply });
        response.await
    }

    /// Finds the quarantined batches of a partition that follow `end`. `own_end` is where its log
    /// ended at the election. The files never change, so no actor is involved.
    pub(crate) async fn salvage(
        &self,
        partition: &TopicPartition,
        own_end: Offset,
        end: LogEnd,
        max_bytes: u32,
    ) -> Result<Option<LogSlice>, PartitionError> {
        let dir = self.dir(partition).ok_or(PartitionError::UnknownPartition)?;
        let path = dir.log_dir().partition_dir(partition);
        let salvager = Arc::clone(&self.salvager);
        let find =
            move || salvager.find(&*dir.log_dir().env().disk, &path, own_end, end, max_bytes);
        blocking(find).await.map_err(|_| PartitionError::StorageError)?.map_err(|error| {
            tracing::warn!(%partition, %error, "cannot read the quarantined records");
            PartitionError::StorageError
        })
    }
}
