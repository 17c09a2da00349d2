//! Decodes a fetch request in one pass, straight into the types that serve it.

use ottla_log::mirror::HEADER_ONLY_TAG;
use ottla_log::partition::{FetchRequestPartition, SessionRequest, TopicRef, dedup_partitions};
use ottla_wire::base::fields::{FieldError, Reader};
use ottla_wire::base::{LeaderEpoch, Offset, TopicName};
use ottla_wire::codec::{LONGEST_TEXT, MAX_COUNT, WireError};
use ottla_wire::dropped_jobs;

use super::TOPIC_IDS;
use super::budget::HEADER_ONLY;

/// The first version with fetch sessions.
const SESSIONS: i16 = 7;
const FLEXIBLE: i16 = 12;
/// The first version that has the replica id in a tagged field, with this tag.
const REPLICA_STATE: i16 = 15;
const REPLICA_STATE_TAG: u32 = 1;
/// The smallest encoding of a partition: its index, fetch offset and byte limit.
const MIN_PARTITION_BYTES: usize = 16;
/// The limit for the topic names of all partitions, each of which is hashed: enough for the most
/// partitions with the longest legal name.
const MAX_NAME_BYTES: usize = 256 * MAX_COUNT;

/// The parameters of a fetch other than its partitions, as the client has sent them.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Parameters {
    /// Negative for a consumer.
    pub(super) replica_id: i32,
    /// Negative if unknown.
    pub(super) replica_epoch: i64,
    pub(super) max_wait_ms: i32,
    pub(super) min_bytes: i32,
    pub(super) max_bytes: i32,
    pub(super) isolation_level: i8,
    pub(super) rack: String,
    pub(super) asks_dropped_ends: bool,
}

enum Malformed {
    Field,
    Limit(WireError),
}

impl From<FieldError> for Malformed {
    fn from(_: FieldError) -> Self {
        Self::Field
    }
}

struct Decoder<'a> {
    reader: Reader<'a, Malformed>,
    version: i16,
    /// The topics and partitions that may still follow.
    entries_left: usize,
    name_bytes_left: usize,
}

/// Decodes the body of version 4 or later. Invalid UTF-8 in a name is replaced by U+FFFD.
pub(super) fn decode(body: &[u8], version: i16) -> Result<(Parameters, SessionRequest), WireError> {
    let mut reader = Reader::new(body);
    reader.set_flexible(version >= FLEXIBLE);
    let decoded =
        Decoder { reader, version, entries_left: 2 * MAX_COUNT, name_bytes_left: MAX_NAME_BYTES }
            .request();
    decoded.map_err(|malformed| match malformed {
        Malformed::Field => WireError::Body { version },
        Malformed::Limit(error) => error,
    })
}

impl Decoder<'_> {
    fn request(&mut self) -> Result<(Parameters, SessionRequest), Malformed> {
        let (reader, version) = (&mut self.reader, self.version);
        let mut parameters = Parameters {
            replica_id: if version < REPLICA_STATE { reader.i32()? } else { -1 },
            replica_epoch: -1,
            max_wait_ms: reader.i32()?,
            min_bytes: reader.i32()?,
            max_bytes: reader.i32()?,
            isolation_level: reader.i8()?,
            rack: String::new(),
            asks_dropped_ends: false,
        };
        let has_session = version >= SESSIONS;
        let (id, epoch) = if has_session { (reader.i32()?, reader.i32()?) } else { (0, -1) };
        let partitions = dedup_partitions(self.partitions()?);
        let forgotten = if has_session { self.forgotten()? } else { Vec::new() };
        if version >= super::FOLLOWER_FETCHING {
            parameters.rack = self.text()?.into_owned();
        }
        self.reader.tagged(|tag, field| {
            if tag == REPLICA_STATE_TAG && version >= REPLICA_STATE {
                (parameters.replica_id, parameters.replica_epoch) = (field.i32()?, field.i64()?);
            }
            parameters.asks_dropped_ends |= tag == u32::from(dropped_jobs::TAG);
            Ok(())
        })?;
        let (uses_topic_ids, privileged) = (version >= TOPIC_IDS, false);
        let session =
            SessionRequest { id, epoch, uses_topic_ids, privileged, partitions, forgotten };
        Ok((parameters, session))
    }

    fn partitions(&mut self) -> Result<Vec<FetchRequestPartition>, Malformed> {
        let mut partitions = Vec::new();
        for _ in 0..self.count()? {
            let (topic, count) = self.topic()?;
            let (reader, version) = (&mut self.reader, self.version);
            partitions.reserve(count.min(reader.remaining() / MIN_PARTITION_BYTES));
            for _ in 0..count {
                let mut requested = FetchRequestPartition {
                    topic: topic.clone(),
                    partition: reader.i32()?,
                    current_leader_epoch: LeaderEpoch(if version >= 9 {
                        reader.i32()?
                    } else {
                        -1
                    }),
                    fetch_offset: Offset(reader.i64()?),
                    last_fetched_epoch: LeaderEpoch(if version >= 12 { reader.i32()? } else { -1 }),
                    log_start: Offset(if version >= 5 { reader.i64()? } else { -1 }),
                    max_bytes: reader.i32()?,
                };
                reader.tagged(|tag, _| {
                    if tag == u32::from(HEADER_ONLY_TAG) {
                        requested.max_bytes = HEADER_ONLY;
                    }
                    Ok(())
                })?;
                partitions.push(requested);
            }
            reader.no_tagged()?;
        }
        Ok(partitions)
    }

    fn forgotten(&mut self) -> Result<Vec<(TopicRef, i32)>, Malformed> {
        let mut forgotten = Vec::new();
        for _ in 0..self.count()? {
            let (topic, count) = self.topic()?;
            for _ in 0..count {
                forgotten.push((topic.clone(), self.reader.i32()?));
            }
            self.reader.no_tagged()?;
        }
        Ok(forgotten)
    }

    /// Reads a topic and the number of its partitions.
    fn topic(&mut self) -> Result<(TopicRef, usize), Malformed> {
        if self.version >= TOPIC_IDS {
            return Ok((TopicRef::Id(self.reader.uuid()?), self.count()?));
        }
        let (name, count) = (TopicName::from(&*self.text()?), self.count()?);
        let left = self.name_bytes_left.checked_sub(name.len().saturating_mul(count));
        self.name_bytes_left = left.ok_or_else(|| self.too_many(count))?;
        Ok((TopicRef::Name(name), count))
    }

    fn text(&mut self) -> Result<std::borrow::Cow<'_, str>, Malformed> {
        let text = String::from_utf8_lossy(self.reader.raw_text()?.ok_or(Malformed::Field)?);
        if text.len() > LONGEST_TEXT { Err(Malformed::Limit(WireError::Text)) } else { Ok(text) }
    }

    /// Reads the length of an array.
    fn count(&mut self) -> Result<usize, Malformed> {
        let count = self.reader.length()?.ok_or(Malformed::Field)?;
        if count > self.entries_left.min(MAX_COUNT) {
            return Err(self.too_many(count));
        }
        self.entries_left -= count;
        Ok(count)
    }

    fn too_many(&self, count: usize) -> Malformed {
        let announced = i64::try_from(count).unwrap_or(i64::MAX);
        Malformed::Limit(WireError::Count { announced, remaining: self.reader.remaining() })
    }
}

#[cfg(test)]
#[path = "decode_tests.rs"]
mod tests;
