//! Kafka's embedded consumer protocol, which members exchange through the coordinator.
//!
//! Writes version 3, as Java does: a 16-bit version, then the message. Reads older and newer
//! versions too; missing fields take their defaults.

use std::collections::BTreeMap;
use std::fmt;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use kafka_protocol::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription,
    consumer_protocol_assignment as assigned, consumer_protocol_subscription as subscribed,
};
use kafka_protocol::protocol::{Encodable, StrBytes};
use ottla_wire::base::{TopicName, TopicPartition};
use ottla_wire::codec;

use super::{Assignor, Member, MemberAssignment};

/// The consumer protocol version that this client writes, and the highest that it knows.
const VERSION: i16 = 3;

/// The protocol type of consumer groups in JoinGroup.
pub const PROTOCOL_TYPE: &str = "consumer";

/// Why another member's subscription or assignment cannot be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProtocolError {
    /// A version below 0.
    Version(i16),
    /// The bytes are not a subscription or an assignment.
    Malformed,
}

impl fmt::Display for ProtocolError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Version(version) => write!(f, "invalid consumer protocol version {version}"),
            Self::Malformed => f.write_str("malformed consumer protocol data"),
        }
    }
}

impl std::error::Error for ProtocolError {}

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
        let owned = self.owned_by_topic().into_iter().map(|(topic, partitions)| {
            subscribed::TopicPartition::default()
                .with_topic(text(topic).into())
                .with_partitions(partitions)
        });
        // With a non-cooperative (eager) assignor, a member revokes all its partitions before it
        // joins, so it reports none as owned.
        let owned = if is_cooperative { owned.collect() } else { Vec::new() };
        let message = ConsumerProtocolSubscription::default()
            .with_topics(self.topics.iter().map(|topic| text(topic)).collect())
            .with_user_data(user_data)
            .with_owned_partitions(owned)
            .with_generation_id(self.generation)
            .with_rack_id(self.rack.as_deref().map(text));
        with_version(&message)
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
        let (mut body, version) = split_version(bytes)?;
        let message: ConsumerProtocolSubscription =
            codec::decode_classic(&mut body, version).map_err(|_| ProtocolError::Malformed)?;
        let owned = message.owned_partitions.iter().flat_map(|topic| {
            let name = TopicName::from(topic.topic.as_str());
            topic.partitions.iter().map(move |p| TopicPartition::new(TopicName::clone(&name), *p))
        });
        let subscription = Self {
            topics: message.topics.iter().map(|topic| TopicName::from(topic.as_str())).collect(),
            owned: owned.collect(),
            generation: message.generation_id,
            rack: message.rack_id.map(|rack| rack.as_str().to_owned()),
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
    let mut grouped: Vec<assigned::TopicPartition> = Vec::new();
    let mut places: BTreeMap<&TopicName, usize> = BTreeMap::new();
    for partition in partitions {
        let index = *places.entry(&partition.topic).or_insert_with(|| {
            let topic = text(&partition.topic).into();
            grouped.push(assigned::TopicPartition::default().with_topic(topic));
            grouped.len() - 1
        });
        if let Some(group) = grouped.get_mut(index) {
            group.partitions.push(partition.partition);
        }
    }
    let message = ConsumerProtocolAssignment::default().with_assigned_partitions(grouped);
    with_version(&message.with_user_data(user_data))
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
    if bytes.is_empty() {
        return Ok(MemberAssignment::default());
    }
    let (mut body, version) = split_version(bytes)?;
    let message: ConsumerProtocolAssignment =
        codec::decode_classic(&mut body, version).map_err(|_| ProtocolError::Malformed)?;
    let partitions = message.assigned_partitions.iter().flat_map(|topic| {
        let name = TopicName::from(topic.topic.as_str());
        topic.partitions.iter().map(move |p| TopicPartition::new(TopicName::clone(&name), *p))
    });
    Ok(MemberAssignment { partitions: partitions.collect(), user_data: message.user_data })
}

fn with_version<T: Encodable>(message: &T) -> Bytes {
    let mut out = BytesMut::new();
    out.put_i16(VERSION);
    // Version 3 has every field, so encoding should not fail.
    if message.encode(&mut out, VERSION).is_err() {
        out.clear();
    }
    out.freeze()
}

fn split_version(bytes: &Bytes) -> Result<(Bytes, i16), ProtocolError> {
    let mut body = bytes.clone();
    let version = body.try_get_i16().map_err(|_| ProtocolError::Malformed)?;
    if version < 0 {
        return Err(ProtocolError::Version(version));
    }
    Ok((body, version.min(VERSION)))
}

fn text(text: &str) -> StrBytes {
    StrBytes::from_string(text.to_owned())
}

fn count(count: usize) -> i32 {
    i32::try_from(count).unwrap_or(i32::MAX)
}
