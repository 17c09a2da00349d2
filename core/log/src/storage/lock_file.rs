//! The lock file of a directory, as the operating system's.
//!
//! Two kinds of locks are taken, as neither does all. Kafka (Java) takes the one of `fcntl`, which
//! belongs to the process: it is lost when *any* descriptor of the file is closed, and does not
//! tell two openers in one process apart. That of `flock` belongs to the open file, and Java does
//! not see it. So that no descriptor is closed beside the one that counts, a file that this process
//! holds is not even opened a second time.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, fcntl_lock, flock};
use rustix::io::Errno;

use super::DirLock;
use super::patience::patiently;

/// A file by device and number, whatever names lead to it.
type Inode = (u64, u64);

/// The lock files that this process holds.
static HELD: Mutex<Vec<Inode>> = Mutex::new(Vec::new());

/// A lock that is held.
#[derive(Debug)]
struct LockFile {
    file: Option<File>,
    inode: Inode,
}

/// Takes the lock file `path`; `None` if somebody holds it, here or in another process.
pub(super) fn take(path: &Path) -> io::Result<Option<Box<dyn DirLock>>> {
    let mut held = HELD.lock();
    match fs::metadata(path) {
        Ok(found) if held.contains(&(found.dev(), found.ino())) => return Ok(None),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);
    let file = patiently(|| options.open(path))?;
    if !lock(&file)? {
        return Ok(None);
    }
    let found = file.metadata()?;
    let inode = (found.dev(), found.ino());
    held.push(inode);
    Ok(Some(Box::new(LockFile { file: Some(file), inode })))
}

/// Takes both locks, or on a file system where they are one (NFS, SMB, 9P) that one.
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
    // is it the first lock that stands against the second?
    fcntl_lock(file, FlockOperation::NonBlockingUnlock)?;
    if !taken(flock(file, exclusive))? {
        return Ok(false);
    }
    flock(file, FlockOperation::NonBlockingUnlock)?;
    taken(fcntl_lock(file, exclusive))
}

impl DirLock for LockFile {
    fn sync_file_system(&self) -> io::Result<()> {
        match &self.file {
            Some(file) => Ok(rustix::fs::syncfs(file)?),
            None => Err(io::ErrorKind::NotFound.into()),
        }
    }
}

impl Drop for LockFile {
    fn drop(&mut self) {
        // closed before another may open it
        let mut held = HELD.lock();
        self.file = None;
        held.retain(|inode| *inode != self.inode);
    }
}
