//! Tests of the balancer against the real controller decisions, with modelled disks.

use std::collections::{BTreeMap, BTreeSet};

use ottla_metadata::reports::BalancerReport;
use ottla_metadata::{
    COMMAND_RATE, ConfigRecord, ConfigResource, IsrChange, MetadataImage, MetadataRecord,
    PartitionAlteration, PartitionImage, PartitionOperation, PartitionRecord, RegisterBrokerRecord,
    ResourceType, TopicRecord, alter_isr, alter_partitions, apply_balancer_changes, decode_records,
    encode_records, fence_brokers, initial_balancer_mode, register_broker,
};
use ottla_wire::base::{BrokerId, TopicId, TopicPartition};

use super::*;

const GB: u64 = 1_000_000_000;
const DISK_BYTES: u64 = 1_000 * GB;
const MINUTE: u64 = 60;

#[derive(Default)]
struct Rig {
    now_ms: u64,
    image: MetadataImage,
    balancer: Balancer,
    report: BalancerReport,
    sizes: BTreeMap<TopicPartition, u64>,
    /// The bytes of other programs on each broker's disk.
    foreign: BTreeMap<i32, u64>,
    /// The bytes of removed replicas, whose files are never deleted.
    deleted: BTreeMap<i32, u64>,
    silent: BTreeSet<i32>,
    is_copying_held: bool,
    copied_bytes: u64,
}

impl Rig {
    /// A new cluster whose topic `t` has 12 partitions of 10 GB with three replicas.
    fn new(brokers: i32) -> Self {
        let mut rig = Self::default();
        rig.apply(initial_balancer_mode(&rig.image));
        (1..=brokers).for_each(|id| rig.start(id, None));
        rig.create("t", &[10 * GB; 12]);
        rig
    }

    fn apply(&mut self, records: impl IntoIterator<Item = MetadataRecord>) {
        self.image = self.image.apply(&Vec::from_iter(records)).unwrap().0;
    }

    fn start(&mut self, id: i32, rack: Option<i32>) {
        let registration = RegisterBrokerRecord {
            broker_id: BrokerId(id),
            rack: rack.map(|it| it.to_string()),
            features: RegisterBrokerRecord::features_of_this_build(),
            ..Default::default()
        };
        self.apply(register_broker(&self.image, registration, false, 2));
    }

    fn stop(&mut self, id: i32) {
        self.apply(fence_brokers(&self.image, &[BrokerId(id)]));
    }

