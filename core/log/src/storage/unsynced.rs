//! Files with writes that no sync has covered.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use super::{Disk, DiskFile, OpenMode};

/// The disk gets a full file in pieces of so many bytes.
const PIECE: u32 = 8 << 20;

/// A file that a sync must cover.
///
/// An error of writing a file back is told to whoever had it open then, and to others only as long
/// as the system remembers the file. So a file that was written to stays open until it is synced.
#[derive(Debug)]
pub(crate) enum Unsynced {
    /// Open since it was written to.
    Open(Arc<dyn DiskFile>),
    /// As [`Self::Open`], and written to its end, which is here.
    Full(Arc<dyn DiskFile>, u32),
    /// Written by a process that has ended, or one whose loss is noticed when it is read.
    Closed(PathBuf),
}

impl Unsynced {
    /// Makes it durable. One that was closed may have been removed since.
    pub(crate) fn sync(&self, disk: &dyn Disk) -> io::Result<()> {
        match self {
            Self::Open(file) => file.sync_data(),
            Self::Full(file, size) => {
                // a sync alone gives the disk all of it, and whoever else needs the disk waits
                for from in (0..*size).step_by(PIECE as usize) {
                    file.write_back(from.into(), PIECE.into())?;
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
