//! The client side of a fetch session (KIP-227). After the first request, only changes are sent.

use std::collections::{BTreeMap, BTreeSet};

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchRequest;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic, ForgottenTopic};
use kafka_protocol::protocol::StrBytes;
use ottla_wire::base::{LeaderEpoch, Offset, TopicName, TopicPartition};

/// The fetch parameters of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FetchParams {
    /// The fetch offset.
    pub offset: Offset,
    /// The current leader epoch, if known.
    pub leader_epoch: LeaderEpoch,
    /// The size limit for the partition, in bytes.
    pub max_bytes: i32,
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

    /// Builds the full or incremental request that fetches exactly these partitions.
    pub(super) fn request(
        &mut self,
        requested: BTreeMap<TopicPartition, FetchParams>,
    ) -> FetchRequest {
        let full = self.epoch == 0;
        let include = |partition: &TopicPartition, params: &FetchParams| {
            full || self.partitions.get(partition) != Some(params)
        };
        let mut topics: BTreeMap<&TopicName, Vec<FetchPartition>> = BTreeMap::new();
        for (partition, params) in
            requested.iter().filter(|(partition, params)| include(partition, params))
        {
            let asked = FetchPartition::default()
                .with_partition(partition.partition)
                .with_current_leader_epoch(params.leader_epoch.0)
                .with_fetch_offset(params.offset.0)
                .with_partition_max_bytes(params.max_bytes);
            topics.entry(&partition.topic).or_default().push(asked);
        }
        let mut forgotten: BTreeMap<&TopicName, Vec<i32>> = BTreeMap::new();
        if !full {
            for gone in self.partitions.keys().filter(|known| !requested.contains_key(known)) {
                forgotten.entry(&gone.topic).or_default().push(gone.partition);
            }
        }
        let text = |name: &TopicName| StrBytes::from_string(name.to_string());
        let topics = topics.into_iter().map(|(topic, partitions)| {
            FetchTopic::default().with_topic(text(topic).into()).with_partitions(partitions)
        });
        let forgotten = forgotten.into_iter().map(|(topic, partitions)| {
            ForgottenTopic::default().with_topic(text(topic).into()).with_partitions(partitions)
        });
        let request = FetchRequest::default()
            .with_session_id(self.id)
            .with_session_epoch(self.epoch)
            .with_topics(topics.collect())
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
