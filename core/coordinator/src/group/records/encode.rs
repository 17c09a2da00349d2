//! Encoding of `__consumer_offsets` records.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::codec::LONGEST_TEXT;
use ottla_wire::messages::prefixed;

use super::{
    CommittedOffset, EncodedRecord, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey,
    RecordError,
};
use crate::group::layouts::{
    ClassicGroupKey, ClassicGroupMember, ClassicGroupValue, GROUP_KEY, GROUP_VALUE, OFFSET_KEY,
    OFFSET_VALUE, OffsetCommitKey, OffsetCommitValue,
};

const OFFSET_VERSION: i16 = 4;
/// The only value version that has an expiry timestamp.
const EXPIRING_OFFSET_VERSION: i16 = 1;
const GROUP_VERSION: i16 = 3;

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

/// Enforces the length limit of the classic encoding, for the flexible one too.
fn checked(text: &Arc<str>) -> Result<Arc<str>, RecordError> {
    if text.len() > LONGEST_TEXT {
        return Err(RecordError::TooLong(text.len()));
    }
    Ok(Arc::clone(text))
}

fn group_key(group: &Arc<str>) -> Result<Bytes, RecordError> {
    Ok(prefixed::encode_key(GROUP_KEY, &ClassicGroupKey { group: checked(group)? }))
}

fn offset_key(key: &OffsetKey) -> Result<Bytes, RecordError> {
    let key = OffsetCommitKey {
        group: checked(&key.group)?,
        topic: checked(&key.topic)?,
        partition: key.partition,
    };
    Ok(prefixed::encode_key(OFFSET_KEY, &key))
}

fn offset_value(offset: &CommittedOffset) -> Result<Bytes, RecordError> {
    let version =
        if offset.expire_timestamp.is_some() { EXPIRING_OFFSET_VERSION } else { OFFSET_VERSION };
    let value = OffsetCommitValue {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: checked(&offset.metadata)?,
        commit_timestamp: offset.commit_timestamp,
        expire_timestamp: offset.expire_timestamp.unwrap_or(-1),
        topic_id: offset.topic_id,
    };
    Ok(prefixed::encode_value(OFFSET_VALUE.version(version), &value))
}

fn group_value(group: &GroupMetadata) -> Result<Bytes, RecordError> {
    let value = ClassicGroupValue {
        protocol_type: checked(&group.protocol_type)?,
        generation: group.generation,
        protocol: group.protocol.as_ref().map(checked).transpose()?,
        leader: group.leader.as_ref().map(checked).transpose()?,
        current_state_timestamp: group.state_timestamp,
        members: group.members.iter().map(member).collect::<Result<_, _>>()?,
    };
    Ok(prefixed::encode_value(GROUP_VALUE.version(GROUP_VERSION), &value))
}

fn member(member: &MemberMetadata) -> Result<ClassicGroupMember, RecordError> {
    Ok(ClassicGroupMember {
        member_id: checked(&member.member_id)?,
        group_instance_id: member.instance_id.as_ref().map(checked).transpose()?,
        client_id: checked(&member.client_id)?,
        client_host: checked(&member.client_host)?,
        rebalance_timeout: member.rebalance_timeout,
        session_timeout: member.session_timeout,
        subscription: member.subscription.clone(),
        assignment: member.assignment.clone(),
    })
}
