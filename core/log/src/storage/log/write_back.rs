//! Bytes on their way to the disk before anybody asks for a sync.
//!
//! Left to itself, the system keeps what is written in memory until it is old or much, and then
//! writes all of it: whoever has to wait for the disk then, waits behind it.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::Log;
use crate::storage::{DirHealth, DiskFile, StorageError};

/// The last page of a segment is written to again: it waits until it is full.
const PAGE: u32 = 4096;

/// What of a log has been handed to the disk.
#[derive(Debug, Default)]
pub(super) struct WriteBack {
    /// Bytes appended since the log was opened.
    appended: u64,
    /// Of those, the ones that jobs have taken.
    taken: u64,
    /// Of those, the ones that the disk has.
    done: u64,
    /// The segment to go on in, and from where.
    next: (Offset, u32),
}

impl WriteBack {
    /// For a log whose active segment has so many bytes.
    pub(super) fn new(base: Offset, size: u32) -> Self {
        Self { next: (base, size), ..Self::default() }
    }

    pub(super) fn appended(&mut self, size: usize) {
        self.appended = self.appended.saturating_add(size as u64);
    }
}

/// Bytes to hand to the disk, on a thread that may block. Tell the log with [`Log::written_back`].
#[derive(Debug)]
pub struct WriteBackJob {
    /// Files, where to begin in each, and how many bytes.
    pub(super) pieces: Vec<(Arc<dyn DiskFile>, u32, u32)>,
    health: Arc<DirHealth>,
    dir: Arc<std::path::Path>,
    upto: u64,
}

impl WriteBackJob {
    /// Waits until the disk has the bytes. They are not durable then, as their sizes and places may
    /// not be.
    ///
    /// # Errors
    /// The disk does not take them. The system tells of that once, so a later sync would not find
    /// it: as after a sync that failed, the log directory is offline.
    pub fn run(self) -> Result<u64, StorageError> {
        let mut pieces = self.pieces.iter();
        let written = pieces
            .try_for_each(|(file, from, len)| file.write_back(u64::from(*from), u64::from(*len)));
        let failed = |error| self.health.fail(StorageError::io("write", &self.dir, error));
        written.map_err(failed).map(|()| self.upto)
    }
}

impl Log {
    /// Bytes appended that the disk may not have yet.
    #[must_use]
    pub fn dirty_bytes(&self) -> u64 {
        self.write_back.appended - self.write_back.done
    }

    /// The oldest of what the disk does not have yet, about `most` bytes of it.
    pub fn take_write_back_job(&mut self, most: u32) -> WriteBackJob {
        let (base, mut from) = self.write_back.next;
        let first = self.segment_for(base);
        let (place, closed, active) = self.parts();
        let mut room = most;
        let mut pieces = Vec::new();
        let mut next = (base, from);
        let last = active.base_offset();
        for segment in closed.range_mut(first..).chain(std::iter::once(active)) {
            let (base, size) = (segment.base_offset(), segment.size());
            let end = if base == last { size - size % PAGE } else { size };
            let len = end.saturating_sub(from).min(room);
            // a file is closed only once it is synced, and is not opened again for this
            if len > 0
                && segment.is_open()
                && let Ok(file) = segment.file(place)
            {
                pieces.push((file, from, len));
            }
            next = (base, from + len);
            room -= len;
            if room == 0 {
                break;
            }
            from = 0;
        }
        let state = &mut self.write_back;
        state.next = next;
        // with room left, all was taken but the last page
        state.taken = if room > 0 { state.appended } else { state.taken + u64::from(most) };
        state.taken = state.taken.min(state.appended);
        let (health, dir) = (Arc::clone(&self.env.health), Arc::clone(&self.dir));
        WriteBackJob { pieces, health, dir, upto: self.write_back.taken }
    }

    /// A job is done.
    pub fn written_back(&mut self, upto: u64) {
        self.write_back.done = self.write_back.done.max(upto);
    }
}
