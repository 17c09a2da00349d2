//! One partition together with the image that contains it: the input of a decision about it.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::Arc;

use ottla_wire::base::{BrokerId, TopicId};

use super::image::{MetadataImage, PartitionImage, TopicImage};
use super::record::PartitionChangeRecord;

/// A partition of an image. Dereferences to the partition's state.
#[derive(Clone, Copy)]
pub(super) struct PartitionRef<'a> {
    pub(super) image: &'a MetadataImage,
    pub(super) topic: &'a TopicImage,
    pub(super) index: i32,
    state: &'a PartitionImage,
}

impl Deref for PartitionRef<'_> {
    type Target = PartitionImage;

    fn deref(&self) -> &PartitionImage {
        self.state
    }
}

impl PartitionRef<'_> {
    /// Returns an empty change record for this partition.
    pub(super) fn change(&self) -> PartitionChangeRecord {
        PartitionChangeRecord::new(self.topic.id, self.index)
    }
}

impl MetadataImage {
    /// Partition `index` of the topic with id `topic_id`.
    pub(super) fn partition_ref(&self, topic_id: TopicId, index: i32) -> Option<PartitionRef<'_>> {
        let topic = self.topic_by_id(topic_id)?;
        let state = topic.partitions.get(usize::try_from(index).ok()?)?;
        Some(PartitionRef { image: self, topic, index, state })
    }

    /// All partitions, ordered by topic name so that decisions are deterministic.
    pub(super) fn partition_refs(&self) -> impl Iterator<Item = PartitionRef<'_>> {
        self.partitions_of(self.topics())
    }

    /// The partitions that have a replica on `broker`, in the same order.
    pub(super) fn replicas_on(&self, broker: BrokerId) -> impl Iterator<Item = PartitionRef<'_>> {
        self.partitions_of(self.topics_on(broker)).filter(move |it| it.replicas.contains(&broker))
    }

    /// The partitions of `topics`, which may repeat, in the same order.
    pub(super) fn partitions_of<'a>(
        &'a self,
        topics: impl Iterator<Item = &'a Arc<TopicImage>>,
    ) -> impl Iterator<Item = PartitionRef<'a>> {
        let topics: BTreeMap<_, _> = topics.map(|topic| (&topic.name, &**topic)).collect();
        topics.into_values().flat_map(move |topic| {
            let partitions = topic.partitions.iter().zip(0..);
            partitions.map(move |(state, index)| PartitionRef { image: self, topic, index, state })
        })
    }
}
