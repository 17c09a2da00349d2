//! The messages that a partition actor handles. Every message that expects a reply carries its
//! reply port.

use std::sync::Arc;

use actix::{Addr, Message};
use kafka_protocol::error::ResponseError;
use ottla_core::base::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId};
use ottla_core::partition::{Isolation, LogBounds, ReadPlan, ReadRequest, Refusal};
use ottla_core::record::Records;
use ottla_core::storage::{AppendInfo, AppendOrigin, FoundOffset, LogSlice};

use super::wait::{FetchWait, FetchWatcher};
use crate::runtime::{Reply, ReplyPort};
use crate::storage::{AckPort, LogId, StorageActor};

/// Request handler, coordinator → partition, offer: append records. Replies when as many replicas
/// as `acks` requires have them. The append happens even if the sender has gone away.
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

/// The reply to [`Append`].
pub type AppendReply = Result<AppendInfo, AppendRefused>;

/// Why an append was rejected, ready for the produce response.
#[derive(Clone, Debug)]
pub struct AppendRefused {
    /// The Kafka error code.
    pub code: ResponseError,
    /// The error message, for the errors that have one.
    pub message: Option<String>,
    /// The invalid records: index within the batch, and the reason.
    pub record_errors: Vec<(i32, Option<String>)>,
    /// The current leader and its epoch (KIP-951).
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// The log start offset; -1 if unknown.
    pub log_start: Offset,
}

impl From<Refusal> for AppendRefused {
    fn from(refusal: Refusal) -> Self {
        Self {
            code: refusal.code(),
            message: None,
            record_errors: Vec::new(),
            leader: refusal.current_leader(),
            log_start: Offset::NONE,
        }
    }
}

/// The error that a caller gets when the partition's actor died.
pub(super) const LOST: Refusal = Refusal::LEADER_UNKNOWN;

impl Reply for AppendReply {
    fn lost() -> Self {
        Err(LOST.into())
    }
}

/// Request handler → partition, offer: read records. Replies immediately, with or without any.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Read {
    /// The fetch offset, isolation level and the client's leader epochs.
    pub request: ReadRequest,
    /// The maximum bytes to read; the first batch is returned whole even if it is larger.
    pub max_bytes: u32,
    /// The reply port.
    pub reply: ReplyPort<ReadReply>,
}

/// Request handler → partition, offer: like [`Read`], but also served by a follower.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadCopy(pub(crate) Read);

/// The reply to [`Read`].
pub type ReadReply = Result<ReadOutcome, Refusal>;

/// The result of a read.
#[derive(Clone, Debug)]
pub struct ReadOutcome {
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset: no transaction before it is open.
    pub last_stable_offset: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// The offset up to which the read was allowed; long polls watch from here.
    pub limit: Offset,
    /// The records, if any.
    pub records: Option<LogSlice>,
    /// Whether more records may be available right away, so that a fetch should not wait for new
    /// ones.
    pub more: bool,
    /// The diverging epoch and its end offset, if the reader's log diverges from this one.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl ReadOutcome {
    /// Returns a result without records.
    pub(crate) fn of(plan: &ReadPlan) -> Self {
        Self {
            high_watermark: plan.high_watermark,
            last_stable_offset: plan.last_stable_offset,
            log_start: plan.log_start,
            limit: plan.limit,
            records: None,
            more: false,
            diverging: None,
        }
    }
}

impl Reply for ReadReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Request handler → partition, offer, no reply: wake the watcher when there are records beyond
/// `seen`, and drop it at its deadline.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Watch {
    /// The offset up to which the request has read the partition.
    pub seen: Offset,
    /// The watcher to wake.
    pub watcher: FetchWatcher,
}

/// Request handler → partition, offer, no reply: the request has stopped waiting, so remove its
/// watcher.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Unwatch(pub Arc<FetchWait>);

/// Request handler → partition, offer: ListOffsets. Replies immediately.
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

/// The reply to [`ListOffset`]; `None` if no record matches.
pub type ListOffsetReply = Result<Option<FoundOffset>, Refusal>;

