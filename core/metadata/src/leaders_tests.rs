//! Tests of leaders and ISRs when brokers die, lag and return.

use ottla_wire::base::Offset;
use uuid::Uuid;

use super::super::testing::{broker, placed, restart_with};
use super::super::{
    ConfigRecord, LogCondition, LogExtent, LogReport, RegisterBrokerRecord, ResourceType,
    TopicRecord, decode_records, encode_records, recover_replicas, register_broker,
};
use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

fn leaders(image: &MetadataImage) -> Vec<(i32, i32)> {
    let topic = image.topic("t").unwrap();
    topic.partitions.iter().map(|p| (p.leader.0, p.leader_epoch.0)).collect()
}

fn after(image: &MetadataImage, records: &[MetadataRecord]) -> MetadataImage {
    image.apply(records).unwrap().0
}

/// Brokers 1 to 3 each lead a partition with a full ISR of three; 3 also has a single-replica one.
fn three_brokers() -> MetadataImage {
    let partition =
        |index, replicas: &[i32]| MetadataRecord::Partition(placed(TOPIC, index, replicas));
    let records = [
        broker(1, None),
        broker(2, None),
        broker(3, None),
        MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC }),
        partition(0, &[1, 2, 3]),
        partition(1, &[2, 3, 1]),
        partition(2, &[3, 1, 2]),
        partition(3, &[3]),
    ];
    MetadataImage::default().apply(&records).unwrap().0
}

fn isrs(image: &MetadataImage) -> Vec<Vec<i32>> {
    let partitions = &image.topic("t").unwrap().partitions;
    partitions.iter().map(|p| p.isr.iter().map(|id| id.0).collect()).collect()
}

#[test]
fn leadership_moves_from_dead_to_live_brokers() {
    let image = three_brokers();
    let one = after(&image, &fence_brokers(&image, &[BrokerId(3)]));
    assert_eq!(leaders(&one), [(1, 0), (2, 0), (1, 1), (-1, 1)]);
    assert_eq!(isrs(&one), [vec![1, 2], vec![2, 1], vec![1, 2], vec![3]]);
    assert!(fence_brokers(&one, &[BrokerId(3)]).is_empty(), "fencing is idempotent");

    let two = after(&image, &fence_brokers(&image, &[BrokerId(1), BrokerId(3)]));
    assert_eq!(leaders(&two), [(2, 1), (2, 0), (2, 1), (-1, 1)]);

    // The partition waits for its last ISR member, which then leads alone.
    let none = after(&two, &fence_brokers(&two, &[BrokerId(2)]));
    assert_eq!(isrs(&none), [vec![2], vec![2], vec![2], vec![3]]);
    let first = RegisterBrokerRecord { broker_id: BrokerId(1), ..Default::default() };
    let first = after(&none, &register_broker(&none, first, true, 1));
    assert_eq!(leaders(&first), [(-1, 2), (-1, 1), (-1, 2), (-1, 1)]);
    let last = RegisterBrokerRecord { broker_id: BrokerId(2), ..Default::default() };
    let last = after(&first, &register_broker(&first, last, true, 1));
    assert_eq!(leaders(&last), [(2, 3), (2, 2), (2, 3), (-1, 1)]);
}

#[test]
fn after_a_total_outage_the_first_broker_leads_alone() {
    let image = three_brokers();
    let all = [BrokerId(1), BrokerId(2), BrokerId(3)];
    let none = after(&image, &fence_brokers(&image, &all));
    assert_eq!(isrs(&none), isrs(&image));
    let first = RegisterBrokerRecord { broker_id: BrokerId(1), ..Default::default() };
    let first = after(&none, &register_broker(&none, first, true, 1));
    assert_eq!(isrs(&first), [vec![1], vec![1], vec![1], vec![3]]);
}

fn epoch_of(image: &MetadataImage, id: i32) -> Option<i64> {
    image.broker(BrokerId(id)).map(|broker| broker.epoch)
}

#[test]
fn isr_changes_need_the_leader_and_current_epochs() {
    let image = three_brokers();
    let image = after(&image, &fence_brokers(&image, &[BrokerId(3)]));
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let back = after(&image, &[broker(3, None)]);
    let change = |from: &[i32], to: &[i32]| IsrChange {
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        from: ids(from),
        to: ids(to),
        joining_epoch: epoch_of(&back, 3),
    };
    let joins = change(&[1, 2], &[1, 2, 3]);
    assert!(alter_isr(&image, BrokerId(1), std::slice::from_ref(&joins)).is_empty(), "3 is fenced");
    assert!(
        alter_isr(&back, BrokerId(2), std::slice::from_ref(&joins)).is_empty(),
        "2 does not lead"
    );
    let stale = change(&[1, 2, 3], &[1, 2, 3]);
    assert!(alter_isr(&back, BrokerId(1), &[stale]).is_empty());
    let again =
        RegisterBrokerRecord { broker_id: BrokerId(3), broker_epoch: 77, ..Default::default() };
    let again = after(&back, &[MetadataRecord::RegisterBroker(again)]);
    assert!(
        alter_isr(&again, BrokerId(1), std::slice::from_ref(&joins)).is_empty(),
        "3 has restarted since it fetched"
    );
    let joined = after(&back, &alter_isr(&back, BrokerId(1), &[joins]));
    assert_eq!((&isrs(&joined)[0], leaders(&joined)[0]), (&vec![1, 2, 3], (1, 0)));
    let left = alter_isr(&joined, BrokerId(1), &[change(&[1, 2, 3], &[1, 3])]);
    assert_eq!(isrs(&after(&joined, &left))[0], [1, 3]);
}

