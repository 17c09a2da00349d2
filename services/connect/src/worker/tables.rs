//! The contents of the config and status topics. Each aspect of a connector has a key of its own,
//! so that concurrent changes do not undo each other. The first two are in Connect's format.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::Creator;
use crate::status::Report;
use crate::task::MAX_TASKS;
use crate::{Config, Properties, State};

pub(super) const CONNECTOR: &str = "connector-";
pub(super) const TARGET_STATE: &str = "target-state-";
pub(super) const RESTART: &str = "restart-task-";
pub(super) const TOPICS_RESET: &str = "topics-reset-";
pub(super) const STATUS: &str = "status-task-";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct TaskId {
    pub(super) connector: String,
    pub(super) number: u32,
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.connector, self.number)
    }
}

/// The settings of a connector.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Stored {
    /// Masked if `encrypted` is present.
    pub(super) properties: Properties,
    pub(super) encrypted: Option<String>,
    pub(super) creator: Option<Creator>,
    /// Absent from the records of Kafka's workers.
    pub(super) is_sink: Option<bool>,
    /// The settings that have no effect.
    pub(super) ignored: Option<BTreeSet<String>>,
    /// The release that created the connector. Only the migration interprets this.
    pub(super) created_by: Option<String>,
    /// The settings that the migration has set or removed, which `encrypted` does not reflect.
    #[serde(skip)]
    pub(super) converted: BTreeMap<&'static str, Option<&'static str>>,
    #[serde(skip)]
    pub(super) offset: i64,
}

impl Stored {
    pub(super) fn get(&self, key: &str) -> &str {
        self.properties.get(key).map_or("", |value| value.trim())
    }

    pub(super) fn apply_conversion(&mut self) {
        for (key, value) in &self.converted {
            match value {
                Some(value) => self.properties.insert((*key).to_owned(), (*value).to_owned()),
                None => self.properties.remove(*key),
            };
        }
    }

    pub(super) fn is_sink(&self) -> bool {
        self.is_sink
            .unwrap_or(!self.get("topics").is_empty() || !self.get("topics.regex").is_empty())
    }

    pub(super) fn tasks(&self, name: &str) -> impl Iterator<Item = TaskId> {
        let limit = if self.is_sink() { MAX_TASKS } else { 1 };
        let count = self.get("tasks.max").parse().unwrap_or(1).clamp(1, limit);
        (0..count).map(|number| TaskId { connector: name.to_owned(), number })
    }
}

#[derive(Default)]
pub(super) struct Tables {
    pub(super) connectors: BTreeMap<String, Stored>,
    /// The other config records, with their offsets.
    marks: BTreeMap<String, (i64, Json)>,
    pub(super) reports: BTreeMap<TaskId, Report>,
    /// The next offset to read from the config topic; `None` until it is loaded.
    pub(super) position: Option<i64>,
}

impl Tables {
    pub(super) fn apply_config(&mut self, key: &str, value: Option<&[u8]>, offset: i64) {
        match (key.strip_prefix(CONNECTOR), value) {
            (Some(name), None) => _ = self.connectors.remove(name),
            (Some(name), Some(value)) => match serde_json::from_slice(value) {
                Ok(stored) => {
                    _ = self.connectors.insert(name.to_owned(), Stored { offset, ..stored })
                }
                // The parser's message could quote a password.
                Err(_) => tracing::warn!(key, offset, "skipping an invalid connector record"),
            },
            (None, None) => _ = self.marks.remove(key),
            (None, Some(value)) => {
                let value = serde_json::from_slice(value).unwrap_or_default();
                self.marks.insert(key.to_owned(), (offset, value));
            }
        }
    }

    pub(super) fn apply_status(&mut self, key: &str, value: Option<&[u8]>) -> Option<()> {
        let (connector, number) = key.strip_prefix(STATUS)?.rsplit_once('-')?;
        let id = TaskId { connector: connector.to_owned(), number: number.parse().ok()? };
        self.reports.remove(&id);
        self.reports.insert(id, serde_json::from_slice(value?).ok()?);
        Some(())
    }

    /// The offset of the last record with this key, or 0.
    pub(super) fn mark(&self, prefix: &str, name: &dyn fmt::Display) -> i64 {
        self.marks.get(&format!("{prefix}{name}")).map_or(0, |(offset, _)| *offset)
    }

    pub(super) fn target(&self, name: &str) -> State {
        let record = self.marks.get(&format!("{TARGET_STATE}{name}"));
        match record.and_then(|(_, it)| it["state.v2"].as_str().or(it["state"].as_str())) {
            Some("PAUSED") => State::Paused,
            Some("STOPPED") => State::Stopped,
            _ => State::Running,
        }
    }

    /// A number that grows whenever a task must start again; `None` if there is no such task.
    pub(super) fn revision(&self, id: &TaskId) -> Option<i64> {
        let stored = self.connectors.get(&id.connector)?;
        stored.tasks(&id.connector).nth(id.number as usize)?;
        Some(stored.offset.max(self.mark(TARGET_STATE, &id.connector)).max(self.mark(RESTART, id)))
    }

    pub(super) fn sinks(&self) -> Vec<Config> {
        let sinks = self.connectors.values().filter(|it| it.is_sink());
        sinks
            .map(|it| Config::new(&[], it.properties.keys().map(|key| (key, it.get(key)))))
            .collect()
    }

    pub(super) fn tasks(&self) -> impl Iterator<Item = (TaskId, &Stored)> {
        self.connectors.iter().flat_map(|(name, it)| it.tasks(name).map(move |id| (id, it)))
    }
}
