//! Handles Fetch responses.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::FetchResponse;
use kafka_protocol::messages::fetch_response::PartitionData;
use ottla_wire::base::{LeaderEpoch, Offset, ProducerId, Tick, TopicName, TopicPartition};
use ottla_wire::dropped_jobs;

use super::fetched::{Fetched, complete_batches};
use super::partition::{Origin, Phase, SeekTo};
use super::{FetchError, Fetcher, Output, Outputs};

impl Fetcher {
    /// Adds the topic names to the response to request `id`, if it has only topic ids.
    pub(crate) fn name_topics(&self, id: u64, response: &mut FetchResponse) {
        if let Some(node) = self.in_flight.get(&id).and_then(|it| self.nodes.get(&it.node?)) {
            node.session.name_topics(response);
        }
    }

    /// Handles a Fetch response. Returns whether there are now records or an error for the
    /// application to take.
    pub(crate) fn on_fetched(
        &mut self,
        now: Tick,
        id: u64,
        response: &FetchResponse,
        out: &mut Outputs,
    ) -> bool {
        let node = self.in_flight.get(&id).and_then(|request| request.node);
        let requested = self.finish_request(id);
        let mut answered = BTreeSet::new();
        for topic in &response.responses {
            let name = TopicName::from(topic.topic.as_str());
            let partitions = topic.partitions.iter().map(|data| data.partition_index);
            answered.extend(partitions.map(|p| TopicPartition::new(TopicName::clone(&name), p)));
        }
        let later = self.backoff_deadline(now);
        let Some(known) = node.and_then(|node| self.nodes.get_mut(&node)) else { return false };
        known.fetching = false;
        if !known.session.on_response(response.error_code, response.session_id, &answered) {
            // If the broker has evicted the fetch session, open a new one immediately. After any
            // other error, wait for the retry backoff.
            let gone = ResponseError::FetchSessionIdNotFound.code();
            known.not_before = if response.error_code == gone { 0 } else { later };
            return false;
        }
        for topic in &response.responses {
            let name = TopicName::from(topic.topic.as_str());
            for data in &topic.partitions {
                let partition = TopicPartition::new(TopicName::clone(&name), data.partition_index);
                if let Some(from) = requested.get(&partition) {
                    self.on_partition(now, partition, *from, data, out);
                }
            }
        }
        // An incremental response omits the partitions that have no error and nothing new.
        for (partition, state) in &mut self.partitions {
            if state.origin != Origin::Log
                && requested.contains_key(partition)
                && !answered.contains(partition)
            {
                state.origin = Origin::Log;
            }
        }
        self.has_records()
    }

    fn on_partition(
        &mut self,
        now: Tick,
        partition: TopicPartition,
        from: Offset,
        data: &PartitionData,
        out: &mut Outputs,
    ) {
        if let Some(error) = ResponseError::try_from_code(data.error_code) {
            return self.on_fetch_error(now, &partition, from, error, out);
        }
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        if from.max(state.accepted_end) < dropped_jobs::end(&data.unknown_tagged_fields) {
            return self.on_dropped_jobs(now, partition, from);
        }
        state.origin = Origin::Log;
        state.high_watermark = Offset(data.high_watermark);
        state.last_stable = Offset(data.last_stable_offset);
        state.log_start = Offset(data.log_start_offset);
        let bytes = data.records.clone().unwrap_or_default();
        // Buffer the data only if it is not empty, starts at the partition's next fetch offset, and
        // the position is not being checked for log truncation. Data dropped during that check is
        // fetched again afterwards.
        if bytes.is_empty() || state.phase != Phase::Ready || state.next_fetch != from {
            return;
        }
        let (end, _) = complete_batches(&bytes);
        let aborted = data.aborted_transactions.iter().flatten();
        let aborted = aborted.map(|a| (Offset(a.first_offset), ProducerId(a.producer_id.0)));
        match end.filter(|end| *end > from) {
            Some(end) => state.next_fetch = end,
            // The response has no complete new batch. Stop fetching this partition, because another
            // fetch would return the same bytes.
            None => state.halted = true,
        }
        state.buffered = state.buffered.saturating_add(bytes.len());
        let mut fetched = Fetched::new(partition, from, bytes, aborted.collect());
        fetched.limits.clone_from(&self.limits);
        fetched.min_timestamp = self.min_timestamp;
        self.fetched.push_back(fetched);
    }

    /// Reports that jobs from `from` on were dropped, once the records before it are consumed.
    fn on_dropped_jobs(&mut self, now: Tick, partition: TopicPartition, from: Offset) {
        let (later, version) = (self.backoff_deadline(now), self.new_version());
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        state.not_before = later;
        if state.buffered == 0 && state.next_fetch == from {
            state.stop_at_gap(version);
            self.errors.push_back(FetchError::OffsetOutOfRange { partition, offset: from });
        }
    }

    fn on_fetch_error(
        &mut self,
        now: Tick,
        partition: &TopicPartition,
        from: Offset,
        error: ResponseError,
        out: &mut Outputs,
    ) {
        use ResponseError as E;
        let (later, version) = (self.backoff_deadline(now), self.new_version());
        let Some(state) = self.partitions.get_mut(partition) else { return };
        state.not_before = later;
        // A leader reports this for an id that it knew, so the topic has gone since the seek.
        if error == E::UnknownTopicOrPartition && state.origin == Origin::Application {
            state.origin = Origin::Log;
        }
        match error {
            E::OffsetOutOfRange => {
                // The fetch offset is out of range, but the records already buffered are still
                // valid. So reset the position only once the buffer is empty.
                if state.buffered > 0 || state.next_fetch != from {
                    return;
                }
                let may_reset = SeekTo::by(self.config.reset, now).is_some();
                state.reset(if may_reset { Phase::Policy } else { Phase::NoPosition }, version);
                if may_reset {
                    state.out_of_range = Some(from);
                } else {
                    let (partition, offset) = (partition.clone(), from);
                    self.errors.push_back(FetchError::OffsetOutOfRange { partition, offset });
                }
            }
            E::TopicAuthorizationFailed | E::CorruptMessage => {
                let partition = partition.clone();
                let fetch_error = FetchError::Refused { partition, error };
                // The broker repeats this error on every fetch, so queue it only once.
                if !self.errors.contains(&fetch_error) {
                    self.errors.push_back(fetch_error);
                }
            }
            E::UnknownServerError | E::OffsetNotAvailable => {}
            // Any other error may mean that the leader has moved.
            _ => {
                if error == E::FencedLeaderEpoch {
                    state.leader_epoch = LeaderEpoch::NONE;
                }
                out.push(Output::NeedMetadata(TopicName::clone(&partition.topic)));
            }
        }
    }

    /// Handles a fetch that got no response.
    pub(crate) fn on_fetch_failed(&mut self, now: Tick, id: u64, out: &mut Outputs) {
        let node = self.in_flight.get(&id).and_then(|request| request.node);
        let topics: BTreeSet<TopicName> =
            self.finish_request(id).into_keys().map(|partition| partition.topic).collect();
        let later = self.backoff_deadline(now);
        if let Some(known) = node.and_then(|node| self.nodes.get_mut(&node)) {
            known.fetching = false;
            known.not_before = later;
            known.session.on_no_response();
        }
        // The broker that leads these partitions may be down, so refresh the metadata to find their
        // current leaders.
        out.extend(topics.into_iter().map(Output::NeedMetadata));
    }
}
