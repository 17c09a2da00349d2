//! Consumer errors.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{TopicName, TopicPartition};
use ottla_wire::codec::reason;

use crate::ClientError;
use crate::machine::fetcher::FetchError;

/// Why a consumer call failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConsumerError {
    /// Fetching from a partition failed.
    Fetch(FetchError),
    /// The metadata request for a topic failed with a non-retriable error.
    Topic {
        /// The topic whose metadata request failed.
        topic: TopicName,
        /// The broker's error code.
        error: ResponseError,
    },
    /// The partition is not assigned to this consumer.
    NotAssigned(TopicPartition),
    /// The consumer cannot join its group, or cannot remain a member.
    Group(ResponseError),
    /// The consumer has no `group.id`.
    NoGroup,
    /// A request failed.
    Client(ClientError),
}

impl fmt::Display for ConsumerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Fetch(error) => error.fmt(f),
            Self::Topic { topic, error } => write!(f, "topic {topic}: {}", reason(*error)),
            Self::NotAssigned(partition) => write!(f, "partition {partition} is not assigned"),
            Self::Group(ResponseError::GroupIdNotFound) => {
                f.write_str("group membership failed: the id belongs to a group of another type")
            }
            Self::Group(error @ ResponseError::InconsistentGroupProtocol) => {
                write!(f, "group membership failed: {}, or it has another type", reason(*error))
            }
            Self::Group(error @ ResponseError::UnsupportedVersion) => write!(
                f,
                "group membership failed: {}, or has not enabled this group protocol",
                reason(*error)
            ),
            Self::Group(error) => write!(f, "group membership failed: {}", reason(*error)),
            Self::NoGroup => f.write_str("consumer has no group.id"),
            Self::Client(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for ConsumerError {}

impl From<FetchError> for ConsumerError {
    fn from(error: FetchError) -> Self {
        Self::Fetch(error)
    }
}

impl From<ClientError> for ConsumerError {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}
