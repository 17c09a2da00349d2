//! The records of `__share_group_state`: Kafka's `ShareSnapshot` and `ShareUpdate`.
//!
//! Ottla adds two tagged fields: the due time of a range, and the mark of a partial snapshot.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::{self, FieldError, Writer};
use ottla_wire::base::{LeaderEpoch, Offset, TopicId};
use ottla_wire::messages::field::{Explicit, Field, Version};
use ottla_wire::messages::prefixed;
use ottla_wire::messages::schema::{FIRST_OWN_TAG, RecordType};

use super::{DeliveryState, ShareKey, StateRange};
use crate::runtime::EncodedRecord;

pub(super) type Reader<'a> = fields::Reader<'a, FormatError>;

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;
const VERSION: Version = Version::flexible(0);

/// The record types of `__share_group_state`.
pub const RECORD_TYPES: &[RecordType] = &[
    RecordType::of::<StoredKey, SnapshotValue>(SNAPSHOT),
    RecordType::of::<StoredKey, UpdateValue>(UPDATE),
];

ottla_wire::flexible_structs! {
    struct StoredKey {
        group_id: Arc<str>;
        topic_id: TopicId;
        partition: i32;
    }

    struct SnapshotValue {
        snapshot_epoch: i32;
        state_epoch: i32;
        leader_epoch: i32;
        start_offset: i64;
        delivery_complete_count: i32 = -1, tag 0;
        create_timestamp: i64;
        write_timestamp: i64;
        state_batches: Vec<StateBatch>;
        is_partial: Explicit<i64>, tag 10_000;
    }

    struct UpdateValue {
        snapshot_epoch: i32;
        leader_epoch: i32;
        start_offset: i64;
        delivery_complete_count: i32 = -1, tag 0;
        state_batches: Vec<StateBatch>;
    }

    struct StateBatch {
        first_offset: i64;
        last_offset: i64;
        delivery_state: i8;
        delivery_count: i16;
        due_ms: i64, tag 10_000;
    }
}

/// The most ranges in a record: about 32 KB.
pub(super) const RECORD_RANGES: usize = if cfg!(test) { 4 } else { 1_024 };

