//! Turns a dead letter back into the record that it stands for.

use std::collections::BTreeMap;
use std::str::FromStr;

use ottla_client::{ConsumerRecord, IsolationLevel, NewRecord};
use ottla_metadata::validate_topic_name;
use ottla_wire::base::{Offset, TopicId, TopicPartition};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;

use crate::{Error, Reader};

/// The prefix of the headers that a broker adds to a dead letter (KIP-1191).
const BY_BROKER: &str = "__dlq.errors.";
/// The same for the consumer actors of the Rust client, which always copy the record.
const BY_CLIENT: &str = "ottla.error.";
/// The size of a read of original records.
const FETCH_BYTES: i32 = 64 << 10;

/// Where a dead letter came from.
pub(super) struct Origin {
    pub(super) group: String,
    pub(super) partition: TopicPartition,
    /// `None` in the letters of Kafka and of clients.
    pub(super) topic_id: Option<TopicId>,
    pub(super) offset: Offset,
    /// Whether the dead letter holds the record's key and value.
    pub(super) is_copied: bool,
    /// Whether the record's transaction was aborted.
    pub(super) is_aborted: bool,
}

impl Origin {
    /// Reads the headers. `None` if the record is not a dead letter.
    pub(super) fn of(letter: &ConsumerRecord) -> Option<Self> {
        // The writer appends its headers, so earlier ones are those of the record itself.
        let prefix = letter.headers.iter().rev().find_map(|it| prefix_of(&it.key))?;
        let topic: String = header(letter, prefix, "topic")?;
        validate_topic_name(&topic).ok()?;
        Some(Self {
            group: header(letter, prefix, "group")?,
            partition: TopicPartition::new(topic.as_str(), header(letter, prefix, "partition")?),
            topic_id: header(letter, prefix, "topic.id"),
            offset: Offset(header(letter, prefix, "offset")?),
            is_copied: prefix == BY_CLIENT || letter.key.is_some() || letter.value.is_some(),
            is_aborted: header(letter, prefix, "aborted") == Some(true),
        })
    }
}

fn prefix_of(key: &[u8]) -> Option<&'static str> {
    [BY_BROKER, BY_CLIENT].into_iter().find(|prefix| key.starts_with(prefix.as_bytes()))
}

fn header<T: FromStr>(letter: &ConsumerRecord, prefix: &str, name: &str) -> Option<T> {
    let is_wanted = |key: &[u8]| key.strip_prefix(prefix.as_bytes()) == Some(name.as_bytes());
    let value = letter.headers.iter().rfind(|it| is_wanted(&it.key))?.value.as_deref()?;
    str::from_utf8(value).ok()?.parse().ok()
}

/// The record to produce. It gets a new timestamp, so that retention does not delete it at once.
pub(super) fn restored(record: ConsumerRecord, topic: &str, partition: Option<i32>) -> NewRecord {
    let ConsumerRecord { key, value, mut headers, .. } = record;
    headers.retain(|it| prefix_of(&it.key).is_none() && it.key != EXPECTED_OFFSET_HEADER);
    NewRecord { topic: topic.to_owned(), partition, timestamp: None, key, value, headers }
}

/// Reads the records that dead letters only point to. It keeps its last read, because neighbours
/// tend to fail together.
#[derive(Default)]
pub(super) struct Originals(BTreeMap<(TopicPartition, Offset), ConsumerRecord>);

impl Originals {
    /// Returns `None` if the record has been deleted.
    pub(super) async fn get(
        &mut self,
        reader: &Reader,
        origin: &Origin,
    ) -> Result<Option<ConsumerRecord>, Error> {
        let key = (origin.partition.clone(), origin.offset);
        if !self.0.contains_key(&key) {
            let read = reader.read(&key.0, key.1, FETCH_BYTES, IsolationLevel::ReadUncommitted);
            let records = read.await?.into_iter().flat_map(|it| it.records);
            self.0 = records.map(|it| ((it.topic_partition(), it.offset), it)).collect();
        }
        Ok(self.0.get(&key).cloned())
    }
}
