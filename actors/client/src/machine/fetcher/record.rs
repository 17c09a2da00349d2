//! The record type that a consumer returns.

use bytes::Bytes;
use ottla_wire::base::{LeaderEpoch, Offset, TopicName, TopicPartition};
use ottla_wire::record::{BatchHeader, Header, Record, TimestampType};

/// A record read from a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConsumerRecord {
    /// The topic name.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
    /// The record's offset.
    pub offset: Offset,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// Whether the producer or the broker set the timestamp.
    pub timestamp_type: TimestampType,
    /// The leader epoch in which the record was written.
    pub leader_epoch: LeaderEpoch,
    /// The key, if any.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in the producer's order.
    pub headers: Vec<Header>,
}

impl ConsumerRecord {
    pub(super) fn new(partition: &TopicPartition, batch: &BatchHeader, record: Record) -> Self {
        let timestamp_type = batch.timestamp_type();
        let timestamp = match timestamp_type {
            TimestampType::CreateTime => batch.base_timestamp.wrapping_add(record.timestamp_delta),
            TimestampType::LogAppendTime => batch.max_timestamp,
        };
        Self {
            topic: TopicName::clone(&partition.topic),
            partition: partition.partition,
            offset: batch.base_offset.plus(i64::from(record.offset_delta)),
            timestamp,
            timestamp_type,
            leader_epoch: batch.partition_leader_epoch,
            key: record.key,
            value: record.value,
            headers: record.headers,
        }
    }

    /// The record's topic and partition.
    #[must_use]
    pub fn topic_partition(&self) -> TopicPartition {
        TopicPartition::new(TopicName::clone(&self.topic), self.partition)
    }
}
