//! Reads around sectors that the disk cannot return, and tells those from a disk that has failed.
//!
//! A bad sector damages the batches that it holds, like a wrong bit, and they are repaired from
//! another replica. A disk that no longer stores and returns new data takes its directory offline.

use std::collections::BTreeSet;
use std::io::{self, IoSlice};
use std::ops::Range;
use std::path::Path;

use super::error_class::is_bad_sector;
use super::{Disk, DiskFile, OpenMode, StorageError};

/// The unit in which reads fail: a page, and the physical sector of most disks.
const SECTOR: u64 = 4096;
/// How many bad sectors of a file are located one by one. A failed read may take seconds, so each
/// further one gives up the rest of its buffer.
const MAX_LOCATED: usize = 256;

/// The numbers of the sectors of one file that could not be read.
#[derive(Debug, Default)]
pub(crate) struct BadSectors(BTreeSet<u64>);

impl BadSectors {
    /// Whether any of `bytes` is in a bad sector.
    pub(crate) fn overlap(&self, bytes: Range<u64>) -> bool {
        !self.0.is_empty()
            && !bytes.is_empty()
            && self.0.range(bytes.start / SECTOR..bytes.end.div_ceil(SECTOR)).next().is_some()
    }

    /// Like [`DiskFile::read_at`], but records bad sectors and returns zeros for them.
    pub(crate) fn read_at(
        &mut self,
        file: &dyn DiskFile,
        buf: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        if !self.overlap(position..position + buf.len() as u64) {
            match file.read_at(buf, position) {
                Err(error) if is_bad_sector(&error) => {}
                result => return result,
            }
        }
        self.read_by_sector(file, buf, position)
    }

    #[cold]
    fn read_by_sector(
        &mut self,
        file: &dyn DiskFile,
        buf: &mut [u8],
        position: u64,
    ) -> io::Result<usize> {
        let end = position + buf.len() as u64;
        let mut done = 0;
        while done < buf.len() {
            let at = position + done as u64;
            let sector = at / SECTOR;
            let len = (end.min((sector + 1) * SECTOR) - at) as usize;
            let piece = buf.get_mut(done..done + len).unwrap_or_default();
            if !self.0.contains(&sector) {
                match file.read_at(piece, at) {
                    Ok(read) if read < len => return Ok(done + read),
                    Ok(_) => {}
                    Err(error) if !is_bad_sector(&error) => return Err(error),
                    Err(_) if self.0.len() < MAX_LOCATED => _ = self.0.insert(sector),
                    Err(_) => self.0.extend(sector..end.div_ceil(SECTOR)),
                }
            }
            if self.0.contains(&sector) {
                piece.fill(0);
            }
            done += len;
        }
        Ok(done)
    }
}

/// Checks that the disk can write, sync and read a new file at `path`, after it has failed to read
/// another. A lack of space says nothing about that, and is ignored. Blocks on fsync.
pub(crate) fn probe_disk(disk: &dyn Disk, path: &Path) -> Result<(), StorageError> {
    let mut sector = [1; SECTOR as usize];
    let probed = disk.open(path, OpenMode::Truncate).and_then(|file| {
        file.write_at(&[IoSlice::new(&sector)], 0)?;
        file.sync_data()?;
        file.evict();
        file.read_at(&mut sector, 0)
    });
    // If the removal fails, the next probe overwrites the file.
    drop(disk.remove_file(path));
    match probed {
        Ok(_) => Ok(()),
        Err(error) => StorageError::io("write and read back", path, error).ignore_if_transient(),
    }
}

/// Reads a small file that can be derived again; `None` if it does not exist. One with a bad sector
/// reads as empty, like one that a power loss has torn.
pub(crate) fn read_derived(
    disk: &dyn Disk,
    path: &Path,
    limit: usize,
) -> Result<Option<Vec<u8>>, StorageError> {
    match disk.read_small(path, limit) {
        Err(error) if is_bad_sector(&error) => {
            tracing::warn!(file = %path.display(), %error, "ignoring an unreadable file");
            Ok(Some(Vec::new()))
        }
        content => content.map_err(|error| StorageError::io("read", path, error)),
    }
}
