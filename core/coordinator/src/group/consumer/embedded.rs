//! Translates between the consumer protocol of classic members and the state of a consumer group.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::messages::consumer_protocol::{self, Assignment, TopicPartitions};
use ottla_wire::messages::prefixed;

use super::kind::{Classic, Consumer, Details, Subscription};
use crate::group::modern::{Member, Partition, by_topic};
use crate::group::{Cluster, RecordError};

/// What a classic member says in its subscription.
pub(super) struct Joined {
    pub(super) details: Details,
    pub(super) owned: BTreeSet<Partition>,
    pub(super) rack: Option<Arc<str>>,
}

pub(super) fn read_subscription(
    classic: Classic,
    cluster: &dyn Cluster,
) -> Result<Joined, RecordError> {
    let metadata = &classic.protocols.first().ok_or(RecordError::Truncated)?.metadata;
    let message = consumer_protocol::Subscription::parse(metadata)?;
    let topics = Arc::new(message.topics.into_iter().collect());
    let owned = existing(message.owned_partitions.unwrap_or_default(), cluster);
    let subscription = Subscription { topics, pattern: None };
    let details = Details { subscription, assignor: None, classic: Some(classic) };
    Ok(Joined { details, owned, rack: message.rack_id.filter(|rack| !rack.trim().is_empty()) })
}

/// Returns the partitions of an assignment, and whether it has user data.
pub(super) fn read_assignment(
    bytes: &[u8],
    cluster: &dyn Cluster,
) -> Result<(BTreeSet<Partition>, bool), RecordError> {
    let message = Assignment::parse(bytes)?;
    let has_user_data = message.user_data.is_some_and(|it| !it.is_empty());
    Ok((existing(message.assigned_partitions.unwrap_or_default(), cluster), has_user_data))
}

/// Leaves out partitions that do not exist.
fn existing(topics: Vec<TopicPartitions>, cluster: &dyn Cluster) -> BTreeSet<Partition> {
    let mut partitions = BTreeSet::new();
    for TopicPartitions { topic: name, partitions: indexes } in topics {
        let Some(topic) = cluster.topic(&name) else { continue };
        let existing = indexes.into_iter().filter(|index| (0..topic.partitions).contains(index));
        partitions.extend(existing.map(|index| (topic.id, index)));
    }
    partitions
}

/// Writes version 0, which every client reads and to which no later version has added a field.
pub(super) fn write_assignment(member: &Member<Consumer>, cluster: &dyn Cluster) -> Bytes {
    let topics = by_topic(member.current.assigned.keys()).into_iter();
    let named = topics.filter_map(|(id, partitions)| {
        Some(TopicPartitions { topic: cluster.topic_by_id(id)?.name, partitions })
    });
    let message =
        Assignment { assigned_partitions: Some(named.collect()), user_data: Some(Bytes::new()) };
    prefixed::encode_value(Assignment::SCHEMA.version(0), &message)
}
