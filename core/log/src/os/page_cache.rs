//! Dirty pages in the page cache: their limit, explicit write-back, and detecting a blocked writer.
#![expect(unsafe_code, reason = "no safe wrapper has these calls; argued at each block")]

use std::os::fd::{AsRawFd, BorrowedFd};
use std::path::Path;
use std::{fs, io};

/// The cgroup mount point on Linux.
const CGROUPS: &str = "/sys/fs/cgroup";

/// How many bytes may be dirty before the kernel throttles writers, less a margin for other
/// processes.
pub(crate) fn dirty_allowance() -> u64 {
    let system = rustix::system::sysinfo();
    let memory = system.totalram.saturating_mul(system.mem_unit.into());
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let memory = limits(&own, |path| fs::read_to_string(path).ok()).fold(memory, u64::min);
    let number =
        |name| fs::read_to_string(format!("/proc/sys/vm/{name}")).ok()?.trim().parse().ok();
    throttle_threshold(memory, number) / 10 * 9
}

/// The number of dirty bytes at which Linux throttles writers: halfway between its two thresholds,
/// each set either in bytes or as a percentage of memory.
fn throttle_threshold(memory: u64, setting: impl Fn(&'static str) -> Option<u64>) -> u64 {
    let threshold = |bytes, ratio, default| match setting(bytes) {
        Some(bytes) if bytes > 0 => bytes,
        _ => memory / 100 * setting(ratio).unwrap_or(default),
    };
    let background = threshold("dirty_background_bytes", "dirty_background_ratio", 10);
    let all = threshold("dirty_bytes", "dirty_ratio", 20);
    background.min(all) / 2 + all / 2
}

/// The memory limits of a process's cgroups, given the contents of `/proc/self/cgroup`. Only cgroup
/// v2 has per-group dirty page limits.
fn limits(own: &str, read: impl Fn(&Path) -> Option<String>) -> impl Iterator<Item = u64> {
    let own = own.lines().find_map(|line| line.strip_prefix("0::/"));
    let groups = own.map(|own| Path::new(CGROUPS).join(own));
    let groups = groups.iter().flat_map(|group| group.ancestors());
    let groups = groups.take_while(|group| group.starts_with(CGROUPS));
    let limits: Vec<u64> =
        groups.filter_map(|group| read(&group.join("memory.max"))?.trim().parse().ok()).collect();
    limits.into_iter()
}

/// Writes a range of a file back to the disk and waits for completion. Does nothing where that is
/// unsupported; the kernel then writes it later.
pub(crate) fn write_back(file: BorrowedFd<'_>, from: u64, len: u64) -> io::Result<()> {
    let (Ok(from), Ok(len)) = (from.try_into(), len.try_into()) else { return Ok(()) };
    // Start the write-back and wait for it in two separate calls. Write-back that is started and
    // awaited in one call would take priority over reads from the disk.
    for step in [libc::SYNC_FILE_RANGE_WRITE, libc::SYNC_FILE_RANGE_WAIT_BEFORE] {
        loop {
            // SAFETY: the call takes numbers only, and the descriptor is open while it is borrowed.
            let result = unsafe { libc::sync_file_range(file.as_raw_fd(), from, len, step) };
            if result == 0 {
                break;
            }
            let error = io::Error::last_os_error();
            match error.raw_os_error() {
                Some(libc::EINTR) => {}
                Some(libc::ENOSYS | libc::EINVAL | libc::ESPIPE) => return Ok(()),
                _ => return Err(error),
            }
        }
    }
    Ok(())
}

/// The voluntary context switches of this thread.
pub(crate) fn thread_sleeps() -> Option<u64> {
    // SAFETY: `rusage` holds numbers only, so zeros are valid, and the call writes nowhere else.
    let usage = unsafe {
        let mut usage: libc::rusage = std::mem::zeroed();
        (libc::getrusage(libc::RUSAGE_THREAD, &raw mut usage) == 0).then_some(usage)
    };
    // A sandbox that does not count context switches always reports 0.
    u64::try_from(usage?.ru_nvcsw).ok().filter(|count| *count > 0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_least_that_any_control_group_allows_counts() {
        let files = |path: &Path| match path.to_str()? {
            "/sys/fs/cgroup/system.slice/log.service/memory.max" => Some("max\n".to_owned()),
            "/sys/fs/cgroup/system.slice/memory.max" => Some("1000\n".to_owned()),
            "/sys/fs/cgroup/memory.max" => Some("3000\n".to_owned()),
            _ => None,
        };
        let own = "1:name=systemd:/x\n0::/system.slice/log.service\n";
        assert_eq!(limits(own, files).min(), Some(1000));
        // Inside a container, the process sees its own cgroup as the root.
        assert_eq!(limits("0::/\n", files).min(), Some(3000));
        assert_eq!(limits("3:memory:/docker/1\n", files).min(), None);
        assert!(dirty_allowance() > 0);
    }

    #[test]
    fn thresholds_are_set_in_bytes_or_as_parts_of_the_memory() {
        assert_eq!(throttle_threshold(1_000, |_| None), 150);
        let set = |name| match name {
            "dirty_bytes" => Some(600),
            "dirty_background_ratio" => Some(5),
            _ => Some(0),
        };
        assert_eq!(throttle_threshold(1_000, set), 325);
    }
}
