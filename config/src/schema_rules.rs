//! The topic settings that make a broker check records against the schema registry.

use std::collections::BTreeMap;

use crate::stored::Holder;

/// How the subject of a key or value is named, as in Confluent's serializers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `{topic}-key` or `{topic}-value`.
    Topic,
    /// The full name of the record type.
    Record,
    /// `{topic}-{record type}`.
    TopicRecord,
}

/// The check of either the keys or the values of a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRule {
    /// Names the subject that the schema must be registered under.
    pub strategy: SubjectStrategy,
    /// Whether the payload must also match the schema.
    pub payload: bool,
}

/// The checks of a topic that has at least one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    /// The check of keys.
    pub key: Option<SchemaRule>,
    /// The check of values.
    pub value: Option<SchemaRule>,
}

impl SchemaRules {
    /// Reads a topic's overrides. `None` if they ask for no check.
    #[must_use]
    pub fn of(overrides: &BTreeMap<String, String>) -> Option<Self> {
        overrides.keys().find(|key| Self::has_key(key))?;
        let is_on = |key: String| Holder::Topic.is_on(overrides, &key);
        let [key, value] = ["key", "value"].map(|part| {
            let key = format!("confluent.{part}.subject.name.strategy");
            let class: String = Holder::Topic.value(overrides, &key).unwrap_or_default();
            let strategy = match class.rsplit('.').next() {
                Some("RecordNameStrategy") => SubjectStrategy::Record,
                Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            };
            let payload = is_on(format!("ottla.{part}.payload.validation"));
            let is_checked = payload || is_on(format!("confluent.{part}.schema.validation"));
            is_checked.then_some(SchemaRule { strategy, payload })
        });
        key.or(value).map(|_| Self { key, value })
    }

    /// Whether a topic key is one of these settings, which Kafka does not have.
    #[must_use]
    pub fn has_key(key: &str) -> bool {
        key.starts_with("confluent.") || key.ends_with(".payload.validation")
    }
}
