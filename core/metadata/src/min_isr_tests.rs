//! Tests which minimum a topic has as replicas, static settings and dynamic ones change.

use ottla_wire::base::BrokerId;
use uuid::Uuid;

use super::super::testing::{FixedRng, context, ids, placed};
use super::super::*;
use super::*;

/// A cluster whose controller is of this release.
#[derive(Default)]
struct Cluster(MetadataImage);

impl Cluster {
    /// Brokers 1 and up, with these static values.
    fn of(values: &[Option<i32>]) -> Self {
        let mut cluster = Self::default();
        values.iter().zip(1..).for_each(|(value, id)| cluster.start(id, *value));
        cluster
    }

    fn commit(&mut self, mut records: Vec<MetadataRecord>) {
        records.extend(update_min_isr(&self.0, &records));
        self.commit_by_earlier_release(&records);
    }

    fn commit_by_earlier_release(&mut self, records: &[MetadataRecord]) {
        self.0 = self.0.apply(records).unwrap().0;
    }

    fn start(&mut self, id: i32, value: Option<i32>) {
        let mut record = RegisterBrokerRecord { broker_id: BrokerId(id), ..Default::default() };
        value.into_iter().for_each(|it| record.declare_min_isr(it));
        self.commit(register_broker(&self.0, record, false, value.unwrap_or(1)));
    }

    fn restart_all(&mut self, value: Option<i32>) {
        (1..=3).for_each(|id| self.start(id, value));
    }

    fn creation(&self, name: &str, replicas: &[i32]) -> Vec<MetadataRecord> {
        let topic_id = Uuid::from_u128(self.0.topic_count() as u128 + 1);
        let topic = MetadataRecord::Topic(TopicRecord { name: name.into(), topic_id });
        vec![topic, MetadataRecord::Partition(placed(topic_id, 0, replicas))]
    }

    fn create(&mut self, name: &str, replicas: &[i32]) {
        self.commit(self.creation(name, replicas));
    }

    fn alter(&mut self, resource: ConfigResource, alteration: ConfigAlteration) {
        let (kind, name) = (resource.kind.code(), resource.name);
        let request = [ResourceAlteration { kind, name, alteration: Ok(alteration) }];
        let decision = alter_configs(&context(&self.0, &mut FixedRng::default()), &request, false);
        assert_eq!(decision.response, [Ok(())]);
        self.commit(decision.records);
    }

    /// Sets or deletes the value of `topic`, or of the cluster if that is empty.
    fn set(&mut self, topic: &str, value: Option<&str>) {
        let resource = match topic {
            "" => ConfigResource::all_brokers(),
            name => ConfigResource::topic(name),
        };
        let operation = value.map_or(ConfigOperation::Delete, |it| ConfigOperation::Set(it.into()));
        self.alter(resource, ConfigAlteration::Incremental(vec![(MIN_ISR.into(), operation)]));
    }

    fn reassign(&mut self, topic: &str, target: &[i32]) {
        let operation =
            PartitionOperation::Reassign { target: Some(ids(target)), keeps_count: false };
        let alteration = PartitionAlteration { topic: topic.into(), partition: 0, operation };
        self.commit(alter_partitions(&self.0, &[alteration]).records);
    }

    fn partition(&self, topic: &str) -> partition_ref::PartitionRef<'_> {
        self.0.partition_ref(self.0.topic(topic).unwrap().id, 0).unwrap()
    }

    fn catch_up(&mut self, topic: &str) {
        let partition = self.partition(topic);
        let completion = reassignment::maybe_complete_reassignment(partition, &partition.replicas);
        self.commit(vec![completion.unwrap()]);
    }

    fn minimum(&self, topic: &str) -> usize {
        let partition = self.partition(topic);
        partition.min_isr(&partition.replicas)
    }
}

#[test]
fn only_a_topic_with_a_spare_replica_requires_two() {
    let mut cluster = Cluster::of(&[None; 5]);
    for (replicas, expected) in [(1, 1), (2, 1), (3, 2), (5, 2)] {
        let name = format!("t{replicas}");
        cluster.create(&name, &Vec::from_iter(1..=replicas));
        assert_eq!(cluster.minimum(&name), expected, "{name}");
    }
}

#[test]
fn the_default_follows_a_completed_change_of_the_replication_factor() {
    let mut cluster = Cluster::of(&[None]);
    cluster.create("t", &[1]);
    cluster.restart_all(None);
    cluster.reassign("t", &[1, 2, 3]);
    assert_eq!(cluster.minimum("t"), 1);
    cluster.catch_up("t");
    assert_eq!(cluster.minimum("t"), 2);
    cluster.reassign("t", &[1, 2]);
    assert_eq!(cluster.minimum("t"), 1);
}

