//! Hash maps that are gone through in the same order whenever their thread has the same seed.
//!
//! What a broker does next may depend on which entry of a map comes first. The seed is another one
//! for each process, so that nobody outside can choose keys that collide, unless a thread is told
//! one: then a run can be repeated.

use std::cell::Cell;
use std::hash::{BuildHasher, DefaultHasher, Hasher, RandomState};
use std::sync::OnceLock;

/// A map by hash, see [`Hashes`].
#[expect(clippy::disallowed_types, reason = "this is what the ban sends everyone to")]
pub type HashMap<K, V> = std::collections::HashMap<K, V, Hashes>;

/// A set by hash, see [`Hashes`].
#[expect(clippy::disallowed_types, reason = "this is what the ban sends everyone to")]
pub type HashSet<T> = std::collections::HashSet<T, Hashes>;

thread_local! {
    static SEED: Cell<Option<u64>> = const { Cell::new(None) };
}

/// Hashes by the seed of the thread that made it.
#[derive(Clone, Copy, Debug)]
pub struct Hashes(u64);

impl Default for Hashes {
    fn default() -> Self {
        static PROCESS: OnceLock<u64> = OnceLock::new();
        let of_process = || *PROCESS.get_or_init(|| RandomState::new().hash_one(0u8));
        // a thread on its way out has none any more
        Self(SEED.try_with(Cell::get).ok().flatten().unwrap_or_else(of_process))
    }
}

impl BuildHasher for Hashes {
    type Hasher = DefaultHasher;

    fn build_hasher(&self) -> DefaultHasher {
        let mut hasher = DefaultHasher::new();
        hasher.write_u64(self.0);
        hasher
    }
}

/// Maps that this thread makes from now on hash by `seed`, or by that of the process. Returns what
/// it was before.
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
