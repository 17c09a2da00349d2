//! The clocks, thread controls and limits that differ between Linux and other systems.
#![expect(clippy::disallowed_methods, reason = "this is where the time comes from")]

#[cfg_attr(all(target_os = "linux", not(ottla_posix)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), ottla_posix), path = "posix.rs")]
mod imp;

pub(crate) use imp::{
    coarse_system_ms, memory_limit, monotonic, monotonic_ms, name_thread, physical_memory,
    pin_thread, run_queue_time, thread_cpu_time, wall_ms,
};
