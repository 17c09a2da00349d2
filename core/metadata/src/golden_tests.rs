//! Tests against bytes from the encoder of release acb1811, whose nodes may be in the same cluster.

use ottla_wire::base::{BrokerId, LeaderEpoch, Offset};
use uuid::Uuid;

use super::testing::{broker, bytes, ids, placed};
use super::*;

const TOPIC: Uuid = Uuid::from_u128(7);

const PARTITION: &str = "\
    01030100000000000000000000000000000000000000070400000001000000020000000304000000010000000200\
    00000301010000000100000000000000000100";
const PARTITION_WITH_ELR: &str = "\
    01030200000000000000000000000000000000000000070400000001000000020000000302000000010101000000\
    01000000000000000001010109030000000200000003";
const ISR_CHANGE: &str = "\
    0105010000000000000000000000000000000000000007010009030000000100000002";
const ISR_AND_ELR_CHANGE: &str = "\
    0105020000000000000000000000000000000000000007020005020000000106050200000002";
const LEADER_CHANGE: &str = "\
    0105010000000000000000000000000000000000000007010104ffffffff";
const FULL_CHANGE: &str = "\
    01050200000000000000000000000000000000000000070800050200000002010400000002020d04000000020000\
    00030000000103050200000001040502000000030501010605020000000108110200000000000000000000000000\
    000009";
const UNREGISTRATION: &str = "\
    01010000000003000000000000000c00";
const REGISTRATION: &str = "\
    01000300000003000000000000000000000000000000000000000000000000010101000000010011020000000000\
    00000000000000000003eb";
const ENTRY: &str = "\
    000000000000002a0000006e0000000702ee058abc00000000000000000000000003e800000000000003e8ffffff\
    ffffffffffffffffffffff0000000178000000016c01050200000000000000000000000000000000000000070200\
    0502000000010605020000000201010000000003000000000000000c0000";
const SNAPSHOT: &str = "\
    000000000000000000000047000000030221ede7c800200000000000000000000003e800000000000003e8ffffff\
    ffffffffffffffffffffff000000012a000000080000000316000000000000000003e80000000000000000000100\
    00006000000003026f0981a100200000000000000000000003e800000000000003e8ffffffffffffffffffffffff\
    ffff000000015c0000000800000006080000010002206f74746c612e6d656d626572736869701c0101ffffffffff\
    ffffffffffffff00000000000000020000009b00000003027c77846d00000000000100000000000003e800000000\
    000003e8ffffffffffffffffffffffffffff0000000238000000012c010200027400000000000000000000000000\
    00000700009601000002018801010302000000000000000000000000000000000000000704000000010000000200\
    00000302000000010101000000010000000000000000010101090300000002000000030000000000000000040000\
    003f00000003028db697cb00200000000000000000000003e800000000000003e8ffffffffffffffffffffffffff\
    ff000000011a00000008000000040600000000";

fn partition(isr: &[i32], elr: &[i32]) -> MetadataRecord {
    let placed = placed(TOPIC, 0, &[1, 2, 3]);
    MetadataRecord::Partition(PartitionRecord { isr: ids(isr), elr: ids(elr), ..placed })
}

fn isr_change(isr: &[i32], elr: &[i32]) -> PartitionChangeRecord {
    let empty = PartitionChangeRecord::new(TOPIC, 0);
    PartitionChangeRecord { isr: Some(ids(isr)), elr: ids(elr), ..empty }
}

fn unregistration() -> MetadataRecord {
    MetadataRecord::UnregisterBroker { broker_id: BrokerId(3), broker_epoch: 12 }
}

fn image() -> MetadataImage {
    let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC });
    MetadataImage::default().apply(&[topic, partition(&[1], &[2, 3])]).unwrap().0
}

#[test]
fn records_are_written_and_read_as_released() {
    let leaderless = PartitionChangeRecord {
        leader: Some(BrokerId(-1)),
        ..PartitionChangeRecord::new(TOPIC, 0)
    };
    let full = PartitionChangeRecord {
        leader: Some(BrokerId(2)),
        replicas: Some(ids(&[2, 3, 1])),
        removing_replicas: Some(ids(&[1])),
        adding_replicas: Some(ids(&[3])),
        leader_recovery_state: Some(1),
        directories: Some(vec![Uuid::from_u128(9)]),
        ..isr_change(&[2], &[1])
    };
    let cases = [
        (PARTITION, partition(&[1, 2, 3], &[])),
        (PARTITION_WITH_ELR, partition(&[1], &[2, 3])),
        (ISR_CHANGE, MetadataRecord::PartitionChange(isr_change(&[1, 2], &[]))),
        (ISR_AND_ELR_CHANGE, MetadataRecord::PartitionChange(isr_change(&[1], &[2]))),
        (LEADER_CHANGE, MetadataRecord::PartitionChange(leaderless)),
        (FULL_CHANGE, MetadataRecord::PartitionChange(full)),
        (UNREGISTRATION, unregistration()),
        (REGISTRATION, broker(3, None)),
    ];
    for (golden, record) in cases {
        let records = [record];
        assert_eq!(encode_records(&records), bytes(golden), "{records:?}");
        assert_eq!(decode_records(&bytes(golden)).unwrap(), records);
    }
}

#[test]
fn a_released_change_replaces_the_elr_exactly_when_it_has_an_isr() {
    let elr_after = |golden| {
        let records = decode_records(&bytes(golden)).unwrap();
        image().apply(&records).unwrap().0.elr(TOPIC, 0).to_vec()
    };
    assert_eq!(elr_after(ISR_CHANGE), []);
    assert_eq!(elr_after(ISR_AND_ELR_CHANGE), ids(&[2]));
    assert_eq!(elr_after(LEADER_CHANGE), ids(&[2, 3]));
}

/// Nodes send each other entries in the form they have in the log.
#[test]
fn an_entry_is_written_and_read_as_released() {
    let change = MetadataRecord::PartitionChange(isr_change(&[1], &[2]));
    let entry = LogEntry::Records(vec![change, unregistration()]);
    assert_eq!(encode_entry(&entry, Offset(42), LeaderEpoch(7), 1_000), bytes(ENTRY));
    assert_eq!(decode_entry(&bytes(ENTRY)).unwrap(), (Offset(42), LeaderEpoch(7), entry));
}

#[test]
fn a_snapshot_is_written_and_read_as_released() {
    let content = SnapshotContent { records: image().to_records(), ..SnapshotContent::default() };
    assert_eq!(encode_snapshot(&content, LeaderEpoch(3), 1_000), bytes(SNAPSHOT));
    assert_eq!(decode_snapshot(&bytes(SNAPSHOT)).unwrap(), content);
}
