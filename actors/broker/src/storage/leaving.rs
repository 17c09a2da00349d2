//! The last step of a move to another log directory: between two appends, the future replica
//! replaces the log.

use std::fmt;
use std::sync::Arc;

use actix::{Context, Handler, Message};
use ottla_log::storage::StorageError;
use ottla_log::storage::relocation::LogCopy;
use ottla_runtime::{ReplyPort, now};

use super::events::LogLeft;
use super::lending::Errand;
use super::messages::LogId;
use super::slot::Slot;
use super::{StorageActor, StorageDir};

/// The number of moved logs that are remembered. Their in-flight work returns within seconds.
const REMEMBERED: usize = 64;

/// Partition → storage, tell: replace the log with its future replica; the reply is `SwapResult`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LeaveLog {
    pub(crate) log: LogId,
    pub(crate) leaving: Box<Leaving>,
}

/// A future replica that has nearly caught up, and what to do once it has replaced the log.
pub(crate) struct Leaving {
    pub(crate) copy: Box<LogCopy>,
    pub(crate) to: Arc<StorageDir>,
    /// Records the log's new directory. Called on a worker thread.
    pub(crate) settle: Box<dyn FnOnce() + Send>,
}

impl fmt::Debug for Leaving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PendingSwap").field("copy", &self.copy).finish_non_exhaustive()
    }
}

impl Handler<LeaveLog> for StorageActor {
    type Result = ();

    fn handle(&mut self, msg: LeaveLog, _: &mut Context<Self>) {
        self.soon(msg.log, move |this| this.leave(msg));
    }
}

impl StorageActor {
    fn leave(&mut self, LeaveLog { log: id, leaving }: LeaveLog) {
        self.write_out(id);
        // If the log is not open, its partition has already been notified.
        let Some(slot) = self.slots.get_mut(id) else { return };
        let ends_in_a_gap = slot.log.log().lost_end().is_some();
        if slot.moving.is_some() || !slot.puzzled.is_empty() || ends_in_a_gap {
            // Requests that wait on this log must complete first, and an append must close the gap.
            return slot.partition.notify(LogLeft::NotNow(leaving));
        }
        slot.leaving = Some(leaving);
        self.lend(id, Errand::Leave);
    }

    /// Does the follow-up work after a swap, successful or not.
    pub(super) fn left(&mut self, id: LogId, left: Result<(), StorageError>) {
        if let Err(error) = left {
            let Some(slot) = self.slots.get_mut(id) else { return };
            let partition = slot.log.log().partition();
            tracing::error!(%partition, %error, "cannot replace the log with its future replica");
            slot.partition.notify(LogLeft::Failed);
            return self.check_health();
        }
        let Some(mut slot) = self.slots.remove(id) else { return };
        self.moved.truncate(REMEMBERED - 1);
        self.moved.push_front((id, Arc::clone(&slot.partition)));
        self.handles.gone(&slot);
        // Everything these replies wait for is already fsynced on the new disk.
        for synced in slot.waiting.drain(..) {
            synced.answer.give(&*slot.partition);
        }
        slot.partition.notify(LogLeft::Gone);
        self.release(slot.log, true, ReplyPort::new(|_| {}));
    }
}

impl Slot {
    /// Replaces the log with its future replica; runs on a worker thread.
    pub(super) fn leave(&mut self, from: &StorageDir) -> Result<(), StorageError> {
        let leaving = self.leaving.take().expect("the log was offloaded with its future replica");
        let Leaving { copy, to, settle } = *leaving;
        let high_watermark = self.high_watermark.get();
        copy.take_place(&mut self.log, from.log_dir(), high_watermark, now())?;
        let partition = self.log.log().partition();
        to.takes_in(partition);
        // The clean-shutdown state of the new directory does not apply to this log.
        to.first_open(partition);
        settle();
        from.leaves(partition);
        Ok(())
    }
}
