//! Bounds the decompressed data of readers that share a process with a broker.
//!
//! A reader never keeps a large batch. It decompresses it in its turn, copies an excerpt, and
//! decompresses it again for the next. So a slow reader holds little memory, and blocks no other.

use std::collections::VecDeque;

use bytes::Bytes;
use ottla_wire::base::{Offset, TopicPartition};
use ottla_wire::record::{Batch, RecordError, RecordIter};
use parking_lot::Mutex;

use super::ConsumerRecord;

/// The limits that some readers share. All sizes are after decompression.
#[derive(Debug)]
pub struct DecompressionLimits {
    /// What one reader keeps, and what one poll returns. A single record may exceed it.
    pub reader_bytes: usize,
    /// The largest record of a batch that exceeds `reader_bytes`.
    pub record_bytes: usize,
    /// The largest batch.
    pub batch_bytes: usize,
    /// Held while a batch that exceeds `reader_bytes` is in memory.
    pub turn: Mutex<()>,
}

impl DecompressionLimits {
    /// Copies the first records from the offset `from` on; none only if the batch has no more.
    pub(super) fn excerpt(
        &self,
        partition: &TopicPartition,
        batch: &Batch<'_>,
        from: Offset,
    ) -> Result<VecDeque<ConsumerRecord>, RecordError> {
        let _turn = self.turn.lock();
        let mut records = VecDeque::new();
        let mut bytes = 0;
        for record in RecordIter::copied(batch, self.batch_bytes)? {
            let record = record?;
            if batch.header.base_offset.plus(i64::from(record.offset_delta)) < from {
                continue;
            }
            let record = ConsumerRecord::new(partition, &batch.header, record);
            bytes += size_of_record(&record);
            if bytes > self.reader_bytes && !records.is_empty() {
                break;
            }
            if bytes > self.record_bytes {
                return Err(RecordError::DecompressedTooLarge { limit: self.record_bytes });
            }
            records.push_back(detach(record));
        }
        Ok(records)
    }
}

/// About the memory that a record takes.
#[must_use]
pub fn size_of_record(record: &ConsumerRecord) -> usize {
    let length = |bytes: &Option<Bytes>| bytes.as_ref().map_or(0, Bytes::len);
    let headers = record.headers.iter().map(|it| 64 + it.key.len() + length(&it.value));
    128 + length(&record.key) + length(&record.value) + headers.sum::<usize>()
}

/// Copies a record's bytes, which would keep a whole fetch in memory.
#[must_use]
pub fn detach(mut record: ConsumerRecord) -> ConsumerRecord {
    let headers = record.headers.iter_mut().flat_map(|it| it.value.iter_mut().chain([&mut it.key]));
    for bytes in record.key.iter_mut().chain(&mut record.value).chain(headers) {
        *bytes = Bytes::copy_from_slice(bytes);
    }
    record
}
