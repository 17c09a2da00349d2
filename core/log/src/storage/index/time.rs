//! The time index: the largest timestamp up to an offset.
//!
//! ```text
//! 0                                8               12
//! +--------------------------------+----------------+
//! | timestamp, i64                 | offset - base  |   big-endian, offset i32
//! +--------------------------------+----------------+
//! ```
//!
//! An entry guarantees that no record up to the end of its offset's batch has a later timestamp.
//! Both columns ascend. The last entry of a rolled segment holds its largest timestamp
//! (`TimeIndex`).

use ottla_wire::base::Offset;

use super::file::{Entry, IndexFile, LogLocation};
use crate::storage::{StorageError, names};

/// One entry of a time index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimeEntry {
    /// The largest timestamp so far.
    pub(crate) timestamp: i64,
    /// The last offset of the batch with that timestamp, minus the segment's base offset.
    pub(crate) relative_offset: u32,
}

impl Entry for TimeEntry {
    const SIZE: usize = 12;
    const SUFFIX: &'static str = names::TIME_INDEX;

    fn encode(self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.timestamp.to_be_bytes());
        out.extend_from_slice(&self.relative_offset.to_be_bytes());
    }

    fn decode(bytes: &[u8]) -> Option<Self> {
        let (timestamp, rest) = bytes.split_first_chunk()?;
        let offset = rest.first_chunk()?;
        Some(Self {
            timestamp: i64::from_be_bytes(*timestamp),
            relative_offset: u32::from_be_bytes(*offset),
        })
    }

    fn is_blank(self) -> bool {
        self.timestamp == 0 && self.relative_offset == 0
    }

    fn follows(self, previous: Self) -> bool {
        self.timestamp > previous.timestamp && self.relative_offset >= previous.relative_offset
    }

    fn is_sane(self) -> bool {
        self.timestamp >= 0 && self.relative_offset <= i32::MAX as u32
    }
}

impl IndexFile<TimeEntry> {
    /// The entry at which to start searching for a record at or after `timestamp`: the last one
    /// that is not later.
    pub(crate) fn entry_before(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        timestamp: i64,
    ) -> Result<Option<TimeEntry>, StorageError> {
        self.last_where(location, base, |entry| entry.timestamp <= timestamp)
    }

    /// Appends an entry if its timestamp is later than the last one's (`TimeIndex.maybeAppend`).
    pub(crate) fn maybe_push(&mut self, entry: TimeEntry) {
        if entry.timestamp > self.last().map_or(-1, |last| last.timestamp) {
            self.push(entry);
        }
    }
}
