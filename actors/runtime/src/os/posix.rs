//! The portable counterpart of `linux.rs`. It also serves the client on Windows.

use std::io;
use std::sync::LazyLock;
use std::time::{Duration, Instant, UNIX_EPOCH};

pub(crate) fn wall_ms() -> i64 {
    UNIX_EPOCH.elapsed().map_or(0, whole_ms)
}

/// Uses `Instant`, as tokio's timers do. Apple's `CLOCK_MONOTONIC` runs on while the machine
/// sleeps, so every deadline would expire at once when it wakes.
pub(crate) fn monotonic() -> Duration {
    static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
    ORIGIN.elapsed()
}

pub(crate) fn monotonic_ms() -> i64 {
    whole_ms(monotonic())
}

pub(crate) fn coarse_system_ms() -> u64 {
    monotonic_ms().unsigned_abs()
}

fn whole_ms(time: Duration) -> i64 {
    time.as_millis().try_into().unwrap_or(i64::MAX)
}

#[cfg(unix)]
pub(crate) fn thread_cpu_time() -> Duration {
    use rustix::time::{ClockId, clock_gettime};
    clock_gettime(ClockId::ThreadCPUTime).try_into().unwrap_or_default()
}

/// Only a broker measures its threads, and it needs Unix.
#[cfg(not(unix))]
pub(crate) fn thread_cpu_time() -> Duration {
    Duration::ZERO
}

pub(crate) fn run_queue_time() -> Duration {
    Duration::ZERO
}

/// POSIX cannot rename a thread, so it keeps the name that actix gave it.
pub(crate) fn name_thread(_name: &str) {}

pub(crate) fn pin_thread(_cpu: usize) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::Unsupported, "this works only on Linux"))
}

/// POSIX has no call for the size of the RAM, so budgets keep their base sizes.
pub(crate) fn physical_memory() -> Option<u64> {
    None
}

#[cfg(unix)]
pub(crate) fn memory_limit() -> Option<u64> {
    rustix::process::getrlimit(rustix::process::Resource::Data).current
}

#[cfg(not(unix))]
pub(crate) fn memory_limit() -> Option<u64> {
    None
}
