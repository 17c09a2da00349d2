//! Hash maps whose iteration order is determined by a per-thread seed.
//!
//! A broker's behaviour may depend on map iteration order. By default the seed is random per
//! process, so that an attacker cannot choose colliding keys. Setting a thread's seed makes a run
//! reproducible.

use std::cell::Cell;
use std::hash::{BuildHasher, DefaultHasher, Hasher, RandomState};
use std::sync::OnceLock;

/// A `HashMap` with a seeded hasher, see [`SeededState`].
#[expect(clippy::disallowed_types, reason = "this alias is the replacement for the banned type")]
pub type HashMap<K, V> = std::collections::HashMap<K, V, SeededState>;

/// A `HashSet` with a seeded hasher, see [`SeededState`].
#[expect(clippy::disallowed_types, reason = "this alias is the replacement for the banned type")]
pub type HashSet<T> = std::collections::HashSet<T, SeededState>;

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Builds hashers from the seed of the thread that created this value.
#[derive(Clone, Copy, Debug)]
pub struct SeededState(u64);

impl Default for SeededState {
    fn default() -> Self {
        static PROCESS: OnceLock<u64> = OnceLock::new();
        let of_process = || *PROCESS.get_or_init(|| RandomState::new().hash_one(0u8));
        // Fall back to the process seed if this thread has none, or if the thread-local is
        // unavailable because the thread is exiting.
        Self(SEED.try_with(Cell::get).ok().flatten().unwrap_or_else(of_process))
    }
}

impl BuildHasher for SeededState {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// Sets the seed for maps that this thread creates from now on; `None` selects the process seed.
/// Returns the previous value.
pub fn seed_hashes(seed: Option<u64>) -> Option<u64> {
    SEED.replace(seed)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn order() -> Vec<u32> {
        (0..100).collect::<HashSet<u32>>().into_iter().collect()
    }

    #[test]
    fn a_seed_gives_the_same_order_each_time() {
        let of_process = order();
        assert_eq!(order(), of_process);
        let before = seed_hashes(Some(1));
        let first = order();
        assert_eq!(order(), first);
        seed_hashes(Some(2));
        assert_ne!(order(), first);
        seed_hashes(before);
        assert_eq!(order(), of_process);
    }
}
