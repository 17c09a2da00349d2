//! A buffer pool for reading old records with direct I/O, bypassing the page cache.
//!
//! Reading through the page cache allocates fresh pages for every byte and evicts pages that others
//! use. On a VM that returns free memory to its host, faulting in fresh pages stalls all cores.
//! Direct reads avoid both problems by reusing the buffers of this pool.

use std::os::fd::BorrowedFd;
use std::sync::Arc;
use std::{fmt, io};

use bytes::Bytes;
use memmap2::MmapMut;
use parking_lot::Mutex;

use super::DiskFile;

/// The alignment of the position, length and address of a direct read.
const BLOCK: u64 = 4096;
/// The limit on the total size of this process's direct I/O buffers, in use or idle. Beyond it,
/// reads go through the page cache.
const MAX_POOL_BYTES: usize = 64 << 20;
/// The limit on idle buffers kept for reuse.
const MAX_IDLE_BYTES: usize = 16 << 20;
/// The largest direct read. Longer reads (a larger `max.partition.fetch.bytes`, or very large
/// batches) go through the page cache.
const MAX_READ_BYTES: usize = 8 << 20;
/// Buffer sizes are rounded up to a multiple of this, so that a buffer can be reused for a later
/// read of a slightly different length.
const STEP: usize = 256 << 10;

static POOL: Mutex<Pool> = Mutex::new(Pool { free: Vec::new(), bytes: 0 });

struct Pool {
    free: Vec<MmapMut>,
    /// The total size of all buffers, in use or free.
    bytes: usize,
}

impl Pool {
    /// Takes the smallest free buffer of at least `len` bytes.
    fn take_smallest_fit(&mut self, len: usize) -> Option<MmapMut> {
        let free = self.free.iter().enumerate().filter(|(_, map)| map.len() >= len);
        let (at, _) = free.min_by_key(|(_, map)| map.len())?;
        Some(self.free.swap_remove(at))
    }

    /// Accounts for a new buffer of `len` bytes, evicting free buffers that are too small if
    /// necessary. Returns false if too many buffers are in use.
    fn reserve(&mut self, len: usize, evicted: &mut Vec<MmapMut>) -> bool {
        while self.bytes + len > MAX_POOL_BYTES {
            let Some(map) = self.free.pop() else { return false };
            self.bytes -= map.len();
            evicted.push(map);
        }
        self.bytes += len;
        true
    }

    /// Keeps a buffer for reuse. If the idle buffers would then exceed `MAX_IDLE_BYTES`, returns
    /// the buffer instead, for the caller to unmap.
    fn release(&mut self, map: MmapMut) -> Option<MmapMut> {
        let kept: usize = self.free.iter().map(|map| map.len()).sum();
        if kept + map.len() <= MAX_IDLE_BYTES {
            self.free.push(map);
            return None;
        }
        self.bytes -= map.len();
        Some(map)
    }
}

/// Returns a buffer of at least `len` bytes, unless too many are in use. Memory is mapped and
/// unmapped outside the lock, because the per-core threads take that lock too.
fn acquire(pool: &Mutex<Pool>, len: usize) -> Option<MmapMut> {
    let size = len.next_multiple_of(STEP);
    let mut evicted = Vec::new();
    {
        let mut pool = pool.lock();
        if let Some(map) = pool.take_smallest_fit(len) {
            return Some(map);
        }
        if !pool.reserve(size, &mut evicted) {
            return None;
        }
    }
    drop(evicted);
    let map = MmapMut::map_anon(size);
    if map.is_err() {
        pool.lock().bytes -= size;
    }
    map.ok()
}

/// A buffer that returns to the pool when its last reader drops it.
struct PooledBuffer {
    map: Option<MmapMut>,
    filled: usize,
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        self.map.as_ref().and_then(|map| map.get(..self.filled)).unwrap_or_default()
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        if let Some(map) = self.map.take() {
            let surplus = POOL.lock().release(map);
            drop(surplus);
        }
    }
}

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
        let mut buffer = PooledBuffer { map: Some(acquire(&POOL, len)?), filled: 0 };
        let target = buffer.map.as_mut().and_then(|map| map.get_mut(..len))?;
        let read = file.read_direct(target, from).ok()?;
        if read < wanted {
            return None;
        }
        buffer.filled = wanted;
        Some(Self { file: Arc::clone(file), from, bytes: Bytes::from_owner(buffer) })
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
