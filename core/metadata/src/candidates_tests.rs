//! Tests of whom an unclean election picks before any replica has reported its log.

use super::super::testing::{broker, cluster, ids, placed};
use super::super::*;
use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    image.apply(records).unwrap().0
}

fn image_with(partition: PartitionRecord) -> MetadataImage {
    let image = cluster(3);
    let directory = |id: &BrokerId| image.broker(*id).unwrap().log_dirs[0];
    let directories = partition.replicas.iter().map(directory).collect();
    let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC });
    after(&image, &[topic, MetadataRecord::Partition(PartitionRecord { directories, ..partition })])
}

fn fence(image: &MetadataImage, brokers: &[i32]) -> MetadataImage {
    after(image, &fence_brokers(image, &ids(brokers)))
}

fn restart(image: &MetadataImage, id: i32) -> MetadataImage {
    let MetadataRecord::RegisterBroker(record) = broker(id, None) else { panic!() };
    after(image, &register_broker(image, record, false, 1))
}

fn lose_disk(image: &MetadataImage, id: i32) -> MetadataImage {
    let log_dirs = vec![Uuid::from_u128(0xd15c)];
    let record = RegisterBrokerRecord { broker_id: BrokerId(id), log_dirs, ..Default::default() };
    after(image, &register_with_losses(image, record, &LossReport::uniform(LogCondition::Lost), 1))
}

fn leader(image: &MetadataImage) -> i32 {
    image.partition("t", 0).unwrap().leader.0
}

/// The winner of an unclean election, without which the partition must have no leader.
fn elected(image: &MetadataImage) -> i32 {
    assert_eq!(leader(image), -1);
    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    leader(&after(image, &alter_partitions(image, &[election]).records))
}

/// Broker 1 is alone in the ISR. Broker 3 comes before 2 in the assignment, but left the ISR first.
fn shrunk() -> MetadataImage {
    fence(&fence(&image_with(placed(TOPIC, 0, &[1, 3, 2])), &[3]), &[2])
}

#[test]
fn the_replica_that_left_the_isr_last_leads_also_after_a_snapshot() {
    let live = restart(&restart(&shrunk(), 2), 3);
    let snapshot = decode_records(&encode_records(&live.to_records())).unwrap();
    for image in [after(&MetadataImage::default(), &snapshot), live] {
        assert_eq!(elected(&lose_disk(&image, 1)), 2);
    }
}

#[test]
fn an_unclean_election_does_not_wait_for_a_better_replica_that_is_down() {
    let waiting = restart(&lose_disk(&restart(&shrunk(), 3), 1), 3);
    assert_eq!(elected(&restart(&waiting, 2)), 2);
    // Not the preferred replica on broker 1, which lost its disk.
    assert_eq!(elected(&waiting), 3);
}

#[test]
fn with_unclean_elections_enabled_the_best_live_replica_leads_at_once() {
    let enabled = MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Topic.code(),
        resource_name: "t".to_owned(),
        name: "unclean.leader.election.enable".to_owned(),
        value: Some("true".to_owned()),
    });
    let one_back = after(&restart(&shrunk(), 3), &[enabled]);
    assert!(lose_disk(&one_back, 1).lacks_report("t", 0), "after a loss, the logs are compared");
    assert_eq!(leader(&fence(&restart(&one_back, 2), &[1])), 2);
}

#[test]
fn of_replicas_that_left_together_any_may_lead() {
    let image = fence(&image_with(placed(TOPIC, 0, &[1, 3, 2])), &[2, 3]);
    for id in [2, 3] {
        assert_eq!(elected(&lose_disk(&restart(&image, id), 1)), id);
        assert_eq!(elected(&restart(&lose_disk(&image, 1), id)), id);
    }
}

#[test]
fn a_replica_that_lost_its_own_disk_is_the_last_choice() {
    let image = fence(&image_with(placed(TOPIC, 0, &[1, 2, 3])), &[3]);
    let image = lose_disk(&restart(&image, 3), 2);
    assert_eq!(elected(&lose_disk(&image, 1)), 3);
}

/// The image does not say when replicas left the ISR, as after loading a snapshot written by an
/// earlier release.
#[test]
fn a_replica_that_is_being_added_does_not_lead_before_an_original_one() {
    let image = image_with(PartitionRecord {
        isr: ids(&[1]),
        leader: BrokerId(1),
        adding_replicas: ids(&[3]),
        removing_replicas: ids(&[2]),
        ..placed(TOPIC, 0, &[3, 1, 2])
    });
    assert_eq!(elected(&lose_disk(&image, 1)), 2);
    assert_eq!(elected(&lose_disk(&fence(&image, &[2]), 1)), 3);
}
