//! The limit on the open files of this process.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::world::is_simulated;

/// The limit of a simulated machine.
const SIMULATED_LIMIT: usize = 65_536;
/// What macOS always grants. Its hard limit is usually infinite, which no process really gets.
const OPEN_MAX: u64 = 10_240;

/// Raises the file descriptor limit to the hard limit, as Java does: every segment and connection
/// needs one. Returns the resulting limit.
pub fn raise_file_limit() -> usize {
    if is_simulated() {
        return SIMULATED_LIMIT;
    }
    let limit = getrlimit(Resource::Nofile);
    for wanted in higher_limits(limit) {
        match setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), ..limit }) {
            Ok(()) => break,
            Err(error) => {
                let allowed = limit.current;
                tracing::warn!(%error, allowed, wanted, "cannot raise the limit on open files");
            }
        }
    }
    getrlimit(Resource::Nofile).current.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX)
}

/// The soft limits to try, in order.
fn higher_limits(Rlimit { current, maximum }: Rlimit) -> impl Iterator<Item = u64> {
    let fallback = maximum.is_none_or(|hard| hard > OPEN_MAX).then_some(OPEN_MAX);
    maximum.into_iter().chain(fallback).filter(move |it| current.is_some_and(|soft| soft < *it))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_is_never_lowered_or_made_infinite() {
        let tried = |current, maximum| Vec::from_iter(higher_limits(Rlimit { current, maximum }));
        assert_eq!(tried(Some(256), None), [OPEN_MAX]);
        assert_eq!(tried(Some(1_024), Some(4_096)), [4_096]);
        assert_eq!(tried(Some(1_024), Some(500_000)), [500_000, OPEN_MAX]);
        assert!(tried(Some(20_000), None).is_empty());
        assert!(tried(Some(256), Some(256)).is_empty());
        assert!(tried(None, None).is_empty());
    }
}
