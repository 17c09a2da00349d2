//! Linux's clocks, thread controls and cgroups.

use std::ffi::CString;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::Duration;

use rustix::process::{Resource, getrlimit};
use rustix::thread::{CpuSet, sched_setaffinity};
use rustix::time::{ClockId, clock_gettime};

/// Reads a clock with `clock_gettime` instead of through `Instant`: a request reads the time often,
/// and `Instant` arithmetic takes longer than the read.
fn read_ms(clock: ClockId) -> i64 {
    let time = clock_gettime(clock);
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}

/// Milliseconds since the Unix epoch.
#[inline]
pub(crate) fn wall_ms() -> i64 {
    read_ms(ClockId::Realtime)
}

/// The time since an arbitrary point, without the time for which the machine was suspended.
pub(crate) fn monotonic() -> Duration {
    clock_gettime(ClockId::Monotonic).try_into().unwrap_or_default()
}

#[inline]
pub(crate) fn monotonic_ms() -> i64 {
    read_ms(ClockId::Monotonic)
}

/// A monotonic time that may be a few milliseconds old, and is several times cheaper to read.
#[inline]
pub(crate) fn coarse_system_ms() -> u64 {
    read_ms(ClockId::MonotonicCoarse).unsigned_abs()
}

/// The CPU time that the calling thread has used. This is a system call.
pub(crate) fn thread_cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// How long the calling thread has waited for a CPU; zero if the kernel does not tell.
pub(crate) fn run_queue_time() -> Duration {
    thread_local! {
        static STATISTICS: Option<File> = File::open("/proc/thread-self/schedstat").ok();
    }
    let mut line = [0; 64];
    let length = STATISTICS.with(|file| file.as_ref()?.read_at(&mut line, 0).ok());
    let field = length.and_then(|length| str::from_utf8(&line[..length]).ok()?.split(' ').nth(1));
    Duration::from_nanos(field.and_then(|field| field.parse().ok()).unwrap_or(0))
}

/// Names the calling thread, if possible.
pub(crate) fn name_thread(name: &str) {
    if let Ok(name) = CString::new(name) {
        _ = rustix::thread::set_name(&name);
    }
}

/// Restricts the calling thread to one CPU.
pub(crate) fn pin_thread(cpu: usize) -> io::Result<()> {
    let mut cpus = CpuSet::new();
    cpus.set(cpu);
    Ok(sched_setaffinity(None, &cpus)?)
}

/// The RAM of the machine, in bytes.
pub(crate) fn physical_memory() -> Option<u64> {
    total_memory(&fs::read_to_string("/proc/meminfo").ok()?)
}

/// The `MemTotal` of `meminfo`, the text of `/proc/meminfo`, in bytes.
fn total_memory(meminfo: &str) -> Option<u64> {
    let total = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.strip_suffix("kB")?.trim().parse::<u64>().ok()?.checked_mul(1024)
}

/// The most memory that this process may use, in bytes.
pub(crate) fn memory_limit() -> Option<u64> {
    let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    let cgroup = cgroup_limit(&own, |path| fs::read_to_string(path).ok());
    cgroup.into_iter().chain(getrlimit(Resource::Data).current).min()
}

/// The lowest limit of the cgroups in `own`, the text of `/proc/self/cgroup`, and their ancestors.
fn cgroup_limit(own: &str, read: impl Fn(&Path) -> Option<String>) -> Option<u64> {
    let limits = own.lines().filter_map(|line| {
        let (controllers, group) = line.split_once(':')?.1.split_once(":/")?;
        let (root, file) = match controllers {
            "" => ("/sys/fs/cgroup", "memory.max"),
            "memory" => ("/sys/fs/cgroup/memory", "memory.limit_in_bytes"),
            _ => return None,
        };
        let files = Path::new(group).ancestors().map(|it| Path::new(root).join(it).join(file));
        files.filter_map(|file| read(&file)?.trim().parse::<u64>().ok()).min()
    });
    limits.min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_total_memory_is_read_in_bytes() {
        assert_eq!(total_memory("MemTotal:       8000 kB\nMemFree:  1 kB\n"), Some(8_192_000));
        assert_eq!(total_memory("MemFree:  1 kB\n"), None);
    }

    #[test]
    fn the_lowest_limit_counts_in_both_cgroup_versions() {
        let files = |path: &Path| match path.to_str()? {
            "/sys/fs/cgroup/pod/broker/memory.max" => Some("max\n".to_owned()),
            "/sys/fs/cgroup/pod/memory.max" => Some("1000\n".to_owned()),
            "/sys/fs/cgroup/memory.max" => Some("3000\n".to_owned()),
            "/sys/fs/cgroup/memory/memory.limit_in_bytes" => Some("2000\n".to_owned()),
            _ => None,
        };
        assert_eq!(cgroup_limit("0::/pod/broker\n", files), Some(1000));
        assert_eq!(cgroup_limit("0::/\n", files), Some(3000));
        assert_eq!(cgroup_limit("4:memory:/docker/1\n1:cpu:/pod\n", files), Some(2000));
        assert_eq!(cgroup_limit("1:cpu:/pod\n", files), None);
    }
}
