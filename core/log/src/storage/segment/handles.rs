//! The handles of a segment's file, which do not see what is written after a truncation.
//!
//! A response holds a range of the file until its last byte is sent. If the log is truncated and
//! appended to meanwhile, the range has other batches, which do not continue the reader's log. So
//! for every handle that existed at a truncation, the file ends there for good.

use std::io::{self, IoSlice};
use std::os::fd::BorrowedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use bytes::Bytes;

use crate::storage::DiskFile;

/// The handles of one segment that may still be in use, the newest last.
#[derive(Debug, Default)]
pub(super) struct Handles(Vec<Weak<Handle>>);

impl Handles {
    /// Returns a new handle for `file`.
    pub(super) fn track(&mut self, file: Arc<dyn DiskFile>) -> Arc<dyn DiskFile> {
        self.0.retain(|handle| handle.strong_count() > 0);
        let handle = Arc::new(Handle { file, readable_len: AtomicU64::new(u64::MAX) });
        self.0.push(Arc::downgrade(&handle));
        handle
    }

    /// Ends the file at `len` for all handles, and returns a successor of the newest one. Call it
    /// before the file is truncated.
    pub(super) fn truncate(&mut self, len: u64) -> Option<Arc<dyn DiskFile>> {
        let mut newest = None;
        for handle in self.0.iter().filter_map(Weak::upgrade) {
            handle.readable_len.fetch_min(len, Ordering::SeqCst);
            newest = Some(Arc::clone(&handle.file));
        }
        newest.map(|file| self.track(file))
    }
}

#[derive(Debug)]
struct Handle {
    file: Arc<dyn DiskFile>,
    readable_len: AtomicU64,
}

impl Handle {
    /// How many of the `read` bytes at `position` count. This is judged after the read, which
    /// another thread's truncation may have overtaken.
    fn readable(&self, position: u64, read: usize) -> usize {
        let left = self.readable_len().saturating_sub(position);
        read.min(usize::try_from(left).unwrap_or(usize::MAX))
    }
}

impl DiskFile for Handle {
    fn readable_len(&self) -> u64 {
        self.readable_len.load(Ordering::SeqCst)
    }

    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_at(buf, position).map(|read| self.readable(position, read))
    }

    fn read_direct(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        self.file.read_direct(buf, position).map(|read| self.readable(position, read))
    }

    fn write_at(&self, bufs: &[IoSlice<'_>], position: u64) -> io::Result<()> {
        self.file.write_at(bufs, position)
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn reserve(&self, from: u64, len: u64) -> io::Result<()> {
        self.file.reserve(from, len)
    }

    fn write_back(&self, from: u64, len: u64) -> io::Result<()> {
        self.file.write_back(from, len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.file.sync_data()
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }

    fn is_resident(&self, position: u64) -> bool {
        self.file.is_resident(position)
    }

    fn no_read_ahead(&self) {
        self.file.no_read_ahead();
    }

    fn held(&self, position: u64, len: usize) -> Option<Bytes> {
        self.file.held(position, len)
    }

    fn will_need(&self, position: u64, len: u64) {
        self.file.will_need(position, len);
    }

    fn evict(&self) {
        self.file.evict();
    }
}
