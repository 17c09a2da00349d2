//! The maps of an image. They are persistent: a clone shares all entries, and a change copies only
//! the path to the entry that it touches.

/// A hash map. Its hasher is fast, because every request looks up a topic, and gives the same order
/// in each run.
pub(super) type SharedMap<K, V> = rpds::HashTrieMapSync<K, V, foldhash::quality::FixedState>;

/// A map that is sorted by key.
pub(super) type SortedMap<K, V> = rpds::RedBlackTreeMapSync<K, V>;
