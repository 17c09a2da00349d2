//! Results of operations on a log. Both the partition and the storage actor can complete a
//! request, so the types live in the lower of the two.

use kafka_protocol::error::ResponseError;
use ottla_log::partition::{ReadPlan, Refusal};
use ottla_log::storage::{AppendInfo, FoundOffset, LogSlice};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Retriable};

/// The answer to `Append`.
pub type AppendReply = Result<AppendInfo, AppendRefused>;

/// Why an append is refused, ready for the wire.
#[derive(Clone, Debug)]
pub struct AppendRefused {
    /// Kafka's code.
    pub code: ResponseError,
    /// What is wrong, for the kinds of refusal that Kafka explains.
    pub message: Option<String>,
    /// Records at fault: index within the batch, and why.
    pub record_errors: Vec<(i32, Option<String>)>,
    /// The leader to go to instead (KIP-951).
    pub leader: Option<(BrokerId, LeaderEpoch)>,
    /// First offset of the log; -1 if not known.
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

impl Retriable for AppendRefused {
    fn no_response() -> Self {
        Refusal::no_response().into()
    }
}

/// The answer to `Read`.
pub type ReadReply = Result<ReadOutcome, Refusal>;

/// What was read.
#[derive(Clone, Debug)]
pub struct ReadOutcome {
    /// What is committed.
    pub high_watermark: Offset,
    /// Up to here no transaction is undecided.
    pub last_stable_offset: Offset,
    /// First offset of the log.
    pub log_start: Offset,
    /// The limit of what could be read: long polls watch from here.
    pub limit: Offset,
    /// The records, if any.
    pub records: Option<LogSlice>,
    /// There may be more behind them at once: a fetch does not wait for new ones.
    pub more: bool,
    /// Where the reader's history parted from this log's, if it did: epoch and end offset.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

impl ReadOutcome {
    /// Nothing to read.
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

/// The answer to `ListOffset`; none if no record is like that.
pub type ListOffsetReply = Result<Option<FoundOffset>, Refusal>;

/// The answer to `DeleteRecords`: the low watermark.
pub type DeleteRecordsReply = Result<Offset, Refusal>;

/// The answer to `EpochEnd`: the largest epoch not above the one asked for and where it ends;
/// none if that is not known.
pub type EpochEndReply = Result<Option<(LeaderEpoch, Offset)>, Refusal>;

/// One producer a partition knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerInfo {
    /// Its id.
    pub producer_id: ProducerId,
    /// Its epoch.
    pub producer_epoch: ProducerEpoch,
    /// The sequence of its last record; -1 if none.
    pub last_sequence: i32,
    /// When it last wrote.
    pub last_timestamp: i64,
    /// The coordinator's epoch in its last marker; -1 if none.
    pub coordinator_epoch: i32,
    /// Where its open transaction began; -1 if none is open.
    pub current_txn_start: Offset,
}

/// The answer to `DescribeProducers`.
pub type DescribeProducersReply = Result<Vec<ProducerInfo>, Refusal>;

/// The answer to `Replicate`.
pub(crate) type ReplicateReply = Result<Standing, Refusal>;

/// Where a follower's log ends, and the epoch of its last record; -1 if it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) end: Offset,
    pub(crate) last_epoch: LeaderEpoch,
}
