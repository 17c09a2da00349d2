//! The open journal: where the next group goes, and which groups are still needed.

use std::io::{self, IoSlice};
use std::path::Path;
use std::sync::Arc;

use super::format::{BLOCK, GroupBuilder, GroupHeader, encode_header};
use crate::storage::{Disk, DiskFile, OpenMode, StorageError};

/// The zeros of a new journal are written back in steps of this size, so that an fsync of another
/// file never waits behind many of them.
const FILL_STEP: usize = 1 << 20;

#[derive(Debug)]
pub(super) struct JournalFile {
    file: Arc<dyn DiskFile>,
    half_bytes: usize,
    /// The position of the half that is being filled.
    half_start: usize,
    /// The bytes in use in that half.
    used: usize,
    /// The sequence number of the first group in that half.
    first_of_half: i64,
    /// The header of the next group.
    next: GroupHeader,
}

/// Why a group is not durable.
pub(super) enum WriteError {
    /// The next group may take its place.
    Write(io::Error),
    /// The kernel may have dropped the pages.
    Sync(io::Error),
}

impl JournalFile {
    /// Creates an empty journal at `path`, and syncs its contents. Gives up, with `None`, once it
    /// `is_cancelled`.
    ///
    /// Every block is written. An fsync after an overwrite is one write to the device, whereas the
    /// first write to an allocated block also commits the journal of the file system.
    pub(super) fn create(
        disk: &dyn Disk,
        path: &Path,
        size: usize,
        salt: i64,
        is_cancelled: impl Fn() -> bool,
    ) -> Result<Option<Self>, StorageError> {
        let failed = |error| StorageError::io("write", path, error);
        let file = disk.open(path, OpenMode::Truncate).map_err(failed)?;
        let zeros = vec![0; FILL_STEP.min(size)];
        for position in (0..size).step_by(zeros.len()) {
            if is_cancelled() {
                return Ok(None);
            }
            let step = zeros.get(..size - position).unwrap_or(&zeros);
            file.write_at(&[IoSlice::new(step)], position as u64).map_err(failed)?;
            file.write_back(position as u64, step.len() as u64).map_err(failed)?;
        }
        let (header, half_bytes) = (encode_header(salt), size / 2);
        for position in [0, half_bytes as u64] {
            file.write_at(&[IoSlice::new(&header)], position).map_err(failed)?;
        }
        file.sync_data().map_err(failed)?;
        // The long writes have made large folios, each of which a small write would dirty whole.
        file.evict();
        let next = GroupHeader { salt, sequence: 0, first_live: 0 };
        Ok(Some(Self { file, half_bytes, half_start: 0, used: BLOCK, first_of_half: 0, next }))
    }

    /// Whether a group of `size` bytes fits into the current half. One block stays free for the
    /// group that releases the other half.
    pub(super) fn fits(&self, size: usize) -> bool {
        self.used + size.next_multiple_of(BLOCK) + BLOCK <= self.half_bytes
    }

    /// How much of the current half is in use.
    pub(super) fn percent_used(&self) -> usize {
        self.used * 100 / self.half_bytes
    }

    /// Whether a replay needs no group of the other half.
    pub(super) fn is_other_half_free(&self) -> bool {
        self.next.first_live == self.first_of_half
    }

    /// Continues at the start of the other half.
    pub(super) fn switch_halves(&mut self) {
        assert!(self.is_other_half_free(), "live groups would be overwritten");
        self.half_start = self.half_bytes - self.half_start;
        self.used = BLOCK;
        self.first_of_half = self.next.sequence;
    }

    /// Durably records that the segments have all records of the other half.
    pub(super) fn release_other_half(&mut self) -> Result<(), WriteError> {
        let header = GroupHeader { first_live: self.first_of_half, ..self.next };
        self.write(GroupBuilder::with_capacity(BLOCK), header)
    }

    /// Durably appends a group that [fits](Self::fits).
    pub(super) fn append(&mut self, group: GroupBuilder) -> Result<(), WriteError> {
        self.write(group, self.next)
    }

    fn write(&mut self, group: GroupBuilder, header: GroupHeader) -> Result<(), WriteError> {
        let blocks = group.finish(header);
        assert!(self.used + blocks.len() <= self.half_bytes, "a group exceeds its half");
        let position = (self.half_start + self.used) as u64;
        self.file.write_at(&[IoSlice::new(&blocks)], position).map_err(WriteError::Write)?;
        self.file.sync_data().map_err(WriteError::Sync)?;
        self.used += blocks.len();
        self.next = GroupHeader { sequence: header.sequence + 1, ..header };
        Ok(())
    }
}
