//! What tiered storage asks of a leader's local log.

use actix::{Context, Handler, Message};
use ottla_log::partition::PartitionError;
use ottla_log::storage::{LocalTier, LogDir, StorageError, TruncationReason};
use ottla_runtime::ReplyPort;
use ottla_wire::base::Offset;

use super::data::NOT_OPEN;
use super::events::{LogLost, LogStartMoved};
use super::lookup::Lookup;
use super::messages::LogId;
use super::ops::LogOp;
use super::{Slot, StorageActor};

/// The reply to [`FindLocalTier`].
pub(crate) type LocalTierReply = Result<LocalTier, PartitionError>;

/// Sent by the partition actor to the storage actor: describe the log; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindLocalTier {
    pub(crate) log: LogId,
    /// The retention of both tiers.
    pub(crate) retention_ms: i64,
    pub(crate) reply: ReplyPort<LocalTierReply>,
}

impl Handler<FindLocalTier> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: FindLocalTier, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::FindLocalTier(msg));
    }
}

impl StorageActor {
    pub(super) fn find_local_tier(&mut self, msg: FindLocalTier) {
        match self.slots.get_mut(msg.log).and_then(|slot| slot.high_watermark.get()) {
            Some(high) => self.look_up(msg.log, Lookup::LocalTier(msg, high)),
            None => msg.reply.send(Err(NOT_OPEN)),
        }
    }
}

impl Slot {
    /// Restarts a new leader's log at `end`, the end of the tiered range, and then has the
    /// partition attach and begin its epoch again. Blocks on fsyncs.
    pub(super) fn restart_at_tiered_end(
        &mut self,
        dir: &LogDir,
        end: Offset,
    ) -> Result<(), StorageError> {
        tracing::warn!(
            partition = %self.log.log().partition(),
            log_end_offset = %self.log.log().log_end_offset(), next_offset = %end,
            "the leader's log ends before the tiered records: continuing after them"
        );
        let restarted = self.truncate_fully(dir, end, TruncationReason::OutOfRange.into());
        // Even a failed attempt may have moved the log, and the partition must learn that at once.
        if self.log.unreached_tiered_end().is_none() {
            self.partition.notify(LogStartMoved(end));
            self.partition.notify(LogLost::Reattach);
        }
        restarted
    }
}