impl Reply for ListOffsetReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Request handler → partition, offer: DeleteRecords. Replies once the log start offset has
/// advanced.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DeleteRecords {
    /// Delete the records before this offset; -1 means the high watermark.
    pub before: Offset,
    /// The reply port; receives the new log start offset.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Coordinator → partition, offer: fsync the whole log, advance its start offset, then reply. For
/// internal topics, which reject [`DeleteRecords`].
#[derive(Message)]
#[rtype(result = "()")]
pub struct TrimLog {
    /// Delete the records before this offset.
    pub before: Offset,
    /// The reply port; receives the new log start offset.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// The reply to [`DeleteRecords`]: the low watermark.
pub type DeleteRecordsReply = Result<Offset, Refusal>;

impl Reply for DeleteRecordsReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Request handler → partition, offer: OffsetForLeaderEpoch. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub struct EpochEnd {
    /// The requested leader epoch.
    pub epoch: LeaderEpoch,
    /// The client's current leader epoch.
    pub current_leader_epoch: LeaderEpoch,
    /// The reply port.
    pub reply: ReplyPort<EpochEndReply>,
}

/// The reply to [`EpochEnd`]: the largest epoch not above the requested one, and its end offset;
/// `None` if unknown.
pub type EpochEndReply = Result<Option<(LeaderEpoch, Offset)>, Refusal>;

impl Reply for EpochEndReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Request handler → partition, offer: DescribeProducers. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub struct DescribeProducers {
    /// The reply port.
    pub reply: ReplyPort<DescribeProducersReply>,
}

/// The state of one producer in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the producer's last record; -1 if none.
    pub last_sequence: i32,
    /// The timestamp of the producer's last write.
    pub last_timestamp: i64,
    /// The coordinator epoch in the last transaction marker; -1 if none.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction; -1 if none is open.
    pub current_txn_start: Offset,
}

/// The reply to [`DescribeProducers`].
pub type DescribeProducersReply = Result<Vec<ProducerInfo>, Refusal>;

impl Reply for DescribeProducersReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Partitions → partition, tell: the partition's spec (leader, settings) has changed.
#[derive(Message)]
#[rtype(result = "()")]
pub struct SpecChanged;

/// Partitions → partition, tell: reply when the log is open or has failed to open.
#[derive(Message)]
#[rtype(result = "()")]
pub struct WhenOpen(pub ReplyPort<OpenReply>);

/// The reply to [`WhenOpen`].
pub type OpenReply = Result<LogBounds, Refusal>;

impl Reply for OpenReply {
    fn lost() -> Self {
        Err(LOST)
    }
}

/// Partitions → partition, tell: release the log and stop. Replies when the log is closed or, with
/// `delete`, renamed for deletion.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Stop {
    /// Whether to delete the log too.
    pub delete: bool,
    /// The reply port; receives `None` if the partition's actor died first.
    pub reply: ReplyPort<Option<()>>,
}

/// Storage → partition, tell: the reply to `Attach`.
#[derive(Message)]
#[rtype(result = "()")]
pub struct Attached {
    /// The log id and its offsets; `None` if the log permanently cannot be opened.
    pub log: Option<(LogId, LogBounds)>,
    /// The storage actor that owns the log.
    pub storage: Arc<Addr<StorageActor>>,
}

/// Storage → partition, tell: opening the log failed transiently. [`LogLost::Reattach`] follows
/// when it is time to retry.
#[derive(Message)]
#[rtype(result = "()")]
pub struct NotOpenYet {
    /// The storage actor that owns the log.
    pub storage: Arc<Addr<StorageActor>>,
}

/// Storage → partition, tell: the reply to `AppendLog`, in append order.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LogAppended {
    /// The result of the append.
    pub result: AppendReply,
    /// The producer's pending acknowledgment.
    pub ack: AckPort,
}

/// Storage → partition, tell: the log start offset has advanced.
#[derive(Message)]
#[rtype(result = "()")]
pub struct LogStartMoved(pub Offset);

/// Storage → partition, tell: the log is no longer available.
#[derive(Clone, Copy, Debug, Message, PartialEq, Eq)]
#[rtype(result = "()")]
pub enum LogLost {
    /// Attach again: the storage actor has restarted, or a transient failure to open may be over.
    Rebuilt,
    /// The log directory is offline.
    Failed,
}
