//! Splits one segment's bytes into valid batches and the invalid ranges between them.

use ottla_wire::base::Offset;
use ottla_wire::record::{BatchHeader, verify_crc};

use crate::storage::Problem;

/// The unit that a disk writes atomically. Data lost in a power failure is either absent or reads
/// as zeros in units of this size.
const SECTOR: usize = 512;

/// A part of a segment.
#[derive(Debug, PartialEq)]
pub(super) enum Piece<'a> {
    /// A batch with a valid size, checksum and offset.
    Valid {
        /// The batch's byte position.
        position: usize,
        /// The batch header.
        header: BatchHeader,
        /// The complete batch.
        bytes: &'a [u8],
    },
    /// Invalid bytes, up to the next valid batch or the end of the segment.
    Bad {
        /// The byte position where the range starts.
        position: usize,
        /// The problem at the start of the range.
        problem: Problem,
        /// Whether this looks like a write torn by a power loss: it is at the end, and part of the
        /// last batch is missing.
        torn: bool,
    },
}

/// Splits a segment whose first batch is at `base`. Each entry is one batch, and offsets have no
/// gaps.
pub(super) fn pieces(bytes: &[u8], base: Offset) -> Vec<Piece<'_>> {
    let mut pieces = Vec::new();
    let (mut position, mut next) = (0, base);
    while let Some(rest) = bytes.get(position..).filter(|rest| !rest.is_empty()) {
        match batch(rest) {
            Ok((header, whole)) if header.base_offset == next => {
                next = header.next_offset();
                pieces.push(Piece::Valid { position, header, bytes: whole });
                position += whole.len();
            }
            wrong => {
                let problem = wrong.err().unwrap_or(Problem::Offsets);
                let found = (1..rest.len()).find_map(|skipped| {
                    let resume_at = continues(rest.get(skipped..)?, next, skipped)?;
                    Some((skipped, resume_at))
                });
                let torn = found.is_none() && is_torn(rest, position);
                pieces.push(Piece::Bad { position, problem, torn });
                let (skipped, resume_at) = found.unwrap_or((rest.len(), next));
                position += skipped;
                next = resume_at;
            }
        }
    }
    pieces
}

/// Parses and verifies the batch at the start of `bytes`.
fn batch(bytes: &[u8]) -> Result<(BatchHeader, &[u8]), Problem> {
    if bytes.len() < BatchHeader::SIZE {
        return Err(Problem::Truncated);
    }
    let header = BatchHeader::parse(bytes).map_err(|_| Problem::Header)?;
    let whole = bytes.get(..header.size_in_bytes()).ok_or(Problem::Truncated)?;
    verify_crc(whole).map_err(|_| Problem::Checksum)?;
    Ok((header, whole))
}

/// The base offset of the valid batch that starts here, if it can plausibly follow `next` after
/// `skipped` corrupt bytes.
fn continues(bytes: &[u8], next: Offset, skipped: usize) -> Option<Offset> {
    // Check the magic byte first, since it rules out nearly every position.
    if bytes.get(16) != Some(&2) {
        return None;
    }
    let max_gap = i64::try_from(skipped).unwrap_or(i64::MAX);
    let offset = batch(bytes).ok()?.0.base_offset;
    let ahead = offset.0.saturating_sub(next.0);
    (0..=max_gap).contains(&ahead).then_some(offset)
}

/// Whether the last batch is incomplete or has a sector that was never written.
fn is_torn(rest: &[u8], position: usize) -> bool {
    let size = BatchHeader::parse(rest).map(|header| header.size_in_bytes());
    if size.map_or(rest.len() < BatchHeader::SIZE, |size| size > rest.len()) {
        return true;
    }
    let first = SECTOR - position % SECTOR;
    let (head, tail) = rest.split_at(first.min(rest.len()));
    std::iter::once(head).chain(tail.chunks(SECTOR)).any(|sector| sector.iter().all(|b| *b == 0))
}

/// The position of the first entry that a power loss took from the last write to a segment, if
/// valid entries of that write follow. The entries of one write share their timestamp, and none is
/// acknowledged before all are synced. Those below `needed` are in a snapshot.
pub(super) fn hole_in_last_write(bytes: &[u8], base: Offset, needed: Offset) -> Option<usize> {
    let pieces = pieces(bytes, base);
    let (mut next, mut hole, mut written_at) = (base, None, None);
    for (at, piece) in pieces.iter().enumerate() {
        match (piece, pieces.get(at + 1)) {
            (Piece::Valid { header, .. }, _) if hole.is_none() => next = header.next_offset(),
            (Piece::Valid { header, .. }, _) => {
                if *written_at.get_or_insert(header.max_timestamp) != header.max_timestamp {
                    return None;
                }
            }
            (Piece::Bad { position, .. }, Some(Piece::Valid { position: end, .. }))
                if hole.is_none() && next >= needed =>
            {
                // The sector may reach into the leading zeros of the next entry's offset.
                let range = bytes.get(*position..end.next_multiple_of(SECTOR).min(bytes.len()))?;
                let (head, rest) = range.split_at_checked(SECTOR - position % SECTOR)?;
                let is_blank = |sector: &[u8]| sector.iter().all(|byte| *byte == 0);
                let is_head_lost = is_blank(head) && !is_start_of_entry(head, next);
                if !is_head_lost && !rest.as_chunks::<SECTOR>().0.iter().any(|it| is_blank(it)) {
                    return None;
                }
                hole = Some(*position);
            }
            (Piece::Bad { .. }, _) => {}
        }
    }
    hole
}

/// Whether an intact entry at `offset` may start with `zeros`: its offset and a small length.
fn is_start_of_entry(zeros: &[u8], offset: Offset) -> bool {
    [&offset.0.to_be_bytes()[..], &[0; 3]].concat().starts_with(zeros)
}
