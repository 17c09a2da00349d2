//! Tests of partition reassignment and manual leader election.

use ottla_wire::base::TopicPartition;
use uuid::Uuid;

use super::super::testing::{broker, ids, placed};
use super::super::{
    DamageMark, IsrChange, PartitionImage, PartitionRecord, TopicRecord, alter_isr, decode_records,
    encode_records, fence_brokers, mark_damaged_replicas,
};
use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

fn with_directory(id: i32) -> MetadataRecord {
    let MetadataRecord::RegisterBroker(mut record) = broker(id, None) else { panic!() };
    record.log_dirs = vec![Uuid::from_u128(10 + id as u128)];
    MetadataRecord::RegisterBroker(record)
}

/// Four brokers; the partition is on 1 and 2.
fn image() -> MetadataImage {
    let partition = PartitionRecord {
        directories: vec![Uuid::from_u128(11), Uuid::from_u128(12)],
        ..placed(TOPIC, 0, &[1, 2])
    };
    let mut records: Vec<_> = (1..=4).map(with_directory).collect();
    records.push(MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC }));
    records.push(MetadataRecord::Partition(partition));
    MetadataImage::default().apply(&records).expect("fits").0
}

fn after(image: &MetadataImage, record: &MetadataRecord) -> MetadataImage {
    image.apply([record]).expect("fits").0
}

fn partition(image: &MetadataImage) -> PartitionImage {
    image.partition("t", 0).expect("there").clone()
}

fn with_isr(image: &MetadataImage, to: &[i32]) -> MetadataImage {
    let partition = partition(image);
    let change = IsrChange {
        joining_epoch: to.last().and_then(|id| image.broker(BrokerId(*id))).map(|it| it.epoch),
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: partition.leader_epoch,
        from: partition.isr,
        to: ids(to),
    };
    image.apply(&alter_isr(image, partition.leader, &[change])).expect("fits").0
}

#[test]
fn a_partition_moves_when_its_new_brokers_have_everything() {
    let image = image();
    let begun =
        after(&image, &reassign(&image, "t", 0, Some(&ids(&[3, 4])), false).expect("allowed"));
    let moving = partition(&begun);
    assert_eq!(moving.replicas, ids(&[3, 4, 1, 2]));
    assert_eq!((moving.adding_replicas, moving.removing_replicas), (ids(&[3, 4]), ids(&[1, 2])));
    assert_eq!(moving.directories[2..], [Uuid::from_u128(11), Uuid::from_u128(12)]);
    let half = with_isr(&begun, &[1, 2, 3]);
    assert_eq!(partition(&half).replicas.len(), 4);
    let moved = partition(&with_isr(&half, &[1, 2, 3, 4]));
    assert_eq!(
        (moved.replicas, moved.isr, moved.leader),
        (ids(&[3, 4]), ids(&[3, 4]), BrokerId(3))
    );
    assert!(moved.adding_replicas.is_empty() && moved.removing_replicas.is_empty());

    // Cancel the reassignment halfway.
    let back =
        partition(&after(&half, &reassign(&half, "t", 0, None, false).expect("in progress")));
    assert_eq!((back.replicas, back.isr, back.leader), (ids(&[1, 2]), ids(&[1, 2]), BrokerId(1)));
    // Removing or reordering replicas needs no data copy and completes at once.
    let fewer =
        partition(&after(&image, &reassign(&image, "t", 0, Some(&ids(&[2])), false).expect("ok")));
    assert_eq!((fewer.replicas, fewer.isr, fewer.leader), (ids(&[2]), ids(&[2]), BrokerId(2)));
}

fn with_damage(image: &MetadataImage, broker: i32, is_damaged: bool) -> MetadataImage {
    let mark = DamageMark { partition: TopicPartition::new("t", 0), is_damaged };
    let records = mark_damaged_replicas(image, BrokerId(broker), &[mark]);
    let snapshot = encode_records(&image.apply(&records).expect("fits").0.to_records());
    MetadataImage::default().apply(&decode_records(&snapshot).expect("valid")).expect("fits").0
}

