//! Resolves a partition's position from the committed offset, the reset policy, or the leader.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Tick, TopicName, TopicPartition};
use ottla_wire::dropped_jobs;

use super::partition::{Origin, Phase, Position, SeekTo};
use super::{
    EpochQuery, FetchError, Fetcher, InFlightRequest, OffsetQuery, Output, Outputs, ResetPolicy,
};
use crate::machine::Metadata;

impl Fetcher {
    /// Finds the partitions whose topic was deleted and created again (KIP-516).
    pub(crate) fn check_topic_ids(&mut self, metadata: &Metadata) {
        let mut recreated = Vec::new();
        for (partition, state) in &mut self.partitions {
            let Some(topic) = metadata.topic(&partition.topic) else {
                if state.origin == Origin::Application && !state.topic_id.is_nil() {
                    state.origin = Origin::Log;
                }
                continue;
            };
            let previous = std::mem::replace(&mut state.topic_id, topic.id);
            if previous != topic.id && !previous.is_nil() && !topic.id.is_nil() {
                recreated.push(partition.clone());
            }
        }
        for partition in recreated {
            if !self.continue_recovered(&partition, metadata) {
                self.on_recreated(partition);
            }
        }
    }

    /// Continues the topic if it was recovered, and returns whether it was.
    ///
    /// The position may belong to a topic that had the name in between, so the group's recovered
    /// offset replaces it. Without one, the metadata does not say which of the two topics is back,
    /// and the lower of their positions skips nothing. The log may end earlier now, which the
    /// validation for its new leader epoch finds.
    fn continue_recovered(&mut self, partition: &TopicPartition, metadata: &Metadata) -> bool {
        let version = self.new_version();
        let Some(state) = self.partitions.get_mut(partition) else { return false };
        if !metadata.continues(partition, state.leader_epoch) {
            return false;
        }
        tracing::info!(%partition, "the topic was recovered");
        let earlier = state.position_in_deleted.take().filter(|earlier| {
            state.origin != Origin::Application
                && state.valid_position().is_some_and(|it| it.offset > earlier.offset)
        });
        match earlier {
            _ if state.follows_group => state.reset(Phase::Committed, version),
            Some(position) => state.move_to(position, state.leader_epoch, version),
            None => state.reset(state.phase, version),
        }
        state.next_fetch = state.position.offset;
        (state.high_watermark, state.last_stable) = (Offset::NONE, Offset::NONE);
        self.discard_buffered(partition);
        true
    }

    /// Gives up a position in the deleted topic. Every record of the new topic was written after
    /// that position, so even the reset policy `latest` continues at its beginning.
    fn on_recreated(&mut self, partition: TopicPartition) {
        tracing::warn!(%partition, "the topic was deleted and created again");
        let version = self.new_version();
        self.fetched.retain(|fetched| fetched.partition != partition);
        let Some(state) = self.partitions.get_mut(&partition) else { return };
        state.position_in_deleted = state.valid_position().filter(|_| state.origin == Origin::Log);
        let phase = match (state.valid_position(), state.origin) {
            (None, _) | (_, Origin::Application) => state.phase,
            (_, Origin::Group) => Phase::Committed,
            (Some(Position { offset, .. }), _)
                if offset.0 > 0 && self.config.reset == ResetPolicy::None =>
            {
                self.errors.push_back(FetchError::OffsetOutOfRange { partition, offset });
                Phase::NoPosition
            }
            _ => Phase::Seek(SeekTo::Beginning),
        };
        state.reset(phase, version);
        state.start = state.start.map(|_| Offset::ZERO);
        (state.expired_end, state.accepted_end) = (Offset::ZERO, Offset::ZERO);
        state.leader_epoch = LeaderEpoch::NONE;
        (state.high_watermark, state.last_stable) = (Offset::NONE, Offset::NONE);
    }

    /// Applies the reset policy to partitions that have no position.
    pub(super) fn apply_policy(&mut self, now: Tick) {
        for (partition, state) in &mut self.partitions {
            if state.phase != Phase::Policy {
                continue;
            }
            match SeekTo::by(self.config.reset, now) {
                Some(to) => state.phase = Phase::Seek(to),
                None => {
                    state.phase = Phase::NoPosition;
                    self.errors.push_back(FetchError::NoOffset(partition.clone()));
                }
            }
        }
    }

