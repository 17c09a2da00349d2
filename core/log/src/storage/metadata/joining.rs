//! The marker of a node that joined its cluster with empty directories and has not registered yet.
//!
//! A node that starts with empty directories may have lost its disks. Until the cluster knows that,
//! the cluster metadata refers to logs that the node no longer has, and the node lacks Raft votes
//! and entries that other nodes rely on. The marker makes the node remember this across a restart.

use std::io;
use std::path::{Path, PathBuf};

use crate::storage::error::exists;
use crate::storage::{Disk, OpenMode, StorageError};

/// The marker is an empty file next to the metadata log's segments.
const FILE: &str = "joining";

/// The marker file, in a metadata log's directory, which says that the node joined its cluster with
/// empty directories and has not registered yet.
#[derive(Clone, Debug)]
pub struct JoiningMark(PathBuf);

impl JoiningMark {
    /// Returns the marker of the metadata log in `dir`.
    #[must_use]
    pub fn of(dir: &Path) -> Self {
        Self(dir.to_owned())
    }

    /// Whether the marker exists.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn is_set(&self, disk: &dyn Disk) -> Result<bool, StorageError> {
        let path = self.0.join(FILE);
        exists(disk, &path)
    }

    /// Durably creates the marker, unless the log already has files.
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

    /// Durably removes the marker, if it exists.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn clear(&self, disk: &dyn Disk) -> Result<(), StorageError> {
        let path = self.0.join(FILE);
        let removed = match disk.remove_file(&path) {
            // Sync anyway: an earlier process may have died between the removal and the sync.
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed,
        };
        let cleared = removed.and_then(|()| disk.sync_dir(&self.0));
        cleared.map_err(|error| StorageError::io("remove", &path, error))
    }
}
