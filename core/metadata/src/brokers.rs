//! Handles broker registration and log directory failures, and their effect on partitions.

use kafka_protocol::error::ResponseError;
use ottla_wire::base::{BrokerId, TopicId};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::api_error::ApiError;
use super::decision::Decision;
use super::elr::MIN_ISR;
use super::image::{MetadataImage, ResourceType};
use super::leaders::remove_from_isr;
use super::level::begin_forming;
use super::names::is_internal_topic;
use super::reassignment::completing_reassignments;
use super::record::{
    BrokerRegistrationChangeRecord, ConfigRecord, MetadataRecord, RegisterBrokerRecord,
};

/// The `metadata.version` level whose record formats are written: 4.3-IV0.
const METADATA_VERSION: i16 = 30;

/// Returns the records that register a broker, preceded on a new cluster by its first levels.
///
/// After an unclean shutdown, the partitions that the broker led may have lost their log tail, so
/// their leader epoch is bumped. The new epoch lets clients detect log truncation (KIP-320).
#[must_use]
pub fn register_broker(
    image: &MetadataImage,
    mut registration: RegisterBrokerRecord,
    unclean: bool,
    min_insync_replicas: i32,
) -> Vec<MetadataRecord> {
    let broker = registration.broker_id;
    // The new broker epoch must exceed the previous one as well as the image's offset, because the
    // image may include a pending registration that its offset does not count yet.
    let previous = image.broker(broker).map_or(0, |known| known.epoch);
    registration.broker_epoch = image.offset().0.max(previous).saturating_add(1);
    registration.hold_unclean_elections(image);
    let mut records = Vec::new();
    if image.features().is_empty() {
        records.push(MetadataRecord::FeatureLevel {
            name: "metadata.version".to_owned(),
            level: METADATA_VERSION,
        });
        records.extend(begin_forming());
        // Kafka 4 sets a cluster-wide `min.insync.replicas` when the cluster is formatted
        // (KIP-966).
        records.push(MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: String::new(),
            name: MIN_ISR.to_owned(),
            value: Some(min_insync_replicas.to_string()),
        }));
    }
    // With a bucket, no two processes lead in one epoch. The uploader relies on that to tell a
    // restart from a start on an old copy of the disk.
    let uses_bucket = !image.timeline().id.is_nil();
    let (log_dirs, is_fenced) = (registration.log_dirs.clone(), registration.fenced);
    records.push(MetadataRecord::RegisterBroker(registration));
    for partition in image.replicas_on(broker) {
        let directory = partition.directory_of(broker);
        let usable = directory.is_nil() || log_dirs.contains(&directory);
        let leads = partition.leader == broker;
        let in_isr_or_elr = partition.complete_replicas().any(|id| id == broker);
        let may_lead = !partition.has_leader()
            && !partition.needs_recovery()
            && (in_isr_or_elr || partition.unclean_election_enabled());
        if !usable {
            // The replica's log directory is gone and its data lost. It must not lead, or followers
            // would copy its empty log, so remove it from the leadership, the ISR and the ELR.
            let lost = [broker];
            records.extend(remove_from_isr(partition, &lost, &lost));
        } else if is_fenced {
            // A node that has become only a controller keeps its logs, but serves none of them.
            records.extend(remove_from_isr(partition, &[broker], &[]));
        } else if may_lead || (leads && (unclean || uses_bucket)) {
            let mut record = partition.change();
            record.leader = Some(broker);
            if may_lead {
                // Drop fenced brokers from the ISR: they may come back with less data.
                let is_alive = |id: &&BrokerId| **id == broker || image.is_alive(**id);
                let mut isr: Vec<_> = partition.isr.iter().filter(is_alive).copied().collect();
                if !isr.contains(&broker) {
                    isr = vec![broker];
                }
                partition.set_isr(&mut record, &isr, &[]);
            }
            records.push(MetadataRecord::PartitionChange(record));
        }
    }
    completing_reassignments(image, records)
}