    /// Starts validating the consumer's position in each partition whose leader has changed
    /// (KIP-320). The new leader may lack records before the position, or records that are buffered
    /// after it. So the partition's buffered records are dropped and fetched again later, which
    /// also keeps the position fixed during validation.
    pub(super) fn check_leader_changes(&mut self, metadata: &Metadata, out: &mut Outputs) {
        let mut to_validate = Vec::new();
        for (partition, state) in &mut self.partitions {
            let known = metadata.partition(partition);
            if known.and_then(|known| known.leader).is_none() {
                // Request the metadata of a topic with a leaderless partition on every poll; the
                // actor waits for the retry backoff between refreshes.
                out.push(Output::NeedMetadata(TopicName::clone(&partition.topic)));
                continue;
            }
            let epoch = known.map_or(LeaderEpoch::NONE, |known| known.epoch);
            if epoch <= state.leader_epoch {
                continue;
            }
            state.leader_epoch = epoch;
            let needs_validation = state.position.epoch.0 >= 0 && state.position.epoch < epoch;
            if state.phase == Phase::Ready && needs_validation {
                to_validate.push(partition.clone());
            }
        }
        for partition in to_validate {
            let version = self.new_version();
            if let Some(state) = self.partitions.get_mut(&partition) {
                state.reset(Phase::Validate, version);
                state.next_fetch = state.position.offset;
            }
            self.discard_buffered(&partition);
        }
    }

    /// Requests the unknown positions from the coordinator or from the leaders.
    pub(super) fn request_offsets(&mut self, now: Tick, metadata: &Metadata, out: &mut Outputs) {
        let mut committed = Vec::new();
        let mut offsets: BTreeMap<BrokerId, Vec<OffsetQuery>> = BTreeMap::new();
        let mut epochs: BTreeMap<BrokerId, Vec<EpochQuery>> = BTreeMap::new();
        for (partition, state) in &mut self.partitions {
            if state.lookup_in_flight || state.not_before > now.monotonic_ms {
                continue;
            }
            let (leader, leader_epoch) = (metadata.leader(partition), state.leader_epoch);
            let partition = partition.clone();
            match (state.phase, leader) {
                (Phase::Committed, _) => committed.push(partition),
                (Phase::Seek(to), Some(leader)) => {
                    let timestamp = to.timestamp();
                    let query = OffsetQuery { partition, timestamp, leader_epoch };
                    offsets.entry(leader).or_default().push(query);
                }
                (Phase::Validate, Some(leader)) => {
                    let epoch = state.position.epoch;
                    epochs.entry(leader).or_default().push(EpochQuery {
                        partition,
                        epoch,
                        leader_epoch,
                    });
                }
                _ => continue,
            }
            state.lookup_in_flight = true;
        }
        if !committed.is_empty() {
            let id = self.track_request(None, committed.iter());
            out.push(Output::Committed { id, partitions: committed });
        }
        for (node, queries) in offsets {
            let id = self.track_request(Some(node), queries.iter().map(|query| &query.partition));
            out.push(Output::ListOffsets { id, node, queries });
        }
        for (node, queries) in epochs {
            let id = self.track_request(Some(node), queries.iter().map(|query| &query.partition));
            out.push(Output::EpochEnds { id, node, queries });
        }
    }

    fn track_request<'a>(
        &mut self,
        node: Option<BrokerId>,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> u64 {
        let id = self.id();
        let noted = partitions.filter_map(|partition| {
            let state = self.partitions.get(partition)?;
            Some((partition.clone(), state.version, state.position.offset))
        });
        let partitions = noted.collect();
        self.in_flight.insert(id, InFlightRequest { node, partitions });
        id
    }

