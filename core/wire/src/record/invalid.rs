//! The reasons for rejecting produced records, and their Kafka error codes.

use kafka_protocol::error::ResponseError;

use super::{DELIVER_AT_HEADER, EXPECTED_OFFSET_HEADER, RecordError};
use crate::base::{Offset, TopicPartition};

/// An error in one record of a batch, returned in `record_errors` from Produce version 8 (KIP-467).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidRecord {
    /// The record has no key, which a compacted topic requires.
    NoKey {
        /// The record's index in the batch, from 0.
        index: i32,
    },
    /// The timestamp violates `message.timestamp.before.max.ms` or
    /// `message.timestamp.after.max.ms`.
    Timestamp {
        /// The record's index in the batch, from 0.
        index: i32,
        /// The record's offset as set by the producer.
        offset: i64,
        /// The record's timestamp.
        timestamp: i64,
        /// The earliest allowed timestamp.
        earliest: i64,
        /// The latest allowed timestamp.
        latest: i64,
    },
    /// Only the broker may set the timestamp type LogAppendTime.
    TimestampType {
        /// The record's index in the batch, from 0.
        index: i32,
        /// The record's offset as set by the producer.
        offset: i64,
        /// The record's timestamp.
        timestamp: i64,
        /// The key size in bytes.
        key: usize,
        /// The value size in bytes.
        value: usize,
    },
    /// The value of the conditional append header is not an offset.
    MalformedCondition {
        /// The record's index in the batch, from 0.
        index: i32,
    },
    /// The record's expected offset contradicts an earlier one in the batch.
    ConflictingCondition {
        /// The record's index in the batch, from 0.
        index: i32,
    },
    /// The value of the delay header is not a time in milliseconds.
    MalformedDelay {
        /// The record's index in the batch, from 0.
        index: i32,
    },
}

impl InvalidRecord {
    /// The record's index in the batch, from 0.
    #[must_use]
    pub fn batch_index(&self) -> i32 {
        match self {
            Self::NoKey { index }
            | Self::Timestamp { index, .. }
            | Self::TimestampType { index, .. }
            | Self::MalformedDelay { index }
            | Self::MalformedCondition { index }
            | Self::ConflictingCondition { index } => *index,
        }
    }

    /// The error message for the producer.
    #[must_use]
    pub fn message(&self, partition: &TopicPartition) -> String {
        match self {
            Self::NoKey { .. } => {
                format!("{partition} is compacted by key, and this record has none")
            }
            Self::Timestamp { timestamp, earliest, latest, .. } => {
                format!("the timestamp {timestamp} is not between {earliest} and {latest}")
            }
            Self::TimestampType { .. } => {
                "only the broker may use the timestamp type LogAppendTime".to_owned()
            }
            Self::MalformedDelay { .. } => format!(
                "the header {DELIVER_AT_HEADER} must be milliseconds since 1970 in decimal digits, \
                 not seconds or a duration"
            ),
            Self::MalformedCondition { .. } => {
                format!("the header {EXPECTED_OFFSET_HEADER} must be an offset in decimal digits")
            }
            Self::ConflictingCondition { .. } => {
                format!(
                    "the header {EXPECTED_OFFSET_HEADER} contradicts an earlier one in the batch"
                )
            }
        }
    }

    fn is_timestamp(&self) -> bool {
        matches!(self, Self::Timestamp { .. } | Self::TimestampType { .. })
    }
}

/// The rejected records of a batch: their total count, and details of the first ones.
///
/// A small compressed batch may hold millions of records, so the number of record errors in a
/// response is limited in proportion to the batch's size on the wire. For an uncompressed batch,
/// that limit normally covers all records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultyRecords {
    reported: Vec<InvalidRecord>,
    limit: usize,
    total: usize,
    has_timestamp_error: bool,
}

impl FaultyRecords {
    /// However small the batch, up to this many invalid records are reported in the response.
    const MIN_REPORTED: usize = 64;
    /// However large the batch, at most this many invalid records are reported in the response.
    const MAX_REPORTED: usize = 10_000;
    /// The approximate minimum size of an uncompressed record, in bytes.
    const MIN_RECORD_BYTES: usize = 8;

    /// Creates an empty list for a batch of `size` bytes.
    pub(super) fn of_batch(size: usize) -> Self {
        let limit = (size / Self::MIN_RECORD_BYTES).clamp(Self::MIN_REPORTED, Self::MAX_REPORTED);
        Self { reported: Vec::new(), limit, total: 0, has_timestamp_error: false }
    }

    pub(super) fn push(&mut self, fault: InvalidRecord) {
        self.total += 1;
        self.has_timestamp_error |= fault.is_timestamp();
        if self.reported.len() < self.limit {
            self.reported.push(fault);
        }
    }

