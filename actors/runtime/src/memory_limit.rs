//! The memory limit of this process and the memory of its machine, which default budgets follow.

use std::sync::LazyLock;

use super::os;
use super::world::is_simulated;

/// The lowest of the cgroups' limits and `RLIMIT_DATA`, in bytes, at first use.
static LIMIT: LazyLock<Option<usize>> = LazyLock::new(|| os::memory_limit()?.try_into().ok());

/// The RAM of the machine, in bytes, at first use.
static PHYSICAL: LazyLock<Option<usize>> = LazyLock::new(|| os::physical_memory()?.try_into().ok());

/// The bytes of memory that this process can use: the machine's RAM, or its memory limit if that is
/// lower. `None` if the size of the RAM is unknown, and in a simulation, which must not depend on
/// the machine.
#[must_use]
pub fn machine_memory() -> Option<usize> {
    let physical = if is_simulated() { None } else { *PHYSICAL };
    physical.map(|bytes| fit_memory_limit(bytes, 1))
}

/// Lowers a budget of `bytes` to the memory limit of the process divided by `divisor`.
#[must_use]
pub fn fit_memory_limit(bytes: usize, divisor: usize) -> usize {
    if is_simulated() {
        return bytes;
    }
    LIMIT.map_or(bytes, |limit| bytes.min(limit / divisor))
}
