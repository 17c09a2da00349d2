//! Handles broker registration and log directory failures, and their effect on partitions.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use uuid::Uuid;

use super::api_error::ApiError;
use super::image::{MetadataImage, PartitionImage, ResourceType};
use super::leaders::{for_each_partition, remove_from_isr};
use super::names::is_internal_topic;
use super::record::{
    BrokerRegistrationChangeRecord, ConfigRecord, MetadataRecord, PartitionChangeRecord,
    RegisterBrokerRecord,
};

/// The `metadata.version` level whose record formats are written: 4.3-IV0.
const METADATA_VERSION: i16 = 30;

/// Returns the records that register a broker, preceded on a new cluster by the metadata version.
///
/// After an unclean shutdown the partitions it led may have lost their log tail, so their leader
/// epoch is bumped. That lets clients detect log truncation (KIP-320).
#[must_use]
pub fn register_broker(
    image: &MetadataImage,
    mut registration: RegisterBrokerRecord,
    unclean: bool,
    min_insync_replicas: i32,
) -> Vec<MetadataRecord> {
    let broker = registration.broker_id;
    registration.broker_epoch = image.offset().0.saturating_add(1);
    let mut records = Vec::new();
    if image.features().is_empty() {
        records.push(MetadataRecord::FeatureLevel {
            name: "metadata.version".to_owned(),
            level: METADATA_VERSION,
        });
        // Kafka 4 sets this cluster-wide when the cluster is formatted (KIP-966).
        records.push(MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: String::new(),
            name: "min.insync.replicas".to_owned(),
            value: Some(min_insync_replicas.to_string()),
        }));
    }
    let log_dirs = registration.log_dirs.clone();
    records.push(MetadataRecord::RegisterBroker(registration));
    for_each_replica(image, broker, |topic, index, partition, directory| {
        let usable = directory.is_nil() || log_dirs.contains(&directory);
        let leads = partition.leader == broker;
        let in_isr_or_elr =
            partition.isr.contains(&broker) || image.elr(topic, index).contains(&broker);
        let may_lead =
            !partition.has_leader() && (in_isr_or_elr || image.unclean_election_enabled(topic));
        if !usable {
            // The replica's directory is gone and its data lost, so it must not have followers.
            let lost = [broker];
            records.extend(remove_from_isr(image, (topic, index), partition, &lost, &lost));
        } else if may_lead || (leads && unclean) {
            let mut record = PartitionChangeRecord::new(topic, index);
            record.leader = Some(broker);
            if may_lead {
                // Drop fenced brokers from the ISR: they may come back with less data.
                let is_alive = |id: &&BrokerId| **id == broker || image.is_alive(**id);
                let mut isr: Vec<_> = partition.isr.iter().filter(is_alive).copied().collect();
                if !isr.contains(&broker) {
                    isr = vec![broker];
                }
                record.isr = image.isr_and_elr_change((topic, index), partition, &isr, &[]);
            }
            records.push(MetadataRecord::PartitionChange(record));
        }
    });
    records
}

/// Permanently removes a broker from the cluster. Its replicas stay assigned until they are
/// reassigned.
///
/// # Errors
/// Fails if the broker is not registered or is still running (not fenced).
pub fn unregister_broker(
    image: &MetadataImage,
    broker: BrokerId,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let Some(known) = image.broker(broker) else {
        let text = format!("broker {broker} is not registered");
        return Err(ApiError::new(ResponseError::BrokerIdNotRegistered, text));
    };
    if !known.fenced {
        let text =
            format!("broker {broker} is still running: stop it first, or it will register again");
        return Err(ApiError::new(ResponseError::InvalidRequest, text));
    }
    let unregistration = RegisterBrokerRecord::unregistration(broker, known.epoch);
    Ok(vec![MetadataRecord::RegisterBroker(unregistration)])
}

/// Handles log directory failures on `broker`; `usable` lists the remaining directories. Partitions
/// it led in a failed directory fail over to another ISR member or become leaderless.
#[must_use]
pub fn log_dirs_failed(
    image: &MetadataImage,
    broker: BrokerId,
    usable: Vec<Uuid>,
) -> Vec<MetadataRecord> {
    let Some(registered) = image.broker(broker) else { return Vec::new() };
    let mut records =
        vec![MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord {
            broker_id: broker,
            broker_epoch: registered.epoch,
            fenced: None,
            in_controlled_shutdown: false,
            // On disk an empty list means no change; a broker with no directory left shuts down
            // anyway.
            log_dirs: (!usable.is_empty()).then(|| usable.clone()),
        })];
    for_each_replica(image, broker, |topic, index, partition, directory| {
        if !directory.is_nil() && !usable.contains(&directory) {
            let lost = [broker];
            records.extend(remove_from_isr(image, (topic, index), partition, &lost, &lost));
        }
    });
    records
}

