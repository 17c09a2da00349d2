//! Tests of which replica leads after the last ISR member may have lost records.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::super::testing::{FixedRng, broker, cluster, context, ids, placed, restart_with};
use super::super::*;
use super::*;
use crate::KnownPartitions;

const TOPIC: Uuid = Uuid::from_u128(1);

/// One partition on brokers 1 to 3, driven through the pipeline so that invariants are checked.
#[derive(Clone)]
struct Cluster(Arc<MetadataImage>);

impl Cluster {
    fn new(min_isr: i32) -> Self {
        Self::at(MetadataLevel::LATEST, min_isr)
    }

    fn at(level: MetadataLevel, min_isr: i32) -> Self {
        let mut this = Self(Arc::new(cluster(3)));
        this.decide(vec![
            level.record(),
            MetadataRecord::Topic(TopicRecord { name: "t".into(), topic_id: TOPIC }),
            MetadataRecord::Partition(placed(TOPIC, 0, &[1, 2, 3])),
        ]);
        this.configure("min.insync.replicas", &min_isr.to_string());
        this
    }

    fn decide(&mut self, records: Vec<MetadataRecord>) {
        let records = decode_records(&encode_records(&records)).unwrap();
        let mut pipeline = Pipeline::<()>::new(Arc::clone(&self.0));
        pipeline.stage(records).unwrap();
        self.0 = Arc::clone(pipeline.tip());
        let snapshot = decode_records(&encode_records(&self.0.to_records())).unwrap();
        assert_eq!(MetadataImage::default().apply(&snapshot).unwrap().0, *self.0);
    }

    fn configure(&mut self, key: &str, value: &str) {
        self.decide(vec![MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: "t".to_owned(),
            name: key.to_owned(),
            value: Some(value.to_owned()),
        })]);
    }

    fn fence(&mut self, brokers: &[i32]) {
        for id in brokers {
            self.decide(fence_brokers(&self.0, &ids(&[*id])));
        }
    }

    /// Restarts a broker whose previous process knew the metadata of `before`.
    fn restart(&mut self, id: i32, condition: LogCondition, before: &Self) {
        let MetadataRecord::RegisterBroker(record) = broker(id, None) else { panic!() };
        let previous = KnownPartitions::new(&before.0, &self.0, BrokerId(id));
        let losses =
            LossReport { previous, running: ids(&[1, 2, 3]), ..LossReport::uniform(condition) };
        self.decide(register_with_losses(&self.0, record, &losses, 1));
    }

    fn report_log(&mut self, id: i32, log: impl Into<Option<LogExtent>>) {
        let [request] = self.0.report_requests(BrokerId(id)).try_into().unwrap();
        let reports = [LogReport { request, log: log.into() }];
        self.decide(recover_replicas(&self.0, BrokerId(id), Uuid::nil(), &reports));
    }

    fn report(&mut self, id: i32, epoch: i32, end: i64) {
        self.report_log(id, extent(0, epoch, end));
    }

    /// The leader's responses to its bound requests, for a log of epoch 0 that ends at `end`.
    fn bound_reports(&self, end: i64) -> Vec<BoundReport> {
        let requests = self.0.bound_requests(BrokerId(self.leader())).into_iter();
        requests.map(|request| BoundReport { request, log: extent(0, 0, end) }).collect()
    }

    fn record_bounds(&mut self, end: i64) {
        self.decide(record_log_bounds(&self.0, &self.bound_reports(end)));
        assert_eq!(self.bound_reports(end), []);
    }

    fn elect_due(&mut self) {
        assert!(self.0.has_due_recovery(BrokerId(1)));
        self.decide(recover_replicas(&self.0, BrokerId(1), Uuid::nil(), &[]));
    }

    fn end_merge(&mut self) {
        self.decide(end_merges(&self.0, &self.0.pending_merges(BrokerId(self.leader()))));
    }

    fn merge(&self) -> PendingMerge {
        let [merge] = self.0.pending_merges(BrokerId(self.leader())).try_into().unwrap();
        merge
    }

    fn leader(&self) -> i32 {
        self.0.partition("t", 0).unwrap().leader.0
    }

    fn isr(&self) -> Vec<BrokerId> {
        self.0.partition("t", 0).unwrap().isr.clone()
    }

    fn blocking(&self) -> Vec<BrokerId> {
        self.0.blocking_replicas(TOPIC, 0)
    }
}

