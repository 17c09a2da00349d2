//! What a partition actor is told and asked. Every message that wants an answer carries its port.

use std::sync::Arc;

use actix::Message;
use ottla_log::partition::{Isolation, LogBounds, ReadRequest, Refusal};
use ottla_log::storage::AppendOrigin;
use ottla_runtime::ReplyPort;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::Records;

use super::wait::{FetchWait, FetchWatcher};
pub(crate) use crate::storage::replies::{
    AppendReply, DeleteRecordsReply, DescribeProducersReply, EpochEndReply, ListOffsetReply,
    ReadReply,
};

/// Request handler, coordinator → partition, offer; answered when as many replicas as `acks` asks
/// for have the records. The append happens whether or not the asker still lives.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Append {
    /// A record batch as it came off the wire, or as this process has made it.
    pub records: Records,
    /// 0, 1 or -1 for all in-sync replicas.
    pub acks: i16,
    /// How long acks=all may wait.
    pub timeout_ms: u32,
    /// Who appends.
    pub origin: AppendOrigin,
    /// Where the answer goes.
    pub reply: ReplyPort<AppendReply>,
}

/// Request handler → partition, offer; answered at once, with or without records.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    /// From where, and what the client believes.
    pub request: ReadRequest,
    /// The most to read; the first batch comes whole even if it is larger.
    pub max_bytes: u32,
    /// Where the answer goes.
    pub reply: ReplyPort<ReadReply>,
}

/// Request handler → partition, offer: as [`Read`], also where this broker follows another one.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadCopy(pub(crate) Read);

/// Request handler → partition, offer; no answer: the watcher is woken when there is more to read
/// than up to `seen`, and dropped when its deadline has passed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Watch {
    /// What has been seen of the partition.
    pub seen: Offset,
    /// Whom to wake.
    pub watcher: FetchWatcher,
}

/// Request handler → partition, offer; no answer: the request waits no more, and its watcher goes.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Unwatch(pub Arc<FetchWait>);

/// Request handler → partition, offer; answered at once (ListOffsets).
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListOffset {
    /// A timestamp, or one of Kafka's negative codes.
    pub timestamp: i64,
    /// Which end of the log counts as the latest.
    pub isolation: Isolation,
    /// The leader epoch the client believes in.
    pub current_leader_epoch: LeaderEpoch,
    /// Where the answer goes.
    pub reply: ReplyPort<ListOffsetReply>,
}

/// Request handler → partition, offer; answered when the log's start has moved.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeleteRecords {
    /// Records before this go; -1 for all that are committed.
    pub before: Offset,
    /// Where the answer goes: the log's new start.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Coordinator → partition, offer; answered when everything in the log is on disk and its start has
/// moved. For Kafka's own topics, which refuse [`DeleteRecords`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct TrimLog {
    /// Records before this go.
    pub before: Offset,
    /// Where the answer goes: the log's new start.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Request handler → partition, offer; answered at once (OffsetForLeaderEpoch).
#[derive(Message)]
#[rtype(result = "()")]
pub struct EpochEnd {
    /// The epoch asked about.
    pub epoch: LeaderEpoch,
    /// The leader epoch the client believes in.
    pub current_leader_epoch: LeaderEpoch,
    /// Where the answer goes.
    pub reply: ReplyPort<EpochEndReply>,
}

/// Request handler → partition, offer; answered at once (DescribeProducers).
#[derive(Message)]
#[rtype(result = "()")]
pub struct DescribeProducers {
    /// Where the answer goes.
    pub reply: ReplyPort<DescribeProducersReply>,
}

/// Partitions → partition, tell: its specification has changed (leader, settings).
#[derive(Message)]
#[rtype(result = "()")]
pub struct SpecChanged;

/// Partitions → partition, tell; answered when the log is open, or cannot be opened.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WhenOpen(pub ReplyPort<OpenReply>);

/// The answer to [`WhenOpen`].
pub type OpenReply = Result<LogBounds, Refusal>;

/// Partitions → partition, tell: give the log back and stop; answered when the log is closed or,
/// with `delete`, out of the way.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Stop {
    /// Delete the log too.
    pub delete: bool,
    /// Where the answer goes; none if the partition died of it.
    pub reply: ReplyPort<Option<()>>,
}
