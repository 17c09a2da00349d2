//! Compares a broker's logs with the tree. Before Kafka 2.4 a log directory does not name its
//! cluster, so its logs are the only evidence that it belongs to this one.

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::storage::start::UnknownLogsPolicy;
use ottla_metadata::{KafkaPartition, KafkaTopic};
use ottla_wire::base::{BrokerId, TopicPartition};

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::state_path;

const CHECK_FILES: &str = "correct log.dirs, or zookeeper.connect and its chroot";

fn partitions(topics: &[KafkaTopic]) -> BTreeMap<TopicPartition, &KafkaPartition> {
    let all = topics.iter().flat_map(|topic| {
        let each = topic.partitions.iter().zip(0..);
        each.map(|(state, index)| (TopicPartition::new(topic.name.clone(), index), state))
    });
    all.collect()
}

/// Checks a broker whose ZooKeeper knows no cluster.
pub(super) fn check_without_cluster(broker: &KafkaBroker, plan: &mut Takeover) {
    plan.summary.push("ZooKeeper holds no Kafka cluster, so nothing is taken over.".to_owned());
    if !broker.logs.is_empty() && broker.unknown_logs != UnknownLogsPolicy::TakeIn {
        plan.refusals.push(
            "the log directories are a Kafka broker's, but its cluster is not in ZooKeeper: \
             correct zookeeper.connect and its chroot; if ZooKeeper's data is lost, start once \
             with --override ottla.unknown.logs=import to serve this broker's logs alone, \
             without Kafka's ACLs, users and topic settings"
                .to_owned(),
        );
    }
}

/// Checks a broker that joins. Its topics may have been deleted or reassigned since the takeover.
pub(super) fn check_as_member(broker: &KafkaBroker, topics: &[KafkaTopic], plan: &mut Takeover) {
    if broker.cluster_id.is_none() {
        let unknown = broker.logs.keys().filter(|it| !plan.topic_ids.contains_key(&*it.topic));
        check_unknown(broker, &unknown.collect::<Vec<_>>(), plan);
    }
    check_topic_ids(broker, plan);
    check_missing(broker, &partitions(topics), plan);
}

/// Checks that no log has another id than its topic had at the takeover, as after an old tool has
/// dropped the id from the topic's znode. Such a log would be replaced by an empty one.
fn check_topic_ids(broker: &KafkaBroker, plan: &mut Takeover) {
    let others = broker.logs.iter().filter(|(partition, log)| {
        log.topic_id.zip(plan.topic_ids.get(&*partition.topic)).is_some_and(|(own, id)| own != *id)
    });
    let logs = listed(others.map(|(partition, _)| partition));
    match (logs.is_empty(), broker.allows_unknown_logs()) {
        (true, _) => {}
        (false, true) => plan.warnings.push(format!("{logs}: another topic's, and not served")),
        (false, false) => plan.refusals.push(format!(
            "the topic id in the log(s) of {logs} differs from the cluster's: to keep the records, \
             delete partition.metadata in each; if they are leftovers of an earlier topic, start \
             once with --override ottla.unknown.logs=quarantine to rename them"
        )),
    }
}

pub(super) fn check_as_founder(broker: &KafkaBroker, topics: &[KafkaTopic], plan: &mut Takeover) {
    let known = partitions(topics);
    let imported: BTreeSet<_> = topics.iter().map(|topic| &topic.name).collect();
    let (mut unknown, mut unassigned) = (Vec::new(), Vec::new());
    for (partition, log) in &broker.logs {
        let id = plan.topic_ids.get(&*partition.topic);
        let is_same_topic = id.is_some_and(|id| log.topic_id.is_none_or(|own| own == *id));
        match known.get(partition).filter(|_| is_same_topic) {
            // The plan says why the topic is left out.
            None if id.is_some() && !imported.contains(&partition.topic) => {}
            None => unknown.push(partition),
            Some(state) if !state.replicas.contains(&broker.id) => unassigned.push(partition),
            Some(state) if log.hints.epoch > state.leader_epoch => plan.refusals.push(format!(
                "the log of {partition} has a later leader epoch than ZooKeeper: {CHECK_FILES}; if \
                 ZooKeeper was restored from a backup, delete {} to have the replicas compared",
                state_path(&partition.topic, partition.partition)
            )),
            Some(_) => {}
        }
    }
    check_unknown(broker, &unknown, plan);
    if !unassigned.is_empty() {
        let logs = listed(unassigned);
        plan.warnings.push(format!("{logs}: not assigned to this broker, and renamed to -stray"));
    }
    check_missing(broker, &known, plan);
    describe_elections(&known, plan);
}

fn check_unknown(broker: &KafkaBroker, unknown: &[&TopicPartition], plan: &mut Takeover) {
    let logs = listed(unknown);
    match (unknown.is_empty(), broker.allows_unknown_logs()) {
        (true, _) => {}
        (false, true) => plan.warnings.push(format!("{logs}: unknown to Kafka, and not served")),
        (false, false) => plan.refusals.push(format!(
            "Kafka's znodes do not know {logs}, so the log directories may belong to another \
             cluster: {CHECK_FILES}; if these logs are leftovers, start once with --override \
             ottla.unknown.logs=quarantine to rename them"
        )),
    }
}

fn check_missing(
    broker: &KafkaBroker,
    known: &BTreeMap<TopicPartition, &KafkaPartition>,
    plan: &mut Takeover,
) {
    let missing = known
        .iter()
        .filter(|(it, state)| state.isr == [broker.id] && !broker.logs.contains_key(it));
    let logs = listed(missing.map(|(partition, _)| partition));
    match (logs.is_empty(), broker.allows_missing_logs) {
        (true, _) => {}
        (false, true) => plan.warnings.push(format!("{logs}: missing, and created empty")),
        (false, false) => plan.refusals.push(format!(
            "this broker is the only in-sync replica of {logs}, but lacks the log(s): \
             {CHECK_FILES}; if they are lost, start once with --override \
             ottla.missing.logs=recreate"
        )),
    }
}

/// Says which brokers each partition needs.
fn describe_elections(known: &BTreeMap<TopicPartition, &KafkaPartition>, plan: &mut Takeover) {
    let mut by_isr: BTreeMap<BTreeSet<BrokerId>, Vec<_>> = BTreeMap::new();
    for (partition, state) in known {
        by_isr.entry(state.isr.iter().copied().collect()).or_default().push(partition);
    }
    for (isr, partitions) in by_isr {
        let (brokers, partitions) = (listed(&isr), listed(partitions));
        match isr.len() {
            0 => plan.warnings.push(format!(
                "{partitions}: no ISR in ZooKeeper, so offline until all replicas have started"
            )),
            1 => plan.summary.push(format!("Only broker {brokers} can lead {partitions}.")),
            _ => plan.summary.push(format!("One of the brokers {brokers} leads {partitions}.")),
        }
    }
    let moving = known.iter().filter(|(_, it)| !it.adding.is_empty() || !it.removing.is_empty());
    let moving = listed(moving.map(|(partition, _)| partition));
    if !moving.is_empty() {
        plan.summary.push(format!("The reassignment of {moving} continues."));
    }
}
