//! Decides a broker's part in a takeover, and whether Kafka's tree can be taken over at all.

use std::collections::BTreeSet;

use ottla_log::storage::{base64_uuid, parse_base64_uuid};
use ottla_metadata::KafkaCluster;
use ottla_wire::base::ProducerId;

use super::broker::KafkaBroker;
use super::outcome::{Role, Takeover, listed};
use super::snapshot::{KAFKA_TOPICS, MIGRATION, PRODUCER_IDS, Snapshot, TOKENS};
use super::{acls, logs, quotas, settings, topics, users};
use crate::layout::{
    self, BROKER_CONFIGS, BROKER_IDS, BROKER_RECEIPTS, CLUSTER_ID, CONTROLLER_EPOCH, FOUNDER,
    OWNER, REASSIGNMENT, REASSIGNMENT_RECEIPT, TOPIC_CONFIGS, TOPIC_RECEIPTS, TOPICS, child,
};
use crate::znode::Op;

/// Added to the highest producer id in the logs if Kafka's counter is missing, because other
/// brokers may have higher ones.
const PRODUCER_ID_MARGIN: i64 = 1_000_000;

/// The most topics and brokers in one multi, which must stay below 1 MB.
const ENTITIES_PER_MULTI: usize = 200;

pub(super) fn plan(tree: &Snapshot, broker: &KafkaBroker) -> Takeover {
    let id_at = |path| tree.data(path).and_then(layout::parse_cluster_id);
    let named = id_at(OWNER).or_else(|| id_at(CLUSTER_ID));
    let mut plan = Takeover::default();
    if named.is_none() && tree.children(TOPICS).is_empty() && tree.children(BROKER_IDS).is_empty() {
        logs::check_without_cluster(broker, &mut plan);
        return plan;
    }
    let id = named.or_else(|| broker.cluster_id.clone());
    plan.cluster_id = id.unwrap_or_else(|| base64_uuid((broker.new_id)()));
    if let Some(own) = broker.cluster_id.as_ref().filter(|own| **own != plan.cluster_id) {
        plan.refusals.push(format!(
            "the log directories belong to the cluster {own}, but the znodes to {}: correct \
             log.dirs, or zookeeper.connect and its chroot",
            plan.cluster_id
        ));
        return plan;
    }
    // The suffix keeps this broker from forming an empty cluster if it loses its logs meanwhile.
    let name = format!("{} with Kafka's logs", broker.name);
    match (tree.get(OWNER), tree.data(FOUNDER)) {
        (Some(_), None) => join(tree, broker, &mut plan),
        (Some(_), Some(founder)) if founder != name.as_bytes() => {
            let founder = String::from_utf8_lossy(founder.get(..300).unwrap_or(founder));
            let reason = format!("waiting for {founder} to form the cluster");
            plan.summary.push(format!("This broker starts by {reason}."));
            plan.role = Role::Waiting(reason);
        }
        _ => found(tree, broker, &name, &mut plan),
    }
    plan
}

fn join(tree: &Snapshot, broker: &KafkaBroker, plan: &mut Takeover) {
    for name in tree.children(KAFKA_TOPICS) {
        let text = tree.data(&child(KAFKA_TOPICS, name)).map(String::from_utf8_lossy);
        let id = text.and_then(|it| parse_base64_uuid(&it));
        plan.topic_ids.extend(id.map(|id| (name.clone(), id)));
    }
    let id = &plan.cluster_id;
    plan.summary.push(format!("This broker joins the Ottla cluster {id} with its logs."));
    // The founder has dealt with whatever was wrong with Kafka's znodes.
    let topics = topics::read(tree, broker, &mut Takeover::default());
    logs::check_as_member(broker, &topics, plan);
    plan.role = Role::Member;
}

fn found(tree: &Snapshot, broker: &KafkaBroker, name: &str, plan: &mut Takeover) {
    check_stopped(tree, plan);
    check_tokens(tree, plan);
    users::check_readable(tree, plan);
    let topics = topics::read(tree, broker, plan);
    let configs = settings::read(tree, broker, &topics, plan);
    let next_producer_id = next_producer_id(tree, broker);
    let acls = acls::read(tree, broker, plan);
    let scram_users = users::read(tree, broker, plan);
    let quotas = quotas::read(tree, broker, plan);
    let cluster = KafkaCluster { topics, configs, acls, quotas, scram_users, next_producer_id };
    let partitions: usize = cluster.topics.iter().map(|it| it.partitions.len()).sum();
    plan.summary.push(format!(
        "This broker takes over the Kafka cluster {}: {} topic(s) with {partitions} partition(s) \
         on the broker(s) [{}]. Producer ids continue at {next_producer_id}.",
        plan.cluster_id,
        cluster.topics.len(),
        listed(cluster.brokers()),
    ));
    logs::check_as_founder(broker, &cluster.topics, plan);
    plan.claim = claim(tree, name, plan);
    plan.role = Role::Founder(cluster);
}

