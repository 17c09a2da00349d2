//! Handles the leader's responses and the results of local log commands.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::ListOffsetsResponse;
use ottla_wire::base::{Bug, HashMap, LeaderEpoch, Offset, Tick};
use ottla_wire::record::BatchIter;

use super::codec::{Fetched, FetchedPartition};
use super::machine::{Commands, FollowerMachine, Partition, Phase, Purpose, RETRY_MS, State};
use super::{
    FetchFailure, FollowerAction, FollowerEvent, FollowerOutput, FollowerPosition, PartitionId,
};
use crate::partition::{PartitionError, TieredHistory};

/// How long fetching must fail before that is logged. A leader that stops or dies is replaced
/// sooner, which removes its partitions from this fetcher.
const LOG_AFTER_MS: u64 = 5_000;

/// How long a new connection may reject every partition before it is taken to have reached the
/// wrong broker. The right one rejects them only until it has applied the latest metadata.
const VERIFY_WITHIN_MS: u64 = 1_000;

/// Whether the leader served or rejected any partition of a response.
#[derive(Clone, Copy, Default)]
struct Outcome {
    served: bool,
    rejected: bool,
}

impl FollowerMachine {
    /// Ends the current phase and returns it.
    fn finish(&mut self) -> Phase {
        std::mem::replace(&mut self.phase, Phase::Idle { wake_ms: None })
    }

    /// Handles the response to [`FollowerOutput::Fetch`].
    pub fn on_fetched(&mut self, now: Tick, response: Fetched, out: &mut Vec<FollowerOutput>) {
        let now_ms = now.monotonic_ms;
        let Phase::Fetching { sent_ms, wait_ms } = self.finish() else {
            unreachable!("a fetch response without a request")
        };
        match ResponseError::try_from_code(response.error_code) {
            None => self.session.advance(response.session_id),
            // A leader may evict a session at any time; that is no failure.
            Some(
                ResponseError::FetchSessionIdNotFound | ResponseError::InvalidFetchSessionEpoch,
            ) if !self.session.is_full() => return self.session.reset(),
            Some(error) => return self.fail(now_ms, FetchFailure::Rejected(error), out),
        }
        let (mut commands, mut outcome) = (Commands::default(), Outcome::default());
        let (mut bytes, mut throttled) = (0, 0);
        for mut data in response.partitions {
            let id = data.id;
            let Some(partition) = self.partitions.get(&id) else { continue };
            let State::Fetching(position) = partition.state else { continue };
            let size = data.records.len();
            bytes += size;
            throttled += if partition.is_throttled() { size } else { 0 };
            if size > 0 && partition.assignment.rate_limited {
                out.push(FollowerOutput::CountRateLimited(size));
            }
            drop_later_epochs(&mut data.records, partition.assignment.epoch);
            match ResponseError::try_from_code(data.error_code) {
                None if size > 0 && data.records.is_empty() => {
                    self.later_epoch(now_ms, id, position, out);
                }
                None => Self::push_fetched(partition, position, data, &mut commands),
                Some(ResponseError::OffsetOutOfRange) => {
                    let is_redundant = data.log_start >= Offset::ZERO;
                    self.set_state(id, State::OutOfRange { is_redundant });
                }
                Some(ResponseError::CorruptMessage) => self.corrupt(now_ms, id, position, out),
                Some(_) => {
                    outcome.rejected = true;
                    self.pause(id, now_ms + RETRY_MS);
                    continue;
                }
            }
            outcome.served = true;
        }
        self.size.on_response(bytes, now_ms.saturating_sub(sent_ms), wait_ms);
        if throttled > 0 {
            out.push(FollowerOutput::CountThrottled(throttled));
        }
        self.conclude(now_ms, outcome, commands, out);
    }

    fn push_fetched(
        partition: &Partition,
        position: FollowerPosition,
        data: FetchedPartition,
        commands: &mut Commands,
    ) {
        let (action, purpose) = if let Some((epoch, end)) = data.diverging {
            (FollowerAction::Truncate(epoch, end), Purpose::Truncate)
        } else if data.records.is_empty() {
            (FollowerAction::Append(data.records), Purpose::Report)
        } else {
            (FollowerAction::Append(data.records), Purpose::Append(position.end))
        };
        let command = commands.push(data.id, partition, action, purpose);
        // One truncation may not remove all divergent records, and those must not become readable.
        if data.diverging.is_none() {
            command.committed = data.high_watermark;
        }
        command.leader_start = data.log_start;
        command.expired = data.expired;
        command.late_writes_start = data.late_writes_start;
        command.dropped_end = data.dropped_end;
    }

    /// Handles a response that begins with a batch of a later leader epoch than the fetch had. A
    /// deposed leader rejects the next fetch. If the batch comes again, its epoch is corrupt.
    fn later_epoch(
        &mut self,
        now_ms: u64,
        id: PartitionId,
        position: FollowerPosition,
        out: &mut Vec<FollowerOutput>,
    ) {
        let partition = self.partition_mut(id);
        if partition.failures > 0 {
            return self.corrupt(now_ms, id, position, out);
        }
        partition.failures = 1;
        self.pause(id, now_ms + RETRY_MS);
    }

