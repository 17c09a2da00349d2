//! A per-core pool of reusable receive buffers.
//!
//! A request's frame is a slice of a pooled buffer until the request is fully processed. The buffer
//! then returns to the pool of the core that received the request, whichever core drops the frame.
//! The buffer's pages stay mapped, so the next request needs no allocation, zeroing or page fault.

use std::sync::Arc;

use parking_lot::Mutex;

/// The size in bytes of the smallest pooled buffer, which is also the size of one read.
pub(super) const SMALLEST: usize = 64 * 1024;
/// Extra capacity on top of each power-of-two buffer size, so that records of exactly that size fit
/// together with the request fields around them.
const SLACK: usize = 4 * 1024;
/// The number of size classes, each twice as large as the previous one.
const SIZE_CLASSES: usize = 6;
/// The size of the largest pooled buffer. Larger frames are rare and get their own allocation.
pub(super) const LARGEST: usize = (SMALLEST << (SIZE_CLASSES - 1)) + SLACK;
/// The maximum bytes of idle buffers that one core keeps.
const MAX_POOLED_BYTES: usize = 32 * 1024 * 1024;

thread_local! {
    static POOL: Arc<Pool> = Arc::default();
}

/// The unused buffers of one core.
#[derive(Debug, Default)]
struct Pool(Mutex<FreeLists>);

#[derive(Debug, Default)]
struct FreeLists {
    free: [Vec<Vec<u8>>; SIZE_CLASSES],
    /// For each size class, the lowest number of free buffers since the last [`trim`]. That many
    /// were never needed, so the next `trim` frees them.
    min_free: [usize; SIZE_CLASSES],
    bytes: usize,
}

/// Returns the smallest size class that holds `bytes`, if any.
fn size_for(bytes: usize) -> Option<usize> {
    (0..SIZE_CLASSES).find(|size| bytes <= (SMALLEST << size) + SLACK)
}

impl FreeLists {
    fn take(&mut self, size: usize) -> Option<Vec<u8>> {
        let buffer = self.free.get_mut(size)?.pop()?;
        self.bytes -= buffer.capacity();
        let left = self.free.get(size).map_or(0, Vec::len);
        if let Some(min_free) = self.min_free.get_mut(size) {
            *min_free = left.min(*min_free);
        }
        Some(buffer)
    }

    fn put(&mut self, buffer: Vec<u8>) {
        let size = size_for(buffer.capacity());
        let list = size.and_then(|size| self.free.get_mut(size));
        let Some(list) = list.filter(|_| self.bytes + buffer.capacity() <= MAX_POOLED_BYTES) else {
            return;
        };
        self.bytes += buffer.capacity();
        list.push(buffer);
    }

    /// Removes and returns the buffers that were not needed since the last call.
    fn trim(&mut self) -> Vec<Vec<u8>> {
        let mut out = Vec::new();
        for (list, min_free) in self.free.iter_mut().zip(&mut self.min_free) {
            // The buffers at the front have been idle longest.
            out.extend(list.drain(..(*min_free).min(list.len())));
            *min_free = list.len();
        }
        self.bytes -= out.iter().map(Vec::capacity).sum::<usize>();
        out
    }
}

/// A receive buffer, which returns to its core's pool when dropped.
#[derive(Debug, Default)]
pub(super) struct Buffer {
    bytes: Vec<u8>,
    home: Option<Arc<Pool>>,
}

impl Buffer {
    /// Returns an empty buffer from this core's pool with capacity for `bytes`.
    pub(super) fn with_capacity(bytes: usize) -> Self {
        let Some(size) = size_for(bytes) else { return Self::exact(bytes) };
        let home = POOL.with(Arc::clone);
        let kept = home.0.lock().take(size);
        let bytes = kept.unwrap_or_else(|| Vec::with_capacity((SMALLEST << size) + SLACK));
        Self { bytes, home: Some(home) }
    }

    /// Returns an empty buffer that is not pooled.
    pub(super) fn exact(bytes: usize) -> Self {
        Self { bytes: Vec::with_capacity(bytes), home: None }
    }

    /// The contents, for appending.
    pub(super) fn bytes_mut(&mut self) -> &mut Vec<u8> {
        &mut self.bytes
    }

    /// The capacity in bytes.
    pub(super) fn capacity(&self) -> usize {
        self.bytes.capacity()
    }
}

impl AsRef<[u8]> for Buffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        if let Some(home) = self.home.take() {
            let mut bytes = std::mem::take(&mut self.bytes);
            bytes.clear();
            home.0.lock().put(bytes);
        }
    }
}

/// Frees this core's buffers that were not needed since the last call.
pub(super) fn trim() {
    let unused = POOL.with(|pool| pool.0.lock().trim());
    drop(unused);
}

/// Frees all idle buffers of this core.
pub(super) fn free_idle() {
    // The thread-local may already be destroyed if the thread is exiting.
    _ = POOL.try_with(|pool| drop(std::mem::take(&mut *pool.0.lock())));
}

#[cfg(test)]
#[path = "buffers_tests.rs"]
mod tests;
