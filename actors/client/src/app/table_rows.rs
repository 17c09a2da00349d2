//! The rows of a table: which record of a key is the latest, and which partitions have the key.
//!
//! A key is in several partitions if its producers use different partitioners, or if the topic has
//! grown. Offsets order the records of one partition, and timestamps those of different ones.

use std::collections::BTreeMap;

use super::topic::decode;
use crate::{BoxError, Codec, ConsumerRecord};

struct Row<K, V> {
    /// `None` after a tombstone.
    entry: Option<(K, V)>,
    timestamp: i64,
    partition: i32,
    /// The other partitions whose last record of this key is not a tombstone.
    superseded: Vec<i32>,
}

pub(super) struct Rows<K, V> {
    /// By encoded key, which is also how compaction identifies them.
    rows: BTreeMap<Box<[u8]>, Row<K, V>>,
    /// Set while partitions are loaded, in which an older value may follow a tombstone.
    keeps_tombstones: bool,
}

impl<K, V> Row<K, V> {
    fn is_needed(&self) -> bool {
        self.entry.is_some() || !self.superseded.is_empty()
    }
}

impl<K: Codec, V: Codec> Rows<K, V> {
    /// Starts to load a topic with this many partitions.
    pub(super) fn new(partitions: usize) -> Self {
        Self { rows: BTreeMap::new(), keeps_tombstones: partitions > 1 }
    }

    pub(super) fn on_loaded(&mut self) {
        self.keeps_tombstones = false;
        self.rows.retain(|_, row| row.is_needed());
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&(K, V)> {
        self.rows.get(key)?.entry.as_ref()
    }

    pub(super) fn entries(&self) -> impl Iterator<Item = &(K, V)> {
        self.rows.values().filter_map(|row| row.entry.as_ref())
    }

    /// The partitions in which a write must replace the key.
    pub(super) fn partitions_of(&self, key: &[u8]) -> Vec<i32> {
        let Some(row) = self.rows.get(key) else { return Vec::new() };
        [&row.superseded[..], &[row.partition]].concat()
    }

    /// Copies what it keeps, because shared bytes would pin a whole fetch response.
    pub(super) fn apply(&mut self, record: &ConsumerRecord) -> Result<(), BoxError> {
        let ConsumerRecord { timestamp, partition, .. } = *record;
        let key = record.key.as_deref().ok_or("the record has no key")?;
        let mut entry = None;
        if let Some(value) = &record.value {
            let value = decode("value", || V::decode(value))?;
            entry = Some((decode("key", || K::decode(key))?, value));
        }
        let new = || Row { entry: None, timestamp, partition, superseded: Vec::new() };
        let row = self.rows.entry(key.into()).or_insert_with(new);
        row.superseded.retain(|other| *other != partition);
        if row.partition != partition && timestamp < row.timestamp {
            row.superseded.extend(entry.map(|_| partition));
        } else {
            if row.partition != partition && row.entry.is_some() {
                row.superseded.push(row.partition);
            }
            row.entry = entry;
            row.timestamp = timestamp;
            row.partition = partition;
        }
        if !self.keeps_tombstones && !row.is_needed() {
            self.rows.remove(key);
        }
        Ok(())
    }
}
