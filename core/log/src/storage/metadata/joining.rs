//! The mark of a node that came to its cluster with empty directories, and has not registered yet.
//!
//! It may have lost its disks. Until the cluster knows that, its metadata speaks of logs that are
//! gone, and lacks votes and entries that others count on. A restart must not make it forget this.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::{Disk, OpenMode, StorageError};

/// An empty file beside the segments of the metadata log.
const FILE: &str = "joining";

/// The mark of one metadata log.
#[derive(Clone, Debug)]
pub struct JoiningMark(PathBuf);

impl JoiningMark {
    /// That of the metadata log in `dir`.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Whether it is there.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_set(&self, disk: &dyn Disk) -> Result<bool, StorageError> {
        let path = self.0.join(FILE);
        disk.exists(&path).map_err(|error| StorageError::io("stat", &path, error))
    }

    /// Sets it, unless the log has files already. It survives a loss of power.
    ///
    /// # Errors
    /// The directory cannot be read or written.
    pub fn set_if_new(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        if super::read::Files::list(disk, &self.0)?.is_some() {
            return Ok(());
        }
        let path = self.0.join(FILE);
        let set = disk.open(&path, OpenMode::Truncate).and_then(|_| disk.sync_dir(&self.0));
        set.map_err(|error| StorageError::io("create", &path, error))
    }

    /// Removes it for good, if it is there.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn clear(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        let path = self.0.join(FILE);
        let removed = match disk.remove_file(&path) {
            // The process before this one may have ended between the two steps.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        let cleared = removed.and_then(|()| disk.sync_dir(&self.0));
        cleared.map_err(|error| StorageError::io("remove", &path, error))
    }
}
