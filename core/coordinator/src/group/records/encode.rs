//! Encoding of `__consumer_offsets` records.

use bytes::Bytes;
use ottla_wire::base::fields::Writer;

use super::{
    CommittedOffset, EncodedRecord, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey,
    RecordError,
};

const OFFSET_KEY: i16 = 1;
const GROUP_KEY: i16 = 2;
const OFFSET_VALUE: i16 = 4;
/// The last value version that has an expiry timestamp.
const OFFSET_VALUE_EXPIRING: i16 = 1;
const GROUP_VALUE: i16 = 3;

impl GroupRecord {
    /// Writes the record's key and value.
    ///
    /// # Errors
    /// A string is too long for the format.
    pub(crate) fn encode(&self) -> Result<EncodedRecord, RecordError> {
        match self {
            Self::Offset(key, value) => Ok(EncodedRecord {
                key: offset_key(key)?,
                value: value.as_ref().map(offset_value).transpose()?,
            }),
            Self::Group(group, value) => Ok(EncodedRecord {
                key: group_key(group)?,
                value: value.as_ref().map(group_value).transpose()?,
            }),
            Self::Unknown(record) => Ok(record.clone()),
        }
    }

    /// Encodes only the key; `None` if it is too long for the format.
    pub(in crate::group) fn key(&self) -> Option<Bytes> {
        match self {
            Self::Offset(key, _) => offset_key(key).ok(),
            Self::Group(group, _) => group_key(group).ok(),
            Self::Unknown(record) => Some(record.key.clone()),
        }
    }
}

/// Writes the version that prefixes every key and value.
fn begin(mut out: Writer, version: i16) -> Writer {
    out.i16(version);
    out
}

fn text(out: &mut Writer, text: &str) -> Result<(), RecordError> {
    nullable_text(out, Some(text))
}

/// Writes a string. The `i16` length limit of the non-flexible encoding is enforced for the
/// flexible one too.
fn nullable_text(out: &mut Writer, text: Option<&str>) -> Result<(), RecordError> {
    let length = text.map_or(0, str::len);
    if length > i16::MAX as usize {
        return Err(RecordError::TooLong(length));
    }
    out.nullable_string(text);
    Ok(())
}

fn group_key(group: &str) -> Result<Bytes, RecordError> {
    let mut out = begin(Writer::classic(), GROUP_KEY);
    text(&mut out, group)?;
    Ok(out.into())
}

fn offset_key(key: &OffsetKey) -> Result<Bytes, RecordError> {
    let mut out = begin(Writer::classic(), OFFSET_KEY);
    text(&mut out, &key.group)?;
    text(&mut out, &key.topic)?;
    out.i32(key.partition);
    Ok(out.into())
}

fn offset_value(value: &CommittedOffset) -> Result<Bytes, RecordError> {
    if let Some(expires) = value.expire_timestamp {
        let mut out = begin(Writer::classic(), OFFSET_VALUE_EXPIRING);
        out.i64(value.offset);
        text(&mut out, &value.metadata)?;
        out.i64(value.commit_timestamp);
        out.i64(expires);
        return Ok(out.into());
    }
    let mut out = begin(Writer::default(), OFFSET_VALUE);
    out.i64(value.offset);
    out.i32(value.leader_epoch);
    text(&mut out, &value.metadata)?;
    out.i64(value.commit_timestamp);
    if value.topic_id.is_nil() {
        out.no_tagged();
    } else {
        let mut topic_id = Writer::default();
        topic_id.uuid(value.topic_id);
        out.tagged(vec![(0, topic_id)]);
    }
    Ok(out.into())
}

fn group_value(value: &GroupMetadata) -> Result<Bytes, RecordError> {
    let mut out = begin(Writer::classic(), GROUP_VALUE);
    text(&mut out, &value.protocol_type)?;
    out.i32(value.generation);
    nullable_text(&mut out, value.protocol.as_deref())?;
    nullable_text(&mut out, value.leader.as_deref())?;
    out.i64(value.state_timestamp);
    out.length(value.members.len());
    for member in &value.members {
        member_value(&mut out, member)?;
    }
    Ok(out.into())
}

fn member_value(out: &mut Writer, member: &MemberMetadata) -> Result<(), RecordError> {
    text(out, &member.member_id)?;
    nullable_text(out, member.instance_id.as_deref())?;
    text(out, &member.client_id)?;
    text(out, &member.client_host)?;
    out.i32(member.rebalance_timeout);
    out.i32(member.session_timeout);
    out.bytes(&member.subscription);
    out.bytes(&member.assignment);
    Ok(())
}
