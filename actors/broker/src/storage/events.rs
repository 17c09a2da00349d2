//! Messages from a storage actor to the owner of a log, which is the partition's actor.

use std::sync::Arc;

use actix::{Actor, Addr, Context, Handler, Message};
use ottla_log::follower::FollowerPosition;
use ottla_log::partition::{LogBounds, PartitionError, UnstableOffsets};
use ottla_log::storage::WrittenBatch;
use ottla_runtime::{ReplyPort, tell};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};

use super::replies::{AppendReply, ReplicateReply};
use super::{AckPort, LogId, PendingSwap, ReadLog, StorageActor};

/// The address of the actor that a log belongs to. A trait, so that storage does not depend on the
/// partition actor.
pub(crate) trait LogOwner:
    Notify<Attached>
    + Notify<NotOpenYet>
    + Notify<LogAppended>
    + Notify<LogAppendedTogether>
    + Notify<LogFlushed>
    + Notify<LogFollowed>
    + Notify<LogStartMoved>
    + Notify<LogLost>
    + Notify<SwapResult>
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

/// Sent by the storage actor to the partition actor: the reply to `Attach`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Attached {
    /// The log id and its offsets; `None` if the log permanently cannot be opened.
    pub(crate) log: Option<AttachedLog>,
    /// The storage actor that sent this reply and owns the log.
    pub(crate) storage: Arc<Addr<StorageActor>>,
    /// The number of the request.
    pub(crate) attempt: u64,
}

/// An open log and its offsets.
pub(crate) struct AttachedLog {
    pub(crate) id: LogId,
    /// The topic that the log was opened for.
    pub(crate) topic_id: TopicId,
    pub(crate) bounds: LogBounds,
    pub(crate) unstable: UnstableOffsets,
}

/// Sent by the storage actor to the partition actor: opening the log failed transiently.
/// [`LogLost::Reattach`] follows when it is time to retry.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct NotOpenYet {
    /// The number of the request.
    pub(crate) attempt: u64,
}

/// Sent by the storage actor to the partition actor: the reply to `AppendLog`, in append order.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogAppended {
    /// The result of the append.
    pub(crate) result: AppendReply,
    /// The producer's pending acknowledgment.
    pub(crate) ack: AckPort,
    /// Where the batch is, if fetches may read it without asking the log.
    pub(crate) batch: Option<WrittenBatch>,
}

/// Sent by the storage actor to the partition actor: the replies to the appends of one write.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogAppendedTogether(pub(crate) Vec<LogAppended>);

/// Sent by the storage actor to the partition actor: the log of the leader of `epoch` is durable
/// below `upto`. Only with `ottla.fsync.enable`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogFlushed {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) upto: Offset,
}

/// Sent by the storage actor to the partition actor: the log start offset has advanced.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogStartMoved(pub(crate) Offset);

/// Sent by the storage actor to the partition actor: the log is no longer available.
#[derive(Clone, Copy, Debug, Message, PartialEq, Eq)]
#[rtype(result = "()")]
pub(crate) enum LogLost {
    /// Attach again: the storage actor has restarted, or a transient failure to open may be over.
    Reattach,
    /// The log directory is offline.
    Failed,
}

/// Sent by the storage actor to the partition actor: the reply to `FollowLog`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct LogFollowed {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) committed: Offset,
    pub(crate) unstable: UnstableOffsets,
    /// Where the log is now. An action that failed may have changed it too.
    pub(crate) position: FollowerPosition,
    /// Whether the log has pending batches, so that it must learn when it has caught up.
    pub(crate) has_pending: bool,
    /// The size of the action's records, if it came from a mirror fetcher.
    pub(crate) mirrored_bytes: Option<u64>,
    pub(crate) result: Result<(), PartitionError>,
    pub(crate) reply: ReplyPort<ReplicateReply>,
}

/// Sent by the storage actor to the partition actor: the reply to `SwapLog`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum SwapResult {
    /// The log is in the new directory.
    Swapped,
    /// The log is busy: retry later.
    RetryLater(Box<PendingSwap>),
    /// The swap failed and the log has not moved.
    Failed,
}
