//! Builds a record batch from individual records.

use bytes::Bytes;

use super::condition::is_condition;
use super::header::{CONTROL, LOG_APPEND_TIME, TRANSACTIONAL};
use super::{
    BatchHeader, BuiltBatch, Compression, NO_TIMESTAMP, TimestampType, compress, crc, raw, varint,
};
use crate::base::{LeaderEpoch, Offset, ProducerEpoch, ProducerId};

/// The minimum buffer capacity reserved for records, in bytes.
const MIN_CAPACITY: usize = 256;

/// Collects records and writes them as one batch of message format 2.
#[derive(Clone, Debug)]
pub struct BatchBuilder {
    /// Space for the header, followed by the records; empty until the first record is added.
    buffer: Vec<u8>,
    /// The expected number of records, a hint for the buffer size.
    expected: usize,
    oldest_timestamp: i64,
    keyless: bool,
    conditional: bool,
    /// Whether the records have consecutive offsets.
    contiguous: bool,
    count: i32,
    last_offset_delta: i32,
    base_timestamp: i64,
    max_timestamp: i64,
    attributes: i16,
    producer_id: ProducerId,
    producer_epoch: ProducerEpoch,
    base_sequence: i32,
    level: Option<i32>,
}

impl Default for BatchBuilder {
    fn default() -> Self {
        Self::new()
    }
}

impl BatchBuilder {
    /// Creates an empty batch without a producer id.
    #[must_use]
    pub fn new() -> Self {
        Self {
            buffer: Vec::new(),
            expected: 0,
            oldest_timestamp: i64::MAX,
            keyless: false,
            conditional: false,
            contiguous: true,
            count: 0,
            last_offset_delta: -1,
            base_timestamp: NO_TIMESTAMP,
            max_timestamp: NO_TIMESTAMP,
            attributes: 0,
            producer_id: ProducerId::NONE,
            producer_epoch: ProducerEpoch::NONE,
            base_sequence: -1,
            level: None,
        }
    }

    /// Sets the id, epoch and base sequence of an idempotent producer.
    #[must_use]
    pub fn producer(mut self, id: ProducerId, epoch: ProducerEpoch, base_sequence: i32) -> Self {
        self.producer_id = id;
        self.producer_epoch = epoch;
        self.base_sequence = base_sequence;
        self
    }

    /// Marks the batch as part of a transaction.
    #[must_use]
    pub fn transactional(mut self) -> Self {
        self.attributes |= TRANSACTIONAL;
        self
    }

    /// Marks the records as control records.
    #[must_use]
    pub fn control(mut self) -> Self {
        self.attributes |= CONTROL;
        self
    }

    /// Sets the timestamp type.
    #[must_use]
    pub(crate) fn timestamp_type(mut self, kind: TimestampType) -> Self {
        match kind {
            TimestampType::CreateTime => self.attributes &= !LOG_APPEND_TIME,
            TimestampType::LogAppendTime => self.attributes |= LOG_APPEND_TIME,
        }
        self
    }

    /// Sets the compression level; otherwise the codec's default is used.
    #[must_use]
    pub fn compression_level(mut self, level: i32) -> Self {
        self.level = Some(level);
        self
    }

    /// Hints at the record count, so that the buffer can be sized from the first record.
    #[must_use]
    pub fn expecting(mut self, records: usize) -> Self {
        self.expected = records;
        self
    }

    /// Adds a record at the next offset.
    pub fn push(
        &mut self,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: &[(&str, Option<&[u8]>)],
    ) -> &mut Self {
        let delta = self.last_offset_delta.saturating_add(1);
        let headers = headers.iter().map(|(key, value)| (key.as_bytes(), *value));
        self.push_at(delta, timestamp, key, value, headers)
    }