    fn set(&mut self, key: &str, value: &str) {
        self.apply([MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Broker.code(),
            resource_name: String::new(),
            name: key.to_owned(),
            value: Some(value.to_owned()),
        })]);
    }

    fn create(&mut self, name: &str, sizes: &[u64]) {
        let topic_id = TopicId::from_u128(self.image.topic_count() as u128 + 100);
        self.apply([MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id })]);
        let brokers: Vec<_> = self.image.brokers().map(|it| it.id).collect();
        for (size, partition_id) in sizes.iter().zip(0..) {
            let replicas: Vec<_> =
                brokers.iter().copied().cycle().skip(self.sizes.len()).take(3).collect();
            self.sizes.insert(TopicPartition::new(name, partition_id), *size);
            self.apply([MetadataRecord::Partition(PartitionRecord::new(
                topic_id,
                partition_id,
                replicas,
            ))]);
        }
    }

    /// An operator starts or cancels a reassignment.
    fn reassign(&mut self, partition: i32, target: Option<[i32; 3]>) {
        let target = target.map(|ids| ids.map(BrokerId).to_vec());
        let operation = PartitionOperation::Reassign { target, keeps_count: true };
        let alteration = PartitionAlteration { topic: "t".into(), partition, operation };
        self.apply(alter_partitions(&self.image, &[alteration]).records);
    }

    fn state(&self, at: &TopicPartition) -> &PartitionImage {
        self.image.partition(&at.topic, at.partition).unwrap()
    }

    fn logs(&self, id: i32) -> Vec<LogReport> {
        let hosted =
            self.sizes.iter().filter(|(at, _)| self.state(at).replicas.contains(&BrokerId(id)));
        let is_new = |at| self.state(at).adding_replicas.contains(&BrokerId(id));
        hosted.map(|(at, size)| LogReport::new(at, if is_new(at) { 0 } else { *size })).collect()
    }

    fn bytes_on(&self, id: i32) -> u64 {
        self.logs(id).iter().map(|it| it.bytes).sum()
    }

    fn describe(&self, id: i32) -> Result<Vec<DirReport>, String> {
        if self.silent.contains(&id) {
            return Err("timed out".to_owned());
        }
        let deleted_bytes = self.deleted.get(&id).copied().unwrap_or(0);
        let used = self.bytes_on(id) + deleted_bytes + self.foreign.get(&id).unwrap_or(&0);
        Ok(vec![DirReport {
            total_bytes: DISK_BYTES,
            free_bytes: DISK_BYTES - used,
            deleted_bytes,
            logs: self.logs(id),
            ..DirReport::default()
        }])
    }

    /// Lets one replica join its ISR, so that rounds see the other moves in progress.
    fn catch_up(&mut self) -> Option<()> {
        let (at, joining) = self.sizes.keys().find_map(|at| {
            let state = Some(self.state(at)).filter(|it| it.has_leader())?;
            let mut behind = state.replicas.iter().filter(|id| !state.isr.contains(id));
            Some((at.clone(), *behind.find(|id| self.image.is_alive(**id))?))
        })?;
        let state = self.state(&at).clone();
        let change = IsrChange {
            topic_id: self.image.topic(&at.topic)?.id,
            partition: at.partition,
            leader_epoch: state.leader_epoch,
            from: state.isr.clone(),
            to: state.isr.iter().copied().chain([joining]).collect(),
            joining_epoch: Some(self.image.broker(joining)?.epoch),
        };
        self.apply(alter_isr(&self.image, state.leader, &[change]));
        assert!(self.state(&at).isr.len() >= state.isr.len());
        if state.adding_replicas.contains(&joining) {
            self.copied_bytes += self.sizes[&at];
            *self.deleted.entry(state.removing_replicas[0].0).or_default() += self.sizes[&at];
        }
        Some(())
    }

    /// Returns the metadata changes of a round, if one is due.
    fn decide(&mut self) -> Vec<ottla_metadata::BalancerChange> {
        let Step::Round { brokers } = self.balancer.observe(self.now_ms, &self.image, true) else {
            return Vec::new();
        };
        let reports = brokers.into_iter().map(|id| (id, self.describe(id.0))).collect();
        let round = self.balancer.round(self.now_ms, &self.image, &reports);
        self.report = round.report;
        let changes = round.actions.into_iter().filter_map(|action| match action {
            Action::Change(change) => Some(change),
            _ => None,
        });
        changes.collect()
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds / 2 {
            let changes = self.decide();
            self.apply(apply_balancer_changes(&self.image, &changes));
            if !self.is_copying_held {
                self.catch_up();
            }
            self.now_ms += 2_000;
        }
    }

    #[track_caller]
    fn assert_waits(&self, text: &str) {
        assert!(self.report.obstacles.iter().any(|it| it.text.contains(text)), "{:?}", self.report);
    }

    /// A cluster of three whose first moves to broker 4 are in progress.
    fn growing() -> Self {
        let mut rig = Self { is_copying_held: true, ..Self::new(3) };
        rig.set("ottla.balancer.mode", "balance");
        rig.start(4, None);
        rig.run(MINUTE);
        assert_eq!((rig.image.balancer_move_count(), rig.report.queued), (2, 7));
        rig
    }
}

#[test]
fn a_dead_broker_is_replaced_after_its_time_except_in_excluded_topics() {
    let mut rig = Rig::new(4);
    rig.create("pinned", &[GB]);
    rig.set("ottla.balancer.excluded.topics", "other, pin*");
    rig.stop(2);
    rig.run(14 * MINUTE);
    rig.assert_waits("broker 2 is down");
    assert_eq!(rig.copied_bytes, 0);
    rig.run(2 * MINUTE);
    assert_eq!((rig.bytes_on(2), rig.copied_bytes), (GB, 90 * GB));
    rig.assert_waits("pinned-0 keeps a replica on a dead broker");
}

#[test]
fn healing_stops_at_the_ceiling_until_that_is_raised() {
    let mut rig = Rig::new(4);
    rig.create("large", &[25 * GB; 32]);
    rig.stop(4);
    rig.run(20 * MINUTE);
    rig.assert_waits("raise ottla.balancer.max.disk.percent");
    assert!((1..=3).all(|id| (775 * GB..=800 * GB).contains(&rig.bytes_on(id))));
    rig.set("ottla.balancer.max.disk.percent", "100");
    rig.run(5 * MINUTE);
    assert_eq!(rig.bytes_on(4), 0);
}

