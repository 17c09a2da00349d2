//! The messages that a partition actor handles. Every message that expects a reply carries its
//! reply port.

use std::sync::Arc;

use actix::Message;
use ottla_log::partition::{Isolation, LogBounds, PartitionError, ReadRequest};
use ottla_log::storage::AppendOrigin;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::Records;

use super::wait::{FetchWait, FetchWatcher};
pub(crate) use crate::storage::replies::{
    AppendReply, DeleteRecordsReply, DescribeProducersReply, EpochEndReply, ListOffsetReply,
    ReadReply,
};

/// Sent by a request handler or the group coordinator to the partition actor: append records.
/// Replies when as many replicas as `acks` requires have them. The append happens even if the
/// sender has gone away.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Append {
    /// A record batch, from the wire or built in this process.
    pub records: Records,
    /// The required acks: 0, 1, or -1 for the whole ISR.
    pub acks: i16,
    /// The timeout for acks=all.
    pub timeout_ms: u32,
    /// The source of the append.
    pub origin: AppendOrigin,
    /// The reply port.
    pub reply: ReplyPort<AppendReply>,
}

/// Sent by a request handler to the partition actor: read records. Replies immediately, with or
/// without any.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    /// The fetch offset, isolation level and the client's leader epochs.
    pub request: ReadRequest,
    /// The maximum bytes to read; the first batch is returned whole even if it is larger.
    pub max_bytes: u32,
    /// Whether a follower may serve the read too (KIP-392).
    pub allows_follower: bool,
    /// The reply port.
    pub reply: ReplyPort<ReadReply>,
}

/// Sent by a request handler to the partition actor: wake the watcher when there are records beyond
/// `seen`, and drop it at its deadline.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Watch {
    /// The offset up to which the request has read the partition.
    pub seen: Offset,
    /// The watcher to wake.
    pub watcher: FetchWatcher,
}

/// Sent by a request handler to the partition actor: the request has stopped waiting, so remove its
/// watcher.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Unwatch(pub Arc<FetchWait>);

/// Sent by a request handler to the partition actor: ListOffsets. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListOffset {
    /// A timestamp, or one of Kafka's special negative values.
    pub timestamp: i64,
    /// The isolation level, which determines the latest offset.
    pub isolation: Isolation,
    /// The client's current leader epoch.
    pub current_leader_epoch: LeaderEpoch,
    /// The reply port.
    pub reply: ReplyPort<ListOffsetReply>,
}

/// Sent by a request handler to the partition actor: DeleteRecords. Replies once the log start
/// offset has advanced on the whole ISR.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeleteRecords {
    /// Delete the records before this offset; -1 means the high watermark.
    pub before: Offset,
    /// How long to wait for the followers.
    pub timeout_ms: u32,
    /// The reply port; receives the new log start offset.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Sent by the partition actor to itself: the leader of `epoch` has applied a [`DeleteRecords`].
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RecordsDeleted {
    pub epoch: LeaderEpoch,
    pub log_start: Offset,
    pub deadline_ms: u64,
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Sent by the group coordinator to the partition actor: fsync the whole log, advance its start
/// offset, then reply. For internal topics, which reject [`DeleteRecords`].
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TrimLog {
    /// Delete the records before this offset.
    pub before: Offset,
    /// The reply port; receives the new log start offset.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Sent by a request handler to the partition actor: OffsetForLeaderEpoch. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct EpochEnd {
    /// The requested leader epoch.
    pub epoch: LeaderEpoch,
    /// The client's current leader epoch.
    pub current_leader_epoch: LeaderEpoch,
    /// The reply port.
    pub reply: ReplyPort<EpochEndReply>,
}

/// Sent by a request handler to the partition actor: DescribeProducers. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DescribeProducers {
    /// The reply port.
    pub reply: ReplyPort<DescribeProducersReply>,
}

/// Sent by the set of hosted partitions to the partition actor: the partition's `PartitionSpec`
/// (leader, settings) has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SpecChanged;

/// Sent by the set of hosted partitions to the partition actor: reply when the log is open or has
/// failed to open.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct WhenOpen(pub ReplyPort<OpenReply>);

/// The reply to [`WhenOpen`].
pub(crate) type OpenReply = Result<LogBounds, PartitionError>;

/// Sent by the set of hosted partitions to the partition actor: release the log and stop. Replies
/// when the log is closed or, with `delete`, renamed for deletion.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Stop {
    /// Whether to delete the log too.
    pub delete: bool,
    /// The reply port; receives `None` if the partition's actor died first.
    pub reply: ReplyPort<Option<()>>,
}