fn extent(start: i64, epoch: i32, end: i64) -> LogExtent {
    let (start, end) = (Offset(start), Offset(end));
    let epochs = (epoch >= 0).then_some(EpochStart { epoch: LeaderEpoch(epoch), start });
    LogExtent {
        start,
        end,
        high_watermark: end,
        epochs: epochs.into_iter().collect(),
        ..LogExtent::default()
    }
}

/// A log of epoch 0 that ends at `end`, with pending batches of `epoch`.
fn with_hole(end: i64, epoch: i32, pending: std::ops::Range<i64>) -> LogExtent {
    let (start, until) = (Offset(pending.start), Offset(pending.end));
    let pending = vec![EpochRange { epoch: LeaderEpoch(epoch), start, end: until }];
    LogExtent { pending, high_watermark: Offset::ZERO, ..extent(0, 0, end) }
}

/// All brokers have restarted at once, in the given order.
fn all_restarted(order: [i32; 3], condition: LogCondition) -> Cluster {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    for id in order {
        cluster.restart(id, condition, &before);
    }
    cluster
}

/// Broker 1 was alone in the ISR and has lost its log; broker 2 is down.
fn waiting_for_2() -> Cluster {
    let mut cluster = Cluster::new(1);
    cluster.fence(&[2, 3]);
    let before = cluster.clone();
    cluster.restart(3, LogCondition::Intact, &before);
    cluster.restart(1, LogCondition::Lost, &before);
    cluster.report(1, -1, 0);
    cluster.report(3, 0, 10);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[2])));
    assert!(!cluster.0.has_due_recovery(BrokerId(1)));
    cluster
}

#[test]
fn the_longest_log_leads_in_whichever_order_the_brokers_return() {
    for condition in [LogCondition::Crashed, LogCondition::Incomplete] {
        for order in [[1, 2, 3], [3, 2, 1], [2, 3, 1], [3, 1, 2]] {
            let mut cluster = all_restarted(order, condition);
            cluster.report(1, 0, 50);
            cluster.report(3, 0, 200);
            assert_eq!(cluster.leader(), -1, "broker 2 has not reported");
            cluster.report(2, 0, 200);
            assert_eq!((cluster.leader(), cluster.isr()), (2, ids(&[2, 3])));
            assert_eq!(cluster.0.recovery(TOPIC, 0), None);
        }
    }
}

fn report_holes(cluster: &mut Cluster) {
    cluster.report_log(1, with_hole(50, 0, 60..300));
    cluster.report(2, 0, 200);
    cluster.report_log(3, with_hole(100, 0, 110..250));
}

/// Broker 2 is elected after a power loss on all, and has yet to merge.
fn merging() -> Cluster {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    report_holes(&mut cluster);
    assert_eq!((cluster.isr(), cluster.merge().sources), (ids(&[2]), ids(&[1, 3])));
    cluster
}

#[test]
fn the_replica_with_the_longest_intact_part_of_the_most_recent_log_merges() {
    for (epoch_start, leader) in [(95, 1), (70, 2)] {
        let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
        cluster.report_log(1, LogExtent { high_watermark: Offset::ZERO, ..extent(0, 0, 120) });
        let mut follower = extent(0, 0, 90);
        if epoch_start < 90 {
            follower.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(epoch_start) });
        }
        cluster.report_log(2, follower);
        cluster.report_log(3, with_hole(50, 1, 95..200));
        let ends: Vec<_> = cluster.merge().lineage.ranges().iter().map(|it| it.end.0).collect();
        assert_eq!((cluster.leader(), ends), (leader, vec![epoch_start, 200]));
    }
}

#[test]
fn being_elected_to_merge_does_not_make_a_stale_tail_committed() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    for _ in 0..2 {
        cluster.report(1, 0, 120);
        cluster.report(2, 0, 10);
        cluster.report_log(3, with_hole(50, 1, 95..200));
        let ends: Vec<_> = cluster.merge().lineage.ranges().iter().map(|it| it.end.0).collect();
        assert_eq!((cluster.leader(), ends), (1, vec![95, 200]));
        cluster.restart(2, LogCondition::Crashed, &cluster.clone());
    }
}

