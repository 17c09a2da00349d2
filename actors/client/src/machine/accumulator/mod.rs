//! The producer state machine: it batches records, builds requests, and turns responses into
//! results.
//!
//! ```text
//! on_record ─► open batch ─► full, or linger is over ─► poll: one request for each leader
//!                  ▲                                        │
//!   (topic not     └── split, when the broker says ◄────────┤ on_response, on_no_response
//!    known yet:         that it is too large                │
//!    waits)             re-enqueued in order, for a retry ◄──┘
//! ```
//!
//! Guarantees: the records of a partition keep their order, even across retries. An idempotent
//! producer writes each record once. No record is retried later than `delivery.timeout.ms` after it
//! was accepted.
//!
//! The caller bounds memory. It passes in each record with a waiter, a value of type `W` that holds
//! the record's permit for buffer memory. The permit is released once the waiter is handed back
//! with the record's result.

mod batch;
mod config;
mod error;
mod queue;
mod responses;
mod sending;
mod sequence;
mod sequencer;

use std::collections::{BTreeMap, BTreeSet};

use batch::{Awaited, Batch};
use bytes::Bytes;
pub use config::AccumulatorConfig;
pub use error::ProduceError;
use ottla_wire::base::{
    BrokerId, HashMap, Offset, ProducerEpoch, ProducerId, Tick, TopicName, TopicPartition,
};
use ottla_wire::record::{BatchBuilder, Compression, Header};
use queue::Queue;
pub(crate) use responses::PartitionResponse;
pub use sequence::Sequence;
pub use sequencer::Sequencer;

use super::{Metadata, Partitioner};

/// A record to be sent.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewRecord {
    /// The destination topic.
    pub topic: String,
    /// The destination partition; `None` lets the partitioner choose.
    pub partition: Option<i32>,
    /// The timestamp in milliseconds since the Unix epoch; `None` uses the time at which the
    /// producer accepts the record.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers.
    pub headers: Vec<Header>,
}

impl NewRecord {
    /// Creates a record without a key.
    #[must_use]
    pub fn new(topic: impl Into<String>, value: impl Into<Bytes>) -> Self {
        let (topic, value) = (topic.into(), Some(value.into()));
        Self { topic, partition: None, timestamp: None, key: None, value, headers: Vec::new() }
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Bytes>) -> Self {
        self.key = Some(key.into());
        self
    }

    /// The estimated size of the record in bytes, slightly more than its encoded size.
    #[must_use]
    pub fn weight(&self) -> usize {
        /// The bytes added to a record's estimated size for its length fields, offset and timestamp
        /// deltas, and attributes.
        const OVERHEAD: usize = 32;
        let length = |field: &Option<Bytes>| field.as_ref().map_or(0, Bytes::len);
        let headers = self.headers.iter();
        let headers = headers.map(|h| h.key.len() + length(&h.value) + 10).sum::<usize>();
        OVERHEAD + length(&self.key) + length(&self.value) + headers
    }
}

/// Records that the caller has encoded.
#[derive(Debug)]
pub struct EncodedBatch {
    /// The records, not compressed yet.
    pub records: BatchBuilder,
    /// Replaces the producer's `compression.type`.
    pub compression: Option<Compression>,
}

impl From<BatchBuilder> for EncodedBatch {
    fn from(records: BatchBuilder) -> Self {
        Self { records, compression: None }
    }
}

/// The location of a record that was written.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition.
    pub partition: TopicPartition,
    /// The offset; [`Offset::NONE`] with acks=0, or if the batch was a duplicate.
    pub offset: Offset,
    /// The timestamp that the record has in the log.
    pub timestamp: i64,
}

/// One batch of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PartitionBatch {
    /// The destination partition.
    pub partition: TopicPartition,
    /// The encoded batch.
    pub records: Bytes,
    /// Whether the batch must only go to a broker that checks its expected offset.
    pub is_conditional: bool,
}

