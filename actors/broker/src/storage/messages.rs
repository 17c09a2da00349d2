//! The messages that a storage actor handles: from the partitions on its arbiter, from its worker
//! threads, and from `Storage`, which owns it.

use std::sync::Arc;
use std::sync::atomic::{AtomicI32, AtomicI64, AtomicU64, Ordering};

use actix::Message;
use ottla_log::compaction::QueueHold;
use ottla_log::partition::{PartitionError, ReadPlan};
use ottla_log::storage::{
    AppendContext, ColdRange, DeleteJob, FlushJob, Flushed, LogConfig, NextRead, OffsetQuery,
    PartitionLog, PartitionLogRules, ScanJob, ScanResult, StorageError, WriteBackJob,
};
use ottla_runtime::ReplyPort;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_wire::record::Records;

use super::commit_evidence::CommitEvidence;
use super::events::LogOwner;
use super::offload::{OffloadJob, OffloadResult, OffloadTask};
use super::replace::{ReplaceDone, ReplaceSegments, ReplaceTask};
use super::replies::{
    AppendReply, BoundariesReply, DeleteRecordsReply, DescribeProducersReply, EpochEndReply,
    ListOffsetReply, ReadReply,
};
use super::saving::Holds;

/// Identifies an open log of one storage actor. An id from before a restart matches no log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct LogId {
    pub(super) index: u32,
    pub(super) serial: u64,
}

/// A partition's high watermark, written by its actor and read by its storage actor.
#[derive(Debug)]
pub(crate) struct HighWatermark {
    offset: AtomicI64,
    /// The broker that the replica follows: -1 if there is no leader, or [`Self::LEADING`].
    leader: AtomicI32,
    /// The lower limits that a backup sets for retention and compaction.
    pub(crate) holds: Holds,
    /// What the log's queues keep beyond its retention.
    pub(crate) queues: Arc<QueueHold>,
    /// The size of the log after its last retention check.
    pub(crate) retained_bytes: AtomicU64,
}

impl HighWatermark {
    const LEADING: i32 = i32::MIN;

    /// Creates a high watermark that is not known yet.
    #[must_use]
    pub(crate) fn unknown() -> Arc<Self> {
        Arc::new(Self {
            offset: AtomicI64::new(-1),
            leader: AtomicI32::new(-1),
            holds: Holds::none(),
            queues: Arc::default(),
            retained_bytes: AtomicU64::new(0),
        })
    }

    /// Sets [`Self::followed`].
    pub(crate) fn set_followed(&self, leader: Option<BrokerId>) {
        self.leader.store(leader.map_or(Self::LEADING, |id| id.0), Ordering::Release);
    }

    /// The broker that the replica follows, which is -1 without a leader; `None` if it leads.
    pub(super) fn followed(&self) -> Option<BrokerId> {
        Some(self.leader.load(Ordering::Acquire)).filter(|id| *id != Self::LEADING).map(BrokerId)
    }

    /// Sets the high watermark.
    pub(crate) fn set(&self, offset: Offset) {
        self.offset.store(offset.0, Ordering::Release);
    }

    /// Returns the high watermark; `None` if unknown.
    #[must_use]
    pub(crate) fn get(&self) -> Option<Offset> {
        let offset = self.offset.load(Ordering::Acquire);
        (offset >= 0).then_some(Offset(offset))
    }
}

/// The identity and settings of a log.
#[derive(Clone, Debug)]
pub(crate) struct LogSpec {
    /// The log's partition.
    pub partition: TopicPartition,
    /// The topic id.
    pub topic_id: TopicId,
    /// The segment and retention settings.
    pub config: Arc<LogConfig>,
    /// The record validation and producer settings.
    pub rules: PartitionLogRules,
}

/// Sent by the partition actor to the storage actor: open the log, or attach to it if it is open;
/// the reply is `Attached`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Attach {
    /// The log to open.
    pub spec: LogSpec,
    /// The partition's actor, which receives all further notifications about the log.
    pub(crate) partition: Arc<dyn LogOwner>,
    /// The cell in which the partition publishes its high watermark.
    pub high_watermark: Arc<HighWatermark>,
    /// Numbers the requests of one partition actor, and is repeated in the reply.
    pub attempt: u64,
}

/// The pending acknowledgment of an append; travels to storage and back.
#[derive(Debug)]
pub(crate) struct AckPort {
    /// The required acks: 0, 1 or -1.
    pub acks: i16,
    /// The deadline for acks=all, in monotonic milliseconds.
    pub deadline_ms: u64,
    /// The leader epoch in which the records are written.
    pub leader_epoch: LeaderEpoch,
    /// The reply port.
    pub reply: ReplyPort<AppendReply>,
}

