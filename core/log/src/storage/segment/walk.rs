//! Stepping from batch to batch in a segment file, reading headers only.

use std::io;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::BatchHeader;

use super::Corruption;
use super::recent::Found;
use crate::storage::error::Problem;
use crate::storage::{DiskFile, StorageError};

/// The number of bytes read at once, so that one read covers the headers of many small batches.
const CHUNK: usize = 4096;
const HEADER: usize = BatchHeader::SIZE;

/// The fields of a batch header that lookups need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Step {
    pub(crate) position: u32,
    pub(crate) size: u32,
    /// For a compressed message of format 0 or 1, the last offset: its header has no other.
    pub(crate) base_offset: Offset,
    pub(crate) last_offset: Offset,
    pub(crate) leader_epoch: LeaderEpoch,
    pub(crate) max_timestamp: i64,
    /// Whether the header's record count equals its number of offsets. If not, either compaction
    /// removed records, or the record count or last offset delta is corrupt.
    pub(crate) is_dense: bool,
    /// Whether the batch has no records.
    pub(crate) is_empty: bool,
    /// Whether it is a compressed message of format 0 or 1, whose first offset is unknown.
    pub(crate) is_wrapper: bool,
}

impl Step {
    pub(super) fn found(&self) -> Found {
        Found { base_offset: self.base_offset, position: self.position, size: self.size }
    }

    /// The position of the next batch.
    pub(crate) fn end(&self) -> u32 {
        self.position.saturating_add(self.size)
    }
}

/// Why a walk stopped.
#[derive(Debug)]
pub(crate) enum Stop {
    /// The file could not be read at this position.
    Io(u32, io::Error),
    /// The bytes at this position are not a valid batch.
    Bad(u32, Problem),
}

impl Stop {
    /// Converts this to a storage error; `path` is the file being walked.
    pub(crate) fn at(self, path: PathBuf) -> StorageError {
        match self {
            Self::Io(position, source) => StorageError::read(&path, position.into(), source),
            Self::Bad(position, problem) => {
                StorageError::Corrupt { path, position: u64::from(position), problem }
            }
        }
    }
}

/// Walks the batches of a file up to a known end, skipping known corrupt ranges.
pub(crate) struct Walk<'a> {
    file: &'a dyn DiskFile,
    position: u32,
    end: u32,
    corruptions: &'a [Corruption],
    /// The lowest valid base offset for the remaining batches.
    floor: Offset,
    /// The highest valid last offset for the next batch.
    ceiling: Offset,
    /// The read buffer; empty before the first batch is read. It is on the heap so that a `Walk`,
    /// which is often passed by value, stays small.
    chunk: Vec<u8>,
    chunk_at: u32,
    chunk_len: usize,
    /// Whether the batches are known to be much longer than `CHUNK` on average.
    has_long_batches: bool,
}

impl<'a> Walk<'a> {
    /// Starts at `position`, where a batch must start, and ends at `end`.
    pub(crate) fn new(file: &'a dyn DiskFile, position: u32, end: u32) -> Self {
        let (corruptions, chunk) = (&[][..], Vec::new());
        let (floor, ceiling) = (Offset(i64::MIN), Offset(i64::MAX));
        Self {
            file,
            position,
            end,
            corruptions,
            floor,
            ceiling,
            chunk,
            chunk_at: 0,
            chunk_len: 0,
            has_long_batches: false,
        }
    }

    /// Sets the segment's known corrupt ranges and its base offset.
    pub(super) fn of_segment(self, corruptions: &'a [Corruption], base: Offset) -> Self {
        Self { corruptions, floor: base, ..self }
    }

    /// Sets the average distance between index entries. Long batches each have an entry.
    pub(super) fn with_entry_distance(self, bytes: u32) -> Self {
        Self { has_long_batches: bytes as usize >= 3 * CHUNK, ..self }
    }