    /// The total number of rejected records.
    #[must_use]
    pub(crate) fn total(&self) -> usize {
        self.total
    }
}

/// Why a produced batch is rejected as a whole.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidRecords {
    /// There is no complete batch.
    #[error("no record batch")]
    NoBatch,
    /// More than one batch for a partition.
    #[error("more than one record batch for a partition")]
    ManyBatches,
    /// A message format other than 2.
    #[error("message format {0} is not accepted")]
    Magic(i8),
    /// The batch is malformed or fails its checksum.
    #[error("corrupt batch: {0}")]
    Corrupt(RecordError),
    /// The base offset is not 0, as it must be from a client; the leader assigns the real one.
    #[error("base offset is {0} instead of 0")]
    BaseOffset(Offset),
    /// A compressed record is larger than `max.decompressed.message.bytes`.
    #[error("a record has {size} bytes, but max.decompressed.message.bytes is {limit}")]
    RecordTooLarge {
        /// The decompressed size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The batch is larger than `max.message.bytes`.
    #[error("batch of {size} bytes is larger than the {limit} allowed")]
    TooLarge {
        /// The batch size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The last offset delta is negative, the record count is not positive, or the two disagree.
    #[error("last offset delta {last_offset_delta} does not match {count} records")]
    OffsetRange {
        /// The last offset delta.
        last_offset_delta: i32,
        /// The record count in the header.
        count: i32,
    },
    /// A client sent control records, which only the broker may write.
    #[error("clients may not write control records")]
    ControlBatch,
    /// A producer id without a sequence number.
    #[error("invalid sequence number {0} in a batch with a producer id")]
    Sequence(i32),
    /// The records cannot be parsed.
    #[error("unreadable records: {0}")]
    Unreadable(RecordError),
    /// The records cannot be decompressed.
    #[error("unreadable compressed records: {0}")]
    Compressed(RecordError),
    /// Zstandard needs Produce version 7 (KIP-110).
    #[error("zstd requires produce request version 7 or later")]
    ZstdTooEarly,
    /// Some records are invalid, so the whole batch is rejected; the list is never empty.
    #[error("{} records are invalid", .0.total)]
    Records(FaultyRecords),
}

impl InvalidRecords {
    /// The error code for the client, matching Kafka 4.4.
    #[must_use]
    pub fn response_error(&self) -> ResponseError {
        match self {
            Self::NoBatch
            | Self::ManyBatches
            | Self::Magic(_)
            | Self::BaseOffset(_)
            | Self::OffsetRange { .. }
            | Self::ControlBatch
            | Self::Sequence(_)
            | Self::RecordTooLarge { .. }
            | Self::Unreadable(_) => ResponseError::InvalidRecord,
            Self::Corrupt(_) => ResponseError::CorruptMessage,
            Self::TooLarge { .. } => ResponseError::MessageTooLarge,
            // On this code a producer splits the batch and retries (KIP-126).
            Self::Compressed(RecordError::DecompressedTooLarge { .. }) => {
                ResponseError::MessageTooLarge
            }
            // Kafka's decompression streams throw a plain KafkaException, which has no code.
            Self::Compressed(_) => ResponseError::UnknownServerError,
            Self::ZstdTooEarly => ResponseError::UnsupportedCompressionType,
            Self::Records(records) if records.has_timestamp_error => {
                ResponseError::InvalidTimestamp
            }
            Self::Records(_) => ResponseError::InvalidRecord,
        }
    }

    /// The invalid records, for `record_errors`.
    #[must_use]
    pub fn record_errors(&self) -> &[InvalidRecord] {
        match self {
            Self::Records(records) => &records.reported,
            _ => &[],
        }
    }

    /// The response's `error_message`. Kafka only sends one along with `record_errors`; Ottla also
    /// sends one for an oversized record, and for compression settings that consumers cannot read,
    /// because the error code alone does not explain those.
    #[must_use]
    pub fn message(&self, partition: &TopicPartition) -> Option<String> {
        let records = match self {
            Self::Records(records) => records,
            Self::Compressed(error @ (RecordError::LinkedBlocks | RecordError::Window(_))) => {
                return Some(error.to_string());
            }
            Self::RecordTooLarge { .. } => return Some(self.to_string()),
            _ => return None,
        };
        if self.response_error() == ResponseError::InvalidTimestamp {
            return Some("timestamps of some records are not allowed".to_owned());
        }
        let first = records.reported.first()?;
        let more = match records.total {
            1 => String::new(),
            count => format!("; {} more are rejected", count - 1),
        };
        Some(format!("record {}: {}{more}", first.batch_index(), first.message(partition)))
    }
}
