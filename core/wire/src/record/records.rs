//! The records inside a batch.

use bytes::{Buf, Bytes};

use super::{Batch, Compression, RecordError, decompress, legacy, raw};

/// One header of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Header {
    /// The header key; producers write UTF-8.
    pub key: Bytes,
    /// The header value, which may be null.
    pub value: Option<Bytes>,
}

/// One record of a batch. Its key, value and headers share the buffer that it was read from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Unused by Kafka; 0.
    pub attributes: i8,
    /// Milliseconds after the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The offset relative to the base offset in the batch's header.
    pub offset_delta: i32,
    /// The key, which may be null.
    pub key: Option<Bytes>,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
    /// The headers in the producer's order.
    pub headers: Vec<Header>,
}

/// Iterates over a decompressed record section. Yields exactly as many records as the batch header
/// declares, or an error; trailing bytes are an error too.
#[derive(Clone, Debug)]
pub struct RecordIter {
    pub(super) section: Bytes,
    expected: i32,
    seen: i32,
    failed: bool,
}

impl RecordIter {
    /// Reads `records_count` records from `section`.
    #[must_use]
    pub fn new(section: Bytes, records_count: i32) -> Self {
        Self { section, expected: records_count, seen: 0, failed: false }
    }

    /// Iterates over a batch's records, decompressing to at most `limit` bytes. `buffer` is the
    /// buffer that contains the batch; uncompressed records share it without copying.
    pub fn of_batch(buffer: &Bytes, batch: &Batch<'_>, limit: usize) -> Result<Self, RecordError> {
        if batch.header.is_legacy() || batch.header.compression()? != Compression::None {
            return Self::copied(batch, limit);
        }
        Ok(Self::new(buffer.slice_ref(batch.payload()), batch.header.records_count))
    }

    /// Like [`Self::of_batch`], but the records have a buffer of their own.
    pub fn copied(batch: &Batch<'_>, limit: usize) -> Result<Self, RecordError> {
        if batch.header.is_legacy() {
            let legacy::Section { bytes, count } = legacy::section(batch, limit)?;
            return Ok(Self::new(bytes, count));
        }
        let section = decompress(batch.header.compression()?, batch.payload(), limit)?;
        Ok(Self::new(section, batch.header.records_count))
    }

    fn step(&mut self) -> Option<Result<Record, RecordError>> {
        if self.seen >= self.expected {
            if self.section.is_empty() {
                return None;
            }
            let found = self.seen.saturating_add(1);
            return Some(Err(RecordError::RecordsCount { header: self.expected, found }));
        }
        if self.section.is_empty() {
            return Some(Err(RecordError::RecordsCount {
                header: self.expected,
                found: self.seen,
            }));
        }
        self.seen += 1;
        Some(read_record(&mut self.section))
    }
}

impl Iterator for RecordIter {
    type Item = Result<Record, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let step = self.step();
        self.failed = matches!(step, Some(Err(_)));
        step
    }
}

/// Reads the record at the front of `section` without copying, and advances past it.
fn read_record(section: &mut Bytes) -> Result<Record, RecordError> {
    let mut rest: &[u8] = section;
    let raw = raw::take_record(&mut rest)?;
    let share = |slice: &[u8]| section.slice_ref(slice);
    let mut headers = Vec::with_capacity(raw.headers.len());
    headers.extend(
        raw.headers.map(|(key, value)| Header { key: share(key), value: value.map(share) }),
    );
    let record = Record {
        attributes: raw.attributes,
        timestamp_delta: raw.timestamp_delta,
        offset_delta: raw.offset_delta,
        key: raw.key.map(share),
        value: raw.value.map(share),
        headers,
    };
    let read = section.len() - rest.len();
    section.advance(read);
    Ok(record)
}
