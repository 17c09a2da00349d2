//! Groups queued writes into record batches.
//!
//! Batches are sent in rounds, and what is queued during one round shares the next. A batch has
//! one producer, so each transactional write and each marker needs its own; sending them together
//! lets them share one round trip to the followers.

use std::collections::VecDeque;

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::base::{LeaderEpoch, Offset, Tick};
use ottla_wire::record::{BatchBuilder, Compression, Marker};

use super::outbox::encode;
use super::{Coordinator, EncodedRecord, Origin, RuntimeSettings, Sequence, Transaction};

/// The maximum number of batches in a round.
const MAX_BATCHES: usize = 256;

/// What a batch holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Records outside any transaction.
    Plain,
    /// Records of this transaction.
    Transactional(Transaction),
    /// The end of a transaction.
    Marker {
        /// The marker.
        marker: Marker,
        /// Whether the marker's epoch is one above that of its transaction (KIP-890).
        bumps_epoch: bool,
    },
}

/// A batch to append with `acks=all`, after those that were output before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    /// Identifies the append when its result is reported.
    pub id: u64,
    /// What the batch holds.
    pub content: Content,
    /// The encoded batch.
    pub batch: Bytes,
}

/// The result of an [`Append`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AppendResult {
    /// The batch is committed, at this base offset.
    Committed(Offset),
    /// The batch is in the leader's log at this base offset, but was not committed in time.
    Uncommitted(Offset),
    /// The batch is not in the log.
    Rejected(ResponseError),
    /// The batch may be in the log, and may yet be committed.
    Unknown(ResponseError),
}

/// Why an append failed, in the partition's terms.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AppendFailure(pub ResponseError);

impl AppendFailure {
    /// The error code for a coordinator's client (Kafka: `CoordinatorOperationExceptionHelper`).
    #[must_use]
    pub fn code(self) -> ResponseError {
        use ResponseError as E;
        match self.0 {
            E::UnknownTopicOrPartition
            | E::NotEnoughReplicas
            | E::NotEnoughReplicasAfterAppend
            | E::RequestTimedOut => E::CoordinatorNotAvailable,
            E::NotLeaderOrFollower
            | E::FencedLeaderEpoch
            | E::UnknownLeaderEpoch
            | E::KafkaStorageError => E::NotCoordinator,
            E::MessageTooLarge | E::RecordListTooLarge | E::InvalidFetchSize => {
                E::UnknownServerError
            }
            other => other,
        }
    }
}

/// The error of a write that failed before all its records were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PartialWrite {
    /// How many records, from the first on, are committed.
    pub stored: usize,
    /// Why the remaining records are not.
    pub cause: AppendFailure,
}

/// An entry of the write queue.
pub(super) enum Queued<C: Coordinator> {
    /// Records that the coordinator has already applied, which share a batch.
    Applied(Sequence, Vec<EncodedRecord>),
    /// Records, or a marker, to be applied once committed.
    Operation(Operation<C>),
}

impl<C: Coordinator> Queued<C> {
    fn content(&self) -> Content {
        match self {
            Self::Applied(..) => Content::Plain,
            Self::Operation(operation) => operation.content,
        }
    }
}

/// The progress of one write.
pub(super) struct Operation<C: Coordinator> {
    /// The records that are not committed yet. They are encoded one batch at a time, because a
    /// small request can stand for many large records.
    left: VecDeque<C::Record>,
    content: Content,
    /// The position of the first of `left` in the batch that is in flight.
    first: usize,
    /// How many of `left` are in that batch.
    in_flight: usize,
    stored: usize,
    failure: Option<AppendFailure>,
    pub(super) then: C::Completion,
}

impl<C: Coordinator> Operation<C> {
    pub(super) fn new(records: Vec<C::Record>, content: Content, then: C::Completion) -> Self {
        let left = records.into();
        Self { left, content, first: 0, in_flight: 0, stored: 0, failure: None, then }
    }

    /// Adds records to `batch` while they fit in `capacity`, but at least one. Returns their size.
    fn fill(&mut self, capacity: usize, batch: &mut Vec<EncodedRecord>) -> usize {
        self.first = batch.len();
        let mut size = 0;
        for record in &self.left {
            match encode::<C>(record) {
                Ok(encoded) if size > 0 && size + encoded.size() > capacity => break,
                Ok(encoded) => {
                    size += encoded.size();
                    batch.push(encoded);
                }
                Err(error) => {
                    self.failure = Some(AppendFailure(error));
                    break;
                }
            }
        }
        self.in_flight = batch.len() - self.first;
        if self.failure.is_some() {
            self.left.truncate(self.in_flight);
        }
        size
    }

    /// Whether records are left for another batch.
    pub(super) fn is_split(&self) -> bool {
        self.left.len() > self.in_flight
    }

    /// Replays this operation's part of a batch that was committed at `base`.
    pub(super) fn replay(&mut self, base: Offset, machine: &mut C) {
        let transaction = match self.content {
            Content::Plain => None,
            Content::Transactional(transaction) => Some(transaction.producer_id),
            Content::Marker { marker, .. } => return machine.replay_marker(&marker),
        };
        let count = std::mem::take(&mut self.in_flight);
        let offsets = (base.0..).skip(self.first).map(Offset);
        for (record, offset) in self.left.drain(..count).zip(offsets) {
            machine.replay(Origin { offset, transaction }, record);
        }
        self.stored += count;
    }