#[test]
fn an_unclean_election_merges_while_the_last_isr_member_is_down() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    [2, 3].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
    cluster.fence(&[1]);
    cluster.report_log(2, with_hole(50, 0, 60..300));
    cluster.report_log(3, with_hole(100, 0, 110..250));
    let mut returned = cluster.clone();
    returned.restart(1, LogCondition::Intact, &before);
    assert_eq!((returned.leader(), returned.0.recovery(TOPIC, 0)), (1, None));

    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[election]).records);
    let merge = cluster.merge();
    assert_eq!((cluster.leader(), merge.sources, merge.is_unclean), (3, ids(&[2]), true));
}

#[test]
fn fewer_power_losses_than_min_insync_replicas_take_no_committed_record() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    [2, 3].into_iter().for_each(|id| cluster.restart(id, LogCondition::Crashed, &before));
    cluster.restart(1, LogCondition::Incomplete, &before);
    cluster.report_log(1, with_hole(50, 0, 60..300));
    [2, 3].into_iter().for_each(|id| cluster.report(id, 0, 200));
    assert!(!cluster.merge().may_lack_committed && merging().merge().may_lack_committed);
}

#[test]
fn raising_min_insync_replicas_after_a_power_loss_adds_no_copies() {
    let mut cluster = Cluster::new(2);
    cluster.fence(&[3]);
    let before = cluster.clone();
    cluster.restart(3, LogCondition::Intact, &before);
    [2, 1].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
    let raised = vec![("min.insync.replicas".to_owned(), ConfigOperation::Set("3".to_owned()))];
    let (kind, alteration) =
        (ResourceType::Topic.code(), Ok(ConfigAlteration::Incremental(raised)));
    let request = ResourceAlteration { kind, name: "t".to_owned(), alteration };
    let decision = alter_configs(&context(&cluster.0, &mut FixedRng::default()), &[request], false);
    cluster.decide(decision.records);
    cluster.report_log(1, with_hole(50, 0, 60..300));
    [2, 3].into_iter().for_each(|id| cluster.report(id, 0, 50));
    assert!(cluster.merge().may_lack_committed);
}

#[test]
fn a_merge_may_lack_abort_markers_if_any_replica_kept_no_journal() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    [1, 2, 3].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
    cluster.report_log(1, LogExtent { may_lack_aborts: true, ..with_hole(50, 0, 260..300) });
    [2, 3].into_iter().for_each(|id| cluster.report(id, 0, 200));
    assert!(cluster.merge().may_lack_aborts && !merging().merge().may_lack_aborts);
}

#[test]
fn an_unclean_election_ends_the_wait_for_coordinators_but_not_the_merge() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    [1, 2, 3].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
    cluster.report_log(1, LogExtent { may_lack_aborts: true, ..with_hole(250, 0, 260..300) });
    [2, 3].into_iter().for_each(|id| cluster.report(id, 0, 200));
    assert!(cluster.merge().sources.is_empty());
    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[election]).records);
    assert!(!cluster.merge().may_lack_aborts);
}

#[test]
fn replicas_that_are_being_added_do_not_count_as_copies_of_committed_records() {
    let mut cluster = Cluster::new(2);
    for target in [&[1][..], &[1, 2, 3]] {
        let target = Some(ids(target));
        let operation = PartitionOperation::Reassign { target, keeps_count: false };
        let reassignment = PartitionAlteration { topic: "t".into(), partition: 0, operation };
        cluster.decide(alter_partitions(&cluster.0, &[reassignment]).records);
    }
    cluster.restart(1, LogCondition::Incomplete, &Cluster(Arc::clone(&cluster.0)));
    cluster.report_log(1, with_hole(50, 0, 60..300));
    [2, 3].into_iter().for_each(|id| cluster.report(id, 0, 10));
    assert!(cluster.merge().may_lack_committed);
}

#[test]
fn an_only_replica_with_pending_batches_merges_before_it_leads() {
    let mut cluster = Cluster::new(1);
    let operation = PartitionOperation::Reassign { target: Some(ids(&[1])), keeps_count: false };
    let reassignment = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[reassignment]).records);
    let MetadataRecord::RegisterBroker(record) = broker(1, None) else { panic!() };
    let pending = [TopicPartition::new("t", 0)].into();
    let losses = LossReport { pending, ..LossReport::default() };
    cluster.decide(register_with_losses(&cluster.0, record, &losses, 1));
    assert_eq!(cluster.leader(), -1);
    cluster.report_log(1, with_hole(50, 0, 60..300));
    assert_eq!(cluster.merge().sources, []);
    cluster.end_merge();
    assert_eq!((cluster.isr(), cluster.0.recovery(TOPIC, 0)), (ids(&[1]), None));
}

