//! The forms in which a topic has its keys or values: their schema ids and Protobuf messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ottla_client::ConsumerRecord;
use ottla_registry::{Framed, Part, Registry, RegistryError, Schema, SchemaId};

use super::decode::{field, header, message_name};

/// The most framings, and the most beginnings for each. Binary data can look like any number.
const MAX_FORMS: usize = 16;
const MAX_INDEX_BYTES: usize = 32;

/// How a key or a value names its schema. Keys that differ in this are different keys.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Framing {
    Plain,
    Prefix(SchemaId),
    Header(SchemaId),
}

/// For each framing, the ids with the bytes after them that would name a Protobuf message.
#[derive(Default)]
pub(super) struct Forms(BTreeMap<Framing, BTreeSet<Vec<u8>>>);

/// What [`Forms`] mean in a registry.
#[derive(Default)]
pub(super) struct Meaning {
    /// Only [`Framing::Plain`] has no schema.
    pub(super) schemas: BTreeMap<Framing, Option<Arc<Schema>>>,
    pub(super) messages: BTreeSet<String>,
}

impl Forms {
    pub(super) fn note(&mut self, record: &ConsumerRecord, part: Part) {
        let Some(bytes) = field(record, part) else { return };
        let header = header(record, part.header());
        let Some(Framed { id, .. }) = Framed::parse(bytes, header) else {
            self.0.entry(Framing::Plain).or_default();
            return;
        };
        let framing = if header.is_some() { Framing::Header(id) } else { Framing::Prefix(id) };
        if self.0.len() < MAX_FORMS || self.0.contains_key(&framing) {
            let beginnings = self.0.entry(framing).or_default();
            if beginnings.len() < MAX_FORMS {
                beginnings.insert(beginning(header.unwrap_or(bytes), id));
            }
        }
    }

    pub(super) async fn meaning(&self, registry: &Registry) -> Result<Meaning, RegistryError> {
        let mut meaning = Meaning::default();
        for (framing, beginnings) in &self.0 {
            let schema = match framing {
                Framing::Plain => None,
                Framing::Prefix(id) | Framing::Header(id) => match registry.schema(*id).await {
                    // It is binary data that only looks like an id.
                    Err(error) if error.is_not_found() => None,
                    found => Some(found?),
                },
            };
            let name = |it: &Vec<u8>| message_name(schema.as_ref()?, &Framed::parse(it, None)?);
            meaning.messages.extend(beginnings.iter().filter_map(name));
            let framing = if schema.is_some() { *framing } else { Framing::Plain };
            meaning.schemas.insert(framing, schema);
        }
        Ok(meaning)
    }
}

/// The prefix of `bytes`, and the varints after it: a count in zigzag form, and that many indexes.
fn beginning(bytes: &[u8], id: SchemaId) -> Vec<u8> {
    let length = if matches!(id, SchemaId::Id(_)) { 5 } else { 17 };
    let (prefix, rest) = bytes.split_at_checked(length).unwrap_or_default();
    let count = rest.first().filter(|it| **it < 16).map_or(0, |it| usize::from(it / 2));
    let indexes = rest.split_inclusive(|it| *it < 0x80).take(1 + count).flatten();
    prefix.iter().chain(indexes.take(MAX_INDEX_BYTES)).copied().collect()
}
