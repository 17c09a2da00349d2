//! The empty file `ottla.fsynced`, which says that a log's writes are fsynced before they count.
//!
//! A merge may then end at the first lost page. The current `flush.messages` does not tell, because
//! an operator may well have set it after the power loss.

use super::Log;
use crate::storage::names::FSYNC_MARK;
use crate::storage::{OpenMode, StorageError};

impl Log {
    /// Whether every acknowledged record has been fsynced.
    pub(crate) fn fsyncs_every_write(&self) -> bool {
        self.has_fsync_mark && self.config.flush_messages <= 1
    }

    /// Creates or removes the file before an append. Only a removal blocks on fsync.
    pub(super) fn update_fsync_mark(&mut self) -> Result<(), StorageError> {
        if self.has_fsync_mark == (self.config.flush_messages <= 1) {
            return Ok(());
        }
        let (disk, path) = (&*self.env.disk, self.dir.join(FSYNC_MARK));
        if self.has_fsync_mark {
            let removed = disk.remove_file(&path).or_else(|error| match error.kind() {
                std::io::ErrorKind::NotFound => Ok(()),
                _ => Err(StorageError::io("delete", &path, error)),
            });
            self.poison(removed)?;
            self.check_synced(disk.sync_dir(&self.dir))?;
            self.has_fsync_mark = false;
        } else if self.flushed_offset() == self.next_offset && !self.has_pending {
            // Pending batches were written under the former setting. After a failure the log counts
            // as one without fsyncs, which is safe.
            self.has_fsync_mark = disk.open(&path, OpenMode::Create).is_ok();
            self.flush.entries_changed();
        }
        Ok(())
    }
}
