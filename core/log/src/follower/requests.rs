//! Builds a replica fetcher's requests.

use kafka_protocol::messages::ListOffsetsRequest;
use kafka_protocol::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use kafka_protocol::protocol::StrBytes;

use super::codec::{ListedPartition, ReplicaFetch};
use super::machine::{FollowerMachine, Phase, RETRY_MS, State};
use super::{Conditions, FollowerOutput, FollowerPosition, PartitionId};

/// The timestamp that asks for the local log start offset: a follower copies no tiered records.
const EARLIEST_LOCAL: i64 = -4;

/// How often the leader's log start offset is requested for a log that rejects writes.
const LIST_INTERVAL_MS: u64 = 1_000;

/// The most that a large fetch asks of one partition, whose core appends it in one step.
const LARGE_FETCH_BYTES: u32 = 8 << 20;

impl FollowerMachine {
    /// Sends the next Fetch of the session.
    pub(super) fn fetch(
        &mut self,
        now_ms: u64,
        broker_epoch: i64,
        conditions: Conditions,
        out: &mut Vec<FollowerOutput>,
    ) -> Phase {
        let is_full = self.session.is_full();
        let listed = &mut self.session.changed;
        if is_full {
            listed.extend(self.partitions.keys().filter(|id| !self.waiting.contains(*id)));
        } else if !self.lagging.is_empty() {
            listed.extend(self.lagging.difference(&self.waiting));
        }
        listed.sort_unstable();
        listed.dedup();
        let mut wait_ms = self.config.max_wait_ms.min(conditions.max_wait_ms.unwrap_or(u32::MAX));
        if !self.waiting.is_empty() || !self.lagging.is_empty() {
            // Only the next request lets a partition join the session, or the ISR.
            wait_ms = wait_ms.min(RETRY_MS as u32);
        }
        let mut partitions = Vec::with_capacity(listed.len());
        listed.retain(|&id| {
            let partition = self.partitions.get(&id).expect("a listed partition is assigned");
            let State::Fetching(position) = partition.state else {
                unreachable!("{id:?} is listed in state {:?}", partition.state)
            };
            // The leader sends no more records of a partition until it is listed again.
            if let Some(pause_ms) = partition.pause_ms(conditions) {
                wait_ms = wait_ms.min(pause_ms);
                return true;
            }
            partitions.push(ListedPartition {
                id,
                leader_epoch: partition.assignment.epoch,
                position,
            });
            false
        });
        let forgotten = std::iter::from_fn(|| self.session.forgotten.pop_first()).collect();
        out.push(FollowerOutput::Fetch(ReplicaFetch {
            max_wait_ms: wait_ms,
            replica: Some((self.config.broker, broker_epoch)),
            session_id: self.session.id,
            session_epoch: self.session.epoch,
            forgotten,
            ..self.request(partitions)
        }));
        Phase::Fetching { sent_ms: now_ms, wait_ms }
    }

    /// A sessionless consumer fetch from another follower, which therefore returns only committed
    /// records. It carries both leader epochs, so that a diverging replica returns nothing.
    pub(super) fn repair_request(
        &self,
        id: PartitionId,
        position: FollowerPosition,
    ) -> ReplicaFetch {
        let partition = self.partitions.get(&id).expect("a repaired partition is assigned");
        let listed = ListedPartition { id, leader_epoch: partition.assignment.epoch, position };
        ReplicaFetch { session_epoch: -1, ..self.request(vec![listed]) }
    }

    fn request(&self, partitions: Vec<ListedPartition>) -> ReplicaFetch {
        ReplicaFetch {
            max_bytes: self.size.limit(),
            partition_max_bytes: self.partition_max_bytes(&partitions),
            partitions,
            ..ReplicaFetch::default()
        }
    }

    /// A few lagging partitions share the whole response, so that a long round trip does not limit
    /// them. Each asks only for its share, because a leader may read all that is asked for.
    fn partition_max_bytes(&self, listed: &[ListedPartition]) -> u32 {
        let is_large = |it: &ListedPartition| {
            self.partitions.get(&it.id).is_some_and(|it| it.assignment.large_fetches)
        };
        let sharing = u32::try_from(listed.len()).ok().filter(|_| listed.iter().all(is_large));
        let share = sharing.and_then(|count| self.size.limit().checked_div(count)).unwrap_or(0);
        share.min(LARGE_FETCH_BYTES).max(self.config.partition_max_bytes)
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
                (State::OutOfRange { .. }, _) => {}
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
