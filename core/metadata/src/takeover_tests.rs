//! Tests of which replica leads after the takeover of a Kafka cluster.

use std::sync::Arc;

use super::super::testing::ids;
use super::super::*;
use super::*;
use crate::KnownPartitions;

const NONE: i32 = -1;

/// One partition on brokers 1 to 3, driven through the pipeline so that invariants are checked.
struct Cluster(Arc<MetadataImage>);

impl Cluster {
    /// Broker 1 takes over. Unclean elections are enabled, which must change nothing.
    fn taken_over(isr: &[i32]) -> Self {
        let partition = KafkaPartition {
            replicas: ids(&[1, 2, 3]),
            isr: ids(isr),
            leader_epoch: LeaderEpoch(7),
            ..KafkaPartition::default()
        };
        let unclean = [("unclean.leader.election.enable".to_owned(), "true".to_owned())];
        let topic = KafkaTopic { name: "t".into(), id: Uuid::max(), partitions: vec![partition] };
        let kafka = KafkaCluster {
            topics: vec![topic],
            configs: [(ConfigResource::topic("t"), unclean.into())].into(),
            next_producer_id: ProducerId(3_000),
            ..KafkaCluster::default()
        };
        let mut this = Self(Arc::default());
        this.decide(take_over(&this.0, BrokerId(1), &kafka, 1));
        this.decide(finish_forming(&this.0, &ids(&[1]), MetadataLevel::LATEST));
        assert_eq!(take_over(&this.0, BrokerId(1), &kafka, 1), []);
        this
    }

    fn decide(&mut self, records: Vec<MetadataRecord>) {
        let records = decode_records(&encode_records(&records)).unwrap();
        let mut pipeline = Pipeline::<()>::new(Arc::clone(&self.0));
        pipeline.stage(records).unwrap();
        self.0 = Arc::clone(pipeline.tip());
    }

    fn start(&mut self, id: i32, condition: LogCondition) {
        let record = RegisterBrokerRecord { broker_id: BrokerId(id), ..Default::default() };
        let previous = KnownPartitions::new(&self.0, &self.0, BrokerId(id));
        let losses = LossReport { previous, ..LossReport::uniform(condition) };
        self.decide(register_with_losses(&self.0, record, &losses, 1));
    }

    /// Reports a log in an old message format, which has no epochs.
    fn report(&mut self, id: i32, end: i64, committed: i64) {
        let [request] = self.0.report_requests(BrokerId(id)).try_into().unwrap();
        let (end, high_watermark) = (Offset(end), Offset(committed));
        let log = Some(LogExtent { end, high_watermark, ..LogExtent::default() });
        let reports = [LogReport { request, log }];
        self.decide(recover_replicas(&self.0, BrokerId(id), Uuid::nil(), &reports));
        self.decide(elect_preferred_leaders(&self.0));
    }

    fn partition(&self) -> &PartitionImage {
        self.0.partition("t", 0).unwrap()
    }

    fn leader(&self) -> i32 {
        self.partition().leader.0
    }
}

#[test]
fn a_partition_waits_for_the_last_member_of_kafkas_isr() {
    let mut cluster = Cluster::taken_over(&[3]);
    assert_eq!(cluster.0.metadata_level(), MetadataLevel::LATEST);
    assert_eq!(cluster.0.next_producer_id(), ProducerId(3_000));
    for id in [1, 2] {
        cluster.start(id, LogCondition::Crashed);
        cluster.report(id, 10, 10);
        assert_eq!(cluster.leader(), NONE);
    }
    cluster.start(3, LogCondition::Intact);
    assert_eq!((cluster.leader(), &cluster.partition().isr), (3, &ids(&[3])));
    assert!(cluster.partition().leader_epoch > LeaderEpoch(7));
}

#[test]
fn a_longer_log_from_outside_the_isr_leads_only_if_its_records_were_committed() {
    for (committed, leader) in [(10, 2), (15, 1)] {
        let mut cluster = Cluster::taken_over(&[2, 3]);
        cluster.start(1, LogCondition::Crashed);
        cluster.report(1, 20, committed);
        cluster.start(2, LogCondition::Crashed);
        let [request] = cluster.0.report_requests(BrokerId(2)).try_into().unwrap();
        let absent = AbsentReplica { was_complete: true, broker: BrokerId(3) };
        assert_eq!((cluster.leader(), request.excludes), (NONE, Some(absent)));
        cluster.report(2, 12, 10);
        assert_eq!(cluster.leader(), leader);
    }
}

#[test]
fn an_isr_member_that_arrives_with_an_empty_disk_does_not_lead() {
    let mut cluster = Cluster::taken_over(&[1]);
    for (id, condition, end) in [(1, LogCondition::Lost, 0), (2, LogCondition::Crashed, 5)] {
        cluster.start(id, condition);
        cluster.report(id, end, 0);
    }
    assert_ne!(cluster.leader(), 1);
}

#[test]
fn without_kafkas_isr_all_logs_are_compared() {
    let mut cluster = Cluster::taken_over(&[]);
    for (id, end) in [(1, 5), (2, 9), (3, 7)] {
        assert_eq!(cluster.leader(), NONE);
        cluster.start(id, LogCondition::Crashed);
        cluster.report(id, end, 0);
    }
    assert_eq!(cluster.leader(), 2);
}