fn check_stopped(tree: &Snapshot, plan: &mut Takeover) {
    let brokers: BTreeSet<_> = tree.children(BROKER_IDS).iter().collect();
    if !brokers.is_empty() {
        plan.refusals.push(format!(
            "Kafka is still registered in {BROKER_IDS} as broker {}: stop all of its brokers; one \
             that was killed stays there until its zookeeper.session.timeout.ms has passed",
            listed(brokers)
        ));
    }
    // Kafka's zookeeper-security-migration creates this znode too, but empty.
    if tree.data(MIGRATION).is_some_and(|data| !data.is_empty()) {
        plan.refusals.push(format!(
            "{MIGRATION} shows a migration to KRaft, so the znodes may be outdated: complete it, \
             or revert it and delete that znode"
        ));
    }
}

fn check_tokens(tree: &Snapshot, plan: &mut Takeover) {
    let tokens = tree.paths(TOKENS);
    if !tokens.is_empty() {
        plan.refusals.push(format!(
            "Ottla does not support Kafka's delegation tokens in {}: give their clients another \
             login, then remove them with Kafka's kafka-delegation-tokens.sh or with `ottla \
             zookeeper-shell`",
            listed(tokens)
        ));
    }
}

fn next_producer_id(tree: &Snapshot, broker: &KafkaBroker) -> ProducerId {
    let used = broker.logs.values().filter_map(|log| log.hints.producer_id).max();
    let used = used.map_or(-1, |id| id.0);
    let block_end = tree.json(PRODUCER_IDS)["block_end"].as_str().and_then(|it| it.parse().ok());
    let last = block_end.filter(|end: &i64| *end >= used);
    ProducerId(last.unwrap_or(used.saturating_add(PRODUCER_ID_MARGIN)).saturating_add(1))
}

/// The multis that claim the tree. The receipts tell the bridge that the znodes as they were read
/// are imported, so that it executes only what a tool writes later.
fn claim(tree: &Snapshot, name: &str, plan: &Takeover) -> Vec<Vec<Op>> {
    let parents = [OWNER, TOPIC_RECEIPTS, BROKER_RECEIPTS, KAFKA_TOPICS];
    let existing: BTreeSet<_> = parents.into_iter().flat_map(|it| tree.paths(it)).collect();
    let put = |path: String, data: String| match existing.contains(&path) {
        true => Op::Set { path, data, version: -1 },
        false => Op::create(&path, data),
    };
    let unchanged = |path: &str| tree.get(path).map(|found| Op::check(path, found));
    let id = layout::cluster_id(&plan.cluster_id);
    // A Kafka broker that has started since the tree was read has raised the controller epoch.
    let mut first = Vec::from_iter(unchanged(CONTROLLER_EPOCH));
    first.push(Op::ensure(OWNER, tree.get(OWNER), id));
    first.push(Op::ensure(FOUNDER, tree.get(FOUNDER), name.to_owned()));
    first.extend(parents.into_iter().skip(1).map(|path| put(path.to_owned(), String::new())));
    first.extend(unchanged(REASSIGNMENT));
    first.push(put(REASSIGNMENT_RECEIPT.to_owned(), String::new()));
    let topics = plan.topic_ids.iter().map(|(name, id)| {
        let checks = [TOPICS, TOPIC_CONFIGS].map(|parent| unchanged(&child(parent, name)));
        let receipt = put(child(TOPIC_RECEIPTS, name), id.to_string());
        let record = put(child(KAFKA_TOPICS, name), base64_uuid(*id));
        checks.into_iter().flatten().chain([receipt, record]).collect()
    });
    let brokers = tree.children(BROKER_CONFIGS).iter().map(|name| {
        let receipt = put(child(BROKER_RECEIPTS, name), String::new());
        unchanged(&child(BROKER_CONFIGS, name)).into_iter().chain([receipt]).collect()
    });
    let entities: Vec<Vec<Op>> = topics.chain(brokers).collect();
    std::iter::once(first).chain(entities.chunks(ENTITIES_PER_MULTI).map(<[_]>::concat)).collect()
}
