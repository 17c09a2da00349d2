//! Handles the source's responses and the results of local writes.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchResponse, ListOffsetsResponse, MetadataResponse};
use ottla_wire::base::{BrokerId, HashMap, LeaderEpoch, Offset, Tick, TopicId};
use ottla_wire::codec::reason;
use ottla_wire::dropped_jobs;
use ottla_wire::record::{BatchHeader, BatchIter};

use super::batches::{Rejection, find_new, is_same_history};
use super::machine::{Exchange, command};
use super::partition::{Partition, SourceLeader, State};
use super::{
    LogEnd, MirrorCommand, MirrorMachine, MirrorOutput, MirrorWrite, SourceBroker, StopReason,
    Ticket,
};
use crate::partition::PartitionError;

/// The pause between two Metadata requests, and after one that has failed.
const METADATA_BACKOFF_MS: u64 = 250;
const UNREACHABLE_BACKOFF_MS: u64 = 1_000;

/// The number of responses after which deletions are repeated, in case one has failed.
const DELETE_AGAIN_AFTER: u64 = 1_024;

/// What a partition's part of a fetch response leads to.
enum Step {
    Nothing,
    Append(Bytes),
    RaiseEpoch(LeaderEpoch),
}

fn check(code: i16) -> Result<(), String> {
    match ResponseError::try_from_code(code) {
        None => Ok(()),
        Some(ResponseError::TopicAuthorizationFailed) => {
            Err("the source denies access: the mirror's user needs Read on the topic".to_owned())
        }
        Some(error) => Err(format!("the source responds: {}", reason(error))),
    }
}

impl MirrorMachine {
    /// Handles the response to [`MirrorOutput::Metadata`], or the reason why there is none.
    pub fn on_metadata(&mut self, now: Tick, response: Result<MetadataResponse, String>) {
        self.awaits_metadata = false;
        self.metadata_at_ms = now.monotonic_ms + METADATA_BACKOFF_MS;
        let response = response.and_then(|response| match response.cluster_id.as_deref() {
            Some(id) if !self.cluster_id.is_empty() && id != self.cluster_id => {
                Err(format!("the source's address now leads to another cluster, {id}"))
            }
            _ => Ok(response),
        });
        let wanted = self
            .partitions
            .values_mut()
            .filter(|it| it.leader.is_none() && !it.assignment.is_paused);
        let response = match response {
            Ok(response) => response,
            Err(why) => {
                self.metadata_at_ms = now.monotonic_ms + UNREACHABLE_BACKOFF_MS;
                return wanted.for_each(|it| _ = it.note_failure(now, why.clone()));
            }
        };
        for listed in &response.brokers {
            let Ok(port) = u16::try_from(listed.port) else { continue };
            let id = BrokerId(listed.node_id.0);
            let broker = SourceBroker { id, host: listed.host.to_string(), port };
            let known = self.exchanges.entry(id).and_modify(|it| it.broker = broker.clone());
            let requested = Vec::new();
            known.or_insert(Exchange { broker, requested, is_busy: false, is_active: false });
        }
        let topics = response.topics.iter();
        let topics: HashMap<_, _> =
            topics.filter_map(|it| Some((it.name.as_ref()?.as_str(), it))).collect();
        for partition in wanted {
            let assignment = &partition.assignment;
            let Some(topic) = topics.get(&*assignment.partition.topic) else { continue };
            let leader = check(topic.error_code).and_then(|()| {
                let ids = [topic.topic_id, assignment.source_topic_id];
                if topic.topic_id != assignment.source_topic_id && !ids.contains(&TopicId::nil()) {
                    return Err("the source has another topic of this name".to_owned());
                }
                let index = assignment.partition.partition;
                let found = topic.partitions.iter().find(|it| it.partition_index == index);
                let leader = found.map(|it| SourceLeader {
                    broker: BrokerId(it.leader_id.0),
                    epoch: LeaderEpoch(it.leader_epoch),
                });
                let leader = leader.filter(|it| self.exchanges.contains_key(&it.broker));
                leader.ok_or_else(|| "the partition has no leader in the source".to_owned())
            });
            match leader {
                Ok(leader) => partition.leader = Some(leader),
                Err(why) => _ = partition.note_failure(now, why),
            }
        }
        self.exchanges.retain(|id, exchange| {
            exchange.is_busy
                || response.brokers.iter().any(|it| it.node_id.0 == id.0)
                || self.partitions.values().any(|it| it.leader.is_some_and(|it| it.broker == *id))
        });
    }