/// Gives up leadership and ISR membership for replicas in the temporarily unwritable directories
/// `full`, where another live ISR member exists. The broker keeps its data and catches up later.
#[must_use]
pub fn resign_in_dirs(
    image: &MetadataImage,
    broker: BrokerId,
    full: &[Uuid],
) -> Vec<MetadataRecord> {
    resign_matching(image, broker, full, |_| true)
}

/// Like [`resign_in_dirs`], for directories that only reject client writes: internal topics are not
/// affected.
#[must_use]
pub fn resign_user_topics_in_dirs(
    image: &MetadataImage,
    broker: BrokerId,
    low: &[Uuid],
) -> Vec<MetadataRecord> {
    let is_user_topic =
        |id| image.topic_by_id(id).is_some_and(|topic| !is_internal_topic(&topic.name));
    resign_matching(image, broker, low, is_user_topic)
}

fn resign_matching(
    image: &MetadataImage,
    broker: BrokerId,
    dirs: &[Uuid],
    applies_to: impl Fn(TopicId) -> bool,
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for_each_replica(image, broker, |topic, index, partition, directory| {
        let mut isr = partition.isr.iter().filter(|id| **id != broker);
        if dirs.contains(&directory)
            && applies_to(topic)
            && partition.isr.contains(&broker)
            && isr.any(|id| image.is_alive(*id))
        {
            records.extend(remove_from_isr(image, (topic, index), partition, &[broker], &[]));
        }
    });
    records
}

/// Records the log directories that a broker chose for its replicas (KIP-858). A partition that was
/// leaderless because its directory was missing gets a leader again.
#[must_use]
pub fn assign_directories(
    image: &MetadataImage,
    broker: BrokerId,
    chosen: &[(TopicId, i32, Uuid)],
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for (topic_id, index, directory) in chosen {
        let partition = image
            .topic_by_id(*topic_id)
            .and_then(|topic| topic.partitions.get(usize::try_from(*index).ok()?));
        let Some(partition) = partition else { continue };
        let mut directories: Vec<Uuid> = partition
            .replicas
            .iter()
            .enumerate()
            .map(|(at, _)| partition.directories.get(at).copied().unwrap_or_default())
            .collect();
        let at = partition.replicas.iter().position(|id| *id == broker);
        let Some(slot) = at.and_then(|at| directories.get_mut(at)) else { continue };
        if slot == directory {
            continue;
        }
        *slot = *directory;
        let mut record = PartitionChangeRecord::new(*topic_id, *index);
        record.directories = Some(directories);
        let usable = image.broker(broker).is_some_and(|broker| broker.log_dirs.contains(directory));
        if usable && !partition.has_leader() && partition.isr.contains(&broker) {
            record.leader = Some(broker);
        }
        records.push(MetadataRecord::PartitionChange(record));
    }
    records
}

/// Calls `f` for each partition with a replica on `broker`, passing the replica's log directory.
fn for_each_replica(
    image: &MetadataImage,
    broker: BrokerId,
    mut f: impl FnMut(TopicId, i32, &PartitionImage, Uuid),
) {
    for_each_partition(image, |topic, index, partition| {
        if let Some(at) = partition.replicas.iter().position(|id| *id == broker) {
            let directory = partition.directories.get(at).copied().unwrap_or_default();
            f(topic, index, partition, directory);
        }
    });
}

/// The number of producer ids in a block (`ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// Allocates a block of producer ids to a broker. Returns the first id and the record to write.
#[must_use]
pub fn allocate_producer_ids(image: &MetadataImage, broker: BrokerId) -> (i64, MetadataRecord) {
    let first = image.next_producer_id().0;
    let record = MetadataRecord::ProducerIds {
        broker_id: broker,
        broker_epoch: image.broker(broker).map_or(-1, |b| b.epoch),
        next_producer_id: ottla_wire::base::ProducerId(first.saturating_add(PRODUCER_ID_BLOCK)),
    };
    (first, record)
}

#[cfg(test)]
#[path = "brokers_tests.rs"]
mod tests;