fn moving_to(image: &MetadataImage, target: &[i32]) -> MetadataImage {
    after(image, &reassign(image, "t", 0, Some(&ids(target)), false).expect("allowed"))
}

#[test]
fn a_reassignment_that_relies_on_a_damaged_replica_completes_with_its_repair() {
    let waiting = moving_to(&with_damage(&image(), 2, true), &[2]);
    assert_eq!(partition(&waiting).replicas, ids(&[2, 1]));
    assert_eq!(partition(&with_damage(&waiting, 2, false)).replicas, ids(&[2]));

    // The intact copy stays while its broker is down, and goes once that is unregistered.
    let down = waiting.apply(&fence_brokers(&waiting, &ids(&[1]))).expect("fits").0;
    assert_eq!(partition(&with_damage(&down, 2, true)).replicas, ids(&[2, 1]));
    let mut records = down.to_records();
    records.retain(|it| !matches!(it, MetadataRecord::RegisterBroker(it) if it.broker_id.0 == 1));
    let gone = MetadataImage::default().apply(&records).expect("fits").0;
    assert_eq!(partition(&with_damage(&gone, 2, true)).replicas, ids(&[2]));

    let new_is_damaged = with_damage(&moving_to(&image(), &[3, 1]), 3, true);
    assert!(partition(&with_isr(&new_is_damaged, &[1, 2, 3])).is_reassigning());
}

#[test]
fn a_damaged_replica_holds_up_no_reassignment_that_does_not_rely_on_it() {
    let damaged = with_damage(&image(), 2, true);
    assert!(!partition(&moving_to(&damaged, &[2, 1])).is_reassigning());
    assert!(moving_to(&damaged, &[1]).damaged_replicas(TOPIC, 0).is_empty());
    let moved = partition(&with_isr(&moving_to(&damaged, &[2, 3]), &[1, 2, 3]));
    assert_eq!((moved.replicas, moved.leader), (ids(&[2, 3]), BrokerId(3)));
    let both = moving_to(&with_damage(&damaged, 1, true), &[3, 4]);
    assert!(reassign(&both, "t", 0, None, false).is_ok());
}

#[test]
fn removing_a_follower_starts_a_new_leader_epoch() {
    let change = |image: &MetadataImage, target: Option<&[BrokerId]>| {
        after(image, &reassign(image, "t", 0, target, false).expect("allowed"))
    };
    let leadership = |image: &MetadataImage| {
        let partition = partition(image);
        (partition.leader.0, partition.leader_epoch.0)
    };
    assert_eq!(leadership(&change(&image(), Some(&ids(&[1])))), (1, 1));
    assert_eq!(leadership(&change(&image(), Some(&ids(&[2, 1])))), (1, 0), "none is removed");
    let moving = change(&image(), Some(&ids(&[1, 3])));
    assert_eq!(leadership(&moving), (1, 0));
    assert_eq!(leadership(&change(&moving, None)), (1, 1), "cancelled");
    assert_eq!(leadership(&with_isr(&moving, &[1, 2, 3])), (1, 1), "completed");
}

#[test]
fn invalid_reassignments_are_rejected() {
    let code =
        |target: Option<&[BrokerId]>| reassign(&image(), "t", 0, target, false).unwrap_err().code;
    assert_eq!(code(None), ResponseError::NoReassignmentInProgress);
    for target in [&[][..], &[3, 3], &[9]] {
        assert_eq!(code(Some(&ids(target))), ResponseError::InvalidReplicaAssignment, "{target:?}");
    }
    let more = reassign(&image(), "t", 0, Some(&ids(&[1, 2, 3])), true).unwrap_err().code;
    assert_eq!(more, ResponseError::InvalidReplicationFactor);
    let unknown = reassign(&image(), "t", 1, Some(&ids(&[1])), false).unwrap_err().code;
    assert_eq!(unknown, ResponseError::UnknownTopicOrPartition);
}

