//! The records that stand for dead letters, packed into batches that their topic accepts.

use bytes::Bytes;
use ottla_wire::base::{Offset, TopicId, TopicPartition};
use ottla_wire::record::{BatchBuilder, Compression, EXPECTED_OFFSET_HEADER, Record};

/// The prefix of the headers that describe a dead letter (KIP-1191).
pub(crate) const PREFIX: &str = "__dlq.errors.";

/// The size from which a batch takes no further letter, whatever its topic allows.
const BATCH_BYTES: usize = 1 << 20;

/// A record that a share group has given up on.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetter {
    pub(crate) offset: Offset,
    pub(crate) delivery_count: i16,
    /// Why the group has given up.
    pub(crate) reason: &'static str,
    /// Whether the record is from an aborted transaction.
    pub(crate) is_aborted: bool,
    /// `None` if the log no longer has the record.
    pub(crate) record: Option<Record>,
}

/// Where dead letters come from, and where they go.
#[derive(Clone, Debug)]
pub(crate) struct DeadLetterRoute {
    pub(crate) group: String,
    pub(crate) source: TopicPartition,
    pub(crate) source_id: TopicId,
    /// `errors.deadletterqueue.topic.name`
    pub(crate) topic: String,
    /// `errors.deadletterqueue.copy.record.enable`
    pub(crate) copies_record: bool,
    /// Who has made those two settings, if ACLs applied.
    pub(crate) owner: Option<String>,
}

/// Packs the first letters, at least one, into about `limit` bytes. Returns them and their number.
pub(super) fn pack(
    route: &DeadLetterRoute,
    letters: &[DeadLetter],
    limit: usize,
    now_ms: i64,
) -> (Bytes, usize) {
    // Half the limit leaves room for a topic's codec that makes a batch larger.
    let full = BATCH_BYTES.min(limit / 2);
    let mut batch = BatchBuilder::new();
    for letter in letters {
        let next = encode(route, letter, now_ms);
        if batch.is_empty() {
            batch = next;
        } else if batch.size_in_bytes() + next.size_in_bytes() <= full {
            batch.append(&next);
        } else {
            break;
        }
    }
    // The original may have fit its topic only because it was compressed. All clients read gzip.
    let codec = if batch.size_in_bytes() > limit { Compression::Gzip } else { Compression::None };
    let count = batch.len();
    (batch.into_bytes(codec), count)
}

/// The letter gets the current time, because the original's might be past the topic's retention.
fn encode(route: &DeadLetterRoute, letter: &DeadLetter, now_ms: i64) -> BatchBuilder {
    let context = [
        ("topic", route.source.topic.to_string()),
        // Not in KIP-1191. It tells a redrive that the topic has been created anew.
        ("topic.id", route.source_id.to_string()),
        ("partition", route.source.partition.to_string()),
        ("offset", letter.offset.0.to_string()),
        ("group", route.group.clone()),
        ("delivery.count", letter.delivery_count.to_string()),
        ("message", letter.reason.to_owned()),
    ];
    // Not in KIP-1191 either. A redrive must not turn an aborted record into a committed one.
    let aborted = letter.is_aborted.then(|| ("aborted", "true".to_owned()));
    let context = context.into_iter().chain(aborted);
    let context: Vec<_> = context.map(|(name, value)| (format!("{PREFIX}{name}"), value)).collect();
    // A producer's own context headers could send a redrive to another topic.
    let is_kept = |key: &[u8]| {
        !key.starts_with(PREFIX.as_bytes()) && key != EXPECTED_OFFSET_HEADER.as_bytes()
    };
    let original = letter.record.iter().flat_map(|record| &record.headers);
    let headers: Vec<(&[u8], Option<&[u8]>)> = original
        .filter(|header| is_kept(&header.key))
        .map(|header| (&header.key[..], header.value.as_deref()))
        .chain(context.iter().map(|(key, value)| (key.as_bytes(), Some(value.as_bytes()))))
        .collect();
    let copied = letter.record.as_ref().filter(|_| route.copies_record);
    let (key, value) = copied.map_or((None, None), |it| (it.key.as_deref(), it.value.as_deref()));
    let mut batch = BatchBuilder::new();
    batch.push_at(0, now_ms, key, value, headers.iter().copied());
    batch
}