/// Sent by the partition actor to the storage actor: append records; the reply is `LogAppended`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct AppendLog {
    /// The target log.
    pub log: LogId,
    /// The records to append.
    pub records: Records,
    /// The leader epoch and the source of the append.
    pub context: AppendContext,
    /// Whether fetches are expected to read the batch at once.
    pub has_readers: bool,
    /// The pending acknowledgment.
    pub ack: AckPort,
}

/// Sent by the storage actor to itself: write the appends that are queued for a log.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct WriteOut(pub(super) LogId);

/// Sent by a timer to the storage actor: a log's fsync must wait for further writes no longer.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct FlushDue(pub(super) LogId);

/// Sent by the journal actor to the storage actor: the reply to `FlushToJournal`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Journaled(pub(super) LogId, pub(super) Option<Flushed>);

/// Sent by the partition actor to the storage actor: read records; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadLog {
    /// The target log.
    pub log: LogId,
    /// The fetch offset.
    pub start: Offset,
    /// The leader epoch of the reader's last record; -1 if not given.
    pub last_fetched_epoch: LeaderEpoch,
    /// The maximum bytes to read.
    pub max_bytes: u32,
    /// What `max_bytes` was before it was reduced to the bytes that were loaded ahead.
    pub requested_bytes: u32,
    /// Whether the storage actor has found that this read continues a recent direct read.
    pub is_sequential: bool,
    /// The offset limit of the read, and the offsets to return with the records.
    pub plan: ReadPlan,
    /// The reply port.
    pub reply: ReplyPort<ReadReply>,
}

/// Sent by the partition actor to the storage actor: look up an offset below `limit`; replies
/// through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindOffset {
    /// The target log.
    pub log: LogId,
    /// The offset to look up.
    pub query: OffsetQuery,
    /// Records at or above this offset are not returned.
    pub limit: Offset,
    /// The reply port.
    pub reply: ReplyPort<ListOffsetReply>,
}

/// Sent by the partition actor to the storage actor: list segment boundaries; replies through the
/// port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindBoundaries {
    /// The target log.
    pub log: LogId,
    /// The time by which the segments were written; `None` asks for the log start offset.
    pub before: Option<i64>,
    /// The maximum number of offsets.
    pub max_count: usize,
    /// The high watermark, which replaces the offsets above it.
    pub limit: Offset,
    /// The reply port.
    pub reply: ReplyPort<BoundariesReply>,
}

/// Sent by the partition actor to the storage actor: advance the log start offset; replies through
/// the port and with `LogStartMoved`.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct MoveLogStart {
    /// The target log.
    pub log: LogId,
    /// The new log start offset.
    pub to: Offset,
    /// The reply is `Busy` unless the log is fsynced up to this offset.
    pub if_synced: Offset,
    /// The reply port.
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Sent by the partition actor to the storage actor: fsync the log; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SyncLog {
    /// The target log.
    pub log: LogId,
    /// The reply port; receives `None` if the log is closed first.
    pub reply: ReplyPort<Option<()>>,
}

/// Sent by the partition actor to the storage actor: look up the end offset of a leader epoch;
/// replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindEpochEnd {
    /// The target log.
    pub log: LogId,
    /// The leader epoch to look up.
    pub epoch: LeaderEpoch,
    /// The reply port.
    pub reply: ReplyPort<EpochEndReply>,
}

/// Sent by the partition actor to the storage actor: list the producers; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ListProducers {
    /// The target log.
    pub log: LogId,
    /// The reply port.
    pub reply: ReplyPort<DescribeProducersReply>,
}

/// Sent by the partition actor to the storage actor: apply new settings.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Reconfigure {
    /// The target log.
    pub log: LogId,
    /// The segment and retention settings.
    pub config: Arc<LogConfig>,
    /// The record validation and producer settings.
    pub rules: PartitionLogRules,
}

/// Sent by the partition actor to the storage actor: close or delete the log; replies through the
/// port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Release {
    /// The target log.
    pub log: LogId,
    /// Whether to delete the log.
    pub delete: bool,
    /// The reply port; receives `None` if the log was not released.
    pub reply: ReplyPort<Option<()>>,
}

/// Sent by the set of hosted partitions to the storage actor: close or delete the log of a
/// partition whose actor is dead; replies through the port.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Evict {
    /// The log's partition.
    pub partition: TopicPartition,
    /// If set, delete the log and remove its files after this many milliseconds.
    pub delete: Option<u64>,
    /// The reply port; receives `None` if the log was not released.
    pub reply: ReplyPort<Option<()>>,
}

/// Sent by a request handler or the embedded engine to the storage actor: the sizes of all logs
/// (DescribeLogDirs).
#[derive(Message)]
#[rtype(result = "Vec<LogSize>")]
pub(crate) struct ListLogs;

