//! Closed segments whose files are found to be gone or too short when their log is opened.

use ottla_wire::base::Offset;

use super::{Corruption, Segment};
use crate::storage::index::LogLocation;
use crate::storage::{Problem, StorageError};

impl Segment {
    /// Creates the empty placeholder of a closed segment whose file was lost.
    pub(crate) fn missing(base_offset: Offset) -> Self {
        let problem = Problem::Missing;
        let all = Corruption { position: 0, end: 0, problem, from: base_offset, next: None };
        let mut this =
            Self { corruptions: vec![all], dirty: false, ..Self::new(base_offset, 0, 0) };
        // Empty index files would pass for those of the segment if an operator puts it back.
        this.offset_index.keep_in_memory();
        this.time_index.keep_in_memory();
        this
    }

    /// Marks the offsets from the last batch up to `end` as damaged. Blocks on a scan.
    pub(crate) fn mark_short(
        &mut self,
        location: LogLocation<'_>,
        end: Offset,
        interval: u32,
    ) -> Result<(), StorageError> {
        let (base, size) = (self.base_offset, self.size);
        if size == 0 {
            *self = Self::missing(base);
            return Ok(());
        }
        self.adopt(Self::rescan(location, base, size, Some(end), interval)?);
        if self.corruptions.last().is_none_or(|last| last.next.is_some()) {
            let (from, problem) = (self.load_end(location)?, Problem::Missing);
            let rest = Corruption { position: size, end: size, problem, from, next: None };
            self.corruptions.extend((from < end).then_some(rest));
        }
        self.close();
        Ok(())
    }

    /// Whether records are missing after the last byte of the file.
    pub(crate) fn ends_short(&self) -> bool {
        self.corruptions.last().is_some_and(|last| last.position == self.size)
    }
}