/// An action for the actor to perform.
#[derive(Debug, PartialEq)]
pub(crate) enum Output<W> {
    /// Send these batches, at most one per partition, and report the response under `id`.
    Send {
        /// The request id.
        id: u64,
        /// The leader of all these partitions.
        node: BrokerId,
        /// The batches.
        batches: Vec<PartitionBatch>,
    },
    /// A record has completed.
    Done {
        /// The value that the caller passed in with the record, to identify who waits for its
        /// result.
        waiter: W,
        /// The record's location, or the error.
        result: Result<RecordMetadata, ProduceError>,
    },
    /// A conditional batch was rejected.
    Mismatch {
        /// The value that the caller passed in with the batch.
        waiter: W,
        /// The partition's log end offset.
        end: Offset,
    },
    /// Refresh the metadata of this topic.
    NeedMetadata(TopicName),
    /// Request a producer id.
    NeedProducerId,
    /// All records accepted before the flush with this token have completed.
    Flushed(u64),
}

/// The outputs of one or more calls, in order.
pub(crate) type Outputs<W> = Vec<Output<W>>;

/// A record that waits for its topic's metadata.
struct Unresolved<W> {
    number: u64,
    accepted_ms: u64,
    record: NewRecord,
    /// Set if the record stands for a batch of its own.
    whole: Option<WholeBatch>,
    waiter: W,
}

/// Records that are sent as one batch, with one waiter.
enum WholeBatch {
    /// The records after the first of a conditional batch.
    Conditional(Vec<NewRecord>),
    /// A batch that the caller encoded. The accompanying record only names the partition.
    Encoded(Box<EncodedBatch>),
}

/// The records that wait for one topic, in order.
struct Waiting<W> {
    /// The topic's partition count when these records were last checked.
    partitions: usize,
    records: Vec<Unresolved<W>>,
}

/// The state of the producer id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ProducerIdState {
    /// The producer is not idempotent.
    NotNeeded,
    Missing,
    Requested,
    Known(ProducerId, ProducerEpoch),
    /// Assigned by a transaction coordinator, which alone may bump the epoch.
    Transactional(ProducerId, ProducerEpoch),
}

/// Tracks records from acceptance to completion.
pub(crate) struct Accumulator<W> {
    config: AccumulatorConfig,
    partitioner: Partitioner,
    unresolved: BTreeMap<TopicName, Waiting<W>>,
    partitions: BTreeMap<TopicPartition, Queue<W>>,
    /// Partitions with batches to send.
    busy: BTreeSet<TopicPartition>,
    /// The broker and partitions of each in-flight request.
    requests: HashMap<u64, (BrokerId, Vec<TopicPartition>)>,
    /// The number of in-flight requests per broker.
    in_flight: HashMap<BrokerId, usize>,
    identity: ProducerIdState,
    next_number: u64,
    next_request: u64,
    /// Counts the incomplete batches and unbatched records, keyed by the number of their first
    /// record. Records are numbered in the order in which they were accepted.
    outstanding: BTreeMap<u64, usize>,
    /// Batches whose first record has a number below this are sent without waiting for `linger.ms`.
    /// Records are numbered in the order in which they were accepted.
    no_linger_before: u64,
    /// The time of the last poll.
    polled_ms: u64,
    /// Pending flushes as (record number, the caller's flush token). A flush completes once all
    /// records accepted before that record number have completed.
    flushes: Vec<(u64, u64)>,
}

impl<W> Accumulator<W> {
    /// Creates an empty accumulator. `seed` seeds the choice of partition for records without a
    /// key.
    #[must_use]
    pub(crate) fn new(config: AccumulatorConfig, seed: u64) -> Self {
        let identity =
            if config.idempotent { ProducerIdState::Missing } else { ProducerIdState::NotNeeded };
        let (strategy, ignore) = (config.strategy, config.ignore_keys);
        Self {
            partitioner: Partitioner::new(strategy, config.batch_size, ignore, seed),
            config,
            unresolved: BTreeMap::new(),
            partitions: BTreeMap::new(),
            busy: BTreeSet::new(),
            requests: HashMap::default(),
            in_flight: HashMap::default(),
            identity,
            next_number: 0,
            next_request: 0,
            outstanding: BTreeMap::new(),
            no_linger_before: 0,
            polled_ms: 0,
            flushes: Vec::new(),
        }
    }