    /// Requires the first batch to end at or before `last_offset`, the offset in the index entry
    /// that points to it. A later batch would mean a corrupt index, which would make a reader miss
    /// batches. An earlier one is valid: older Kafka versions wrote one entry per set of batches,
    /// pointing at the set's start. Up to Kafka 1.0, an entry has the batch's first offset instead.
    pub(super) fn expect_last_offset(self, last_offset: Offset) -> Self {
        Self { ceiling: last_offset, ..self }
    }

    /// The next batch; `None` at the end.
    pub(crate) fn next(&mut self) -> Result<Option<Step>, Stop> {
        self.skip_corruption();
        if self.position >= self.end {
            let is_named = self.ceiling < Offset(i64::MAX);
            return if is_named { Err(Stop::Bad(self.end, Problem::Index)) } else { Ok(None) };
        }
        let at = self.position;
        let header = self.header().map_err(|error| Stop::Io(at, error))?;
        let step = parse(header, at).map_err(|problem| Stop::Bad(at, problem))?;
        if step.end() > self.end {
            return Err(Stop::Bad(at, Problem::Truncated));
        }
        if step.base_offset < self.floor {
            return Err(Stop::Bad(at, Problem::Offsets));
        }
        if step.last_offset > self.ceiling && !(step.is_dense && step.base_offset == self.ceiling) {
            return Err(Stop::Bad(at, Problem::Index));
        }
        self.ceiling = Offset(i64::MAX);
        self.position = step.end();
        self.floor = step.last_offset.plus(1);
        Ok(Some(step))
    }

    /// The first and the last offset of the batches before the end or the first invalid one.
    pub(crate) fn offsets(mut self) -> Option<RangeInclusive<Offset>> {
        let first = self.next().ok()??;
        let last = std::iter::from_fn(|| self.next().ok()?).last().unwrap_or(first);
        Some(first.base_offset..=last.last_offset)
    }

    fn skip_corruption(&mut self) {
        let behind = self.corruptions.partition_point(|damage| damage.end <= self.position);
        for damage in self.corruptions.get(behind..).unwrap_or_default() {
            if damage.position > self.position {
                return;
            }
            self.position = damage.end;
        }
    }

    /// The bytes at the position: a whole header, unless the file ends sooner.
    fn header(&mut self) -> io::Result<&[u8]> {
        let in_chunk = self.position.checked_sub(self.chunk_at).map(|at| at as usize);
        let start = match in_chunk {
            Some(start) if start + HEADER <= self.chunk_len => start,
            _ => {
                // A corrupt range may hold a bad sector, so the read stops before it.
                let later = self.corruptions.partition_point(|it| it.position <= self.position);
                let end = self.corruptions.get(later).map_or(self.end, |it| it.position);
                let rest = (end.min(self.end) - self.position) as usize;
                // After a batch much longer than `CHUNK`, the next one is likely to be long too, so
                // read only its header instead of a whole chunk.
                let is_far = match self.chunk_len {
                    0 => self.has_long_batches,
                    _ => in_chunk.is_some_and(|at| at >= 2 * CHUNK),
                };
                self.chunk.resize(rest.min(if is_far { HEADER } else { CHUNK }), 0);
                self.chunk_len = self.file.read_at(&mut self.chunk, u64::from(self.position))?;
                self.chunk_at = self.position;
                0
            }
        };
        Ok(self.chunk.get(start..self.chunk_len.min(start + HEADER)).unwrap_or_default())
    }
}

fn parse(bytes: &[u8], position: u32) -> Result<Step, Problem> {
    let header = BatchHeader::parse_any(bytes)
        .map_err(|_| if bytes.len() < HEADER { Problem::Truncated } else { Problem::Header })?;
    if header.base_offset.0 < 0 || header.last_offset_delta < 0 {
        return Err(Problem::Header);
    }
    Ok(Step {
        position,
        size: u32::try_from(header.size_in_bytes()).map_err(|_| Problem::Header)?,
        base_offset: header.base_offset,
        last_offset: header.last_offset(),
        leader_epoch: header.partition_leader_epoch,
        max_timestamp: header.max_timestamp,
        is_dense: header.last_offset_delta.checked_add(1) == Some(header.records_count),
        is_empty: header.records_count == 0,
        is_wrapper: header.is_wrapper(),
    })
}
