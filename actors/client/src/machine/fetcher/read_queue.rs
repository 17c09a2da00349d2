//! Combines reads at arbitrary offsets of one broker into Fetch requests, so that any number of
//! them needs only a few connections. Unlike the fetcher, it keeps no position and no buffer.
//!
//! A request in flight cannot take more partitions, so a new read needs a free connection. The last
//! free one is therefore used only for short polls: a new read never waits longer than one of them.
//! Reads that come back empty meanwhile wait for it too, and then share one long poll.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use kafka_protocol::messages::fetch_response::PartitionData;
use kafka_protocol::messages::{FetchRequest, FetchResponse};
use ottla_wire::base::{
    HashMap, HashSet, LeaderEpoch, Offset, ProducerId, TopicId, TopicPartition,
};
use ottla_wire::record::{BatchIter, RecordError};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::AbortedTransactions;
use super::session::{FetchParams, fetch_topics};
use crate::ClientError;

/// The error for a response without the partition that was asked for.
const MISSING: ReadError = ReadError::Refused(ResponseError::UnknownServerError);

/// The maximum number of Fetch requests in flight per queue.
const MAX_FETCHES: usize = 4;

const LONG_POLL: Duration = Duration::from_millis(500);
const SHORT_POLL: Duration = Duration::from_millis(20);

/// The limit for the records of one response, unless a single read asks for more.
const RESPONSE_BYTES: u32 = 8 << 20;

/// The limit for a single read, well below the largest response that a connection accepts.
const MAX_READ_BYTES: u32 = 128 << 20;

/// A read that ends when there are records or an error, or at `wait_until`.
pub struct RemoteRead {
    /// The partition.
    pub partition: TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The fetch offset.
    pub offset: Offset,
    /// The size limit, which the first batch may exceed.
    pub max_bytes: u32,
    /// The isolation level, which all reads of a queue share.
    pub is_committed_only: bool,
    /// When to end without records.
    pub wait_until: Instant,
    /// Closing this channel cancels the read.
    pub reply: oneshot::Sender<Result<Fetched, ReadError>>,
}

/// Why a read failed.
#[derive(Clone, Debug)]
pub enum ReadError {
    /// There was no usable response.
    Request(ClientError),
    /// The leader returned this error.
    Refused(ResponseError),
    /// The first batch is malformed.
    Record(RecordError),
}

/// What a leader returned for one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fetched {
    /// Whole record batches.
    pub records: Bytes,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The log start offset.
    pub log_start: Offset,
    /// Empty unless only committed records were asked for.
    pub aborted: AbortedTransactions,
}

impl RemoteRead {
    fn id(&self) -> (TopicId, i32) {
        (self.topic_id, self.partition.partition)
    }

    fn params(&self) -> FetchParams {
        let Self { topic_id, offset, leader_epoch, .. } = *self;
        let max_bytes = self.max_bytes.min(MAX_READ_BYTES).cast_signed();
        FetchParams { topic_id, offset, leader_epoch, max_bytes }
    }

    /// Whether the leader had records for this read.
    fn has_records_in(&self, fetched: &Fetched) -> bool {
        let end = if self.is_committed_only { fetched.last_stable } else { fetched.high_watermark };
        end > self.offset
    }
}

/// A read and its result.
pub struct FinishedRead {
    /// Where the result goes.
    pub reply: oneshot::Sender<Result<Fetched, ReadError>>,
    /// The result.
    pub result: Result<Fetched, ReadError>,
}

/// The reads of one Fetch request. Reads of the same partition have the same parameters.
pub struct InFlightFetch {
    reads: Vec<RemoteRead>,
    wait: Duration,
    is_short_poll: bool,
}

/// The reads for one broker that are not in a request.
#[derive(Default)]
pub struct ReadQueue {
    waiting: VecDeque<RemoteRead>,
    in_flight: usize,
    has_short_poll: bool,
}

impl ReadQueue {
    /// Whether no read waits or is in flight.
    pub fn is_idle(&self) -> bool {
        self.in_flight == 0 && self.waiting.is_empty()
    }

