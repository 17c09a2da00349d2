//! Large I/O buffers, cut from transparent huge pages.
//!
//! A buffer in a huge page is physically contiguous, so a direct read into it is one segment for
//! the device instead of one per 4 KiB. On a virtio disk that is three times as fast. Where huge
//! pages are disabled, the pool still saves the page faults of fresh memory.
#![expect(unsafe_code, reason = "buffers are disjoint parts of one mapping; argued at each block")]
#![expect(clippy::indexing_slicing, reason = "every page number is below `PAGES`")]

use std::ops::Range;
use std::slice;
use std::sync::OnceLock;

use memmap2::{Advice, MmapMut, MmapRaw, UncheckedAdvice};
use parking_lot::{Mutex, MutexGuard};

const PAGE_BYTES: usize = 2 << 20;
const PAGES: usize = 32;
/// Unused huge pages beyond this number are returned to the operating system.
const MAX_IDLE_PAGES: usize = 8;
/// The unit of allocation, and the alignment of every buffer.
const BLOCK_BYTES: usize = PAGE_BYTES / BLOCKS_PER_PAGE;
const BLOCKS_PER_PAGE: usize = u32::BITS as usize;

/// A pool of 64 MiB. It takes memory only as it is used.
#[derive(Debug, Default)]
pub struct BufferPool {
    mapping: OnceLock<MmapRaw>,
    pages: Mutex<Pages>,
}

#[derive(Debug, Default)]
struct Pages {
    /// For each huge page, a bitmap of its allocated blocks.
    allocated: [u32; PAGES],
    is_resident: [bool; PAGES],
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
                    self.is_resident[page] = true;
                }
                return Some(blocks);
            }
        }
        None
    }

    fn idle(&self) -> impl Iterator<Item = usize> {
        (0..PAGES).filter(|&page| self.is_resident[page] && self.allocated[page] == 0)
    }

    fn first_surplus(&self) -> Option<usize> {
        self.idle().nth(MAX_IDLE_PAGES)
    }
}

/// The page of a block, and its bit in that page's bitmap.
fn locate(block: usize) -> (usize, u32) {
    (block / BLOCKS_PER_PAGE, 1 << (block % BLOCKS_PER_PAGE))
}

/// The offset of the first huge page in a mapping.
fn padding(mapping: &MmapRaw) -> usize {
    let address = mapping.as_ptr().addr();
    address.next_multiple_of(PAGE_BYTES) - address
}

impl BufferPool {
    /// Creates an empty pool.
    #[must_use]
    pub const fn new() -> Self {
        let pages = Pages { allocated: [0; PAGES], is_resident: [false; PAGES] };
        Self { mapping: OnceLock::new(), pages: Mutex::new(pages) }
    }

    /// Returns a buffer of `len` bytes, which may hold earlier contents. `None` if `len` is zero or
    /// the pool has no room.
    pub fn acquire(&'static self, len: usize) -> Option<PooledBuffer> {
        let mapping = self.mapping()?;
        let blocks = self.pages.lock().allocate(len.div_ceil(BLOCK_BYTES))?;
        Some(PooledBuffer { pages: &self.pages, mapping, blocks, len })
    }

    pub(super) fn is_half_full(&self) -> bool {
        let blocks: u32 = self.pages.lock().allocated.iter().map(|it| it.count_ones()).sum();
        blocks as usize >= PAGES * BLOCKS_PER_PAGE / 2
    }

    fn mapping(&self) -> Option<&MmapRaw> {
        self.mapping.get().or_else(|| {
            // One more page leaves room for the padding.
            let mapping = MmapMut::map_anon((PAGES + 1) * PAGE_BYTES).ok()?;
            // This is only advice, which a kernel may not support.
            _ = mapping.advise(Advice::HugePage);
            Some(self.mapping.get_or_init(|| mapping.into()))
        })
    }
}

/// A buffer that returns to its pool when it is dropped.
#[derive(Debug)]
pub struct PooledBuffer {
    pages: &'static Mutex<Pages>,
    mapping: &'static MmapRaw,
    blocks: Range<usize>,
    len: usize,
}

impl PooledBuffer {
    fn start(&self) -> *mut u8 {
        let offset = padding(self.mapping) + self.blocks.start * BLOCK_BYTES;
        self.mapping.as_mut_ptr().wrapping_add(offset)
    }
}

impl AsRef<[u8]> for PooledBuffer {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: the bytes are within this buffer's blocks, which no other buffer has. The mapping
        // is never unmapped, and anonymous memory is initialised.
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
            let offset = padding(self.mapping) + page * PAGE_BYTES;
            // The cores take the lock too, so it is not held during the system call.
            MutexGuard::unlocked(&mut pages, || {
                let advice = UncheckedAdvice::DontNeed;
                // SAFETY: no buffer has a part of the page, and none gets one while it is marked as
                // allocated.
                _ = unsafe { self.mapping.unchecked_advise_range(advice, offset, PAGE_BYTES) };
            });
            pages.allocated[page] = 0;
            pages.is_resident[page] = false;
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
