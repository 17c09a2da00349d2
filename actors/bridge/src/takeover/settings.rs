//! Translates the dynamic settings of Kafka's topics and brokers. Whatever cannot be carried over
//! must not make retention or compaction remove more than it did, nor admit more clients.

use std::collections::BTreeMap;

use ottla_config::{Holder, Standing, definition_of, topic};
use ottla_metadata::{ConfigResource, KafkaTopic, ResourceType, is_internal_topic};

use super::broker::KafkaBroker;
use super::outcome::{Takeover, listed};
use super::snapshot::Snapshot;
use crate::layout::{self, BROKER_CONFIGS, Config, DEFAULT_ENTITY, TOPIC_CONFIGS, child};
use crate::machine::{is_public, translate_old_settings};

/// Parts of the names of the settings that decide whether records are kept.
const GUARDS: [&str; 4] = ["retention", "cleanup", "compaction", "insync"];

/// Parts of the names of the broker settings that decide who may connect, and how.
const PROTECTIONS: [&str; 6] =
    ["ssl.", "sasl.", "listener", "connection", "principal", "authorizer"];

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
            Some(config) => import(broker, &resource, &path, config, &Config::new(), plan),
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
    let mut entities = tree.children(BROKER_CONFIGS).to_vec();
    entities.sort_by_key(|entity| entity != DEFAULT_ENTITY);
    for entity in &entities {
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
        let defaults = configs.get(&ConfigResource::all_brokers()).cloned().unwrap_or_default();
        let config = import(broker, &resource, &path, config, &defaults, plan);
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
    defaults: &Config,
    plan: &mut Takeover,
) -> Config {
    let (is_topic, written) = (resource.kind == ResourceType::Topic, config.clone());
    let prefix = if is_topic { "" } else { "log." };
    plan.warnings.extend(translate_old_settings(&mut config, prefix, path));
    let tiering = config.remove("remote.storage.enable");
    if tiering.is_some_and(|it| it.trim().eq_ignore_ascii_case("true")) {
        plan.refusals.push(format!(
            "{path}: Kafka's tiered storage cannot be taken over; mirror the topic instead, or \
             remove remote.storage.enable there"
        ));
    }
    let is_supported = |key: &str| if is_topic { topic(key).is_some() } else { has_effect(key) };
    let (mut kept, mut lost): (Config, Config) =
        config.into_iter().partition(|it| is_supported(&it.0));
    let holder = if is_topic { Holder::Topic } else { Holder::Cluster };
    kept.iter_mut().for_each(|(key, text)| *text = holder.text_to_store(key, text));
    let errors = remove_invalid(&mut kept, |own| {
        let all = defaults.clone().into_iter().chain(own.clone()).collect();
        broker.rules.validate(resource, &all, defaults).map_err(|error| error.to_string())
    });
    for (key, error) in errors {
        if GUARDS.iter().any(|part| key.contains(part)) {
            plan.refusals.push(format!("{path}: {error}; change or remove {key} there"));
        } else {
            lost.insert(key, String::new());
        }
    }
    let (protections, dropped): (Vec<_>, Vec<_>) =
        lost.into_keys().partition(|key| !is_topic && is_protection(key));
    if !protections.is_empty() {
        let quoted = |text: &str| format!("'{}'", text.replace('\'', r"'\''"));
        plan.refusals.push(format!(
            "{path} overrides the property file with {}, which cannot be imported: put the values \
             into the file of each broker that they apply to, stop Kafka, and remove them with \
             `ottla zookeeper-shell {} set {} {}`",
            protections.join(", "),
            quoted(&broker.connect),
            quoted(path),
            quoted(&layout::config(&remainder(&written, &protections)))
        ));
    }
    if !dropped.is_empty() {
        plan.warnings.push(format!("{path}: not supported and dropped: {}", dropped.join(", ")));
    }
    kept
}

fn is_protection(key: &str) -> bool {
    PROTECTIONS.iter().any(|part| key.contains(part))
}

/// Whether a broker setting can be imported. A protection must also take effect as a dynamic one.
fn has_effect(key: &str) -> bool {
    let applies = definition_of(key)
        .is_some_and(|(_, it)| it.standing == Standing::Honoured && it.applies_while_running());
    is_public(key) && (applies || !is_protection(key))
}

/// The settings that stay in a znode after `removed` have gone, without any that may be secret.
fn remainder(written: &Config, removed: &[String]) -> Config {
    written
        .clone()
        .into_iter()
        .filter(|(key, _)| is_public(key) && !removed.contains(key))
        .collect()
}

/// Reduces `config` to settings that are valid together, and returns the error of each other key.
/// A setting may be valid only beside another, so the rejected ones are tried again.
fn remove_invalid(
    config: &mut Config,
    validate: impl Fn(&Config) -> Result<(), String>,
) -> BTreeMap<String, String> {
    let mut errors = BTreeMap::new();
    let mut pending = if validate(config).is_ok() { Config::new() } else { std::mem::take(config) };
    loop {
        let before = pending.len();
        errors.clear();
        pending.retain(|key, value| {
            config.insert(key.clone(), value.clone());
            let Err(error) = validate(config) else { return false };
            config.remove(key);
            errors.insert(key.clone(), error);
            true
        });
        if pending.len() == before {
            return errors;
        }
    }
}
