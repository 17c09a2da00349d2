//! Combines the reads for one broker and isolation level into Fetch requests, so that a
//! subscription to any number of partitions needs only a few connections.
//!
//! A request in flight cannot take more partitions, so a new read needs a free connection. The last
//! free one is therefore used only for short polls: a new read never waits longer than one of them.
//! Reads that come back empty meanwhile wait for it too, and then share one long poll.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::messages::fetch_request::{FetchPartition, FetchTopic};
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ottla_client::machine::fetcher::AbortedTransactions;
use ottla_wire::base::{HashMap, HashSet, Offset, ProducerId};
use ottla_wire::record::{BatchIter, RecordError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::leaders::{Leader, PartitionId};
use crate::engine::EngineError;

/// The first Fetch version that identifies topics by id.
pub(super) const FETCH_VERSION: i16 = 13;

/// The maximum number of Fetch requests in flight per queue.
const MAX_FETCHES: usize = 4;

const LONG_POLL: Duration = Duration::from_millis(500);
const SHORT_POLL: Duration = Duration::from_millis(20);

/// The limit for the records of one response, unless a single read asks for more.
const RESPONSE_BYTES: u32 = 8 << 20;

/// The limit for a single read, well below the largest response that a connection accepts.
const MAX_READ_BYTES: u32 = 128 << 20;

/// Sent by the router to its actor: read from a remote leader. Replies when there are records or an
/// error, or at `wait_until`.
pub(super) struct RemoteRead {
    pub(super) id: PartitionId,
    pub(super) leader: Leader,
    pub(super) offset: Offset,
    pub(super) max_bytes: u32,
    pub(super) is_committed_only: bool,
    pub(super) wait_until: Instant,
    pub(super) reply: oneshot::Sender<Result<Fetched, EngineError>>,
}

/// What a leader returned for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::engine) struct Fetched {
    /// Whole record batches.
    pub(in crate::engine) records: Bytes,
    pub(in crate::engine) high_watermark: Offset,
    pub(in crate::engine) last_stable: Offset,
    pub(in crate::engine) log_start: Offset,
    /// Empty unless only committed records were asked for.
    pub(in crate::engine) aborted: AbortedTransactions,
}

impl RemoteRead {
    /// Whether the leader had records for this read.
    fn has_records_in(&self, fetched: &Fetched) -> bool {
        let end = if self.is_committed_only { fetched.last_stable } else { fetched.high_watermark };
        end > self.offset
    }
}

/// A read and its result.
pub(super) struct FinishedRead {
    pub(super) reply: oneshot::Sender<Result<Fetched, EngineError>>,
    pub(super) result: Result<Fetched, EngineError>,
}

/// The reads of one Fetch request. Reads of the same partition have the same parameters.
pub(super) struct InFlightFetch {
    reads: Vec<RemoteRead>,
    wait: Duration,
    is_short_poll: bool,
}

/// The reads for one broker that are not in a request.
#[derive(Default)]
pub(super) struct ReadQueue {
    waiting: VecDeque<RemoteRead>,
    in_flight: usize,
    has_short_poll: bool,
}

