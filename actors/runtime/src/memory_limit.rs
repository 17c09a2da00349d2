//! The memory limit of this process, which the default budgets follow.

use std::sync::LazyLock;

use super::os;
use super::world::is_simulated;

/// The lowest of the cgroups' limits and `RLIMIT_DATA`, in bytes, at first use.
static LIMIT: LazyLock<Option<usize>> = LazyLock::new(|| os::memory_limit()?.try_into().ok());

/// Lowers a budget of `bytes` to the memory limit of the process divided by `divisor`.
#[must_use]
pub fn fit_memory_limit(bytes: usize, divisor: usize) -> usize {
    if is_simulated() {
        return bytes;
    }
    LIMIT.map_or(bytes, |limit| bytes.min(limit / divisor))
}