    /// Adds a record at `offset_delta` from the base offset, leaving a gap if necessary.
    pub fn push_at<'h>(
        &mut self,
        offset_delta: i32,
        timestamp: i64,
        key: Option<&[u8]>,
        value: Option<&[u8]>,
        headers: impl ExactSizeIterator<Item = (&'h [u8], Option<&'h [u8]>)> + Clone,
    ) -> &mut Self {
        if self.count == 0 {
            self.base_timestamp = timestamp;
        }
        let timestamp_delta = timestamp.wrapping_sub(self.base_timestamp);
        let body = 1
            + varint::size_signed(timestamp_delta)
            + varint::size_signed(i64::from(offset_delta))
            + nullable_size(key)
            + nullable_size(value)
            + varint::size_signed(length(headers.len()))
            + headers
                .clone()
                .map(|(key, value)| nullable_size(Some(key)) + nullable_size(value))
                .sum::<usize>();
        if self.buffer.is_empty() {
            self.reserve(body);
        }
        let out = &mut self.buffer;
        varint::put_signed(out, length(body));
        out.push(0);
        varint::put_signed(out, timestamp_delta);
        varint::put_signed(out, i64::from(offset_delta));
        put_nullable(out, key);
        put_nullable(out, value);
        varint::put_signed(out, length(headers.len()));
        for (key, value) in headers {
            self.conditional |= is_condition(key);
            put_nullable(out, Some(key));
            put_nullable(out, value);
        }
        self.contiguous &= offset_delta == self.count;
        self.keyless |= key.is_none();
        self.count += 1;
        self.last_offset_delta = self.last_offset_delta.max(offset_delta);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        self.oldest_timestamp = self.oldest_timestamp.min(timestamp);
        self
    }

    /// Adds the records of another batch at the next offsets.
    pub fn append(&mut self, other: &Self) {
        let walked = raw::walk(other.records(), other.count, |record| {
            let delta = self.last_offset_delta.saturating_add(1);
            let timestamp = other.base_timestamp.wrapping_add(record.timestamp_delta);
            self.push_at(delta, timestamp, record.key, record.value, record.headers);
        });
        assert!(walked.is_ok(), "a builder holds well-formed records");
    }

    /// Reserves space for the header and the expected records, each `body` bytes plus its length.
    fn reserve(&mut self, body: usize) {
        /// The most bytes to preallocate on the basis of the expected record count, which is only
        /// an estimate.
        const MAX_RESERVE: usize = 1 << 20;
        let each = body + varint::size_signed(length(body)) + 1;
        let guess = each.saturating_mul(self.expected.max(1)).min(MAX_RESERVE.max(each));
        self.buffer.reserve_exact(BatchHeader::SIZE + guess.max(MIN_CAPACITY));
        self.buffer.resize(BatchHeader::SIZE, 0);
    }

    #[inline]
    fn records(&self) -> &[u8] {
        self.buffer.get(BatchHeader::SIZE..).unwrap_or_default()
    }

    /// Shifts all record timestamps so that the largest becomes `newest`.
    pub fn shift_timestamps(&mut self, newest: i64) {
        if self.count == 0 {
            return;
        }
        let by = newest.wrapping_sub(self.max_timestamp);
        self.base_timestamp = self.base_timestamp.wrapping_add(by);
        self.oldest_timestamp = self.oldest_timestamp.wrapping_add(by);
        self.max_timestamp = newest;
    }

    /// The number of records.
    #[must_use]
    pub fn len(&self) -> usize {
        usize::try_from(self.count).unwrap_or(0)
    }

    /// Whether the batch has no records.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// The uncompressed size of the batch in bytes.
    #[must_use]
    #[inline]
    pub fn size_in_bytes(&self) -> usize {
        BatchHeader::SIZE + self.records().len()
    }

    /// Encodes the batch. If compression fails, the records are written uncompressed.
    #[must_use]
    pub fn build(
        &self,
        base_offset: Offset,
        leader_epoch: LeaderEpoch,
        compression: Compression,
    ) -> Bytes {
        let compressed = self.compressed(compression);
        let codec = if compressed.is_some() { compression } else { Compression::None };
        let payload = compressed.as_deref().unwrap_or(self.records());
        let mut header = self.header(payload.len(), codec);
        header.base_offset = base_offset;
        header.partition_leader_epoch = leader_epoch;
        let mut out = Vec::with_capacity(BatchHeader::SIZE + payload.len());
        out.extend_from_slice(&header.encode());
        out.extend_from_slice(payload);
        header.crc = crc::crc32c(out.get(crc::CRC_START..).unwrap_or_default());
        if let Some(front) = out.get_mut(..BatchHeader::SIZE) {
            front.copy_from_slice(&header.encode());
        }
        Bytes::from(out)
    }

    /// Finishes the batch as a `BuiltBatch`, which is known to be well formed and so need not be
    /// parsed when it is appended to a log. Uncompressed records are not copied.
    #[must_use]
    pub fn finish(mut self, compression: Compression) -> BuiltBatch {
        BuiltBatch {
            header: self.seal(compression),
            payload: Bytes::from(self.buffer).slice(BatchHeader::SIZE..),
            oldest_timestamp: self.oldest_timestamp,
            keyless: self.keyless,
            conditional: self.conditional,
            contiguous: self.contiguous,
        }
    }

    /// Encodes the batch as a producer sends it. Uncompressed records are not copied.
    #[must_use]
    pub fn into_bytes(mut self, compression: Compression) -> Bytes {
        let header = self.seal(compression);
        if let Some(front) = self.buffer.get_mut(..BatchHeader::SIZE) {
            front.copy_from_slice(&header.encode());
        }
        self.buffer.into()
    }

    /// Compresses the records in the buffer, and returns their header with its checksum.
    fn seal(&mut self, compression: Compression) -> BatchHeader {
        self.buffer.resize(self.buffer.len().max(BatchHeader::SIZE), 0);
        let compressed = self.compressed(compression);
        let codec = if compressed.is_some() { compression } else { Compression::None };
        if let Some(compressed) = compressed {
            self.buffer.truncate(BatchHeader::SIZE);
            self.buffer.extend_from_slice(&compressed);
        }
        let mut header = self.header(self.buffer.len() - BatchHeader::SIZE, codec);
        if let Some(front) = self.buffer.get_mut(..BatchHeader::SIZE) {
            front.copy_from_slice(&header.encode());
        }
        header.crc = crc::crc32c(self.buffer.get(crc::CRC_START..).unwrap_or_default());
        header
    }

    fn compressed(&self, compression: Compression) -> Option<Vec<u8>> {
        match compression {
            Compression::None => None,
            codec => compress(codec, self.level, self.records()).ok(),
        }
    }

    /// Builds the header with base offset 0 and no checksum yet.
    fn header(&self, payload: usize, codec: Compression) -> BatchHeader {
        BatchHeader {
            base_offset: Offset::ZERO,
            batch_length: saturated(payload + BatchHeader::SIZE - BatchHeader::LOG_OVERHEAD),
            partition_leader_epoch: LeaderEpoch::NONE,
            magic: BatchHeader::MAGIC,
            crc: 0,
            attributes: self.attributes | i16::from(codec.id()),
            last_offset_delta: self.last_offset_delta.max(0),
            base_timestamp: self.base_timestamp,
            max_timestamp: self.max_timestamp,
            producer_id: self.producer_id,
            producer_epoch: self.producer_epoch,
            base_sequence: self.base_sequence,
            records_count: self.count,
        }
    }
}

#[inline]
fn length(length: usize) -> i64 {
    i64::try_from(length).unwrap_or(i64::MAX)
}

fn saturated(length: usize) -> i32 {
    i32::try_from(length).unwrap_or(i32::MAX)
}

#[inline]
pub(super) fn nullable_size(field: Option<&[u8]>) -> usize {
    match field {
        None => 1,
        Some(bytes) => varint::size_signed(length(bytes.len())) + bytes.len(),
    }
}

#[inline]
pub(super) fn put_nullable(out: &mut Vec<u8>, field: Option<&[u8]>) {
    match field {
        None => varint::put_signed(out, -1),
        Some(bytes) => {
            varint::put_signed(out, length(bytes.len()));
            out.extend_from_slice(bytes);
        }
    }
}
