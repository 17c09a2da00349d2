//! Lets a cluster continue logs that another one has written, after a restore or the promotion of a
//! mirror. Clients ignore metadata with a lower leader epoch than they have seen, and partitions
//! drop the records of a reused producer id as duplicates.

use ottla_wire::base::{LeaderEpoch, ProducerId, TopicId};

use super::image::MetadataImage;
use super::record::{MetadataRecord, PartitionRecord};

/// Returns the record that gives a partition the leader epoch after `above`; `None` if its epoch is
/// higher already, or if there is no such partition.
#[must_use]
pub fn raise_leader_epoch(
    image: &MetadataImage,
    topic_id: TopicId,
    partition: i32,
    above: LeaderEpoch,
) -> Option<MetadataRecord> {
    let state = image.partition_ref(topic_id, partition).filter(|it| it.leader_epoch <= above)?;
    let record = image.partition_record(topic_id, partition, &state);
    record.with_epoch_above(above).map(MetadataRecord::Partition)
}

/// Returns the record after which no starting producer gets an id below `next`, unless that is so
/// already. Running producers are not interrupted.
#[must_use]
pub fn skip_producer_ids(image: &MetadataImage, next: ProducerId) -> Option<MetadataRecord> {
    let below = next.max(image.next_producer_id());
    (next > image.min_unrotated_producer_id())
        .then_some(MetadataRecord::RotateProducerIds { below })
}

impl PartitionRecord {
    /// Moves on to the leader epoch after `above`; `None` if there is none.
    pub(super) fn with_epoch_above(self, above: LeaderEpoch) -> Option<Self> {
        Some(Self {
            leader_epoch: LeaderEpoch(above.0.checked_add(1)?),
            partition_epoch: self.partition_epoch.saturating_add(1),
            ..self
        })
    }
}
