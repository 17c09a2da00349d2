//! The settings of a topic or a broker.

use std::collections::BTreeMap;

use ottla_client::admin::{ConfigChange, ResourceKind};
use serde::Serialize;
use utoipa::ToSchema;

use super::Viewer;
use crate::Error;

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
}

impl Viewer {
    /// Lists the settings of a resource, by name.
    pub async fn settings(&self, kind: ResourceKind, name: &str) -> Result<Vec<Setting>, Error> {
        let found = self.admin.describe_configs(kind, &[name.to_owned()], false).await?.pop();
        let mut entries = found.transpose()?.unwrap_or_default();
        entries.sort_by(|one, other| one.name.cmp(&other.name));
        let definition =
            if kind == ResourceKind::Topic { ottla_config::topic } else { ottla_config::broker };
        let settings = entries.into_iter().map(|it| Setting {
            description: definition(&it.name).map_or("", |known| known.doc),
            name: it.name,
            value: it.value,
            source: it.source.name(),
            sensitive: it.sensitive,
            read_only: it.read_only,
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
        let changes = values.into_iter().map(|(key, value)| match value {
            Some(value) => ConfigChange::Set(key, value),
            None => ConfigChange::Delete(key),
        });
        Ok(self.admin.alter_configs(kind, name, &changes.collect::<Vec<_>>()).await??)
    }
}
