//! Derives one set of topic defaults from the static settings of all nodes, so that a missing or
//! stray line in one file does not decide what happens to a topic.
//!
//! Each node declares the defaults that it sets. A broker that does not set one takes the *agreed*
//! value, or else the built-in one. For the keys that delete records, all brokers then apply the
//! value that keeps the most.
//!
//! The agreed values are stored, because the files alone cannot tell a new broker that lacks a
//! line from an old one whose new neighbour has a line too many.

use std::collections::BTreeMap;

use crate::settings::Settings;
use crate::table;
use crate::topic::{inherited_text, inherited_value};
use crate::topic_defaults::STORED_IN_METADATA;

/// Values in canonical form, by broker key. A duration is under its key in milliseconds.
type Defaults = BTreeMap<String, String>;

/// The defaults of topic creation, which Kafka reads from the controller's file.
const CREATION_KEYS: [&str; 2] = ["default.replication.factor", "num.partitions"];

const CLEANUP_POLICY: &str = "log.cleanup.policy";

/// The broker keys that decide which records are deleted, each with its topic key.
const RETENTION_KEYS: [(&str, &str); 6] = [
    ("log.cleaner.delete.retention.ms", "delete.retention.ms"),
    ("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms"),
    ("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms"),
    (CLEANUP_POLICY, "cleanup.policy"),
    ("log.retention.bytes", "retention.bytes"),
    ("log.retention.ms", "retention.ms"),
];

/// The topic defaults that a node with the static `settings` declares.
#[must_use]
pub fn declared_defaults(settings: &Settings) -> BTreeMap<String, String> {
    let of_creation = CREATION_KEYS
        .into_iter()
        .filter_map(|key| Some((key, settings.values().given(key)?.0.to_owned())));
    let of_topics = table::topic_definitions()
        .iter()
        .filter(|it| is_broker(settings) && !STORED_IN_METADATA.contains(&it.name))
        .filter_map(|it| Some((it.synonyms.first()?.name, inherited_text(settings, it)?)));
    let canonical = of_creation.chain(of_topics).filter_map(|(key, text)| {
        let value = table::broker(key)?.parse(&text).ok()?.to_string();
        let value = if is_retention(key) { keeping_more(key, &value, &value) } else { value };
        Some((key.to_owned(), value))
    });
    canonical.collect()
}

fn is_broker(settings: &Settings) -> bool {
    !settings.listeners.is_empty()
}

fn is_retention(key: &str) -> bool {
    built_in_retention(key).is_some()
}

fn built_in_retention(key: &str) -> Option<&'static str> {
    let (_, topic_key) = RETENTION_KEYS.iter().find(|(name, _)| *name == key)?;
    table::topic(topic_key)?.default
}

/// The canonical value of a retention key that deletes only what both values would delete.
fn keeping_more(key: &str, first: &str, second: &str) -> String {
    if key == CLEANUP_POLICY {
        let is_shared = |policy: &&str| first.contains(policy) && second.contains(policy);
        return Vec::from_iter(["compact", "delete"].into_iter().filter(is_shared)).join(",");
    }
    match (first.parse::<u64>(), second.parse::<u64>()) {
        (Ok(first), Ok(second)) => first.max(second).to_string(),
        // A negative number means no limit.
        _ => "-1".to_owned(),
    }
}

/// What the nodes of a cluster declare and have agreed on. Nodes of releases that declare nothing
/// are left out.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClusterDefaults {
    /// The declarations of the brokers, by node id, whether they are running or not.
    pub brokers: BTreeMap<i32, Defaults>,
    /// The declarations of the nodes that are only controllers.
    pub controllers: BTreeMap<i32, Defaults>,
    /// The values for brokers that set none.
    pub agreed: Defaults,
}

impl ClusterDefaults {
    /// Combines the declarations with the `stored` agreement, which they may supersede.
    #[must_use]
    pub fn new(
        brokers: BTreeMap<i32, Defaults>,
        controllers: BTreeMap<i32, Defaults>,
        stored: Defaults,
    ) -> Self {
        let mut defaults = Self { brokers, controllers, agreed: stored };
        defaults.agree(|_, _| false);
        defaults
    }

    /// Records that `node` has started with the `declared` defaults.
    pub fn register(&mut self, node: i32, is_broker: bool, declared: &Defaults) {
        let nodes = if is_broker { &self.brokers } else { &self.controllers };
        let before = nodes.get(&node).unwrap_or(declared).clone();
        self.brokers.remove(&node);
        self.controllers.remove(&node);
        let nodes = if is_broker { &mut self.brokers } else { &mut self.controllers };
        nodes.insert(node, declared.clone());
        // The agreed value follows the last file that had it, which ends a rolling change.
        for (key, old) in &before {
            let is_declared = self.declarations().any(|it| it.get(key) == Some(old));
            if self.agreed.get(key) == Some(old) && !is_declared {
                match declared.get(key) {
                    Some(new) => self.agreed.insert(key.clone(), new.clone()),
                    None => self.agreed.remove(key),
                };
            }
        }
        self.agree(|key, value| declared.get(key) == Some(value) && before.get(key) != Some(value));
    }

