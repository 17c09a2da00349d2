//! Early write-back of dirty pages, before any flush is requested.
//!
//! By default the kernel keeps dirty pages until they are old or numerous and then writes them all
//! at once, which stalls any other I/O on that disk.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::Log;
use super::flush::FilePosition;
use crate::storage::{DirHealth, DiskFile, StorageError};

/// The page size. The next append rewrites the active segment's last, partly filled page, so that
/// page is not written back until it is full.
const PAGE: u32 = 4096;

/// A log's write-back progress.
#[derive(Debug, Default)]
pub(super) struct WriteBack {
    /// Bytes appended since the log was opened.
    appended: u64,
    /// The appended bytes that have been handed to a `WriteBackJob`.
    taken: u64,
    /// The appended bytes whose write-back has completed.
    done: u64,
    /// The base offset of the segment, and the byte position in it, at which the next write-back
    /// starts.
    next: (Offset, u32),
}

impl WriteBack {
    /// Creates the state for a log whose active segment has `size` bytes.
    pub(super) fn new(base: Offset, size: u32) -> Self {
        Self { next: (base, size), ..Self::default() }
    }

    pub(super) fn appended(&mut self, size: usize) {
        self.appended = self.appended.saturating_add(size as u64);
    }

    pub(super) fn appended_bytes(&self) -> u64 {
        self.appended
    }

    /// Records that an fsync has written the first `bytes` that were appended, up to `end`.
    pub(super) fn synced(&mut self, bytes: u64, end: FilePosition) {
        self.done = self.done.max(bytes);
        if bytes > self.taken {
            self.taken = bytes;
            self.next = (end.base_offset, end.position - end.position % PAGE);
        }
    }
}

/// Ranges to write back on a thread that may block. Report completion with `Log::written_back`.
#[derive(Debug)]
pub struct WriteBackJob {
    /// The file, start position and length of each range.
    pub(super) ranges: Vec<(Arc<dyn DiskFile>, u32, u32)>,
    health: Arc<DirHealth>,
    dir: Arc<std::path::Path>,
    upto: u64,
}

impl WriteBackJob {
    /// The total length of the ranges.
    #[must_use]
    pub fn bytes(&self) -> u32 {
        self.ranges.iter().map(|(_, _, len)| len).sum()
    }

    /// Waits until the ranges are written back. They are not durable yet, because the file sizes
    /// and extents may not be.
    ///
    /// # Errors
    /// Fails on a write-back error. The kernel reports it only once, so a later sync would miss it;
    /// the log directory goes offline as after a failed sync.
    pub fn run(self) -> Result<u64, StorageError> {
        let mut ranges = self.ranges.iter();
        let written = ranges
            .try_for_each(|(file, from, len)| file.write_back(u64::from(*from), u64::from(*len)));
        let failed = |error| self.health.fail(StorageError::io("write", &self.dir, error));
        written.map_err(failed).map(|()| self.upto)
    }
}

impl Log {
    /// The appended bytes that may not have been written back yet.
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        self.write_back.appended - self.write_back.done
    }

    /// Returns a job that writes back about `max_bytes` of the oldest dirty data.
    pub(crate) fn take_write_back_job(&mut self, max_bytes: u32) -> WriteBackJob {
        let (base, mut from) = self.write_back.next;
        let first = self.segment_for(base);
        let (location, closed, active) = self.parts();
        let mut budget = max_bytes;
        let mut ranges = Vec::new();
        let mut next = (base, from);
        let last = active.base_offset();
        for segment in closed.range_mut(first..).chain(std::iter::once(active)) {
            let (base, size) = (segment.base_offset(), segment.size());
            let end = if base == last { size - size % PAGE } else { size };
            let len = end.saturating_sub(from).min(budget);
            // A closed file has already been synced, so it is not reopened for write-back.
            if len > 0
                && segment.is_open()
                && let Ok(file) = segment.file(location)
            {
                ranges.push((file, from, len));
            }
            next = (base, from + len);
            budget -= len;
            if budget == 0 {
                break;
            }
            from = 0;
        }
        let state = &mut self.write_back;
        state.next = next;
        // If the job is smaller than `max_bytes`, it covers all appended bytes except the last
        // partial page, so count them all as handed to a job.
        state.taken = if budget > 0 { state.appended } else { state.taken + u64::from(max_bytes) };
        state.taken = state.taken.min(state.appended);
        let (health, dir) = (Arc::clone(&self.env.health), Arc::clone(&self.dir));
        WriteBackJob { ranges, health, dir, upto: self.write_back.taken }
    }

    /// Completes a write-back job.
    pub(crate) fn written_back(&mut self, upto: u64) {
        self.write_back.done = self.write_back.done.max(upto);
    }
}
