//! Translates the dynamic settings of Kafka's topics and brokers. Whatever cannot be carried over
//! must not make retention or compaction remove more than it did.

use std::collections::BTreeMap;

use ottla_config::{definition_of, topic};
use ottla_metadata::{ConfigResource, KafkaTopic, ResourceType, is_internal_topic};

use super::plan::listed;
use super::snapshot::Snapshot;
use super::{KafkaBroker, Takeover};
use crate::layout::{self, BROKER_CONFIGS, Config, DEFAULT_ENTITY, TOPIC_CONFIGS, child};
use crate::machine::is_public;

/// The lowest `segment.bytes`. Before 4.0, Kafka's was 14.
const MIN_SEGMENT_BYTES: i64 = 1 << 20;

/// Parts of the names of the settings that decide whether records are kept.
const GUARDS: [&str; 5] = ["retention", "cleanup", "compaction", "insync", "remote.storage"];

pub(super) fn read(
    tree: &Snapshot,
    broker: &KafkaBroker,
    topics: &[KafkaTopic],
    plan: &mut Takeover,
) -> BTreeMap<ConfigResource, Config> {
    let (mut configs, mut unreadable) = (BTreeMap::new(), Vec::new());
    for KafkaTopic { name, .. } in topics {
        let (path, resource) = (child(TOPIC_CONFIGS, name), ConfigResource::topic(name));
        let config = match tree.data(&path).and_then(layout::parse_config) {
            Some(config) => import(broker, &resource, &path, config, plan),
            None => {
                unreadable.push(path);
                keep_everything(name)
            }
        };
        configs.insert(resource, config);
    }
    if !unreadable.is_empty() {
        plan.warnings.push(format!(
            "{}: missing or invalid, so the topic(s) get settings that keep every record",
            listed(unreadable)
        ));
    }
    for entity in tree.children(BROKER_CONFIGS) {
        let name = match entity.parse::<i32>() {
            Ok(id) => id.to_string(),
            Err(_) if entity == DEFAULT_ENTITY => String::new(),
            Err(_) => continue,
        };
        let (path, kind) = (child(BROKER_CONFIGS, entity), ResourceType::Broker);
        let Some(config) = tree.data(&path).and_then(layout::parse_config) else {
            plan.refusals.push(format!(
                "{path} is invalid, and may have held retention settings: restore its data, or \
                 delete it"
            ));
            continue;
        };
        let resource = ConfigResource { kind, name };
        let config = import(broker, &resource, &path, config, plan);
        configs.insert(resource, config);
    }
    configs
}

fn keep_everything(topic: &str) -> Config {
    let policy = if is_internal_topic(topic) { "compact" } else { "delete" };
    let pairs = [("cleanup.policy", policy), ("retention.ms", "-1"), ("retention.bytes", "-1")];
    pairs.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}

fn import(
    broker: &KafkaBroker,
    resource: &ConfigResource,
    path: &str,
    mut config: Config,
    plan: &mut Takeover,
) -> Config {
    let is_topic = resource.kind == ResourceType::Topic;
    let prefix = if is_topic { "" } else { "log." };
    if let Some(limit) = config.remove(&format!("{prefix}message.timestamp.difference.max.ms")) {
        for side in ["before", "after"] {
            let key = format!("{prefix}message.timestamp.{side}.max.ms");
            config.entry(key).or_insert_with(|| limit.clone());
        }
    }
    if let Some(size) = config.get_mut(&format!("{prefix}segment.bytes"))
        && size.trim().parse().is_ok_and(|size: i64| size < MIN_SEGMENT_BYTES)
    {
        *size = MIN_SEGMENT_BYTES.to_string();
        plan.warnings.push(format!("{path}: {prefix}segment.bytes is raised to {size}"));
    }
    let mut dropped = Vec::new();
    config.retain(|key, value| {
        let is_known = if is_topic { topic(key).is_some() } else { is_public(key) };
        let alone = Config::from([(key.clone(), value.clone())]);
        let Err(error) = broker.rules.validate(resource, &alone, &Config::new()) else {
            dropped.extend((!is_known).then(|| key.clone()));
            return is_known;
        };
        let is_defined = if is_topic { is_known } else { definition_of(key).is_some() };
        if is_defined && GUARDS.iter().any(|part| key.contains(part)) {
            plan.refusals.push(format!("{path}: {error}; change or remove {key} there"));
        } else {
            dropped.push(key.clone());
        }
        false
    });
    if !dropped.is_empty() {
        plan.warnings.push(format!("{path}: not supported and dropped: {}", dropped.join(", ")));
    }
    config
}
