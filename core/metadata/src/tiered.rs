//! Which records of a partition are in tiered storage (KIP-405).
//!
//! The bucket's catalog says where records are stored. The offsets that count are metadata, so that
//! every replica knows them without the bucket, and no election brings back a stale start offset.

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset, TopicId};
use serde::{Deserialize, Serialize};

use super::apply::{ApplyError, ImageDelta};
use super::image::{ConfigResource, MetadataImage, PartitionKey, ResourceType, TopicImage};
use super::record::MetadataRecord;

/// The offsets of a partition that can be read from the bucket. Both bounds only rise, unless a
/// mirror adopts the topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredRange {
    /// The records below this offset are deleted from both tiers.
    pub start: Offset,
    /// Replicas may delete their segments below this offset. It is never below `start`, and all
    /// transactions that begin below it are decided.
    pub end: Offset,
}

impl TieredRange {
    /// The range without records at `offset`.
    #[must_use]
    pub fn empty_at(offset: Offset) -> Self {
        Self { start: offset, end: offset }
    }

    /// Whether the range has no offsets.
    #[must_use]
    pub fn is_empty(self) -> bool {
        self.end <= self.start
    }

    /// The first offset that either tier has.
    #[must_use]
    pub fn log_start(self, local_start: Offset) -> Offset {
        if self.is_empty() { self.start.max(local_start) } else { self.start }
    }
}

/// A leader's proposal to raise the bounds of a tiered range.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TieredChange {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The leader epoch in which the change was decided.
    pub leader_epoch: LeaderEpoch,
    /// Whether the partition had no range when the change was decided.
    pub is_first: bool,
    /// The lowest bounds after the change.
    pub range: TieredRange,
}

/// Returns the records for the changes that `leader` proposes, at most one per partition. Stale
/// changes are ignored.
#[must_use]
pub fn change_tiered_ranges(
    image: &MetadataImage,
    leader: BrokerId,
    changes: &[TieredChange],
) -> Vec<MetadataRecord> {
    let record = |change: &TieredChange| {
        let TieredChange { topic_id, partition, .. } = *change;
        let state = image.partition_ref(topic_id, partition)?;
        let before = image.tiered_range(topic_id, partition);
        let is_current = state.leader == leader
            && state.leader_epoch == change.leader_epoch
            && before.is_none() == change.is_first
            && image.asks_for_tiering(&state.topic.name);
        let floor = before.unwrap_or_default();
        let start = change.range.start.max(floor.start);
        let range = TieredRange { start, end: change.range.end.max(floor.end).max(start) };
        let is_due = is_current && before != Some(range);
        is_due.then_some(MetadataRecord::TieredRange { topic_id, partition, range })
    };
    changes.iter().filter_map(record).collect()
}

impl MetadataImage {
    /// The tiered range of a partition; `None` unless its tiering has begun.
    #[must_use]
    pub fn tiered_range(&self, topic_id: TopicId, partition: i32) -> Option<TieredRange> {
        self.tiered.get(&PartitionKey { topic_id, partition }).copied()
    }

    /// Whether any partition has a tiered range.
    #[must_use]
    pub fn has_tiered_logs(&self) -> bool {
        !self.tiered.is_empty()
    }

    /// Whether a topic has `remote.storage.enable=true`.
    #[must_use]
    pub fn asks_for_tiering(&self, topic: &str) -> bool {
        self.setting(&ConfigResource::topic(topic), "remote.storage.enable") == Some(true)
    }

    pub(super) fn set_tiered_range(
        &mut self,
        key: PartitionKey,
        range: TieredRange,
        delta: &mut ImageDelta,
    ) -> Result<(), ApplyError> {
        let PartitionKey { topic_id, partition } = key;
        let topic = self.topic_by_id(topic_id).ok_or(ApplyError::UnknownTopic { topic_id })?;
        delta.changed_partitions.entry(topic.name.clone()).or_default().insert(partition);
        self.tiered.insert_mut(key, range);
        Ok(())
    }

    /// Removes the ranges of a topic whose changed settings no longer ask for tiering.
    pub(super) fn end_tiering_if_disabled(&mut self, changed: &ConfigResource) {
        if changed.kind == ResourceType::Topic
            && self.has_tiered_logs()
            && !self.asks_for_tiering(&changed.name)
            && let Some(topic) = self.topic(&changed.name).cloned()
        {
            self.remove_tiered_ranges(&topic);
        }
    }

    pub(super) fn remove_tiered_ranges(&mut self, topic: &TopicImage) {
        for partition in (0..).take(topic.partitions.len()) {
            self.tiered.remove_mut(&PartitionKey { topic_id: topic.id, partition });
        }
    }

    /// The records for a snapshot. They must follow the topics' settings.
    pub(super) fn tiered_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.tiered.iter().map(|(key, range)| MetadataRecord::TieredRange {
            topic_id: key.topic_id,
            partition: key.partition,
            range: *range,
        })
    }
}
