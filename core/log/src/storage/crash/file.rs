//! A file of a [`CrashDisk`].

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use rustix::io::Errno;

use super::{BAD_SECTOR, CrashDisk, Fault};
use crate::storage::disk::{DiskFile, MappedWords};

/// An open file.
pub(super) struct CrashFile {
    pub(super) disk: CrashDisk,
    pub(super) inode: u64,
}

impl fmt::Debug for CrashFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "CrashFile({})", self.inode)
    }
}

impl DiskFile for CrashFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.disk.state.lock().uncached.remove(&self.inode);
        let count = self.disk.inspect(|tree| {
            let start = usize::try_from(position).unwrap_or(usize::MAX);
            let content = tree.content(self.inode).get(start..).unwrap_or_default();
            let count = content.len().min(buf.len());
            if let (Some(to), Some(from)) = (buf.get_mut(..count), content.get(..count)) {
                to.copy_from_slice(from);
            }
            Ok(count)
        })?;
        let first = (self.inode, position - position % BAD_SECTOR);
        let end = (self.inode, position + count as u64);
        if count > 0 && self.disk.state.lock().bad_sectors.range(first..end).next().is_some() {
            buf.fill(0);
            return Err(Errno::IO.into());
        }
        Ok(count)
    }

    fn write_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        let mut bytes = Vec::new();
        bufs.iter().for_each(|buf| bytes.extend_from_slice(buf));
        let mut state = self.disk.state.lock();
        state.uncached.remove(&self.inode);
        match state.next_fault()? {
            None => state.tree.write(self.inode, position, bytes),
            Some(Fault::NoSpace) => {
                bytes.truncate(bytes.len() / 2);
                state.tree.write(self.inode, position, bytes)?;
                Err(io::Error::from(io::ErrorKind::StorageFull))
            }
            Some(_) => Err(io::Error::from(io::ErrorKind::Other)),
        }
    }

    fn len(&self) -> io::Result<u64> {
        self.disk.inspect(|tree| Ok(tree.content(self.inode).len() as u64))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.disk.set_len(self.inode, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.call(|tree| tree.sync_data(self.inode))
    }

    fn is_resident(&self, _position: u64) -> bool {
        !self.disk.state.lock().uncached.contains(&self.inode)
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn map_words(&self, position: u64, _len: usize) -> io::Result<Arc<dyn MappedWords>> {
        let file = Self { disk: self.disk.clone(), inode: self.inode };
        Ok(Arc::new(CrashMapping { file, position }))
    }
}

/// A mapped range. A store is not a call, so no fault can be injected at it.
#[derive(Debug)]
struct CrashMapping {
    file: CrashFile,
    position: u64,
}

impl MappedWords for CrashMapping {
    fn store(&self, index: usize, value: u64) {
        let mut state = self.file.disk.state.lock();
        if !state.dead {
            let position = self.position + (index * size_of::<u64>()) as u64;
            drop(state.tree.write(self.file.inode, position, value.to_le_bytes().into()));
        }
    }
}