/// One log's size.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSize {
    /// The log's partition.
    pub partition: TopicPartition,
    /// The total size of the segments in bytes.
    pub bytes: u64,
    /// The log end offset minus the high watermark.
    pub lag: i64,
}

/// Sent by the set of storage actors to the storage actor: close every log cleanly and accept no
/// more. Replies when all are fsynced, with false if anything failed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct CloseAll(pub ReplyPort<Option<bool>>);

/// Sent by another arbiter's storage actor to the storage actor: the directory went offline.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct DirectoryFailed;

/// Sent by a test to the storage actor: panic now.
#[cfg(test)]
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PanicNow;

/// The result that a `Job` on a worker thread returns to its storage actor.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) enum JobDone {
    /// Logs were opened, or failed to open.
    Opened(Vec<Opened>),
    /// A log was fsynced up to an offset.
    Flushed(LogId, Result<Flushed, StorageError>),
    /// Files were deleted, or checkpoints written.
    Swept(Result<(), StorageError>),
    /// A new log start offset was checkpointed.
    LogStartWritten(Result<Offset, StorageError>, ReplyPort<DeleteRecordsReply>),
    /// All logs were fsynced for a clean shutdown.
    Closed(bool, ReplyPort<Option<bool>>),
    /// A released log was fsynced.
    Released(ReplyPort<Option<()>>),
    /// A write-back of a log has completed.
    WrittenBack(LogId, Result<u64, StorageError>),
    /// The data for a read, or part of it, was prefetched.
    Prefetched(ColdRange, Box<ReadLog>),
    /// The attempt to load the records for an expected read has ended.
    ReadAhead(LogId, Box<NextRead>),
    /// A segment was scanned for corruption.
    Scanned(LogId, Box<ScanResult>),
    /// A worker thread has finished its task on a log and hands the log back.
    OffloadDone(OffloadJob, OffloadResult),
    /// The files of a log's segments were replaced, or that failed.
    Replaced(Box<ReplaceDone>),
    /// The files of a refused replacement were removed.
    Discarded,
    /// A job from this queue panicked on its worker thread.
    Panicked(LaneName),
}

pub(super) struct Opened {
    pub(super) attach: Attach,
    pub(super) log: Result<PartitionLog, StorageError>,
}

/// A log that is being closed for a clean shutdown.
pub(super) struct Closing {
    pub(super) log: PartitionLog,
    /// The high watermark, if known.
    pub(super) high_watermark: Option<Offset>,
    pub(super) commits: CommitEvidence,
}

/// Names a queue (lane) of jobs for worker threads. A job waits only for others in the same queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LaneName {
    /// Opening logs.
    Open,
    /// Write-back of dirty data.
    WriteBack,
    /// Reading records from disk into the page cache.
    Prefetch,
    /// Scanning segments for corruption.
    Scan,
    /// Tasks for which a log, or some of its segments, is handed to a worker thread.
    Offload,
    /// Fsyncs of logs, and the closing of logs, which must follow them.
    Flush,
    /// Deleting files and writing checkpoints.
    Housekeeping,
}

/// A job for a worker thread.
pub(super) enum Job {
    /// Open logs, one after the other.
    Open(Vec<Attach>),
    /// Write back a log's dirty data.
    WriteBack(LogId, WriteBackJob),
    /// Prefetch the data for a read into the page cache.
    Prefetch(ColdRange, Box<ReadLog>),
    /// Load the records for an expected read.
    ReadAhead(LogId, Box<NextRead>),
    /// Scan a segment for corruption.
    Scan(LogId, ScanJob),
    /// Run a task on a log that is handed to the worker thread for that time.
    Offload(OffloadJob, OffloadTask),
    /// Replace the files of a log's segments.
    Replace(Box<ReplaceTask>),
    /// Remove the files of a refused replacement, and then refuse it.
    Discard(Box<ReplaceSegments>),
    /// Fsync a log. If the flag is set, the high watermark waits for that.
    Flush(LogId, FlushJob, bool),
    /// Delete files and, if the flag is set, write the directory's checkpoints.
    Sweep(Vec<DeleteJob>, bool),
    /// Checkpoint the log start offsets, before this one is reported.
    WriteLogStart(Offset, ReplyPort<DeleteRecordsReply>),
    /// Close and fsync all logs for a clean shutdown.
    Close(Vec<Closing>, bool, ReplyPort<Option<bool>>),
    /// Fsync a log that was closed because its partition stopped.
    Release(Option<FlushJob>, ReplyPort<Option<()>>),
}

/// The error for a failed directory.
pub(super) const FAILED: PartitionError = PartitionError::StorageError;