    /// Whether every record has completed.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.outstanding.is_empty()
    }

    /// Accepts a record.
    pub(crate) fn on_record(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        record: NewRecord,
        waiter: W,
        out: &mut Outputs<W>,
    ) {
        let (number, accepted_ms) = (self.next_number, now.monotonic_ms);
        self.accept(
            now,
            metadata,
            Unresolved { number, accepted_ms, record, whole: None, waiter },
            out,
        );
    }

    /// Accepts the records of a conditional batch. The first has the partition and the expected
    /// offset, and its result stands for all.
    pub(crate) fn on_conditional(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        record: NewRecord,
        rest: Vec<NewRecord>,
        waiter: W,
        out: &mut Outputs<W>,
    ) {
        let (number, accepted_ms) = (self.next_number, now.monotonic_ms);
        let whole = Some(WholeBatch::Conditional(rest));
        self.accept(now, metadata, Unresolved { number, accepted_ms, record, whole, waiter }, out);
    }

    /// Accepts an encoded batch. The result of its first record stands for all.
    pub(crate) fn on_batch(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        to: &TopicPartition,
        batch: EncodedBatch,
        waiter: W,
        out: &mut Outputs<W>,
    ) {
        let (topic, partition) = (to.topic.to_string(), Some(to.partition));
        let record = NewRecord { topic, partition, ..NewRecord::default() };
        let (number, accepted_ms) = (self.next_number, now.monotonic_ms);
        let whole = Some(WholeBatch::Encoded(Box::new(batch)));
        self.accept(now, metadata, Unresolved { number, accepted_ms, record, whole, waiter }, out);
    }

    fn accept(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        waiting: Unresolved<W>,
        out: &mut Outputs<W>,
    ) {
        let rest = match &waiting.whole {
            None => 0,
            Some(WholeBatch::Conditional(rest)) => rest.iter().map(NewRecord::weight).sum(),
            Some(WholeBatch::Encoded(batch)) => batch.records.size_in_bytes(),
        };
        let (size, limit) = (waiting.record.weight() + rest, self.config.max_request_size);
        if size > limit {
            let result = Err(ProduceError::TooLarge { size, limit });
            out.push(Output::Done { waiter: waiting.waiter, result });
            return;
        }
        self.next_number += 1;
        *self.outstanding.entry(waiting.number).or_insert(0) += 1;
        self.append_waiting(now, metadata, &waiting.record.topic);
        if let Some(waiting) = self.append_record(now, metadata, waiting) {
            let topic = TopicName::from(waiting.record.topic.as_str());
            out.push(Output::NeedMetadata(TopicName::clone(&topic)));
            let partitions = partitions_of(metadata, &topic);
            let empty = || Waiting { partitions, records: Vec::new() };
            self.unresolved.entry(topic).or_insert_with(empty).records.push(waiting);
        }
    }

    /// Re-examines the records that wait for metadata. `failed` lists the topics that could not be
    /// described, with their error codes.
    pub(crate) fn on_metadata(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        failed: &[(TopicName, i16)],
        out: &mut Outputs<W>,
    ) {
        for (topic, code) in failed {
            let error = ProduceError::from_code(*code);
            if !error.is_retriable() {
                let waiting = self.unresolved.remove(topic);
                self.fail(waiting.map(|waiting| waiting.records).unwrap_or_default(), error, out);
            }
        }
        let topics: Vec<TopicName> = self.unresolved.keys().cloned().collect();
        for topic in topics {
            self.append_waiting(now, metadata, &topic);
        }
        self.finish_flushes(out);
    }

    /// Moves the records that wait for a topic's metadata into batches, if the topic's partition
    /// count has changed. This also runs before each new record is appended: metadata may arrive
    /// before [`Self::on_metadata`] is called, and new records must not overtake the waiting ones.
    fn append_waiting(&mut self, now: Tick, metadata: &Metadata, topic: &str) {
        let partitions = partitions_of(metadata, topic);
        let changed = self.unresolved.get(topic).is_some_and(|one| one.partitions != partitions);
        if !changed {
            return;
        }
        let Some((topic, waiting)) = self.unresolved.remove_entry(topic) else { return };
        let left =
            waiting.records.into_iter().filter_map(|one| self.append_record(now, metadata, one));
        let records: Vec<_> = left.collect();
        if !records.is_empty() {
            self.unresolved.insert(topic, Waiting { partitions, records });
        }
    }

    /// The topics whose metadata some records are waiting for.
    pub(crate) fn unresolved_topics(&self) -> impl Iterator<Item = &TopicName> {
        self.unresolved.keys()
    }

    /// Sets the producer id and epoch that a broker assigned.
    pub(crate) fn on_producer_id(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        self.identity = ProducerIdState::Known(id, epoch);
    }

    /// Sets the producer id and epoch for transactional batches. If they have changed, the
    /// sequences restart at 0.
    pub(crate) fn use_transactional_producer(&mut self, id: ProducerId, epoch: ProducerEpoch) {
        let identity = ProducerIdState::Transactional(id, epoch);
        if std::mem::replace(&mut self.identity, identity) != identity {
            assert!(self.is_idle(), "the epoch changes only between transactions");
            self.partitions.clear();
        }
    }

    /// The partitions that have batches to send.
    pub(crate) fn busy_partitions(&self) -> impl Iterator<Item = &TopicPartition> {
        self.busy.iter()
    }

    /// Fails all records that are not in flight, including those that wait for a retry.
    pub(crate) fn fail_unsent(&mut self, error: ProduceError, out: &mut Outputs<W>) {
        for (_, waiting) in std::mem::take(&mut self.unresolved) {
            self.fail(waiting.records, error, out);
        }
        for partition in std::mem::take(&mut self.busy) {
            let queue = self.partitions.get_mut(&partition);
            for batch in queue.map(|queue| queue.take_older_than(u64::MAX)).unwrap_or_default() {
                self.complete_batch(&partition, batch, Err(error), out);
            }
        }
        self.finish_flushes(out);
    }

    /// Handles a failed producer id request. A retriable error causes another request; any other
    /// fails all records.
    pub(crate) fn on_producer_id_error(&mut self, error: ProduceError, out: &mut Outputs<W>) {
        self.identity = ProducerIdState::Missing;
        if !error.is_retriable() {
            self.abort(error, out);
        }
    }

    /// Makes all lingering batches ready to send.
    pub(crate) fn skip_linger(&mut self) {
        self.no_linger_before = self.next_number;
        for partition in &self.busy {
            if let Some(queue) = self.partitions.get_mut(partition) {
                queue.close_open();
            }
        }
    }

    /// Makes all records ready to send. [`Output::Flushed`] is emitted once they have completed.
    pub(crate) fn on_flush(&mut self, token: u64, out: &mut Outputs<W>) {
        self.skip_linger();
        self.flushes.push((self.next_number, token));
        self.finish_flushes(out);
    }

    /// Fails all incomplete records.
    pub(crate) fn abort(&mut self, error: ProduceError, out: &mut Outputs<W>) {
        for (_, waiting) in std::mem::take(&mut self.unresolved) {
            self.fail(waiting.records, error, out);
        }
        for (partition, mut queue) in std::mem::take(&mut self.partitions) {
            for batch in queue.take_all() {
                self.complete_batch(&partition, batch, Err(error), out);
            }
        }
        self.busy.clear();
        self.requests.clear();
        self.in_flight.clear();
        self.finish_flushes(out);
    }

    /// Appends a record to its partition's batch. Returns the record if its topic or partition is
    /// unknown.
    fn append_record(
        &mut self,
        now: Tick,
        metadata: &Metadata,
        mut waiting: Unresolved<W>,
    ) -> Option<Unresolved<W>> {
        let known = metadata.named_topic(&waiting.record.topic);
        let Some((name, topic)) = known else { return Some(waiting) };
        let count = i32::try_from(topic.partitions.len()).unwrap_or(i32::MAX);
        let record = &mut waiting.record;
        let picked = match record.partition {
            Some(partition) => (0..count).contains(&partition).then_some(partition),
            None => {
                let queues = &self.partitions;
                self.partitioner.pick(name, record.key.as_deref(), count, |index| {
                    let partition = TopicPartition::new(TopicName::clone(name), index);
                    metadata.leader(&partition)?;
                    Some(queues.get(&partition).map_or(0, Queue::len))
                })
            }
        };
        let Some(index) = picked else { return Some(waiting) };
        let partition = TopicPartition::new(TopicName::clone(name), index);
        let timestamp = *record.timestamp.get_or_insert(now.wall_ms);
        let weight = record.weight();
        let queue = self.partitions.entry(partition.clone()).or_default();
        if waiting.whole.is_some() {
            queue.close_open();
        }
        let limit = self.config.batch_size;
        let joined = match &waiting.whole {
            // An empty batch must fail alone.
            Some(WholeBatch::Encoded(batch)) if !batch.records.is_empty() => {
                let limit = limit.min(self.config.max_request_size / 2);
                queue.newest().is_some_and(|it| it.has_room_for(batch, limit))
            }
            _ => queue.open_for(weight, limit),
        };
        let number = waiting.number;
        if !joined {
            queue.push(Batch::open(number, waiting.accepted_ms));
        }
        let batch = queue.newest().expect("a batch was joined or begun");
        match waiting.whole {
            None => batch.append(&waiting.record, timestamp, waiting.waiter),
            Some(whole) => batch.append_whole(&waiting.record, whole, now.wall_ms, waiting.waiter),
        }
        let full = queue.close_full(self.config.batch_size);
        if joined {
            // The record joined an existing batch, which `outstanding` already counts under the
            // number of its first record. So remove this record's own entry.
            self.untrack(number);
        }
        self.busy.insert(partition);
        self.partitioner.produced(name, index, weight, full || !joined);
        None
    }

    fn fail(&mut self, records: Vec<Unresolved<W>>, error: ProduceError, out: &mut Outputs<W>) {
        for record in records {
            self.untrack(record.number);
            out.push(Output::Done { waiter: record.waiter, result: Err(error) });
        }
    }

    /// Completes every record of a batch.
    fn complete_batch(
        &mut self,
        partition: &TopicPartition,
        batch: Batch<W>,
        result: Result<(Offset, i64), ProduceError>,
        out: &mut Outputs<W>,
    ) {
        self.untrack(batch.number());
        for Awaited { waiter, timestamp, index } in batch.into_waiters() {
            let result = result.map(|(base, appended)| RecordMetadata {
                partition: partition.clone(),
                offset: if base == Offset::NONE { base } else { base.plus(index as i64) },
                timestamp: if appended < 0 { timestamp } else { appended },
            });
            out.push(Output::Done { waiter, result });
        }
    }

    fn untrack(&mut self, number: u64) {
        if let Some(count) = self.outstanding.get_mut(&number) {
            *count -= 1;
            if *count == 0 {
                self.outstanding.remove(&number);
            }
        }
    }

    fn finish_flushes(&mut self, out: &mut Outputs<W>) {
        let oldest = self.outstanding.keys().next().copied().unwrap_or(u64::MAX);
        self.flushes.retain(|(until, token)| {
            let waits = oldest < *until;
            if !waits {
                out.push(Output::Flushed(*token));
            }
            waits
        });
    }
}

fn partitions_of(metadata: &Metadata, topic: &str) -> usize {
    metadata.named_topic(topic).map_or(0, |(_, topic)| topic.partitions.len())
}

#[cfg(test)]
mod tests;
