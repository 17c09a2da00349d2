//! What a restore point knows about topics beyond their own settings: the values that they
//! inherited from the brokers, and whether their records were left out.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_config::Holder;

use super::image::{ConfigResource, MetadataImage, ResourceType};
use super::names::InternalTopic;
use super::record::{ConfigRecord, MetadataRecord};

/// The topic setting that leaves a topic's records out of the backup.
pub const BACKUP_EXCLUDE: &str = "ottla.backup.exclude";

/// The resource of the inherited values. Its name is no broker id, so no broker applies them.
fn defaults_resource() -> ConfigResource {
    ConfigResource { kind: ResourceType::Broker, name: "topic-defaults".to_owned() }
}

/// Whether a topic with these overrides is left out of the backup.
#[must_use]
pub fn excludes_from_backup(overrides: &BTreeMap<String, String>) -> bool {
    Holder::Topic.is_on(overrides, BACKUP_EXCLUDE)
}

impl MetadataImage {
    /// Whether the records of `topic` are left out of the backup.
    #[must_use]
    pub fn is_excluded_from_backup(&self, topic: &str) -> bool {
        self.config(&ConfigResource::topic(topic)).is_some_and(|it| excludes_from_backup(it))
    }

    /// Returns the image for a restore point whose topics inherit `defaults`, by topic key.
    #[must_use]
    pub fn with_saved_topic_defaults(&self, defaults: BTreeMap<String, String>) -> Self {
        let mut image = self.clone();
        image.configs.insert_mut(defaults_resource(), Arc::new(defaults));
        image
    }

    /// What topics inherited at the restore point that this image is from; empty if unknown.
    #[must_use]
    pub fn saved_topic_defaults(&self) -> Arc<BTreeMap<String, String>> {
        self.config(&defaults_resource()).cloned().unwrap_or_default()
    }

    /// Returns the records that give each topic those of `defaults` that it does not override.
    /// The coordinators' topics were created with all the settings that they depend on.
    #[must_use]
    pub fn override_topic_defaults(
        &self,
        defaults: &BTreeMap<String, String>,
    ) -> Vec<MetadataRecord> {
        let mut topics: Vec<_> = self.topics().map(|topic| &topic.name).collect();
        topics.retain(|name| InternalTopic::find(name).is_none());
        topics.sort();
        let mut records = Vec::new();
        for topic in topics {
            let overrides = self.topic_config(topic);
            let inherited = defaults.iter().filter(|(key, _)| !overrides.contains_key(*key));
            records.extend(inherited.map(|(key, value)| {
                MetadataRecord::Config(ConfigRecord {
                    resource_type: ResourceType::Topic.code(),
                    resource_name: topic.to_string(),
                    name: key.clone(),
                    value: Some(value.clone()),
                })
            }));
        }
        records
    }
}
