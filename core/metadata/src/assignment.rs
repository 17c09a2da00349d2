//! Replica assignment: validates manual assignments and builds the record of a new partition.

use std::collections::BTreeSet;

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use uuid::Uuid;

use super::ApiError;
use super::image::{MetadataImage, PartitionImage};
use super::record::PartitionRecord;

fn invalid<T>(text: String) -> Result<T, ApiError> {
    Err(ApiError::new(ResponseError::InvalidReplicaAssignment, text))
}

/// Validates a manual replica assignment; `replication_factor` is that of the preceding partitions.
pub(super) fn validate_manual(
    image: &MetadataImage,
    replicas: &[BrokerId],
    replication_factor: Option<usize>,
) -> Result<(), ApiError> {
    if replicas.is_empty() {
        return invalid("a partition needs at least one broker".into());
    }
    let sorted: Vec<BrokerId> = {
        let mut sorted = replicas.to_vec();
        sorted.sort();
        sorted
    };
    let mut seen = BTreeSet::new();
    for id in &sorted {
        let Some(broker) = image.broker(*id) else {
            return invalid(format!("broker {id} is not registered"));
        };
        if !broker.has_broker_role() {
            return invalid(format!("node {id} is only a controller and cannot host replicas"));
        }
        if !seen.insert(*id) {
            return invalid(format!("broker {id} appears twice in the replica assignment"));
        }
    }
    match replication_factor {
        Some(expected) if expected != replicas.len() => invalid(format!(
            "inconsistent replication factor: one partition has {} replicas, others have \
             {expected}",
            replicas.len()
        )),
        _ => Ok(()),
    }
}

/// The replicas that `partition` has once its reassignment, if any, completes.
pub(super) fn target_replicas(partition: &PartitionImage) -> Vec<BrokerId> {
    let stays = |id: &BrokerId| !partition.removing_replicas.contains(id);
    partition.replicas.iter().copied().filter(stays).collect()
}

/// Builds the record of a new partition. The active brokers among `replicas` form the ISR, and the
/// first of them leads.
pub(super) fn new_partition(
    image: &MetadataImage,
    topic_id: TopicId,
    partition_id: i32,
    replicas: Vec<BrokerId>,
) -> Result<PartitionRecord, ApiError> {
    let active = |id: &BrokerId| image.broker(*id).is_some_and(|b| b.is_active());
    let isr: Vec<BrokerId> = replicas.iter().copied().filter(active).collect();
    let Some(leader) = isr.first().copied() else {
        return invalid(format!("all brokers assigned to partition {partition_id} are down"));
    };
    let directories = replicas.iter().map(|id| directory_of(image, *id)).collect();
    Ok(PartitionRecord {
        isr,
        leader,
        directories,
        ..PartitionRecord::new(topic_id, partition_id, replicas)
    })
}

/// The log directory for a new replica: the broker's only directory, or nil (unassigned, KIP-858)
/// if it has several and will choose later.
fn directory_of(image: &MetadataImage, broker: BrokerId) -> Uuid {
    match image.broker(broker).map(|b| b.log_dirs.as_slice()) {
        Some([only]) => *only,
        _ => Uuid::nil(),
    }
}
