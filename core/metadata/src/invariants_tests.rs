//! Tests that violations are caught in decisions, tolerated in a log, and never decided.

use ottla_wire::base::{LeaderEpoch, Offset};
use proptest::prelude::*;
use uuid::Uuid;

use super::super::testing::{broker, cluster, ids, placed, restart_with};
use super::super::*;
use super::*;

const TOPIC: Uuid = Uuid::from_u128(1);

/// Five brokers and one partition.
fn image_with(partition: PartitionRecord) -> MetadataImage {
    let topic = MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC });
    cluster(5).apply(&[topic, MetadataRecord::Partition(partition)]).unwrap().0
}

/// Submits a decision as the controller does, and returns the resulting image.
fn decide(image: &MetadataImage, records: Vec<MetadataRecord>) -> MetadataImage {
    let mut pipeline = Pipeline::<()>::new(image.clone().into());
    pipeline.stage(records).unwrap();
    (**pipeline.tip()).clone()
}

fn decide_change(edit: impl FnOnce(&mut PartitionChangeRecord)) {
    let mut record = PartitionChangeRecord::new(TOPIC, 0);
    edit(&mut record);
    decide(&image_with(placed(TOPIC, 0, &[1, 2])), vec![MetadataRecord::PartitionChange(record)]);
}

#[test]
#[should_panic(expected = "the leader is not in the ISR")]
fn a_leader_outside_the_isr_is_caught() {
    decide_change(|record| record.isr = Some(ids(&[2])));
}

#[test]
#[should_panic(expected = "the leader is fenced")]
fn a_leader_that_keeps_its_partition_when_it_is_fenced_is_caught() {
    let image = image_with(placed(TOPIC, 0, &[1, 2]));
    let mut records = fence_brokers(&image, &ids(&[1]));
    records.truncate(1);
    decide(&image, records);
}

#[test]
#[should_panic(expected = "an ISR member is not a replica")]
fn an_isr_outside_the_replicas_is_caught() {
    decide_change(|record| record.replicas = Some(ids(&[1, 3])));
}

#[test]
#[should_panic(expected = "the ISR and the ELR overlap")]
fn a_replica_in_both_isr_and_elr_is_caught() {
    decide_change(|record| (record.isr, record.elr) = (Some(ids(&[1, 2])), ids(&[2])));
}

#[test]
#[should_panic(expected = "the leader epoch decreases")]
fn a_lower_leader_epoch_is_caught() {
    let first = placed(TOPIC, 0, &[1]);
    let later = PartitionRecord { leader_epoch: LeaderEpoch(4), ..first.clone() };
    decide(&image_with(later), vec![MetadataRecord::Partition(first)]);
}

#[test]
#[should_panic(expected = "the broker epoch decreases")]
fn a_lower_broker_epoch_is_caught() {
    let stale = RegisterBrokerRecord { broker_id: BrokerId(1), ..Default::default() };
    decide(&cluster(1), vec![MetadataRecord::RegisterBroker(stale)]);
}

/// One random controller operation: `kind` selects it in `records_of`, and the other fields are its
/// arguments.
#[derive(Clone, Debug)]
struct Step {
    kind: u8,
    broker: i32,
    brokers: Vec<i32>,
    flag: bool,
}

fn brokers() -> impl Strategy<Value = Vec<i32>> {
    prop::sample::subsequence(vec![1, 2, 3, 4, 5], 0..=4).prop_shuffle()
}

fn steps() -> impl Strategy<Value = Vec<Step>> {
    let step = (0..25u8, 1..=5, brokers(), any::<bool>());
    let step = step.prop_map(|(kind, broker, brokers, flag)| Step { kind, broker, brokers, flag });
    prop::collection::vec(step, 0..60)
}

