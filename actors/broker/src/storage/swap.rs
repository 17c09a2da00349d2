//! The last step of a move to another log directory: between two appends, the future replica
//! replaces the log.

use std::fmt;
use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::storage::StorageError;
use ottla_log::storage::relocation::FutureLog;
use ottla_runtime::{new_id, now};

use super::events::SwapResult;
use super::messages::LogId;
use super::offload::OffloadTask;
use super::ops::LogOp;
use super::slot::Slot;
use super::{StorageActor, StorageDir};

/// How many logs that moved to another directory are remembered, so that work still in flight for
/// them can be redirected. Such work finishes within seconds.
const MAX_MOVED_LOGS: usize = 64;

/// Sent by the partition actor to the storage actor: replace the log with its future replica; the
/// reply is `SwapResult`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SwapLog {
    pub(crate) log: LogId,
    pub(crate) pending_swap: Box<PendingSwap>,
}

/// A future replica that has nearly caught up, and what to do once it has replaced the log.
pub(crate) struct PendingSwap {
    pub(crate) copy: Box<FutureLog>,
    pub(crate) to: Arc<StorageDir>,
    /// Records the log's new directory. Called on a worker thread.
    pub(crate) on_swapped: Box<dyn FnOnce() + Send>,
}

impl fmt::Debug for PendingSwap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingSwap").field("copy", &self.copy).finish_non_exhaustive()
    }
}

impl Handler<SwapLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: SwapLog, _: &mut Context<Self>) {
        self.submit(msg.log, LogOp::Swap(msg));
    }
}

impl StorageActor {
    pub(super) fn swap_log(&mut self, SwapLog { log: id, pending_swap }: SwapLog) {
        self.write_out(id);
        let awaits_scan = self.slots.queue(id).is_some_and(|queue| queue.awaits_scan());
        // If the log is not open, its partition has already been notified.
        let Some(slot) = self.slots.get_mut(id) else { return };
        let ends_in_a_gap = slot.log.log().lost_tail_start().is_some();
        if awaits_scan || ends_in_a_gap {
            // Retry later: requests that wait on this log must complete first. And if the log lost
            // its tail, an append must first close the resulting gap in its offsets.
            return slot.partition.notify(SwapResult::RetryLater(pending_swap));
        }
        self.offload(id, OffloadTask::Swap(pending_swap));
    }

    /// Tells the partition whether its log was replaced by the future replica. On success, drops
    /// the old log.
    pub(super) fn swap_done(&mut self, id: LogId, result: Result<(), StorageError>) {
        if let Err(error) = result {
            let Some(slot) = self.slots.get_mut(id) else { return };
            let partition = slot.log.log().partition();
            tracing::error!(%partition, %error, "cannot replace the log with its future replica");
            slot.partition.notify(SwapResult::Failed);
            return self.check_health();
        }
        let Some(mut slot) = self.slots.remove(id) else { return };
        self.moved.truncate(MAX_MOVED_LOGS - 1);
        self.moved.push_front((id, Arc::clone(&slot.partition)));
        self.handles.remove(&slot);
        // Send the replies that wait for an fsync: their records are already fsynced in the new
        // directory.
        for synced in slot.waiting.drain(..) {
            synced.reply.send(&*slot.partition);
        }
        self.dir.detach(self.core, slot.log.log().partition());
        slot.partition.notify(SwapResult::Swapped);
        self.check_health();
    }
}

impl Slot {
    /// Replaces the log with its future replica, and deletes it. Runs on a worker thread, so that
    /// no second copy stays behind if the storage actor panics meanwhile.
    pub(super) fn swap_log(
        &mut self,
        from: &StorageDir,
        swap: PendingSwap,
    ) -> Result<(), StorageError> {
        let PendingSwap { copy, to, on_swapped } = swap;
        let high_watermark = self.high_watermark.get();
        self.adopt_cleaner_checkpoint(from.log_dir());
        copy.promote(&mut self.log, from.log_dir(), high_watermark, now())?;
        let partition = self.log.log().partition();
        to.mark_moved_in(partition);
        // Count the log as already opened in the new directory, so that the directory's
        // clean-shutdown marker is not applied to it.
        to.first_open(partition);
        from.mark_moved_out(partition);
        from.damaged().remove(partition, from.id());
        if let Err(error) = from.log_dir().delete_replaced_log(self.log.log(), new_id(), now()) {
            tracing::error!(%partition, %error, "cannot delete the log in its old directory");
        }
        on_swapped();
        Ok(())
    }
}
