//! One version of a subject, and its record.

use std::sync::{Arc, OnceLock, Weak};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_schema::{Definition, Fingerprint, Origin, Schema, SchemaId};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Value, json};
use uuid::Uuid;

use super::{CONTRACT, Fields, Place};
use crate::record::{self, KeyType, Record};

/// One version of a subject.
#[derive(Clone, Deserialize)]
pub(crate) struct Version {
    #[serde(default)]
    pub(crate) subject: String,
    #[serde(default)]
    pub(crate) version: i32,
    pub(crate) id: i32,
    #[serde(default)]
    pub(crate) deleted: bool,
    #[serde(flatten)]
    pub(crate) definition: Definition,
    /// All other fields of the record.
    #[serde(flatten)]
    pub(crate) rest: Fields,
    #[serde(skip)]
    guid: [u8; 16],
    #[serde(skip)]
    pub(crate) origin: Origin,
    #[serde(skip)]
    pub(super) parsed: Arc<Mutex<Weak<Schema>>>,
    #[serde(skip)]
    pub(super) fingerprint: OnceLock<Option<Fingerprint>>,
}

impl Version {
    /// A version that has no number and no id yet.
    pub(crate) fn new(subject: &str, definition: Definition, rest: Fields) -> Self {
        let new = Self {
            subject: subject.to_owned(),
            version: 0,
            id: 0,
            deleted: false,
            definition,
            rest,
            guid: [0; 16],
            origin: Origin::New,
            parsed: Arc::default(),
            fingerprint: OnceLock::new(),
        };
        new.with_guid()
    }

    /// Completes a version that was deserialized. `is_own` if Ottla has written its record.
    pub(super) fn stored(self, subject: &str, version: i32, is_own: bool) -> Self {
        // A record with Java's message indexes has the GUID.
        let is_legacy = is_own && !self.rest.contains_key("guid");
        let origin = if is_legacy { Origin::Legacy } else { Origin::Stored };
        Self { subject: subject.to_owned(), version, origin, ..self }.with_guid()
    }

    /// The same text with the message indexes that `protoc` derives from it.
    pub(crate) fn counted_like_protoc(self) -> Self {
        Self {
            origin: Origin::Legacy,
            parsed: Arc::default(),
            fingerprint: OnceLock::new(),
            ..self
        }
    }

    pub(crate) fn with_guid(mut self) -> Self {
        let text = |name| self.rest.get(name)?.as_str();
        let stored = text("guid").and_then(|it| Uuid::parse_str(it).ok()).map(Uuid::into_bytes);
        let stored = stored.or_else(|| BASE64_STANDARD.decode(text("md5")?).ok()?.try_into().ok());
        let contract: String = self.contract().values().map(Value::to_string).collect();
        self.guid = stored.unwrap_or_else(|| self.definition.guid(&contract));
        self
    }

    pub(crate) fn guid(&self) -> SchemaId {
        SchemaId::Guid(self.guid)
    }

    pub(crate) fn contract(&self) -> Fields {
        let set = self
            .rest
            .iter()
            .filter(|(name, it)| CONTRACT.contains(&name.as_str()) && !it.is_null());
        set.map(|(name, value)| (name.clone(), value.clone())).collect()
    }

    /// The subject, number, id and definition, together with `fields`.
    pub(crate) fn to_json(&self, fields: Fields) -> Value {
        let mut json = json!(self.definition);
        json["subject"] = self.subject.as_str().into();
        json["version"] = self.version.into();
        json["id"] = self.id.into();
        fields.into_iter().for_each(|(name, value)| json[name] = value);
        json
    }

    /// About the bytes that this version takes in the state.
    pub(crate) fn memory(&self) -> usize {
        let others = json!([self.subject, self.definition.references, self.rest]).to_string();
        self.definition.text.len() + ottla_schema::json_memory(others.as_bytes())
    }

    pub(crate) fn key(&self) -> Vec<u8> {
        record::key(KeyType::Schema, &self.subject, Some(self.version))
    }

    pub(crate) fn to_record(&self, deleted: bool) -> Record {
        let mut value = self.to_json(self.rest.clone());
        value["deleted"] = deleted.into();
        if self.origin != Origin::Legacy {
            value["guid"] = self.guid().to_string().into();
        }
        value.sort_all_objects();
        Record::new(self.key(), &value)
    }

    pub(super) fn place(&self) -> Place {
        (self.subject.clone(), self.version)
    }
}
