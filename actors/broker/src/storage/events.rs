//! Messages from a storage actor to the owner of a log, which is the partition's actor.

use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Message};
use ottla_log::partition::LogBounds;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::replies::{AppendReply, ReplicateReply};
use super::{AckPort, Leaving, LogId, ReadLog, StorageActor};

/// The address of the actor that a log belongs to. A trait, so that storage does not depend on the
/// partition actor.
pub(crate) trait LogOwner:
    Notify<Attached>
    + Notify<NotOpenYet>
    + Notify<LogAppended>
    + Notify<LogFollowed>
    + Notify<LogStartMoved>
    + Notify<LogLost>
    + Notify<LogLeft>
    + Notify<ReadLog>
    + Send
    + Sync
{
}

/// An address that accepts messages of type `M`.
pub(crate) trait Notify<M> {
    /// Sends `message` without waiting for a response.
    fn notify(&self, message: M);
}

impl<A, M> Notify<M> for Addr<A>
where
    A: Actor<Context = Context<A>> + Handler<M>,
    M: Message<Result = ()> + Send + 'static,
{
    fn notify(&self, message: M) {
        tell(self, message);
    }
}

/// Storage → partition, tell: the answer to `Attach`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Attached {
    /// The log's number and bounds, or nothing if it cannot be opened, now or later.
    pub(crate) log: Option<(LogId, LogBounds)>,
    /// Who owns it.
    pub(crate) storage: Arc<Addr<StorageActor>>,
}

/// Storage → partition, tell: the log cannot be opened just now; [`LogLost::Rebuilt`] follows when
/// it is time to attach again.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct NotOpenYet {
    /// Who owns it.
    pub(crate) storage: Arc<Addr<StorageActor>>,
}

/// Storage → partition, tell: the answer to `AppendLog`, in the order of the appends.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogAppended {
    /// What was done.
    pub(crate) result: AppendReply,
    /// Who waits for it.
    pub(crate) ack: AckPort,
}

/// Storage → partition, tell: the log's start has moved.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogStartMoved(pub(crate) Offset);

/// Storage → partition, tell: the log is not to be had any more.
#[derive(Clone, Copy, Debug, Message, PartialEq, Eq)]
#[rtype(result = "()")]
pub(crate) enum LogLost {
    /// Its storage actor is being rebuilt, or it could not be opened for a reason that may have
    /// passed: attach again.
    Rebuilt,
    /// Its directory is offline.
    Failed,
}

/// Storage → partition, tell: the answer to `FollowLog`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogFollowed {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) log_start: Offset,
    pub(crate) committed: Offset,
    pub(crate) result: ReplicateReply,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

/// Storage → partition, tell: the answer to `LeaveLog`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum LogLeft {
    /// The log lies in the other directory.
    Gone,
    /// The copy is to come again.
    NotNow(Box<Leaving>),
    /// The log is where it was.
    Failed,
}
