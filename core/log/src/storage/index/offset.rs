//! The offset index, which maps offsets to batch positions in the segment.
//!
//! ```text
//! 0                4                8
//! +----------------+----------------+
//! | offset - base  | position       |   both i32, big-endian
//! +----------------+----------------+
//! ```
//!
//! An entry holds the *last* offset of the batch at its position, as in Kafka's
//! `LogSegment.append`. To find an offset, take the last entry whose offset is not above it, and
//! scan the segment forward from that entry's position.

use ottla_wire::base::{Bug, Offset};

use super::file::{Entry, IndexFile, LogLocation};
use crate::storage::{StorageError, names};

/// One entry of an offset index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OffsetEntry {
    /// The batch's last offset minus the segment's base offset.
    pub(crate) relative_offset: u32,
    /// The byte position of the batch.
    pub(crate) position: u32,
}

impl Entry for OffsetEntry {
    const SIZE: usize = 8;
    const SUFFIX: &'static str = names::INDEX;

    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
        out.extend_from_slice(&self.position.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (offset, rest) = bytes.split_first_chunk()?;
        let position = rest.first_chunk()?;
        Some(Self {
            relative_offset: u32::from_be_bytes(*offset),
            position: u32::from_be_bytes(*position),
        })
    }

    fn is_blank(self) -> bool {
        self.position == 0 && self.relative_offset == 0
    }

    fn follows(self, previous: Self) -> bool {
        self.relative_offset > previous.relative_offset && self.position > previous.position
    }

    fn is_sane(self) -> bool {
        // Both fields are `i32` on disk, so larger values are invalid. Kafka's
        // `OffsetIndex.sanityCheck` also refuses an entry at the base offset; that is not checked
        // here.
        self.relative_offset <= i32::MAX as u32 && self.position <= i32::MAX as u32
    }
}

impl IndexFile<OffsetEntry> {
    /// The entry at which to start searching for `offset`: the last one not after it.
    pub(crate) fn entry_before(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        offset: Offset,
    ) -> Result<Option<OffsetEntry>, StorageError> {
        let target = offset.0.saturating_sub(base.0);
        if Bug::IndexOffByOne.is_planted() {
            let before = |entry: &OffsetEntry| i64::from(entry.relative_offset) <= target;
            return self.beyond(location, base, 0, before);
        }
        self.last_where(location, base, |entry| i64::from(entry.relative_offset) <= target)
    }

    /// An upper bound on the file position at which a read from `offset` ends. It covers the whole
    /// batch that contains `offset`, and `max_bytes` from that batch's start. `None` if the index
    /// has no entry that is certain to come after that batch.
    pub(crate) fn read_end_bound(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        offset: Offset,
        max_bytes: u32,
    ) -> Result<Option<u64>, StorageError> {
        let target = offset.0.saturating_sub(base.0);
        let before = |entry: &OffsetEntry| i64::from(entry.relative_offset) < target;
        // Take the second entry at or after `offset`. Older Kafka versions wrote one entry per set
        // of batches, pointing at the set's start, so the first such entry may still point before
        // the wanted batch.
        let second = self.beyond(location, base, 1, before)?;
        Ok(second.map(|second| u64::from(second.position) + u64::from(max_bytes)))
    }

    /// The last known batch start that is not after `position`.
    pub(crate) fn boundary_before(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        position: u32,
    ) -> Result<Option<OffsetEntry>, StorageError> {
        self.last_where(location, base, |entry| entry.position <= position)
    }
}
