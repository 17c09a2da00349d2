//! A log goes to another log directory: between two appends its copy there takes its place.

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

/// So many logs that went elsewhere are remembered. What was under way for them comes back within
/// seconds.
const REMEMBERED: usize = 64;

/// Partition → storage, tell: let the copy take the log's place; answered by `LogLeft`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LeaveLog {
    pub(crate) log: LogId,
    pub(crate) leaving: Box<Leaving>,
}

/// A copy that has nearly everything, and what is to be done when it has taken the log's place.
pub(crate) struct Leaving {
    pub(crate) copy: Box<LogCopy>,
    pub(crate) to: Arc<StorageDir>,
    /// Notes where the log is from now on. Called on a helper thread.
    pub(crate) settle: Box<dyn FnOnce() + Send>,
}

impl fmt::Debug for Leaving {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Leaving").field("copy", &self.copy).finish_non_exhaustive()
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
        // a partition whose log is not open has been told so
        let Some(slot) = self.slots.get_mut(id) else { return };
        let ends_in_a_gap = slot.log.log().lost_end().is_some();
        if slot.moving.is_some() || !slot.puzzled.is_empty() || ends_in_a_gap {
            // who waits for this very log is answered first, and a gap is closed by an append
            return slot.partition.notify(LogLeft::NotNow(leaving));
        }
        slot.leaving = Some(leaving);
        self.lend(id, Errand::Leave);
    }

    /// Sees to what is left of a log whose copy has taken its place, or has not.
    pub(super) fn left(&mut self, id: LogId, left: Result<(), StorageError>) {
        if let Err(error) = left {
            let Some(slot) = self.slots.get_mut(id) else { return };
            let partition = slot.log.log().partition();
            tracing::error!(%partition, %error, "its copy cannot take the log's place");
            slot.partition.notify(LogLeft::Failed);
            return self.check_health();
        }
        let Some(mut slot) = self.slots.remove(id) else { return };
        self.moved.truncate(REMEMBERED - 1);
        self.moved.push_front((id, Arc::clone(&slot.partition)));
        self.handles.gone(&slot);
        // all that they wait for is on the other disk
        for synced in slot.waiting.drain(..) {
            synced.answer.give(&*slot.partition);
        }
        slot.partition.notify(LogLeft::Gone);
        self.release(slot.log, true, ReplyPort::new(|_| {}));
    }
}

impl Slot {
    /// Lets the copy take the log's place; runs on a helper.
    pub(super) fn leave(&mut self, from: &StorageDir) -> Result<(), StorageError> {
        let leaving = self.leaving.take().expect("it was lent with its copy");
        let Leaving { copy, to, settle } = *leaving;
        let high_watermark = self.high_watermark.get();
        copy.take_place(&mut self.log, from.log_dir(), high_watermark, now())?;
        let partition = self.log.log().partition();
        to.takes_in(partition);
        // what the last process has left there says nothing about it
        to.first_open(partition);
        settle();
        from.leaves(partition);
        Ok(())
    }
}
