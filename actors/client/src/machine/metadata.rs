//! The client's cache of cluster metadata.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::messages::MetadataResponse;
use kafka_protocol::messages::metadata_response::MetadataResponseTopic;
use ottla_wire::base::{BrokerId, HashMap, LeaderEpoch, TopicId, TopicName, TopicPartition};

/// An election raises a leader epoch by one, and a promotion or a topic's recovery by 1,000.
pub const EPOCH_JUMP: i32 = 500;

/// A broker's address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Endpoint {
    /// Host name or address.
    pub host: String,
    /// TCP port.
    pub port: u16,
}

/// The cached metadata of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct PartitionMetadata {
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// The leader epoch; -1 if the broker does not report it.
    pub epoch: LeaderEpoch,
}

/// The cached metadata of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TopicMetadata {
    /// The topic id; nil if the broker does not report it.
    pub id: TopicId,
    /// Whether this is an internal topic.
    pub internal: bool,
    /// The partitions, by index.
    pub partitions: Vec<PartitionMetadata>,
}

/// A new leader reported in a response other than Metadata (KIP-951).
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LeaderHint {
    /// The affected partition.
    pub partition: TopicPartition,
    /// The new leader.
    pub leader: BrokerId,
    /// The new leader epoch.
    pub epoch: LeaderEpoch,
    /// The leader's address, if the response included it.
    pub endpoint: Option<Endpoint>,
}

/// The client's cache of cluster metadata.
#[derive(Clone, Debug, Default)]
pub(crate) struct Metadata {
    cluster_id: Option<String>,
    controller: Option<BrokerId>,
    brokers: BTreeMap<BrokerId, Endpoint>,
    topics: BTreeMap<TopicName, TopicMetadata>,
    names: HashMap<TopicId, TopicName>,
}

impl Metadata {
    /// Applies a Metadata response and returns the error code of each topic that it could not
    /// describe. With `all`, the response covers every topic, so topics missing from it are
    /// removed.
    pub(crate) fn update(
        &mut self,
        response: &MetadataResponse,
        all: bool,
    ) -> Vec<(TopicName, i16)> {
        self.cluster_id = response.cluster_id.as_ref().map(|id| id.as_str().to_owned());
        self.controller =
            (response.controller_id.0 >= 0).then_some(BrokerId(response.controller_id.0));
        if !response.brokers.is_empty() {
            let brokers = response.brokers.iter().filter_map(|broker| {
                let port = u16::try_from(broker.port).ok()?;
                let host = broker.host.as_str().to_owned();
                Some((BrokerId(broker.node_id.0), Endpoint { host, port }))
            });
            self.brokers = brokers.collect();
        }
        if all {
            let listed = response.topics.iter().filter_map(|it| Some(it.name.as_ref()?.as_str()));
            let listed = BTreeSet::from_iter(listed);
            self.topics.retain(|name, _| listed.contains(&**name));
        }
        let mut failed = Vec::new();
        for topic in &response.topics {
            let Some(name) = &topic.name else { continue };
            let name = TopicName::from(name.as_str());
            // A topic that only lacks a leader still lists its partitions, and is kept.
            if topic.error_code != 0 && topic.partitions.is_empty() {
                self.topics.remove(&name);
                failed.push((name, topic.error_code));
                continue;
            }
            let described = self.describe(&name, topic);
            self.topics.insert(name, described);
        }
        let ids = self.topics.iter().filter(|(_, topic)| !topic.id.is_nil());
        self.names = ids.map(|(name, topic)| (topic.id, TopicName::clone(name))).collect();
        failed
    }

    fn describe(&self, name: &TopicName, topic: &MetadataResponseTopic) -> TopicMetadata {
        // A recreated topic has a new id, and its epochs restart.
        let known = self.topics.get(name).filter(|known| known.id == topic.topic_id);
        let count = topic.partitions.iter().map(|p| p.partition_index).max().unwrap_or(-1);
        let count = usize::try_from(count + 1).unwrap_or(0).min(topic.partitions.len());
        let leaderless = PartitionMetadata { leader: None, epoch: LeaderEpoch::NONE };
        let mut partitions = vec![leaderless; count];
        for partition in &topic.partitions {
            let index = usize::try_from(partition.partition_index).unwrap_or(usize::MAX);
            let Some(slot) = partitions.get_mut(index) else { continue };
            let leader = partition.leader_id.0;
            *slot = PartitionMetadata {
                leader: (leader >= 0).then_some(BrokerId(leader)),
                epoch: LeaderEpoch(partition.leader_epoch),
            };
            // Keep the cached leader if its epoch is newer, because the response may come from a
            // broker whose metadata lags.
            let known = known.and_then(|known| known.partitions.get(index));
            if let Some(known) = known.filter(|known| known.epoch > slot.epoch)
                && partition.leader_epoch >= 0
            {
                *slot = *known;
            }
        }
        TopicMetadata { id: topic.topic_id, internal: topic.is_internal, partitions }
    }