/// A record of the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    pub(super) key: ShareKey,
    /// `None` deletes the state.
    pub(super) value: Option<Value>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Value {
    /// `None` in an update.
    pub(super) snapshot: Option<Snapshot>,
    pub(super) snapshot_epoch: i32,
    pub(super) leader_epoch: LeaderEpoch,
    pub(super) start_offset: Offset,
    pub(super) ranges: Vec<StateRange>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Snapshot {
    pub(super) state_epoch: i32,
    pub(super) timestamp_ms: i64,
    /// Whether further ranges follow in updates. A crash may lose those, so the snapshot must not
    /// replace the ranges before it.
    pub(super) is_partial: bool,
}

/// Why share state cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// A field is malformed.
    #[error("malformed share state: {0:?}")]
    Field(FieldError),
    /// The named part has a value that is not allowed.
    #[error("invalid {0} in share state")]
    Invalid(&'static str),
}

impl From<FieldError> for FormatError {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}

/// About how many bytes a record with that many ranges takes in the log.
pub(super) fn estimated_size(key: &ShareKey, ranges: usize) -> usize {
    128 + key.group.len() + 32 * ranges
}

impl Record {
    pub(super) fn encode(&self) -> Result<EncodedRecord, FormatError> {
        i16::try_from(self.key.group.len()).map_err(|_| FormatError::Invalid("group id"))?;
        let is_update = self.value.as_ref().is_some_and(|it| it.snapshot.is_none());
        let ShareKey { group: group_id, topic_id, partition } = self.key.clone();
        let id = if is_update { UPDATE } else { SNAPSHOT };
        let key = prefixed::encode_key(id, &StoredKey { group_id, topic_id, partition });
        Ok(EncodedRecord { key, value: self.value.as_ref().map(Value::encode) })
    }

    pub(super) fn decode(key: &[u8], value: Option<&Bytes>) -> Result<Self, FormatError> {
        let (id, body) = prefixed::split(key)?;
        let is_snapshot = match id {
            SNAPSHOT => true,
            UPDATE if value.is_some() => false,
            _ => return Err(FormatError::Invalid("record type")),
        };
        let StoredKey { group_id: group, topic_id, partition } = prefixed::decode_key(body)?;
        let key = ShareKey { group, topic_id, partition };
        Ok(Self { key, value: value.map(|it| Value::decode(it, is_snapshot)).transpose()? })
    }
}

impl Value {
    fn encode(&self) -> Bytes {
        let state_batches = self.ranges.iter().map(StateBatch::of).collect();
        let Some(snapshot) = self.snapshot else {
            let value = UpdateValue {
                snapshot_epoch: self.snapshot_epoch,
                leader_epoch: self.leader_epoch.0,
                start_offset: self.start_offset.0,
                delivery_complete_count: -1,
                state_batches,
            };
            return prefixed::encode_value(VERSION, &value);
        };
        let value = SnapshotValue {
            snapshot_epoch: self.snapshot_epoch,
            leader_epoch: self.leader_epoch.0,
            start_offset: self.start_offset.0,
            delivery_complete_count: -1,
            state_batches,
            state_epoch: snapshot.state_epoch,
            create_timestamp: snapshot.timestamp_ms,
            write_timestamp: snapshot.timestamp_ms,
            is_partial: Explicit(snapshot.is_partial.then_some(1)),
        };
        prefixed::encode_value(VERSION, &value)
    }

    fn decode(bytes: &[u8], is_snapshot: bool) -> Result<Self, FormatError> {
        let (version, body) = prefixed::split(bytes)?;
        if version != VERSION.number {
            return Err(FormatError::Invalid("version"));
        }
        if !is_snapshot {
            let value: UpdateValue = prefixed::decode_value(VERSION, body)?;
            return Ok(Self {
                snapshot: None,
                snapshot_epoch: value.snapshot_epoch,
                leader_epoch: LeaderEpoch(value.leader_epoch),
                start_offset: Offset(value.start_offset),
                ranges: value.state_batches.iter().map(StateBatch::to_range).collect(),
            });
        }
        let value: SnapshotValue = prefixed::decode_value(VERSION, body)?;
        let snapshot = Snapshot {
            state_epoch: value.state_epoch,
            timestamp_ms: value.write_timestamp,
            is_partial: value.is_partial.0.is_some(),
        };
        Ok(Self {
            snapshot: Some(snapshot),
            snapshot_epoch: value.snapshot_epoch,
            leader_epoch: LeaderEpoch(value.leader_epoch),
            start_offset: Offset(value.start_offset),
            ranges: value.state_batches.iter().map(StateBatch::to_range).collect(),
        })
    }
}

impl StateBatch {
    fn of(range: &StateRange) -> Self {
        Self {
            first_offset: range.first.0,
            last_offset: range.last.0,
            delivery_state: range.state as i8,
            delivery_count: range.delivery_count,
            due_ms: range.due_ms,
        }
    }

    fn to_range(&self) -> StateRange {
        StateRange {
            first: Offset(self.first_offset),
            last: Offset(self.last_offset),
            // Delivering a record in an unknown state again loses nothing.
            state: DeliveryState::from_code(self.delivery_state)
                .unwrap_or(DeliveryState::Available),
            delivery_count: self.delivery_count,
            due_ms: self.due_ms,
        }
    }
}

/// Writes a range into a request or a response, which have the layout of the records.
pub(super) fn write_range(out: &mut Writer, range: &StateRange) {
    StateBatch::of(range).write(&mut |bytes| out.raw(bytes), VERSION);
}

pub(super) fn read_range(from: &mut Reader<'_>) -> Result<StateRange, FormatError> {
    let mut rest = from.rest();
    let batch = StateBatch::read(&mut rest, VERSION)?;
    *from = Reader::new(rest);
    Ok(batch.to_range())
}

/// Ends a structure, with Ottla's tagged field if there is a value.
pub(super) fn write_own_field(out: &mut Writer, value: Option<i64>) {
    let Some(value) = value else { return out.no_tagged() };
    let mut field = Writer::default();
    field.i64(value);
    out.tagged(vec![(FIRST_OWN_TAG, field)]);
}

pub(super) fn read_own_field(from: &mut Reader<'_>) -> Result<Option<i64>, FormatError> {
    let mut value = None;
    from.tagged(|tag, field| {
        if tag == FIRST_OWN_TAG {
            value = Some(field.i64()?);
        }
        Ok(())
    })?;
    Ok(value)
}