#[test]
fn a_topic_of_an_earlier_release_stays_until_its_default_is_asked_for() {
    let mut cluster = Cluster::of(&[None; 4]);
    cluster.commit_by_earlier_release(&cluster.creation("t", &[1, 2, 3]));
    cluster.restart_all(None);
    cluster.reassign("t", &[1, 2, 4]);
    cluster.catch_up("t");
    assert_eq!(cluster.minimum("t"), 1);
    assert!(cluster.0.lacks_default_min_isr(cluster.0.topic("t").unwrap()));
    cluster.set("t", None);
    assert_eq!(cluster.minimum("t"), 2);
}

#[test]
fn a_dynamic_minimum_wins_until_it_is_deleted() {
    for place in ["", "t"] {
        let mut cluster = Cluster::of(&[None; 3]);
        cluster.create("t", &[1, 2, 3]);
        for (value, expected) in [(Some("1"), 1), (None, 2), (Some("3"), 3), (None, 2)] {
            cluster.set(place, value);
            cluster.restart_all(None);
            assert_eq!(cluster.minimum("t"), expected, "{place}: {value:?}");
        }
    }
}

#[test]
fn a_topic_keeps_a_two_that_the_user_has_set() {
    let mut cluster = Cluster::of(&[None; 3]);
    cluster.create("t", &[1, 2, 3]);
    cluster.set("t", Some("2"));
    cluster.set("", Some("1"));
    assert_eq!(cluster.minimum("t"), 2);
}

#[test]
fn replacing_all_settings_sets_no_minimum() {
    let mut cluster = Cluster::of(&[None; 3]);
    cluster.create("t", &[1, 2, 3]);
    let as_read = [(MIN_ISR.to_owned(), "1".to_owned())].into();
    cluster.alter(ConfigResource::all_brokers(), ConfigAlteration::Replace(as_read));
    cluster.alter(ConfigResource::topic("t"), ConfigAlteration::Replace([].into()));
    assert_eq!(cluster.minimum("t"), 2);
}

#[test]
fn the_static_settings_apply_to_existing_topics_until_they_are_removed() {
    let mut cluster = Cluster::of(&[None; 3]);
    cluster.create("t", &[1, 2, 3]);
    // A higher value applies with the first node, and a lower one with the last.
    for (value, at_first, at_last) in [(Some(1), 2, 1), (Some(3), 3, 3), (None, 3, 2)] {
        cluster.start(1, value);
        assert_eq!(cluster.minimum("t"), at_first, "{value:?}");
        cluster.restart_all(value);
        assert_eq!(cluster.minimum("t"), at_last, "{value:?}");
    }
}

#[test]
fn a_dynamic_minimum_gives_way_only_to_a_change_to_a_higher_static_one() {
    let mut cluster = Cluster::of(&[Some(2); 3]);
    cluster.create("t", &[1, 2, 3]);
    cluster.set("", Some("1"));
    cluster.restart_all(Some(2));
    assert_eq!(cluster.minimum("t"), 1);
    cluster.restart_all(Some(3));
    assert_eq!(cluster.minimum("t"), 3);
    cluster.set("", Some("3"));
    cluster.restart_all(Some(1));
    assert_eq!(cluster.minimum("t"), 3);
    cluster.set("", None);
    assert_eq!(cluster.minimum("t"), 1);
}

#[test]
fn an_upgrade_lowers_no_minimum() {
    let mut cluster = Cluster::of(&[None; 3]);
    cluster.create("t", &[1, 2, 3]);
    let three = store(ConfigResource::all_brokers(), MIN_ISR, Some("3".into()));
    cluster.commit_by_earlier_release(&[three]);
    cluster.restart_all(Some(2));
    assert_eq!(cluster.minimum("t"), 3);
}

#[test]
fn the_elr_stays_exactly_while_the_minimum_does() {
    let mut cluster = Cluster::of(&[None; 3]);
    cluster.create("t", &[1, 2, 3]);
    [3, 2].into_iter().for_each(|id| cluster.commit(fence_brokers(&cluster.0, &ids(&[id]))));
    cluster.set("t", None);
    cluster.start(1, Some(2));
    assert_eq!(cluster.partition("t").elr(), ids(&[2]));
    cluster.start(1, Some(1));
    assert_eq!(cluster.partition("t").elr(), []);
}
