//! The log start offsets that the group coordinators go by when old offsets are due to expire.
//!
//! A coordinator cannot wait for another broker. So it uses the last known start, which is never
//! too high, and the current one is fetched for its next check.

use std::collections::BTreeMap;

use ottla_wire::base::{Offset, TopicId, TopicPartition};
use parking_lot::Mutex;

/// A partition of one incarnation of a topic.
type Key = (TopicId, i32);

/// The log start offsets that the coordinators of one broker know and want.
#[derive(Default)]
pub(crate) struct LogStarts {
    known: Mutex<BTreeMap<Key, Offset>>,
    wanted: Mutex<BTreeMap<TopicPartition, TopicId>>,
}

impl LogStarts {
    /// Whether the log may still reach back to `offset`.
    pub(super) fn is_within_log(
        &self,
        id: TopicId,
        partition: TopicPartition,
        offset: Offset,
    ) -> bool {
        let known = self.known.lock().get(&(id, partition.partition)).copied();
        let is_within = offset >= known.unwrap_or(Offset::ZERO);
        if is_within {
            self.wanted.lock().insert(partition, id);
        }
        is_within
    }

    /// The partitions that a coordinator has asked about since the last call.
    pub(crate) fn take_wanted(&self) -> BTreeMap<TopicPartition, TopicId> {
        std::mem::take(&mut self.wanted.lock())
    }

    /// Adds what the leaders have reported, and forgets the topics for which `exists` is false.
    pub(crate) fn update(&self, starts: Vec<(Key, Offset)>, exists: impl Fn(TopicId) -> bool) {
        let mut known = self.known.lock();
        known.extend(starts);
        known.retain(|(id, _), _| exists(*id));
    }
}
