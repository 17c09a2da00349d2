//! Cuts a few records out of a batch, which a member that takes one job at a time would
//! otherwise get whole for each. An excerpt looks like an uncompressed batch after compaction.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use kafka_protocol::messages::share_fetch_response::AcquiredRecords;
use ottla_coordinator::share_partition::BatchExtent;
use ottla_log::storage::LogSlice;
use ottla_wire::base::Offset;
use ottla_wire::record::{
    BatchHeader, BatchIter, RecordCursor, RecordIter, batch_crc, decompress, verify_crc,
};

/// The size below which a batch is always sent whole, because an excerpt repeats its header.
pub(super) const MIN_BATCH_BYTES: usize = 256;
/// The size up to which a batch may exceed a member's quota without being cut for that.
pub(super) const QUOTA_BATCH_BYTES: usize = 32 << 10;
/// The most bytes of excerpts in one response.
pub(super) const RESPONSE_BYTES: usize = 256 << 10;
/// An excerpt has at most one in this many of its batch's records.
const FRACTION: i64 = 4;
/// The most bytes that are decoded and kept for one chunk, which happens on a core.
const DECODED_BYTES: usize = 2 << 20;

/// The decoded batches of one chunk.
#[derive(Default)]
pub(super) struct Excerpts {
    /// By position; `None` for one that is too large or unreadable.
    batches: BTreeMap<u32, Option<Decoded>>,
    decoded: usize,
}

struct Decoded {
    header: BatchHeader,
    section: Bytes,
    /// Each record's offset, and its bytes in the section.
    records: Vec<(i64, Range<u32>)>,
}

impl Excerpts {
    /// The `acquired` records of the batch in `slice`, if they are a small part of it and fit in
    /// `room` bytes.
    pub(super) fn cut(
        &mut self,
        batch: &BatchExtent,
        slice: &LogSlice,
        acquired: &[AcquiredRecords],
        room: usize,
    ) -> Option<Bytes> {
        let (Range { start, end }, size) = (batch.offsets.clone(), batch.bytes.len());
        let ranges =
            acquired.iter().map(|it| it.first_offset.max(start)..end.min(it.last_offset + 1));
        let ranges: Vec<_> = ranges.filter(|it| !it.is_empty()).collect();
        let count: i64 = ranges.iter().map(|it| it.end - it.start).sum();
        if count > (end - start) / FRACTION || count * size as i64 / (end - start) > room as i64 {
            return None;
        }
        self.decode(batch, slice)?.select(&ranges, room.min(size))
    }

    /// How many records of the batch in `slice` an excerpt of `room` bytes takes, even if they have
    /// twice the average size. That is at least one, unless no excerpt is possible.
    pub(super) fn capacity(
        &mut self,
        batch: &BatchExtent,
        slice: &LogSlice,
        room: usize,
    ) -> Option<i64> {
        let Decoded { section, records, .. } = self.decode(batch, slice)?;
        let count = records.len() as i64;
        let record_bytes = 2 * section.len().div_ceil(records.len().max(1)).max(1);
        (count >= FRACTION && record_bytes <= RESPONSE_BYTES)
            .then(|| ((room / record_bytes) as i64).clamp(1, count / FRACTION))
    }

    fn decode(&mut self, batch: &BatchExtent, slice: &LogSlice) -> Option<&Decoded> {
        let size = batch.bytes.len();
        let decoded = self.batches.entry(batch.bytes.start).or_insert_with(|| {
            let limit = DECODED_BYTES - self.decoded;
            let decoded = if size <= limit { Decoded::read(slice, limit) } else { None };
            self.decoded += decoded.as_ref().map_or(limit, |it| it.section.len());
            decoded
        });
        decoded.as_ref()
    }
}

impl Decoded {
    fn read(slice: &LogSlice, limit: usize) -> Option<Self> {
        let bytes = slice.read_to_vec().ok()?;
        // The excerpt gets a new checksum, which must not vouch for damaged records.
        verify_crc(&bytes).ok()?;
        let batch = BatchIter::new(&bytes).next()?.ok().filter(|it| !it.header.is_legacy())?;
        let (mut header, codec) = (batch.header, batch.header.compression().ok()?);
        let section = decompress(codec, batch.payload(), limit).ok()?;
        header.attributes &= !i16::from(codec.id());
        let all = RecordIter::new(section.clone(), header.records_count);
        let mut cursor = RecordCursor::new(header, all, Offset::ZERO).ok()?;
        let mut records = Vec::new();
        while !cursor.is_empty() {
            let (record, at) = (cursor.peek().ok()?, section.len() - cursor.size());
            records.push((record.offset.0, at as u32..(at + record.size) as u32));
            cursor.advance(record.size);
        }
        records.is_sorted_by_key(|it| it.0).then_some(Self { header, section, records })
    }

    fn select(&self, ranges: &[Range<i64>], limit: usize) -> Option<Bytes> {
        let mut header = BatchHeader { records_count: 0, ..self.header };
        let mut out = vec![0; BatchHeader::SIZE];
        let index = |offset: i64| self.records.partition_point(|it| it.0 < offset);
        for (_, bytes) in ranges.iter().flat_map(|it| &self.records[index(it.start)..index(it.end)])
        {
            if out.len() + bytes.len() > limit {
                return None;
            }
            out.extend_from_slice(&self.section[bytes.start as usize..bytes.end as usize]);
            header.records_count += 1;
        }
        header.batch_length = (out.len() - BatchHeader::LOG_OVERHEAD) as i32;
        out[..BatchHeader::SIZE].copy_from_slice(&header.encode());
        header.crc = batch_crc(&out).ok()?;
        out[..BatchHeader::SIZE].copy_from_slice(&header.encode());
        (header.records_count > 0).then(|| out.into())
    }
}
