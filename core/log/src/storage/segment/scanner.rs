//! Splits a segment into valid batches and the corrupt ranges between them.
//!
//! A corrupt byte makes only its own batch unreadable. After a bad batch, the scanner looks for the
//! next valid one where the bad batch's length field points, or else byte by byte. A batch is valid
//! if its checksum matches and its offsets fit between those of its neighbours; the second test is
//! needed because the checksum does not cover the base offset. A bad sector is a corrupt range too.

use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::Offset;
use ottla_wire::record::{BatchHeader, Marker};

use super::reader::{Checked, PEEK, Reader};
use super::recover::{may_be_marker, parse_marker};
use crate::storage::error::Problem;
use crate::storage::{DiskFile, StorageError};

/// What a repair writes for batches that have left no bytes, so that their range stays
/// [missing](Problem::Missing) and is not taken for a gap.
pub(crate) const PLACEHOLDER: &[u8] = b"missing\n";

/// A corrupt byte range of a segment, and the offsets that it makes unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Corruption {
    /// The byte position where the range starts.
    pub(crate) position: u32,
    /// The position of the next valid batch, or the end of the file.
    pub(crate) end: u32,
    /// The problem at the start of the range.
    pub(crate) problem: Problem,
    /// The first offset that cannot be read.
    pub(crate) from: Offset,
    /// The next readable offset; `None` if no valid batch follows in the file.
    pub(crate) next: Option<Offset>,
}

impl Corruption {
    /// The error for meeting this range in the file at `path`.
    pub(crate) fn error(&self, path: &Path) -> StorageError {
        let position = self.position.into();
        StorageError::Corrupt { path: path.to_owned(), position, problem: self.problem }
    }
}

/// A valid batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ValidBatch {
    pub(crate) position: u32,
    pub(crate) header: BatchHeader,
}

/// A part of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Batch(ValidBatch),
    Corruption(Corruption),
}

/// A read-only sequential scanner over a segment.
pub(crate) struct SegmentScanner {
    reader: Reader,
    base: Offset,
    /// The exclusive upper bound of the segment's offsets.
    limit: Offset,
    /// The end offset of the batches returned so far.
    end_offset: Offset,
    /// A batch that was read but is held back until the next one confirms its offset.
    held: Option<ValidBatch>,
}

/// The batch at which a scan starts.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ScanStart {
    /// The batch's byte position.
    pub(crate) position: u32,
    /// The offset expected there.
    pub(crate) offset: Offset,
}

impl ScanStart {
    /// The first batch of the segment at `base`.
    pub(crate) fn of_segment(base: Offset) -> Self {
        Self { position: 0, offset: base }
    }
}

