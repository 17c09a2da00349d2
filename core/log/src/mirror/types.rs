//! The inputs and outputs of the mirror fetcher's state machine.

use bytes::Bytes;
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest, MetadataRequest};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_wire::record::BatchHeader;

/// What the metadata says about a mirrored partition that this broker leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The topic name and partition index, which are the same in both clusters.
    pub partition: TopicPartition,
    /// The local topic id.
    pub topic_id: TopicId,
    /// The source's topic id; nil if it had none.
    pub source_topic_id: TopicId,
    /// The local leader epoch. Only batches of lower epochs are appended.
    pub leader_epoch: LeaderEpoch,
    /// `delete.retention.ms`, if the topic is compacted.
    pub delete_retention_ms: Option<i64>,
    /// Whether the topic's retention waits for queues, so that the source may drop finished jobs.
    pub may_drop_jobs: bool,
    /// When the copy began or was resumed after a stop, in Unix milliseconds.
    pub since_ms: i64,
    /// Whether the topic is paused or stopped.
    pub is_paused: bool,
}

/// Identifies one [`Assignment`], so that the results for an earlier one are ignored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(super) u64);

/// A change to the log of a mirrored partition's leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MirrorWrite {
    /// Only find the end of the log. Offsets whose records were lost are given up first, so that
    /// they are copied again.
    Locate,
    /// Append batches unchanged.
    Append {
        /// Where the log must end. Otherwise nothing is written.
        from: Offset,
        /// Whole batches.
        records: Bytes,
    },
    /// Start the log again at this offset beyond its end, where the source's log starts.
    StartAt(Offset),
}

/// A write to one local log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorCommand {
    /// To be returned with the result.
    pub ticket: Ticket,
    /// The partition.
    pub assignment: Assignment,
    /// The write.
    pub write: MirrorWrite,
    /// The offsets that the write skips, which must be recorded in the metadata first.
    pub missed: Option<std::ops::Range<Offset>>,
    /// For an append, the source's [dropped end](ottla_wire::dropped_jobs).
    pub dropped_end: Offset,
}

/// The result of a [`MirrorCommand`], once the ISR has the whole log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The log end offset.
    pub offset: Offset,
    /// For [`MirrorWrite::Locate`], the last batch, if the log has one.
    pub last_batch: Option<BatchHeader>,
}

/// A broker of the source cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceBroker {
    /// Its id.
    pub id: BrokerId,
    /// Its advertised host.
    pub host: String,
    /// Its advertised port.
    pub port: u16,
}

/// An action for the mirror fetcher actor to perform.
#[derive(Debug, PartialEq)]
pub enum MirrorOutput {
    /// Send this request to any broker of the source, and report to `on_metadata`.
    Metadata(MetadataRequest),
    /// Send this request, and report to `on_fetched` or `on_failure`.
    Fetch(SourceBroker, Box<FetchRequest>),
    /// Send this request, and report to `on_listed` or `on_failure`.
    ListOffsets(SourceBroker, ListOffsetsRequest),
    /// Apply the commands, and report all results to `on_applied`.
    Apply {
        /// The broker whose response they come from, which is not asked again until then.
        source: Option<BrokerId>,
        /// The commands.
        commands: Vec<MirrorCommand>,
    },
    /// Delete the records before this offset, as the source has.
    DeleteRecords(Assignment, Offset),
    /// Ask the controller for local leader epochs above these epochs of the source.
    RaiseEpochs(Vec<(Assignment, LeaderEpoch)>),
    /// Ask the controller to stop mirroring this partition's topic.
    Stop(Assignment, StopReason),
}

/// Why a copy cannot be continued.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The source's log ends before the copy's, which ends at this offset.
    #[error("the source was truncated or recreated: it ends before the copy's end offset {0}")]
    Truncated(Offset),
    /// The source has another batch at this offset.
    #[error("the source was truncated or recreated: it has other records at offset {0}")]
    Diverged(Offset),
    /// The source starts at this offset beyond the copy's end, and nothing shows that it is the
    /// same topic.
    #[error("the source was truncated or recreated: it starts at offset {0}, after the copy's end")]
    StartsLater(Offset),
    /// The batch at this offset has a lower leader epoch than its predecessor.
    #[error("the source's leader epoch goes back at offset {0}")]
    EpochDecreased(Offset),
    /// Compaction has removed records from this offset on, and may have removed tombstones too.
    #[error(
        "the copy lagged for longer than delete.retention.ms, so the source may have removed \
         tombstones or transaction markers from offset {0} on"
    )]
    MissedTombstones(Offset),
}
