//! The first batches of idempotent producers that a connection has sent, until they are written.
//!
//! A log accepts any sequence from an unknown producer, because it may have forgotten it. So if a
//! first batch is refused while the partition starts, the one pipelined after it would be written,
//! and the client would take both for delivered. Only the connection sees both.

use std::collections::BTreeMap;

use ottla_wire::base::ProducerId;

/// How long a refused first batch is remembered. Each retry starts this time again.
const RETAIN_MS: u64 = 10_000;
const MAX_BATCHES: usize = 16_384;

/// A producer, the hash of a topic's name or id, and a partition. The topic may not exist yet.
pub(crate) type FirstBatchKey = (ProducerId, (u64, i32));

/// The time until which each unwritten first batch is remembered.
#[derive(Debug, Default)]
pub(crate) struct FirstBatches(BTreeMap<FirstBatchKey, u64>);

impl FirstBatches {
    /// Notes a batch, and returns its key if it is an unwritten first batch or follows one.
    pub(crate) fn on_batch(
        &mut self,
        key: impl FnOnce() -> FirstBatchKey,
        sequence: i32,
        now_ms: impl FnOnce() -> u64,
    ) -> Option<FirstBatchKey> {
        if sequence != 0 && self.0.is_empty() {
            return None;
        }
        let (key, now_ms) = (key(), now_ms());
        if sequence != 0 {
            if *self.0.get(&key)? > now_ms {
                return Some(key);
            }
            self.0.remove(&key);
            return None;
        }
        if self.0.len() == MAX_BATCHES {
            // The lowest producer id is likely the oldest.
            self.0.pop_first();
        }
        self.0.insert(key, now_ms + RETAIN_MS);
        Some(key)
    }

    /// Forgets a first batch that is written, or that its producer will not retry.
    pub(crate) fn forget(&mut self, key: &FirstBatchKey) {
        self.0.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_first_batch_is_remembered_until_it_is_written_or_old() {
        let key = |partition| (ProducerId(7), (1, partition));
        let mut batches = FirstBatches::default();
        assert_eq!(batches.on_batch(|| key(0), 5, || 0), None);
        for partition in [0, 1] {
            assert!(batches.on_batch(|| key(partition), 0, || 0).is_some());
            assert!(batches.on_batch(|| key(partition), 5, || 1).is_some());
        }
        assert_eq!(batches.on_batch(|| key(2), 5, || 1), None);
        batches.forget(&key(0));
        assert_eq!(batches.on_batch(|| key(0), 5, || 1), None);
        assert_eq!(batches.on_batch(|| key(1), 5, || RETAIN_MS), None);
        assert!(batches.0.is_empty());
    }
}
