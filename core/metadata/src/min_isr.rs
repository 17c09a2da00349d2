//! Keeps the stored `min.insync.replicas` of the cluster and of its topics up to date.
//!
//! Leaders and the controller must use the same minimum, or the ELR is wrong. So they read only
//! stored values, which nodes of every release read alike, and this module stores what follows
//! from the nodes' static settings and from the replication factors:
//!
//! - The cluster's value follows the highest one in the static settings. A value that a request
//!   has set holds until the static settings change to a higher one.
//! - While the user has set neither, a topic gets [`DEFAULT_MIN_ISR`] when it gets three replicas.

use std::collections::BTreeMap;

use ottla_wire::base::TopicName;

use super::decision::Draft;
use super::elr::{MIN_ISR, follow_min_isr};
use super::image::{BrokerImage, ConfigResource, MetadataImage, ResourceType, TopicImage};
use super::record::{ConfigRecord, MetadataRecord, RegisterBrokerRecord};

/// The replication factor that the defaults aim at. It leaves a spare replica above the minimum.
pub const SAFE_REPLICAS: usize = 3;

/// The default minimum of a topic with [`SAFE_REPLICAS`], as it is stored among the topic's
/// overrides. Every release reads it as 2, and the spelling tells it from a user's own 2.
pub const DEFAULT_MIN_ISR: &str = "+02";

/// The prefix of the registered feature whose name ends in the node's static value.
const FEATURE: &str = "ottla.min.insync.replicas=";

/// The note of the static value that the cluster has last acted on.
const STATIC: &str = "static";
/// The note that a request has set the cluster's value. A 1 would otherwise look like the default.
const REQUESTED: &str = "requested";

/// Holds the notes. Its name is no broker id, so no request can change them.
fn notes() -> ConfigResource {
    ConfigResource { kind: ResourceType::Broker, name: "min-isr".to_owned() }
}

fn store(resource: ConfigResource, key: &str, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = (resource.kind.code(), resource.name);
    MetadataRecord::Config(ConfigRecord { resource_type, resource_name, name: key.into(), value })
}

impl RegisterBrokerRecord {
    /// Declares the value in the node's static settings.
    pub fn declare_min_isr(&mut self, value: i32) {
        self.features.push((format!("{FEATURE}{value}"), 1, 1));
    }
}

fn declared_by(node: &BrokerImage) -> Option<i32> {
    node.features.iter().find_map(|(name, ..)| name.strip_prefix(FEATURE)?.parse().ok())
}

/// Whether a partition has [`SAFE_REPLICAS`], without those that are still being added.
fn has_spare_replica(topic: &TopicImage) -> bool {
    topic.partitions.iter().any(|it| it.replicas.len() >= SAFE_REPLICAS + it.adding_replicas.len())
}

impl MetadataImage {
    fn min_isr_note(&self, key: &str) -> Option<i32> {
        self.config(&notes())?.get(key)?.trim().parse().ok()
    }

    fn cluster_min_isr(&self) -> i32 {
        self.setting(&ConfigResource::all_brokers(), MIN_ISR).unwrap_or(1)
    }

    /// Whether the user has set the cluster's value. Earlier releases kept no notes.
    fn is_min_isr_set(&self) -> bool {
        self.cluster_min_isr() != 1
            || [STATIC, REQUESTED].iter().any(|key| self.min_isr_note(key).is_some())
    }

    /// The highest value in the nodes' static settings. A 1 takes the default away from every
    /// topic, so it needs all brokers or all dedicated controllers, and not just one stray line.
    fn static_min_isr(&self) -> Option<i32> {
        let nodes = || self.brokers().filter(|it| !it.has_broker_role() || !self.is_retired(it.id));
        let highest = nodes().filter_map(|node| declared_by(node)).max()?;
        let is_unanimous = |is_broker: bool| {
            let mut alike = nodes().filter(|it| it.has_broker_role() == is_broker).peekable();
            alike.peek().is_some() && alike.all(|node| declared_by(node).is_some())
        };
        let is_known = self.min_isr_note(STATIC).is_some();
        (highest > 1 || is_known || is_unanimous(true) || is_unanimous(false)).then_some(highest)
    }

    /// The records with which a request sets the cluster's value, or deletes it. A value stays
    /// stored even then, because each broker would otherwise fall back to its own file.
    pub(super) fn request_min_isr(&self, value: Option<String>) -> [MetadataRecord; 2] {
        let fallback = || self.min_isr_note(STATIC).unwrap_or(1).to_string();
        let stored = value.clone().unwrap_or_else(fallback);
        [
            store(ConfigResource::all_brokers(), MIN_ISR, Some(stored)),
            store(notes(), REQUESTED, value),
        ]
    }

    /// The `overrides` of a new topic with this many `replicas`, with the default that it gets.
    #[must_use]
    pub fn with_default_min_isr(
        &self,
        mut overrides: BTreeMap<String, String>,
        replicas: usize,
    ) -> BTreeMap<String, String> {
        if replicas >= SAFE_REPLICAS && !self.is_min_isr_set() {
            overrides.entry(MIN_ISR.to_owned()).or_insert_with(|| DEFAULT_MIN_ISR.to_owned());
        }
        overrides
    }

