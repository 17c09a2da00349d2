//! A producer batch, from its first record to its completion.

use bytes::Bytes;
use kafka_protocol::error::ResponseError;
use ottla_wire::record::{BatchBuilder, BatchIter, Compression, Record, RecordIter};

use super::{AccumulatorConfig, EncodedBatch, NewRecord, Sequence, WholeBatch};

/// Who waits for a record, or for the records from it up to those of the next waiter.
pub(super) struct Awaited<W> {
    pub(super) waiter: W,
    pub(super) timestamp: i64,
    /// The record's index in the batch.
    pub(super) index: usize,
}

/// Records of one partition that are sent together.
pub(super) struct Batch<W> {
    /// The batch's sort key within its partition: the number that its first record got on
    /// acceptance, then 0. A part of a split batch keeps the original's number, followed by the
    /// index at which the part starts in the original.
    key: (u64, usize),
    pub(super) created_ms: u64,
    builder: BatchBuilder,
    /// The codec that an encoded batch has chosen for itself.
    compression: Option<Compression>,
    /// The encoded batch from the last send attempt, and the producer sequence that it was encoded
    /// with. `builder` is empty once this is set.
    encoded: Option<(Bytes, Option<Sequence>)>,
    waiters: Vec<Awaited<W>>,
    /// The number of records. A conditional or encoded batch has one waiter for all of them.
    count: usize,
    /// Whether the batch is written only at an expected offset. It is never split.
    pub(super) is_conditional: bool,
    pub(super) is_open: bool,
    pub(super) sequence: Option<Sequence>,
    /// The batch's position in the order in which its partition's batches were first sent.
    pub(super) send_index: u64,
    /// Whether the batch may be in the log under its current sequence: it has been sent, and the
    /// leader has not rejected that sequence since.
    pub(super) may_be_written: bool,
    pub(super) attempts: u32,
    pub(super) retry_at: u64,
    pub(super) last_error: Option<ResponseError>,
}

impl<W> Batch<W> {
    pub(super) fn open(number: u64, created_ms: u64) -> Self {
        Self {
            key: (number, 0),
            created_ms,
            builder: BatchBuilder::new(),
            compression: None,
            encoded: None,
            waiters: Vec::new(),
            count: 0,
            is_conditional: false,
            is_open: true,
            sequence: None,
            send_index: 0,
            may_be_written: false,
            attempts: 0,
            retry_at: 0,
            last_error: None,
        }
    }

    /// Stands for `count` records that are held elsewhere.
    pub(super) fn counted(number: u64, count: usize) -> Self {
        Self { count, ..Self::open(number, 0) }
    }

    pub(super) fn number(&self) -> u64 {
        self.key.0
    }

    /// The batch's sort key. The batches of a partition are sent in ascending order of this key.
    pub(super) fn key(&self) -> (u64, usize) {
        self.key
    }

    pub(super) fn len(&self) -> usize {
        self.count
    }

    pub(super) fn size(&self) -> usize {
        self.encoded.as_ref().map_or(self.builder.size_in_bytes(), |(bytes, _)| bytes.len())
    }

    pub(super) fn append(&mut self, record: &NewRecord, timestamp: i64, waiter: W) {
        self.waiters.push(Awaited { waiter, timestamp, index: self.count });
        self.push(record, timestamp);
    }

    /// Whether an encoded batch may join this one, which saves a request.
    pub(super) fn has_room_for(&self, other: &EncodedBatch, batch_size: usize) -> bool {
        self.attempts == 0
            && !self.is_conditional
            && self.compression == other.compression
            && self.size() + other.records.size_in_bytes() <= batch_size
    }

    /// Adds a conditional or encoded batch, and closes this one.
    pub(super) fn append_whole(
        &mut self,
        first: &NewRecord,
        whole: WholeBatch,
        now_ms: i64,
        waiter: W,
    ) {
        let timestamp = first.timestamp.unwrap_or(now_ms);
        self.waiters.push(Awaited { waiter, timestamp, index: self.count });
        match whole {
            WholeBatch::Conditional(rest) => {
                self.push(first, timestamp);
                rest.iter().for_each(|it| self.push(it, it.timestamp.unwrap_or(now_ms)));
                self.is_conditional = true;
            }
            WholeBatch::Encoded(batch) if self.count == 0 => {
                (self.builder, self.compression) = (batch.records, batch.compression);
            }
            WholeBatch::Encoded(batch) => self.builder.append(&batch.records),
        }
        self.count = self.builder.len();
        self.is_open = false;
    }

