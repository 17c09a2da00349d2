//! Files with unsynced writes.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Disk, DiskFile, OpenMode};

/// A paced file is written back in chunks of this size.
const WRITE_BACK_CHUNK: u32 = 8 << 20;

/// A file that needs a sync.
///
/// The kernel reports a write-back error to handles that were open at the time, and to others only
/// while the inode stays cached. So a written file stays open until it is synced.
#[derive(Debug)]
pub(crate) enum Unsynced {
    /// A file that has stayed open since it was written.
    Open(Arc<dyn DiskFile>),
    /// Like [`Self::Open`], for a segment of this size in bytes, most of which may be dirty.
    Paced(Arc<dyn DiskFile>, u32),
    /// A file that is reopened by path for the sync. A write-back error may then go unreported, so
    /// this is only for files written by an earlier process, or whose loss is detected on read.
    Closed(PathBuf),
}

impl Unsynced {
    /// Makes the file durable. A closed file may have been removed in the meantime.
    pub(crate) fn sync(&self, disk: &dyn Disk) -> io::Result<()> {
        match self {
            Self::Open(file) => file.sync_data(),
            Self::Paced(file, size) => {
                // Write the file back one chunk at a time first: a plain fsync would queue the
                // whole file at once and stall other I/O on the disk.
                for from in (0..*size).step_by(WRITE_BACK_CHUNK as usize) {
                    file.write_back(from.into(), WRITE_BACK_CHUNK.into())?;
                }
                file.sync_data()
            }
            Self::Closed(path) => match disk.open(path, OpenMode::Write) {
                Ok(file) => file.sync_data(),
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                Err(error) => Err(error),
            },
        }
    }
}
