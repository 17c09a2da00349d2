//! The bytes of one segment as what they are: whole batches, and what stands between them.

use ottla_wire::base::Offset;
use ottla_wire::record::{BatchHeader, verify_crc};

use crate::storage::Problem;

/// What a disk writes as a whole. What a loss of power kept from a file reads as zeros in pieces of
/// this size, or is not there at all.
const SECTOR: usize = 512;

/// A part of a segment.
#[derive(Debug, PartialEq)]
pub(super) enum Piece<'a> {
    /// A batch whose size, checksum and offset are right.
    Whole {
        /// Where it begins.
        position: usize,
        /// Its header.
        header: BatchHeader,
        /// All of it.
        bytes: &'a [u8],
    },
    /// Bytes that are no batch, up to the next whole one or to the end.
    Bad {
        /// Where they begin.
        position: usize,
        /// What is wrong with the first of them.
        problem: Problem,
        /// Whether a write that power kept from ending would leave this: it is the end, and a part
        /// of the last batch is missing.
        torn: bool,
    },
}

/// Takes a segment apart whose first batch is at `base`. Each entry is one batch, none is left out.
pub(super) fn pieces(bytes: &[u8], base: Offset) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let (mut position, mut next) = (0, base);
    while let Some(rest) = bytes.get(position..).filter(|rest| !rest.is_empty()) {
        match batch(rest) {
            Ok((header, whole)) if header.base_offset == next => {
                next = header.next_offset();
                pieces.push(Piece::Whole { position, header, bytes: whole });
                position += whole.len();
            }
            wrong => {
                let problem = wrong.err().unwrap_or(Problem::Offsets);
                let found = (1..rest.len()).find_map(|skipped| {
                    let goes_on = continues(rest.get(skipped..)?, next, skipped)?;
                    Some((skipped, goes_on))
                });
                let torn = found.is_none() && is_torn(rest, position);
                pieces.push(Piece::Bad { position, problem, torn });
                let (skipped, goes_on) = found.unwrap_or((rest.len(), next));
                position += skipped;
                next = goes_on;
            }
        }
    }
    pieces
}

/// The batch that `bytes` begin with.
fn batch(bytes: &[u8]) -> Result<(BatchHeader, &[u8]), Problem> {
    if bytes.len() < BatchHeader::SIZE {
        return Err(Problem::Truncated);
    }
    let header = BatchHeader::parse(bytes).map_err(|_| Problem::Header)?;
    let whole = bytes.get(..header.size_in_bytes()).ok_or(Problem::Truncated)?;
    verify_crc(whole).map_err(|_| Problem::Checksum)?;
    Ok((header, whole))
}

/// The offset of the whole batch that begins here, if one does that may follow `next` after
/// `skipped` bytes of damage.
fn continues(bytes: &[u8], next: Offset, skipped: usize) -> Option<Offset> {
    // looked at first, as it rules out nearly every position
    if bytes.get(16) != Some(&2) {
        return None;
    }
    let most = i64::try_from(skipped).unwrap_or(i64::MAX);
    let offset = batch(bytes).ok()?.0.base_offset;
    let ahead = offset.0.saturating_sub(next.0);
    (0..=most).contains(&ahead).then_some(offset)
}

/// Whether the last batch ends too early, or has a sector that was never written.
fn is_torn(rest: &[u8], position: usize) -> bool {
    let size = BatchHeader::parse(rest).map(|header| header.size_in_bytes());
    if size.map_or(rest.len() < BatchHeader::SIZE, |size| size > rest.len()) {
        return true;
    }
    let first = SECTOR - position % SECTOR;
    let (head, tail) = rest.split_at(first.min(rest.len()));
    std::iter::once(head).chain(tail.chunks(SECTOR)).any(|sector| sector.iter().all(|b| *b == 0))
}
