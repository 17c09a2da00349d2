//! The client side of a fetch session (KIP-227). After the first request, only changes are sent.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{HashMap, LeaderEpoch, Offset, TopicId, TopicName, TopicPartition};

/// The first Fetch version that identifies topics by id.
pub const FETCH_BY_ID: i16 = 13;

/// The fetch parameters of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchParams {
    /// The topic id; nil if the broker reports none.
    pub topic_id: TopicId,
    /// The fetch offset.
    pub offset: Offset,
    /// The current leader epoch, if known.
    pub leader_epoch: LeaderEpoch,
    /// The size limit for the partition, in bytes.
    pub max_bytes: i32,
}

/// Lists partitions in the given order, in which the broker also fills its response.
pub(super) fn fetch_topics<'a>(
    partitions: impl Iterator<Item = (&'a TopicPartition, FetchParams)>,
) -> Vec<FetchTopic> {
    let mut topics: Vec<FetchTopic> = Vec::new();
    for (partition, params) in partitions {
        let asked = FetchPartition::default()
            .with_partition(partition.partition)
            .with_current_leader_epoch(params.leader_epoch.0)
            .with_fetch_offset(params.offset.0)
            .with_partition_max_bytes(params.max_bytes);
        match topics.last_mut() {
            Some(last)
                if last.topic_id == params.topic_id && last.topic.as_str() == &*partition.topic =>
            {
                last.partitions.push(asked);
            }
            _ => {
                let topic = FetchTopic::default().with_topic(text(&partition.topic));
                topics.push(topic.with_topic_id(params.topic_id).with_partitions(vec![asked]));
            }
        }
    }
    topics
}

fn text(name: &str) -> kafka_protocol::messages::TopicName {
    StrBytes::from_string(name.to_owned()).into()
}

fn has_ids(partitions: &BTreeMap<TopicPartition, FetchParams>) -> bool {
    partitions.values().all(|params| !params.topic_id.is_nil())
}

/// One session with one broker.
#[derive(Clone, Debug, Default)]
pub(super) struct Session {
    id: i32,
    /// The session epoch of the next request; 0 opens a new session.
    epoch: i32,
    partitions: BTreeMap<TopicPartition, FetchParams>,
}

impl Session {
    pub(super) fn contains(&self, partition: &TopicPartition) -> bool {
        self.partitions.contains_key(partition)
    }

    /// The highest version in which the last request can be sent.
    pub(super) fn max_version(&self) -> i16 {
        if has_ids(&self.partitions) { FETCH_BY_ID } else { FETCH_BY_ID - 1 }
    }

    /// Adds the topic names to a response that has only ids.
    pub(super) fn name_topics(&self, response: &mut FetchResponse) {
        let names: HashMap<_, _> =
            self.partitions.iter().map(|(it, params)| (params.topic_id, &it.topic)).collect();
        for topic in response.responses.iter_mut().filter(|it| !it.topic_id.is_nil()) {
            topic.topic = names.get(&topic.topic_id).map(|name| text(name)).unwrap_or_default();
        }
    }

    /// Builds the full or incremental request that fetches exactly these partitions.
    pub(super) fn request(
        &mut self,
        requested: BTreeMap<TopicPartition, FetchParams>,
    ) -> FetchRequest {
        // A session identifies each topic in one way for as long as it lasts.
        let has_new_id = requested.iter().any(|(partition, params)| {
            self.partitions.get(partition).is_some_and(|known| known.topic_id != params.topic_id)
        });
        if has_new_id || has_ids(&requested) != has_ids(&self.partitions) {
            self.epoch = 0;
        }
        let full = self.epoch == 0;
        let include = |partition: &TopicPartition, params: &FetchParams| {
            full || self.partitions.get(partition) != Some(params)
        };
        let changed = requested.iter().filter(|(it, params)| include(it, params));
        let topics = fetch_topics(changed.map(|(it, params)| (it, *params)));
        let mut forgotten: BTreeMap<(&TopicName, TopicId), Vec<i32>> = BTreeMap::new();
        for (known, params) in &self.partitions {
            if !full && !requested.contains_key(known) {
                forgotten.entry((&known.topic, params.topic_id)).or_default().push(known.partition);
            }
        }
        let forgotten = forgotten.into_iter().map(|((topic, id), partitions)| {
            ForgottenTopic::default()
                .with_topic(text(topic))
                .with_topic_id(id)
                .with_partitions(partitions)
        });
        let request = FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics)
            .with_forgotten_topics_data(forgotten.collect());
        self.partitions = requested;
        request
    }

    /// Updates the session from a response. Returns whether the response is usable.
    pub(super) fn on_response(
        &mut self,
        code: i16,
        id: i32,
        answered: &BTreeSet<TopicPartition>,
    ) -> bool {
        if code != 0 {
            let gone = ResponseError::FetchSessionIdNotFound.code();
            self.id = if code == gone { 0 } else { self.id };
            self.epoch = 0;
            return false;
        }
        if self.epoch == 0 {
            // The response to a full request must cover all of its partitions.
            let complete = self.partitions.keys().all(|partition| answered.contains(partition));
            (self.id, self.epoch) = if complete && id != 0 { (id, 1) } else { (0, 0) };
            return complete;
        }
        if answered.iter().any(|partition| !self.partitions.contains_key(partition)) {
            self.epoch = 0;
            return false;
        }
        (self.id, self.epoch) = match id {
            0 => (0, 0),
            id => (id, self.epoch.checked_add(1).unwrap_or(1)),
        };
        true
    }

    /// Handles a fetch whose request or response was lost. The next request is a full fetch rather
    /// than an incremental one, which makes the broker close the old session.
    pub(super) fn on_no_response(&mut self) {
        self.epoch = 0;
    }

    /// The request that closes the session, if one is open.
    pub(super) fn close(&mut self) -> Option<FetchRequest> {
        let id = std::mem::take(&mut self.id);
        self.epoch = 0;
        self.partitions.clear();
        (id != 0).then(|| FetchRequest::default().with_session_id(id).with_session_epoch(-1))
    }
}

#[cfg(test)]
#[path = "session_tests.rs"]
mod tests;
