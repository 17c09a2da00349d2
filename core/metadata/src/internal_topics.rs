//! Raises the replication factor of an internal topic that was created on too few brokers.
//!
//! A broker becomes a replica when it registers, and at no other time. An operator who drains a
//! running broker in order to remove it is therefore not overruled.

use ottla_wire::base::BrokerId;

use super::assignment::target_replicas;
use super::elr::MIN_ISR;
use super::image::{MetadataImage, ResourceType};
use super::names::{SCHEMAS, is_own_registry};
use super::reassignment::{PartitionAlteration, PartitionOperation, alter_partitions};
use super::record::{ConfigRecord, MetadataRecord};

/// Returns the reassignments that add `broker`, which has just registered, to each partition of
/// `topic` that has fewer than `replication_factor` replicas. They remove no replica.
#[must_use]
pub fn grow_internal_topic(
    image: &MetadataImage,
    topic: &str,
    replication_factor: usize,
    broker: BrokerId,
) -> Vec<MetadataRecord> {
    let is_broker = image.broker(broker).is_some_and(|node| node.has_broker_role());
    let Some(topic) = image.topic(topic).filter(|_| is_broker) else { return Vec::new() };
    let mut alterations = Vec::new();
    for (state, partition) in topic.partitions.iter().zip(0..) {
        let mut target = target_replicas(state);
        if target.len() < replication_factor && !state.replicas.contains(&broker) {
            target.push(broker);
            let operation =
                PartitionOperation::Reassign { target: Some(target), keeps_count: false };
            alterations.push(PartitionAlteration {
                topic: topic.name.clone(),
                partition,
                operation,
            });
        }
    }
    let mut records = alter_partitions(image, &alterations).records;
    if *topic.name == *SCHEMAS && !records.is_empty() {
        records.extend(raise_min_isr_of_schemas(image));
    }
    records
}

/// Returns the record that makes the registry's topic require two replicas, if it is getting its
/// third. The registry would have created it so on three brokers.
fn raise_min_isr_of_schemas(image: &MetadataImage) -> Option<MetadataRecord> {
    let settings = image.topic_config(SCHEMAS);
    let is_due = image.target_replication_factor(SCHEMAS) == Some(2)
        && is_own_registry(&settings)
        && ottla_config::Holder::Topic.value(&settings, MIN_ISR) == Some(1_i32);
    is_due.then(|| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: SCHEMAS.to_owned(),
            name: MIN_ISR.to_owned(),
            value: Some("2".to_owned()),
        })
    })
}

impl MetadataImage {
    /// The lowest replication factor among the partitions of `topic` once their reassignments have
    /// completed; `None` if the topic does not exist.
    #[must_use]
    pub fn target_replication_factor(&self, topic: &str) -> Option<usize> {
        self.topic(topic)?.partitions.iter().map(|state| target_replicas(state).len()).min()
    }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;
    use crate::testing::{cluster, ids, placed};
    use crate::{CONSUMER_OFFSETS, RegisterBrokerRecord, TopicRecord};

    /// Brokers 1 to 4, controller 9, and an offsets topic with one partition on `replicas`.
    fn image_with(replicas: &[i32]) -> MetadataImage {
        let topic_id = Uuid::from_u128(7);
        let controller = RegisterBrokerRecord { broker_id: BrokerId(9), ..Default::default() };
        let records = [
            MetadataRecord::RegisterBroker(controller.controller_only()),
            MetadataRecord::Topic(TopicRecord { name: CONSUMER_OFFSETS.into(), topic_id }),
            MetadataRecord::Partition(placed(topic_id, 0, replicas)),
        ];
        cluster(4).apply(&records).unwrap().0
    }

    fn grow(image: &MetadataImage, broker: i32) -> MetadataImage {
        image.apply(&grow_internal_topic(image, CONSUMER_OFFSETS, 3, BrokerId(broker))).unwrap().0
    }

    #[test]
    fn registering_brokers_are_added_up_to_the_replication_factor() {
        let image = [9, 1, 2, 2, 3, 4].into_iter().fold(image_with(&[1]), |it, id| grow(&it, id));
        let partition = image.partition(CONSUMER_OFFSETS, 0).unwrap();
        assert_eq!(partition.replicas, ids(&[1, 2, 3]));
        assert_eq!(partition.adding_replicas, ids(&[2, 3]));
        assert_eq!((partition.leader, &partition.isr), (BrokerId(1), &ids(&[1])));
        assert_eq!(image.target_replication_factor(CONSUMER_OFFSETS), Some(3));
    }

    #[test]
    fn a_broker_that_a_reassignment_removes_is_not_added_back() {
        let image = image_with(&[1, 2]);
        let operation =
            PartitionOperation::Reassign { target: Some(ids(&[1, 3])), keeps_count: false };
        let drain = PartitionAlteration { topic: CONSUMER_OFFSETS.into(), partition: 0, operation };
        let image = image.apply(&alter_partitions(&image, &[drain]).records).unwrap().0;
        let image = grow(&grow(&image, 2), 4);
        let partition = image.partition(CONSUMER_OFFSETS, 0).unwrap();
        assert_eq!(target_replicas(partition), ids(&[1, 3, 4]));
    }
}