#[test]
fn a_merge_is_repeated_if_any_replica_stops_or_crashes() {
    for (id, condition) in [1, 2].into_iter().flat_map(|id| {
        [LogCondition::Intact, LogCondition::Crashed, LogCondition::Incomplete].map(|it| (id, it))
    }) {
        let mut cluster = merging();
        let (before, stale) = (cluster.clone(), cluster.0.pending_merges(BrokerId(2)));
        if condition == LogCondition::Intact {
            cluster.decide(controlled_shutdown(&cluster.0, BrokerId(id)));
            assert_eq!(cluster.blocking(), ids(&[id]));
        }
        cluster.restart(id, condition, &before);
        assert_eq!((cluster.leader(), cluster.isr()), (-1, ids(&[])));
        assert_eq!(cluster.0.elr(TOPIC, 0), []);
        report_holes(&mut cluster);
        assert_eq!(end_merges(&cluster.0, &stale), []);
        assert_eq!(cluster.merge().lineage, before.merge().lineage);
    }
}

#[test]
fn a_merge_needs_a_replica_that_stopped_after_its_report() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    cluster.report_log(1, with_hole(50, 0, 60..220));
    cluster.fence(&[1]);
    cluster.report_log(2, with_hole(200, 0, 230..300));
    cluster.report(3, 0, 100);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[1])));
}

#[test]
fn an_elr_member_makes_a_merge_needless() {
    let mut cluster = Cluster::new(2);
    cluster.fence(&[3, 2]);
    let before = cluster.clone();
    cluster.restart(1, LogCondition::Incomplete, &before);
    cluster.restart(2, LogCondition::Intact, &before);
    cluster.report_log(1, with_hole(50, 0, 55..70));
    cluster.report(2, 0, 60);
    assert_eq!((cluster.leader(), cluster.0.recovery(TOPIC, 0)), (2, None));
}

#[test]
fn a_merge_delays_a_reassignment_and_an_unclean_election_drops_its_sources() {
    let mut cluster = merging();
    let mut alter = |operation| {
        let alteration = PartitionAlteration { topic: "t".into(), partition: 0, operation };
        cluster.decide(alter_partitions(&cluster.0, &[alteration]).records);
        let partition = cluster.0.partition("t", 0).unwrap();
        (partition.replicas.len(), cluster.0.is_merging(TOPIC, 0))
    };
    let reassign = PartitionOperation::Reassign { target: Some(ids(&[2])), keeps_count: false };
    assert_eq!(alter(reassign), (3, true));
    assert_eq!(alter(PartitionOperation::ElectLeader { unclean: true }), (3, true));
    let forced = cluster.merge();
    assert!(forced.is_unclean && !merging().merge().is_unclean);
    assert_eq!((forced.lineage, forced.sources), (merging().merge().lineage, ids(&[])));
    cluster.end_merge();
    assert_eq!(cluster.0.partition("t", 0).unwrap().replicas, ids(&[2]));
}

#[test]
fn with_unclean_elections_a_merge_uses_the_live_replicas() {
    let mut cluster = merging();
    cluster.configure("unclean.leader.election.enable", "true");
    assert!(!cluster.0.has_due_recovery(BrokerId(1)));
    cluster.fence(&[1]);
    cluster.report(2, 0, 200);
    cluster.report_log(3, with_hole(100, 0, 110..250));
    assert_eq!(cluster.merge().sources, ids(&[3]));
}

#[test]
fn a_later_epoch_beats_a_longer_log() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    cluster.report(1, 0, 300);
    cluster.report(2, 1, 120);
    cluster.report(3, 1, 110);
    assert_eq!(cluster.isr(), ids(&[2]));
}

#[test]
fn a_log_emptied_by_retention_beats_one_that_has_only_deleted_records() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    cluster.report(1, 4, 50);
    cluster.report_log(2, extent(200, -1, 200));
    cluster.report(3, -1, 0);
    assert_eq!(cluster.isr(), ids(&[2]));
}