    /// Gives up the records that are not committed.
    pub(super) fn fail(&mut self, error: ResponseError) {
        self.left.clear();
        self.failure = Some(AppendFailure(error));
    }

    /// The outcome to report for a write that has taken too long.
    pub(super) fn timed_out(&self) -> PartialWrite {
        PartialWrite { stored: self.stored, cause: AppendFailure(ResponseError::RequestTimedOut) }
    }

    pub(super) fn outcome(&self) -> Result<(), PartialWrite> {
        self.failure.map_or(Ok(()), |cause| Err(PartialWrite { stored: self.stored, cause }))
    }
}

/// A batch of the current round.
pub(super) struct InFlight<C: Coordinator> {
    pub(super) append: Append,
    /// The number of records.
    pub(super) count: i64,
    pub(super) operations: Vec<Operation<C>>,
    /// The last of the batch's records that the coordinator has already applied.
    pub(super) applied: Option<Sequence>,
    pub(super) result: Option<AppendResult>,
}

/// Takes the batches of one round from the front of the queue.
pub(super) struct Round<'a, C: Coordinator> {
    queue: &'a mut VecDeque<Queued<C>>,
    compression: Compression,
    /// The bytes of records that the round can still take.
    capacity: usize,
    is_empty: bool,
    /// How many more batches the round can take.
    batches: usize,
}

impl<'a, C: Coordinator> Round<'a, C> {
    pub(super) fn new(queue: &'a mut VecDeque<Queued<C>>, settings: &RuntimeSettings) -> Self {
        Self {
            queue,
            compression: settings.compression,
            capacity: settings.append_max_bytes,
            is_empty: true,
            batches: MAX_BATCHES,
        }
    }

    /// Builds the next batch. If none of its records can be encoded, it already has a result.
    pub(super) fn next_batch(&mut self, now: Tick, id: u64) -> Option<InFlight<C>> {
        self.batches = self.batches.checked_sub(1)?;
        let content = self.queue.front()?.content();
        let append = Append { id, content, batch: Bytes::new() };
        let mut batch =
            InFlight { append, count: 0, operations: Vec::new(), applied: None, result: None };
        let mut records = Vec::new();
        while self.take_one(&mut batch, &mut records)
            && content == Content::Plain
            && self.queue.front().is_some_and(|next| next.content() == Content::Plain)
        {}
        if batch.applied.is_some() {
            // A rejected batch with applied records is sent again, so nothing may follow it.
            self.batches = 0;
        } else if batch.operations.is_empty() {
            return None;
        }
        batch.count = match content {
            Content::Marker { .. } => 1,
            Content::Plain | Content::Transactional(_) => records.len().try_into().unwrap_or(0),
        };
        match batch.count {
            0 => batch.result = Some(AppendResult::Rejected(ResponseError::UnknownServerError)),
            _ => batch.append.batch = build(now, content, &records, self.compression),
        }
        Some(batch)
    }

    /// Moves the first queued write into `batch` if it fits. Only the first write of a round is
    /// ever split. Returns whether the round can take more.
    fn take_one(&mut self, batch: &mut InFlight<C>, records: &mut Vec<EncodedRecord>) -> bool {
        let is_first = std::mem::replace(&mut self.is_empty, false);
        match self.queue.pop_front() {
            None => {}
            Some(Queued::Applied(sequence, applied)) => {
                let size: usize = applied.iter().map(EncodedRecord::size).sum();
                if is_first || size <= self.capacity {
                    self.capacity = self.capacity.saturating_sub(size);
                    batch.applied = Some(sequence);
                    records.extend(applied);
                    return true;
                }
                self.queue.push_front(Queued::Applied(sequence, applied));
            }
            Some(Queued::Operation(mut operation)) => {
                let size = operation.fill(self.capacity, records);
                let fits = size <= self.capacity && !operation.is_split();
                if fits {
                    self.capacity -= size;
                    batch.operations.push(operation);
                    return true;
                } else if is_first {
                    batch.operations.push(operation);
                } else {
                    records.truncate(operation.first);
                    self.queue.push_front(Queued::Operation(operation));
                }
            }
        }
        self.batches = 0;
        false
    }
}

fn build(now: Tick, content: Content, records: &[EncodedRecord], codec: Compression) -> Bytes {
    let builder = BatchBuilder::new().expecting(records.len());
    let mut builder = match content {
        Content::Plain => builder,
        // Coordinators have no sequence numbers; Kafka writes 0 here too.
        Content::Transactional(it) => {
            builder.producer(it.producer_id, it.producer_epoch, 0).transactional()
        }
        Content::Marker { marker, .. } => return marker.to_batch(now.wall_ms),
    };
    for record in records {
        builder.push(now.wall_ms, Some(&record.key), record.value.as_deref(), &[]);
    }
    builder.build(Offset::ZERO, LeaderEpoch::NONE, codec)
}
