//! Rewrites a stored batch with some of its records, as log compaction does.
//!
//! A rewritten batch keeps its base offset, last offset, leader epoch and producer fields, so that
//! offsets and sequence numbers stay valid. It has the layout that Kafka's `MemoryRecords.filterTo`
//! gives it. A message of format 0 or 1 is rewritten in format 2.

use bytes::Bytes;

use super::header::{COMPRESSION_MASK, DELETE_HORIZON};
use super::{
    Batch, BatchHeader, Compression, NO_TIMESTAMP, RecordError, TimestampType, compress, crc,
    decompress, legacy, raw, varint,
};
use crate::base::Offset;

/// One record of an [`UnpackedBatch`], borrowed from it.
#[derive(Clone, Copy, Debug)]
pub struct RecordView<'a> {
    /// The record's offset.
    pub offset: Offset,
    /// The key, which may be null.
    pub key: Option<&'a [u8]>,
    /// Whether the value is null.
    pub is_tombstone: bool,
    timestamp_delta: i64,
    offset_delta: i32,
    /// The encoded record, starting with its length.
    bytes: &'a [u8],
}

impl<'a> RecordView<'a> {
    /// The encoded key, value and headers, which a rewrite copies unchanged.
    fn body(&self) -> Result<&'a [u8], RecordError> {
        let mut rest = self.bytes;
        varint::take_i32(&mut rest).ok_or(RecordError::Varint)?;
        rest = rest.get(1..).ok_or(RecordError::RecordLength(0))?;
        varint::take_i64(&mut rest).ok_or(RecordError::Varint)?;
        varint::take_i32(&mut rest).ok_or(RecordError::Varint)?;
        Ok(rest)
    }
}

/// Iterates over the records of an [`UnpackedBatch`] without allocating. An error is the last item.
#[derive(Clone, Debug)]
pub struct RecordViews<'a> {
    section: &'a [u8],
    base_offset: Offset,
    expected: i32,
    seen: i32,
}

impl<'a> Iterator for RecordViews<'a> {
    type Item = Result<RecordView<'a>, RecordError>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        let before = self.section;
        let record = match (self.seen < self.expected, before.is_empty()) {
            (true, false) => raw::take_record(&mut self.section),
            (false, true) => return None,
            (_, is_short) => {
                let found = self.seen.saturating_add(i32::from(!is_short));
                Err(RecordError::RecordsCount { header: self.expected, found })
            }
        };
        match record {
            Ok(record) => {
                self.seen += 1;
                Some(Ok(RecordView {
                    offset: self.base_offset.plus(i64::from(record.offset_delta)),
                    key: record.key,
                    is_tombstone: record.value.is_none(),
                    timestamp_delta: record.timestamp_delta,
                    offset_delta: record.offset_delta,
                    bytes: before.get(..before.len() - self.section.len()).unwrap_or_default(),
                }))
            }
            Err(error) => {
                (self.section, self.seen) = (&[], self.expected);
                Some(Err(error))
            }
        }
    }
}

/// A batch whose records are decompressed.
#[derive(Debug)]
pub struct UnpackedBatch<'a> {
    batch: Batch<'a>,
    codec: Compression,
    /// `None` for an uncompressed batch of format 2, which is read in place.
    decompressed: Option<Bytes>,
}

impl<'a> UnpackedBatch<'a> {
    /// Decompresses the records of `batch` to at most `limit` bytes.
    pub fn new(mut batch: Batch<'a>, limit: usize) -> Result<Self, RecordError> {
        let codec = batch.header.compression()?;
        let decompressed = match codec {
            _ if batch.header.is_legacy() => {
                let legacy::Section { bytes, count } = legacy::section(&batch, limit)?;
                batch.header.records_count = count;
                Some(bytes)
            }
            Compression::None => None,
            codec => Some(decompress(codec, batch.payload(), limit)?),
        };
        Ok(Self { batch, codec, decompressed })
    }

    /// The encoded records, uncompressed.
    #[must_use]
    pub fn section(&self) -> &[u8] {
        self.decompressed.as_deref().unwrap_or(self.batch.payload())
    }

