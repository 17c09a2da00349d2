//! Builds a replica fetcher's requests.

use kafka_protocol::messages::fetch_request::{
    FetchPartition, FetchTopic, ForgottenTopic, ReplicaState,
};
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::messages::{FetchRequest, ListOffsetsRequest};
use kafka_protocol::protocol::StrBytes;

use super::machine::{FollowerMachine, Partition, Phase, RETRY_MS, State};
use super::{Conditions, FollowerOutput, FollowerPosition, PartitionId};

/// The timestamp that asks for the local log start offset: a follower copies no tiered records.
const EARLIEST_LOCAL: i64 = -4;

/// How often the leader's log start offset is requested for a log that rejects writes.
const LIST_INTERVAL_MS: u64 = 1_000;

fn wire_size(value: u32) -> i32 {
    i32::try_from(value).unwrap_or(i32::MAX)
}

impl FollowerMachine {
    /// Sends the next Fetch of the session.
    pub(super) fn fetch(
        &mut self,
        now_ms: u64,
        broker_epoch: i64,
        conditions: Conditions,
        out: &mut Vec<FollowerOutput>,
    ) -> Phase {
        let mut listed = std::mem::take(&mut self.session.changed);
        if self.session.is_full() {
            listed.extend(self.partitions.keys().filter(|id| !self.waiting.contains(*id)));
        } else {
            listed.extend(self.lagging.difference(&self.waiting));
        }
        let mut wait_ms = self.config.max_wait_ms;
        if !self.waiting.is_empty() || !self.lagging.is_empty() {
            // Only the next request lets a partition join the session, or the ISR.
            wait_ms = wait_ms.min(RETRY_MS as u32);
        }
        let mut topics: Vec<FetchTopic> = Vec::new();
        for id in listed {
            let partition = self.partitions.get(&id).expect("a listed partition is assigned");
            let State::Fetching(position) = partition.state else {
                unreachable!("{id:?} is listed in state {:?}", partition.state)
            };
            // The leader sends no more records of a partition until it is listed again.
            if let Some(pause_ms) = partition.pause_ms(conditions) {
                wait_ms = wait_ms.min(pause_ms);
                self.session.changed.insert(id);
                continue;
            }
            let requested = self.requested(id, partition, position);
            match topics.last_mut().filter(|topic| topic.topic_id == id.topic_id) {
                Some(topic) => topic.partitions.push(requested),
                None => topics.push(topic(id, requested)),
            }
        }
        let forgotten = std::mem::take(&mut self.session.forgotten).into_iter().map(|id| {
            ForgottenTopic::default().with_topic_id(id.topic_id).with_partitions(vec![id.index])
        });
        let replica = ReplicaState::default()
            .with_replica_id(self.config.broker.0.into())
            .with_replica_epoch(broker_epoch);
        let request = self
            .request()
            .with_replica_state(replica)
            .with_max_wait_ms(wire_size(wait_ms))
            .with_session_id(self.session.id)
            .with_session_epoch(self.session.epoch)
            .with_topics(topics)
            .with_forgotten_topics_data(forgotten.collect());
        out.push(FollowerOutput::Fetch(Box::new(request)));
        Phase::Fetching { sent_ms: now_ms, wait_ms }
    }

    /// A sessionless consumer fetch from another follower, which therefore returns only committed
    /// records. It carries both leader epochs, so that a diverging replica returns nothing.
    pub(super) fn repair_request(
        &self,
        id: PartitionId,
        position: FollowerPosition,
    ) -> FetchRequest {
        let partition = self.partitions.get(&id).expect("a repaired partition is assigned");
        let topics = vec![topic(id, self.requested(id, partition, position))];
        self.request().with_session_epoch(-1).with_topics(topics)
    }

    fn request(&self) -> FetchRequest {
        FetchRequest::default().with_min_bytes(1).with_max_bytes(wire_size(self.size.limit()))
    }

    fn requested(
        &self,
        id: PartitionId,
        partition: &Partition,
        position: FollowerPosition,
    ) -> FetchPartition {
        FetchPartition::default()
            .with_partition(id.index)
            .with_current_leader_epoch(partition.assignment.epoch.0)
            .with_fetch_offset(position.end.0)
            .with_last_fetched_epoch(position.last_epoch.0)
            .with_log_start_offset(position.start.0)
            .with_partition_max_bytes(wire_size(self.config.partition_max_bytes))
    }

    /// Requests the leader's log start offset for the partitions that need it, if any do.
    pub(super) fn list_offsets(
        &mut self,
        now_ms: u64,
        out: &mut Vec<FollowerOutput>,
    ) -> Option<Phase> {
        let (mut listed, mut topics) = (Vec::new(), Vec::<ListOffsetsTopic>::new());
        for id in &self.waiting {
            let partition = self.partitions.get_mut(id).expect("a waiting partition is assigned");
            match (&partition.state, &mut partition.list_at_ms) {
                (State::OutOfRange, _) => {}
                (State::Paused { .. }, Some(at_ms)) if *at_ms <= now_ms => {
                    *at_ms = now_ms + LIST_INTERVAL_MS;
                }
                _ => continue,
            }
            listed.push(*id);
            let requested = ListOffsetsPartition::default()
                .with_partition_index(id.index)
                .with_current_leader_epoch(partition.assignment.epoch.0)
                .with_timestamp(EARLIEST_LOCAL);
            let name = &*partition.assignment.partition.topic;
            match topics.last_mut().filter(|topic| topic.name.as_str() == name) {
                Some(topic) => topic.partitions.push(requested),
                None => topics.push(
                    ListOffsetsTopic::default()
                        .with_name(StrBytes::from_string(name.to_owned()).into())
                        .with_partitions(vec![requested]),
                ),
            }
        }
        if listed.is_empty() {
            return None;
        }
        let request = ListOffsetsRequest::default().with_replica_id(self.config.broker.0.into());
        out.push(FollowerOutput::ListOffsets(request.with_topics(topics)));
        Some(Phase::Listing(listed))
    }
}

fn topic(id: PartitionId, requested: FetchPartition) -> FetchTopic {
    FetchTopic::default().with_topic_id(id.topic_id).with_partitions(vec![requested])
}
