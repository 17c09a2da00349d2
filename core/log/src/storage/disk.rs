//! The file system abstraction between logs and the operating system.
//!
//! There are two implementations: [`RealDisk`](super::RealDisk), with a variant that never syncs
//! ([`ScratchDisk`](super::ScratchDisk)), and [`CrashDisk`](super::crash::CrashDisk) for tests,
//! which tracks written and synced bytes separately and can simulate a power loss at any call.

use std::fmt;
use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;

use super::DiskSpace;

/// How a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Read-only; the file must exist.
    Read,
    /// Read-write; the file must exist.
    Write,
    /// Read-write; the file is created if missing.
    Create,
    /// Read-write; the file is created if missing and truncated otherwise.
    Truncate,
}

/// One directory entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DirEntry {
    /// The name, without its directory. Names that are not UTF-8 are not listed.
    pub name: String,
    /// Whether the entry is a directory.
    pub is_dir: bool,
    /// The file size in bytes.
    pub len: u64,
}

/// The file system's metadata for one file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FileStat {
    /// Size in bytes.
    pub len: u64,
    /// The bytes that the file occupies on the disk; fewer than `len` if it is sparse.
    pub allocated: u64,
    /// Creation, in milliseconds since the Unix epoch. It is the last modification if that is
    /// earlier, as in a copy, or if the file system does not record it.
    pub created_ms: i64,
    /// Last modification, in milliseconds since the Unix epoch.
    pub modified_ms: i64,
    /// Whether the path is a directory.
    pub is_dir: bool,
}

/// A held lock file; dropping it releases the lock.
pub trait DirLock: Send + Sync + fmt::Debug {
    /// Syncs the whole file system that holds the lock file (`syncfs`), and those to which the logs
    /// beside it have links. That is cheaper than an fsync for each of thousands of files. Fails if
    /// any write-back has failed since the lock was taken. Only available if
    /// [`Disk::syncs_file_system`].
    fn sync_file_system(&self) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

/// The file system operations that logs need. All calls block and may be made from any thread.
///
/// They follow symbolic links, except that a rename or a removal acts on the link itself. A link
/// without a target is an error, and never a missing file.
pub trait Disk: Send + Sync + fmt::Debug + 'static {
    /// Creates `dir` and its missing parents.
    fn create_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Lists `dir`, in no particular order.
    fn list(&self, dir: &Path) -> io::Result<Vec<DirEntry>>;
    /// Opens a file.
    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Arc<dyn DiskFile>>;
    /// Renames a file or directory, replacing an existing file.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file.
    fn remove_file(&self, path: &Path) -> io::Result<()>;
    /// Removes a directory recursively.
    fn remove_dir_all(&self, dir: &Path) -> io::Result<()>;
    /// Makes the entries of `dir` durable (`fsync` of a directory).
    fn sync_dir(&self, dir: &Path) -> io::Result<()>;
    /// Returns the size and modification time of a file or directory; `None` if it does not exist.
    fn stat(&self, path: &Path) -> io::Result<Option<FileStat>>;
    /// Acquires the lock file `path`; `None` if this or another process holds it.
    fn lock(&self, path: &Path) -> io::Result<Option<Box<dyn DirLock>>>;

    /// Takes away everybody's access to `dir` and the files in it, except the owner's.
    fn restrict_to_owner(&self, dir: &Path) -> io::Result<()> {
        let _ = dir;
        Ok(())
    }

    /// Takes away the access to the data in `dir` from users outside its group. If `dir` is shared
    /// with other programs or belongs to another user, the logs in it are closed instead.
    fn close_to_others(&self, dir: &Path) -> io::Result<()> {
        let _ = dir;
        Ok(())
    }

    /// The kernel's boot id, or `None` if unknown. It changes with every reboot, after which
    /// unsynced writes may have been lost. Without one, every start assumes a reboot.
    fn boot_id(&self) -> Option<String> {
        None
    }

    /// A number that a file keeps when it is written or renamed, and that differs for a copy of it;
    /// `None` if unknown. A snapshot of a whole file system preserves it.
    fn file_identity(&self, path: &Path) -> Option<u64> {
        let _ = path;
        None
    }

    /// The canonical path, with symbolic links resolved. Its end need not exist.
    fn real_path(&self, path: &Path) -> io::Result<PathBuf> {
        Ok(path.to_owned())
    }

    /// The mount point of the file system that contains, or would contain, `path`; `None` if
    /// unknown.
    fn mounted_at(&self, path: &Path) -> Option<PathBuf> {
        let _ = path;
        None
    }

    /// The mount point of a file system that is configured to contain `path` but is not mounted
    /// yet.
    fn awaits_mount(&self, path: &Path) -> Option<PathBuf> {
        let _ = path;
        None
    }