#[test]
fn leaders_are_chosen_by_hand() {
    let image = image();
    let code =
        |image: &MetadataImage, unclean| elect_leader(image, "t", 0, unclean).unwrap_err().code;
    assert_eq!(code(&image, false), ResponseError::ElectionNotNeeded);
    let gone = image.apply(&fence_brokers(&image, &ids(&[1]))).expect("fits").0;
    assert_eq!(partition(&gone).leader, BrokerId(2));
    assert_eq!(code(&gone, false), ResponseError::PreferredLeaderNotAvailable);
    assert_eq!(code(&gone, true), ResponseError::ElectionNotNeeded);
    let all = gone.apply(&fence_brokers(&gone, &ids(&[2]))).expect("fits").0;
    assert_eq!(code(&all, true), ResponseError::EligibleLeadersNotAvailable);
    // Broker 1 is back but lacks what 2 wrote alone: only an explicit unclean election makes it
    // lead.
    let back = after(&all, &with_directory(1));
    assert_eq!(partition(&back).leader, BrokerId(-1));
    let election = elect_leader(&back, "t", 0, true).expect("broker 1 is alive");
    let led = partition(&after(&back, &MetadataRecord::PartitionChange(election)));
    assert_eq!((led.leader, led.isr), (BrokerId(1), ids(&[1])));
}

#[test]
fn a_new_target_keeps_all_present_replicas_until_it_is_reached() {
    let retarget = |image: &MetadataImage, target: &[i32]| {
        after(image, &reassign(image, "t", 0, Some(&ids(target)), true).expect("allowed"))
    };
    // Broker 3 has caught up and is the only one left in the ISR; broker 4 has not caught up.
    let half = with_isr(&retarget(&image(), &[3, 4]), &[1, 2, 3]);
    let alone = half.apply(&fence_brokers(&half, &ids(&[1, 2]))).expect("fits").0;
    let second = retarget(&alone, &[4, 1]);
    let moving = partition(&second);
    assert_eq!((moving.leader, moving.replicas), (BrokerId(3), ids(&[4, 1, 3, 2])));
    assert_eq!((moving.adding_replicas, moving.removing_replicas), (ids(&[4, 3]), ids(&[3, 2])));
    let moved = partition(&with_isr(&second, &[3, 4]));
    assert_eq!((moved.leader, moved.replicas, moved.isr), (BrokerId(4), ids(&[4, 1]), ids(&[4])));
}

#[test]
fn a_replica_of_an_abandoned_target_never_counts_as_an_original() {
    let retarget = |image: &MetadataImage, target: &[i32]| {
        after(image, &reassign(image, "t", 0, Some(&ids(target)), true).expect("allowed"))
    };
    let second = retarget(&retarget(&image(), &[1, 3]), &[1, 4]);
    // Broker 3 still has nothing, so returning to it must not drop broker 2.
    let third = partition(&retarget(&second, &[1, 3]));
    assert_eq!((third.isr, third.replicas), (ids(&[1, 2]), ids(&[1, 3, 4, 2])));
    let cancel = reassign(&second, "t", 0, None, false).expect("in progress");
    assert_eq!(partition(&after(&second, &cancel)).replicas, ids(&[1, 2]));
}

#[test]
fn fewer_replicas_wait_until_those_that_stay_are_in_sync() {
    let grow = reassign(&image(), "t", 0, Some(&ids(&[1, 2, 3])), false).expect("allowed");
    let lagging = with_isr(&with_isr(&after(&image(), &grow), &[1, 2, 3]), &[1, 3]);
    let shrink = reassign(&lagging, "t", 0, Some(&ids(&[1, 2])), false).expect("allowed");
    let waiting = after(&lagging, &shrink);
    assert_eq!(partition(&waiting).isr, ids(&[1, 3]));
    let done = partition(&with_isr(&waiting, &[1, 3, 2]));
    assert_eq!((done.replicas, done.isr), (ids(&[1, 2]), ids(&[1, 2])));
}

#[test]
fn a_partition_named_twice_is_decided_on_the_result_of_the_first_item() {
    let to = |target: Option<&[i32]>| PartitionAlteration {
        topic: "t".into(),
        partition: 0,
        operation: PartitionOperation::Reassign { target: target.map(ids), keeps_count: false },
    };
    let image = image();
    let decision = alter_partitions(&image, &[to(Some(&[2])), to(None), to(Some(&[1]))]);
    let codes: Vec<_> = decision.response.into_iter().map(|it| it.err().map(|e| e.code)).collect();
    assert_eq!(codes, [None, Some(ResponseError::NoReassignmentInProgress), None]);
    let state = partition(&image.apply(&decision.records).expect("fits").0);
    assert_eq!((state.leader, state.replicas), (BrokerId(2), ids(&[1, 2])));
}

