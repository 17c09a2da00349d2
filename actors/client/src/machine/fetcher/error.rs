//! Fetch errors.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::codec::reason;
use ottla_wire::record::RecordError;

/// Why a partition cannot be consumed. Each error is reported once, except for a missing right, and
/// for corrupt records, which are reported until the application seeks past them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FetchError {
    /// No offset is committed, and `auto.offset.reset` is `none`.
    NoOffset(TopicPartition),
    /// The position is out of range, and `auto.offset.reset` is `none`.
    OffsetOutOfRange {
        /// The partition.
        partition: TopicPartition,
        /// The position.
        offset: Offset,
    },
    /// The log was truncated below the position (KIP-320), and `auto.offset.reset` is `none`.
    Truncated {
        /// The partition.
        partition: TopicPartition,
        /// The position.
        offset: Offset,
        /// The offset at which the log diverges, if known.
        diverges_at: Option<Offset>,
    },
    /// The records at the position are corrupt or cannot be decoded.
    Broken {
        /// The partition.
        partition: TopicPartition,
        /// The position.
        offset: Offset,
        /// The decoding error.
        error: RecordError,
    },
    /// The broker rejected the request with an error that a retry will not fix.
    Refused {
        /// The partition.
        partition: TopicPartition,
        /// The broker's error code.
        error: ResponseError,
    },
}

impl FetchError {
    /// The affected partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        match self {
            Self::NoOffset(partition)
            | Self::OffsetOutOfRange { partition, .. }
            | Self::Truncated { partition, .. }
            | Self::Broken { partition, .. }
            | Self::Refused { partition, .. } => partition,
        }
    }
}

impl fmt::Display for FetchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoOffset(partition) => {
                write!(f, "{partition} has no committed offset and no reset policy")
            }
            Self::OffsetOutOfRange { partition, offset } => {
                write!(
                    f,
                    "offset {offset} of {partition} is out of range and there is no reset policy"
                )
            }
            Self::Truncated { partition, offset, diverges_at: Some(end) } => {
                write!(
                    f,
                    "log of {partition} was truncated at offset {end}, before position {offset}"
                )
            }
            Self::Truncated { partition, offset, diverges_at: None } => {
                write!(f, "log of {partition} was truncated before position {offset}")
            }
            Self::Broken { partition, offset, error } => {
                write!(f, "records of {partition} cannot be read at offset {offset}: {error}")
            }
            Self::Refused { partition, error } => write!(f, "{partition}: {}", reason(*error)),
        }
    }
}

impl std::error::Error for FetchError {}