    /// Whether `topic` would have [`DEFAULT_MIN_ISR`] if it were new, but has no minimum.
    #[must_use]
    pub fn lacks_default_min_isr(&self, topic: &TopicImage) -> bool {
        has_spare_replica(topic)
            && !self.is_min_isr_set()
            && !self.topic_config(&topic.name).contains_key(MIN_ISR)
    }
}

/// Returns the records that must accompany `records`, so that the stored minimums stay true.
#[must_use]
pub fn update_min_isr(before: &MetadataImage, records: &[MetadataRecord]) -> Vec<MetadataRecord> {
    let matters = |record: &MetadataRecord| match record {
        MetadataRecord::Config(it) => it.name == MIN_ISR,
        MetadataRecord::Partition(it) => it.replicas.len() >= SAFE_REPLICAS,
        MetadataRecord::PartitionChange(it) => it.replicas.is_some(),
        _ => changes_nodes(record),
    };
    if !records.iter().any(matters) {
        return Vec::new();
    }
    // Staging the records reports a conflict with the image.
    let Ok((after, _)) = before.apply(records) else { return Vec::new() };
    let mut draft = Draft::new(&after);
    if records.iter().any(changes_nodes) {
        follow_static_settings(before, &mut draft);
    }
    // The topics that come with the first registrations are those of a Kafka cluster.
    if before.brokers().next().is_some() {
        default_changes(before, &draft.image, records).into_iter().for_each(|it| draft.push(it));
    }
    if !draft.records.is_empty() {
        draft.records.extend(follow_min_isr(&after, &draft.image));
    }
    draft.records
}

fn changes_nodes(record: &MetadataRecord) -> bool {
    matches!(record, MetadataRecord::RegisterBroker(_) | MetadataRecord::UnregisterBroker { .. })
}

fn follow_static_settings(before: &MetadataImage, draft: &mut Draft) {
    let image = &draft.image;
    let (old, new) = (image.min_isr_note(STATIC), image.static_min_isr());
    if old == new {
        return;
    }
    let (current, wanted) = (image.cluster_min_isr(), new.unwrap_or(1));
    // The files of a restore are new ones, so a missing line is no decision of the user.
    let is_restore = before.brokers().any(|node| before.awaits_restore_of(node.id));
    let follows = current == old.unwrap_or(1) && image.min_isr_note(REQUESTED).is_none();
    draft.push(store(notes(), STATIC, new.map(|it| it.to_string())));
    if wanted > current || follows && !is_restore {
        draft.image.request_min_isr(None).into_iter().for_each(|it| draft.push(it));
    }
}

/// Returns the records that give topics [`DEFAULT_MIN_ISR`] or take it away, after `records` have
/// turned `before` into `after`.
pub(super) fn default_changes(
    before: &MetadataImage,
    after: &MetadataImage,
    records: &[MetadataRecord],
) -> Vec<MetadataRecord> {
    let (was_set, is_set) = (before.is_min_isr_set(), after.is_min_isr_set());
    // Each topic to look at, and whether the user has asked for its default.
    let mut topics: BTreeMap<TopicName, bool> = BTreeMap::new();
    // A registration also catches up on what a controller of an earlier release has decided.
    if was_set != is_set || records.iter().any(changes_nodes) {
        topics.extend(after.topics().map(|topic| (topic.name.clone(), was_set)));
    }
    for record in records {
        let (topic, is_asked) = match record {
            MetadataRecord::Partition(it) => (after.topic_by_id(it.topic_id), false),
            MetadataRecord::PartitionChange(it) if it.replicas.is_some() => {
                (after.topic_by_id(it.topic_id), false)
            }
            MetadataRecord::Config(it)
                if it.name == MIN_ISR && it.resource_type == ResourceType::Topic.code() =>
            {
                (after.topic(&it.resource_name), true)
            }
            _ => continue,
        };
        if let Some(topic) = topic {
            *topics.entry(topic.name.clone()).or_default() |= is_asked;
        }
    }
    let change = |(name, is_asked): (TopicName, bool)| {
        let topic = after.topic(&name)?;
        let is_due = !is_set && has_spare_replica(topic);
        // A topic that an earlier release gave its replicas stays as it is.
        let is_old = before.topic_by_id(topic.id).is_some_and(|it| has_spare_replica(it));
        let value = match after.topic_config(&name).get(MIN_ISR) {
            None if is_due && (is_asked || !is_old) => Some(DEFAULT_MIN_ISR.to_owned()),
            Some(text) if text == DEFAULT_MIN_ISR && !is_due => None,
            _ => return None,
        };
        Some(store(ConfigResource::topic(&name), MIN_ISR, value))
    };
    topics.into_iter().filter_map(change).collect()
}

#[cfg(test)]
#[path = "min_isr_tests.rs"]
mod tests;
