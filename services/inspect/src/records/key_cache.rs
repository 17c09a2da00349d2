//! Keeps the samples and the key indexes of topics, so that a later write reads only what is new.
//!
//! Topics are known by id, so one that is created anew inherits nothing. All users share the
//! entries: check the right to read a topic before asking for one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use ottla_wire::base::TopicId;
use parking_lot::Mutex;

use super::key_index::{KeyIndex, Sample};

/// How long a sample, and what is known of its topic, stays valid.
pub(super) const MAX_AGE: Duration = Duration::from_secs(60);
/// A sample of fewer records is cheap to take again, and the next few records can outdate it.
const MIN_RECORDS: usize = 100;
const MAX_INDEXES: usize = 256;
/// About what an index takes for a key.
const KEY_BYTES: usize = 40;
const COMMAND_BYTES: usize = 160 << 20;

pub(super) type SharedIndex = Arc<tokio::sync::Mutex<KeyIndex>>;

/// What several placers share. The default has the size for a command.
#[derive(Clone)]
pub struct KeyCache {
    /// The bound on one index, and on all together that are not in use.
    pub(super) max_keys: usize,
    samples: Arc<Mutex<BTreeMap<TopicId, Arc<Sample>>>>,
    /// The one that was used last comes first.
    indexes: Arc<Mutex<VecDeque<(TopicId, SharedIndex)>>>,
}

impl Default for KeyCache {
    fn default() -> Self {
        Self::new(COMMAND_BYTES)
    }
}

impl KeyCache {
    /// A cache whose indexes take about `bytes`.
    #[must_use]
    pub fn new(bytes: usize) -> Self {
        Self { max_keys: bytes / KEY_BYTES, samples: Arc::default(), indexes: Arc::default() }
    }

    pub(super) fn sample(&self, id: TopicId, partitions: i32) -> Option<Arc<Sample>> {
        let sample = self.samples.lock().get(&id).cloned();
        sample.filter(|it| it.taken_at.elapsed() <= MAX_AGE && it.partitions == partitions)
    }

    pub(super) fn keep(&self, id: TopicId, sample: &Arc<Sample>) {
        // Old brokers give their topics no ids.
        if sample.records >= MIN_RECORDS && !id.is_nil() {
            let mut samples = self.samples.lock();
            samples.retain(|_, it| it.taken_at.elapsed() <= MAX_AGE);
            samples.insert(id, Arc::clone(sample));
        }
    }

    /// The index of a topic, which may be empty.
    pub(super) fn index(&self, id: TopicId) -> SharedIndex {
        self.trim();
        let mut indexes = self.indexes.lock();
        let kept = indexes.iter().position(|it| it.0 == id).and_then(|at| indexes.remove(at));
        let index = kept.map(|it| it.1).unwrap_or_default();
        if !id.is_nil() {
            indexes.push_front((id, Arc::clone(&index)));
        }
        index
    }

    /// Drops the indexes that exceed the bounds, and those that have overflowed.
    pub(super) fn trim(&self) {
        let (mut indexes, mut room) = (self.indexes.lock(), self.max_keys);
        indexes.truncate(MAX_INDEXES);
        indexes.retain(|(_, index)| {
            let size = index.try_lock().map_or(Some(0), |it| it.size());
            size.filter(|it| *it <= room).inspect(|size| room -= size).is_some()
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_kept_by_topic_id_and_within_a_bound() {
        let (cache, id) = (KeyCache::default(), TopicId::from_u128);
        let first = cache.index(id(1));
        assert!(Arc::ptr_eq(&first, &cache.index(id(1))));
        assert!(!Arc::ptr_eq(&first, &cache.index(id(2))));
        assert!(!Arc::ptr_eq(&cache.index(id(0)), &cache.index(id(0))));
        (3..300).for_each(|n| drop(cache.index(id(n))));
        assert!(!Arc::ptr_eq(&first, &cache.index(id(1))));
    }
}