    /// Lets the majority also lower the retention, for a cluster that has no records to lose.
    pub fn agree_without_records(&mut self) {
        self.agree(|_, _| true);
    }

    /// Agrees on the retention that is in effect, for a cluster whose history is unknown: the few
    /// brokers that keep more may be the original ones.
    pub fn agree_on_effective_retention(&mut self) {
        for (key, _) in RETENTION_KEYS {
            if let Some(value) = self.retention(key)
                && self.brokers.values().any(|it| it.get(key) == Some(&value))
            {
                self.agreed.insert(key.to_owned(), value);
            }
        }
    }

    /// Adopts each value that all brokers declare, or at least two that make up half of them. The
    /// latter lower the retention only if `may_lower`, because new brokers may share a wrong file.
    fn agree(&mut self, may_lower: impl Fn(&str, &String) -> bool) {
        for key in self.keys() {
            let is_set_by_broker = self.brokers.values().any(|it| it.contains_key(&key));
            let nodes = if is_set_by_broker { &self.brokers } else { &self.controllers };
            let mut counts: BTreeMap<&String, usize> = BTreeMap::new();
            for value in nodes.values().filter_map(|it| it.get(&key)) {
                *counts.entry(value).or_default() += 1;
            }
            let current = self.agreed.get(&key);
            let commonest = counts.into_iter().max_by_key(|&(it, n)| (n, Some(it) == current));
            let Some((value, count)) = commonest else { continue };
            let lowers = self
                .inherited_retention(&key)
                .is_some_and(|current| keeping_more(&key, current, value) != *value);
            let is_common = count >= 2 && 2 * count >= nodes.len();
            if count == nodes.len() || is_common && (!lowers || may_lower(&key, value)) {
                self.agreed.insert(key, value.clone());
            }
        }
    }

    fn declarations(&self) -> impl Iterator<Item = &Defaults> {
        self.brokers.values().chain(self.controllers.values())
    }

    /// The keys that are declared or agreed, sorted.
    #[must_use]
    pub fn keys(&self) -> Vec<String> {
        let all = self.declarations().chain([&self.agreed]).flat_map(BTreeMap::keys);
        let mut keys: Vec<_> = all.cloned().collect();
        keys.sort();
        keys.dedup();
        keys
    }

    /// What a missing line stands for; `None` unless `key` deletes records.
    #[must_use]
    pub fn inherited_retention(&self, key: &str) -> Option<&str> {
        let built_in = built_in_retention(key)?;
        Some(self.agreed.get(key).map_or(built_in, String::as_str))
    }

    /// The value that all brokers apply; `None` unless `key` deletes records.
    #[must_use]
    pub fn retention(&self, key: &str) -> Option<String> {
        let inherited = self.inherited_retention(key)?;
        let values = self.brokers.values().map(|it| it.get(key).map_or(inherited, String::as_str));
        values.map(str::to_owned).reduce(|most, next| keeping_more(key, &most, &next))
    }

    /// The values that a node applies instead of, or in addition to, those that it has `declared`.
    #[must_use]
    pub fn imposed_on(&self, declared: &Defaults) -> Defaults {
        let imposed = self.keys().into_iter().filter_map(|key| {
            let own = declared.get(&key);
            let value = self.retention(&key).or_else(|| own.or(self.agreed.get(&key)).cloned())?;
            let alone = own.map(String::as_str).or_else(|| built_in_retention(&key));
            (alone != Some(&value)).then_some((key, value))
        });
        imposed.collect()
    }
}

impl Settings {
    /// Whether these settings keep records that the broker key `key` would delete as `text`.
    pub(crate) fn keeps_more(&self, key: &str, text: &str) -> bool {
        let topic_key = RETENTION_KEYS.iter().find(|(name, _)| *name == key).map(|(_, it)| it);
        let own = topic_key.and_then(|it| inherited_value(self, table::topic(it)?));
        let text = text.trim();
        own.is_some_and(|own| keeping_more(key, own.trim(), text) != keeping_more(key, text, text))
    }

    /// These static settings with the values that the cluster has `imposed`. A value that this
    /// release rejects is left out.
    #[doc(hidden)]
    #[must_use]
    pub fn with_cluster_defaults(&self, imposed: &BTreeMap<String, String>) -> Self {
        imposed.iter().fold(self.clone(), |settings, (key, text)| {
            Self::of(settings.values().with_cluster_default(key, text)).unwrap_or(settings)
        })
    }
}

#[cfg(test)]
#[path = "cluster_defaults_tests.rs"]
mod tests;
