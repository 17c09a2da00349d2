//! Linux's control over the page cache, direct I/O and huge pages.

mod page_cache;

use std::fs::{File, OpenOptions};
use std::io::{self, IoSliceMut};
use std::num::NonZeroU64;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, OpenOptionsExt};

use memmap2::MmapMut;
pub(crate) use page_cache::{dirty_allowance, thread_sleeps, write_back};
use rustix::fs::{Advice, FallocateFlags, OFlags};
use rustix::io::{Errno, ReadWriteFlags};
use rustix::mm;

/// The advice that backs a mapping with huge pages.
pub(crate) const HUGE_PAGES: mm::Advice = mm::Advice::LinuxHugepage;
/// The advice that returns pages to the system.
pub(crate) const RELEASE_PAGES: mm::Advice = mm::Advice::LinuxDontNeed;

/// The size of one direct read, bounded so that other I/O on the device does not wait long.
const DIRECT_CHUNK: usize = 384 * 1024;

pub(crate) fn advise_huge_pages(memory: &MmapMut) {
    drop(memory.advise(memmap2::Advice::HugePage));
}

pub(crate) fn skip_access_times(file: &File) {
    // Even with `relatime`, each read that follows a write would update the inode. Only
    // the file's owner may turn that off, so the flag cannot be passed to `open`.
    _ = rustix::fs::fcntl_setfl(file, OFlags::NOATIME);
}

pub(crate) fn syncs_file_system() -> bool {
    let name = rustix::system::uname();
    syncfs_reports_errors(&name.release().to_string_lossy())
}

/// Whether `syncfs` reports every failure on this Linux release. It reports data write-back errors
/// since 5.8, and errors of the file system's own writes (its journal) since 5.17.
fn syncfs_reports_errors(release: &str) -> bool {
    let mut numbers = release.split(['.', '-', '+']).map(str::parse::<u32>);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(major)), Some(Ok(minor))) => (major, minor) >= (5, 17),
        _ => false,
    }
}

pub(crate) fn sync_file_system(file: &File) -> io::Result<()> {
    Ok(rustix::fs::syncfs(file)?)
}

pub(crate) fn reserve(file: &File, from: u64, len: u64) -> io::Result<()> {
    Ok(rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, from, len)?)
}

pub(crate) fn is_resident(file: &File, position: u64) -> bool {
    let mut byte = [0];
    let mut bufs = [IoSliceMut::new(&mut byte)];
    let read = rustix::io::preadv2(file, &mut bufs, position, ReadWriteFlags::NOWAIT);
    // Only `EAGAIN` means that the page is not cached. Any other error will be reported by the
    // actual read.
    !matches!(read, Err(Errno::AGAIN))
}

pub(crate) fn read_direct(file: &File, buf: &mut [u8], position: u64) -> io::Result<usize> {
    // Open the file a second time: `O_DIRECT` applies to a whole open file, and the existing
    // handle also serves writes and `sendfile`, which must use the page cache.
    let path = format!("/proc/self/fd/{}", file.as_raw_fd());
    let flag = i32::try_from(OFlags::DIRECT.bits()).unwrap_or(0);
    let file = OpenOptions::new().read(true).custom_flags(flag).open(path)?;
    let mut read = 0;
    for chunk in buf.chunks_mut(DIRECT_CHUNK) {
        let count = file.read_at(chunk, position + read as u64)?;
        read += count;
        if count < chunk.len() {
            // End of file.
            break;
        }
    }
    Ok(read)
}

pub(crate) fn no_read_ahead(file: &File) {
    // This is only advice, which a file system may not support.
    _ = rustix::fs::fadvise(file, 0, None, Advice::Random);
}

pub(crate) fn evict(file: &File) {
    _ = rustix::fs::fadvise(file, 0, None, Advice::DontNeed);
}

pub(crate) fn will_need(file: &File, position: u64, len: u64) {
    if let Some(len) = NonZeroU64::new(len) {
        _ = rustix::fs::fadvise(file, position, Some(len), Advice::WillNeed);
    }
}

/// Whether the file system of `file` is known to need no space for overwriting a page. One that
/// copies on write does, and when it is full, a store to a mapped page raises `SIGBUS`.
pub(crate) fn overwrites_in_place(file: &File) -> bool {
    /// The magic numbers of ext4, XFS and tmpfs.
    const KINDS: [i128; 3] = [0xef53, 0x5846_5342, 0x0102_1994];
    rustix::fs::fstatfs(file).is_ok_and(|volume| KINDS.contains(&volume.f_type.into()))
}