#[test]
fn a_replica_that_crashed_with_the_others_is_expected_although_it_was_fenced() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    cluster.fence(&[3]);
    cluster.restart(1, LogCondition::Crashed, &before);
    cluster.restart(2, LogCondition::Crashed, &before);
    cluster.report(1, 0, 50);
    let absent = AbsentReplica { was_complete: true, broker: BrokerId(3) };
    assert_eq!(cluster.0.report_requests(BrokerId(2))[0].excludes, Some(absent));
    cluster.restart(3, LogCondition::Crashed, &before);
    cluster.report(3, 0, 200);
    assert_eq!(cluster.0.report_requests(BrokerId(2))[0].excludes, None);
    cluster.report(2, 0, 50);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn only_a_mere_crash_lets_the_last_replica_lead_without_those_that_were_behind() {
    for (condition, leader) in [(LogCondition::Crashed, 1), (LogCondition::Incomplete, -1)] {
        let mut cluster = Cluster::new(1);
        cluster.fence(&[2, 3]);
        cluster.restart(1, condition, &cluster.clone());
        let requests = cluster.0.report_requests(BrokerId(1));
        assert_eq!(requests[0].excludes.map(|it| it.was_complete), (leader == 1).then_some(false));
        cluster.report(1, 0, 200);
        assert_eq!(cluster.leader(), leader);
    }
}

#[test]
fn a_dead_replica_is_awaited_only_if_no_log_reaches_its_bound() {
    let uncommitted =
        |epoch, end| LogExtent { high_watermark: Offset::ZERO, ..extent(0, epoch, end) };
    for (log, is_reached) in [
        (uncommitted(0, 100), true),
        (extent(0, 9, 500), true),
        (uncommitted(0, 99), false),
        (uncommitted(1, 100), false),
        (with_hole(50, 0, 60..300), false),
    ] {
        let mut cluster = Cluster::new(2);
        cluster.fence(&[3]);
        cluster.record_bounds(100);
        let before = cluster.clone();
        [1, 2].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
        cluster.report(1, 0, 10);
        assert_eq!(cluster.blocking(), [], "the next report may make the election a clean one");
        cluster.report_log(2, log.clone());
        let expected = if is_reached { (2, ids(&[])) } else { (-1, ids(&[3])) };
        assert_eq!((cluster.leader(), cluster.blocking()), expected, "{log:?}");
    }
}

/// Broker 2 led epoch 1 and left the ISR. The others then committed offsets 100 to 109 of epoch 0.
#[test]
fn a_dead_replica_is_awaited_if_the_log_that_reaches_its_bound_would_be_overwritten() {
    let committed = LogExtent { high_watermark: Offset(100), ..extent(0, 0, 110) };
    let mut diverged = committed.clone();
    diverged.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(100) });
    for condition in [LogCondition::Incomplete, LogCondition::Restored] {
        let mut cluster = Cluster::new(1);
        cluster.fence(&[2, 3]);
        cluster.record_bounds(110);
        let before = cluster.clone();
        cluster.restart(1, condition, &before);
        cluster.restart(2, LogCondition::Intact, &before);
        cluster.report_log(1, committed.clone());
        cluster.report_log(2, diverged.clone());
        if condition == LogCondition::Restored {
            assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[3])));
            cluster.restart(3, LogCondition::Intact, &before);
            cluster.report_log(3, committed.clone());
        }
        assert_eq!(cluster.leader(), 1, "{condition:?}");
    }
}

/// Broker 2 has the longer log of epoch 0 that an unclean election has given up.
#[test]
fn a_high_watermark_of_an_earlier_epoch_reaches_no_bound() {
    let mut cluster = Cluster::new(1);
    cluster.fence(&[2, 3]);
    let mut reports = cluster.bound_reports(100);
    for report in &mut reports {
        report.log = extent(0, 1, 100);
    }
    cluster.decide(record_log_bounds(&cluster.0, &reports));
    let before = cluster.clone();
    cluster.restart(1, LogCondition::Lost, &before);
    cluster.restart(2, LogCondition::Intact, &before);
    cluster.report(1, -1, 0);
    cluster.report(2, 0, 200);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[3])));
    cluster.restart(3, LogCondition::Intact, &before);
    cluster.report(3, 1, 100);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn the_partition_is_not_left_to_a_dead_elr_member_that_has_nothing_more() {
    let mut cluster = Cluster::new(2);
    cluster.fence(&[3, 2]);
    cluster.record_bounds(100);
    let before = cluster.clone();
    cluster.fence(&[1]);
    cluster.restart(1, LogCondition::Incomplete, &before);
    cluster.report(1, 0, 100);
    assert_eq!(cluster.leader(), 1);
}

