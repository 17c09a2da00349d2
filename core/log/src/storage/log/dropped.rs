//! Keeps a log's [dropped end](ottla_wire::dropped_jobs) in the file `ottla.dropped`, as one line
//! with version 0 and the offset.
//!
//! A replacement writes the file before it drops any job. A copy of the log takes the offset over
//! from its source.

use ottla_wire::base::Offset;

use super::Log;
use crate::storage::{DirEntry, StorageError};

pub(super) const FILE: &str = "ottla.dropped";

pub(super) fn file_content(end: Offset) -> String {
    format!("0 {end}\n")
}

impl Log {
    /// The [dropped end](ottla_wire::dropped_jobs).
    #[must_use]
    pub fn dropped_end(&self) -> Offset {
        self.dropped_end
    }

    /// Reads the file, if it is among `files`.
    pub(crate) fn load_dropped_end(&mut self, files: &[DirEntry]) -> Result<(), StorageError> {
        self.dropped_end = self.read_offset_file(files, FILE)?;
        self.limit_dropped_end()
    }

    /// Keeps the offsets beyond the log end, which new records will get, from counting as dropped.
    pub(crate) fn limit_dropped_end(&mut self) -> Result<(), StorageError> {
        self.set_dropped_end(self.dropped_end.min(self.next_offset))
    }

    /// Changes the dropped end. The next flush syncs the file.
    pub(crate) fn set_dropped_end(&mut self, end: Offset) -> Result<(), StorageError> {
        let has_changed = std::mem::replace(&mut self.dropped_end, end) != end;
        // A running replacement may be writing the file, and writes it again when it completes.
        if has_changed && self.replacing.is_none() { self.write_dropped_end() } else { Ok(()) }
    }

    pub(super) fn write_dropped_end(&mut self) -> Result<(), StorageError> {
        self.write_hint(FILE, &file_content(self.dropped_end))
    }
}