#[test]
fn a_broker_that_keeps_restarting_does_not_prevent_healing() {
    let mut rig = Rig::new(6);
    rig.stop(1);
    for _ in 0..100 {
        rig.stop(6);
        rig.run(4);
        rig.start(6, None);
        rig.run(8);
    }
    assert_eq!(rig.bytes_on(1), 0, "{:?}", rig.report);
}

#[test]
fn nothing_moves_while_over_a_third_of_the_brokers_are_down() {
    let mut rig = Rig::new(5);
    rig.stop(1);
    rig.stop(2);
    rig.run(16 * MINUTE);
    rig.assert_waits("over a third of the brokers are down (2 of 5)");
    assert_eq!(rig.copied_bytes, 0);
    rig.start(6, None);
    rig.run(2 * MINUTE);
    // The two no longer count once they are replaced.
    rig.stop(3);
    rig.run(17 * MINUTE);
    assert_eq!([1, 2, 3].map(|id| rig.bytes_on(id)), [0; 3]);
}

#[test]
fn a_rolling_restart_moves_nothing() {
    let mut rig = Rig::new(4);
    rig.set("ottla.balancer.mode", "balance");
    for id in 1..=4 {
        rig.stop(id);
        rig.run(5 * MINUTE);
        rig.start(id, None);
        rig.run(MINUTE);
    }
    assert_eq!(rig.copied_bytes, 0);
}

#[test]
fn heal_repairs_racks_but_fills_no_broker() {
    let mut rig = Rig::new(3);
    rig.start(4, None);
    rig.run(MINUTE);
    assert_eq!(rig.copied_bytes, 0);
    (1..=4).for_each(|id| rig.start(id, Some(id.max(2))));
    rig.run(2 * MINUTE);
    assert_eq!([3, 4].map(|id| rig.bytes_on(id)), [120 * GB; 2]);
    assert_eq!(rig.copied_bytes, 120 * GB);
}

#[test]
fn relief_goes_from_the_upper_threshold_to_the_lower_one_although_files_linger() {
    let mut rig = Rig::new(4);
    rig.create("more", &[10 * GB; 28]);
    rig.foreign.insert(1, 540 * GB);
    rig.run(MINUTE);
    assert_eq!(rig.copied_bytes, 0);
    rig.foreign.insert(1, 560 * GB);
    rig.run(3 * MINUTE);
    assert_eq!((rig.bytes_on(1), rig.copied_bytes), (190 * GB, 110 * GB));
}

#[test]
fn brokers_that_share_a_nearly_full_disk_are_left_alone() {
    let mut rig = Rig::new(4);
    rig.foreign = (1..=4).map(|id| (id, 650 * GB)).collect();
    rig.deleted = BTreeMap::from([(1, 200 * GB)]);
    (2..=4).for_each(|id| *rig.foreign.entry(id).or_default() += 200 * GB);
    rig.run(2 * MINUTE);
    assert_eq!(rig.copied_bytes, 0);
    assert!(rig.report.obstacles.iter().all(|it| !it.is_alert));
}

#[test]
#[ignore = "gate"]
fn filling_new_brokers_copies_little_more_than_their_share() {
    for (old, all, has_racks) in [(3, 4, false), (3, 6, true), (6, 7, false), (5, 8, false)] {
        let mut rig = Rig::new(old);
        for (count, name) in [(24, "a"), (7, "b"), (1, "c"), (1, "d"), (30, "e")] {
            let sizes: Vec<_> = (0..count).map(|it| (1 + it * 7 % 10) * GB).collect();
            rig.create(name, &sizes);
        }
        rig.set("ottla.balancer.mode", "balance");
        (1..=all).for_each(|id| rig.start(id, has_racks.then_some(id % 3)));
        rig.run(6 * MINUTE);
        assert_eq!(rig.report.moving + rig.report.queued, 0);
        let share = 3 * rig.sizes.values().sum::<u64>() * (all - old) as u64 / all as u64;
        let ratio = rig.copied_bytes as f64 / share as f64;
        println!("{old} to {all} brokers: {ratio:.2} times the new brokers' share");
        assert!((0.8..=1.2).contains(&ratio), "{old} to {all} brokers: {ratio}");
    }
}

