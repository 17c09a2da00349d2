//! The errors with which a partition rejects a request, and their Kafka error codes.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Retriable};

/// Why a partition rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum PartitionError {
    /// This broker does not host the partition.
    #[error("this broker does not host the partition")]
    UnknownPartition,
    /// This broker does not host any partition of a topic with that id.
    #[error("this broker does not host the topic id")]
    UnknownTopicId,
    /// Another broker leads the partition, or none does, or this one is still opening its log.
    #[error("not the leader: broker {leader} leads in epoch {epoch}")]
    NotLeader {
        /// The last known leader; -1 if there is none.
        leader: BrokerId,
        /// The last known leader epoch.
        epoch: LeaderEpoch,
    },
    /// The client's leader epoch is older than the current one (KIP-320).
    #[error("leader epoch is older than the current one, {current}")]
    FencedLeaderEpoch {
        /// The current leader epoch.
        current: LeaderEpoch,
    },
    /// The client knows a newer leader epoch than this broker (KIP-320).
    #[error("leader epoch is newer than the one known here, {current}")]
    UnknownLeaderEpoch {
        /// This broker's current leader epoch.
        current: LeaderEpoch,
    },
    /// The offset is outside the log.
    #[error("offset {requested} is out of range: the log start offset is {log_start}")]
    OffsetOutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The log start offset.
        log_start: Offset,
    },
    /// A follower lacks the first records of the log, which has all of the follower's.
    #[error("the follower's log starts after the log start offset {log_start}")]
    FollowerStartsLate {
        /// The log start offset.
        log_start: Offset,
    },
    /// The records at the offset are corrupt on disk; later records can be read.
    #[error("offsets {from} to {} are corrupt on disk: resume at {next}", .next.0 - 1)]
    Damaged {
        /// The first offset that cannot be read.
        from: Offset,
        /// The first offset after the corrupt range.
        next: Offset,
    },
    /// The log directory of the partition is offline.
    #[error("the log directory is offline")]
    StorageError,
    /// A copy from another cluster or from the backup would take the producers' disk space.
    #[error("paused: the rest of the disk is kept for producers")]
    NoRoom,
    /// `acks` is not -1, 0 or 1.
    #[error("acks must be -1, 0 or 1")]
    InvalidRequiredAcks,
    /// The ISR is too small to accept an append with acks=all.
    #[error("too few in-sync replicas: the ISR is below min.insync.replicas")]
    NotEnoughReplicas,
    /// The records were written, but the ISR has since become too small.
    #[error("records written, but the ISR is below min.insync.replicas")]
    NotEnoughReplicasAfterAppend,
    /// The records were not replicated in time.
    #[error("timed out waiting for replication")]
    TimedOut,
    /// `cleanup.policy` does not allow deleting records.
    #[error("cleanup.policy does not allow deleting records")]
    PolicyViolation,
    /// The operation is not allowed on an internal topic.
    #[error("not allowed on an internal topic")]
    InternalTopic,
    /// The partition has too many pending requests.
    #[error("too many pending requests for the partition")]
    Busy,
    /// The ACLs deny the operation on the topic.
    #[error("access to the topic is denied")]
    NotAuthorized,
}

impl Retriable for PartitionError {
    fn no_response() -> Self {
        Self::LEADER_UNKNOWN
    }
}

impl PartitionError {
    /// The leader is unknown, so the client must refresh its metadata.
    pub const LEADER_UNKNOWN: Self =
        Self::NotLeader { leader: BrokerId(-1), epoch: LeaderEpoch::NONE };

    /// The Kafka error code.
    #[must_use]
    pub fn code(self) -> ResponseError {
        match self {
            Self::UnknownPartition => ResponseError::UnknownTopicOrPartition,
            Self::UnknownTopicId => ResponseError::UnknownTopicId,
            Self::NotLeader { .. } => ResponseError::NotLeaderOrFollower,
            Self::FencedLeaderEpoch { .. } => ResponseError::FencedLeaderEpoch,
            Self::UnknownLeaderEpoch { .. } => ResponseError::UnknownLeaderEpoch,
            Self::OffsetOutOfRange { .. } | Self::FollowerStartsLate { .. } => {
                ResponseError::OffsetOutOfRange
            }
            Self::Damaged { .. } => ResponseError::CorruptMessage,
            Self::StorageError | Self::NoRoom => ResponseError::KafkaStorageError,
            Self::InvalidRequiredAcks => ResponseError::InvalidRequiredAcks,
            Self::NotEnoughReplicas => ResponseError::NotEnoughReplicas,
            Self::NotEnoughReplicasAfterAppend => ResponseError::NotEnoughReplicasAfterAppend,
            // Kafka has no code for a full queue; clients retry on a timeout.
            Self::TimedOut | Self::Busy => ResponseError::RequestTimedOut,
            Self::PolicyViolation => ResponseError::PolicyViolation,
            Self::InternalTopic => ResponseError::InvalidTopicException,
            Self::NotAuthorized => ResponseError::TopicAuthorizationFailed,
        }
    }

    /// The leader and epoch to report to a client that contacted the wrong broker (KIP-951).
    #[must_use]
    pub fn current_leader(self) -> Option<(BrokerId, LeaderEpoch)> {
        match self {
            Self::NotLeader { leader, epoch } => Some((leader, epoch)),
            _ => None,
        }
    }
}
