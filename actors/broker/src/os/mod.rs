//! The socket calls and process statistics that differ between Linux and other systems.

#[cfg_attr(all(target_os = "linux", not(ottla_posix)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), ottla_posix), path = "posix.rs")]
mod imp;
#[cfg(all(target_os = "linux", not(ottla_posix)))]
pub(crate) mod pipe;
#[cfg(all(target_os = "linux", not(ottla_posix)))]
mod procfs;

pub(crate) use imp::{
    MORE, NO_SIGNAL, ZeroCopy, accept, close_idle_pipes, disconnect, has_hung_up, hung_up, reset,
    shut_down,
};

/// A sample of the process statistics. Values that the system does not provide are `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(crate) struct Process {
    /// CPU time, in seconds.
    pub(crate) cpu: Option<f64>,
    pub(crate) resident: Option<u64>,
    pub(crate) threads: Option<u64>,
    pub(crate) open_files: Option<u64>,
    pub(crate) max_files: Option<u64>,
    /// Bytes read from and written to storage devices.
    pub(crate) disk_read: Option<u64>,
    pub(crate) disk_written: Option<u64>,
    /// The process start time, in seconds since the Unix epoch.
    pub(crate) started: Option<f64>,
}
