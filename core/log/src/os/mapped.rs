//! A shared mapping of a file, whose words are stored without a system call.
#![expect(unsafe_code, reason = "no safe wrapper stores to a shared mapping; argued at the block")]

use std::fs::File;
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};

use memmap2::{MmapOptions, MmapRaw};

/// A mapped range of a file.
#[derive(Debug)]
pub(crate) struct Mapping(MmapRaw);

impl Mapping {
    /// Maps `len` bytes of `file` from `position` on, which must be a multiple of 8.
    pub(crate) fn new(file: &File, position: u64, len: usize) -> io::Result<Self> {
        assert!(position.is_multiple_of(8), "the words of a mapping are aligned");
        let memory = MmapOptions::new().offset(position).len(len).map_raw(file)?;
        // A store to an evicted page would wait for the disk. The limit on locked memory may be too
        // low, which costs only that wait.
        drop(memory.lock());
        Ok(Self(memory))
    }

    /// Stores the word at `index` in little-endian order, after all earlier stores of this thread.
    pub(crate) fn store(&self, index: usize, value: u64) {
        assert!(index < self.0.len() / size_of::<u64>(), "word {index} is outside the mapping");
        // SAFETY: the word is aligned and inside the mapping, which outlives the reference. This
        // process accesses the mapping only through atomics.
        let word = unsafe { AtomicU64::from_ptr(self.0.as_mut_ptr().cast::<u64>().add(index)) };
        word.store(value.to_le(), Ordering::Release);
    }
}
