//! A corrupt or foreign metadata log whose contents are being imported into a new one.
//!
//! The old log is the only copy of the ACLs and settings until the import is committed. It has a
//! fixed name during that time, so that a start after a crash finds it and imports it again.

use std::path::{Path, PathBuf};

use ottla_metadata::MetadataImage;
use uuid::Uuid;

use super::read_metadata;
use crate::storage::error::exists;
use crate::storage::names::METADATA_LOG_DIR;
use crate::storage::{Disk, StorageError};

/// The directory of a metadata log that awaits its import.
#[derive(Clone, Debug)]
pub struct PendingImport(PathBuf);

impl PendingImport {
    fn path_in(home: &Path) -> PathBuf {
        home.join(format!("{METADATA_LOG_DIR}.import"))
    }

    /// Looks in `home` for the import of an earlier start.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn find(disk: &dyn Disk, home: &Path) -> Result<Option<Self>, StorageError> {
        let path = Self::path_in(home);
        let is_there = exists(disk, &path)?;
        Ok(is_there.then_some(Self(path)))
    }

    /// Durably moves the metadata log in `home` out of the way of a new one.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn begin(disk: &dyn Disk, home: &Path) -> Result<Self, StorageError> {
        rename(disk, &home.join(METADATA_LOG_DIR), Self::path_in(home)).map(Self)
    }

    /// Where the log is.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// What is readable in the log.
    ///
    /// # Errors
    /// A file cannot be read.
    pub fn read(&self, disk: &dyn Disk) -> Result<MetadataImage, StorageError> {
        Ok(read_metadata(disk, &self.0, false)?.unwrap_or_default().image)
    }

    /// Durably quarantines the log once its import is committed. Returns its new path.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn finish(self, disk: &dyn Disk, unique: Uuid) -> Result<PathBuf, StorageError> {
        rename(disk, &self.0, self.0.with_file_name(stray_name(unique)))
    }
}

/// Durably quarantines the metadata log in `home` without importing it. Returns its new path.
///
/// # Errors
/// The directory cannot be written.
pub fn quarantine_metadata(
    disk: &dyn Disk,
    home: &Path,
    unique: Uuid,
) -> Result<PathBuf, StorageError> {
    rename(disk, &home.join(METADATA_LOG_DIR), home.join(stray_name(unique)))
}

fn stray_name(unique: Uuid) -> String {
    format!("{METADATA_LOG_DIR}.{}-stray", unique.simple())
}

fn rename(disk: &dyn Disk, from: &Path, to: PathBuf) -> Result<PathBuf, StorageError> {
    let sync = |()| from.parent().map_or(Ok(()), |parent| disk.sync_dir(parent));
    let renamed = disk.rename(from, &to).and_then(sync);
    renamed.map(|()| to).map_err(|error| StorageError::io("rename", from, error))
}
