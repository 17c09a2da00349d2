//! The settings of a topic, a group or a broker.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigChange, ConfigEntry, ConfigSource, ResourceKind};
use ottla_config::{Definition, Kind, Rule, SchemaRules, Scope, Standing, is_queue_extension};
use serde::Serialize;
use utoipa::ToSchema;

use super::Viewer;
use crate::Error;
use crate::setting_names::check_deleted;
use crate::spelled::check_unit;

/// A setting and its effective value.
#[derive(Debug, Serialize, ToSchema)]
pub struct Setting {
    name: String,
    /// Null if it is unset or sensitive.
    value: Option<String>,
    /// Kafka's name for the origin of the value, such as `DYNAMIC_TOPIC_CONFIG`.
    source: &'static str,
    sensitive: bool,
    read_only: bool,
    description: &'static str,
    /// The valid values, if there are only a few.
    choices: Vec<&'static str>,
    /// Whether Kafka lacks it.
    extension: bool,
    /// Why it has no effect in Ottla, if so.
    ignored: Option<&'static str>,
}

impl Setting {
    fn new(entry: ConfigEntry, definition: Option<&Definition>) -> Self {
        Self {
            description: definition.map_or("", |it| it.doc),
            choices: match definition.map(|it| (it.kind, it.rule)) {
                Some((Kind::Boolean, _)) => vec!["true", "false"],
                Some((_, Rule::OneOf(words))) => words.to_vec(),
                _ => Vec::new(),
            },
            extension: is_extension(&entry.name),
            ignored: match definition.map(|it| it.standing) {
                Some(Standing::Noted(why) | Standing::Old(why)) => Some(why),
                _ => None,
            },
            name: entry.name,
            value: entry.value,
            source: entry.source.name(),
            sensitive: entry.sensitive,
            read_only: entry.read_only,
        }
    }
}

fn is_extension(key: &str) -> bool {
    SchemaRules::has_key(key) || is_queue_extension(key)
}

/// Brokers describe an extension only if it is set, because tools copy settings to Kafka.
fn add_unset_extensions(entries: &mut Vec<ConfigEntry>, scope: Scope) {
    let all = ottla_config::topic_definitions().iter().chain(ottla_config::resource_definitions());
    for definition in all.filter(|it| it.scope == scope && is_extension(it.name)) {
        if entries.iter().all(|it| it.name != definition.name) {
            entries.push(ConfigEntry {
                name: definition.name.to_owned(),
                value: definition.default.map(str::to_owned),
                source: ConfigSource::DEFAULT,
                sensitive: false,
                read_only: false,
                synonyms: Vec::new(),
            });
        }
    }
}

impl Viewer {
    /// Lists the settings of a resource, by name.
    pub async fn settings(&self, kind: ResourceKind, name: &str) -> Result<Vec<Setting>, Error> {
        let found = self.admin.describe_configs(kind, &[name.to_owned()], false).await?.pop();
        let mut entries = found.transpose()?.unwrap_or_default();
        let scope = match kind {
            ResourceKind::Topic => Scope::Topic,
            ResourceKind::Group => Scope::Group,
            _ => Scope::Broker,
        };
        add_unset_extensions(&mut entries, scope);
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        let settings = entries.into_iter().map(|entry| {
            let definition = ottla_config::lookup(scope, &entry.name);
            Setting::new(entry, definition)
        });
        Ok(settings.collect())
    }

    /// Sets values; `None` restores the default.
    pub async fn change_settings(
        &self,
        kind: ResourceKind,
        name: &str,
        values: BTreeMap<String, Option<String>>,
    ) -> Result<(), Error> {
        for (key, value) in &values {
            check_unit(key, value.as_deref().unwrap_or_default())?;
        }
        let deleted = values.iter().filter(|(_, value)| value.is_none());
        let deleted = Vec::from_iter(deleted.map(|(key, _)| key.clone()));
        check_deleted(&self.admin, kind, name, &deleted).await?;
        let changes = values.into_iter().map(|(key, value)| match value {
            Some(value) => {
                let value = ottla_config::spelling::setting_value(&key, &value).into_owned();
                ConfigChange::Set(key, value)
            }
            None => ConfigChange::Delete(key),
        });
        Ok(self.admin.alter_configs(kind, name, &changes.collect::<Vec<_>>()).await??)
    }
}
