//! Reports the extent of a replica's log, whatever its role.

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_metadata::LogExtent;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, TopicPartition};

use super::{PartitionActor, Partitions, Refusable};
use crate::storage::FindExtent;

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
}