#[test]
fn a_bound_is_void_once_its_broker_has_registered_again() {
    let mut cluster = Cluster::new(2);
    cluster.fence(&[3]);
    let stale = cluster.bound_reports(100);
    cluster.record_bounds(100);
    let before = cluster.clone();
    cluster.restart(3, LogCondition::Intact, &before);
    cluster.fence(&[3]);
    assert_eq!(record_log_bounds(&cluster.0, &stale), []);
    [1, 2].into_iter().for_each(|id| cluster.restart(id, LogCondition::Incomplete, &before));
    [1, 2].into_iter().for_each(|id| cluster.report(id, 0, 100));
    assert_eq!(cluster.blocking(), ids(&[3]));
}

#[test]
fn an_elr_member_is_awaited_and_then_no_other_replica_is() {
    let mut cluster = Cluster::new(2);
    cluster.fence(&[3, 2]);
    let before = cluster.clone();
    cluster.restart(1, LogCondition::Incomplete, &before);
    cluster.report(1, 0, 210);
    assert_eq!(cluster.blocking(), ids(&[2, 3]));
    cluster.restart(2, LogCondition::Intact, &before);
    cluster.report(2, 0, 200);
    assert_eq!(cluster.leader(), 1, "its log also has the records written with acks=1");
}

#[test]
fn the_best_replica_is_awaited_if_it_goes_down_after_its_report() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    cluster.report(1, 0, 200);
    cluster.fence(&[1]);
    cluster.report(2, 0, 50);
    cluster.report(3, 0, 60);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[1])));

    let mut clean = cluster.clone();
    clean.restart(1, LogCondition::Intact, &cluster);
    clean.elect_due();
    assert_eq!(clean.leader(), 1);

    cluster.restart(1, LogCondition::Lost, &cluster.clone());
    cluster.report(1, -1, 0);
    assert_eq!(cluster.leader(), 3, "the earlier report of broker 1 no longer counts");
}

#[test]
fn each_way_out_of_waiting_elects_the_best_live_replica() {
    let mut unregistered = waiting_for_2();
    unregistered.decide(unregister_broker(&unregistered.0, BrokerId(2)).records);
    unregistered.elect_due();

    let mut enabled = waiting_for_2();
    enabled.configure("unclean.leader.election.enable", "true");
    enabled.elect_due();

    let mut requested = waiting_for_2();
    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    requested.decide(alter_partitions(&requested.0, &[election]).records);

    assert_eq!([unregistered.leader(), enabled.leader(), requested.leader()], [3; 3]);
}

#[test]
fn an_unclean_election_compares_logs_while_the_isr_is_down() {
    let mut cluster = Cluster::new(1);
    cluster.fence(&[3, 2, 1]);
    let before = cluster.clone();
    cluster.restart(2, LogCondition::Incomplete, &before);
    cluster.restart(3, LogCondition::Intact, &before);
    cluster.report(2, 0, 10);
    cluster.report(3, 0, 90);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[1])));
    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[election]).records);
    assert_eq!(cluster.leader(), 3, "broker 2 left the ISR later, but has less");
}

#[test]
fn reports_of_another_process_or_epoch_are_ignored() {
    let cluster = all_restarted([1, 2, 3], LogCondition::Crashed);
    let [request] = cluster.0.report_requests(BrokerId(1)).try_into().unwrap();
    let report = LogReport { request: request.clone(), log: Some(extent(0, 0, 9)) };
    assert_eq!(recover_replicas(&cluster.0, BrokerId(1), Uuid::max(), &[report]), []);
    let request = ReportRequest { leader_epoch: LeaderEpoch(0), ..request };
    let report = LogReport { request, log: Some(extent(0, 0, 9)) };
    assert_eq!(recover_replicas(&cluster.0, BrokerId(1), Uuid::nil(), &[report]), []);
}

#[test]
fn a_leader_that_lacks_records_resigns() {
    let resign = |cluster: &mut Cluster| {
        let partition = cluster.0.partition("t", 0).unwrap();
        let change = IsrChange {
            topic_id: TOPIC,
            partition: 0,
            leader_epoch: partition.leader_epoch,
            from: partition.isr.clone(),
            to: Vec::new(),
            joining_epoch: None,
        };
        cluster.decide(alter_isr(&cluster.0, partition.leader, &[change]));
    };
    let mut cluster = Cluster::new(1);
    resign(&mut cluster);
    assert_eq!((cluster.leader(), cluster.isr()), (2, ids(&[2, 3])));
    cluster.fence(&[3]);
    resign(&mut cluster);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[3])));
}

