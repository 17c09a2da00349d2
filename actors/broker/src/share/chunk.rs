//! Finds the batches and the deliverable records in a range of a log file.
//!
//! Only batch headers are read, and responses are sent from the file. Records are decoded only for
//! their keys and delivery times, or if a header does not tell which offsets the batch has.

use std::num::NonZeroU32;
use std::ops::Range;

use bytes::Bytes;
use ottla_coordinator::share_partition::{Acquired, BatchExtent, Run, Scan, Wanted};
use ottla_log::partition::{AbortedTxn, PartitionError};
use ottla_log::storage::LogSlice;
use ottla_runtime::blocking;
use ottla_wire::base::Offset;
use ottla_wire::record::{
    Batch, BatchHeader, MAX_DECOMPRESSED_BYTES, RecordCursor, RecordError, RecordIter, crc32c,
    deliver_at, verify_crc,
};

use super::excerpt::{Excerpts, MIN_BATCH_BYTES, QUOTA_BATCH_BYTES, RESPONSE_BYTES};
use super::source::{Selection, Source};
use crate::protocol::Segment;

/// The size of a read, and of one that needs only a few records.
const READ_BYTES: u32 = 1 << 20;
const SPARSE_READ_BYTES: u32 = 64 << 10;
/// Headers of batches below `SMALL_BATCH` bytes are read a window at a time.
const WINDOW_BYTES: u32 = 32 << 10;
const SMALL_BATCH: usize = 2 << 10;
/// The most bytes of records that are decoded on a core.
const INLINE_BYTES: usize = 128 << 10;
/// A scan ends after this many decoded bytes or runs.
pub(super) const SCAN_BYTES: usize = 4 << 20;
const SCAN_RUNS: usize = 16_384;

/// The batches of one read that have deliverable records.
pub(super) struct Chunk {
    slice: LogSlice,
    pub(super) batches: Vec<BatchExtent>,
    excerpts: Excerpts,
}

impl Chunk {
    /// Reads and scans the log. `None` if it has nothing there yet.
    pub(super) async fn read(
        source: &Source,
        wanted: Wanted,
    ) -> Result<Option<(Self, Scan)>, PartitionError> {
        let max_bytes = if wanted.is_sparse { SPARSE_READ_BYTES } else { READ_BYTES };
        let outcome = source.read(Offset(wanted.offsets.start), max_bytes).await?;
        let Some(slice) = outcome.records.filter(|it| !it.is_empty()) else { return Ok(None) };
        let mut scanner = Scanner {
            chunk: Self { slice, batches: Vec::new(), excerpts: Excerpts::default() },
            scan: Scan { offsets: wanted.offsets.start..wanted.offsets.start, runs: Vec::new() },
            until: wanted.offsets.end,
            limit: outcome.limit,
            aborted: Aborted::new(outcome.aborted),
            selection: if wanted.is_new { source.selection } else { Selection::PLAIN },
            position: 0,
            window: (0, Bytes::new()),
            decoded: 0,
        };
        // What is too much work for a core, or fails, is left to a worker thread.
        if scanner.run(true).is_ok() {
            return Ok(Some((scanner.chunk, scanner.scan)));
        }
        let rest = blocking(move || match scanner.run(false) {
            Err(error) if scanner.scan.offsets.is_empty() => Err(error),
            _ => Ok(Some((scanner.chunk, scanner.scan))),
        });
        rest.await.unwrap_or(Err(PartitionError::StorageError))
    }

    /// Whether the first wanted record can be acquired without a read.
    pub(super) fn serves(&self, wanted: &Wanted) -> bool {
        let offset = wanted.offsets.start;
        let at = self.batches.partition_point(|it| it.offsets.end <= offset);
        !wanted.is_new && self.batches.get(at).is_some_and(|it| it.offsets.start <= offset)
    }

    /// How many records to take from the batch at `offset`, if it exceeds `bytes` and can be cut.
    pub(super) fn records_within(&mut self, offset: i64, bytes: usize) -> Option<i64> {
        let at = self.batches.partition_point(|it| it.offsets.end <= offset);
        let batch =
            self.batches.get(at).filter(|it| it.bytes.len() > bytes.max(QUOTA_BATCH_BYTES))?;
        let slice = self.part(batch.bytes.clone());
        self.excerpts.capacity(batch, &slice, bytes.min(RESPONSE_BYTES))
    }

    /// Adds the batches of `acquired` to `out`. Excerpts take their bytes from `room`.
    pub(super) fn send(&mut self, acquired: &Acquired, room: &mut usize, out: &mut Vec<Segment>) {
        for mut rest in acquired.bytes.iter().cloned() {
            let index = |position| self.batches.partition_point(|it| it.bytes.start < position);
            let batches = &self.batches[index(rest.start)..index(rest.end)];
            for batch in batches.iter().filter(|it| it.bytes.len() >= MIN_BATCH_BYTES) {
                let slice = self.part(batch.bytes.clone());
                if let Some(excerpt) = self.excerpts.cut(batch, &slice, &acquired.records, *room) {
                    *room -= excerpt.len();
                    out.extend(self.segment(rest.start..batch.bytes.start));
                    out.push(Segment::Bytes(excerpt));
                    rest.start = batch.bytes.end;
                }
            }
            out.extend(self.segment(rest));
        }
    }

    fn segment(&self, bytes: Range<u32>) -> Option<Segment> {
        let slice = Some(self.part(bytes)).filter(|it| !it.is_empty())?;
        Some(slice.held().map_or(Segment::File(slice), Segment::Bytes))
    }

    fn part(&self, bytes: Range<u32>) -> LogSlice {
        let position = self.slice.position + u64::from(bytes.start);
        LogSlice { position, length: bytes.end - bytes.start, ..self.slice.clone() }
    }
}

