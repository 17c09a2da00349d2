//! Reads the extent of a log, for comparing it with other replicas.

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_metadata::LogExtent;
use ottla_runtime::ReplyPort;

use super::StorageActor;
use super::data::NOT_OPEN;
use super::messages::LogId;

/// Sent by the partition actor to the storage actor: read the log's extent once all earlier writes
/// are done; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindExtent {
    pub(crate) log: LogId,
    pub(crate) reply: ReplyPort<Result<LogExtent, PartitionError>>,
}

impl Handler<FindExtent> for StorageActor {
    type Result = ();

    fn handle(&mut self, FindExtent { log, reply }: FindExtent, _: &mut Context<Self>) {
        self.run_or_defer(log, move |this| {
            this.write_out(log);
            let Some(slot) = this.slots.get_mut(log) else { return reply.send(Err(NOT_OPEN)) };
            reply.send(Ok(slot.log.extent(slot.high_watermark.get().unwrap_or_default())));
        });
    }
}
