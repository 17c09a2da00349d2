//! The timers and measurements that differ between Linux and other systems.

#[cfg_attr(all(target_os = "linux", not(ottla_posix)), path = "linux.rs")]
#[cfg_attr(any(not(target_os = "linux"), ottla_posix), path = "posix.rs")]
mod imp;

pub use imp::bare;
pub(crate) use imp::{Pacer, allowed_cores, claim_core, evict, is_cached, send_file};

use crate::error::BenchError;

pub(crate) const IS_LINUX: bool = cfg!(all(target_os = "linux", not(ottla_posix)));

/// Refuses `what` on other systems, where its figures would be missing or wrong.
pub(crate) fn require_linux(what: &str) -> Result<(), BenchError> {
    if IS_LINUX { Ok(()) } else { Err(BenchError::options(format!("{what} works only on Linux"))) }
}