#[test]
fn a_crashed_replica_does_not_leave_the_partition_to_one_that_may_never_return() {
    let (mut cluster, before) = (Cluster::new(2), Cluster::new(2));
    for id in [1, 2] {
        let MetadataRecord::RegisterBroker(record) = broker(id, None) else { panic!() };
        let previous = KnownPartitions::new(&before.0, &cluster.0, BrokerId(id));
        let running = ids(&[1, 2]);
        let losses = LossReport { previous, running, ..LossReport::uniform(LogCondition::Crashed) };
        cluster.decide(register_with_losses(&cluster.0, record, &losses, 1));
    }
    cluster.report(1, 0, 200);
    let absent = AbsentReplica { was_complete: true, broker: BrokerId(3) };
    let excludes = cluster.0.report_requests(BrokerId(2))[0].excludes;
    assert_eq!(excludes, Some(absent), "also before broker 3 is fenced");
    cluster.fence(&[3]);
    cluster.report(2, 0, 200);
    assert_eq!(cluster.isr(), ids(&[1, 2]));
}

/// Broker 2 led epoch 1 and left the ISR. The others then committed offsets 100 to 109 of epoch 0.
#[test]
fn uncommitted_records_of_a_higher_epoch_lose_against_a_later_isr_member() {
    let branch = |high_watermark| {
        let mut log = LogExtent { high_watermark: Offset(high_watermark), ..extent(0, 0, 101) };
        log.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(100) });
        log
    };
    // Broker 2 wins if its record is committed, or if the others have only lost it.
    for (high_watermark, others_end, leader) in [(100, 110, 1), (101, 110, 2), (100, 100, 2)] {
        let mut cluster = Cluster::new(2);
        cluster.fence(&[2]);
        let before = cluster.clone();
        for id in [1, 2, 3] {
            cluster.restart(id, LogCondition::Restored, &before);
        }
        cluster.report(1, 0, others_end);
        cluster.report(3, 0, others_end);
        cluster.report_log(2, branch(high_watermark));
        assert_eq!(cluster.leader(), leader);
    }
}

/// Broker 1 has offsets 100 to 109 of epoch 0, broker 2 those of epoch 1, and neither knows that
/// its own are committed. Broker 1 was in the ISR last.
#[test]
fn a_later_isr_member_wins_with_older_records_only_if_its_log_cannot_be_a_backup() {
    let older = LogExtent { high_watermark: Offset(100), ..extent(0, 0, 110) };
    let mut newer = older.clone();
    newer.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(100) });
    let crashed = [LogCondition::Crashed].as_slice();
    let lost_power = [LogCondition::Incomplete].as_slice();
    let restored = [LogCondition::Restored].as_slice();
    let restored_and_restarted = [LogCondition::Restored, LogCondition::Intact].as_slice();
    let remounted = [LogCondition::MaybeRestored].as_slice();
    let lost_power_and_remounted = [lost_power, remounted].concat();
    let lost_power_and_restored = [lost_power, restored].concat();
    for (starts, leader) in [
        (crashed, 1),
        (lost_power, 1),
        (restored, 2),
        (restored_and_restarted, 2),
        (remounted, 2),
        (lost_power_and_remounted.as_slice(), 1),
        (lost_power_and_restored.as_slice(), 2),
    ] {
        let mut cluster = Cluster::new(1);
        cluster.fence(&[3, 2]);
        let before = cluster.clone();
        for condition in starts {
            cluster.restart(1, *condition, &before);
        }
        cluster.restart(2, LogCondition::Crashed, &before);
        cluster.restart(3, LogCondition::Crashed, &before);
        cluster.report_log(1, older.clone());
        cluster.report_log(2, newer.clone());
        cluster.report(3, 0, 50);
        assert_eq!(cluster.leader(), leader, "{starts:?}");
    }
}

