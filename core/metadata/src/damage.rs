//! Which replicas await a repair, so that no reassignment deletes the copies that they need.
//!
//! A damaged replica stays in the ISR: it takes new records, and may have the only intact copy of
//! others. Its broker sets and clears the mark, which therefore outlasts that broker's downtime.

use std::sync::Arc;

use ottla_wire::base::{BrokerId, TopicId, TopicPartition};
use serde::{Deserialize, Serialize};

use super::decision::Draft;
use super::image::{MetadataImage, PartitionKey};
use super::partition_ref::PartitionRef;
use super::reassignment::maybe_complete_reassignment;
use super::record::MetadataRecord;

/// What a broker says about its replica of a partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DamageMark {
    /// The partition.
    pub partition: TopicPartition,
    /// Whether the replica lacks records that another one may have.
    pub is_damaged: bool,
}

/// Returns the records that set or clear the `marks` of `broker`, and that complete the
/// reassignments which no longer have to wait for them.
#[must_use]
pub fn mark_damaged_replicas(
    image: &MetadataImage,
    broker: BrokerId,
    marks: &[DamageMark],
) -> Vec<MetadataRecord> {
    let mut draft = Draft::new(image);
    for mark in marks {
        let Some(topic_id) = image.topic(&mark.partition.topic).map(|it| it.id) else { continue };
        let partition = mark.partition.partition;
        if image.partition_ref(topic_id, partition).is_none_or(|it| !it.replicas.contains(&broker))
        {
            continue;
        }
        let mut replicas = draft.image.damaged_replicas(topic_id, partition).to_vec();
        if replicas.contains(&broker) != mark.is_damaged {
            replicas.retain(|id| *id != broker);
            replicas.extend(mark.is_damaged.then_some(broker));
            draft.push(MetadataRecord::DamagedReplicas { topic_id, partition, replicas });
        }
        let state = draft.image.partition_ref(topic_id, partition).filter(|it| it.has_leader());
        if let Some(record) = state.and_then(|it| maybe_complete_reassignment(it, &it.isr)) {
            draft.push(record);
        }
    }
    draft.records
}

impl PartitionRef<'_> {
    /// The replicas on which a change to `target` must not rely: the damaged ones, if the change
    /// deletes a copy from which they may yet be repaired.
    pub(super) fn unreliable_for(&self, target: &[BrokerId]) -> &[BrokerId] {
        let may_be_source = |id: &BrokerId| {
            let is_unfinished = self.adding_replicas.contains(id) && !self.isr.contains(id);
            let is_given_up = self.image.broker(*id).is_none()
                || !self.image.is_alive(*id) && self.unclean_election_enabled();
            !is_unfinished && !is_given_up
        };
        match self.replicas.iter().any(|id| !target.contains(id) && may_be_source(id)) {
            true => self.image.damaged_replicas(self.topic.id, self.index),
            false => &[],
        }
    }
}

impl MetadataImage {
    /// The replicas of a partition that await a repair.
    #[must_use]
    pub fn damaged_replicas(&self, topic_id: TopicId, partition: i32) -> &[BrokerId] {
        self.damaged.get(&PartitionKey { topic_id, partition }).map_or(&[], Vec::as_slice)
    }

    /// The partitions whose replica on `broker` awaits a repair.
    pub fn damaged_on(&self, broker: BrokerId) -> impl Iterator<Item = TopicPartition> {
        let own = self.damaged.iter().filter(move |(_, replicas)| replicas.contains(&broker));
        own.filter_map(|(key, _)| {
            let topic = self.topic_by_id(key.topic_id)?;
            Some(TopicPartition::new(Arc::clone(&topic.name), key.partition))
        })
    }

    /// Marks exactly those of `replicas` that the partition has.
    pub(super) fn set_damaged(&mut self, key: PartitionKey, mut replicas: Vec<BrokerId>) {
        let state = self.partition_ref(key.topic_id, key.partition);
        replicas.retain(|id| state.is_some_and(|it| it.replicas.contains(id)));
        if replicas.is_empty() {
            self.damaged.remove_mut(&key);
        } else {
            self.damaged.insert_mut(key, replicas);
        }
    }

    /// Drops the marks of the replicas that a partition no longer has.
    pub(super) fn prune_damaged(&mut self, key: PartitionKey) {
        if let Some(replicas) = self.damaged.get(&key) {
            self.set_damaged(key, replicas.clone());
        }
    }

    /// The records for a snapshot. They must follow the partitions.
    pub(super) fn damage_records(&self) -> impl Iterator<Item = MetadataRecord> {
        self.damaged.iter().map(|(key, replicas)| MetadataRecord::DamagedReplicas {
            topic_id: key.topic_id,
            partition: key.partition,
            replicas: replicas.clone(),
        })
    }
}
