//! The partitions' way to the actors of tiered storage, whose module imports this one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use actix::{Message, Recipient};
use arc_swap::{ArcSwap, ArcSwapOption};
use ottla_bucket::LogKey;
use ottla_log::partition::{PartitionError, ReadPlan};
use ottla_log::storage::{FoundOffset, OffsetQuery};
use ottla_metadata::reports::ReportedStall;
use ottla_metadata::{TieredChange, TieredRange};
use ottla_runtime::{OfferError, ReplyPort, monotonic_ms, offer_to};
use ottla_wire::base::{LeaderEpoch, LogLimit, TopicName, TopicPartition};
use parking_lot::Mutex;

use super::messages::{ListOffsetReply, Read};
use super::{Refusable, Stalls};

/// The least time between two warnings about failed reads.
const WARNING_INTERVAL_MS: u64 = 10_000;
/// For how long a failed read is reported, unless a later download of its partition succeeds.
const FAILED_READ_MS: u64 = 300_000;

/// The part of a partition that a request reads from the bucket.
#[derive(Clone, Debug)]
pub(crate) struct TieredLog {
    pub(crate) partition: TopicPartition,
    pub(crate) key: LogKey,
    pub(crate) range: TieredRange,
    pub(crate) leader_epoch: LeaderEpoch,
}

/// Sent by the partition actor to the remote reader: serve an admitted read from the bucket.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct ReadRemote {
    pub(crate) log: TieredLog,
    pub(crate) read: Read,
    pub(crate) plan: ReadPlan,
    /// Whether the reply waits for a download.
    pub(crate) waits: bool,
}

/// Sent by the partition actor to the remote reader: complete a lookup by time in the bucket.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct FindRemoteOffset {
    pub(crate) log: TieredLog,
    pub(crate) query: OffsetQuery,
    /// What the local log has found.
    pub(crate) local: Option<FoundOffset>,
    pub(crate) reply: ReplyPort<ListOffsetReply>,
}

/// Sent by the partition actor to the tier manager, for DeleteRecords: raise the start of a tiered
/// range. Replies when this broker has applied the change.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct RaiseTieredStart {
    pub(crate) change: TieredChange,
    pub(crate) reply: ReplyPort<Result<(), PartitionError>>,
}

impl Refusable for ReadRemote {
    fn refuse(self, refusal: PartitionError) {
        self.read.refuse(refusal);
    }
}

/// The bytes of a tiered topic, in the partitions that this broker leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TierUsage {
    pub(crate) topic: TopicName,
    pub(crate) local_bytes: u64,
    /// The bytes in the bucket, including those that are local too.
    pub(crate) remote_bytes: u64,
    /// The bytes of the closed segments that are still to be copied.
    pub(crate) pending_bytes: u64,
}

/// The addresses of a remote reader.
pub(crate) struct ReaderInbox {
    pub(crate) reads: Recipient<ReadRemote>,
    pub(crate) lookups: Recipient<FindRemoteOffset>,
}

/// The current addresses of the actors, which a broker without a bucket lacks, and their figures.
#[derive(Default)]
pub(crate) struct TierHandle {
    pub(crate) reader: ArcSwapOption<ReaderInbox>,
    pub(crate) manager: ArcSwapOption<Recipient<RaiseTieredStart>>,
    read_bytes: AtomicU64,
    read_errors: AtomicU64,
    usage: ArcSwap<Vec<TierUsage>>,
    warnings: LogLimit<WARNING_INTERVAL_MS>,
    failed_read: Mutex<Option<FailedRead>>,
    pub(crate) stalls: Stalls,
}

/// The last read from the bucket that has failed.
struct FailedRead {
    partition: TopicPartition,
    error: String,
    at_ms: u64,
}

/// The figures of tiered storage, for the metrics.
#[derive(Debug, Default)]
pub(crate) struct TierView {
    pub(crate) usage: Vec<TierUsage>,
    pub(crate) read_bytes: u64,
    pub(crate) read_errors: u64,
}

impl TierHandle {
    pub(super) fn read(&self, message: ReadRemote) {
        let reader = self.reader.load_full();
        if reader.is_none() {
            self.report_failure(&message.log.partition, &"ottla.remote.url is not set");
        }
        deliver(reader.as_ref().map(|it| &it.reads), message);
    }

    pub(super) fn find(&self, message: FindRemoteOffset) {
        deliver(self.reader.load_full().as_ref().map(|it| &it.lookups), message);
    }

    pub(super) fn raise_start(&self, message: RaiseTieredStart) {
        deliver(self.manager.load_full().as_deref(), message);
    }

    /// Counts a failed read, and logs it unless another one was logged recently.
    pub(crate) fn report_failure(&self, partition: &TopicPartition, error: &dyn std::fmt::Display) {
        self.read_errors.fetch_add(1, Ordering::Relaxed);
        let now_ms = monotonic_ms();
        let failed =
            FailedRead { partition: partition.clone(), error: error.to_string(), at_ms: now_ms };
        *self.failed_read.lock() = Some(failed);
        if self.warnings.allows(now_ms) {
            tracing::warn!(%partition, %error, "cannot read from tiered storage");
        }
    }

    /// Counts a successful download.
    pub(crate) fn report_download(&self, partition: &TopicPartition, bytes: usize) {
        self.read_bytes.fetch_add(bytes as u64, Ordering::Relaxed);
        self.failed_read.lock().take_if(|it| it.partition == *partition);
    }

    /// The stalled tasks, and a read that has failed recently.
    pub(crate) fn report_stalls(&self) -> Vec<ReportedStall> {
        let mut stalls = self.stalls.report();
        if let Some(FailedRead { partition, error, at_ms }) = &*self.failed_read.lock()
            && monotonic_ms() < at_ms + FAILED_READ_MS
        {
            stalls.push(ReportedStall {
                what: format!("cannot read {partition} from tiered storage: {error}"),
                advice: "remove the cause; consumers of these records wait until then".to_owned(),
                is_unreadable: true,
            });
        }
        stalls
    }

    /// The tiered topics, as of the tier manager's last round.
    pub(crate) fn usage(&self) -> Vec<TierUsage> {
        self.usage.load().to_vec()
    }

    pub(crate) fn set_usage(&self, usage: Vec<TierUsage>) {
        self.usage.store(Arc::new(usage));
    }

    pub(crate) fn view(&self) -> TierView {
        TierView {
            usage: self.usage(),
            read_bytes: self.read_bytes.load(Ordering::Relaxed),
            read_errors: self.read_errors.load(Ordering::Relaxed),
        }
    }
}

fn deliver<M>(to: Option<&Recipient<M>>, message: M)
where
    M: Refusable + Message<Result = ()> + Send + 'static,
{
    let Some(to) = to else { return message.refuse(PartitionError::StorageError) };
    if let Err(OfferError::Full(message) | OfferError::Closed(message)) = offer_to(to, message) {
        message.refuse(PartitionError::StorageError);
    }
}