impl SegmentScanner {
    /// Creates a scanner over a segment of `size` bytes, starting at a batch whose position and
    /// offset are known. `limit` is the base offset of the next segment, if any.
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        base: Offset,
        start: ScanStart,
        size: u32,
        limit: Option<Offset>,
    ) -> Self {
        let furthest = base.plus(i64::from(i32::MAX)).plus(1);
        Self {
            reader: Reader::new(file, start.position, size),
            base,
            limit: limit.unwrap_or(furthest).min(furthest),
            end_offset: start.offset,
            held: None,
        }
    }

    /// One past the last offset of the batches returned so far.
    pub(crate) fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// Whether the scan has met a bad sector.
    pub(crate) fn has_bad_sector(&self) -> bool {
        self.reader.is_unreadable(0..self.reader.end())
    }

    /// The transaction marker in a batch that this scanner has returned, if it is one.
    pub(crate) fn marker(&mut self, batch: &ValidBatch) -> io::Result<Option<Marker>> {
        if !may_be_marker(&batch.header) {
            return Ok(None);
        }
        let bytes = self.reader.copy_at(batch.position.into(), batch.header.size_in_bytes())?;
        parse_marker(&batch.header, &bytes)
            .map_err(|_| io::Error::other("two reads of a batch have returned different bytes"))
    }

    /// Returns the next part; `None` at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<Part>> {
        loop {
            let at = self.reader.position();
            let problem = match self.reader.next()? {
                Checked::End => return Ok(self.emit_held()),
                Checked::Bad(problem) => problem,
                Checked::Good(header) => {
                    let batch = ValidBatch { position: position(at), header };
                    let floor = self.held.map_or(self.end_offset, |held| held.header.next_offset());
                    let Err(problem) = self.fits(&header, floor) else {
                        let given = self.emit_held();
                        self.held = Some(batch);
                        if given.is_some() {
                            return Ok(given);
                        }
                        continue;
                    };
                    if let Some(astray) = self.take_misplaced(&header) {
                        self.held = Some(batch);
                        return Ok(Some(Part::Corruption(Corruption {
                            position: astray.position,
                            end: position(at),
                            problem: Problem::Offsets,
                            from: self.end_offset,
                            next: Some(header.base_offset),
                        })));
                    }
                    self.reader.seek(at);
                    problem
                }
            };
            // If a valid batch is still held back from before the bad one, return it first. The
            // next call then reads the bad batch again.
            let given = self.emit_held();
            return match given {
                Some(given) => Ok(Some(given)),
                None => Ok(Some(Part::Corruption(self.skip_corruption(at, problem)?))),
            };
        }
    }

    /// Checks that a batch can follow one that ends at `floor`.
    fn fits(&self, header: &BatchHeader, floor: Offset) -> Result<(), Problem> {
        let (first, last) = (header.base_offset, header.last_offset());
        if first < floor || last < first {
            Err(Problem::Offsets)
        } else if last.0.saturating_sub(self.base.0) > i64::from(i32::MAX) {
            Err(Problem::OffsetOverflow)
        } else if last >= self.limit && first > floor {
            // The batch reaches into the next segment's offsets and follows an offset gap, so its
            // base offset is corrupt. A batch that directly follows its predecessor is accepted
            // wherever the next segment starts.
            Err(Problem::Offsets)
        } else {
            Ok(())
        }
    }

    fn emit_held(&mut self) -> Option<Part> {
        let held = self.held.take()?;
        self.end_offset = held.header.next_offset();
        Some(Part::Batch(held))
    }

    /// Decides which of two batches with valid checksums but contradictory offsets is corrupt.
    /// Takes and returns the held (earlier) batch if it follows an offset gap and `next` fits once
    /// it is left out. Otherwise returns `None`, and `next` is the corrupt one.
    fn take_misplaced(&mut self, next: &BatchHeader) -> Option<ValidBatch> {
        let fits = self.fits(next, self.end_offset).is_ok();
        let leaves_gap = |held: &mut ValidBatch| held.header.base_offset > self.end_offset;
        self.held.take_if(|held| fits && leaves_gap(held))
    }

    /// Returns the corrupt range from `at` to the next valid batch, and moves the reader there.
    fn skip_corruption(&mut self, at: u64, problem: Problem) -> io::Result<Corruption> {
        let next = self.find_next(at)?;
        let end = next.as_ref().map_or(self.reader.end(), |(at, _)| *at);
        let problem = if self.reader.is_unreadable(at..end) {
            Problem::Unreadable
        } else if self.reader.repeats(at..end, PLACEHOLDER)? {
            Problem::Missing
        } else {
            problem
        };
        self.reader.seek(end);
        Ok(Corruption {
            position: position(at),
            end: position(end),
            problem,
            from: self.end_offset,
            next: next.map(|(_, header)| header.base_offset),
        })
    }

    fn find_next(&mut self, bad: u64) -> io::Result<Option<(u64, BatchHeader)>> {
        if let Some(header) = self.reader.header_at(bad)? {
            let behind = bad + header.size_in_bytes() as u64;
            if let Some(found) = self.valid_batch_at(behind)? {
                return Ok(Some(found));
            }
        }
        let (floor, limit) = (self.end_offset, self.limit);
        let may_begin = |bytes: &[u8; PEEK]| {
            let first = bytes.first_chunk().map(|bytes| Offset(i64::from_be_bytes(*bytes)));
            // Testing the length keeps the search fast in a range of zeros.
            let has_length = bytes.get(8..12).is_some_and(|length| length != [0; 4]);
            bytes
                .last()
                .is_some_and(|magic| (0..=BatchHeader::MAGIC).contains(&magic.cast_signed()))
                && has_length
                && first.is_some_and(|first| first >= floor && first < limit)
        };
        let mut from = bad + 1;
        while let Some(at) = self.reader.find(from, may_begin)? {
            if let Some(found) = self.valid_batch_at(at)? {
                return Ok(Some(found));
            }
            from = at + 1;
        }
        Ok(None)
    }

    /// The batch at position `at`, if it is valid and can follow the last good one.
    fn valid_batch_at(&mut self, at: u64) -> io::Result<Option<(u64, BatchHeader)>> {
        if at >= self.reader.end() {
            return Ok(None);
        }
        self.reader.seek(at);
        Ok(match self.reader.next()? {
            Checked::Good(header) if self.fits(&header, self.end_offset).is_ok() => {
                Some((at, header))
            }
            _ => None,
        })
    }
}

/// Converts a position to 32 bits, which a segment's size fits in.
fn position(at: u64) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

#[cfg(test)]
#[path = "scanner_tests.rs"]
mod tests;
