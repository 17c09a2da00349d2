//! Decoding of `__consumer_offsets` records.

use bytes::Bytes;
use ottla_wire::messages::field::Field;
use ottla_wire::messages::prefixed;
use ottla_wire::messages::schema::Schema;

use super::{
    CommittedOffset, EncodedRecord, GroupMetadata, GroupRecord, MemberMetadata, OffsetKey,
    RecordError,
};
use crate::group::layouts::{
    ClassicGroupKey, ClassicGroupMember, ClassicGroupValue, GROUP_KEY, GROUP_VALUE,
    LEGACY_OFFSET_KEY, OFFSET_KEY, OFFSET_VALUE, OffsetCommitKey, OffsetCommitValue,
};

impl GroupRecord {
    /// Reads a record's key and value.
    ///
    /// # Errors
    /// The bytes are not in one of Kafka's layouts.
    pub fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Self, RecordError> {
        match prefixed::split(key)? {
            (LEGACY_OFFSET_KEY | OFFSET_KEY, body) => {
                let OffsetCommitKey { group, topic, partition } = prefixed::decode_key(body)?;
                let key = OffsetKey { group, topic, partition };
                Ok(Self::Offset(key, value.map(offset).transpose()?))
            }
            (GROUP_KEY, body) => {
                let key: ClassicGroupKey = prefixed::decode_key(body)?;
                Ok(Self::Group(key.group, value.map(group).transpose()?))
            }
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

fn decode_value<T: Field>(schema: &Schema, bytes: &[u8]) -> Result<T, RecordError> {
    let (version, body) = prefixed::split(bytes)?;
    if !schema.has(version) {
        return Err(RecordError::UnknownVersion(version));
    }
    Ok(prefixed::decode_value(schema.version(version), body)?)
}

fn offset(bytes: &Bytes) -> Result<CommittedOffset, RecordError> {
    let value: OffsetCommitValue = decode_value(&OFFSET_VALUE, bytes)?;
    Ok(CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata,
        commit_timestamp: value.commit_timestamp,
        expire_timestamp: Some(value.expire_timestamp).filter(|it| *it != -1),
        topic_id: value.topic_id,
    })
}

fn group(bytes: &Bytes) -> Result<GroupMetadata, RecordError> {
    let value: ClassicGroupValue = decode_value(&GROUP_VALUE, bytes)?;
    Ok(GroupMetadata {
        protocol_type: value.protocol_type,
        generation: value.generation,
        protocol: value.protocol,
        leader: value.leader,
        state_timestamp: value.current_state_timestamp,
        members: value.members.into_iter().map(member).collect(),
    })
}

fn member(member: ClassicGroupMember) -> MemberMetadata {
    MemberMetadata {
        member_id: member.member_id,
        instance_id: member.group_instance_id,
        client_id: member.client_id,
        client_host: member.client_host,
        // Before version 1, the session timeout was also the rebalance timeout.
        rebalance_timeout: match member.rebalance_timeout {
            -1 => member.session_timeout,
            timeout => timeout,
        },
        session_timeout: member.session_timeout,
        subscription: member.subscription,
        assignment: member.assignment,
    }
}