    /// Queues a read.
    pub fn on_read(&mut self, read: RemoteRead) {
        // Cancelled reads must not pile up while the broker is unresponsive.
        if self.waiting.len() == self.waiting.capacity() {
            self.waiting.retain(|read| !read.reply.is_closed());
        }
        self.waiting.push_back(read);
    }

    /// Takes the reads for the next request, if one can be sent now.
    pub fn next_fetch(&mut self, now: Instant) -> Option<InFlightFetch> {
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
            let parameters = read.params();
            match *requested.entry(read.id()).or_insert(parameters) == parameters {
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
    pub fn on_response(
        &mut self,
        now: Instant,
        fetch: InFlightFetch,
        response: Result<FetchResponse, ClientError>,
    ) -> Vec<FinishedRead> {
        self.in_flight -= 1;
        self.has_short_poll &= !fetch.is_short_poll;
        let results = response.map_err(ReadError::Request).and_then(by_partition);
        let mut all = results.iter().flat_map(|results| results.values()).flatten();
        let has_records = all.any(|fetched| !fetched.records.is_empty());
        let (mut finished, mut left_out) = (Vec::new(), Vec::new());
        for read in fetch.reads {
            let result = match &results {
                Ok(all) => all.get(&read.id()).cloned().unwrap_or(Err(MISSING)),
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
    pub fn wait(&self) -> Duration {
        self.wait
    }

    /// The request, for version [`FETCH_BY_ID`](super::FETCH_BY_ID).
    pub fn request(&self) -> FetchRequest {
        let mut seen = HashSet::default();
        let distinct = self.reads.iter().filter(|read| seen.insert(read.id()));
        let topics = fetch_topics(distinct.map(|read| (&read.partition, read.params())));
        let largest = self.reads.iter().map(|read| read.max_bytes).fold(RESPONSE_BYTES, u32::max);
        FetchRequest::default()
            .with_max_wait_ms(i32::try_from(self.wait.as_micros().div_ceil(1_000)).unwrap_or(0))
            .with_min_bytes(1)
            .with_isolation_level(self.reads.iter().any(|read| read.is_committed_only).into())
            .with_max_bytes(largest.min(MAX_READ_BYTES).cast_signed())
            .with_session_epoch(-1)
            .with_topics(topics)
    }
}

type Results = HashMap<(TopicId, i32), Result<Fetched, ReadError>>;

fn check(code: i16) -> Result<(), ReadError> {
    ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(ReadError::Refused(error)))
}

fn by_partition(response: FetchResponse) -> Result<Results, ReadError> {
    check(response.error_code)?;
    let mut results = Results::default();
    for topic in response.responses {
        for data in topic.partitions {
            results.insert((topic.topic_id, data.partition_index), fetched(&data));
        }
    }
    Ok(results)
}

fn fetched(data: &PartitionData) -> Result<Fetched, ReadError> {
    check(data.error_code)?;
    let records = data.records.as_deref().unwrap_or_default();
    let mut batches = BatchIter::new(records);
    // A response may end in the middle of a batch, but not of the first one.
    match batches.find_map(Result::err) {
        Some(RecordError::Truncated { .. }) if batches.position() > 0 => {}
        Some(error) => return Err(ReadError::Record(error)),
        None => {}
    }
    let aborted = data.aborted_transactions.iter().flatten();
    let aborted = aborted.map(|it| (Offset(it.first_offset), ProducerId(it.producer_id.0)));
    Ok(Fetched {
        // A copy, so that one slow reader does not keep the whole response in memory.
        records: Bytes::copy_from_slice(records.split_at(batches.position()).0),
        high_watermark: Offset(data.high_watermark),
        last_stable: Offset(data.last_stable_offset),
        log_start: Offset(data.log_start_offset),
        aborted: AbortedTransactions::new(aborted.collect()),
    })
}

#[cfg(test)]
#[path = "read_queue_tests.rs"]
mod tests;