fn records_of(image: &MetadataImage, step: &Step) -> Vec<MetadataRecord> {
    let (id, others) = (BrokerId(step.broker), ids(&step.brokers));
    let partition = image.partition("t", 0).unwrap();
    let alter = |operations: &[PartitionOperation]| {
        let alteration =
            |operation| PartitionAlteration { topic: "t".into(), partition: 0, operation };
        let alterations: Vec<_> = operations.iter().cloned().map(alteration).collect();
        alter_partitions(image, &alterations).records
    };
    let reassign = |target| PartitionOperation::Reassign { target, keeps_count: false };
    let isr_change = |to: Vec<BrokerId>| IsrChange {
        topic_id: TOPIC,
        partition: 0,
        leader_epoch: partition.leader_epoch,
        from: partition.isr.clone(),
        to,
        joining_epoch: image.broker(id).map(|broker| broker.epoch),
    };
    let shrink = isr_change(partition.isr.iter().copied().filter(|it| *it != id).collect());
    let expand = isr_change(shrink.to.iter().copied().chain([id]).collect());
    let configure = |key: &str, value: String| {
        let record = ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: "t".to_owned(),
            name: key.to_owned(),
            value: Some(value),
        };
        vec![MetadataRecord::Config(record)]
    };
    let directory = Uuid::from_u128(1 + u128::from(step.flag));
    match step.kind {
        0 => fence_brokers(image, &others),
        22 => {
            let MetadataRecord::RegisterBroker(record) = broker(id.0, None) else { panic!() };
            register_broker(image, record.controller_only(), step.flag, 1)
        }
        // The brokers have two directories, and either may fail or be chosen.
        23 => log_dirs_failed(image, id, vec![directory]),
        24 => {
            let chosen = DirectoryAssignment { topic_id: TOPIC, partition: 0, directory };
            assign_directories(image, id, &[chosen])
        }
        1 | 2 => {
            let MetadataRecord::RegisterBroker(record) = broker(id.0, None) else { panic!() };
            register_broker(image, record, step.flag, 1)
        }
        3 if step.flag => restart_with(image, id.0, LogCondition::Crashed),
        3 => restart_with(image, id.0, LogCondition::Incomplete),
        4 if step.flag => restart_with(image, id.0, LogCondition::Restored),
        4 => restart_with(image, id.0, LogCondition::Lost),
        5 => alter_isr(image, partition.leader, &[isr_change(Vec::new())]),
        16 => {
            let name = METADATA_LEVEL_FEATURE.to_owned();
            vec![MetadataRecord::FeatureLevel { name, level: MetadataLevel::LATEST.0 }]
        }
        17..=21 => {
            let epochs =
                vec![EpochStart { epoch: LeaderEpoch(step.flag.into()), start: Offset(0) }];
            let log =
                LogExtent { end: Offset(others.len() as i64), epochs, ..LogExtent::default() };
            let log = (step.kind < 21).then_some(log);
            let requests = image.report_requests(id).into_iter();
            let reports: Vec<_> =
                requests.map(|request| LogReport { request, log: log.clone() }).collect();
            recover_replicas(image, id, Uuid::nil(), &reports)
        }
        6 => elect_preferred_leaders(image),
        7 => alter_isr(image, partition.leader, &[expand]),
        8 => alter_isr(image, partition.leader, &[expand, shrink]),
        9 => alter_isr(image, partition.leader, &[shrink]),
        10 => alter(&[reassign(step.flag.then_some(others))]),
        // One request may name a partition several times.
        11 => alter(&[reassign(Some(vec![id])), reassign(Some(others))]),
        12 => alter(&[PartitionOperation::ElectLeader { unclean: step.flag }]),
        13 => unregister_broker(image, id).records,
        14 => configure("min.insync.replicas", step.broker.to_string()),
        _ => configure("unclean.leader.election.enable", step.flag.to_string()),
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn no_sequence_of_decisions_violates_an_invariant(steps in steps()) {
        let mut image = image_with(placed(TOPIC, 0, &[1, 2, 3]));
        for step in &steps {
            image = decide(&image, records_of(&image, step));
            let partition = image.partition_ref(TOPIC, 0).unwrap();
            prop_assert_eq!(violation(partition), None);
            for id in ids(&[1, 2, 3, 4, 5]) {
                prop_assert_eq!(image.topics_on(id).count() == 1, partition.replicas.contains(&id));
            }
        }
        let snapshot = decode_records(&encode_records(&image.to_records())).unwrap();
        prop_assert_eq!(MetadataImage::default().apply(&snapshot).unwrap().0, image);
    }

    #[test]
    fn no_state_from_a_log_causes_a_panic(
        (replicas, isr, elr, adding, removing) in
            (brokers(), brokers(), brokers(), brokers(), brokers()),
        leader in -1..=5,
        epoch in prop::sample::select(vec![0, i32::MAX]),
        steps in steps(),
    ) {
        let mut image = image_with(PartitionRecord {
            isr: ids(&isr),
            elr: ids(&elr),
            adding_replicas: ids(&adding),
            removing_replicas: ids(&removing),
            leader: BrokerId(leader),
            leader_epoch: LeaderEpoch(epoch),
            partition_epoch: epoch,
            ..placed(TOPIC, 0, &replicas)
        });
        for step in &steps {
            image = decide(&image, records_of(&image, step));
        }
    }
}
