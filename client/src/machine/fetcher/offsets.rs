//! Resolves a partition's position from the committed offset, the reset policy, or the leader.

use std::collections::BTreeMap;

use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::{ListOffsetsResponse, OffsetForLeaderEpochResponse};
use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, Tick, TopicName, TopicPartition};

use super::partition::{Phase, Position, SeekTo};
use super::{EpochAsk, FetchError, Fetcher, OffsetAsk, Output, Outputs, UnderWay};
use crate::machine::Metadata;

impl Fetcher {
    /// Applies the reset policy to partitions that have no position.
    pub(super) fn apply_policy(&mut self, now: Tick) {
        for (partition, state) in &mut self.partitions {
            if state.phase != Phase::Policy {
                continue;
            }
            match SeekTo::by(self.config.reset, now) {
                Some(to) => state.phase = Phase::Seek(to),
                None => {
                    state.phase = Phase::Lost;
                    self.errors.push_back(FetchError::NoOffset(partition.clone()));
                }
            }
        }
    }

    /// Starts validating positions after a leader change (KIP-320). The new leader may lack the
    /// records before the position, or those buffered after it. The buffer is dropped and fetched
    /// again, so that the position stays fixed during validation.
    pub(super) fn follow_leaders(&mut self, metadata: &Metadata, out: &mut Outputs) {
        let mut doubted = Vec::new();
        for (partition, state) in &mut self.partitions {
            let known = metadata.partition(partition);
            if known.and_then(|known| known.leader).is_none() {
                // A topic without a leader is refreshed again after the retry backoff.
                out.push(Output::NeedMetadata(TopicName::clone(&partition.topic)));
                continue;
            }
            let epoch = known.map_or(LeaderEpoch::NONE, |known| known.epoch);
            if epoch <= state.leader_epoch {
                continue;
            }
            state.leader_epoch = epoch;
            let doubtful = state.position.epoch.0 >= 0 && state.position.epoch < epoch;
            if state.phase == Phase::Ready && doubtful {
                doubted.push(partition.clone());
            }
        }
        for partition in doubted {
            let stamp = self.stamp();
            if let Some(state) = self.partitions.get_mut(&partition) {
                state.jump(Phase::Validate, stamp);
                state.next_fetch = state.position.offset;
            }
            self.left_behind(&partition);
        }
    }

    /// Requests the unknown positions from the coordinator or from the leaders.
    pub(super) fn ask_offsets(&mut self, now: Tick, metadata: &Metadata, out: &mut Outputs) {
        let mut committed = Vec::new();
        let mut offsets: BTreeMap<BrokerId, Vec<OffsetAsk>> = BTreeMap::new();
        let mut epochs: BTreeMap<BrokerId, Vec<EpochAsk>> = BTreeMap::new();
        for (partition, state) in &mut self.partitions {
            if state.asking || state.not_before > now.monotonic_ms {
                continue;
            }
            let (leader, leader_epoch) = (metadata.leader(partition), state.leader_epoch);
            let partition = partition.clone();
            match (state.phase, leader) {
                (Phase::Committed, _) => committed.push(partition),
                (Phase::Seek(to), Some(leader)) => {
                    let timestamp = to.timestamp();
                    let ask = OffsetAsk { partition, timestamp, leader_epoch };
                    offsets.entry(leader).or_default().push(ask);
                }
                (Phase::Validate, Some(leader)) => {
                    let epoch = state.position.epoch;
                    epochs.entry(leader).or_default().push(EpochAsk {
                        partition,
                        epoch,
                        leader_epoch,
                    });
                }
                _ => continue,
            }
            state.asking = true;
        }
        if !committed.is_empty() {
            let id = self.note(None, committed.iter());
            out.push(Output::Committed { id, partitions: committed });
        }
        for (node, asks) in offsets {
            let id = self.note(Some(node), asks.iter().map(|ask| &ask.partition));
            out.push(Output::ListOffsets { id, node, asks });
        }
        for (node, asks) in epochs {
            let id = self.note(Some(node), asks.iter().map(|ask| &ask.partition));
            out.push(Output::EpochEnds { id, node, asks });
        }
    }

