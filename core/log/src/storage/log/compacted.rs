//! How far a log may have gaps from compaction, which the current cleanup policy does not tell.
//!
//! When `compact` is taken out of the policy, the gaps stay, and a queue's log gets some where its
//! finished jobs are dropped. The file `ottla.compacted` then gets one line with version 0 and the
//! offset below which they lie. The cleaner's checkpoint is not enough: other replicas may have
//! compacted further, and a repair or a move resets it. If the file is lost, a repair takes the
//! gaps for missing records, which costs time and a false report.

use ottla_wire::base::Offset;

use super::{Log, LogConfig};
use crate::storage::dir::read_text;
use crate::storage::{DirEntry, StorageError};

const FILE: &str = "ottla.compacted";
const MAX_FILE: usize = 4_096;

impl Log {
    /// The offset below which this log or another replica may have been compacted.
    pub(crate) fn compacted_end(&self) -> Offset {
        if self.config.compact { Offset(i64::MAX) } else { self.once_compacted_end }
    }

    /// Reads the file, if it is among `files`. `cleaned` is the cleaner's checkpoint, which is all
    /// that Kafka, an earlier release or a broker that was down during the change has left.
    pub(crate) fn load_compacted_end(
        &mut self,
        files: &[DirEntry],
        cleaned: Offset,
    ) -> Result<(), StorageError> {
        self.once_compacted_end = self.read_offset_file(files, FILE)?;
        self.raise_compacted_end(cleaned.min(self.active_base_offset()))
    }

    /// The offset in a file of that format; 0 if it is malformed, or not among `files`.
    pub(super) fn read_offset_file(
        &self,
        files: &[DirEntry],
        name: &str,
    ) -> Result<Offset, StorageError> {
        if !files.iter().any(|file| file.name == name) {
            return Ok(Offset::ZERO);
        }
        let text = match read_text(&*self.env.disk, &self.dir.join(name), MAX_FILE) {
            Err(StorageError::Malformed { .. }) => String::new(),
            other => other?,
        };
        let end = text.strip_prefix("0 ").and_then(|it| it.strip_suffix('\n')?.parse().ok());
        Ok(end.map_or(Offset::ZERO, Offset))
    }

    /// Records where compaction has ended, if `old` had it and the current policy does not.
    pub(super) fn note_policy_change(&mut self, old: &LogConfig) {
        if old.compact {
            // The directory has logged the error and is offline.
            drop(self.raise_compacted_end(self.next_offset));
        }
    }

    /// Records that a log that is no longer compacted may have gaps below `end`.
    pub(crate) fn raise_compacted_end(&mut self, end: Offset) -> Result<(), StorageError> {
        let end = end.min(self.next_offset);
        if end <= self.compacted_end() {
            return Ok(());
        }
        self.once_compacted_end = end;
        self.write_hint(FILE, &format!("0 {end}\n"))
    }
}