    /// Handles the response to [`FollowerOutput::ListOffsets`].
    pub fn on_listed(
        &mut self,
        now: Tick,
        response: &ListOffsetsResponse,
        out: &mut Vec<FollowerOutput>,
    ) {
        let Phase::Listing(listed) = self.finish() else {
            unreachable!("a ListOffsets response without a request")
        };
        let mut starts = HashMap::default();
        for topic in &response.topics {
            for found in topic.partitions.iter().filter(|it| it.error_code == 0 && it.offset >= 0) {
                starts.insert((topic.name.as_str(), found.partition_index), found);
            }
        }
        let (mut commands, mut outcome) = (Commands::default(), Outcome::default());
        for id in listed {
            let partition = self.partitions.get(&id).expect("a listed partition is assigned");
            let found = starts.get(&(&*partition.assignment.partition.topic, id.index)).copied();
            let Some(found) = found else {
                outcome.rejected = true;
                self.pause(id, now.monotonic_ms + RETRY_MS);
                continue;
            };
            outcome.served = true;
            let start = Offset(found.offset);
            if let State::OutOfRange { is_redundant } = partition.state {
                let field = found.unknown_tagged_fields.get(&TieredHistory::TAG);
                let action = match field.and_then(|it| TieredHistory::decode(it, start)) {
                    Some(history) => FollowerAction::StartAfterTiered(Box::new(history)),
                    None if is_redundant => FollowerAction::CopyAgainFrom(start),
                    None => FollowerAction::TruncateFullyAndStartAt(start),
                };
                commands.push(id, partition, action, Purpose::Truncate);
            } else {
                let action = FollowerAction::ReportPosition;
                commands.push(id, partition, action, Purpose::Report).leader_start = start;
            }
        }
        self.conclude(now.monotonic_ms, outcome, commands, out);
    }

    /// Judges the connection by a response, and issues the response's commands.
    fn conclude(
        &mut self,
        now_ms: u64,
        outcome: Outcome,
        commands: Commands,
        out: &mut Vec<FollowerOutput>,
    ) {
        self.link.is_verified |= outcome.served;
        if outcome.rejected && !self.link.is_verified {
            if now_ms >= *self.link.rejecting_since_ms.get_or_insert(now_ms) + VERIFY_WITHIN_MS {
                self.fail(now_ms, FetchFailure::NotLeader, out);
            }
            return;
        }
        self.link.failing_since_ms = None;
        if std::mem::take(&mut self.link.is_logged) {
            out.push(FollowerOutput::Log(FollowerEvent::Recovered));
        }
        if let Some(phase) = Self::apply(commands, out) {
            self.phase = phase;
        }
    }

    /// Handles a request to the leader that got no response.
    pub fn on_failure(&mut self, now: Tick, failure: FetchFailure, out: &mut Vec<FollowerOutput>) {
        let phase = self.finish();
        assert!(
            matches!(phase, Phase::Fetching { .. } | Phase::Listing(_)),
            "a failure without a request, in {phase:?}"
        );
        if failure == FetchFailure::TimedOut {
            self.size.on_timeout();
        }
        self.fail(now.monotonic_ms, failure, out);
    }

    /// Drops the connection and the session, and backs off.
    fn fail(&mut self, now_ms: u64, failure: FetchFailure, out: &mut Vec<FollowerOutput>) {
        out.push(FollowerOutput::Disconnect);
        self.session.reset();
        let link = &mut self.link;
        (link.is_verified, link.rejecting_since_ms) = (false, None);
        link.retry_at_ms = now_ms + RETRY_MS;
        let since_ms = *link.failing_since_ms.get_or_insert(now_ms);
        if now_ms >= since_ms + LOG_AFTER_MS && !std::mem::replace(&mut link.is_logged, true) {
            out.push(FollowerOutput::Log(FollowerEvent::Failing(failure)));
        }
    }

    /// Handles the results of [`FollowerOutput::Apply`], in the order of its commands.
    pub fn on_applied(
        &mut self,
        now: Tick,
        results: Vec<Result<FollowerPosition, PartitionError>>,
        out: &mut Vec<FollowerOutput>,
    ) {
        let Phase::Applying(issued) = self.finish() else {
            unreachable!("results without commands")
        };
        assert_eq!(issued.len(), results.len(), "every command has one result");
        for ((id, purpose), result) in issued.into_iter().zip(results) {
            match result {
                Ok(position) => self.applied(now.monotonic_ms, id, purpose, position, out),
                Err(error) => self.not_applied(now.monotonic_ms, id, purpose, error),
            }
        }
    }

