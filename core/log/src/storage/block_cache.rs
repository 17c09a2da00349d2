//! An in-memory cache of the index file blocks that lookups have touched.
//!
//! Mapping the index file itself would kill the process (`SIGBUS`) if a page is unreadable or the
//! file is truncated externally. So the cache is an anonymous mapping of the file's length, filled
//! on demand, one block at a time, by ordinary reads that can fail. A binary search touches few
//! blocks, and untouched blocks use no memory.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use memmap2::{MmapMut, MmapOptions};

/// The number of bytes read from an index file at once: one page. Each cache rounds it down to a
/// whole number of index entries.
const BLOCK: usize = 4096;
/// The maximum number of cached blocks across all indexes of the process: 64 MiB.
const MAX_BLOCKS: usize = 16_384;

/// The number of blocks currently cached.
static CACHED_BLOCKS: AtomicUsize = AtomicUsize::new(0);

/// The cached blocks of one index file.
#[derive(Debug)]
pub(crate) struct BlockCache {
    memory: MmapMut,
    /// The block size in bytes; entries never span blocks.
    block: usize,
    /// A bitmap of the cached blocks.
    held: Vec<u64>,
    /// Whether the cache was used since the last [`Self::check_idle`].
    used: bool,
}

impl BlockCache {
    /// Creates a cache for the first `len` bytes of a file with `entry` bytes per entry. Returns
    /// `None` if the process-wide limit is reached or the mapping fails; lookups then read the
    /// file.
    pub(crate) fn of(len: usize, entry: usize) -> Option<Self> {
        if CACHED_BLOCKS.load(Ordering::Relaxed) >= MAX_BLOCKS {
            return None;
        }
        let block = BLOCK / entry * entry;
        // Map more than the file's current length, so that the cache still covers the file after it
        // grows.
        let len = len.next_power_of_two().max(block);
        let memory = MmapOptions::new().len(len).no_reserve_swap().map_anon().ok()?;
        let held = vec![0; len.div_ceil(block).div_ceil(64)];
        Some(Self { memory, block, held, used: true })
    }

    /// Whether the cache covers `len` bytes and may load another block.
    pub(crate) fn serves(&self, len: usize) -> bool {
        self.memory.len() >= len && CACHED_BLOCKS.load(Ordering::Relaxed) <= MAX_BLOCKS
    }

    /// Returns the bytes from the entry at `at` to the end of its block or to the end of the file,
    /// `end`. Calls `read` to fill a block that is not cached yet.
    pub(crate) fn get(
        &mut self,
        at: usize,
        end: usize,
        read: impl FnOnce(&mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<&[u8]> {
        self.used = true;
        let number = at / self.block;
        let start = number * self.block;
        let end = end.min(start + self.block);
        if !self.holds(number) {
            let bytes = self.memory.get_mut(start..end).unwrap_or_default();
            read(bytes, start as u64)?;
            self.mark(number);
        }
        Ok(self.memory.get(at..end).unwrap_or_default())
    }

    /// The bytes of the entry at `at`, which is `size` bytes long, if its block is cached.
    #[inline]
    pub(crate) fn peek(&self, at: usize, size: usize) -> Option<&[u8]> {
        // With a constant `size`, this needs no division.
        let number = at / (BLOCK / size * size);
        self.memory.get(at..at + size).filter(|_| self.holds(number))
    }

    #[inline]
    fn holds(&self, number: usize) -> bool {
        self.held.get(number / 64).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }

    fn mark(&mut self, number: usize) {
        if let Some(bits) = self.held.get_mut(number / 64) {
            *bits |= 1 << (number % 64);
            CACHED_BLOCKS.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Invalidates the block that contains `end`, the file's previous length, so that the next
    /// lookup reads the entries appended since.
    pub(crate) fn invalidate_tail(&mut self, end: usize) {
        let number = end / self.block;
        if self.holds(number)
            && let Some(bits) = self.held.get_mut(number / 64)
        {
            *bits &= !(1 << (number % 64));
            CACHED_BLOCKS.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether the cache has been unused since the previous call.
    pub(crate) fn check_idle(&mut self) -> bool {
        !std::mem::take(&mut self.used)
    }
}

impl Drop for BlockCache {
    fn drop(&mut self) {
        let held: u32 = self.held.iter().map(|bits| bits.count_ones()).sum();
        CACHED_BLOCKS.fetch_sub(held as usize, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_read_once_and_again_when_the_file_has_grown() {
        let mut reads = Vec::new();
        let mut mapped = BlockCache::of(10_000, 12).unwrap();
        let mut get = |at, end| {
            let read = |bytes: &mut [u8], position| {
                reads.push((position, bytes.len()));
                bytes.fill(7);
                Ok(())
            };
            mapped.get(at, end, read).unwrap().to_vec()
        };
        assert_eq!(get(4080, 6_000), [7; 12]);
        assert_eq!(get(0, 6_000).len(), 4092);
        assert_eq!(get(4092, 6_000).len(), 1908);
        mapped.invalidate_tail(6_000);
        let read = |bytes: &mut [u8], _| {
            bytes.fill(8);
            Ok(())
        };
        assert_eq!(mapped.get(4092, 9_000, read).unwrap(), [8; 4092]);
        assert_eq!(reads, [(0, 4092), (4092, 1908)]);
    }

    #[test]
    fn a_failed_read_is_reported_and_retried() {
        let mut mapped = BlockCache::of(100, 8).unwrap();
        let failing = mapped.get(0, 100, |_, _| Err(io::Error::other("a bad sector")));
        assert!(failing.is_err());
        assert_eq!(mapped.get(96, 100, |_, _| Ok(())).unwrap().len(), 4);
        assert!(!mapped.check_idle() && mapped.check_idle());
    }
}
