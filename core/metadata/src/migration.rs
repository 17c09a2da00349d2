//! All that the metadata knows about earlier releases. State whose meaning depends on its age is
//! rewritten once, in the entry that raises the level, so a crash leaves it either whole or as it
//! was.
//!
//! | Rise | When | Rewrites |
//! |---|---|---|
//! | To the floor | Before the active controller's first decision | The registrations |
//! | To level 10 | After the last node is upgraded | The stored settings |
//!
//! The first rise waits for no node, so that one that is gone blocks nothing. That is safe because
//! a node does not start beside one that serves below the floor, and a late one cannot read on.

use ottla_config::{DEFAULT_RETENTION_MS, MAX_EXPIRED_BYTES, Remark};

use super::image::{BrokerImage, ConfigResource, MetadataImage};
use super::level::MetadataLevel;
use super::loss::UNSYNCED_COORDINATOR;
use super::record::{ConfigRecord, MetadataRecord};
use super::unclean::UNDECLARED;
use crate::{ResourceType, TopicImage};

/// The first levels with a property that old logs, snapshots or log directories may lack.
const RECORDS_LOSSES: MetadataLevel = MetadataLevel(2);
const ROTATES_PRODUCER_IDS: MetadataLevel = MetadataLevel(6);
const REGISTERS_SESSION: MetadataLevel = MetadataLevel(6);
const REMEMBERS_DELETIONS: MetadataLevel = MetadataLevel(7);
const AGREES_ON_DEFAULTS: MetadataLevel = MetadataLevel(8);
const TRACKS_BUCKET_OWNER: MetadataLevel = MetadataLevel(8);
const HAS_MIGRATED_SETTINGS: MetadataLevel = MetadataLevel(10);

impl MetadataImage {
    /// For replay: whether a replica that had lost records was marked when it left the ISR.
    pub(super) fn records_losses(&self) -> bool {
        self.metadata_level() >= RECORDS_LOSSES
    }

    /// For replay: whether the ids of deleted topics are kept.
    pub(super) fn remembers_deletions(&self) -> bool {
        self.metadata_level() >= REMEMBERS_DELETIONS
    }

    /// Whether the agreed topic defaults have been kept up to date.
    pub(super) fn stores_agreed_defaults(&self) -> bool {
        self.metadata_level() >= AGREES_ON_DEFAULTS
    }

    /// For a restore point: whether its cluster announced its commits and defended its bucket.
    #[must_use]
    pub fn tracks_bucket_owner(&self) -> bool {
        self.metadata_level() >= TRACKS_BUCKET_OWNER
    }

    /// The keys that the rise to `level` removes, each with its resource.
    pub fn settings_removed_at(
        &self,
        level: MetadataLevel,
    ) -> impl Iterator<Item = (&ConfigResource, &str)> {
        let is_due = self.migrates_settings_at(level);
        self.configs().take_while(move |_| is_due).flat_map(|(resource, stored)| {
            let ignored = stored.iter().filter(move |(key, text)| was_ignored(resource, key, text));
            ignored.map(move |(key, _)| (resource, key.as_str()))
        })
    }

    fn migrates_settings_at(&self, level: MetadataLevel) -> bool {
        level >= HAS_MIGRATED_SETTINGS && self.metadata_level() < HAS_MIGRATED_SETTINGS
    }
}

impl BrokerImage {
    /// Whether the process that has registered wrote its incarnation id to its log directories.
    #[must_use]
    pub fn records_incarnation(&self) -> bool {
        self.supported_level() > MetadataLevel::INITIAL
    }

    /// Whether that process would have registered its session timeout as a node of a cluster.
    #[must_use]
    pub fn registers_session(&self) -> bool {
        self.supported_level() >= REGISTERS_SESSION
    }
}

/// Returns the records that raise a cluster below the floor to it. Each mark that they add lasts
/// until its node registers again. `controller_listener` is the name of that listener, if any.
#[must_use]
pub fn raise_to_floor(
    image: &MetadataImage,
    controller_listener: Option<&str>,
) -> Vec<MetadataRecord> {
    if image.metadata_level() >= MetadataLevel::FLOOR || image.features().is_empty() {
        return Vec::new();
    }
    let mut records = vec![MetadataLevel::FLOOR.record()];
    for node in image.brokers() {
        let mut record = node.registration();
        // The first release registered a controller as a fenced broker without other listeners.
        let is_controller =
            matches!(&node.endpoints[..], [only] if Some(&*only.name) == controller_listener);
        if is_controller && node.fenced && node.has_broker_role() {
            record = record.controller_only();
        }
        if node.supported_level() < MetadataLevel::FLOOR {
            record.features.push((UNDECLARED.to_owned(), 1, 1));
        }
        if image.metadata_level() < ROTATES_PRODUCER_IDS {
            record.features.push((UNSYNCED_COORDINATOR.to_owned(), 1, 1));
        }
        records.push(MetadataRecord::RegisterBroker(record));
    }
    records
}

/// The records that raise the cluster to `level`, which all of its nodes support.
pub(super) fn finalize(image: &MetadataImage, level: MetadataLevel) -> Vec<MetadataRecord> {
    let removals = image.settings_removed_at(level).map(|(resource, key)| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: resource.kind.code(),
            resource_name: resource.name.clone(),
            name: key.to_owned(),
            value: None,
        })
    });
    let topics = image.topics().filter(|_| image.migrates_settings_at(level));
    let pinned = topics.filter(|it| has_copied_default_retention(image, it)).map(|topic| {
        MetadataRecord::Config(ConfigRecord {
            resource_type: ResourceType::Topic.code(),
            resource_name: topic.name.to_string(),
            name: MAX_EXPIRED_BYTES.to_owned(),
            value: Some("-2".to_owned()),
        })
    });
    std::iter::once(level.record()).chain(removals).chain(pinned).collect()
}

/// Whether a mirror up to 0.4.0 has probably given a topic its source's default retention. That
/// looks like a limit that somebody has set, and so would delete waiting jobs. A running mirror
/// mends it by itself, but not after a promotion, or while its source is away.
fn has_copied_default_retention(image: &MetadataImage, topic: &TopicImage) -> bool {
    let own = image.topic_config(&topic.name);
    image.was_mirrored(topic.id)
        && own.get("retention.ms").and_then(|it| it.parse().ok()) == Some(DEFAULT_RETENTION_MS)
        && !own.contains_key(MAX_EXPIRED_BYTES)
}

/// Whether a release up to 0.3.0 has stored a setting that none has ever applied: one for a broker
/// such as `01`, or unclean elections as `True`. Its removal therefore changes no effective value.
fn was_ignored(resource: &ConfigResource, key: &str, text: &str) -> bool {
    let remark = resource.holder().and_then(|holder| holder.remark(key, text));
    resource.respelled().is_some() || matches!(remark, Some(Remark::Held))
}

#[cfg(test)]
#[path = "migration_tests.rs"]
mod tests;
