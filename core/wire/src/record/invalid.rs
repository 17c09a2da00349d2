//! Why records are refused, with Kafka's codes.

use std::fmt;

use kafka_protocol::error::ResponseError;

use super::RecordError;
use crate::base::{Offset, TopicPartition};

/// What is wrong with one record of a batch; answered as `record_errors` from Produce 8 on
/// (KIP-467).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidRecord {
    /// A compacted topic needs keys.
    NoKey {
        /// The record's place in the batch, from 0.
        index: i32,
    },
    /// Outside `message.timestamp.before.max.ms` and `message.timestamp.after.max.ms`.
    Timestamp {
        /// The record's place in the batch, from 0.
        index: i32,
        /// Its offset as the producer counts.
        offset: i64,
        /// Its timestamp.
        timestamp: i64,
        /// The earliest allowed.
        earliest: i64,
        /// The latest allowed.
        latest: i64,
    },
    /// Only the broker may set the timestamp type LogAppendTime.
    TimestampType {
        /// The record's place in the batch, from 0.
        index: i32,
        /// Its offset as the producer counts.
        offset: i64,
        /// Its timestamp.
        timestamp: i64,
        /// Bytes of its key.
        key: usize,
        /// Bytes of its value.
        value: usize,
    },
}

impl InvalidRecord {
    /// The record's place in the batch, from 0.
    #[must_use]
    pub fn batch_index(&self) -> i32 {
        match self {
            Self::NoKey { index }
            | Self::Timestamp { index, .. }
            | Self::TimestampType { index, .. } => *index,
        }
    }

    /// What is wrong with it, for its producer.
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
        }
    }

    fn is_timestamp(&self) -> bool {
        !matches!(self, Self::NoKey { .. })
    }
}

/// The records of a batch that are refused: how many, and the first of them by name.
///
/// A few bytes may hold millions of records, so an answer names as many as the batch has bytes for,
/// packed as it came: all of a batch that is not packed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultyRecords {
    named: Vec<InvalidRecord>,
    most: usize,
    total: usize,
    by_time: bool,
}

impl FaultyRecords {
    /// Named even of the smallest batch.
    const LEAST: usize = 64;
    /// Named even of the largest batch.
    const MOST: usize = 10_000;
    /// Bytes of a record that is not packed, and hardly any fewer.
    const RECORD: usize = 8;

    /// None yet, of a batch of so many bytes.
    pub(super) fn of_batch(size: usize) -> Self {
        let most = (size / Self::RECORD).clamp(Self::LEAST, Self::MOST);
        Self { named: Vec::new(), most, total: 0, by_time: false }
    }

    pub(super) fn note(&mut self, fault: InvalidRecord) {
        self.total += 1;
        self.by_time |= fault.is_timestamp();
        if self.named.len() < self.most {
            self.named.push(fault);
        }
    }

    /// How many there are.
    #[must_use]
    pub fn total(&self) -> usize {
        self.total
    }

    /// Those that are named, the first ones of the batch.
    #[must_use]
    pub fn named(&self) -> &[InvalidRecord] {
        &self.named
    }
}

/// Why a produced batch is refused as a whole.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum InvalidRecords {
    /// Not one batch.
    NoBatch,
    /// More than one batch for a partition.
    ManyBatches,
    /// A message format other than 2.
    Magic(i8),
    /// Not a batch, or not the bytes its producer sent.
    Corrupt(RecordError),
    /// A client's batch starts at offset 0; the leader gives the real one.
    BaseOffset(Offset),
    /// Larger than `max.message.bytes`.
    TooLarge {
        /// Bytes of the batch.
        size: usize,
        /// Bytes allowed.
        limit: usize,
    },
    /// The last offset delta is negative, or no record is announced, or they do not agree.
    OffsetRange {
        /// The last offset delta.
        last_offset_delta: i32,
        /// The announced number of records.
        count: i32,
    },
    /// Control records are the broker's own.
    ControlBatch,
    /// A producer id without a sequence number.
    Sequence(i32),
    /// The records do not read back.
    Unreadable(RecordError),
    /// The records do not decompress.
    Compressed(RecordError),
    /// Zstandard needs Produce version 7 (KIP-110).
    ZstdTooEarly,
    /// Some records are refused, and the batch with them; never empty.
    Records(FaultyRecords),
}

impl InvalidRecords {
    /// The code the client sees, as Kafka 4.3 gives it.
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
            | Self::Unreadable(_) => ResponseError::InvalidRecord,
            Self::Corrupt(_) => ResponseError::CorruptMessage,
            Self::TooLarge { .. } => ResponseError::MessageTooLarge,
            // a producer splits the batch on this code and tries the halves (KIP-126)
            Self::Compressed(RecordError::DecompressedTooLarge { .. }) => {
                ResponseError::MessageTooLarge
            }
            // Kafka's decompression streams fail with a bare KafkaException, which has no code
            Self::Compressed(_) => ResponseError::UnknownServerError,
            Self::ZstdTooEarly => ResponseError::UnsupportedCompressionType,
            Self::Records(records) if records.by_time => ResponseError::InvalidTimestamp,
            Self::Records(_) => ResponseError::InvalidRecord,
        }
    }

    /// The records that are to blame, for `record_errors`.
    #[must_use]
    pub fn record_errors(&self) -> &[InvalidRecord] {
        match self {
            Self::Records(records) => &records.named,
            _ => &[],
        }
    }

    /// The response's `error_message`. Kafka sends one only along with `record_errors`; where the
    /// producer's codec is set in a way that no consumer understands, its code alone says nothing.
    #[must_use]
    pub fn message(&self, partition: &TopicPartition) -> Option<String> {
        let records = match self {
            Self::Records(records) => records,
            Self::Compressed(error @ (RecordError::LinkedBlocks | RecordError::Window(_))) => {
                return Some(error.to_string());
            }
            _ => return None,
        };
        if self.response_error() == ResponseError::InvalidTimestamp {
            return Some("timestamps of some records are not allowed".to_owned());
        }
        let first = records.named.first()?;
        let more = match records.total {
            1 => String::new(),
            count => format!("; {} more are refused", count - 1),
        };
        Some(format!("record {}: {}{more}", first.batch_index(), first.message(partition)))
    }
}

impl fmt::Display for InvalidRecords {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoBatch => f.write_str("no record batch"),
            Self::ManyBatches => f.write_str("more than one record batch for a partition"),
            Self::Magic(magic) => write!(f, "message format {magic} is not accepted"),
            Self::Corrupt(error) => write!(f, "corrupt batch: {error}"),
            Self::BaseOffset(offset) => write!(f, "base offset is {offset} instead of 0"),
            Self::TooLarge { size, limit } => {
                write!(f, "batch of {size} bytes is larger than the {limit} allowed")
            }
            Self::OffsetRange { last_offset_delta, count } => {
                write!(f, "last offset delta {last_offset_delta} does not fit {count} records")
            }
            Self::ControlBatch => f.write_str("clients may not write control records"),
            Self::Sequence(sequence) => {
                write!(f, "sequence number {sequence} with a producer id")
            }
            Self::Unreadable(error) => write!(f, "unreadable records: {error}"),
            Self::Compressed(error) => write!(f, "unreadable compressed records: {error}"),
            Self::ZstdTooEarly => f.write_str("zstd in a produce request before version 7"),
            Self::Records(records) => write!(f, "{} records are invalid", records.total),
        }
    }
}

impl std::error::Error for InvalidRecords {}