#[test]
fn a_reassignment_completes_when_a_registration_elects_its_only_target() {
    let unclean = MetadataRecord::Config(crate::ConfigRecord {
        resource_type: crate::ResourceType::Topic.code(),
        resource_name: "t".to_owned(),
        name: "unclean.leader.election.enable".to_owned(),
        value: Some("true".to_owned()),
    });
    let image = after(&image(), &unclean);
    let moving = after(&image, &reassign(&image, "t", 0, Some(&ids(&[3])), false).unwrap());
    let down = moving.apply(&fence_brokers(&moving, &ids(&[1, 2, 3]))).unwrap().0;
    let MetadataRecord::RegisterBroker(target) = broker(3, None) else { panic!() };
    let back = partition(&down.apply(&crate::register_broker(&down, target, false, 1)).unwrap().0);
    assert_eq!((back.leader, &back.replicas), (BrokerId(3), &ids(&[3])));
    assert!(!back.is_reassigning());
}

/// Like [`image`], with brokers that confirm their fsyncs.
fn confirming_image() -> MetadataImage {
    let registrations = (1..=4).map(|id| {
        let MetadataRecord::RegisterBroker(mut record) = with_directory(id) else { panic!() };
        record.declare_sync_confirmation();
        MetadataRecord::RegisterBroker(record)
    });
    image().apply(&registrations.collect::<Vec<_>>()).expect("fits").0
}

fn leader_and_replicas(image: &MetadataImage) -> (i32, Vec<i32>) {
    let partition = partition(image);
    (partition.leader.0, partition.replicas.iter().map(|id| id.0).collect())
}

#[test]
fn a_former_leader_stays_until_its_successor_has_confirmed_its_fsync() {
    let image = confirming_image();
    let begun = after(&image, &reassign(&image, "t", 0, Some(&ids(&[3])), false).expect("allowed"));
    let handed_over = with_isr(&begun, &[1, 2, 3]);
    assert_eq!(leader_and_replicas(&handed_over), (3, vec![3, 1, 2]));
    let shrunk = with_isr(&handed_over, &[1, 3]);
    assert_eq!(leader_and_replicas(&shrunk), (3, vec![3, 1, 2]), "no confirmation");
    let confirmed = with_isr(&shrunk, &[1, 3]);
    assert_eq!(leader_and_replicas(&confirmed), (3, vec![3]));
    assert!(!partition(&confirmed).is_reassigning());
}

#[test]
fn a_removal_that_needs_no_copy_still_waits_for_the_confirmation() {
    let image = confirming_image();
    for kept in [1, 2] {
        let begun = reassign(&image, "t", 0, Some(&ids(&[kept])), false).expect("allowed");
        let begun = after(&image, &begun);
        assert_eq!(leader_and_replicas(&begun), (kept, vec![kept, 3 - kept]));
        assert_eq!(leader_and_replicas(&with_isr(&begun, &[1, 2])), (kept, vec![kept]));
    }
}

#[test]
fn a_cancellation_waits_only_if_a_new_replica_may_have_led() {
    let image = confirming_image();
    let begun = reassign(&image, "t", 0, Some(&ids(&[3, 4])), false).expect("allowed");
    let begun = after(&image, &begun);
    let cancel = |image| after(image, &reassign(image, "t", 0, None, false).expect("allowed"));
    assert_eq!(leader_and_replicas(&cancel(&begun)), (1, vec![1, 2]));
    let joined = with_isr(&begun, &[1, 2, 3]);
    let cancelled = cancel(&joined);
    assert_eq!(partition(&cancelled).removing_replicas, ids(&[3, 4]));
    assert_eq!(leader_and_replicas(&with_isr(&cancelled, &[1, 2, 3])), (1, vec![1, 2]));
}
