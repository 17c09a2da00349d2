//! Results of operations on a log. Both the partition actor and the storage actor can complete a
//! request. The types live here because `partition` imports `storage`, not the reverse.

use kafka_protocol::error::ResponseError;
use ottla_log::follower::FollowerPosition;
use ottla_log::partition::{AbortedTxn, PartitionError, ReadPlan};
use ottla_log::storage::{AppendInfo, Expired, FoundOffset, LogSlice, OffsetMismatch};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Retriable};

/// The answer to `Append`.
pub type AppendReply = Result<AppendInfo, AppendRejected>;

/// Why an append was rejected, ready for the produce response.
#[derive(Clone, Debug)]
pub struct AppendRejected {
    /// The Kafka error code.
    pub code: ResponseError,
    /// The error message, for errors that have one in Kafka.
    pub message: Option<String>,
    /// The invalid records: index within the batch, and the reason.
    pub record_errors: Vec<(i32, Option<String>)>,
    /// The current leader and its epoch (KIP-951).
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// The log start offset; -1 if unknown.
    pub log_start: Offset,
    /// Whether the records reached the log before the rejection.
    pub write: WriteStatus,
    /// The failed condition of a conditional append.
    pub offset_mismatch: Option<OffsetMismatch>,
}

/// Whether the records of a rejected append are in this broker's log. The embedded engine uses it
/// to retry an append without a producer id and yet without a duplicate.
#[derive(Clone, Debug)]
pub enum WriteStatus {
    /// The records were not written.
    NotWritten,
    /// The records were written but not acknowledged, so a later leader may or may not have them.
    Written {
        /// The offsets of the records; boxed, because every reply would grow by their size.
        info: Box<AppendInfo>,
        /// The leader epoch in which they were written.
        leader_epoch: LeaderEpoch,
    },
    /// The actor that had the append stopped without a reply.
    Unknown,
}

impl From<PartitionError> for AppendRejected {
    fn from(refusal: PartitionError) -> Self {
        Self {
            code: refusal.code(),
            message: None,
            record_errors: Vec::new(),
            leader: refusal.current_leader(),
            log_start: Offset::NONE,
            write: WriteStatus::NotWritten,
            offset_mismatch: None,
        }
    }
}

impl Retriable for AppendRejected {
    fn no_response() -> Self {
        Self { write: WriteStatus::Unknown, ..PartitionError::no_response().into() }
    }
}

/// The answer to `Read`.
pub type ReadReply = Result<ReadOutcome, PartitionError>;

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
    /// For `read_committed`, the aborted transactions that overlap the records, ascending by the
    /// offset of their markers.
    pub aborted: Vec<AbortedTxn>,
    /// Whether more records may be available right away, so that a fetch should not wait for new
    /// ones.
    pub more: bool,
    /// The diverging epoch and its end offset, if the reader's log diverges from this one.
    pub diverging: Option<(LeaderEpoch, Offset)>,
    /// The removed tombstones and markers, if any of them was at or after the fetch offset.
    pub expired: Option<Expired>,
    /// For a replica, `PartitionLog::late_writes_start` if that is above the fetch offset.
    pub late_writes_start: Option<Offset>,
    /// The log's [dropped end](ottla_wire::dropped_jobs). A read at its tail leaves this at 0.
    pub dropped_end: Offset,
    /// Set if the records are yet to come from tiered storage. It signals when to read again.
    pub download: Option<ottla_runtime::watch::Receiver<()>>,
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
            aborted: Vec::new(),
            more: false,
            diverging: None,
            expired: None,
            late_writes_start: None,
            dropped_end: Offset::ZERO,
            download: None,
        }
    }

    /// How many of `min_bytes` a fetch still has to wait for, after this read of up to `max_bytes`.
    ///
    /// A read returns whole batches, and so hardly ever reaches its limit. If it has left readable
    /// ones behind, the limit counts, as in Kafka's `DelayedFetch`: no append would add to it.
    #[must_use]
    pub fn missing_bytes(&self, min_bytes: u64, max_bytes: u32) -> u64 {
        let Some(slice) = &self.records else { return min_bytes };
        let is_short = u64::from(slice.length) < min_bytes.min(max_bytes.into());
        let counted =
            if is_short && self.continues_after(slice) { max_bytes } else { slice.length };
        min_bytes.saturating_sub(counted.into())
    }

    /// Whether a readable batch follows `slice` in its file. The read has just loaded that header.
    fn continues_after(&self, slice: &LogSlice) -> bool {
        let mut base_offset = [0; size_of::<i64>()];
        let read = slice.file.read_at(&mut base_offset, slice.position + u64::from(slice.length));
        read.is_ok_and(|bytes| bytes == base_offset.len())
            && Offset(i64::from_be_bytes(base_offset)) < self.limit
    }
}

/// The answer to `ListOffset`; `None` if no record matches.
pub type ListOffsetReply = Result<Option<FoundOffset>, PartitionError>;

/// The answer to `ListBoundaries`: offsets in descending order.
pub type BoundariesReply = Result<Vec<Offset>, PartitionError>;

/// The answer to `DeleteRecords`: the low watermark.
pub type DeleteRecordsReply = Result<Offset, PartitionError>;

/// The answer to `EpochEnd`: the largest leader epoch not above the requested one, and its end
/// offset; `None` if unknown.
pub(crate) type EpochEndReply = Result<Option<(LeaderEpoch, Offset)>, PartitionError>;

/// The state of one producer in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProducerInfo {
    /// The producer id.
    pub producer_id: ProducerId,
    /// The producer epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence number of the producer's last record; -1 if none.
    pub last_sequence: i32,
    /// The offset of that record; -1 if none.
    pub last_offset: Offset,
    /// The timestamp of the producer's last write.
    pub last_timestamp: i64,
    /// The coordinator epoch in the last transaction marker; -1 if none.
    pub coordinator_epoch: i32,
    /// The first offset of the open transaction; -1 if none is open.
    pub current_txn_start: Offset,
}

/// The answer to `DescribeProducers`.
pub(crate) type DescribeProducersReply = Result<Vec<ProducerInfo>, PartitionError>;

/// The answer to `Replicate`.
pub(crate) type ReplicateReply = Result<FollowerPosition, PartitionError>;
