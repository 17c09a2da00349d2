//! What a segment holds: whole batches, and damage between them.
//!
//! A byte that went wrong takes its batch away and no other. Behind a bad batch the next whole one
//! is looked for: where the bad one's length says, or else byte by byte. A batch counts as whole if
//! its checksum is right and its offsets fit between its neighbours', as the checksum does not
//! cover the first of them.

use std::io;
use std::sync::Arc;

use ottla_wire::base::Offset;
use ottla_wire::record::BatchHeader;

use super::reader::{Checked, PEEK, Reader};
use crate::storage::DiskFile;
use crate::storage::error::Problem;

/// Bytes of a segment that are no whole batches, and what cannot be read because of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    /// Where in the file they begin.
    pub(crate) position: u32,
    /// Where whole batches go on, or the file ends.
    pub(crate) end: u32,
    /// What is wrong with the first of them.
    pub(crate) problem: Problem,
    /// The first offset that cannot be read.
    pub(crate) from: Offset,
    /// Where the offsets go on; none if no whole batch follows in the file.
    pub(crate) next: Option<Offset>,
}

/// A whole batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Whole {
    pub(crate) position: u32,
    pub(crate) header: BatchHeader,
}

/// A part of a segment.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Part {
    Batch(Whole),
    Damage(Damage),
}

/// Goes through a segment, from front to back. Nothing is changed.
pub(crate) struct Survey {
    reader: Reader,
    base: Offset,
    /// No batch of the segment reaches this offset.
    limit: Offset,
    /// Where the batches end that were given out.
    end_offset: Offset,
    /// Read, and given out when the one behind it proves that its offset is right.
    held: Option<Whole>,
}

impl Survey {
    /// Of a segment of `size` bytes, from where a batch begins whose offset is known. `limit` is
    /// the base offset of the next segment, if there is one.
    pub(crate) fn new(
        file: Arc<dyn DiskFile>,
        base: Offset,
        (start, offset): (u32, Offset),
        size: u32,
        limit: Option<Offset>,
    ) -> Self {
        let furthest = base.plus(i64::from(i32::MAX)).plus(1);
        Self {
            reader: Reader::new(file, start, size),
            base,
            limit: limit.unwrap_or(furthest).min(furthest),
            end_offset: offset,
            held: None,
        }
    }

    /// One past the last offset of the batches that were given out.
    pub(crate) fn end_offset(&self) -> Offset {
        self.end_offset
    }

    /// The next part; none at the end.
    pub(crate) fn next(&mut self) -> io::Result<Option<Part>> {
        loop {
            let at = self.reader.position();
            let problem = match self.reader.next()? {
                Checked::End => return Ok(self.give_held()),
                Checked::Bad(problem) => problem,
                Checked::Good(header) => {
                    let batch = Whole { position: position(at), header };
                    let floor = self.held.map_or(self.end_offset, |held| held.header.next_offset());
                    let Err(problem) = self.fits(&header, floor) else {
                        let given = self.give_held();
                        self.held = Some(batch);
                        if given.is_some() {
                            return Ok(given);
                        }
                        continue;
                    };
                    if let Some(astray) = self.take_astray(&header) {
                        self.held = Some(batch);
                        return Ok(Some(Part::Damage(Damage {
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
            // the bad one is met again when it is its turn
            let given = self.give_held();
            return match given {
                Some(given) => Ok(Some(given)),
                None => Ok(Some(Part::Damage(self.damage(at, problem)?))),
            };
        }
    }

    /// Whether a batch can stand behind one that ends at `floor`.
    fn fits(&self, header: &BatchHeader, floor: Offset) -> Result<(), Problem> {
        let (first, last) = (header.base_offset, header.last_offset());
        if first < floor || last < first {
            Err(Problem::Offsets)
        } else if last.0.saturating_sub(self.base.0) > i64::from(i32::MAX) {
            Err(Problem::OffsetOverflow)
        } else if last >= self.limit && first > floor {
            // one that goes on where the others end is right, whatever the next segment is called
            Err(Problem::Offsets)
        } else {
            Ok(())
        }
    }

    fn give_held(&mut self) -> Option<Part> {
        let held = self.held.take()?;
        self.end_offset = held.header.next_offset();
        Some(Part::Batch(held))
    }

    /// Of two whole batches whose offsets contradict each other, the first is wrong if it left a
    /// gap before itself and the second goes on without it.
    fn take_astray(&mut self, next: &BatchHeader) -> Option<Whole> {
        let fits = self.fits(next, self.end_offset).is_ok();
        let leaves_gap = |held: &mut Whole| held.header.base_offset > self.end_offset;
        self.held.take_if(|held| fits && leaves_gap(held))
    }

    /// What begins at `at`, up to the next whole batch, where the reader stands afterwards.
    fn damage(&mut self, at: u64, problem: Problem) -> io::Result<Damage> {
        let next = self.find_next(at)?;
        let end = next.as_ref().map_or(self.reader.end(), |(at, _)| *at);
        self.reader.seek(end);
        Ok(Damage {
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
            if let Some(found) = self.whole_at(behind)? {
                return Ok(Some(found));
            }
        }
        let (floor, limit) = (self.end_offset, self.limit);
        let may_begin = |bytes: &[u8; PEEK]| {
            let first = bytes.first_chunk().map(|bytes| Offset(i64::from_be_bytes(*bytes)));
            bytes.last().is_some_and(|magic| magic.cast_signed() == BatchHeader::MAGIC)
                && first.is_some_and(|first| first >= floor && first < limit)
        };
        let mut from = bad + 1;
        while let Some(at) = self.reader.find(from, may_begin)? {
            if let Some(found) = self.whole_at(at)? {
                return Ok(Some(found));
            }
            from = at + 1;
        }
        Ok(None)
    }

    /// The batch that begins at `at`, if it is whole and can follow the last good one.
    fn whole_at(&mut self, at: u64) -> io::Result<Option<(u64, BatchHeader)>> {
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

/// A place in a segment, whose size is 32 bits.
fn position(at: u64) -> u32 {
    u32::try_from(at).unwrap_or(u32::MAX)
}

#[cfg(test)]
#[path = "survey_tests.rs"]
mod tests;
