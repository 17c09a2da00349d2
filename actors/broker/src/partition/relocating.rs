//! The log goes to another log directory. From the moment when its copy is to take its place until
//! it is open there, what is meant for it waits here, in order.

use std::sync::Arc;

use actix::dev::ToEnvelope;
use actix::{Addr, Context, Handler, Message};
use ottla_log::partition::ReadPlan;
use ottla_log::storage::relocation::LogCopy;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::PartitionActor;
use crate::storage::events::LogLeft;
use crate::storage::replies::ReadReply;
use crate::storage::{LeaveLog, Leaving, LogId, ReadLog, StorageActor, StorageDir};

/// Relocation → partition, offer: what follows the end of a copy; answered at once, with or without
/// records.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadForCopy {
    /// Where the copy ends.
    pub(crate) end: Offset,
    /// The epoch of its last record; -1 if it has none.
    pub(crate) last_epoch: LeaderEpoch,
    pub(crate) max_bytes: u32,
    pub(crate) reply: ReplyPort<ReadReply>,
}

/// Relocation → partition, offer: let the copy take the log's place; answered when the log is open
/// in the copy's directory, or cannot go there now.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Relocate {
    pub(crate) copy: Box<LogCopy>,
    pub(crate) to: Arc<StorageDir>,
    pub(crate) reply: ReplyPort<Option<Relocated>>,
}

/// The answer to [`Relocate`]; none if it is not known.
pub(crate) enum Relocated {
    /// The log is the one in the other directory.
    Done,
    /// Something is under way for the log: the copy is to come again.
    NotNow(Box<LogCopy>),
    /// One of the disks failed, or the partition stops.
    Failed,
}

type Held = Box<dyn FnOnce(LogId, &Addr<StorageActor>) + Send>;

/// What waits for a log that is on its way.
pub(super) struct Hold {
    waiting: Vec<Held>,
    reply: ReplyPort<Option<Relocated>>,
}

impl PartitionActor {
    /// Tells the log's owner something about it; when it is on its way, as soon as it is there.
    pub(super) fn tell_log<M>(&mut self, message: impl FnOnce(LogId) -> M + Send + 'static)
    where
        StorageActor: Handler<M>,
        Context<StorageActor>: ToEnvelope<StorageActor, M>,
        M: Message + Send + 'static,
        M::Result: Send,
    {
        if let Some(hold) = &mut self.hold {
            hold.waiting.push(Box::new(move |log, storage| tell(storage, message(log))));
        } else if let (Some(log), Some(storage)) = (self.log, &self.storage) {
            tell(storage, message(log));
        }
    }

    /// The log is open, in the one directory or the other: what has waited for it goes there.
    pub(super) fn log_is_back(&mut self, outcome: Relocated) {
        let Some(Hold { waiting, reply }) = self.hold.take() else { return };
        if let (Some(log), Some(storage)) = (self.log, &self.storage) {
            waiting.into_iter().for_each(|held| held(log, storage));
        }
        reply.send(Some(outcome));
    }
}

impl Handler<ReadForCopy> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadForCopy, _: &mut Context<Self>) {
        let ReadForCopy { end, last_epoch, max_bytes, reply } = msg;
        let bounds = self.machine.bounds();
        // what is not committed is copied as well: the log is one whole
        let plan = ReadPlan {
            limit: bounds.log_end,
            high_watermark: bounds.high_watermark,
            last_stable_offset: bounds.high_watermark,
            log_start: bounds.log_start,
            lookup: true,
        };
        self.read_log((end, last_epoch), max_bytes, plan, reply);
    }
}

/// Storage → partition, tell: a read that has found its log gone to another directory.
impl Handler<ReadLog> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: ReadLog, _: &mut Context<Self>) {
        let ReadLog { start, last_fetched_epoch, max_bytes, plan, reply, .. } = msg;
        self.read_log((start, last_fetched_epoch), max_bytes, plan, reply);
    }
}

impl Handler<Relocate> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: Relocate, _: &mut Context<Self>) {
        let Relocate { copy, to, reply } = msg;
        if self.hold.is_some() || self.log().is_err() {
            return reply.send(Some(Relocated::NotNow(copy)));
        }
        let (cell, there) = (Arc::clone(&self.cell), Arc::clone(&to));
        let settle = Box::new(move || cell.dir.store(there));
        let leaving = Box::new(Leaving { copy, to, settle });
        self.tell_log(|log| LeaveLog { log, leaving });
        self.hold = Some(Hold { waiting: Vec::new(), reply });
    }
}

impl Handler<LogLeft> for PartitionActor {
    type Result = ();

    fn handle(&mut self, msg: LogLeft, ctx: &mut Context<Self>) {
        if self.hold.is_none() {
            // it has lost its log since, and looks for it where it is now
            return;
        }
        match msg {
            // `Attached` follows
            LogLeft::Gone => self.attach(ctx),
            LogLeft::NotNow(leaving) => {
                self.log_is_back(Relocated::NotNow(leaving.copy));
                self.stop_if_asked(ctx);
            }
            LogLeft::Failed => {
                self.log_is_back(Relocated::Failed);
                self.stop_if_asked(ctx);
            }
        }
    }
}

#[cfg(test)]
#[path = "relocating_tests.rs"]
mod tests;