impl ReadQueue {
    pub(super) fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.waiting.is_empty()
    }

    pub(super) fn on_read(&mut self, read: RemoteRead) {
        // Cancelled reads must not pile up while the broker is unresponsive.
        if self.waiting.len() == self.waiting.capacity() {
            self.waiting.retain(|read| !read.reply.is_closed());
        }
        self.waiting.push_back(read);
    }

    /// Takes the reads for the next request, if one can be sent now.
    pub(super) fn next_fetch(&mut self, now: Instant) -> Option<InFlightFetch> {
        if self.has_short_poll {
            return None;
        }
        let mut requested = HashMap::default();
        let mut reads = Vec::new();
        for read in std::mem::take(&mut self.waiting) {
            if read.reply.is_closed() {
                continue;
            }
            // A request can name a partition only once.
            let parameters = (read.leader, read.offset, read.max_bytes);
            match *requested.entry(read.id).or_insert(parameters) == parameters {
                true => reads.push(read),
                false => self.waiting.push_back(read),
            }
        }
        let earliest = reads.iter().map(|read| read.wait_until).min()?;
        self.in_flight += 1;
        assert!(self.in_flight <= MAX_FETCHES, "the last request is a short poll");
        self.has_short_poll = self.in_flight == MAX_FETCHES;
        let longest = if self.has_short_poll { SHORT_POLL } else { LONG_POLL };
        let wait = earliest.saturating_duration_since(now).min(longest);
        Some(InFlightFetch { reads, wait, is_short_poll: self.has_short_poll })
    }

    /// Returns the reads that a response completes. The others wait for the next request.
    pub(super) fn on_response(
        &mut self,
        now: Instant,
        fetch: InFlightFetch,
        response: Result<FetchResponse, EngineError>,
    ) -> Vec<FinishedRead> {
        self.in_flight -= 1;
        self.has_short_poll &= !fetch.is_short_poll;
        let results = response.and_then(by_partition);
        let mut all = results.iter().flat_map(|results| results.values()).flatten();
        let has_records = all.any(|fetched| !fetched.records.is_empty());
        let (mut finished, mut left_out) = (Vec::new(), Vec::new());
        for read in fetch.reads {
            let result = match &results {
                Ok(all) => all.get(&read.id).cloned().unwrap_or(Err(EngineError::unexpected())),
                Err(error) => Err(error.clone()),
            };
            match result.as_ref().ok().filter(|fetched| fetched.records.is_empty()) {
                Some(empty) if has_records && read.has_records_in(empty) => {
                    left_out.push(read);
                }
                Some(_) if now < read.wait_until => self.waiting.push_back(read),
                _ => finished.push(FinishedRead { reply: read.reply, result }),
            }
        }
        // Records that did not fit go first next time: the first batch is returned at any size.
        left_out.into_iter().rev().for_each(|read| self.waiting.push_front(read));
        finished
    }
}

impl InFlightFetch {
    /// How long the broker may hold the request.
    pub(super) fn wait(&self) -> Duration {
        self.wait
    }

    pub(super) fn request(&self) -> FetchRequest {
        let limit = |bytes: u32| bytes.min(MAX_READ_BYTES).cast_signed();
        let mut seen = HashSet::default();
        let mut topics: Vec<FetchTopic> = Vec::new();
        for read in self.reads.iter().filter(|read| seen.insert(read.id)) {
            let partition = FetchPartition::default()
                .with_partition(read.id.index)
                .with_current_leader_epoch(read.leader.epoch.0)
                .with_fetch_offset(read.offset.0)
                .with_partition_max_bytes(limit(read.max_bytes));
            // The broker fills the response in request order, so only neighbours are merged.
            match topics.last_mut().filter(|topic| topic.topic_id == read.id.topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => {
                    let topic = FetchTopic::default().with_topic_id(read.id.topic_id);
                    topics.push(topic.with_partitions(vec![partition]));
                }
            }
        }
        let largest = self.reads.iter().map(|read| read.max_bytes).fold(RESPONSE_BYTES, u32::max);
        FetchRequest::default()
            .with_max_wait_ms(i32::try_from(self.wait.as_micros().div_ceil(1_000)).unwrap_or(0))
            .with_min_bytes(1)
            .with_isolation_level(self.reads.iter().any(|read| read.is_committed_only).into())
            .with_max_bytes(limit(largest))
            .with_session_epoch(-1)
            .with_topics(topics)
    }
}

type Results = HashMap<PartitionId, Result<Fetched, EngineError>>;

fn by_partition(response: FetchResponse) -> Result<Results, EngineError> {
    EngineError::check(response.error_code, None)?;
    let mut results = Results::default();
    for topic in response.responses {
        for data in topic.partitions {
            let id = PartitionId { topic_id: topic.topic_id, index: data.partition_index };
            results.insert(id, fetched(&data));
        }
    }
    Ok(results)
}

fn fetched(data: &PartitionData) -> Result<Fetched, EngineError> {
    EngineError::check(data.error_code, None)?;
    let records = data.records.as_deref().unwrap_or_default();
    let mut batches = BatchIter::new(records);
    // A response may end in the middle of a batch, but not of the first one.
    match batches.find_map(Result::err) {
        Some(RecordError::Truncated { .. }) if batches.position() > 0 => {}
        Some(error) => return Err(error.into()),
        None => {}
    }
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| (Offset(it.first_offset), ProducerId(it.producer_id.0)));
    Ok(Fetched {
        // A copy, so that one slow reader does not keep the whole response in memory.
        records: Bytes::copy_from_slice(&records[..batches.position()]),
        high_watermark: Offset(data.high_watermark),
        last_stable: Offset(data.last_stable_offset),
        log_start: Offset(data.log_start_offset),
        aborted: AbortedTransactions::new(aborted.collect()),
    })
}

#[cfg(test)]
#[path = "read_queue_tests.rs"]
mod tests;
