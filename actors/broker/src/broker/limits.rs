//! Operating system limits of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the file descriptor limit to the hard limit, as Java does: every segment and connection
/// needs one. Returns the resulting limit.
pub(crate) fn raise_file_limit() -> usize {
    let limit = getrlimit(Resource::Nofile);
    let count = |limit: Option<u64>| {
        limit.and_then(|limit| usize::try_from(limit).ok()).unwrap_or(usize::MAX)
    };
    if limit.current == limit.maximum {
        return count(limit.current);
    }
    let raised = Rlimit { current: limit.maximum, maximum: limit.maximum };
    match setrlimit(Resource::Nofile, raised) {
        Ok(()) => count(limit.maximum),
        Err(error) => {
            let allowed = limit.current;
            tracing::warn!(%error, allowed, "cannot raise the limit on open files");
            count(allowed)
        }
    }
}