    /// Ends the request to `broker`, and returns its partitions.
    fn finish(&mut self, broker: BrokerId) -> Vec<Ticket> {
        let exchange = self.exchanges.get_mut(&broker).expect("a busy exchange is kept");
        exchange.is_busy = false;
        std::mem::take(&mut exchange.requested)
    }

    fn apply(&mut self, broker: BrokerId, commands: Vec<MirrorCommand>) -> Option<MirrorOutput> {
        let exchange = self.exchanges.get_mut(&broker)?;
        exchange.is_active = !commands.is_empty();
        exchange.is_busy = exchange.is_active;
        exchange.is_busy.then_some(MirrorOutput::Apply { source: Some(broker), commands })
    }

    /// Handles a request to `broker` that has failed as a whole.
    pub fn on_failure(&mut self, now: Tick, broker: BrokerId, why: &str) {
        for ticket in self.finish(broker) {
            if let Some(partition) = self.partitions.get_mut(&ticket) {
                partition.fail_at_source(now, format!("source broker {broker}: {why}"));
            }
        }
    }

    /// Handles the response to [`MirrorOutput::Fetch`].
    pub fn on_fetched(
        &mut self,
        now: Tick,
        broker: BrokerId,
        response: &FetchResponse,
        out: &mut Vec<MirrorOutput>,
    ) {
        if let Err(why) = check(response.error_code) {
            return self.on_failure(now, broker, &why);
        }
        // A topic has either its name or its id, depending on the version.
        let mut answers = HashMap::default();
        let mut bytes = 0;
        for topic in &response.responses {
            for data in &topic.partitions {
                bytes += data.records.as_ref().map_or(0, Bytes::len) as u64;
                answers.insert((topic.topic.as_str(), topic.topic_id, data.partition_index), data);
            }
        }
        self.count_response(now, bytes);
        let mut commands = Vec::new();
        let mut raises = Vec::new();
        // Until a partition has returned records, no size limit keeps the next from doing so.
        let mut has_room = response.throttle_time_ms == 0;
        for ticket in self.finish(broker) {
            let Some(partition) = self.partitions.get_mut(&ticket) else {
                has_room = false;
                continue;
            };
            partition.state = State::Ready;
            let assignment = partition.assignment.clone();
            let index = assignment.partition.partition;
            let by_id = answers.get(&("", assignment.source_topic_id, index));
            let by_name = || answers.get(&(&*assignment.partition.topic, TopicId::nil(), index));
            // A response that a quota has throttled has no partitions.
            let Some(data) = by_id.or_else(by_name).copied() else { continue };
            has_room &= data.records.as_ref().is_none_or(Bytes::is_empty);
            let is_exhausted = has_room && data.preferred_read_replica.0 < 0;
            let step = partition.on_fetched(now, data, is_exhausted);
            let start = Offset(data.log_start_offset).min(partition.end());
            let is_sound = step.is_ok() && data.error_code == 0 && partition.is_verified;
            if is_sound && start > partition.deleted_to {
                partition.deleted_to = start;
                out.push(MirrorOutput::DeleteRecords(assignment.clone(), start));
            }
            match step {
                Ok(Step::Nothing) => {}
                Ok(Step::Append(records)) => {
                    partition.served_in = self.responses;
                    let write = MirrorWrite::Append { from: partition.end(), records };
                    let dropped_end = dropped_jobs::end(&data.unknown_tagged_fields);
                    commands
                        .push(MirrorCommand { dropped_end, ..command(ticket, partition, write) });
                }
                Ok(Step::RaiseEpoch(epoch)) => {
                    partition.fail(now, format!("the local leader epoch is not above {epoch} yet"));
                    raises.push((assignment.clone(), epoch));
                }
                Err(Rejection::Malformed(why)) => {
                    let end = partition.end();
                    partition.fail(now, format!("the source's batch at {end} is corrupt: {why}"));
                }
                Err(Rejection::Stop(reason)) => out.push(partition.stop(now, reason)),
            }
        }
        if !raises.is_empty() {
            out.push(MirrorOutput::RaiseEpochs(raises));
        }
        out.extend(self.apply(broker, commands));
    }

