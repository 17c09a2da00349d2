//! Large I/O buffers, cut from transparent huge pages.
//!
//! A buffer in a huge page is physically contiguous, so a direct read into it is one segment for
//! the device instead of one per 4 KiB. On a virtio disk that is three times as fast. Where huge
//! pages are disabled, the pool still saves the page faults of fresh memory.
#![expect(unsafe_code, reason = "buffers are disjoint parts of one mapping; argued at each block")]
#![expect(clippy::indexing_slicing, reason = "every page number is below `PAGES`")]

use std::ops::Range;
use std::sync::OnceLock;
use std::{ptr, slice};

use parking_lot::{Mutex, MutexGuard};
use rustix::mm::{MapFlags, MprotectFlags, ProtFlags, madvise, mmap_anonymous, mprotect};

use crate::os;

const PAGE_BYTES: usize = 2 << 20;
const PAGES: usize = 32;
/// Unused huge pages beyond this number are returned to the operating system.
const MAX_IDLE_PAGES: usize = 8;
/// The unit of allocation, and the alignment of every buffer.
const BLOCK_BYTES: usize = PAGE_BYTES / BLOCKS_PER_PAGE;
const BLOCKS_PER_PAGE: usize = u32::BITS as usize;

/// A pool of 64 MiB. It takes memory only as it is used. Its other pages are inaccessible, because
/// a writable page counts against `ulimit -d` even if it is never touched.
#[derive(Debug, Default)]
pub struct BufferPool {
    /// The address of the first page; `None` if the address space had no room.
    base: OnceLock<Option<usize>>,
    pages: Mutex<Pages>,
}

#[derive(Debug, Default)]
struct Pages {
    /// For each huge page, a bitmap of its allocated blocks.
    allocated: [u32; PAGES],
    is_writable: [bool; PAGES],
}

impl Pages {
    /// Allocates the first `count` adjacent free blocks, which keeps the last pages untouched.
    fn allocate(&mut self, count: usize) -> Option<Range<usize>> {
        let mut start = 0;
        for block in 0..PAGES * BLOCKS_PER_PAGE {
            let (page, bit) = locate(block);
            if self.allocated[page] & bit != 0 {
                start = block + 1;
            } else if block + 1 - start == count {
                let blocks = start..block + 1;
                for (page, bit) in blocks.clone().map(locate) {
                    self.allocated[page] |= bit;
                }
                return Some(blocks);
            }
        }
        None
    }

    fn idle(&self) -> impl Iterator<Item = usize> {
        (0..PAGES).filter(|&page| self.is_writable[page] && self.allocated[page] == 0)
    }

    fn first_surplus(&self) -> Option<usize> {
        self.idle().nth(MAX_IDLE_PAGES)
    }
}

/// The page of a block, and its bit in that page's bitmap.
fn locate(block: usize) -> (usize, u32) {
    (block / BLOCKS_PER_PAGE, 1 << (block % BLOCKS_PER_PAGE))
}

/// Reserves the address space of a pool for good, and returns the address of its first page.
fn reserve() -> Option<usize> {
    // One more page leaves room for the alignment.
    let len = (PAGES + 1) * PAGE_BYTES;
    // SAFETY: the kernel chooses an unused range, and the advice changes no contents.
    let start = unsafe {
        let start =
            mmap_anonymous(ptr::null_mut(), len, ProtFlags::empty(), MapFlags::PRIVATE).ok()?;
        // This is only advice, which a kernel may not support.
        _ = madvise(start, len, os::HUGE_PAGES);
        start
    };
    Some(start.expose_provenance().next_multiple_of(PAGE_BYTES))
}

impl BufferPool {
    /// Creates an empty pool.
    #[must_use]
    pub const fn new() -> Self {
        let pages = Pages { allocated: [0; PAGES], is_writable: [false; PAGES] };
        Self { base: OnceLock::new(), pages: Mutex::new(pages) }
    }

    /// Returns a buffer of `len` bytes, which may hold earlier contents. `None` if `len` is zero or
    /// the pool or the memory limit has no room.
    pub fn acquire(&'static self, len: usize) -> Option<PooledBuffer> {
        let base = (*self.base.get_or_init(reserve))?;
        let blocks = self.pages.lock().allocate(len.div_ceil(BLOCK_BYTES))?;
        let covered = blocks.start / BLOCKS_PER_PAGE..blocks.end.div_ceil(BLOCKS_PER_PAGE);
        let buffer = PooledBuffer { pages: &self.pages, base, blocks, len };
        let is_writable = !self.pages.lock().is_writable[covered.clone()].contains(&false);
        if !is_writable {
            let start = buffer.pool_pointer(covered.start * PAGE_BYTES);
            let access = MprotectFlags::READ | MprotectFlags::WRITE;
            // SAFETY: the pages belong to the pool, and other buffers in them keep their access.
            unsafe { mprotect(start.cast(), covered.len() * PAGE_BYTES, access) }.ok()?;
            self.pages.lock().is_writable[covered].fill(true);
        }
        Some(buffer)
    }