    /// Removes an in-flight request. Returns its partitions, each with the requested offset, except
    /// those that had a seek or reset since the request was sent.
    pub(super) fn finish_request(&mut self, id: u64) -> BTreeMap<TopicPartition, Offset> {
        let Some(request) = self.in_flight.remove(&id) else { return BTreeMap::new() };
        let mut answered = BTreeMap::new();
        for (partition, version, offset) in request.partitions {
            let state = self.partitions.get(&partition);
            if state.is_some_and(|state| state.version == version) {
                answered.insert(partition, offset);
            }
        }
        answered
    }

    /// [`finish_request`](Self::finish_request) for offset lookups. Also allows new lookups for
    /// those partitions.
    fn finish_lookup(&mut self, id: u64) -> BTreeMap<TopicPartition, Offset> {
        let partitions = self.finish_request(id);
        for partition in partitions.keys() {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.lookup_in_flight = false;
            }
        }
        partitions
    }

    /// Applies the group's committed offsets. A partition without one returns to where reading
    /// began, or else follows the reset policy.
    pub(crate) fn on_committed(&mut self, id: u64, offsets: &BTreeMap<TopicPartition, Position>) {
        for partition in self.finish_lookup(id).into_keys() {
            let version = self.new_version();
            let Some(state) = self.partitions.get_mut(&partition) else { continue };
            state.follows_group = true;
            match offsets.get(&partition).copied().or(state.start.map(Position::at)) {
                Some(position) => {
                    let leader = state.leader_epoch;
                    state.move_to(position, leader, version);
                    state.origin = Origin::Group;
                }
                None => state.reset(Phase::Policy, version),
            }
        }
    }

    /// Handles a ListOffsets response.
    pub(crate) fn on_offsets(
        &mut self,
        now: Tick,
        id: u64,
        response: &ListOffsetsResponse,
        out: &mut Outputs,
    ) {
        let mut missing = self.finish_lookup(id);
        for topic in &response.topics {
            let name = TopicName::from(topic.name.as_str());
            for found in &topic.partitions {
                let partition = TopicPartition::new(TopicName::clone(&name), found.partition_index);
                if missing.remove(&partition).is_none() {
                    continue;
                }
                if let Some(error) = ResponseError::try_from_code(found.error_code) {
                    self.on_lookup_error(now, &partition, error, out);
                    continue;
                }
                let version = self.new_version();
                let Some(state) = self.partitions.get_mut(&partition) else { continue };
                if found.offset < 0 {
                    // No record has a timestamp at or after the requested one, so start at the end
                    // of the log.
                    let out_of_range = state.out_of_range;
                    state.reset(Phase::Seek(SeekTo::End), version);
                    state.out_of_range = out_of_range;
                    continue;
                }
                if let Some(Offset(from)) = state.out_of_range {
                    let to = found.offset;
                    if to > from && self.stops_at_gaps {
                        state.stop_at_gap(version);
                        let offset = Offset(from);
                        self.errors.push_back(FetchError::OffsetOutOfRange { partition, offset });
                        continue;
                    } else if to > from {
                        state.count_expired(Offset(from), Offset(to));
                        let message = "skipping offsets, because unread records were deleted";
                        tracing::warn!(%partition, from, to, "{message}");
                    } else {
                        tracing::warn!(%partition, from, to, "the position was beyond the log end");
                    }
                }
                let epoch = LeaderEpoch(found.leader_epoch);
                let leader = state.leader_epoch.max(epoch);
                // An offset that the leader itself returned needs no check for log truncation.
                // `move_to` skips that check for a position without an epoch, so set the epoch
                // afterwards.
                state.move_to(Position::at(Offset(found.offset)), leader, version);
                state.position.epoch = epoch;
                state.origin = Origin::Log;
                state.processed = Some(state.position);
                // A reader misses nothing that was dropped before it began.
                state.accepted_end = dropped_jobs::end(&found.unknown_tagged_fields);
            }
        }
        self.back_off(now, missing.keys());
    }

    /// Handles an OffsetForLeaderEpoch response.
    pub(crate) fn on_epoch_ends(
        &mut self,
        now: Tick,
        id: u64,
        response: &OffsetForLeaderEpochResponse,
        out: &mut Outputs,
    ) {
        let mut missing = self.finish_lookup(id);
        for topic in &response.topics {
            let name = TopicName::from(topic.topic.as_str());
            for found in &topic.partitions {
                let partition = TopicPartition::new(TopicName::clone(&name), found.partition);
                if missing.remove(&partition).is_none() {
                    continue;
                }
                if let Some(error) = ResponseError::try_from_code(found.error_code) {
                    self.on_lookup_error(now, &partition, error, out);
                    continue;
                }
                self.on_epoch_end(&partition, found.leader_epoch, Offset(found.end_offset));
            }
        }
        self.back_off(now, missing.keys());
    }

    /// Handles a leader that is too old to validate positions: fetching resumes without the check
    /// for log truncation.
    pub(crate) fn on_validation_unsupported(&mut self, id: u64) {
        for partition in self.finish_lookup(id).into_keys() {
            if let Some(state) = self.partitions.get_mut(&partition) {
                state.phase = Phase::Ready;
            }
        }
    }

    fn on_epoch_end(&mut self, partition: &TopicPartition, epoch: i32, end: Offset) {
        let version = self.new_version();
        let may_reset = SeekTo::by(self.config.reset, Tick::default()).is_some();
        let Some(state) = self.partitions.get_mut(partition) else { return };
        let known = epoch >= 0 && end.0 >= 0;
        if known && end >= state.position.offset {
            state.phase = Phase::Ready;
            return;
        }
        let offset = state.position.offset;
        match (may_reset, known) {
            (true, true) => {
                let leader = state.leader_epoch;
                let start = state.start.min(Some(end));
                state.move_to(Position::at(end), leader, version);
                state.start = start;
                state.position.epoch = LeaderEpoch(epoch);
            }
            (true, false) => {
                state.reset(Phase::Policy, version);
                state.out_of_range = Some(offset);
            }
            (false, _) => {
                state.reset(Phase::NoPosition, version);
                let (partition, diverges_at) = (partition.clone(), known.then_some(end));
                self.errors.push_back(FetchError::Truncated { partition, offset, diverges_at });
            }
        }
    }

    /// Handles a lookup error: retries after the backoff, unless the error is permanent.
    fn on_lookup_error(
        &mut self,
        now: Tick,
        partition: &TopicPartition,
        error: ResponseError,
        out: &mut Outputs,
    ) {
        let (later, version) = (self.backoff_deadline(now), self.new_version());
        let Some(state) = self.partitions.get_mut(partition) else { return };
        state.not_before = later;
        // Report a non-retriable error, such as UNSUPPORTED_FOR_MESSAGE_FORMAT, to the application.
        // UNKNOWN_SERVER_ERROR is retried nevertheless.
        if !error.is_retriable() && error != ResponseError::UnknownServerError {
            // A denied lookup is repeated, as a denied fetch is, because the right may come back.
            if error != ResponseError::TopicAuthorizationFailed {
                state.reset(Phase::NoPosition, version);
            }
            let refused = FetchError::Refused { partition: partition.clone(), error };
            if !self.errors.contains(&refused) {
                self.errors.push_back(refused);
            }
        } else if error != ResponseError::OffsetNotAvailable {
            out.push(Output::NeedMetadata(TopicName::clone(&partition.topic)));
        }
    }

    /// Handles an offset lookup that got no response.
    pub(crate) fn on_lookup_failed(&mut self, now: Tick, id: u64, out: &mut Outputs) {
        let of_leader = self.in_flight.get(&id).is_some_and(|request| request.node.is_some());
        let partitions = self.finish_lookup(id);
        self.back_off(now, partitions.keys());
        if of_leader {
            let topics = partitions.into_keys().map(|partition| partition.topic);
            out.extend(topics.map(Output::NeedMetadata));
        }
    }

    fn back_off<'a>(&mut self, now: Tick, partitions: impl Iterator<Item = &'a TopicPartition>) {
        let later = self.backoff_deadline(now);
        for partition in partitions {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.not_before = later;
            }
        }
    }

    pub(super) fn backoff_deadline(&self, now: Tick) -> u64 {
        now.monotonic_ms.saturating_add(self.config.retry_backoff_ms)
    }
}
