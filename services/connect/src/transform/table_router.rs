//! Debezium's `ByLogicalTableRouter`: sends the changes of several tables to one topic. Each key
//! gets the name of its table, and the schemas are named after the topic, so that they are equal.

use ottla_wire::base::HashMap;

use super::reshape::{Reshaper, set};
use super::route::Router;
use super::unwrap::operation;
use super::{Built, checked};
use crate::convert::full_identifier;
use crate::data::SchemaCache;
use crate::{Config, Field, Record, Result, Schema, Setting, Text};

const KEY_REGEX: &str = "key.field.regex";
const KEY_REPLACEMENT: &str = "key.field.replacement";
const SETTINGS: &[Setting] = &[
    Setting::string("topic.regex", "A pattern for whole topic names.").required(),
    Setting::string("topic.replacement", "The new name, with $1 for the first group.").required(),
    Setting::boolean("key.enforce.uniqueness", "").default("true"),
    Setting::string("key.field.name", "").default("__dbz__physicalTableIdentifier"),
    Setting::string(KEY_REGEX, ""),
    Setting::string(KEY_REPLACEMENT, ""),
    Setting::string("schema.name.adjustment.mode", "").one_of(&["none", "avro"]),
    Setting::int("logical.table.cache.size", ""),
];
const MAX_TOPICS: usize = 4096;

struct TableRouter {
    topics: Router,
    /// The field of the key that names the table, unless keys are unique without it.
    key_field: Option<Text>,
    key_values: Option<Router>,
    adjusts_names: bool,
    reshaper: Reshaper,
    /// The renamed schemas of each new topic.
    schemas: HashMap<Text, SchemaCache<Schema>>,
}

impl TableRouter {
    fn apply(&mut self, record: &mut Record) -> Result<()> {
        let Some(topic) = self.topics.route_matching(&record.topic).filter(|it| !it.is_empty())
        else {
            return Ok(());
        };
        if let Some(field) = &self.key_field {
            let table = match &mut self.key_values {
                Some(router) => router.route(&record.topic),
                None => record.topic.clone(),
            };
            self.reshaper.edit(&mut record.key, |fields| {
                set(fields, field, table.into());
                Ok(())
            })?;
        }
        if self.schemas.len() > MAX_TOPICS {
            self.schemas.clear();
        }
        let schemas = self.schemas.entry(topic.clone()).or_default();
        let rename = |schema: &Schema, suffix: &str| {
            let name = format!("{topic}.{suffix}");
            schema.clone().named(&if self.adjusts_names { full_identifier(&name) } else { name })
        };
        if let Some(schema) = &mut record.key.schema {
            *schema = schemas.derive(schema, |key| rename(key, "Key"));
        }
        if operation(record.value.view()).is_some()
            && let Some(schema) = &mut record.value.schema
        {
            *schema = schemas.derive(schema, |envelope| {
                let fields = envelope.fields().iter().map(|field| match &*field.name {
                    "before" | "after" => {
                        Field::new(field.name.clone(), rename(&field.schema, "Value"))
                    }
                    _ => field.clone(),
                });
                rename(envelope, "Envelope").with_fields(fields.collect())
            });
        }
        record.topic = topic;
        Ok(())
    }
}

pub(super) fn build(config: Config) -> Built {
    let config = checked(config, SETTINGS)?;
    let key_values = match (config.get(KEY_REGEX), config.get(KEY_REPLACEMENT)) {
        (None, _) => None,
        (Some(_), Some(_)) => Some(Router::new(&config, KEY_REGEX, KEY_REPLACEMENT)?),
        (Some(_), None) => return Err(config.problem(KEY_REPLACEMENT, "a value is required")),
    };
    let mut router = TableRouter {
        topics: Router::new(&config, "topic.regex", "topic.replacement")?,
        key_field: config
            .boolean("key.enforce.uniqueness")
            .then(|| config.string("key.field.name").into()),
        key_values,
        adjusts_names: config.string("schema.name.adjustment.mode") == "avro",
        reshaper: Reshaper::new(&config).keeping_optional(),
        schemas: HashMap::default(),
    };
    Ok(Box::new(move |record, _| router.apply(record).map(|()| true)))
}