    fn push(&mut self, record: &NewRecord, timestamp: i64) {
        let headers = record.headers.iter().map(|h| (h.key.as_ref(), h.value.as_deref()));
        let delta = i32::try_from(self.len()).unwrap_or(i32::MAX);
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        self.builder.push_at(delta, timestamp, key, value, headers);
        self.count += 1;
    }

    /// Encodes the batch with its current sequence, reusing the last encoding if possible.
    pub(super) fn encode(&mut self, config: &AccumulatorConfig, is_transactional: bool) -> Bytes {
        if let Some((bytes, sequence)) = &self.encoded {
            if *sequence == self.sequence {
                return bytes.clone();
            }
            self.builder = builder_of(&records_of(bytes));
        }
        let mut builder = std::mem::take(&mut self.builder);
        if let Some(Sequence { id, epoch, base }) = self.sequence {
            builder = builder.producer(id, epoch, base);
        }
        if is_transactional {
            builder = builder.transactional();
        }
        if let Some(level) = config.compression_level {
            builder = builder.compression_level(level);
        }
        let bytes = builder.into_bytes(self.compression.unwrap_or(config.compression));
        self.encoded = Some((bytes.clone(), self.sequence));
        bytes
    }

    /// Whether the batch can be split in two, each with its own waiters.
    pub(super) fn can_split(&self) -> bool {
        self.waiters.len() > 1 && self.encoded.is_some()
    }

    /// Splits the batch into two halves, in order.
    pub(super) fn split(self) -> [Self; 2] {
        let records = self.encoded.as_ref().map(|(bytes, _)| records_of(bytes)).unwrap_or_default();
        let mut left = self.waiters;
        let mut right = left.split_off(left.len() / 2);
        let middle = right.first().map_or(0, |it| it.index);
        right.iter_mut().for_each(|it| it.index -= middle);
        let (first, second) = records.split_at(middle.min(records.len()));
        let part = |records: &[(Record, i64)], waiters, skipped: usize| Self {
            key: (self.key.0, self.key.1 + skipped),
            created_ms: self.created_ms,
            builder: builder_of(records),
            compression: self.compression,
            encoded: None,
            waiters,
            count: records.len(),
            is_conditional: false,
            is_open: false,
            sequence: self.sequence.map(|sequence| sequence.after(skipped)),
            send_index: self.send_index,
            may_be_written: self.may_be_written,
            attempts: self.attempts,
            retry_at: 0,
            last_error: self.last_error,
        };
        [part(first, left, 0), part(second, right, middle)]
    }

    pub(super) fn into_waiters(self) -> Vec<Awaited<W>> {
        self.waiters
    }
}

/// Decodes a batch that this producer encoded into records and timestamps.
fn records_of(bytes: &Bytes) -> Vec<(Record, i64)> {
    let Some(Ok(batch)) = BatchIter::new(bytes).next() else { return Vec::new() };
    let base = batch.header.base_timestamp;
    let records = RecordIter::of_batch(bytes, &batch, usize::MAX).into_iter().flatten();
    let records = records.filter_map(Result::ok);
    records
        .map(|record| {
            let at = base + record.timestamp_delta;
            (record, at)
        })
        .collect()
}

fn builder_of(records: &[(Record, i64)]) -> BatchBuilder {
    let mut builder = BatchBuilder::new();
    for (delta, (record, timestamp)) in (0..).zip(records) {
        let headers = record.headers.iter().map(|h| (h.key.as_ref(), h.value.as_deref()));
        let (key, value) = (record.key.as_deref(), record.value.as_deref());
        builder.push_at(delta, *timestamp, key, value, headers);
    }
    builder
}
