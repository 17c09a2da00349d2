//! How one process finds, inspects and signals another, which differs between Linux and other
//! systems.

#[cfg_attr(all(target_os = "linux", not(ottla_posix)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), ottla_posix), path = "posix.rs")]
mod imp;

use std::fs::{self, File};
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::time::Duration;

pub(crate) use imp::{NOT_A_BROKER, ProcessHandle, announce, process_ids, program_name};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use rustix::process::{Flock, FlockType, Pid, fcntl_getlk};

/// The file that a process keeps locked while it has a data directory open.
pub(crate) const LOCK: &str = ".lock";

/// Returns the process that holds the lock. The inner value is `None` if it has no pid here, for
/// example because it runs in another container.
pub(crate) fn holder(file: &File) -> io::Result<Option<Option<Pid>>> {
    let wanted = Flock::from(FlockType::WriteLock);
    Ok(fcntl_getlk(file, &wanted)?.map(|lock| lock.pid))
}

/// Waits up to `limit` for a descriptor to become readable, and returns whether it did.
fn is_readable(fd: &OwnedFd, limit: Duration) -> Result<bool, Errno> {
    let limit = Timespec::try_from(limit).map_err(|_| Errno::INVAL)?;
    Ok(poll(&mut [PollFd::new(fd, PollFlags::IN)], Some(&limit))? > 0)
}

/// Whether this process ignores SIGHUP, as under `nohup`.
#[expect(unsafe_code, reason = "no safe wrapper has this call; argued at the block")]
pub(crate) fn ignores_hangup() -> bool {
    // SAFETY: zeros are a valid `sigaction`, and without a new action the call changes nothing.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(libc::SIGHUP, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// The numbers that are the names of entries in `dir`.
fn numbered_entries(dir: impl AsRef<Path>) -> impl Iterator<Item = i32> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let numbers = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    numbers.filter(|number| *number >= 0)
}
