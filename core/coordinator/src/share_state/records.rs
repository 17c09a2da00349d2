//! The records of `__share_group_state`: Kafka's `ShareSnapshot` and `ShareUpdate`.
//!
//! Ottla adds two tagged fields: the due time of a range, and the mark of a partial snapshot.

use std::fmt;

use bytes::Bytes;
use ottla_wire::base::fields::{self, FieldError, Writer};
use ottla_wire::base::{LeaderEpoch, Offset};

use super::{DeliveryState, ShareKey, StateRange};
use crate::runtime::EncodedRecord;

pub(super) type Reader<'a> = fields::Reader<'a, FormatError>;

const SNAPSHOT: i16 = 0;
const UPDATE: i16 = 1;

/// The tag of the one field that Ottla adds to a structure.
const OWN_TAG: u32 = 10_000;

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
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatError {
    /// A field is malformed.
    Field(FieldError),
    /// The named part has a value that is not allowed.
    Invalid(&'static str),
}

impl From<FieldError> for FormatError {
    fn from(error: FieldError) -> Self {
        Self::Field(error)
    }
}

impl fmt::Display for FormatError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Field(error) => write!(f, "malformed share state: {error:?}"),
            Self::Invalid(part) => write!(f, "invalid {part} in share state"),
        }
    }
}

impl std::error::Error for FormatError {}

/// About how many bytes a record with that many ranges takes in the log.
pub(super) fn estimated_size(key: &ShareKey, ranges: usize) -> usize {
    128 + key.group.len() + 32 * ranges
}

impl Record {
    pub(super) fn encode(&self) -> Result<EncodedRecord, FormatError> {
        i16::try_from(self.key.group.len()).map_err(|_| FormatError::Invalid("group id"))?;
        let is_update = self.value.as_ref().is_some_and(|it| it.snapshot.is_none());
        let mut key = Writer::classic();
        key.i16(if is_update { UPDATE } else { SNAPSHOT });
        key.string(&self.key.group);
        key.uuid(self.key.topic_id);
        key.i32(self.key.partition);
        Ok(EncodedRecord { key: key.into(), value: self.value.as_ref().map(Value::encode) })
    }

    pub(super) fn decode(key: &[u8], value: Option<&Bytes>) -> Result<Self, FormatError> {
        let mut from = Reader::classic(key);
        let is_snapshot = match from.i16()? {
            SNAPSHOT => true,
            UPDATE if value.is_some() => false,
            _ => return Err(FormatError::Invalid("record type")),
        };
        let group = from.text()?.ok_or(FieldError::UnexpectedNull)?.into();
        let key = ShareKey { group, topic_id: from.uuid()?, partition: from.i32()? };
        Ok(Self { key, value: value.map(|it| Value::decode(it, is_snapshot)).transpose()? })
    }
}

impl Value {
    fn encode(&self) -> Bytes {
        let mut out = Writer::default();
        out.i16(0);
        out.i32(self.snapshot_epoch);
        if let Some(snapshot) = self.snapshot {
            out.i32(snapshot.state_epoch);
        }
        out.i32(self.leader_epoch.0);
        out.i64(self.start_offset.0);
        if let Some(snapshot) = self.snapshot {
            // The times of creation and of writing.
            out.i64(snapshot.timestamp_ms);
            out.i64(snapshot.timestamp_ms);
        }
        out.list(&self.ranges, write_range);
        write_own_field(&mut out, self.snapshot.is_some_and(|it| it.is_partial).then_some(1));
        out.into()
    }

    fn decode(bytes: &[u8], is_snapshot: bool) -> Result<Self, FormatError> {
        let mut from = Reader::new(bytes);
        if from.i16()? != 0 {
            return Err(FormatError::Invalid("version"));
        }
        let snapshot_epoch = from.i32()?;
        let state_epoch = if is_snapshot { from.i32()? } else { 0 };
        let (leader_epoch, start_offset) = (LeaderEpoch(from.i32()?), Offset(from.i64()?));
        let [_, timestamp_ms] = if is_snapshot { [from.i64()?, from.i64()?] } else { [0; 2] };
        let ranges = from.list(read_range)?;
        let is_partial = read_own_field(&mut from)?.is_some();
        let snapshot = is_snapshot.then_some(Snapshot { state_epoch, timestamp_ms, is_partial });
        Ok(Self { snapshot, snapshot_epoch, leader_epoch, start_offset, ranges })
    }
}

pub(super) fn write_range(out: &mut Writer, range: &StateRange) {
    out.i64(range.first.0);
    out.i64(range.last.0);
    out.i8(range.state as i8);
    out.i16(range.delivery_count);
    write_own_field(out, Some(range.due_ms).filter(|due| *due != 0));
}

pub(super) fn read_range(from: &mut Reader<'_>) -> Result<StateRange, FormatError> {
    Ok(StateRange {
        first: Offset(from.i64()?),
        last: Offset(from.i64()?),
        // Delivering a record in an unknown state again loses nothing.
        state: DeliveryState::from_code(from.i8()?).unwrap_or(DeliveryState::Available),
        delivery_count: from.i16()?,
        due_ms: read_own_field(from)?.unwrap_or(0),
    })
}

/// Ends a structure, with Ottla's tagged field if there is a value.
pub(super) fn write_own_field(out: &mut Writer, value: Option<i64>) {
    let Some(value) = value else { return out.no_tagged() };
    let mut field = Writer::default();
    field.i64(value);
    out.tagged(vec![(OWN_TAG, field)]);
}

pub(super) fn read_own_field(from: &mut Reader<'_>) -> Result<Option<i64>, FormatError> {
    let mut value = None;
    from.tagged(|tag, field| {
        if tag == OWN_TAG {
            value = Some(field.i64()?);
        }
        Ok(())
    })?;
    Ok(value)
}
