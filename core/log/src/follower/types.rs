//! The inputs and outputs of the follower state machine.

use std::fmt;

use std::collections::BTreeSet;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsRequest;
use ottla_metadata::PendingMerge;
use ottla_metadata::mirror::Fork;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId, TopicPartition};
use ottla_wire::codec::reason;

use super::ReplicaFetch;
use crate::mirror::MirrorWrite;
use crate::partition::{Expired, TieredHistory};

/// The fixed parameters of a replica fetcher.
#[derive(Clone, Debug)]
pub struct FollowerConfig {
    /// This broker.
    pub broker: BrokerId,
    /// `replica.fetch.wait.max.ms`.
    pub max_wait_ms: u32,
    /// `replica.fetch.max.bytes`.
    pub partition_max_bytes: u32,
    /// `replica.fetch.response.max.bytes`.
    pub response_max_bytes: u32,
    /// Whether consumers may be redirected to this broker (KIP-392). The leader must then also
    /// learn when retention advances the log start offset of an idle partition here.
    pub serves_consumers: bool,
}

/// Identifies a partition by topic id, so that a re-created topic is a different partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionId {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub index: i32,
}

/// What the metadata says about a partition that a fetcher replicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Assignment {
    /// The topic name and partition index.
    pub partition: TopicPartition,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// Whether this broker is in the ISR.
    pub in_sync: bool,
    /// Whether `follower.replication.throttled.replicas` lists this replica.
    pub throttled: bool,
    /// Whether a reassignment is adding this replica, and the reassignment rate applies to it.
    pub rate_limited: bool,
    /// Whether a fetch may ask for more of this partition than `replica.fetch.max.bytes`.
    pub large_fetches: bool,
    /// The ISR without the leader and this broker: the other sources of committed records.
    pub other_followers: Vec<BrokerId>,
}

/// The state outside the machine that decides whether, and what, it may fetch.
#[derive(Clone, Copy, Debug, Default)]
pub struct Conditions {
    /// The broker epoch of this process; `None` while it is unregistered or fenced. Without one,
    /// the leader would credit the progress to whichever process has the broker id (KIP-903).
    pub broker_epoch: Option<i64>,
    /// How long throttled replicas must wait, if the throttle rate has been exceeded.
    pub throttle_pause_ms: Option<u32>,
    /// How long rate-limited replicas must wait, if the reassignment rate has been exceeded.
    pub rate_pause_ms: Option<u32>,
    /// A limit on how long the leader may hold the fetch, below `replica.fetch.wait.max.ms`.
    pub max_wait_ms: Option<u32>,
    /// Whether no step may begin, because another fetcher of the same leader is stuck.
    pub is_paused: bool,
}

/// The extent of a follower's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FollowerPosition {
    /// The log start offset.
    pub start: Offset,
    /// The log end offset.
    pub end: Offset,
    /// The leader epoch of the last record; -1 if there is none.
    pub last_epoch: LeaderEpoch,
}

/// An action that a follower applies to its log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerAction {
    /// Only report the log position.
    ReportPosition,
    /// Append these batches.
    Append(Bytes),
    /// Truncate, because the log diverges from the leader's. Holds the leader's largest epoch not
    /// above the last local one, and that epoch's end offset.
    Truncate(LeaderEpoch, Offset),
    /// Discard the whole log and restart at this offset, where the leader's log starts.
    TruncateFullyAndStartAt(Offset),
    /// The same for a tiered log, with the epochs and producers of the records before that offset.
    StartAfterTiered(Box<TieredHistory>),
    /// Restart at this offset and set nothing aside, because the leader has all of the records.
    CopyAgainFrom(Offset),
    /// Keep these pending batches of another replica for a merge.
    AddPending {
        /// The batches.
        records: Bytes,
        /// Whether an abort marker before them may be lost.
        may_lack_aborts: bool,
    },
    /// Append the pending batches that belong to this merge. Also holds the last offsets of the
    /// transactions in doubt that were committed.
    Merge(Box<PendingMerge>, BTreeSet<Offset>),
    /// Apply a write of the mirror fetcher to the log of a leader, which follows another cluster.
    Mirror(MirrorWrite),
    /// Remove the records that the source of an adopted topic does not have.
    Rewind(Box<Fork>),
}

/// An action for one local log. Its result is the log's new [`FollowerPosition`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogCommand {
    /// The partition.
    pub partition: TopicPartition,
    /// The topic id that the log must have.
    pub topic_id: TopicId,
    /// The leader epoch in which the replica must be a follower.
    pub epoch: LeaderEpoch,
    /// The action.
    pub action: FollowerAction,
    /// The leader's high watermark; -1 if unknown.
    pub committed: Offset,
    /// The leader's log start offset; -1 if unknown.
    pub leader_start: Offset,
    /// What the source of the appended records has removed, if it concerns them or later ones.
    pub expired: Option<Expired>,
    /// The source's `PartitionLog::late_writes_start`, if it lies beyond the first record.
    pub late_writes_start: Option<Offset>,
    /// The source's [dropped end](ottla_wire::dropped_jobs).
    pub dropped_end: Offset,
}

impl LogCommand {
    /// The tagged field that carries `late_writes_start` in a partition of a fetch response.
    pub const LATE_WRITES_TAG: u16 = 1_001;
}

/// An action for the replica fetcher actor to perform.
#[derive(Debug, PartialEq)]
pub enum FollowerOutput {
    /// Send this request to the leader, connecting first if needed. Report to `on_fetched` or
    /// `on_failure`.
    Fetch(ReplicaFetch),
    /// Like `Fetch`; report to `on_listed` or `on_failure`.
    ListOffsets(ListOffsetsRequest),
    /// Send this request to another follower, and report to `on_repair_fetched`.
    FetchFromFollower {
        /// The follower.
        follower: BrokerId,
        /// The request, which reads like a consumer.
        request: ReplicaFetch,
    },
    /// Apply these commands, and report all results, in order, to `on_applied`.
    Apply(Vec<LogCommand>),
    /// Close the connection to the leader, so that the next request resolves its name again.
    Disconnect,
    /// Count this many bytes against the replication throttle.
    CountThrottled(usize),
    /// Count this many bytes against the reassignment rate.
    CountRateLimited(usize),
    /// Log this event.
    Log(FollowerEvent),
}

/// Something that an operator should know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FollowerEvent {
    /// Fetching has failed for longer than a restart or a failover of the leader explains.
    Failing(FetchFailure),
    /// Fetching works again after [`Self::Failing`].
    Recovered,
    /// The leader's batch at `offset` is corrupt.
    Corrupt {
        /// The partition.
        partition: TopicPartition,
        /// The first offset that the leader cannot supply.
        offset: Offset,
    },
    /// Another follower has supplied records that are corrupt on the leader.
    Repaired {
        /// The partition.
        partition: TopicPartition,
        /// The follower that supplied them.
        follower: BrokerId,
    },
}

/// Why a request to the leader failed as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchFailure {
    /// The connection failed, for the given reason.
    Connection(String),
    /// The response did not arrive, or stopped arriving.
    TimedOut,
    /// The broker rejected the request.
    Rejected(ResponseError),
    /// The broker leads none of the requested partitions.
    NotLeader,
}

impl fmt::Display for FetchFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connection(why) => f.write_str(why),
            Self::TimedOut => f.write_str("request timed out"),
            Self::Rejected(error) => f.write_str(&reason(*error)),
            Self::NotLeader => {
                f.write_str("the broker at the leader's address serves none of the partitions")
            }
        }
    }
}