#[test]
fn preferred_leaders_are_elected_when_in_sync() {
    let image = three_brokers();
    let gone = after(&image, &fence_brokers(&image, &[BrokerId(3)]));
    assert!(elect_preferred_leaders(&gone).is_empty(), "3 is fenced");
    let back = RegisterBrokerRecord { broker_id: BrokerId(3), ..Default::default() };
    let back = after(&gone, &register_broker(&gone, back, true, 1));
    assert!(elect_preferred_leaders(&back).is_empty(), "3 is not in the ISR");
    let ids = |ids: &[i32]| ids.iter().copied().map(BrokerId).collect::<Vec<_>>();
    let (topic_id, partition, leader_epoch) = (TOPIC, 2, LeaderEpoch(1));
    let (from, to) = (ids(&[1, 2]), ids(&[1, 2, 3]));
    let change = IsrChange {
        topic_id,
        partition,
        leader_epoch,
        from,
        to,
        joining_epoch: epoch_of(&back, 3),
    };
    let synced = after(&back, &alter_isr(&back, BrokerId(1), &[change]));
    let home = after(&synced, &elect_preferred_leaders(&synced));
    assert_eq!(leaders(&home), [(1, 0), (2, 0), (3, 2), (3, 2)]);
}

/// With `min.insync.replicas=2`, a replica that leaves an ISR of two has all committed records.
#[test]
fn an_eligible_replica_outside_the_isr_may_lead() {
    let min_isr = MetadataRecord::Config(ConfigRecord {
        resource_type: ResourceType::Topic.code(),
        resource_name: "t".to_owned(),
        name: "min.insync.replicas".to_owned(),
        value: Some("2".to_owned()),
    });
    let image = after(&three_brokers(), &[min_isr]);
    let elr =
        |image: &MetadataImage| -> Vec<i32> { image.elr(TOPIC, 0).iter().map(|id| id.0).collect() };
    let one = after(&image, &fence_brokers(&image, &[BrokerId(3)]));
    assert_eq!((isrs(&one)[0].clone(), elr(&one)), (vec![1, 2], vec![]));
    let two = after(&one, &fence_brokers(&one, &[BrokerId(2)]));
    assert_eq!((isrs(&two)[0].clone(), elr(&two)), (vec![1], vec![2]));

    // Broker 2 is back but not caught up when the leader dies; nothing was committed meanwhile.
    let back = RegisterBrokerRecord { broker_id: BrokerId(2), ..Default::default() };
    let back = after(&two, &register_broker(&two, back, false, 1));
    let led = after(&back, &fence_brokers(&back, &[BrokerId(1)]));
    assert_eq!(leaders(&led)[0].0, 2);
    assert_eq!((isrs(&led)[0].clone(), elr(&led)), (vec![2], vec![1]));

    // The leader loses power: the ELR member has the records that the leader had not flushed.
    let mut after_power_loss = after(&back, &restart_with(&back, 1, LogCondition::Incomplete));
    for (id, end) in [(BrokerId(1), 3), (BrokerId(2), 5)] {
        let request = after_power_loss.report_requests(id).remove(0);
        assert_eq!(request.partition.partition, 0);
        let log = Some(LogExtent { end: Offset(end), ..LogExtent::default() });
        let records =
            recover_replicas(&after_power_loss, id, Uuid::nil(), &[LogReport { request, log }]);
        after_power_loss = after(&after_power_loss, &records);
    }
    assert_eq!(leaders(&after_power_loss)[0].0, 2);
    assert_eq!((isrs(&after_power_loss)[0].clone(), elr(&after_power_loss)), (vec![2], vec![]));
    // A sole replica stays in the ISR.
    assert_eq!(
        isrs(&after(
            &after_power_loss,
            &restart_with(&after_power_loss, 3, LogCondition::Incomplete)
        ))[3],
        [3]
    );

    // If the last ISR member loses its disk, the logs have to be compared.
    let emptied = after(&after_power_loss, &restart_with(&after_power_loss, 2, LogCondition::Lost));
    assert_eq!((leaders(&emptied)[0].0, isrs(&emptied)[0].clone()), (-1, vec![]));
    assert_eq!(
        isrs(&after(&after_power_loss, &restart_with(&after_power_loss, 3, LogCondition::Lost)))[3],
        [3]
    );

    // The ELR is cleared once the ISR reaches `min.insync.replicas` again, and snapshots preserve
    // both the ISR and the ELR.
    let change = |to: &[i32]| IsrChange {
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: LeaderEpoch(0),
        from: vec![BrokerId(1)],
        to: to.iter().copied().map(BrokerId).collect(),
        joining_epoch: epoch_of(&back, 2),
    };
    let again = after(&back, &alter_isr(&back, BrokerId(1), &[change(&[1, 2])]));
    assert_eq!((isrs(&again)[0].clone(), elr(&again)), (vec![1, 2], vec![]));
    for image in [&two, &led, &again] {
        let records = decode_records(&encode_records(&image.to_records())).expect("readable");
        let copy = MetadataImage::default().apply(&records).expect("whole").0;
        assert_eq!(copy.elr(TOPIC, 0), image.elr(TOPIC, 0));
        assert_eq!(isrs(&copy), isrs(image));
    }
}
