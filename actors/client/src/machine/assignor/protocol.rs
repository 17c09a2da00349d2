//! Kafka's embedded consumer protocol, which members exchange through the coordinator.
//!
//! Writes version 3, as Java does: a 16-bit version, then the message. Reads older and newer
//! versions too; missing fields take their defaults.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ottla_wire::base::fields::FieldError;
use ottla_wire::base::{TopicName, TopicPartition};
use ottla_wire::codec::LONGEST_TEXT;
use ottla_wire::messages::consumer_protocol::{self, Assignment, NEWEST, TopicPartitions};
use ottla_wire::messages::prefixed;

use super::{Assignor, Member, MemberAssignment};

/// The protocol type of consumer groups in JoinGroup.
pub const PROTOCOL_TYPE: &str = "consumer";

/// Why another member's subscription or assignment cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A version below 0.
    #[error("invalid consumer protocol version {0}")]
    Version(i16),
    /// The bytes are not a subscription or an assignment.
    #[error("malformed consumer protocol data")]
    Malformed,
}

impl From<FieldError> for ProtocolError {
    fn from(_: FieldError) -> Self {
        Self::Malformed
    }
}

/// The subscription that a member sends to its group leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Subscription {
    /// The subscribed topics.
    pub topics: Vec<TopicName>,
    /// The partitions that the member owns.
    pub owned: Vec<TopicPartition>,
    /// The group generation in which the `owned` partitions were assigned, or -1.
    pub generation: i32,
    /// The member's rack, if any.
    pub rack: Option<String>,
}

impl Subscription {
    /// Encodes the JoinGroup metadata for `assignor`.
    #[must_use]
    pub fn encode(&self, assignor: Assignor) -> Bytes {
        let user_data = self.user_data(assignor, &self.owned_by_topic());
        self.encode_with(assignor.is_cooperative(), user_data)
    }

    fn owned_by_topic(&self) -> BTreeMap<&TopicName, Vec<i32>> {
        let mut grouped: BTreeMap<&TopicName, Vec<i32>> = BTreeMap::new();
        for partition in &self.owned {
            grouped.entry(&partition.topic).or_default().push(partition.partition);
        }
        grouped
    }

    pub(super) fn encode_with(&self, is_cooperative: bool, user_data: Option<Bytes>) -> Bytes {
        let owned = self.owned_by_topic().into_iter().map(|(topic, partitions)| TopicPartitions {
            topic: TopicName::clone(topic),
            partitions,
        });
        // With a non-cooperative (eager) assignor, a member revokes all its partitions before it
        // joins, so it reports none as owned.
        let owned = if is_cooperative { owned.collect() } else { Vec::new() };
        let rack_id = self.rack.as_deref().map(Into::into);
        let owned_topics = self.owned.iter().map(|it| &it.topic);
        if self.topics.iter().chain(owned_topics).chain(&rack_id).any(|it| is_too_long(it)) {
            return Bytes::new();
        }
        let message = consumer_protocol::Subscription {
            topics: self.topics.clone(),
            user_data,
            owned_partitions: Some(owned),
            generation_id: self.generation,
            rack_id,
        };
        prefixed::encode_value(consumer_protocol::Subscription::SCHEMA.version(NEWEST), &message)
    }

    /// Encodes the subscription's `user_data` field as Java's sticky assignors do: the previous
    /// assignment and its generation for `Sticky`, and only the generation for `CooperativeSticky`.
    fn user_data(
        &self,
        assignor: Assignor,
        grouped: &BTreeMap<&TopicName, Vec<i32>>,
    ) -> Option<Bytes> {
        let mut out = BytesMut::new();
        match assignor {
            Assignor::Range | Assignor::RoundRobin => return None,
            Assignor::Sticky if grouped.is_empty() => return None,
            Assignor::Sticky => {
                out.put_i32(count(grouped.len()));
                for (topic, partitions) in grouped {
                    out.put_i16(i16::try_from(topic.len()).ok()?);
                    out.put_slice(topic.as_bytes());
                    out.put_i32(count(partitions.len()));
                    partitions.iter().for_each(|partition| out.put_i32(*partition));
                }
            }
            Assignor::CooperativeSticky => {}
        }
        out.put_i32(self.generation);
        Some(out.freeze())
    }

    /// Decodes a member's JoinGroup metadata for `assignor`.
    ///
    /// # Errors
    /// The bytes are not a subscription.
    pub fn decode(bytes: &Bytes, assignor: Assignor) -> Result<Self, ProtocolError> {
        let (mut subscription, user_data) = Self::decode_with_user_data(bytes)?;
        if let Some(user_data) = user_data {
            subscription.read_user_data(assignor, &user_data);
        }
        Ok(subscription)
    }