    /// Whether a sync does anything. If not, no commit waits for one.
    fn is_durable(&self) -> bool {
        true
    }

    /// Whether [`DirLock::sync_file_system`] works and reports every failure.
    fn syncs_file_system(&self) -> bool {
        false
    }

    /// The free and total space of the file system of `path`; `None` if unknown or irrelevant.
    fn space(&self, path: &Path) -> Option<DiskSpace> {
        let _ = path;
        None
    }

    /// How many dirty bytes the kernel allows before it throttles writers.
    fn dirty_allowance(&self) -> u64 {
        u64::MAX
    }

    /// The value of a byte threshold on this disk. A simulated disk lowers it, so that logs of a
    /// few kilobytes cross it.
    fn scaled(&self, threshold: u64) -> u64 {
        threshold
    }

    /// The number of voluntary context switches of the calling thread, if known. Waiting for a disk
    /// counts, waiting for a CPU does not.
    fn thread_sleeps(&self) -> Option<u64> {
        None
    }

    /// Whether a file or directory exists at `path`.
    fn exists(&self, path: &Path) -> io::Result<bool> {
        Ok(self.stat(path)?.is_some())
    }

    /// Reads a small file completely. Returns `None` if it does not exist, and an error if it
    /// exceeds `limit` bytes.
    fn read_small(&self, path: &Path, limit: usize) -> io::Result<Option<Vec<u8>>> {
        let file = match self.open(path, OpenMode::Read) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        let len = usize::try_from(file.len()?).unwrap_or(usize::MAX);
        if len > limit {
            let what = format!("file of {len} bytes exceeds the limit of {limit}");
            return Err(io::Error::new(io::ErrorKind::InvalidData, what));
        }
        let mut content = vec![0; len];
        let read = file.read_at(&mut content, 0)?;
        content.truncate(read);
        Ok(Some(content))
    }
}

/// A range of a file that is mapped into memory, as little-endian words of 8 bytes.
pub trait MappedWords: Send + Sync + fmt::Debug {
    /// Stores a word in the page cache, where it survives a crash of the process. A full file
    /// system that copies on write may keep the old word.
    fn store(&self, index: usize, value: u64);
}

/// An open file. Reads and writes are positional, so threads can share one handle.
pub trait DiskFile: Send + Sync + fmt::Debug {
    /// Reads until `buf` is full or the file ends; returns the bytes read.
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize>;
    /// Writes all of `bufs` at `position`, one after the other.
    fn write_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()>;
    /// The file's size.
    fn len(&self) -> io::Result<u64>;
    /// Truncates or extends the file.
    fn set_len(&self, len: u64) -> io::Result<()>;
    /// Preallocates disk space (`fallocate`). Except on Linux that extends the file with zeros, so
    /// it is not for segments.
    fn reserve(&self, from: u64, len: u64) -> io::Result<()> {
        let _ = (from, len);
        Ok(())
    }
    /// Writes dirty pages of the range back to the disk and waits for completion. They are only
    /// durable after a sync.
    fn write_back(&self, _from: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }
    /// Makes content and size durable (`fdatasync`).
    fn sync_data(&self) -> io::Result<()>;
    /// The file descriptor, for `sendfile`; `None` for a simulated file.
    fn fd(&self) -> Option<BorrowedFd<'_>>;

    /// The length to which the file has been truncated since this handle was opened, if it is a
    /// segment. Reads end there, because later bytes belong to other batches by now.
    fn readable_len(&self) -> u64 {
        u64::MAX
    }

    /// Whether the byte at `position` is in the page cache, so that reading it will not block. True
    /// if unknown.
    fn is_resident(&self, _position: u64) -> bool {
        true
    }

    /// Advises the kernel to disable read-ahead for this file.
    fn no_read_ahead(&self) {}

    /// Reads with direct I/O until `buf` is full or the file ends; returns the bytes read. The
    /// address and length of `buf` and the position must be multiples of 4,096.
    ///
    /// # Errors
    /// Fails if the file cannot be read or does not support direct I/O.
    fn read_direct(&self, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
        Err(io::Error::from(io::ErrorKind::Unsupported))
    }

    /// Returns the given range if it is buffered in this process's memory.
    fn held(&self, _position: u64, _len: usize) -> Option<Bytes> {
        None
    }

    /// Starts prefetching a range into the page cache without waiting for it.
    fn will_need(&self, _position: u64, _len: u64) {}

    /// Drops the file's clean pages from the page cache.
    fn evict(&self) {}

    /// Maps a range that has been written and is never truncated. `position` is a multiple of 8.
    ///
    /// # Errors
    /// Fails if the file cannot be mapped.
    fn map_words(&self, _position: u64, _len: usize) -> io::Result<Arc<dyn MappedWords>> {
        Err(io::Error::from(io::ErrorKind::Unsupported))
    }

    /// Whether the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }
}