    fn count_response(&mut self, now: Tick, bytes: u64) {
        /// The unused time that the throttle credits, so that round trips do not lower the rate.
        const CREDIT_MS: u64 = 250;
        self.responses += 1;
        if self.responses.is_multiple_of(DELETE_AGAIN_AFTER) {
            self.partitions.values_mut().for_each(|it| it.deleted_to = Offset::ZERO);
        }
        self.fetched_bytes += bytes;
        if let Some(rate) = self.rate {
            let earliest_us = now.monotonic_ms.saturating_sub(CREDIT_MS) * 1_000;
            self.fetch_at_us = self.fetch_at_us.max(earliest_us) + bytes * 1_000_000 / rate;
        }
    }

    /// Handles the response to [`MirrorOutput::ListOffsets`].
    pub fn on_listed(
        &mut self,
        now: Tick,
        broker: BrokerId,
        response: &ListOffsetsResponse,
        out: &mut Vec<MirrorOutput>,
    ) {
        let mut answers = HashMap::default();
        for topic in &response.topics {
            for found in &topic.partitions {
                let start = check(found.error_code).map(|()| Offset(found.offset));
                answers.insert((topic.name.as_str(), found.partition_index), start);
            }
        }
        let mut commands = Vec::new();
        for ticket in self.finish(broker) {
            let Some(partition) = self.partitions.get_mut(&ticket) else { continue };
            let name = partition.assignment.partition.clone();
            let end = partition.end();
            let is_same_topic =
                partition.is_verified || !partition.assignment.source_topic_id.is_nil();
            match answers.get(&(&*name.topic, name.partition)).cloned() {
                Some(Ok(start)) if start > end && !is_same_topic => {
                    out.push(partition.stop(now, StopReason::StartsLater(start)));
                }
                Some(Ok(start)) if start > end => {
                    partition.state = State::Locating;
                    let has_begun = end > Offset::ZERO || partition.source_end.is_some();
                    let restart = command(ticket, partition, MirrorWrite::StartAt(start));
                    commands
                        .push(MirrorCommand { missed: has_begun.then_some(end..start), ..restart });
                }
                // The source has deleted the batch that was to be compared.
                Some(Ok(start)) if start == end => {
                    partition.state = State::Ready;
                    partition.is_verified = true;
                }
                Some(Ok(Offset(0..))) => out.push(partition.stop(now, StopReason::Truncated(end))),
                Some(Err(why)) => partition.fail_at_source(now, why),
                Some(Ok(_)) | None => {
                    partition.fail_at_source(now, "the source gives no start offset".to_owned());
                }
            }
        }
        out.extend(self.apply(broker, commands));
    }

