//! The names under which a sink stores offsets. They hold the topic's id, because an offset of a
//! deleted topic, or of another cluster, would skip records of the topic that now has its name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use kafka_protocol::messages::MetadataRequest;
use kafka_protocol::messages::metadata_request::MetadataRequestTopic;
use kafka_protocol::protocol::StrBytes;
use ottla_client::{Client, ClientError, Consumer, Route, TopicPartition};
use ottla_wire::base::TopicId;

use super::Offsets;
use crate::{Error, Result};

#[derive(Default)]
pub(crate) struct TopicIds {
    pub(super) cluster_id: String,
    ids: BTreeMap<String, TopicId>,
    leader_epochs: BTreeMap<TopicPartition, i32>,
}

pub(super) fn stored_key(topic: &str, id: &dyn Display, partition: i32) -> (String, i32) {
    (format!("{topic}@{id}"), partition)
}

impl TopicIds {
    pub(crate) async fn look_up(client: &Client, topics: BTreeSet<String>) -> Result<Self> {
        let topic = |name| {
            MetadataRequestTopic::default().with_name(Some(StrBytes::from_string(name).into()))
        };
        let request = MetadataRequest::default()
            .with_topics(Some(topics.into_iter().map(topic).collect()))
            .with_allow_auto_topic_creation(false);
        let response = client.admin().await?.ask(Route::Any, request).await;
        let response = response.map_err(Error::of_client)?;
        let cluster_id = response.cluster_id.unwrap_or_default().to_string();
        let mut found = Self { cluster_id, ..Self::default() };
        for topic in response.topics {
            let name = topic.name.unwrap_or_default().to_string();
            ClientError::check(topic.error_code)
                .map_err(|it| Error::of_client(it).within(&name))?;
            for online in topic.partitions.iter().filter(|it| it.leader_id.0 >= 0) {
                let partition = TopicPartition::new(name.as_str(), online.partition_index);
                found.leader_epochs.insert(partition, online.leader_epoch);
            }
            found.ids.insert(name, topic.topic_id);
        }
        Ok(found)
    }

    /// Nil if the broker has no topic ids.
    pub(super) fn id(&self, topic: &str) -> TopicId {
        self.ids.get(topic).copied().unwrap_or_default()
    }

    /// Whether `consumer` reads the same topics. It passes to a topic that was recovered, or
    /// created again while it was empty, without an error or a rebalance.
    pub(super) fn are_read_by(&self, consumer: &Consumer) -> bool {
        consumer.topic_ids().iter().all(|(topic, id)| self.id(topic) == *id)
    }

    /// The leader epoch at the time of the lookup; `None` if there was no leader.
    pub(super) fn leader_epoch(&self, partition: &TopicPartition) -> Option<i32> {
        self.leader_epochs.get(partition).copied()
    }

    pub(crate) fn key(&self, topic: &str, partition: i32) -> (String, i32) {
        stored_key(topic, &self.id(topic), partition)
    }

    pub(crate) fn qualify(&self, offsets: &Offsets) -> Offsets {
        offsets.iter().map(|((topic, index), at)| (self.key(topic, *index), *at)).collect()
    }
}