    /// The records, in order.
    #[must_use]
    pub fn records(&self) -> RecordViews<'_> {
        let BatchHeader { base_offset, records_count, .. } = self.batch.header;
        RecordViews { section: self.section(), base_offset, expected: records_count, seen: 0 }
    }

    /// Appends to `out` a batch of the records for which `keep` has a true entry, in the same
    /// codec, and returns its header. `delete_horizon_ms` becomes the base timestamp (KIP-534), and
    /// every record keeps its own timestamp. The result can be larger than the original.
    pub fn write_retained(
        &self,
        keep: &[bool],
        delete_horizon_ms: Option<i64>,
        out: &mut Vec<u8>,
    ) -> Result<BatchHeader, RecordError> {
        let original = &self.batch.header;
        let is_append_time = original.timestamp_type() == TimestampType::LogAppendTime;
        let start = out.len();
        out.resize(start + BatchHeader::SIZE, 0);
        let mut header = BatchHeader { records_count: 0, max_timestamp: NO_TIMESTAMP, ..*original };
        let mut base_timestamp = delete_horizon_ms;
        for (record, keep) in self.records().zip(keep) {
            let record = record?;
            if !keep {
                continue;
            }
            let timestamp = match is_append_time {
                true => original.max_timestamp,
                false => original.base_timestamp.wrapping_add(record.timestamp_delta),
            };
            let timestamp_delta = timestamp.wrapping_sub(*base_timestamp.get_or_insert(timestamp));
            put_record(out, &record, timestamp_delta)?;
            header.records_count += 1;
            header.max_timestamp = header.max_timestamp.max(timestamp);
        }
        if self.codec != Compression::None {
            let records = out.get(start + BatchHeader::SIZE..).unwrap_or_default();
            let compressed = compress(self.codec, None, records)?;
            out.truncate(start + BatchHeader::SIZE);
            out.extend_from_slice(&compressed);
        }
        header.base_timestamp = base_timestamp.unwrap_or(NO_TIMESTAMP);
        header.attributes &= !DELETE_HORIZON;
        header.attributes |= if delete_horizon_ms.is_some() { DELETE_HORIZON } else { 0 };
        Ok(seal(header, out.get_mut(start..).unwrap_or_default()))
    }
}

#[inline(always)]
fn put_record(
    out: &mut Vec<u8>,
    record: &RecordView<'_>,
    timestamp_delta: i64,
) -> Result<(), RecordError> {
    if timestamp_delta == record.timestamp_delta {
        out.extend_from_slice(record.bytes);
        return Ok(());
    }
    let (body, offset_delta) = (record.body()?, i64::from(record.offset_delta));
    let length =
        1 + varint::size_signed(timestamp_delta) + varint::size_signed(offset_delta) + body.len();
    varint::put_signed(out, i64::try_from(length).unwrap_or(i64::MAX));
    out.push(0);
    varint::put_signed(out, timestamp_delta);
    varint::put_signed(out, offset_delta);
    out.extend_from_slice(body);
    Ok(())
}

/// Appends to `out` a batch without records that stands for `original`, and returns its header.
pub fn write_empty_batch(original: &BatchHeader, out: &mut Vec<u8>) -> BatchHeader {
    let header = BatchHeader {
        attributes: original.attributes & !(COMPRESSION_MASK | DELETE_HORIZON),
        base_timestamp: NO_TIMESTAMP,
        records_count: 0,
        ..*original
    };
    let start = out.len();
    out.resize(start + BatchHeader::SIZE, 0);
    seal(header, out.get_mut(start..).unwrap_or_default())
}

