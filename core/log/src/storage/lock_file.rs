//! A directory's lock file, using the operating system's locks.
//!
//! Two kinds of lock are taken because neither is sufficient. Kafka (Java) uses the `fcntl` lock,
//! which belongs to the process: it is lost when *any* descriptor of the file is closed, and it
//! does not exclude two openers in one process. The `flock` lock belongs to the open file, but Java
//! does not see it. To avoid closing a second descriptor, this process never reopens a lock file
//! that it holds.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use super::shortage::retry_on_shortage;
use super::{DirLock, links};

/// Identifies a file by device and inode number, regardless of its path.
type Inode = (u64, u64);

/// The lock files that this process holds.
static HELD: Mutex<Vec<Inode>> = Mutex::new(Vec::new());

/// A held lock.
#[derive(Debug)]
struct LockFile {
    file: Option<File>,
    inode: Inode,
    /// The directory that holds the file.
    dir: PathBuf,
}

/// Acquires the lock file `path`; `None` if this or another process holds it.
pub(super) fn take(path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
    let mut held = HELD.lock();
    match fs::metadata(path) {
        Ok(found) if held.contains(&(found.dev(), found.ino())) => return Ok(None),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = retry_on_shortage(|| options.open(path))?;
    if !lock(&file)? {
        return Ok(None);
    }
    let found = file.metadata()?;
    let inode = (found.dev(), found.ino());
    held.push(inode);
    Ok(Some(Box::new(LockFile { file: Some(file), inode, dir: path.with_file_name(".") })))
}

/// Takes both the `fcntl` lock and the `flock` lock, or only the former on file systems where they
/// are the same lock (NFS, SMB, 9P, and all on macOS). Returns false if someone else has it.
fn lock(file: &File) -> io::Result<bool> {
    let exclusive = FlockOperation::NonBlockingLockExclusive;
    let taken = |result| match result {
        Ok(()) => Ok(true),
        Err(Errno::WOULDBLOCK | Errno::ACCESS) => Ok(false),
        Err(error) => Err(io::Error::from(error)),
    };
    if !taken(fcntl_lock(file, exclusive))? {
        return Ok(false);
    }
    if taken(flock(file, exclusive))? {
        return Ok(true);
    }
    // Check whether our own `fcntl` lock is what blocks the `flock`.
    fcntl_lock(file, FlockOperation::NonBlockingUnlock)?;
    if !taken(flock(file, exclusive))? {
        return Ok(false);
    }
    flock(file, FlockOperation::NonBlockingUnlock)?;
    taken(fcntl_lock(file, exclusive))
}

impl DirLock for LockFile {
    fn sync_file_system(&self) -> io::Result<()> {
        crate::os::sync_file_system(self.file.as_ref().ok_or(io::ErrorKind::NotFound)?)?;
        links::sync_linked_file_systems(&self.dir)
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // Close the file while holding `HELD`. Otherwise another thread could lock the file first,
        // and this close would drop its `fcntl` lock.
        let mut held = HELD.lock();
        if let Some(file) = self.file.take() {
            // A child process that is just starting shares the open file, so closing it would not
            // release the `flock` lock.
            _ = flock(&file, FlockOperation::NonBlockingUnlock);
        }
        held.retain(|inode| *inode != self.inode);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_ends_although_a_child_process_has_inherited_its_file() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(".lock");
        let file = OpenOptions::new().write(true).create_new(true).open(&path).unwrap();
        assert!(lock(&file).unwrap());
        let _inherited = file.try_clone().unwrap();
        drop(LockFile { file: Some(file), inode: (0, 0), dir: dir.path().to_owned() });
        assert!(take(&path).unwrap().is_some());
    }
}