    pub(super) fn is_half_full(&self) -> bool {
        let blocks: u32 = self.pages.lock().allocated.iter().map(|it| it.count_ones()).sum();
        blocks as usize >= PAGES * BLOCKS_PER_PAGE / 2
    }
}

/// A buffer that returns to its pool when it is dropped.
#[derive(Debug)]
pub struct PooledBuffer {
    pages: &'static Mutex<Pages>,
    /// The address of the pool's first page.
    base: usize,
    blocks: Range<usize>,
    len: usize,
}

impl PooledBuffer {
    fn start(&self) -> *mut u8 {
        self.pool_pointer(self.blocks.start * BLOCK_BYTES)
    }

    fn pool_pointer(&self, offset: usize) -> *mut u8 {
        ptr::with_exposed_provenance_mut(self.base + offset)
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the bytes are within this buffer's blocks, which no other buffer has. Their pages
        // stay writable while it lives, and anonymous memory is initialised.
        unsafe { slice::from_raw_parts(self.start(), self.len) }
    }
}

impl AsMut<[u8]> for PooledBuffer {
    fn as_mut(&mut self) -> &mut [u8] {
        // SAFETY: as in `as_ref`, and the buffer is borrowed exclusively.
        unsafe { slice::from_raw_parts_mut(self.start(), self.len) }
    }
}

impl Drop for PooledBuffer {
    fn drop(&mut self) {
        let mut pages = self.pages.lock();
        for (page, bit) in self.blocks.clone().map(locate) {
            pages.allocated[page] &= !bit;
        }
        while let Some(page) = pages.first_surplus() {
            pages.allocated[page] = u32::MAX;
            let start = self.pool_pointer(page * PAGE_BYTES);
            // The cores take the lock too, so it is not held during the system calls.
            MutexGuard::unlocked(&mut pages, || {
                // SAFETY: no buffer has a part of the page, and none gets one while it is marked as
                // allocated.
                unsafe {
                    _ = madvise(start.cast(), PAGE_BYTES, os::RELEASE_PAGES);
                    _ = mprotect(start.cast(), PAGE_BYTES, MprotectFlags::empty());
                }
            });
            pages.allocated[page] = 0;
            pages.is_writable[page] = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pool_has_a_bound_and_uses_buffers_again() {
        static POOL: BufferPool = BufferPool::new();
        let mut buffers: Vec<_> = std::iter::from_fn(|| POOL.acquire(5 << 20)).collect();
        assert_eq!(buffers.len(), 12);
        assert!(POOL.is_half_full());
        let address = buffers.remove(3).start();
        assert!(POOL.acquire((5 << 20) + 1).is_none());
        assert_eq!(POOL.acquire(1).unwrap().start(), address);
        buffers.clear();
        assert!(!POOL.is_half_full());
        assert_eq!(POOL.pages.lock().idle().count(), MAX_IDLE_PAGES);
    }

    #[test]
    #[cfg(all(target_os = "linux", not(ottla_posix)))]
    fn only_used_and_idle_pages_count_against_the_data_limit() {
        static POOL: BufferPool = BufferPool::new();
        let first = POOL.acquire(1).unwrap();
        let writable_range_ends_at = |page: usize| {
            let maps = std::fs::read_to_string("/proc/self/maps").unwrap();
            maps.contains(&format!("-{:x} rw-p", first.base + page * PAGE_BYTES))
        };
        assert!(writable_range_ends_at(1));
        let second = POOL.acquire(20 * PAGE_BYTES).unwrap();
        assert!(writable_range_ends_at(21));
        drop(second);
        assert!(writable_range_ends_at(1 + MAX_IDLE_PAGES));
    }

    #[test]
    fn a_buffer_keeps_its_contents_while_its_neighbours_are_written_and_released() {
        static POOL: BufferPool = BufferPool::new();
        let filled = |value: u8| {
            let mut buffer = POOL.acquire(usize::from(value) * 30_001)?;
            buffer.as_mut().fill(value);
            Some((value, buffer))
        };
        let mut buffers: Vec<_> = (1..=u8::MAX).map_while(filled).collect();
        buffers.retain(|(value, _)| value % 12 == 0);
        buffers.extend((1..12).map_while(filled));
        assert_eq!(buffers.len(), 16);
        for (value, buffer) in buffers {
            assert!(buffer.as_ref() == vec![value; buffer.len], "{value}");
        }
    }
}
