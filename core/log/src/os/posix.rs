//! The portable counterpart of `linux.rs`, which leaves the page cache to the kernel.
//!
//! Durability rests on `File::sync_data` and `File::sync_all` alone. On macOS these flush the
//! drive's cache (`F_FULLFSYNC`), which a plain `fsync` does not.

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;

use memmap2::MmapMut;
use rustix::fs::FallocateFlags;
use rustix::mm::Advice;

pub(crate) const HUGE_PAGES: Advice = Advice::Normal;
pub(crate) const RELEASE_PAGES: Advice = Advice::DontNeed;

pub(crate) fn advise_huge_pages(_memory: &MmapMut) {}

pub(crate) fn skip_access_times(_file: &File) {}

/// `sync` reports no errors and need not wait, so callers sync each file.
pub(crate) fn syncs_file_system() -> bool {
    false
}

pub(crate) fn sync_file_system(_file: &File) -> io::Result<()> {
    Err(io::ErrorKind::Unsupported.into())
}

/// About what Linux allows with 8 GiB of memory.
pub(crate) fn dirty_allowance() -> u64 {
    1 << 30
}

pub(crate) fn thread_sleeps() -> Option<u64> {
    None
}

pub(crate) fn reserve(file: &File, from: u64, len: u64) -> io::Result<()> {
    // On macOS the call ends in `ftruncate`, which would shorten a longer file.
    if from.saturating_add(len) > file.metadata()?.len() {
        rustix::fs::fallocate(file, FallocateFlags::empty(), from, len)?;
    }
    Ok(())
}

pub(crate) fn write_back(_file: BorrowedFd<'_>, _from: u64, _len: u64) -> io::Result<()> {
    Ok(())
}

pub(crate) fn is_resident(_file: &File, _position: u64) -> bool {
    true
}

pub(crate) fn read_direct(_file: &File, _buf: &mut [u8], _position: u64) -> io::Result<usize> {
    Err(io::ErrorKind::Unsupported.into())
}

pub(crate) fn no_read_ahead(_file: &File) {}

pub(crate) fn evict(_file: &File) {}

pub(crate) fn will_need(_file: &File, _position: u64, _len: u64) {}

pub(crate) fn overwrites_in_place(_file: &File) -> bool {
    false
}
