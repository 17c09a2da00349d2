//! Reads the extent of a log, for comparing it with other replicas.

use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_log::storage::PendingBatches;
use ottla_metadata::LogExtent;
use ottla_runtime::ReplyPort;

use super::StorageActor;
use super::data::NOT_OPEN;
use super::messages::LogId;
use super::ops::LogOp;

/// The extent of a log, with the index of its pending batches.
pub(crate) type ExtentReply = Result<(LogExtent, Option<Arc<PendingBatches>>), PartitionError>;

/// Sent by the partition actor to the storage actor: read the log's extent once all earlier writes
/// are done; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindExtent {
    pub(crate) log: LogId,
    pub(crate) reply: ReplyPort<ExtentReply>,
}

impl Handler<FindExtent> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindExtent, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindExtent(msg));
    }
}

impl StorageActor {
    pub(super) fn find_extent(&mut self, FindExtent { log, reply }: FindExtent) {
        self.write_out(log);
        let Some(slot) = self.slots.get_mut(log) else { return reply.send(Err(NOT_OPEN)) };
        let extent = slot.log.extent(slot.high_watermark.get().unwrap_or_default());
        reply.send(Ok((extent, slot.log.pending().cloned())));
    }
}
