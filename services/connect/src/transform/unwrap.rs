//! Debezium's `ExtractNewRecordState`: replaces a change event by its row.

use super::reshape::{Fields, Reshaper, no_field, set};
use super::{Built, checked};
use crate::data::SchemaCache;
use crate::{Config, Data, Record, Result, Schema, Setting, Text, View};

const MODE: &str = "delete.tombstone.handling.mode";
const MODES: &[&str] =
    &["drop", "tombstone", "rewrite", "rewrite-with-tombstone", "delete-to-tombstone"];
const SETTINGS: &[Setting] = &[
    Setting::string(MODE, "").one_of(MODES),
    Setting::string("delete.handling.mode", "").one_of(&["drop", "rewrite", "none"]),
    Setting::boolean("drop.tombstones", ""),
    Setting::list("add.fields", ""),
    Setting::string("add.fields.prefix", ""),
    Setting::list("add.headers", ""),
    Setting::string("add.headers.prefix", ""),
    Setting::string("route.by.field", ""),
];

/// The operation of a change event; `None` for other records, such as heartbeats.
pub(super) fn operation(event: View<'_>) -> Option<&str> {
    event.field("source").and(event.field("op"))?.value.as_str()
}

#[derive(Clone, Copy, PartialEq)]
enum Deletes {
    Drop,
    Rewrite,
    Tombstone,
}

/// A part of the event that is copied into the row or a header.
struct Addition {
    parent: Option<String>,
    field: String,
    name: Text,
    optional: SchemaCache<Schema>,
}

impl Addition {
    fn list(config: &Config, key: &str) -> Vec<Self> {
        let prefix = config.written(&format!("{key}.prefix")).unwrap_or("__");
        let addition = |item: &str| {
            let (path, name) = item.split_once(':').unwrap_or((item, item));
            let (parent, field) = match (path.split_once('.'), path) {
                (Some((parent, field)), _) => (Some(parent), field),
                (_, "op" | "ts_ms" | "ts_us" | "ts_ns" | "before" | "after") => (None, path),
                (_, "id" | "total_order" | "data_collection_order") => (Some("transaction"), path),
                _ => (Some("source"), path),
            };
            let name = format!("{prefix}{}", name.replace('.', "_")).into();
            let (parent, optional) = (parent.map(str::to_owned), SchemaCache::default());
            Self { parent, field: field.to_owned(), name, optional }
        };
        config.list(key).into_iter().map(addition).collect()
    }

    fn read(&mut self, event: View<'_>) -> Result<(Text, Data)> {
        let parent = self.parent.as_ref().map_or(Some(event), |name| event.field(name));
        let value = parent.and_then(|it| it.field(&self.field)).map(|it| it.value.clone()).into();
        if event.schema.is_none() {
            return Ok((self.name.clone(), Data { schema: None, value }));
        }
        // The schema comes from the parent's, whose value may be null.
        let fields = parent.and_then(|it| it.schema).map_or(&[][..], Schema::fields);
        let field = fields.iter().find(|it| *it.name == self.field);
        let schema = &field.ok_or_else(|| no_field(&self.field))?.schema;
        let schema = self.optional.derive(schema, |it| it.clone().optional());
        Ok((self.name.clone(), Data::new(schema, value)))
    }
}

struct Unwrap {
    deletes: Deletes,
    keeps_tombstones: bool,
    fields: Vec<Addition>,
    headers: Vec<Addition>,
    route_by: Option<String>,
    reshaper: Reshaper,
}

impl Unwrap {
    fn apply(&mut self, record: &mut Record) -> Result<bool> {
        let event = record.value.view();
        let is_delete = match operation(event) {
            None => return Ok(self.keeps_tombstones || !event.value.is_null()),
            Some("d") if self.deletes != Deletes::Drop => true,
            Some("r" | "c" | "u") => false,
            Some(_) => return Ok(false),
        };
        for header in &mut self.headers {
            record.headers.push(header.read(event)?);
        }
        let mut added = Fields::new();
        if self.deletes == Deletes::Rewrite {
            let flag = Text::from_static(if is_delete { "true" } else { "false" });
            added.push((Text::from_static("__deleted"), Data::optional_string(flag)));
        }
        for field in &mut self.fields {
            added.push(field.read(event)?);
        }
        self.reshaper.descend(&mut record.value, if is_delete { "before" } else { "after" })?;
        if let Some(name) = &self.route_by {
            let topic = record.value.view().field(name).and_then(View::to_plain);
            record.topic = Text::lossy(topic.ok_or_else(|| no_field(name))?.into());
        }
        if is_delete && self.deletes == Deletes::Tombstone {
            record.value = Data::default();
        }
        self.reshaper.edit(&mut record.value, |fields| {
            added.into_iter().for_each(|(name, data)| set(fields, &name, data));
            Ok(())
        })?;
        Ok(true)
    }
}

pub(super) fn build(config: Config) -> Built {
    let config = checked(config, SETTINGS)?;
    let old = (config.get("delete.handling.mode"), config.get("drop.tombstones"));
    let (deletes, keeps_tombstones) = match (config.get(MODE), old) {
        (Some("drop"), _) => (Deletes::Drop, false),
        (Some("rewrite"), _) => (Deletes::Rewrite, false),
        (Some("rewrite-with-tombstone"), _) => (Deletes::Rewrite, true),
        (Some(_), _) | (None, (None, None)) => (Deletes::Tombstone, false),
        (None, (Some("rewrite"), drops)) => (Deletes::Rewrite, drops == Some("false")),
        (None, (Some("none"), drops)) => (Deletes::Tombstone, drops == Some("false")),
        (None, (_, drops)) => (Deletes::Drop, drops == Some("false")),
    };
    let mut unwrap = Unwrap {
        deletes,
        keeps_tombstones,
        fields: Addition::list(&config, "add.fields"),
        headers: Addition::list(&config, "add.headers"),
        route_by: config.get("route.by.field").map(str::to_owned),
        reshaper: Reshaper::new(&config),
    };
    Ok(Box::new(move |record, _| unwrap.apply(record)))
}
