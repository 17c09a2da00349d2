//! The file positions of a leader's newest batches, from which any thread can resolve a read.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Weak;

use ottla_wire::base::Offset;

use super::{DiskFile, LogSlice};

/// The number of batches that are remembered.
const MAX_BATCHES: usize = 16;
/// Older batches may have left the page cache or been compacted, so only the log may read them.
const MAX_AGE_MS: u64 = 1_000;
/// The largest batch of which a copy is kept in memory.
pub(super) const MAX_COPY_BYTES: usize = 8 << 10;
/// How often the copies of idle partitions are freed.
const COPY_SWEEP_MS: u64 = 10_000;

/// Where a batch was just written. No transaction overlaps it, so it has no aborted ones to list.
#[derive(Debug)]
pub struct WrittenBatch {
    /// Weak, so that the log alone decides when its files are closed.
    pub(super) file: Weak<dyn DiskFile>,
    pub(super) segment_base_offset: Offset,
    pub(super) extent: Extent,
    /// The batch in memory, which saves each of its readers a system call.
    pub(super) copy: Option<LogSlice>,
}

impl WrittenBatch {
    /// When [`TailBatches::drop_copy`] is due, if the batch has a copy.
    #[must_use]
    pub fn copy_expiry_ms(&self) -> Option<u64> {
        // Deadlines are aligned, so that all partitions share a wake-up.
        self.copy
            .as_ref()
            .map(|_| (self.extent.written_ms + MAX_AGE_MS).next_multiple_of(COPY_SWEEP_MS))
    }
}

#[derive(Clone, Debug)]
pub(super) struct Extent {
    pub(super) offsets: Range<Offset>,
    pub(super) bytes: Range<u32>,
    pub(super) written_ms: u64,
}

/// Consecutive batches of one segment. The owner must discard them before the log can be truncated.
#[derive(Debug, Default)]
pub struct TailBatches {
    segment: Option<(Weak<dyn DiskFile>, Offset)>,
    extents: VecDeque<Extent>,
    newest_copy: Option<LogSlice>,
}

impl TailBatches {
    /// Adds the newest batch, and forgets the others unless it directly follows them.
    pub fn push(&mut self, batch: WrittenBatch) {
        let WrittenBatch { file, segment_base_offset, extent, copy } = batch;
        self.newest_copy = copy;
        let follows = |last: &Extent| {
            (last.offsets.end, last.bytes.end) == (extent.offsets.start, extent.bytes.start)
        };
        let is_same_file = self.segment.as_ref().is_some_and(|(own, _)| own.ptr_eq(&file));
        if !is_same_file || !self.extents.back().is_some_and(follows) {
            self.segment = Some((file, segment_base_offset));
            self.extents.clear();
        }
        if self.extents.len() == MAX_BATCHES {
            self.extents.pop_front();
        }
        self.extents.push_back(extent);
    }

    /// Frees the copy of the newest batch.
    pub fn drop_copy(&mut self) {
        self.newest_copy = None;
    }

    /// Whether a batch starts at or before `offset`.
    #[must_use]
    pub fn reaches_back_to(&self, offset: Offset) -> bool {
        self.extents.front().is_some_and(|first| first.offsets.start <= offset)
    }

    /// What `PartitionLog::read` would return; `None` unless all of that is remembered and recent.
    #[must_use]
    pub fn read(&self, now_ms: u64, offsets: Range<Offset>, max_bytes: u32) -> Option<LogSlice> {
        let at = self.extents.partition_point(|it| it.offsets.end <= offsets.start);
        let mut readable = self.extents.range(at..).take_while(|it| it.offsets.end <= offsets.end);
        let first = readable.next()?;
        let is_usable = first.offsets.contains(&offsets.start)
            && self.extents.back()?.offsets.end >= offsets.end
            && now_ms.saturating_sub(first.written_ms) <= MAX_AGE_MS;
        let (file, segment_base_offset) = self.segment.as_ref().filter(|_| is_usable)?;
        if at + 1 == self.extents.len() && self.newest_copy.is_some() {
            return self.newest_copy.clone();
        }
        let length_to = |last: &Extent| last.bytes.end - first.bytes.start;
        let length = readable.map(length_to).take_while(|length| *length <= max_bytes).last();
        Some(LogSlice {
            file: file.upgrade()?,
            position: first.bytes.start.into(),
            length: length.unwrap_or_else(|| length_to(first)),
            segment_base_offset: *segment_base_offset,
        })
    }
}
