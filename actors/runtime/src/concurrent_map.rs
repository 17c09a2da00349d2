//! A hash map that all cores share, whose order in a simulation depends only on the seed.

use std::hash::{BuildHasher, Hash};

use dashmap::DashMap;
use foldhash::fast::FixedState;
use ottla_wire::base::SeededState;

use super::world::is_simulated;

/// The order of iteration depends on the number of shards, which by default follows the CPU count.
const SIMULATED_SHARDS: usize = 8;

/// A sharded map with a hash that is fast enough for a lookup in every request.
pub type ConcurrentMap<K, V> = DashMap<K, V, FixedState>;

/// Creates an empty map.
#[must_use]
pub fn concurrent_map<K: Eq + Hash, V>() -> ConcurrentMap<K, V> {
    let hasher = FixedState::with_seed(SeededState::default().hash_one(0));
    if is_simulated() {
        DashMap::with_hasher_and_shard_amount(hasher, SIMULATED_SHARDS)
    } else {
        DashMap::with_hasher(hasher)
    }
}
