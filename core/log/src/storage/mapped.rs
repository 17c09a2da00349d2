//! What was looked at of an index file, in memory.
//!
//! A file that is mapped itself ends the process (`SIGBUS`) when a page of it cannot be read, or
//! was cut off by somebody else. So the map here is an anonymous one, as long as the file, and is
//! filled by reads, which can fail: a block at a time, where look-ups come by. A binary search
//! comes by few of them, and what nobody looks at takes no memory.

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use memmap2::{MmapMut, MmapOptions};

/// Read at a time: a page, or what whole entries take of it.
const BLOCK: usize = 4096;
/// Blocks that all indexes of the process hold together: 64 MiB.
const MOST: usize = 16_384;

/// Blocks held now.
static HELD: AtomicUsize = AtomicUsize::new(0);

/// The blocks that were looked at of one file of entries.
#[derive(Debug)]
pub(crate) struct Mapped {
    memory: MmapMut,
    /// Bytes of a block; entries do not cross its end.
    block: usize,
    /// A bit for each block that was read.
    held: Vec<u64>,
    /// Whether it was looked at since [`Self::rest`].
    used: bool,
}

impl Mapped {
    /// Room for the first `len` bytes of a file whose entries have `entry` bytes. None if the
    /// process holds enough, or the system has no memory for it: look-ups then read the file.
    pub(crate) fn of(len: usize, entry: usize) -> Option<Self> {
        if HELD.load(Ordering::Relaxed) >= MOST {
            return None;
        }
        let block = BLOCK / entry * entry;
        // a file that is written to grows on
        let len = len.next_power_of_two().max(block);
        let memory = MmapOptions::new().len(len).no_reserve_swap().map_anon().ok()?;
        let held = vec![0; len.div_ceil(block).div_ceil(64)];
        Some(Self { memory, block, held, used: true })
    }

    /// Whether it has room for so many bytes, and may hold another block.
    pub(crate) fn serves(&self, len: usize) -> bool {
        self.memory.len() >= len && HELD.load(Ordering::Relaxed) <= MOST
    }

    /// The bytes from `at`, where an entry begins, to the end of its block or to `end`, where the
    /// file ends. `read` is asked to fill a block that was not looked at yet.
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

    fn holds(&self, number: usize) -> bool {
        self.held.get(number / 64).is_some_and(|bits| bits >> (number % 64) & 1 == 1)
    }

    fn mark(&mut self, number: usize) {
        if let Some(bits) = self.held.get_mut(number / 64) {
            *bits |= 1 << (number % 64);
            HELD.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// The file has grown behind `end`: the block that was its last is read again.
    pub(crate) fn grown_behind(&mut self, end: usize) {
        let number = end / self.block;
        if self.holds(number)
            && let Some(bits) = self.held.get_mut(number / 64)
        {
            *bits &= !(1 << (number % 64));
            HELD.fetch_sub(1, Ordering::Relaxed);
        }
    }

    /// Whether nobody has looked at it since this was asked last.
    pub(crate) fn rest(&mut self) -> bool {
        !std::mem::take(&mut self.used)
    }
}

impl Drop for Mapped {
    fn drop(&mut self) {
        let held: u32 = self.held.iter().map(|bits| bits.count_ones()).sum();
        HELD.fetch_sub(held as usize, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_block_is_read_once_and_again_when_the_file_has_grown() {
        let mut reads = Vec::new();
        let mut mapped = Mapped::of(10_000, 12).unwrap();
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
        mapped.grown_behind(6_000);
        let read = |bytes: &mut [u8], _| {
            bytes.fill(8);
            Ok(())
        };
        assert_eq!(mapped.get(4092, 9_000, read).unwrap(), [8; 4092]);
        assert_eq!(reads, [(0, 4092), (4092, 1908)]);
    }

    #[test]
    fn what_cannot_be_read_is_said_and_asked_for_again() {
        let mut mapped = Mapped::of(100, 8).unwrap();
        let failing = mapped.get(0, 100, |_, _| Err(io::Error::other("a bad sector")));
        assert!(failing.is_err());
        assert_eq!(mapped.get(96, 100, |_, _| Ok(())).unwrap().len(), 4);
        assert!(!mapped.rest() && mapped.rest());
    }
}