/// The aborted transactions of one read, sorted by producer and offset.
pub(super) struct Aborted(Vec<AbortedTxn>);

impl Aborted {
    pub(super) fn new(mut all: Vec<AbortedTxn>) -> Self {
        all.sort_unstable_by_key(|it| (it.producer_id, it.last_offset));
        Self(all)
    }

    pub(super) fn contains(&self, header: &BatchHeader) -> bool {
        let (producer, offset) = (header.producer_id, header.base_offset);
        let at = self.0.partition_point(|it| (it.producer_id, it.last_offset) < (producer, offset));
        let next = self.0.get(at).filter(|_| header.is_transactional());
        next.is_some_and(|it| it.producer_id == producer && it.first_offset <= offset)
    }
}

struct Scanner {
    chunk: Chunk,
    scan: Scan,
    /// The offset at which the scan must end.
    until: i64,
    /// The offset that no batch of the read passes.
    limit: Offset,
    aborted: Aborted,
    selection: Selection,
    /// The position of the next batch in the slice.
    position: u32,
    /// The bytes that were read last, and their position.
    window: (u32, Bytes),
    decoded: usize,
}

impl Scanner {
    /// Scans batch by batch. After an error it can resume at the batch that failed.
    fn run(&mut self, is_on_core: bool) -> Result<(), PartitionError> {
        let mut ahead = 0;
        while self.position < self.chunk.slice.length
            && self.scan.offsets.end < self.until
            && self.decoded < SCAN_BYTES
        {
            let from = Offset(self.scan.offsets.end);
            let damaged = |next| PartitionError::Damaged { from, next };
            let header = BatchHeader::parse_any(&self.bytes(BatchHeader::SIZE, ahead)?).ok();
            let header = header.filter(|it| self.is_plausible(it)).ok_or(damaged(from.plus(1)))?;
            let (size, end) = (header.size_in_bytes(), header.next_offset().0);
            ahead = if size < SMALL_BATCH { WINDOW_BYTES } else { 0 };
            let bytes = self.position..self.position + size as u32;
            if !header.is_control() && header.records_count > 0 && !self.aborted.contains(&header) {
                let first = if header.is_wrapper() { from } else { header.base_offset }.0;
                let offsets = first.max(from.0)..end.min(self.until);
                if self.needs_records(&header) {
                    let limit = match is_on_core {
                        true => INLINE_BYTES.checked_sub(self.decoded + size),
                        false => Some(MAX_DECOMPRESSED_BYTES),
                    };
                    let limit = limit.ok_or(PartitionError::Busy)?;
                    let batch = self.bytes(size, ahead)?;
                    self.decode(header, &batch, limit).map_err(|_| damaged(Offset(end)))?;
                } else if !offsets.is_empty() {
                    let timestamp = header.max_timestamp;
                    self.scan.push(Run { offsets, timestamp, due_ms: 0, key: None });
                }
                self.chunk.batches.push(BatchExtent { offsets: first..end, bytes: bytes.clone() });
            }
            if self.scan.runs.len() >= SCAN_RUNS {
                break;
            }
            (self.position, self.scan.offsets.end) = (bytes.end, end.min(self.until));
        }
        Ok(())
    }

    /// No checksum covers a batch's offset, and a wrong one would pass records off as a gap.
    fn is_plausible(&self, header: &BatchHeader) -> bool {
        (self.scan.offsets.end..self.limit.0).contains(&header.last_offset().0)
            && header.last_offset_delta >= 0
            && header.size_in_bytes() <= (self.chunk.slice.length - self.position) as usize
    }

    fn needs_records(&self, header: &BatchHeader) -> bool {
        let has_gaps = header.records_count - 1 != header.last_offset_delta;
        self.selection.by_key || self.selection.by_time || has_gaps || header.is_wrapper()
    }

    /// Up to `length` bytes at the current position. A read from the file gets `ahead` more.
    fn bytes(&mut self, length: usize, ahead: u32) -> Result<Bytes, PartitionError> {
        let (start, total) = (self.position, self.chunk.slice.length);
        let end = total.min(start + length as u32);
        if end > self.window.0 + self.window.1.len() as u32 {
            let read = self.chunk.part(start..total.min(end + ahead)).read_to_vec();
            self.window = (start, read.map_err(|_| PartitionError::StorageError)?.into());
        }
        Ok(self.window.1.slice((start - self.window.0) as usize..(end - self.window.0) as usize))
    }

    fn decode(
        &mut self,
        header: BatchHeader,
        bytes: &Bytes,
        limit: usize,
    ) -> Result<(), RecordError> {
        verify_crc(bytes)?;
        let records = RecordIter::of_batch(bytes, &Batch { header, position: 0, bytes }, limit)?;
        let mut cursor = RecordCursor::new(header, records, Offset(self.scan.offsets.end))?;
        self.decoded += cursor.size();
        let end = header.next_offset().0.min(self.until);
        while !cursor.is_empty() && self.scan.runs.len() < SCAN_RUNS {
            let record = cursor.peek()?;
            if (self.scan.offsets.end..end).contains(&record.offset.0) {
                let due = self
                    .selection
                    .by_time
                    .then(|| deliver_at(record.headers()).unwrap_or(Some(Run::MALFORMED_TIME)));
                let key = record.key.filter(|_| self.selection.by_key);
                self.scan.push(Run {
                    offsets: record.offset.0..record.offset.0 + 1,
                    timestamp: record.timestamp,
                    due_ms: due.flatten().unwrap_or(0),
                    key: key.map(|key| NonZeroU32::new(crc32c(key)).unwrap_or(NonZeroU32::MIN)),
                });
            }
            cursor.advance(record.size);
        }
        Ok(())
    }
}