#[test]
fn a_broker_without_a_report_gets_nothing() {
    let mut rig = Rig::new(3);
    rig.set("ottla.balancer.mode", "balance");
    rig.start(4, None);
    rig.silent.insert(4);
    rig.run(MINUTE);
    rig.assert_waits("the disks of broker 4 are unknown");
    assert_eq!(rig.copied_bytes, 0);
}

#[test]
fn a_successor_cancels_only_the_balancers_moves_when_their_target_fills() {
    let mut rig = Rig::growing();
    let adopted = rig.report.moves[0].partition;
    rig.reassign(adopted, Some([4, 1, 2]));
    let snapshot = decode_records(&encode_records(&rig.image.to_records())).unwrap();
    rig.image = MetadataImage::default();
    rig.apply(snapshot);
    rig.balancer = Balancer::default();
    rig.foreign.insert(4, 995 * GB);
    rig.run(MINUTE);
    let moves: Vec<_> = rig.report.moves.iter().map(|it| (it.partition, &*it.reason)).collect();
    assert_eq!(moves, [(adopted, "requested")]);
}

#[test]
fn moves_to_a_broker_that_dies_are_reported_and_then_cancelled() {
    let mut rig = Rig::growing();
    rig.stop(4);
    rig.run(6 * MINUTE);
    rig.assert_waits("is not catching up");
    rig.run(10 * MINUTE);
    assert_eq!((rig.report.moving, rig.report.obstacles.len()), (0, 0));
}

#[test]
fn an_operators_cancellation_pauses_the_balancer() {
    let mut rig = Rig::growing();
    (0..12).for_each(|partition| rig.reassign(partition, None));
    rig.run(14 * MINUTE);
    rig.assert_waits("an operator has cancelled a move");
    assert_eq!(rig.report.moving, 0);
    rig.run(2 * MINUTE);
    assert_eq!(rig.report.moving, 2);
}

#[test]
fn a_cancellation_by_a_full_broker_does_not_pause_the_balancer() {
    let mut rig = Rig::growing();
    rig.foreign.insert(4, 999 * GB);
    (0..12).for_each(|partition| rig.reassign(partition, None));
    rig.start(5, None);
    rig.run(MINUTE);
    assert_eq!(rig.report.moving, 2);
}

#[test]
fn a_decision_that_an_operator_overtakes_is_dropped() {
    let mut rig = Rig::new(3);
    rig.start(4, None);
    rig.run(MINUTE);
    rig.set("ottla.balancer.mode", "balance");
    let changes = rig.decide();
    (0..12).for_each(|partition| rig.reassign(partition, Some([3, 2, 1])));
    assert!(!changes.is_empty() && apply_balancer_changes(&rig.image, &changes).is_empty());
}

#[test]
fn the_rate_of_an_interrupted_command_ends_with_its_moves() {
    let mut rig = Rig { is_copying_held: true, ..Rig::new(4) };
    rig.set("ottla.balancer.mode", "off");
    rig.set(COMMAND_RATE, "1000");
    rig.reassign(0, Some([1, 2, 4]));
    for is_moving in [true, false] {
        rig.is_copying_held = is_moving;
        rig.run(MINUTE);
        let settings = rig.image.config(&ConfigResource::all_brokers()).unwrap();
        assert_eq!(settings.contains_key(COMMAND_RATE), is_moving);
    }
}

#[test]
fn the_mode_is_the_dynamic_one_or_else_the_most_cautious_of_the_files() {
    let mut upgraded = Rig::default();
    upgraded.start(1, None);
    upgraded.apply(initial_balancer_mode(&upgraded.image));
    assert_eq!(Config::of(&upgraded.image).mode, Mode::Off);

    let mut rig = Rig::new(3);
    assert_eq!(Config::of(&rig.image).mode, Mode::Heal);
    for (id, mode) in [(1, Mode::Balance), (2, Mode::Off)] {
        let file = ottla_config::Settings::with([("ottla.balancer.mode", mode.name())]).unwrap();
        let mut registration = rig.image.broker(BrokerId(id)).unwrap().registration();
        registration.features.extend(Config::features(&file));
        rig.apply([MetadataRecord::RegisterBroker(registration)]);
        assert_eq!(Config::of(&rig.image).mode, mode);
    }
    rig.set("ottla.balancer.mode", "heal");
    assert_eq!(Config::of(&rig.image).mode, Mode::Heal);
}