    fn note<'a>(
        &mut self,
        node: Option<BrokerId>,
        partitions: impl Iterator<Item = &'a TopicPartition>,
    ) -> u64 {
        let id = self.id();
        let noted = partitions.filter_map(|partition| {
            let state = self.partitions.get(partition)?;
            Some((partition.clone(), state.stamp, state.position.offset))
        });
        let partitions = noted.collect();
        self.under_way.insert(id, UnderWay { node, partitions });
        id
    }

    /// Removes an in-flight request. Returns its partitions whose version is unchanged, each with
    /// the requested offset.
    pub(super) fn answered(&mut self, id: u64) -> BTreeMap<TopicPartition, Offset> {
        let Some(request) = self.under_way.remove(&id) else { return BTreeMap::new() };
        let mut answered = BTreeMap::new();
        for (partition, stamp, offset) in request.partitions {
            let state = self.partitions.get(&partition);
            if state.is_some_and(|state| state.stamp == stamp) {
                answered.insert(partition, offset);
            }
        }
        answered
    }

    /// [`finish_request`](Self::finish_request) for offset lookups. Also allows new lookups for
    /// those partitions.
    fn told(&mut self, id: u64) -> BTreeMap<TopicPartition, Offset> {
        let told = self.answered(id);
        for partition in told.keys() {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.asking = false;
            }
        }
        told
    }

    /// Applies the group's committed offsets. Partitions without one follow the reset policy.
    pub fn on_committed(&mut self, id: u64, offsets: &BTreeMap<TopicPartition, Position>) {
        for partition in self.told(id).into_keys() {
            let stamp = self.stamp();
            let Some(state) = self.partitions.get_mut(&partition) else { continue };
            match offsets.get(&partition) {
                Some(position) => {
                    let leader = state.leader_epoch;
                    state.move_to(*position, leader, stamp);
                }
                None => state.jump(Phase::Policy, stamp),
            }
        }
    }

    /// Handles a ListOffsets response.
    pub fn on_offsets(
        &mut self,
        now: Tick,
        id: u64,
        answer: &ListOffsetsResponse,
        out: &mut Outputs,
    ) {
        let mut missing = self.told(id);
        for topic in &answer.topics {
            let name = TopicName::from(topic.name.as_str());
            for found in &topic.partitions {
                let partition = TopicPartition::new(TopicName::clone(&name), found.partition_index);
                if missing.remove(&partition).is_none() {
                    continue;
                }
                if let Some(error) = ResponseError::try_from_code(found.error_code) {
                    self.on_refused(now, &partition, error, out);
                    continue;
                }
                let stamp = self.stamp();
                let Some(state) = self.partitions.get_mut(&partition) else { continue };
                if found.offset < 0 {
                    // No record is that recent, so start at the end of the log.
                    state.jump(Phase::Seek(SeekTo::End), stamp);
                    continue;
                }
                let epoch = LeaderEpoch(found.leader_epoch);
                let leader = state.leader_epoch.max(epoch);
                // An offset from the leader itself needs no validation.
                state.move_to(Position::at(Offset(found.offset)), leader, stamp);
                state.position.epoch = epoch;
                state.done = Some(state.position);
            }
        }
        self.rest(now, missing.keys());
    }

    /// Handles an OffsetForLeaderEpoch response.
    pub fn on_epoch_ends(
        &mut self,
        now: Tick,
        id: u64,
        answer: &OffsetForLeaderEpochResponse,
        out: &mut Outputs,
    ) {
        let mut missing = self.told(id);
        for topic in &answer.topics {
            let name = TopicName::from(topic.topic.as_str());
            for found in &topic.partitions {
                let partition = TopicPartition::new(TopicName::clone(&name), found.partition);
                if missing.remove(&partition).is_none() {
                    continue;
                }
                if let Some(error) = ResponseError::try_from_code(found.error_code) {
                    self.on_refused(now, &partition, error, out);
                    continue;
                }
                self.on_epoch_end(&partition, found.leader_epoch, Offset(found.end_offset));
            }
        }
        self.rest(now, missing.keys());
    }

    fn on_epoch_end(&mut self, partition: &TopicPartition, epoch: i32, end: Offset) {
        let stamp = self.stamp();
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
                state.move_to(Position::at(end), leader, stamp);
                state.position.epoch = LeaderEpoch(epoch);
            }
            (true, false) => state.jump(Phase::Policy, stamp),
            (false, _) => {
                state.jump(Phase::Lost, stamp);
                let (partition, diverges_at) = (partition.clone(), known.then_some(end));
                self.errors.push_back(FetchError::Truncated { partition, offset, diverges_at });
            }
        }
    }

    /// Handles a lookup error: retries after the backoff, unless the error is permanent.
    fn on_refused(
        &mut self,
        now: Tick,
        partition: &TopicPartition,
        error: ResponseError,
        out: &mut Outputs,
    ) {
        let (later, stamp) = (self.later(now), self.stamp());
        let Some(state) = self.partitions.get_mut(partition) else { return };
        state.not_before = later;
        // UNSUPPORTED_FOR_MESSAGE_FORMAT and the like are permanent.
        if !error.is_retriable() && error != ResponseError::UnknownServerError {
            state.jump(Phase::Lost, stamp);
            let partition = partition.clone();
            self.errors.push_back(FetchError::Refused { partition, error });
        } else if error != ResponseError::OffsetNotAvailable {
            out.push(Output::NeedMetadata(TopicName::clone(&partition.topic)));
        }
    }

    /// Handles an offset lookup that got no response.
    pub fn on_offsets_lost(&mut self, now: Tick, id: u64, out: &mut Outputs) {
        let of_leader = self.under_way.get(&id).is_some_and(|request| request.node.is_some());
        let partitions = self.told(id);
        self.rest(now, partitions.keys());
        if of_leader {
            let topics = partitions.into_keys().map(|partition| partition.topic);
            out.extend(topics.map(Output::NeedMetadata));
        }
    }

    fn rest<'a>(&mut self, now: Tick, partitions: impl Iterator<Item = &'a TopicPartition>) {
        let later = self.later(now);
        for partition in partitions {
            if let Some(state) = self.partitions.get_mut(partition) {
                state.not_before = later;
            }
        }
    }

    pub(super) fn later(&self, now: Tick) -> u64 {
        now.monotonic_ms.saturating_add(self.config.retry_backoff_ms)
    }
}
