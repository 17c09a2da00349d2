//! Finds the last record of each key in its partition.

use ottla_client::ConsumerRecord;
use ottla_wire::base::{HashMap, Offset};

use super::error::{Result, invalid};

/// The memory of an entry, without its key.
const ENTRY_BYTES: usize = 48;

/// The highest offset of each key of one topic, among the records that were noted in any order.
pub struct LatestOffsets {
    partitions: HashMap<i32, HashMap<Box<[u8]>, Offset>>,
    bytes: usize,
    max_bytes: usize,
}

impl LatestOffsets {
    /// An empty index, which may grow to `max_bytes`.
    pub fn new(max_bytes: usize) -> Self {
        Self { partitions: HashMap::default(), bytes: 0, max_bytes }
    }

    /// The memory of the entries.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns whether the record has a key, and is its latest so far. Fails if the index is full.
    pub fn note(&mut self, record: &ConsumerRecord) -> Result<bool> {
        let Some(key) = record.key.as_deref() else { return Ok(false) };
        let offsets = self.partitions.entry(record.partition).or_default();
        if let Some(highest) = offsets.get_mut(key) {
            *highest = record.offset.max(*highest);
            return Ok(*highest == record.offset);
        }
        self.bytes += key.len() + ENTRY_BYTES;
        if self.bytes > self.max_bytes {
            return Err(invalid("too many keys for latest: select a partition or a key"));
        }
        offsets.insert(key.into(), record.offset);
        Ok(true)
    }

    /// Whether a later record with the same key has been noted.
    pub fn is_superseded(&self, record: &ConsumerRecord) -> bool {
        let highest = || self.partitions.get(&record.partition)?.get(record.key.as_deref()?);
        highest().is_some_and(|highest| *highest > record.offset)
    }
}
