//! Reads the records of a batch in place, without an allocation or a reference count per record.

use bytes::Bytes;

use super::{BatchHeader, RecordError, RecordIter, TimestampType, raw};
use crate::base::Offset;

/// One record of a [`RecordCursor`], borrowed from it.
#[derive(Clone, Copy, Debug)]
pub struct RecordRef<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// The value; `None` is a tombstone.
    pub value: Option<&'a [u8]>,
    /// The encoded size in bytes, for [`RecordCursor::advance`].
    pub size: usize,
    headers: raw::RawHeaders<'a>,
}

impl<'a> RecordRef<'a> {
    /// The keys and values of the headers.
    #[inline]
    pub fn headers(&self) -> impl ExactSizeIterator<Item = (&'a [u8], Option<&'a [u8]>)> + Clone {
        self.headers
    }
}

/// A position in the decompressed records of one batch.
#[derive(Clone, Debug)]
pub struct RecordCursor {
    header: BatchHeader,
    section: Bytes,
    at: usize,
}

impl RecordCursor {
    /// Starts at the first of the remaining `records` that is at or after `from`.
    pub fn new(
        header: BatchHeader,
        records: RecordIter,
        from: Offset,
    ) -> Result<Self, RecordError> {
        let mut cursor = Self { header, section: records.section, at: 0 };
        while !cursor.is_empty() {
            let record = cursor.peek()?;
            if record.offset >= from {
                break;
            }
            cursor.advance(record.size);
        }
        Ok(cursor)
    }

    /// The bytes of the remaining records.
    #[must_use]
    pub fn size(&self) -> usize {
        self.section.len() - self.at
    }

    /// Whether all records have been read.
    #[must_use]
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.at >= self.section.len()
    }

    /// Parses the current record. Fails if it is malformed, or if there is none.
    #[inline(always)]
    pub fn peek(&self) -> Result<RecordRef<'_>, RecordError> {
        let mut rest = self.section.get(self.at..).unwrap_or_default();
        let before = rest.len();
        let raw = raw::take_record(&mut rest)?;
        let timestamp = match self.header.timestamp_type() {
            TimestampType::LogAppendTime => self.header.max_timestamp,
            TimestampType::CreateTime => {
                self.header.base_timestamp.wrapping_add(raw.timestamp_delta)
            }
        };
        Ok(RecordRef {
            offset: self.header.base_offset.plus(i64::from(raw.offset_delta)),
            timestamp,
            key: raw.key,
            value: raw.value,
            size: before - rest.len(),
            headers: raw.headers,
        })
    }

    /// Moves past the current record, which has `size` bytes.
    #[inline]
    pub fn advance(&mut self, size: usize) {
        self.at += size;
    }
}
