//! The records of offsets and classic groups in `__consumer_offsets`.
//!
//! The versions written match Kafka 4.4 (`GroupCoordinatorRecordHelpers`): version 4 for offsets,
//! or version 1 if the request set its own retention time, and version 3 for groups.

mod decode;
mod encode;

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::fields::FieldError;
use ottla_wire::base::{TopicId, TopicName};

use super::{GroupId, MemberId};
use crate::runtime::{EncodedRecord, RECORD_FRAMING};

/// One record of `__consumer_offsets`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum GroupRecord {
    /// An offset was committed, or (without a value) removed.
    Offset(OffsetKey, Option<CommittedOffset>),
    /// A group's generation was stored, or (without a value) the group was removed.
    Group(GroupId, Option<GroupMetadata>),
    /// A record of an unknown type, kept in its encoded form.
    Unknown(EncodedRecord),
}

impl GroupRecord {
    /// An upper estimate of the record's size in a batch, computed without encoding it.
    pub(super) fn size(&self) -> usize {
        /// An allowance for the numeric fields and length prefixes of a key or a value.
        const FIXED: usize = 64;
        RECORD_FRAMING
            + match self {
                Self::Offset(key, value) => {
                    let metadata = value.as_ref().map_or(0, |value| FIXED + value.metadata.len());
                    FIXED + key.group.len() + key.topic.len() + metadata
                }
                Self::Group(group, value) => {
                    FIXED + group.len() + value.as_ref().map_or(0, GroupMetadata::size)
                }
                Self::Unknown(record) => record.size(),
            }
    }
}

/// The key of a committed offset.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct OffsetKey {
    /// The group id.
    pub group: GroupId,
    /// The topic name.
    pub topic: TopicName,
    /// The partition index.
    pub partition: i32,
}

/// One committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch of the last record consumed, -1 if not known.
    pub leader_epoch: i32,
    /// The client's metadata string for this offset.
    pub metadata: Arc<str>,
    /// The commit time.
    pub commit_timestamp: i64,
    /// The expiry time, if the request set one (OffsetCommit 2–4).
    pub expire_timestamp: Option<i64>,
    /// The topic's id, nil if the client named the topic only.
    pub topic_id: TopicId,
}

/// A stored generation of a group, from which a new coordinator restores it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMetadata {
    /// The protocol type: `consumer` for consumers, empty for a group that never had members.
    pub protocol_type: Arc<str>,
    /// The generation id.
    pub generation: i32,
    /// The protocol the members agreed on.
    pub protocol: Option<Arc<str>>,
    /// The leader's member id.
    pub leader: Option<MemberId>,
    /// When the group entered the stored state, -1 if unknown.
    pub state_timestamp: i64,
    /// The members.
    pub members: Vec<MemberMetadata>,
}

impl GroupMetadata {
    fn size(&self) -> usize {
        let texts = [Some(&self.protocol_type), self.protocol.as_ref(), self.leader.as_ref()];
        let texts: usize = texts.into_iter().flatten().map(|text| text.len()).sum();
        64 + texts + self.members.iter().map(MemberMetadata::size).sum::<usize>()
    }
}

/// One member of a stored generation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemberMetadata {
    /// The member's id.
    pub member_id: MemberId,
    /// The `group.instance.id` of a static member (KIP-345).
    pub instance_id: Option<Arc<str>>,
    /// The client's `client.id`.
    pub client_id: Arc<str>,
    /// The client's address.
    pub client_host: Arc<str>,
    /// The member's rebalance timeout, in milliseconds.
    pub rebalance_timeout: i32,
    /// The member's session timeout, in milliseconds.
    pub session_timeout: i32,
    /// The member's metadata for the chosen protocol.
    pub subscription: Bytes,
    /// The member's assignment from the group leader.
    pub assignment: Bytes,
}

impl MemberMetadata {
    fn size(&self) -> usize {
        let texts = [&self.member_id, &self.client_id, &self.client_host];
        let texts = texts.into_iter().chain(&self.instance_id).map(|text| text.len());
        32 + texts.sum::<usize>() + self.subscription.len() + self.assignment.len()
    }
}

/// Why a record of `__consumer_offsets` cannot be read or written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    /// The record ends in the middle of a field.
    #[error("record of the offsets topic is truncated")]
    Truncated,
    /// A length or count is invalid.
    #[error("invalid length {0}")]
    BadLength(i64),
    /// A string is not valid UTF-8.
    #[error("string is not valid utf-8")]
    NotUtf8,
    /// The value has an unknown version.
    #[error("unknown value version {0}")]
    UnknownVersion(i16),
    /// A string is too long for the format.
    #[error("string of {0} bytes is too long to store")]
    TooLong(usize),
}

impl From<FieldError> for RecordError {
    fn from(error: FieldError) -> Self {
        match error {
            FieldError::Truncated { .. } => Self::Truncated,
            FieldError::BadVarint => Self::BadLength(i64::from(u32::MAX)),
            FieldError::BadLength(length) => Self::BadLength(length.into()),
            FieldError::NotUtf8 => Self::NotUtf8,
            FieldError::UnexpectedNull => Self::BadLength(-1),
        }
    }
}