/// Permanently removes a broker from the cluster. Its replicas stay assigned until they are
/// reassigned. Fails if the broker is not registered or is still running (not fenced).
#[must_use]
pub fn unregister_broker(
    image: &MetadataImage,
    broker: BrokerId,
) -> Decision<Result<(), ApiError>> {
    let rejected = |code, text: String| Decision {
        records: Vec::new(),
        response: Err(ApiError::new(code, text)),
    };
    let Some(known) = image.broker(broker) else {
        let text = format!("broker {broker} is not registered");
        return rejected(ResponseError::BrokerIdNotRegistered, text);
    };
    if !known.fenced {
        let text =
            format!("broker {broker} is still running: stop it first, or it will register again");
        return rejected(ResponseError::InvalidRequest, text);
    }
    let record = MetadataRecord::UnregisterBroker { broker_id: broker, broker_epoch: known.epoch };
    let records = std::iter::once(record).chain(image.remove_cordon(broker)).collect();
    Decision { records, response: Ok(()) }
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
    for partition in image.replicas_on(broker) {
        let directory = partition.directory_of(broker);
        if !directory.is_nil() && !usable.contains(&directory) {
            let lost = [broker];
            records.extend(remove_from_isr(partition, &lost, &lost));
        }
    }
    completing_reassignments(image, records)
}

/// Removes `broker` from the leadership and ISR of its replicas in the temporarily unwritable log
/// directories `full`, wherever the partition has another live ISR member. The broker keeps its
/// data and catches up later.
///
/// That includes replicas without a directory, which is recorded only once there was room for the
/// log. If another directory has room, they rejoin the ISR at once.
#[must_use]
pub fn resign_in_dirs(
    image: &MetadataImage,
    broker: BrokerId,
    full: &[Uuid],
) -> Vec<MetadataRecord> {
    if full.is_empty() {
        return Vec::new();
    }
    resign_matching(image, broker, &[full, &[Uuid::nil()]].concat(), |_| true)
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
    for partition in image.replicas_on(broker) {
        let directory = partition.directory_of(broker);
        let mut isr = partition.isr.iter().filter(|id| **id != broker);
        if dirs.contains(&directory)
            && applies_to(partition.topic.id)
            && partition.isr.contains(&broker)
            && isr.any(|id| partition.is_online(*id))
        {
            records.extend(remove_from_isr(partition, &[broker], &[]));
        }
    }
    records
}

/// The log directory that a broker chose for one of its replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryAssignment {
    /// The topic id.
    pub topic_id: TopicId,
    /// The partition's index.
    pub partition: i32,
    /// The id of the log directory.
    pub directory: Uuid,
}

/// Records the log directories that a broker chose for its replicas (KIP-858). A partition that was
/// leaderless because its directory was missing gets a leader again, and a replica whose directory
/// has failed meanwhile leaves the leadership and the ISR.
#[must_use]
pub fn assign_directories(
    image: &MetadataImage,
    broker: BrokerId,
    chosen: &[DirectoryAssignment],
) -> Vec<MetadataRecord> {
    let mut records = Vec::new();
    for DirectoryAssignment { topic_id, partition, directory } in chosen {
        let Some(partition) = image.partition_ref(*topic_id, *partition) else { continue };
        let mut directories: Vec<_> =
            partition.replicas.iter().map(|id| partition.directory_of(*id)).collect();
        let at = partition.replicas.iter().position(|id| *id == broker);
        let Some(slot) = at.and_then(|at| directories.get_mut(at)) else { continue };
        if slot == directory {
            continue;
        }
        *slot = *directory;
        let mut record = partition.change();
        record.directories = Some(directories);
        let usable = image.broker(broker).is_some_and(|broker| broker.log_dirs.contains(directory));
        // The registration of a fenced broker may list the directories of an earlier process.
        let is_live_member = image.is_alive(broker) && partition.isr.contains(&broker);
        if usable && is_live_member && !partition.has_leader() {
            record.leader = Some(broker);
        }
        records.push(MetadataRecord::PartitionChange(record));
        if !usable && is_live_member {
            records.extend(remove_from_isr(partition, &[broker], &[]));
        }
    }
    records
}

/// The number of producer ids in a block (`ProducerIdsBlock.PRODUCER_ID_BLOCK_SIZE`).
pub const PRODUCER_ID_BLOCK: i64 = 1000;

/// A new cluster starts in one of this many blocks. They are all below those that a restart takes
/// from the clock, and their ids are exact as JSON numbers.
const FIRST_BLOCKS: u128 = 1 << 40;

/// Allocates a block of producer ids to a broker. Returns the first id and the record to write.
///
/// A cluster's first block is as random as the broker's incarnation id, because a running producer
/// keeps its id when it moves here from another cluster.
#[must_use]
pub fn allocate_producer_ids(image: &MetadataImage, broker: BrokerId) -> (i64, MetadataRecord) {
    let first = match (image.next_producer_id().0, image.broker(broker)) {
        (0, Some(it)) => (it.incarnation_id.as_u128() % FIRST_BLOCKS) as i64 * PRODUCER_ID_BLOCK,
        (next, _) => next,
    };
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