/// Writes `header` at the front of `batch`, with the length and the checksum of `batch`.
fn seal(mut header: BatchHeader, batch: &mut [u8]) -> BatchHeader {
    let length = batch.len() - BatchHeader::LOG_OVERHEAD;
    header.magic = BatchHeader::MAGIC;
    header.batch_length = i32::try_from(length).unwrap_or(i32::MAX);
    if let Some((front, payload)) = batch.split_first_chunk_mut::<{ BatchHeader::SIZE }>() {
        header.crc = crc::crc_of_parts(&header.encode(), payload);
        *front = header.encode();
    }
    header
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::{LeaderEpoch, ProducerEpoch, ProducerId};
    use crate::record::{BatchBuilder, BatchIter, RecordIter, verify_crc};

    fn original(kind: TimestampType, codec: Compression) -> Bytes {
        let builder = BatchBuilder::new().producer(ProducerId(7), ProducerEpoch(2), 40);
        let mut builder = builder.transactional().timestamp_type(kind);
        builder.push(500, Some(b"a"), Some(b"1"), &[]);
        builder.push(300, Some(b"b"), None, &[("h", Some(b"x"))]);
        builder.push(400, Some(b"c"), Some(b"3"), &[]);
        builder.push(900, Some(b"d"), Some(b"4"), &[]);
        builder.build(Offset(10), LeaderEpoch(3), codec)
    }

    fn first(bytes: &[u8]) -> Batch<'_> {
        BatchIter::new(bytes).next().unwrap().unwrap()
    }

    fn rewritten(bytes: &[u8], horizon: Option<i64>) -> Bytes {
        let mut out = b"earlier".to_vec();
        let unpacked = UnpackedBatch::new(first(bytes), 1 << 20).unwrap();
        let header = unpacked.write_retained(&[false, true, true, false], horizon, &mut out);
        let out = Bytes::from(out).slice(7..);
        verify_crc(&out).unwrap();
        assert_eq!((header.unwrap(), first(&out).bytes.len()), (first(&out).header, out.len()));
        out
    }

    #[test]
    fn retained_records_keep_their_offsets_timestamps_and_content() {
        for codec in Compression::ALL {
            for horizon in [None, Some(86_400_000), Some(i64::MAX)] {
                let before = original(TimestampType::CreateTime, codec);
                let after = rewritten(&before, horizon);
                let (old, new) = (first(&before).header, first(&after).header);
                assert_eq!(new.delete_horizon_ms(), horizon);
                assert_eq!(new.base_timestamp, horizon.unwrap_or(300));
                assert_eq!((new.compression(), new.max_timestamp), (Ok(codec), 400));
                assert_eq!((new.base_offset, new.last_offset()), (Offset(10), Offset(13)));
                assert_eq!((new.producer_id, new.last_sequence()), (old.producer_id, 43));
                assert!(new.is_transactional() && new.partition_leader_epoch == LeaderEpoch(3));
                let read = |bytes: &Bytes, base: i64| -> Vec<_> {
                    let records = RecordIter::of_batch(bytes, &first(bytes), 1 << 20).unwrap();
                    let records = records.map(Result::unwrap);
                    let timed = records.map(|it| (base + it.timestamp_delta, it));
                    timed
                        .map(|(at, it)| (at, it.offset_delta, it.key, it.value, it.headers))
                        .collect()
                };
                let all = read(&before, old.base_timestamp);
                assert_eq!(Some(&*read(&after, new.base_timestamp)), all.get(1..3));
            }
        }
    }

    #[test]
    fn the_log_append_time_survives_a_rewrite() {
        let after = rewritten(&original(TimestampType::LogAppendTime, Compression::None), Some(5));
        let header = first(&after).header;
        assert_eq!(header.timestamp_type(), TimestampType::LogAppendTime);
        assert_eq!(header.max_timestamp, 900);
    }

    #[test]
    fn an_empty_batch_keeps_offsets_and_sequences_but_no_codec_or_horizon() {
        let before = rewritten(&original(TimestampType::CreateTime, Compression::Zstd), Some(5));
        let mut out = Vec::new();
        let header = write_empty_batch(&first(&before).header, &mut out);
        verify_crc(&out).unwrap();
        assert_eq!((out.len(), header.records_count), (BatchHeader::SIZE, 0));
        assert_eq!((header.last_offset(), header.last_sequence()), (Offset(13), 43));
        assert_eq!(header.compression(), Ok(Compression::None));
        assert_eq!(header.delete_horizon_ms(), None);
    }

    #[test]
    fn a_wrong_record_count_ends_the_iteration_with_an_error() {
        let bytes = original(TimestampType::CreateTime, Compression::None);
        for (count, good) in [(3, 3), (5, 4), (-1, 0)] {
            let mut batch = first(&bytes);
            batch.header.records_count = count;
            let unpacked = UnpackedBatch::new(batch, 0).unwrap();
            let outcomes: Vec<_> = unpacked.records().map(|it| it.is_ok()).collect();
            assert_eq!(outcomes, [vec![true; good], vec![false]].concat());
        }
    }
}
