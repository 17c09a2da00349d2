//! Reads old records with direct I/O, bypassing the page cache.
//!
//! Reading through the page cache allocates fresh pages for every byte and evicts pages that others
//! use. On a VM that returns free memory to its host, faulting in fresh pages stalls all cores.
//! Direct reads avoid both problems by reusing the buffers of a pool.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;

use super::{BufferPool, DiskFile};

/// The alignment of the position, length and address of a direct read.
const BLOCK: u64 = 4096;
/// The largest direct read. Longer reads (a larger `max.partition.fetch.bytes`, or very large
/// batches) go through the page cache.
const MAX_READ_BYTES: usize = 8 << 20;

/// The buffers of this process's direct reads. When it is full, reads go through the page cache.
pub(super) static POOL: BufferPool = BufferPool::new();

/// A file with one byte range buffered in this process's memory.
pub(super) struct BufferedFile {
    file: Arc<dyn DiskFile>,
    from: u64,
    bytes: Bytes,
}

impl BufferedFile {
    /// Reads the range with direct I/O. Returns `None` if the range is too long, the pool is
    /// exhausted, or the file system does not support direct I/O.
    pub(super) fn read(file: &Arc<dyn DiskFile>, position: u64, end: u64) -> Option<Self> {
        let from = position - position % BLOCK;
        let wanted = usize::try_from(end.checked_sub(from)?).ok()?;
        let len = wanted.next_multiple_of(usize::try_from(BLOCK).ok()?);
        if len > MAX_READ_BYTES {
            return None;
        }
        let mut buffer = POOL.acquire(len)?;
        let read = file.read_direct(buffer.as_mut(), from).ok()?;
        if read < wanted {
            return None;
        }
        Some(Self {
            file: Arc::clone(file),
            from,
            bytes: Bytes::from_owner(buffer).slice(..wanted),
        })
    }

    /// The buffered bytes from `position` on; empty if `position` is outside the range.
    fn buffered_from(&self, position: u64) -> &[u8] {
        let at = position.checked_sub(self.from).and_then(|at| usize::try_from(at).ok());
        at.and_then(|at| self.bytes.get(at..)).unwrap_or_default()
    }
}

impl fmt::Debug for BufferedFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "BufferedFile({} bytes at {} of {:?})", self.bytes.len(), self.from, self.file)
    }
}

impl DiskFile for BufferedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let held = self.buffered_from(position);
        let count = held.len().min(buf.len());
        let (front, rest) = buf.split_at_mut(count);
        front.copy_from_slice(held.get(..count).unwrap_or_default());
        if rest.is_empty() {
            return Ok(count);
        }
        Ok(count + self.file.read_at(rest, position + count as u64)?)
    }

    fn write_at(&self, bufs: &[io::IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(bufs, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }

    fn readable_len(&self) -> u64 {
        self.file.readable_len()
    }

    fn held(&self, position: u64, len: usize) -> Option<Bytes> {
        let at = usize::try_from(position.checked_sub(self.from)?).ok()?;
        let end = at.checked_add(len)?;
        (end <= self.bytes.len()).then(|| self.bytes.slice(at..end))
    }
}

/// A read-only file whose reads bypass the page cache wherever direct I/O is possible.
#[derive(Debug)]
pub(super) struct UncachedFile(pub(super) Arc<dyn DiskFile>);

impl DiskFile for UncachedFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        match BufferedFile::read(&self.0, position, position + buf.len() as u64) {
            Some(buffered) => buffered.read_at(buf, position),
            None => self.0.read_at(buf, position),
        }
    }

    fn write_at(&self, _: &[io::IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }
}

#[cfg(test)]
#[path = "direct_tests.rs"]
mod tests;
