//! Tests of leaders and epochs when a broker registers or loses a log directory.

use super::super::assignment::validate_manual;
use super::super::placement::Placer;
use super::super::testing::{FixedRng, broker, placed};
use super::super::{PartitionRecord, TopicRecord};
use super::*;

const DIR_A: Uuid = Uuid::from_u128(0xa);
const DIR_B: Uuid = Uuid::from_u128(0xb);
const TOPIC: Uuid = Uuid::from_u128(1);

fn registration(dirs: Vec<Uuid>) -> RegisterBrokerRecord {
    RegisterBrokerRecord {
        broker_id: BrokerId(1),
        log_dirs: dirs,
        ..RegisterBrokerRecord::default()
    }
}

fn second() -> RegisterBrokerRecord {
    RegisterBrokerRecord { broker_id: BrokerId(2), ..RegisterBrokerRecord::default() }
}

/// Broker 1 has one partition in each of two directories; broker 2 is in the ISR of the second.
fn image() -> MetadataImage {
    let partition = |partition_id, brokers: &[i32], directories: Vec<Uuid>| {
        let placed = placed(TOPIC, partition_id, brokers);
        MetadataRecord::Partition(PartitionRecord { directories, ..placed })
    };
    let records = [
        broker(2, None),
        MetadataRecord::RegisterBroker(registration(vec![DIR_A, DIR_B])),
        MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC }),
        partition(0, &[1], vec![DIR_A]),
        partition(1, &[1, 2], vec![DIR_B, Uuid::nil()]),
    ];
    MetadataImage::default().apply(&records).unwrap().0
}

fn leaders(image: &MetadataImage) -> Vec<(i32, i32)> {
    let topic = image.topic("t").unwrap();
    topic.partitions.iter().map(|p| (p.leader.0, p.leader_epoch.0)).collect()
}

fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    image.apply(records).unwrap().0
}

#[test]
fn a_clean_restart_changes_no_epoch_and_an_unclean_one_all() {
    let image = image();
    let dirs = vec![DIR_A, DIR_B];
    let clean = register_broker(&image, registration(dirs.clone()), false, 1);
    assert_eq!(leaders(&after(&image, &clean)), [(1, 0), (1, 0)]);
    let unclean = register_broker(&image, registration(dirs), true, 1);
    assert_eq!(leaders(&after(&image, &unclean)), [(1, 1), (1, 1)]);
}

#[test]
fn a_lost_directory_moves_leaders_and_its_return_brings_them_back() {
    let image = image();
    let lost = after(&image, &log_dirs_failed(&image, BrokerId(1), vec![DIR_A]));
    assert_eq!(leaders(&lost), [(1, 0), (2, 1)]);
    let lost = after(&image, &log_dirs_failed(&image, BrokerId(1), vec![DIR_B]));
    assert_eq!(leaders(&lost), [(-1, 1), (1, 0)]);
    let topic = lost.topic("t").unwrap();
    let view = lost.partition_view(topic.id, 0, &topic.partitions[0], "X");
    assert_eq!(view.leader, BrokerId(-1));
    let back = register_broker(&lost, registration(vec![DIR_A, DIR_B]), false, 1);
    assert_eq!(leaders(&after(&lost, &back)), [(1, 2), (1, 0)]);
}

#[test]
fn a_replica_that_had_no_room_for_its_log_does_not_lead() {
    let directories = vec![Uuid::nil(); 2];
    let new = PartitionRecord { directories, ..placed(TOPIC, 2, &[1, 2]) };
    let image = after(&image(), &[MetadataRecord::Partition(new)]);
    assert!(resign_in_dirs(&image, BrokerId(1), &[]).is_empty());
    let resigned = after(&image, &resign_in_dirs(&image, BrokerId(1), &[DIR_A]));
    assert_eq!(leaders(&resigned), [(1, 0), (1, 0), (2, 1)]);
}

#[test]
fn leadership_leaves_a_full_disk_if_possible() {
    let image = image();
    assert!(resign_in_dirs(&image, BrokerId(1), &[DIR_A]).is_empty());
    let full = after(&image, &resign_in_dirs(&image, BrokerId(1), &[DIR_A, DIR_B]));
    assert_eq!(leaders(&full), [(1, 0), (2, 1)]);
    assert_eq!(full.partition("t", 1).unwrap().isr, [BrokerId(2)]);
    assert!(resign_in_dirs(&full, BrokerId(1), &[DIR_B]).is_empty());
}