    /// Handles the results of [`MirrorOutput::Apply`].
    pub fn on_applied(
        &mut self,
        now: Tick,
        source: Option<BrokerId>,
        results: Vec<(Ticket, Result<LogEnd, PartitionError>)>,
    ) {
        if let Some(broker) = source {
            self.finish(broker);
        }
        for (ticket, result) in results {
            let Some(partition) = self.partitions.get_mut(&ticket) else { continue };
            match (partition.state, result) {
                (_, Err(error)) => partition.fail(now, format!("cannot write the copy: {error}")),
                (State::Appending(last), Ok(end)) if end.offset == last.next_offset() => {
                    partition.end = Some(end.offset);
                    partition.last_batch = Some(last);
                    partition.on_copied(now);
                }
                (State::Appending(_), Ok(LogEnd { offset, .. })) => {
                    let why = format!("the source's batch at {offset} is corrupt or does not fit");
                    partition.fail(now, why);
                }
                (_, Ok(end)) => partition.on_located(now, end),
            }
        }
    }
}

impl Partition {
    /// Until the metadata shows the stop, the partition keeps finding the reason again.
    fn stop(&mut self, now: Tick, reason: StopReason) -> MirrorOutput {
        self.fail_at_source(now, reason.to_string());
        MirrorOutput::Stop(self.assignment.clone(), reason)
    }

    /// `is_exhausted` says that the source has sent no batch although it could have.
    fn on_fetched(
        &mut self,
        now: Tick,
        data: &PartitionData,
        is_exhausted: bool,
    ) -> Result<Step, Rejection> {
        if data.error_code == ResponseError::OffsetOutOfRange.code() {
            self.state = State::OutOfRange;
            return Ok(Step::Nothing);
        }
        if let Err(why) = check(data.error_code) {
            self.fail_at_source(now, why);
            return Ok(Step::Nothing);
        }
        let end = self.end();
        if data.diverging_epoch.end_offset >= 0 {
            let offset = Offset(data.diverging_epoch.end_offset).min(end);
            return Err(Rejection::Stop(StopReason::Diverged(offset)));
        }
        let has_last_batch = self.fetch_offset() < end;
        self.source_end = Some(Offset(data.high_watermark));
        let mut records = data.records.clone().unwrap_or_default();
        if self.is_ahead() {
            self.note_failure(now, "the source's high watermark is behind the copy".to_owned());
            return Ok(Step::Nothing);
        }
        if is_exhausted && self.end < self.source_end {
            let Some(empty_batch) = self.on_empty_tail() else {
                self.fail(now, "the source returns no records below its high watermark".to_owned());
                return Ok(Step::Nothing);
            };
            records = empty_batch;
            // If the source has a batch there after all, the next comparison stops the copy.
            self.is_verified = false;
        } else if let Some(ours) = self.last_batch.filter(|_| !self.is_verified) {
            // The source may have sent nothing but the first header.
            let first = BatchHeader::parse_any(&records).ok();
            let whole = BatchIter::new(&records).map_while(Result::ok).map(|it| it.header);
            let theirs = first.into_iter().chain(whole).find(|it| it.next_offset() >= end);
            let Some(theirs) = theirs.filter(|_| has_last_batch) else {
                // Compaction may have left nothing to compare with until the next write.
                if self.is_compacted() && self.source_end == self.end {
                    self.on_copied(now);
                }
                return Ok(Step::Nothing);
            };
            let is_cleaned = self.is_compacted() || self.assignment.may_drop_jobs;
            if !is_same_history(&ours, &theirs, is_cleaned) {
                return Err(Rejection::Stop(StopReason::Diverged(ours.last_offset())));
            }
            self.is_verified = true;
        }
        let Some(new) = find_new(&records, end, self.last_batch.as_ref())? else {
            if self.source_end == self.end {
                self.on_copied(now);
            }
            return Ok(Step::Nothing);
        };
        if let Some(offset) = new.first_gap.filter(|_| self.may_miss_tombstones(now)) {
            return Err(Rejection::Stop(StopReason::MissedTombstones(offset)));
        }
        if new.max_epoch >= self.assignment.leader_epoch {
            return Ok(Step::RaiseEpoch(new.max_epoch));
        }
        self.state = State::Appending(new.last);
        Ok(Step::Append(records.slice(new.bytes)))
    }
}
