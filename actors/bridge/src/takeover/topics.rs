//! Reads Kafka's topics: their ids, assignments, partition states and reassignments.

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::storage::parse_base64_uuid;
use ottla_metadata::{KafkaPartition, KafkaTopic, validate_topic_name};
use ottla_wire::base::{BrokerId, LeaderEpoch, TopicPartition};

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::{Snapshot, state_path};
use crate::layout::{self, DELETIONS, REASSIGNMENT, TOPICS, child};

/// Added to the last epoch of this broker's log if a partition's state is missing, because the
/// other replicas may have later ones.
const EPOCH_MARGIN: i32 = 1_000_000;

fn is_assignment(replicas: &[BrokerId]) -> bool {
    let distinct: BTreeSet<_> = replicas.iter().filter(|id| id.0 >= 0).collect();
    !replicas.is_empty() && distinct.len() == replicas.len()
}

/// Returns the topics to import. Notes their ids in `plan`, and those of the topics that Kafka was
/// deleting.
pub(super) fn read(tree: &Snapshot, broker: &KafkaBroker, plan: &mut Takeover) -> Vec<KafkaTopic> {
    let stored = broker.logs.iter().filter_map(|(it, log)| Some((&*it.topic, log.topic_id?)));
    let stored: BTreeMap<_, _> = stored.collect();
    let deletions: BTreeSet<_> = tree.children(DELETIONS).iter().collect();
    let (mut topics, mut deleted, mut ids) = (Vec::new(), Vec::new(), BTreeSet::new());
    for name in tree.children(TOPICS).iter().collect::<BTreeSet<_>>() {
        let path = child(TOPICS, name);
        let fields = tree.json(&path);
        let id = fields["topic_id"].as_str().and_then(parse_base64_uuid).filter(|it| !it.is_nil());
        let id = id.or(stored.get(name.as_str()).copied()).unwrap_or_else(broker.new_id);
        plan.topic_ids.insert(name.clone(), id);
        if broker.may_delete_topics && deletions.contains(name) {
            deleted.push(name);
            continue;
        }
        let assignment = tree.data(&path).and_then(layout::parse_assignment);
        let is_valid = validate_topic_name(name).is_ok() && ids.insert(id);
        let Some(assignment) =
            assignment.filter(|all| is_valid && all.iter().all(|it| is_assignment(it)))
        else {
            plan.refusals.push(format!(
                "{path} does not describe a valid topic: restore its data, or delete it and start \
                 once with --override ottla.unknown.logs=quarantine"
            ));
            continue;
        };
        let partitions = assignment.into_iter().zip(0..).map(|(replicas, index)| {
            let mut partition = state(tree, broker, &TopicPartition::new(&**name, index), replicas);
            let moving = |key: &str| among(&partition.replicas, &fields[key][index.to_string()]);
            let (adding, removing) = (moving("adding_replicas"), moving("removing_replicas"));
            if removing.len() < partition.replicas.len() {
                (partition.adding, partition.removing) = (adding, removing);
            }
            partition
        });
        topics.push(KafkaTopic {
            name: name.as_str().into(),
            id,
            partitions: partitions.collect(),
        });
    }
    if !deleted.is_empty() {
        plan.warnings.push(format!(
            "Kafka was deleting {}: the topic(s) will be gone, and remaining logs are renamed to \
             -stray",
            listed(deleted)
        ));
    }
    apply_reassignment(tree, &mut topics);
    topics
}

/// The members of the JSON `list` that are among `replicas`.
fn among(replicas: &[BrokerId], list: &serde_json::Value) -> Vec<BrokerId> {
    let named = layout::ids(list).unwrap_or_default();
    replicas.iter().copied().filter(|id| named.contains(id)).collect()
}

fn state(
    tree: &Snapshot,
    broker: &KafkaBroker,
    partition: &TopicPartition,
    replicas: Vec<BrokerId>,
) -> KafkaPartition {
    let fields = tree.json(&state_path(&partition.topic, partition.partition));
    let epoch = layout::int(&fields["leader_epoch"]).filter(|epoch| *epoch >= 0);
    let local = broker.logs.get(partition).map_or(0, |log| log.hints.epoch.0);
    KafkaPartition {
        isr: among(&replicas, &fields["isr"]),
        leader_epoch: LeaderEpoch(epoch.unwrap_or(local.saturating_add(EPOCH_MARGIN))),
        replicas,
        ..KafkaPartition::default()
    }
}

/// Continues the reassignment in `/admin`, which before Kafka 2.4 is its only record. No replica is
/// dropped here: that happens once a leader has brought the new ones in sync.
///
/// An assigned replica counts as an original one unless the topic's znode says otherwise, as in
/// Kafka's `ReplicaAssignment.reassignTo`. The ISR cannot tell, because it shrinks while Kafka
/// stops, and a cancellation deletes every replica that counts as new.
fn apply_reassignment(tree: &Snapshot, topics: &mut [KafkaTopic]) {
    for moved in tree.data(REASSIGNMENT).and_then(layout::parse_partitions).unwrap_or_default() {
        let topic = topics.binary_search_by(|it| (*it.name).cmp(&moved.topic)).ok();
        let partition = topic.zip(usize::try_from(moved.partition).ok());
        let partition = partition.and_then(|(at, index)| topics[at].partitions.get_mut(index));
        let target = moved.replicas.filter(|it| is_assignment(it));
        let Some((partition, target)) = partition.zip(target) else { continue };
        let without = |all: &[BrokerId], others: &[BrokerId]| -> Vec<BrokerId> {
            all.iter().copied().filter(|id| !others.contains(id)).collect()
        };
        let original = without(&partition.replicas, &partition.adding);
        partition.removing = without(&partition.replicas, &target);
        partition.replicas = target.into_iter().chain(partition.removing.clone()).collect();
        partition.adding = without(&partition.replicas, &original);
    }
}