#[test]
fn a_fenced_broker_can_be_unregistered() {
    let image = image();
    let rejected = unregister_broker(&image, BrokerId(2)).response.unwrap_err();
    assert_eq!(rejected.code, ResponseError::InvalidRequest);
    let gone = after(&image, &super::super::fence_brokers(&image, &[BrokerId(2)]));
    let records = unregister_broker(&gone, BrokerId(2)).records;
    let kept = super::super::decode_records(&super::super::encode_records(&records)).unwrap();
    assert_eq!(kept, records);
    let forgotten = after(&gone, &kept);
    assert!(forgotten.broker(BrokerId(2)).is_none());
    let rejected = unregister_broker(&forgotten, BrokerId(2)).response.unwrap_err();
    assert_eq!(rejected.code, ResponseError::BrokerIdNotRegistered);
}

#[test]
fn unclean_elections_need_their_setting() {
    let image = image();
    let only_one = after(&image, &super::super::fence_brokers(&image, &[BrokerId(2)]));
    let nobody = after(&only_one, &super::super::fence_brokers(&only_one, &[BrokerId(1)]));
    let back = |image| after(image, &register_broker(image, second(), false, 1));
    assert_eq!(leaders(&back(&nobody))[1].0, -1);
    let allowed = MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Topic.code(),
        resource_name: "t".to_owned(),
        name: "unclean.leader.election.enable".to_owned(),
        value: Some("true".to_owned()),
    });
    assert_eq!(leaders(&back(&after(&nobody, &[allowed])))[1].0, 2);
}

#[test]
fn chosen_directories_are_written_once() {
    let image = image();
    let chosen = |partition| [DirectoryAssignment { topic_id: TOPIC, partition, directory: DIR_A }];
    assert!(assign_directories(&image, BrokerId(1), &chosen(0)).is_empty());
    let records = assign_directories(&image, BrokerId(1), &chosen(1));
    let image = after(&image, &records);
    assert_eq!(image.partition("t", 1).unwrap().directories, [DIR_A, Uuid::nil()]);
}

#[test]
fn blocks_of_producer_ids_do_not_overlap() {
    let image = image();
    let (first, record) = allocate_producer_ids(&image, BrokerId(1));
    let image = after(&image, &[record]);
    let (second, _) = allocate_producer_ids(&image, BrokerId(1));
    assert_eq!((first, second), (0, PRODUCER_ID_BLOCK));
}

#[test]
fn a_broker_whose_disk_was_replaced_is_not_in_sync() {
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let image = image();
    let replaced = registration(vec![DIR_A, Uuid::from_u128(0xc)]);
    let back = after(&image, &register_broker(&image, replaced, true, 1));
    let partition = &back.topic("t").unwrap().partitions[1];
    assert_eq!((partition.leader, &partition.isr), (BrokerId(2), &ids(&[2])));
    let lost = after(&image, &log_dirs_failed(&image, BrokerId(1), vec![DIR_A]));
    assert_eq!(lost.topic("t").unwrap().partitions[1].isr, ids(&[2]));
}

#[test]
fn a_node_that_is_only_a_controller_gets_no_replicas() {
    let controller = RegisterBrokerRecord { broker_id: BrokerId(9), ..Default::default() };
    let image = after(&image(), &register_broker(&image(), controller.controller_only(), false, 1));
    let rng = &mut FixedRng::default();
    let mut placer = Placer::new(&image, rng);
    assert_eq!(placer.place(2, rng).unwrap(), [BrokerId(1), BrokerId(2)]);
    assert_eq!(placer.place(3, rng).unwrap_err().code, ResponseError::InvalidReplicationFactor);
    let manual = validate_manual(&image, &[BrokerId(1), BrokerId(9)], None);
    assert_eq!(manual.unwrap_err().code, ResponseError::InvalidReplicaAssignment);
}

#[test]
fn a_node_that_has_become_only_a_controller_gives_up_its_partitions() {
    let image = image();
    let node = registration(vec![DIR_A, DIR_B]).controller_only();
    let after = image.apply(&register_broker(&image, node, false, 1)).unwrap().0;
    let [sole, replicated] = [0, 1].map(|index| after.partition("t", index).unwrap());
    assert_eq!((sole.leader, &sole.isr[..]), (BrokerId(-1), &[BrokerId(1)][..]));
    assert_eq!((replicated.leader, &replicated.isr[..]), (BrokerId(2), &[BrokerId(2)][..]));
}

#[test]
fn an_unclean_election_passes_over_a_replica_on_a_failed_disk() {
    let image = image();
    let failed = image.apply(&log_dirs_failed(&image, BrokerId(1), vec![DIR_A])).unwrap().0;
    let down = failed.apply(&crate::fence_brokers(&failed, &[BrokerId(2)])).unwrap().0;
    assert_eq!(down.partition_ref(TOPIC, 1).unwrap().best_live_replica(&[]), None);
}
