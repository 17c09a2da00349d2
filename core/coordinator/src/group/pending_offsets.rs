//! Offsets of open transactions, which count only when their commit marker is in the log.
//!
//! Of all committed records for one key, the one with the highest offset in the log wins, whatever
//! the order of the markers: compaction keeps that one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_wire::base::{Offset, ProducerId, TopicName};

use super::{CommittedOffset, GroupId, OffsetKey};

/// The memory of a key in both maps, with the first allocation for its entries.
const KEY_BYTES: usize = 600;

/// One transaction's offset for a key.
#[derive(Clone, Debug, PartialEq)]
struct Pending {
    producer: ProducerId,
    /// The offset of the record in the offsets log.
    record: Offset,
    /// `None` once a later record for the key has been committed.
    value: Option<CommittedOffset>,
}

/// The offsets of all open transactions.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct PendingOffsets {
    /// The entries of a key are in log order.
    by_key: BTreeMap<OffsetKey, Vec<Pending>>,
    by_producer: BTreeMap<ProducerId, BTreeSet<OffsetKey>>,
}

impl PendingOffsets {
    /// The estimated memory.
    pub(super) fn bytes(&self) -> usize {
        self.by_key.len() * KEY_BYTES
    }

    pub(super) fn put(
        &mut self,
        producer: ProducerId,
        record: Offset,
        key: OffsetKey,
        value: CommittedOffset,
    ) {
        self.by_producer.entry(producer).or_default().insert(key.clone());
        let entries = self.by_key.entry(key).or_default();
        entries.retain(|entry| entry.producer != producer);
        entries.push(Pending { producer, record, value: Some(value) });
    }

    /// Notes that the key's record at offset `record` is committed, so that no earlier one can win.
    pub(super) fn supersede(&mut self, key: &OffsetKey, record: Offset) {
        let entries = self.by_key.get_mut(key).into_iter().flatten();
        entries.filter(|entry| entry.record < record).for_each(|entry| entry.value = None);
    }

    /// Applies a tombstone, which removes the key from every open transaction.
    pub(super) fn remove(&mut self, key: &OffsetKey) {
        for Pending { producer, .. } in self.by_key.remove(key).into_iter().flatten() {
            let keys = self.by_producer.get_mut(&producer).expect("both maps have each entry");
            keys.remove(key);
            if keys.is_empty() {
                self.by_producer.remove(&producer);
            }
        }
    }

    /// Ends a producer's transaction, and returns the offsets that become the committed ones.
    pub(super) fn end(
        &mut self,
        producer: ProducerId,
        commit: bool,
    ) -> Vec<(OffsetKey, CommittedOffset)> {
        let mut committed = Vec::new();
        for key in self.by_producer.remove(&producer).into_iter().flatten() {
            let entries = self.by_key.get_mut(&key).expect("both maps have each entry");
            let position = entries.iter().position(|entry| entry.producer == producer);
            let ended = entries.remove(position.expect("both maps have each entry"));
            if entries.is_empty() {
                self.by_key.remove(&key);
            }
            if let Some(value) = ended.value.filter(|_| commit) {
                self.supersede(&key, ended.record);
                committed.push((key, value));
            }
        }
        committed
    }

    /// Whether an open transaction has an offset for this key.
    pub(super) fn has(&self, key: &OffsetKey) -> bool {
        self.by_key.contains_key(key)
    }

    /// Like [`Self::has`], but allocates only if there are open transactions.
    pub(super) fn contains(&self, group: &str, topic: &str, partition: i32) -> bool {
        !self.by_key.is_empty()
            && self.has(&OffsetKey { group: Arc::from(group), topic: Arc::from(topic), partition })
    }

    /// The keys of a group that open transactions have offsets for.
    pub(super) fn of_group(&self, group: &GroupId) -> impl Iterator<Item = &OffsetKey> {
        let first =
            OffsetKey { group: Arc::clone(group), topic: TopicName::from(""), partition: i32::MIN };
        self.by_key.range(first..).map(|(key, _)| key).take_while(move |key| key.group == *group)
    }

    /// Asserts that both maps have the same entries, and returns their number.
    pub(super) fn validate(&self) -> usize {
        for (key, entries) in &self.by_key {
            let is_indexed = |it: &Pending| {
                self.by_producer.get(&it.producer).is_some_and(|it| it.contains(key))
            };
            assert!(
                !entries.is_empty() && entries.iter().all(is_indexed),
                "no marker ends {key:?}"
            );
            assert!(entries.is_sorted_by_key(|it| it.record), "{key:?} is not in log order");
        }
        let count: usize = self.by_key.values().map(Vec::len).sum();
        let indexed: usize = self.by_producer.values().map(BTreeSet::len).sum();
        assert_eq!(count, indexed, "a producer lists an offset that is not pending");
        count
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &OffsetKey> {
        self.by_key.keys()
    }

    /// The offsets that may yet become the key's committed one, in log order.
    pub(super) fn values(&self, key: &OffsetKey) -> impl Iterator<Item = &CommittedOffset> {
        self.by_key.get(key).into_iter().flatten().filter_map(|entry| entry.value.as_ref())
    }
}
