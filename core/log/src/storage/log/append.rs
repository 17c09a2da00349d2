//! Appending batches to a log.

use std::io::IoSlice;

use ottla_wire::base::{Offset, Tick};

use super::Log;
use crate::storage::StorageError;
use crate::storage::segment::BatchMeta;

/// The result of an append.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// Offset of the first record written.
    pub first_offset: Offset,
    /// Offset of the last record written.
    pub last_offset: Offset,
    /// The base offset of the new segment, if one was rolled for these batches. The producer state
    /// up to this offset should now be written to a `.snapshot` file.
    pub rolled: Option<Offset>,
}

impl Log {
    /// Writes `bytes`, the concatenation of `batches` with offsets already assigned. Rolls a new
    /// segment first if the active one is full or too old.
    ///
    /// On return the bytes are in the page cache; see [`Log::take_flush_job`] for durability. After
    /// an error none of `bytes` is in the log, and the next append may succeed unless the disk has
    /// failed ([`DirHealth`](crate::storage::DirHealth)).
    pub fn append(
        &mut self,
        now: Tick,
        bytes: &[u8],
        batches: &[BatchMeta],
    ) -> Result<Appended, StorageError> {
        self.append_parts(now, &[IoSlice::new(bytes)], batches)
    }

    /// Like [`Log::append`], for batches spread over several buffers.
    pub(crate) fn append_parts(
        &mut self,
        now: Tick,
        parts: &[IoSlice<'_>],
        batches: &[BatchMeta],
    ) -> Result<Appended, StorageError> {
        self.env.health.check()?;
        let size = parts.iter().map(|part| part.len()).sum();
        let (first, last) = self.check(size, batches)?;
        self.update_fsync_mark()?;
        let largest = batches.iter().map(|batch| batch.max_timestamp).max().unwrap_or(-1);
        // An offset gap, as a follower of a compacted log meets, goes inside the new segment if it
        // fits. Between two segments, recovery after a power loss would take it for lost records.
        let fits = last.0.saturating_sub(self.next_offset.0) <= i64::from(i32::MAX);
        let base = if fits { self.next_offset } else { first };
        let mut rolled = if self.must_roll(now, size, largest, last) {
            Some(self.roll_at(now, base)?)
        } else {
            None
        };
        let mut written = self.write(parts, batches);
        if let Err(error @ StorageError::Corrupt { .. }) = &written {
            let partition = &self.partition;
            tracing::warn!(%partition, %error, "cannot append to the segment: rolling a new one");
            rolled = Some(self.roll_at(now, base)?);
            written = self.write(parts, batches);
        }
        self.poison(written)?;
        self.env.health.record_written(size);
        self.next_offset = last.plus(1);
        self.record_end(self.next_offset);
        self.lost_from = None;
        self.appended_ms = Some(now.monotonic_ms);
        self.flush.appended(first, last);
        self.write_back.appended(size);
        self.check_offsets();
        Ok(Appended { first_offset: first, last_offset: last, rolled })
    }

    fn write(&mut self, parts: &[IoSlice<'_>], batches: &[BatchMeta]) -> Result<u32, StorageError> {
        let interval = self.config.index_interval_bytes;
        let (location, _, active) = self.parts();
        active.append(location, parts, batches, interval)
    }

    /// Checks that the batches follow the log end offset and add up to `size`. Returns the first
    /// and last offset.
    fn check(&self, size: usize, batches: &[BatchMeta]) -> Result<(Offset, Offset), StorageError> {
        let bytes = size as u64;
        let total: u64 = batches.iter().map(|batch| u64::from(batch.size)).sum();
        let (Some(first), Some(last)) = (batches.first(), batches.last()) else {
            return Err(StorageError::SizeMismatch { batches: 0, bytes });
        };
        if total != bytes {
            return Err(StorageError::SizeMismatch { batches: total, bytes });
        }
        let mut expected = self.next_offset;
        for batch in batches {
            if batch.base_offset < expected || batch.last_offset < batch.base_offset {
                return Err(StorageError::OutOfOrder { expected, got: batch.base_offset });
            }
            expected = batch.last_offset.plus(1);
        }
        Ok((first.base_offset, last.last_offset))
    }
}