/// Broker 1 seems to have lost power, but its metadata shows when its volume was last written.
#[test]
fn a_snapshot_rules_out_only_replicas_that_it_saw_leave_the_isr() {
    let older = LogExtent { high_watermark: Offset(100), ..extent(0, 0, 110) };
    let mut newer = older.clone();
    newer.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(100) });
    for ([seen, missed], leader) in [([2, 3], 1), ([3, 2], 2)] {
        let mut cluster = Cluster::new(1);
        cluster.fence(&[seen]);
        let snapshot = cluster.clone();
        cluster.fence(&[missed]);
        cluster.restart(1, LogCondition::Incomplete, &snapshot);
        // A second start has newer metadata, but the same log.
        let caught_up = cluster.clone();
        for id in [1, 2, 3] {
            cluster.restart(id, LogCondition::Incomplete, &caught_up);
        }
        cluster.report_log(1, older.clone());
        cluster.report_log(2, newer.clone());
        cluster.report(3, 0, 50);
        assert_eq!(cluster.leader(), leader);
    }
}

#[test]
fn a_backup_is_suspect_although_the_partition_had_a_leader_when_it_was_restored() {
    let mut cluster = Cluster::new(1);
    cluster.fence(&[3, 2]);
    let before = cluster.clone();
    cluster.restart(2, LogCondition::Restored, &before);
    cluster.restart(3, LogCondition::Crashed, &before);
    cluster.restart(1, LogCondition::Lost, &before);
    let older = LogExtent { high_watermark: Offset(100), ..extent(0, 0, 110) };
    let mut newer = older.clone();
    newer.epochs.push(EpochStart { epoch: LeaderEpoch(1), start: Offset(100) });
    cluster.report(1, -1, 0);
    cluster.report_log(2, older);
    cluster.report_log(3, newer);
    assert_eq!(cluster.leader(), 3);
}

#[test]
fn a_log_that_cannot_be_opened_is_named_and_never_elected() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    cluster.report(1, 0, 50);
    cluster.report(2, 0, 60);
    cluster.report_log(3, None);
    assert_eq!((cluster.leader(), cluster.blocking()), (-1, ids(&[3])));
    let mut repaired = cluster.clone();
    repaired.report(3, 0, 200);
    let operation = PartitionOperation::ElectLeader { unclean: true };
    let election = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[election]).records);
    assert_eq!((repaired.leader(), cluster.leader()), (3, 2));
}

#[test]
fn an_election_completes_the_reassignment_that_it_satisfies() {
    let mut cluster = all_restarted([1, 2, 3], LogCondition::Incomplete);
    let operation = PartitionOperation::Reassign { target: Some(ids(&[1])), keeps_count: false };
    let reassignment = PartitionAlteration { topic: "t".into(), partition: 0, operation };
    cluster.decide(alter_partitions(&cluster.0, &[reassignment]).records);
    (1..=3).for_each(|id| cluster.report(id, -1, 0));
    assert_eq!(cluster.0.partition("t", 0).unwrap().replicas, ids(&[1]));
}

#[test]
fn a_power_loss_that_the_initial_level_has_recorded_is_recovered_after_the_rise() {
    let before = Cluster::at(MetadataLevel::INITIAL, 2);
    let mut live = before.clone();
    (1..=3).for_each(|id| live.restart(id, LogCondition::Incomplete, &before));
    let mut records = live.0.to_records();
    for record in &mut records {
        if let MetadataRecord::Partition(it) = record {
            // The first release with clusters drops these fields from its snapshots.
            (it.recovery, it.isr_exits) = (None, Vec::new());
        }
    }
    let loaded = Cluster(Arc::new(MetadataImage::default().apply(&records).unwrap().0));
    let mut forwarded = Cluster::at(MetadataLevel::INITIAL, 2);
    for id in 1..=3 {
        let mut records = restart_with(&forwarded.0, id, LogCondition::Incomplete);
        for record in &mut records {
            if let MetadataRecord::PartitionChange(it) = record {
                // As the active controller, it also drops these from the entries of others.
                (it.recovery, it.suspect) = (None, None);
            }
        }
        forwarded.decide(records);
    }
    for mut cluster in [live, loaded, forwarded] {
        cluster.decide(crate::raise_to_floor(&cluster.0, None));
        let (epoch, start, end) = (LeaderEpoch(0), Offset(12), Offset(20));
        let pending = vec![EpochRange { epoch, start, end }];
        cluster.report_log(3, LogExtent { pending, ..extent(0, 0, 5) });
        cluster.report(1, 0, 8);
        assert!(!cluster.0.partition("t", 0).unwrap().has_leader());
        cluster.report(2, 0, 10);
        let [merge] = cluster.0.pending_merges(BrokerId(2)).try_into().unwrap();
        assert!(merge.may_lack_committed && merge.sources == ids(&[3]), "{merge:?}");
    }
}
