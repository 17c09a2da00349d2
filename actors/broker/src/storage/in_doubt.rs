//! Finds the transactions of a log whose markers may have been lost under Kafka or version 0.1.0.

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{LogDir, StorageError, TransactionInDoubt};
use ottla_metadata::PendingMerge;
use ottla_runtime::ReplyPort;

use super::StorageActor;
use super::messages::LogId;
use super::ops::LogOp;
use super::slot::Slot;

/// The transactions in doubt, by last offset.
pub(crate) type InDoubtReply = Result<Vec<TransactionInDoubt>, PartitionError>;

/// Sent by the partition actor to the storage actor: find the transactions in doubt on a worker
/// thread; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindInDoubt {
    pub(crate) log: LogId,
    /// The merge that has to decide them. Without one, they are the open transactions.
    pub(crate) merge: Option<Box<PendingMerge>>,
    pub(crate) reply: ReplyPort<InDoubtReply>,
}

impl Handler<FindInDoubt> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindInDoubt, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindInDoubt(msg));
    }
}

impl Slot {
    /// Runs on a worker thread.
    pub(super) fn find_in_doubt(
        &mut self,
        dir: &LogDir,
        FindInDoubt { merge, reply, .. }: FindInDoubt,
    ) -> Result<(), StorageError> {
        let found = match merge {
            Some(merge) => self.log.merge_in_doubt(dir, &merge),
            None => self.log.open_in_doubt(),
        };
        found.map(|found| reply.send(Ok(found)))
    }
}
