//! The partitions of a follower's fetch session, as they were last looked up.

use std::sync::{Arc, Weak};

use ottla_metadata::MetadataImage;
use ottla_runtime::{Route, offer};
use ottla_wire::base::{TopicId, TopicPartition};

use super::{FollowerFetched, PartitionActor, PartitionCell, Partitions, Tail};

/// A partition that has the follower in its ISR. If its actor has stopped, its tail serves no read.
pub(crate) struct FollowedPartition {
    pub(crate) name: TopicPartition,
    cell: Arc<PartitionCell>,
    route: Arc<Route<PartitionActor>>,
}

impl FollowedPartition {
    /// Returns `None` if this broker has no actor for the partition.
    pub(crate) fn find(
        partitions: &Partitions,
        topic_id: TopicId,
        name: TopicPartition,
    ) -> Option<Self> {
        let cell = Arc::clone(&*partitions.cells.get(&name)?);
        if cell.topic_id != topic_id {
            return None;
        }
        Some(Self { cell, route: partitions.route(&name)?, name })
    }

    pub(crate) fn tail(&self) -> &Tail {
        &self.cell.tail
    }

    /// Reports the follower's progress. Returns false if the actor cannot take it.
    pub(crate) fn report(&self, fetched: FollowerFetched) -> bool {
        offer(&self.route.addr, fetched).is_ok()
    }
}

/// Saves a session several hash lookups for each batch.
#[derive(Default)]
pub(crate) struct FollowedPartitions {
    /// The metadata for which the entries hold.
    image: Weak<MetadataImage>,
    entries: Vec<Option<FollowedPartition>>,
}

impl FollowedPartitions {
    /// Forgets all entries if the metadata has changed.
    pub(crate) fn revalidate(&mut self, image: &Arc<MetadataImage>) {
        if !std::ptr::eq(self.image.as_ptr(), Arc::as_ptr(image)) {
            *self = Self { image: Arc::downgrade(image), entries: Vec::new() };
        }
    }

    /// The entry for the partition with this number in the session.
    pub(crate) fn entry(&mut self, number: u32) -> &mut Option<FollowedPartition> {
        let index = number as usize;
        if index >= self.entries.len() {
            self.entries.resize_with(index + 1, || None);
        }
        &mut self.entries[index]
    }
}