    fn applied(
        &mut self,
        now_ms: u64,
        id: PartitionId,
        purpose: Purpose,
        position: FollowerPosition,
        out: &mut Vec<FollowerOutput>,
    ) {
        assert!(position.start <= position.end, "the log of {id:?} is at {position:?}");
        let partition = self.partition_mut(id);
        partition.list_at_ms = None;
        match purpose {
            Purpose::Report if partition.state == State::Fetching(position) => return,
            Purpose::Report | Purpose::Truncate => {}
            // A response always holds one whole batch. If the log did not grow, that batch failed
            // its checksum or has a corrupt length.
            Purpose::Append(end) if position.end == end => {
                return self.corrupt(now_ms, id, position, out);
            }
            Purpose::Repair(end, _) if position.end <= end => return self.back_off(now_ms, id),
            Purpose::Append(_) => partition.failures = 0,
            Purpose::Repair(_, follower) => {
                partition.failures = 0;
                let partition = partition.assignment.partition.clone();
                out.push(FollowerOutput::Log(FollowerEvent::Repaired { partition, follower }));
            }
        }
        self.set_state(id, State::Fetching(position));
    }

    fn not_applied(
        &mut self,
        now_ms: u64,
        id: PartitionId,
        purpose: Purpose,
        error: PartitionError,
    ) {
        if error != PartitionError::StorageError {
            return self.pause(id, now_ms + RETRY_MS);
        }
        let partition = self.partition_mut(id);
        partition.list_at_ms.get_or_insert(now_ms);
        if matches!(purpose, Purpose::Report) {
            return self.pause(id, now_ms + RETRY_MS);
        }
        // Each further attempt transfers the records again and logs the error again.
        partition.failures = partition.failures.saturating_add(1);
        self.back_off(now_ms, id);
    }

    /// Handles a corrupt batch at the log end offset by fetching it from another in-sync replica,
    /// trying them in turn, or by backing off if there is none.
    fn corrupt(
        &mut self,
        now_ms: u64,
        id: PartitionId,
        position: FollowerPosition,
        out: &mut Vec<FollowerOutput>,
    ) {
        let is_repair_free = self.repair.is_none();
        let partition = self.partition_mut(id);
        if partition.corrupt_at.replace(position.end) != Some(position.end) {
            let (partition, offset) = (partition.assignment.partition.clone(), position.end);
            out.push(FollowerOutput::Log(FollowerEvent::Corrupt { partition, offset }));
        }
        let followers = &partition.assignment.other_followers;
        let turn = (partition.failures as usize).checked_rem(followers.len());
        let follower = turn.and_then(|turn| followers.get(turn)).copied();
        partition.failures = partition.failures.saturating_add(1);
        let Some(follower) = follower.filter(|_| is_repair_free) else {
            return self.back_off(now_ms, id);
        };
        self.repair = Some((id, follower));
        self.set_state(id, State::Repairing(position.end));
        let request = self.repair_request(id, position);
        out.push(FollowerOutput::FetchFromFollower { follower, request });
    }

    /// Handles the response to [`FollowerOutput::FetchFromFollower`]; `None` if there was none.
    pub fn on_repair_fetched(
        &mut self,
        now: Tick,
        response: Option<Fetched>,
        out: &mut Vec<FollowerOutput>,
    ) {
        let (id, follower) = self.repair.take().expect("a repair fetch is in flight");
        // The partition may have been removed, or assigned again in a new leader epoch.
        let Some(partition) = self.partitions.get(&id) else { return };
        let State::Repairing(end) = partition.state else { return };
        let mut data = response.and_then(|response| response.partitions.into_iter().next());
        if let Some(data) = &mut data {
            drop_later_epochs(&mut data.records, partition.assignment.epoch);
        }
        let data = data
            .filter(|it| it.error_code == 0 && it.diverging.is_none() && !it.records.is_empty());
        let Some(FetchedPartition { records, expired, .. }) = data else {
            return self.back_off(now.monotonic_ms, id);
        };
        if partition.is_throttled() {
            out.push(FollowerOutput::CountThrottled(records.len()));
        }
        self.set_state(id, State::Supplied { end, follower, records, expired });
    }

    fn back_off(&mut self, now_ms: u64, id: PartitionId) {
        let until_ms = now_ms + self.partition_mut(id).backoff_ms();
        self.pause(id, until_ms);
    }

    fn pause(&mut self, id: PartitionId, until_ms: u64) {
        self.set_state(id, State::Paused { until_ms });
    }
}

/// Ends `records` before the first batch of a later leader epoch than `epoch`, that of the fetch.
/// Its sender has truncated its log and followed another leader while it sent the response, so the
/// batch need not continue this replica's log (KAFKA-18723).
fn drop_later_epochs(records: &mut Bytes, epoch: LeaderEpoch) {
    if Bug::LateResponseAppended.is_planted() {
        return;
    }
    let mut batches = BatchIter::new(records).map_while(Result::ok);
    let later = batches.find(|batch| batch.header.partition_leader_epoch > epoch);
    if let Some(position) = later.map(|batch| batch.position) {
        records.truncate(position);
    }
}