    pub(super) fn decode_with_user_data(
        bytes: &Bytes,
    ) -> Result<(Self, Option<Bytes>), ProtocolError> {
        check_version(bytes)?;
        let message = consumer_protocol::Subscription::parse(bytes)?;
        let subscription = Self {
            topics: message.topics,
            owned: flatten(&message.owned_partitions.unwrap_or_default()),
            generation: message.generation_id,
            rack: message.rack_id.as_deref().map(str::to_owned),
        };
        Ok((subscription, message.user_data))
    }

    /// Reads a sticky assignor's `user_data` field into this subscription. Malformed data is
    /// ignored, as in Java: the member then has no previous assignment.
    fn read_user_data(&mut self, assignor: Assignor, bytes: &[u8]) {
        match assignor {
            Assignor::Range | Assignor::RoundRobin => {}
            Assignor::Sticky => {
                if let Some((owned, generation)) = sticky_user_data(bytes) {
                    self.owned = owned;
                    self.generation = generation;
                }
            }
            Assignor::CooperativeSticky => {
                if let Ok(generation) = { bytes }.try_get_i32() {
                    self.generation = self.generation.max(generation);
                }
            }
        }
    }

    /// Converts the subscription into an assignor's `Member`.
    #[must_use]
    pub fn into_member(self, id: String, instance_id: Option<String>) -> Member {
        let topics = self.topics.into_iter().collect();
        Member { id, instance_id, topics, owned: self.owned, generation: self.generation }
    }
}

fn sticky_user_data(mut bytes: &[u8]) -> Option<(Vec<TopicPartition>, i32)> {
    let mut owned = Vec::new();
    for _ in 0..bytes.try_get_i32().ok()? {
        let length = usize::try_from(bytes.try_get_i16().ok()?).ok()?;
        let (name, rest) = bytes.split_at_checked(length)?;
        bytes = rest;
        let name = TopicName::from(std::str::from_utf8(name).ok()?);
        for _ in 0..bytes.try_get_i32().ok()? {
            let index = bytes.try_get_i32().ok()?;
            owned.push(TopicPartition::new(TopicName::clone(&name), index));
        }
    }
    // The first version of the user data has no generation.
    Some((owned, bytes.try_get_i32().unwrap_or(-1)))
}

/// Encodes a member's assignment for SyncGroup.
#[must_use]
pub fn encode_assignment(partitions: &[TopicPartition]) -> Bytes {
    encode_assignment_with(partitions, None)
}

pub(super) fn encode_assignment_with(
    partitions: &[TopicPartition],
    user_data: Option<Bytes>,
) -> Bytes {
    let mut grouped: Vec<TopicPartitions> = Vec::new();
    let mut places: BTreeMap<&TopicName, usize> = BTreeMap::new();
    for partition in partitions {
        let index = *places.entry(&partition.topic).or_insert_with(|| {
            let topic = TopicName::clone(&partition.topic);
            grouped.push(TopicPartitions { topic, partitions: Vec::new() });
            grouped.len() - 1
        });
        if let Some(group) = grouped.get_mut(index) {
            group.partitions.push(partition.partition);
        }
    }
    if grouped.iter().any(|it| is_too_long(&it.topic)) {
        return Bytes::new();
    }
    let message = Assignment { assigned_partitions: Some(grouped), user_data };
    prefixed::encode_value(Assignment::SCHEMA.version(NEWEST), &message)
}

/// Decodes the assignment from the group leader. Empty bytes are an empty assignment.
///
/// # Errors
/// The bytes are not an assignment.
pub fn decode_assignment(bytes: &Bytes) -> Result<Vec<TopicPartition>, ProtocolError> {
    decode_member_assignment(bytes).map(|assignment| assignment.partitions)
}

/// Like [`decode_assignment`], with the assignor's user data.
pub(crate) fn decode_member_assignment(bytes: &Bytes) -> Result<MemberAssignment, ProtocolError> {
    check_version(bytes)?;
    let Assignment { assigned_partitions, user_data } = Assignment::parse(bytes)?;
    let partitions = flatten(&assigned_partitions.unwrap_or_default());
    Ok(MemberAssignment { partitions, user_data })
}

fn flatten(topics: &[TopicPartitions]) -> Vec<TopicPartition> {
    let partitions = topics.iter().flat_map(|TopicPartitions { topic, partitions }| {
        partitions.iter().map(|index| TopicPartition::new(TopicName::clone(topic), *index))
    });
    partitions.collect()
}

fn check_version(bytes: &[u8]) -> Result<(), ProtocolError> {
    match prefixed::split(bytes) {
        Ok((version @ ..0, _)) => Err(ProtocolError::Version(version)),
        _ => Ok(()),
    }
}

/// Whether a name cannot be encoded. Its message is then sent empty.
fn is_too_long(name: &str) -> bool {
    name.len() > LONGEST_TEXT
}

fn count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