    /// Applies a leader hint if its epoch is newer than the cached one. Returns whether it did.
    pub(crate) fn apply_hint(&mut self, hint: &LeaderHint) -> bool {
        if hint.leader.0 < 0 {
            return false;
        }
        if let Some(endpoint) = &hint.endpoint {
            self.set_endpoint(hint.leader, endpoint.clone());
        }
        if !self.brokers.contains_key(&hint.leader) {
            return false;
        }
        let topic = self.topics.get_mut(&hint.partition.topic);
        let index = usize::try_from(hint.partition.partition).unwrap_or(usize::MAX);
        let Some(known) = topic.and_then(|topic| topic.partitions.get_mut(index)) else {
            return false;
        };
        let newer = hint.epoch > known.epoch;
        if newer {
            *known = PartitionMetadata { leader: Some(hint.leader), epoch: hint.epoch };
        }
        newer
    }

    /// Notes a broker's address from a response other than Metadata.
    pub(crate) fn set_endpoint(&mut self, broker: BrokerId, endpoint: Endpoint) {
        self.brokers.insert(broker, endpoint);
    }

    pub(crate) fn cluster_id(&self) -> Option<&str> {
        self.cluster_id.as_deref()
    }

    /// Evicts a topic, so that its metadata is requested again.
    pub(crate) fn forget(&mut self, topic: &TopicName) {
        self.topics.remove(topic);
    }

    /// Evicts the controller, so that it is looked up again.
    pub(crate) fn forget_controller(&mut self) {
        self.controller = None;
    }

    /// The cached metadata of a topic.
    #[must_use]
    pub(crate) fn topic(&self, name: &str) -> Option<&TopicMetadata> {
        self.topics.get(name)
    }

    /// The cached metadata of a topic, with the cache's own `TopicName`, which the caller can clone
    /// instead of allocating the name again.
    #[must_use]
    pub(crate) fn named_topic(&self, name: &str) -> Option<(&TopicName, &TopicMetadata)> {
        self.topics.get_key_value(name)
    }

    /// All cached topics, sorted by name.
    pub(crate) fn topics(&self) -> impl Iterator<Item = (&TopicName, &TopicMetadata)> {
        self.topics.iter()
    }

    /// The name of the topic with this id.
    #[must_use]
    pub(crate) fn name_of(&self, id: TopicId) -> Option<&TopicName> {
        self.names.get(&id)
    }

    /// The cached metadata of a partition.
    #[must_use]
    pub(crate) fn partition(&self, partition: &TopicPartition) -> Option<PartitionMetadata> {
        let index = usize::try_from(partition.partition).ok()?;
        self.topics.get(&partition.topic)?.partitions.get(index).copied()
    }

    /// Whether a partition continues the log that had the leader epoch `earlier` under another
    /// topic id, as it does after a recovery. The epochs of a new topic start at 0.
    pub(crate) fn continues(&self, partition: &TopicPartition, earlier: LeaderEpoch) -> bool {
        self.partition(partition)
            .is_some_and(|it| it.epoch.0 > earlier.0.saturating_add(EPOCH_JUMP))
    }

    /// The leader of a partition, if known.
    #[must_use]
    pub(crate) fn leader(&self, partition: &TopicPartition) -> Option<BrokerId> {
        self.partition(partition)?.leader
    }

    /// The address of a broker.
    #[must_use]
    pub(crate) fn endpoint(&self, broker: BrokerId) -> Option<&Endpoint> {
        self.brokers.get(&broker)
    }

    /// All known brokers.
    pub(crate) fn brokers(&self) -> impl Iterator<Item = (BrokerId, &Endpoint)> {
        self.brokers.iter().map(|(id, endpoint)| (*id, endpoint))
    }

    /// The broker that accepts requests for the controller, if known.
    #[must_use]
    pub(crate) fn controller(&self) -> Option<BrokerId> {
        self.controller
    }
}

/// Groups sorted partitions by their topic id.
pub(crate) fn by_topic<'a>(
    partitions: impl Iterator<Item = &'a (TopicId, i32)>,
) -> Vec<(TopicId, Vec<i32>)> {
    let mut topics: Vec<(TopicId, Vec<i32>)> = Vec::new();
    for &(id, index) in partitions {
        match topics.last_mut() {
            Some((last, indexes)) if *last == id => indexes.push(index),
            _ => topics.push((id, vec![index])),
        }
    }
    topics
}

#[cfg(test)]
#[path = "metadata_tests.rs"]
mod tests;
