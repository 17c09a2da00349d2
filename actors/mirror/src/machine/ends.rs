//! The end offsets of the source, and of the copies.

use std::collections::BTreeMap;

use ottla_wire::base::TopicPartition;

use super::Offsets;

/// The high watermark of a partition at the source.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SourceEnd {
    pub(crate) offset: i64,
    /// When it first moved during the current pause.
    pub(crate) unfetched_since_ms: Option<u64>,
}

/// The last seen ends of the source's partitions.
#[derive(Debug, Default)]
pub(crate) struct SourceEnds(BTreeMap<TopicPartition, SourceEnd>);

impl SourceEnds {
    pub(crate) fn get(&self, partition: &TopicPartition) -> Option<SourceEnd> {
        self.0.get(partition).copied()
    }

    pub(crate) fn on_offsets(&mut self, now_ms: u64, offsets: &Offsets, is_paused: bool) {
        for (partition, &offset) in offsets {
            let before = self.get(partition);
            let unmoved = before.filter(|it| it.offset == offset);
            let first_move = before.and_then(|it| it.unfetched_since_ms);
            let first_move = first_move.or(unmoved.is_none().then_some(now_ms));
            let end = SourceEnd { offset, unfetched_since_ms: first_move.filter(|_| is_paused) };
            self.0.insert(partition.clone(), end);
        }
    }

    pub(crate) fn retain_topics(&mut self, exists: impl Fn(&str) -> bool) {
        self.0.retain(|partition, _| exists(&partition.topic));
    }
}

/// The offsets of those copies whose leaders respond.
#[derive(Debug, Default)]
pub(crate) struct LocalOffsets {
    /// The high watermarks.
    pub(crate) ends: Offsets,
    /// The last stable offsets, which are read after those.
    pub(crate) stable: Offsets,
}
