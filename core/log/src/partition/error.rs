//! The errors with which a partition rejects a request, and their Kafka error codes.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Retriable};

/// Why a partition rejects a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionError {
    /// This broker does not host the partition.
    UnknownPartition,
    /// This broker does not host any partition of a topic with that id.
    UnknownTopicId,
    /// Another broker leads the partition, or none does, or this one is still opening its log.
    NotLeader {
        /// The last known leader; -1 if there is none.
        leader: BrokerId,
        /// The last known leader epoch.
        epoch: LeaderEpoch,
    },
    /// The client's leader epoch is older than the current one (KIP-320).
    FencedLeaderEpoch {
        /// The current leader epoch.
        current: LeaderEpoch,
    },
    /// The client knows a newer leader epoch than this broker (KIP-320).
    UnknownLeaderEpoch {
        /// This broker's current leader epoch.
        current: LeaderEpoch,
    },
    /// The offset is outside the log.
    OffsetOutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The log start offset.
        log_start: Offset,
    },
    /// The records at the offset are corrupt on disk; later records can be read.
    Damaged {
        /// The first offset that cannot be read.
        from: Offset,
        /// The first offset after the corrupt range.
        next: Offset,
    },
    /// The log directory of the partition is offline.
    StorageError,
    /// `acks` is not -1, 0 or 1.
    InvalidRequiredAcks,
    /// The ISR is too small to accept an append with acks=all.
    NotEnoughReplicas,
    /// The records were written, but the ISR has since become too small.
    NotEnoughReplicasAfterAppend,
    /// The records were not replicated in time.
    TimedOut,
    /// `cleanup.policy` does not allow deleting records.
    PolicyViolation,
    /// The operation is not allowed on an internal topic.
    InternalTopic,
    /// The partition has too many pending requests.
    Busy,
    /// The ACLs deny the operation on the topic.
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
            Self::OffsetOutOfRange { .. } => ResponseError::OffsetOutOfRange,
            Self::Damaged { .. } => ResponseError::CorruptMessage,
            Self::StorageError => ResponseError::KafkaStorageError,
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

impl fmt::Display for PartitionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownPartition => f.write_str("this broker does not host the partition"),
            Self::UnknownTopicId => f.write_str("this broker does not host the topic id"),
            Self::NotLeader { leader, epoch } => {
                write!(f, "not the leader: broker {leader} leads in epoch {epoch}")
            }
            Self::FencedLeaderEpoch { current } => {
                write!(f, "leader epoch is older than the current one, {current}")
            }
            Self::UnknownLeaderEpoch { current } => {
                write!(f, "leader epoch is newer than the one known here, {current}")
            }
            Self::OffsetOutOfRange { requested, log_start } => {
                write!(f, "offset {requested} is out of range: the log start offset is {log_start}")
            }
            Self::Damaged { from, next } => {
                write!(f, "offsets {from} to {} are corrupt on disk: resume at {next}", next.0 - 1)
            }
            Self::StorageError => f.write_str("the log directory is offline"),
            Self::InvalidRequiredAcks => f.write_str("acks must be -1, 0 or 1"),
            Self::NotEnoughReplicas => {
                f.write_str("too few in-sync replicas: the ISR is below min.insync.replicas")
            }
            Self::NotEnoughReplicasAfterAppend => {
                f.write_str("records written, but the ISR is below min.insync.replicas")
            }
            Self::TimedOut => f.write_str("timed out waiting for replication"),
            Self::PolicyViolation => f.write_str("cleanup.policy does not allow deleting records"),
            Self::InternalTopic => f.write_str("not allowed on an internal topic"),
            Self::NotAuthorized => f.write_str("access to the topic is denied"),
            Self::Busy => f.write_str("too many pending requests for the partition"),
        }
    }
}

impl std::error::Error for PartitionError {}
