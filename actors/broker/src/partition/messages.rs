//! The messages that a partition actor handles. Every message that expects a reply carries its
//! reply port.

use std::sync::Arc;

use actix::Message;
use kafka_protocol::error::ResponseError;
use ottla_log::partition::{Isolation, LogBounds, PartitionError, ReadRequest};
use ottla_log::storage::AppendOrigin;
use ottla_runtime::{ReplyPort, now};
use ottla_wire::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId, TopicPartition};
use ottla_wire::record::{Marker, Records};

use super::wait::{FetchWait, FetchWatcher};
pub(crate) use crate::storage::replies::{
    AppendReply, BoundariesReply, DeleteRecordsReply, DescribeProducersReply, EpochEndReply,
    ListOffsetReply, ReadReply,
};

/// Sent by a request handler or a coordinator to the partition actor: append records.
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
    /// What must hold for the records to be appended.
    pub conditions: AppendConditions,
    /// The reply port.
    pub reply: ReplyPort<AppendReply>,
}

impl Append {
    /// The append of a transaction marker, which replies once the marker is committed.
    /// `bumps_epoch` means transaction version 2.
    #[must_use]
    pub fn marker(
        marker: Marker,
        bumps_epoch: bool,
        timeout_ms: u32,
        reply: ReplyPort<AppendReply>,
    ) -> Self {
        let (records, origin) = (marker.to_batch(now().wall_ms).into(), AppendOrigin::Coordinator);
        let conditions = AppendConditions { bumps_epoch, ..AppendConditions::default() };
        Self { records, acks: -1, timeout_ms, origin, conditions, reply }
    }
}

/// The conditions of an [`Append`]. If one fails, nothing is written.
#[derive(Clone, Default)]
pub struct AppendConditions {
    /// The leader epoch that the partition must have, so that a coordinator never writes on behalf
    /// of an earlier leadership.
    pub leader_epoch: Option<LeaderEpoch>,
    /// The offset at which the log must end.
    pub expected_offset: Option<Offset>,
    /// The way to the coordinator of a client's transactional batch, which is rejected without it.
    pub verifier: Option<Arc<dyn TransactionVerifier>>,
    /// Whether the batch or marker is of transaction version 2, in which each transaction has a
    /// producer epoch of its own (KIP-890).
    pub bumps_epoch: bool,
    /// Whether the producer must start at sequence 0 if the log does not know it.
    pub is_new_producer: bool,
}

/// Asks a transaction coordinator whether a partition is part of a producer's transaction, or adds
/// it. A trait, because the coordinator's module imports this one.
pub trait TransactionVerifier: Send + Sync {
    /// Replies within a bounded time. Called on the partition's core, so it must not block.
    fn verify(
        &self,
        partition: &TopicPartition,
        producer_id: ProducerId,
        producer_epoch: ProducerEpoch,
        reply: ReplyPort<Result<(), ResponseError>>,
    );

    /// Whether the transactional id is that of a redrive.
    fn is_redrive(&self) -> bool {
        false
    }
}

/// Sent by a request handler to the partition actor: read records. Replies without waiting for new
/// ones, but waits for a download from tiered storage.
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

/// Sent by the handler of Fetch to the partition actor: a [`Read`] that only starts a download from
/// tiered storage, so that it does not hold up the other partitions of the fetch.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct TryRead(pub Read);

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
    /// Whether a tool asks about this replica's whole log, be it the leader's or a follower's.
    pub inspects: bool,
    /// The reply port.
    pub reply: ReplyPort<ListOffsetReply>,
}

/// Sent by a request handler to the partition actor: ListOffsets version 0, which asks for segment
/// boundaries. Replies immediately.
#[derive(Message)]
#[rtype(result = "()")]
pub struct ListBoundaries {
    /// A timestamp, or Kafka's value for the earliest or the latest offset.
    pub timestamp: i64,
    /// The maximum number of offsets.
    pub max_count: usize,
    /// As [`ListOffset::inspects`].
    pub inspects: bool,
    /// The reply port.
    pub reply: ReplyPort<BoundariesReply>,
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

/// Sent by a share coordinator to its partition actor: a [`DeleteRecords`] on an internal topic.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct PruneLog {
    /// The coordinator's leader epoch.
    pub epoch: LeaderEpoch,
    pub before: Offset,
    /// The reply is `Busy` unless the log is fsynced up to this offset.
    pub if_synced: Offset,
    pub timeout_ms: u32,
    pub reply: ReplyPort<DeleteRecordsReply>,
}

/// Sent to the partition actor for a transaction of version 1: make this replica's committed
/// records durable. Replies once they are, and with `None` if they cannot be.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SyncReplica(pub ReplyPort<Option<()>>);

/// Sent by the partition actor to itself: the leader of `epoch` has applied a [`DeleteRecords`].
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct RecordsDeleted {
    pub epoch: LeaderEpoch,
    pub log_start: Offset,
    pub deadline_ms: u64,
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
    /// Whether a follower must refuse. Clients may ask any replica, as in Kafka.
    pub leader_only: bool,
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
