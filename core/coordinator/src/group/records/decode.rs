//! Decoding of `__consumer_offsets` records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::TopicId;
use ottla_wire::base::fields::{self, FieldError};

use super::{
    CommittedOffset, EncodedRecord, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey,
    RecordError,
};

type Reader<'a> = fields::Reader<'a, RecordError>;

impl GroupRecord {
    /// Reads a record's key and value.
    ///
    /// # Errors
    /// The bytes are not in one of Kafka's layouts.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, RecordError> {
        let reader = &mut Reader::classic(key);
        match reader.i16()? {
            0 | 1 => {
                let group = text(reader)?;
                let topic = text(reader)?;
                let key = OffsetKey { group, topic, partition: reader.i32()? };
                Ok(Self::Offset(key, value.map(offset).transpose()?))
            }
            2 => Ok(Self::Group(text(reader)?, value.map(group).transpose()?)),
            _ => Ok(Self::unknown(key, value)),
        }
    }

    /// Wraps a record of unknown type. The bytes are copied so that they do not keep their whole
    /// batch in memory.
    pub(in crate::group) fn unknown(key: &Bytes, value: Option<&Bytes>) -> Self {
        let copy = |bytes: &Bytes| Bytes::copy_from_slice(bytes);
        Self::Unknown(EncodedRecord { key: copy(key), value: value.map(copy) })
    }
}

fn version(reader: &mut Reader<'_>) -> Result<i16, RecordError> {
    let version = reader.i16()?;
    if !(0..=4).contains(&version) {
        return Err(RecordError::UnknownVersion(version));
    }
    reader.set_flexible(version >= 4);
    Ok(version)
}

fn nullable_text(reader: &mut Reader<'_>) -> Result<Option<Arc<str>>, RecordError> {
    Ok(reader.text()?.map(Arc::from))
}

fn text(reader: &mut Reader<'_>) -> Result<Arc<str>, RecordError> {
    nullable_text(reader)?.ok_or_else(|| FieldError::UnexpectedNull.into())
}

/// Reads a bytes field, copied so that it does not keep its whole batch in memory.
fn bytes(reader: &mut Reader<'_>) -> Result<Bytes, RecordError> {
    let length = reader.count()?;
    reader.take(length).map(Bytes::copy_from_slice)
}

fn offset(value: &Bytes) -> Result<CommittedOffset, RecordError> {
    let reader = &mut Reader::classic(value);
    let version = version(reader)?;
    let offset = reader.i64()?;
    let leader_epoch = if version >= 3 { reader.i32()? } else { -1 };
    let metadata = text(reader)?;
    let commit_timestamp = reader.i64()?;
    let expire = if version == 1 { reader.i64()? } else { -1 };
    let mut topic_id = TopicId::nil();
    reader.tagged(|tag, field| {
        if tag == 0 {
            topic_id = TopicId::from_slice(field.rest()).unwrap_or_default();
        }
        Ok(())
    })?;
    let expire_timestamp = (expire != -1).then_some(expire);
    Ok(CommittedOffset {
        offset,
        leader_epoch,
        metadata,
        commit_timestamp,
        expire_timestamp,
        topic_id,
    })
}

fn group(value: &Bytes) -> Result<GroupMetadata, RecordError> {
    let reader = &mut Reader::classic(value);
    let version = version(reader)?;
    let protocol_type = text(reader)?;
    let generation = reader.i32()?;
    let protocol = nullable_text(reader)?;
    let leader = nullable_text(reader)?;
    let state_timestamp = if version >= 2 { reader.i64()? } else { -1 };
    let count = reader.count()?;
    let mut members = Vec::new();
    for _ in 0..count {
        members.push(member(reader, version)?);
    }
    reader.no_tagged()?;
    Ok(GroupMetadata { protocol_type, generation, protocol, leader, state_timestamp, members })
}

fn member(reader: &mut Reader<'_>, version: i16) -> Result<MemberMetadata, RecordError> {
    let member_id = text(reader)?;
    let instance_id = if version >= 3 { nullable_text(reader)? } else { None };
    let client_id = text(reader)?;
    let client_host = text(reader)?;
    let rebalance = if version >= 1 { reader.i32()? } else { -1 };
    let session_timeout = reader.i32()?;
    let subscription = bytes(reader)?;
    let assignment = bytes(reader)?;
    reader.no_tagged()?;
    Ok(MemberMetadata {
        member_id,
        instance_id,
        client_id,
        client_host,
        // Before version 1, the session timeout was also the rebalance timeout.
        rebalance_timeout: if rebalance == -1 { session_timeout } else { rebalance },
        session_timeout,
        subscription,
        assignment,
    })
}
