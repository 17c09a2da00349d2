//! What happens to a record that cannot be processed: the error policy and dead letters.

use ottla_wire::record::EXPECTED_OFFSET_HEADER;

use crate::{ConsumerRecord, Header, NewRecord};

const HEADER_PREFIX: &str = "ottla.error.";
/// The size limit for the error in a dead letter, which may quote the whole record.
const MAX_ERROR_BYTES: usize = 2048;

/// What to do with a record that does not decode, or whose retries are exhausted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorPolicy {
    /// Stop before the record, so that the next start reads it again.
    #[default]
    Stop,
    /// Log a warning and continue.
    Skip,
    /// Copy the record to this topic, with its origin and the error in headers, and continue.
    DeadLetter(String),
}

/// Copies `record` for the dead-letter topic `topic`. The copy gets a new timestamp, so that
/// retention does not delete an old record at once.
#[must_use]
pub fn dead_letter(
    topic: &str,
    group: &str,
    record: &ConsumerRecord,
    error: &str,
    attempts: u32,
) -> NewRecord {
    let origin = [
        ("topic", record.topic.to_string()),
        ("partition", record.partition.to_string()),
        ("offset", record.offset.0.to_string()),
        ("timestamp", record.timestamp.to_string()),
        ("group", group.to_owned()),
        ("attempts", attempts.to_string()),
        ("message", error[..error.floor_char_boundary(MAX_ERROR_BYTES)].to_owned()),
    ];
    let origin = origin.map(|(name, value)| Header {
        key: format!("{HEADER_PREFIX}{name}").into(),
        value: Some(value.into()),
    });
    // The condition of a conditional append would fail in another topic.
    let kept = record.headers.iter().filter(|header| {
        header.key != EXPECTED_OFFSET_HEADER && !header.key.starts_with(HEADER_PREFIX.as_bytes())
    });
    NewRecord {
        topic: topic.to_owned(),
        key: record.key.clone(),
        value: record.value.clone(),
        headers: kept.cloned().chain(origin).collect(),
        ..NewRecord::default()
    }
}
