//! Producer errors.

use std::fmt;

use kafka_protocol::error::ResponseError;
use ottla_wire::codec::reason;

/// Why a record failed. After some errors, such as a timeout, it may still have been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProduceError {
    /// The record is larger than `max.request.size` or `buffer.memory`.
    TooLarge {
        /// The record's size in bytes.
        size: usize,
        /// The limit that it exceeds, in bytes.
        limit: usize,
    },
    /// The topic, or the partition that the record names, did not appear within `max.block.ms`.
    UnknownPartition,
    /// The buffer (`buffer.memory`) stayed full for `max.block.ms`.
    BufferFull,
    /// No attempt succeeded within `delivery.timeout.ms`. Holds the last error code, or `None` if
    /// the leader was unreachable or never responded.
    TimedOut(Option<ResponseError>),
    /// The broker rejected the record with a non-retriable error, or the retries are exhausted.
    Refused(ResponseError),
    /// The producer was closed before the record completed.
    Closed,
}

impl ProduceError {
    /// Converts a response's error code.
    #[must_use]
    pub fn from_code(code: i16) -> Self {
        let unknown = ResponseError::Unknown(code);
        Self::Refused(ResponseError::try_from_code(code).unwrap_or(unknown))
    }

    /// Whether sending the same record again may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::TooLarge { .. } | Self::Closed => false,
            Self::UnknownPartition | Self::BufferFull | Self::TimedOut(_) => true,
            Self::Refused(error) => error.is_retriable(),
        }
    }
}

impl fmt::Display for ProduceError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooLarge { size, limit } => {
                write!(
                    f,
                    "record too large: {size} bytes, limit {limit} (max.request.size, \
                     buffer.memory)"
                )
            }
            Self::UnknownPartition => {
                f.write_str("topic or partition not found within max.block.ms")
            }
            Self::BufferFull => {
                f.write_str("buffer full: no space in buffer.memory within max.block.ms")
            }
            Self::TimedOut(None) => {
                f.write_str("leader unreachable or not responding in all attempts")
            }
            Self::TimedOut(Some(error)) => {
                write!(f, "delivery timed out (delivery.timeout.ms): {}", reason(*error))
            }
            // A user gets a producer id only with the right to write to some topic.
            Self::Refused(error @ ResponseError::ClusterAuthorizationFailed) => {
                write!(f, "{}: a producer needs the right to write to its topic", reason(*error))
            }
            Self::Refused(error) => f.write_str(&reason(*error)),
            Self::Closed => f.write_str("producer is closed"),
        }
    }
}

impl std::error::Error for ProduceError {}
