//! The registry's contents. They change only in [`State::apply`], by the records of `_schemas`.
//! Schemas are parsed at first use, so one that this registry cannot parse is still served.

mod identity;
mod ids;
mod index;
mod version;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use identity::Digests;
use ids::Ids;
pub use ids::Skipped;
use index::Index;
use ottla_schema::{Definition, Import, Schema, SchemaId, budget};
use parking_lot::Mutex;
use rpds::RedBlackTreeMapSync as SharedMap;
use serde::Deserialize;
use serde_json::{Map, Value};
pub(crate) use version::Version;

use crate::cache::Cache;
use crate::error::{Result, invalid_schema};
use crate::imports::Imports;
use crate::record::{self, Key, KeyType, Record};
use crate::subject;

pub(crate) type Fields = Map<String, Value>;

/// The fields of a data contract. Clients apply them; the registry only keeps them.
pub(crate) const CONTRACT: [&str; 2] = ["metadata", "ruleSet"];

/// A subject and a version number.
type Place = (String, i32);

/// A change copies the state while a call reads it, so the large maps share their contents.
#[derive(Clone, Default)]
pub(crate) struct State {
    cache: Arc<Mutex<Cache>>,
    /// The offset before which every record is applied; `None` until the topic is loaded.
    pub(crate) position: Option<i64>,
    /// How many timelines the cluster has abandoned by restoring a backup.
    pub(crate) abandoned_timelines: i32,
    /// The highest id that the source of a mirror may have assigned before a failover.
    highest_source_id: i32,
    subjects: SharedMap<String, BTreeMap<i32, Arc<Version>>>,
    /// The estimated memory of all versions, without their parsed schemas.
    pub(crate) bytes: usize,
    by_id: Index<SchemaId>,
    referrers: Index<Place>,
    digests: Digests,
    settings: SharedMap<(KeyType, String), Fields>,
    ids: BTreeMap<String, Ids>,
    /// The schemas that are not served although theirs is the last record with its key, by key.
    skipped: BTreeMap<Vec<u8>, Skipped>,
    /// Other registries' spellings of a key. Each needs its own tombstone, or its record would
    /// count again once compaction has removed ours.
    spellings: SharedMap<Vec<u8>, BTreeSet<Vec<u8>>>,
}

impl State {
    /// Applies a record, or returns why it is skipped. An empty value is a tombstone.
    pub(crate) fn apply(
        &mut self,
        offset: i64,
        raw_key: &[u8],
        value: &[u8],
    ) -> Result<(), String> {
        let key: Key = serde_json::from_slice(raw_key).map_err(|error| error.to_string())?;
        let subject = subject::canonical(key.subject.as_deref().unwrap_or_default());
        let is_void = value.is_empty() || key.keytype == KeyType::Other;
        let json = if is_void { Value::Null } else { record::parse_value(value)? };
        // Even the id of a skipped schema is never assigned again.
        self.reserve_ids(subject, &json);
        self.skipped.remove(raw_key);
        let id = number(&json, "id").filter(|_| key.keytype == KeyType::Schema);
        let misplaced = key.seq.filter(|seq| *seq != offset && !json.is_null());
        let own_key = record::key(key.keytype, subject, key.version);
        // Other registries start a value with the subject. Karapace sorted the fields until 2023,
        // but wrote spaces or another key.
        let is_own = own_key == raw_key
            && value.strip_prefix(br#"{"deleted":"#).is_some_and(|rest| !rest.starts_with(b" "));
        let result = match misplaced {
            Some(seq) => Err(format!("it was meant for offset {seq}")),
            None => self.change(&key, subject, json, is_own),
        };
        if own_key != raw_key && !is_void {
            let mut spellings = self.spellings.get(&own_key).cloned().unwrap_or_default();
            spellings.insert(raw_key.to_vec());
            self.spellings.insert_mut(own_key, spellings);
        }
        if let (Err(reason), Some(id)) = (&result, id) {
            let skipped = Skipped {
                offset,
                subject: subject.to_owned(),
                version: key.version.unwrap_or_default(),
                id,
                reason: reason.clone(),
                meant_for: misplaced,
            };
            self.skipped.insert(raw_key.to_vec(), skipped);
        }
        result
    }

    fn change(
        &mut self,
        key: &Key,
        subject: &str,
        value: Value,
        is_own: bool,
    ) -> Result<(), String> {
        match (key.keytype, value.as_object()) {
            (KeyType::Schema, _) => {
                let version = key.version.ok_or("its key has no version")?;
                let new = Option::<Version>::deserialize(value).map_err(|it| it.to_string())?;
                let new = new.map(|new| new.stored(subject, version, is_own));
                if new.as_ref().is_some_and(|new| self.redefines_id(new)) {
                    return Err("its id belongs to another schema".to_owned());
                }
                self.remove(subject, version);
                if let Some(new) = new {
                    self.insert(new);
                }
            }
            (kind @ (KeyType::Config | KeyType::Mode), fields) => match fields {
                Some(it) => self.settings.insert_mut((kind, subject.to_owned()), it.clone()),
                None => _ = self.settings.remove_mut(&(kind, subject.to_owned())),
            },
            (KeyType::DeleteSubject, Some(_)) => {
                let last = number(&value, "version").unwrap_or(i32::MAX);
                let all = self.subjects.get_mut(subject).into_iter();
                all.flat_map(|it| it.range_mut(..=last))
                    .for_each(|(_, it)| Arc::make_mut(it).deleted = true);
            }
            (KeyType::ClearSubject, Some(_)) => {
                let cleared = self.within(subject).filter(|it| it.deleted).map(Version::place);
                Vec::from_iter(cleared)
                    .iter()
                    .for_each(|(name, number)| self.remove(name, *number));
            }
            _ => {}
        }
        Ok(())
    }

    fn insert(&mut self, new: Version) {
        self.bytes += new.memory();
        self.update_indexes(&new, true);
        if !self.subjects.contains_key(&new.subject) {
            self.subjects.insert_mut(new.subject.clone(), BTreeMap::new());
        }
        if let Some(versions) = self.subjects.get_mut(&new.subject) {
            versions.insert(new.version, Arc::new(new));
        }
    }

    fn remove(&mut self, subject: &str, version: i32) {
        let Some(old) = self.subjects.get_mut(subject).and_then(|it| it.remove(&version)) else {
            return;
        };
        self.bytes -= old.memory();
        self.update_indexes(&old, false);
        if self.versions(subject).next().is_none() {
            self.subjects.remove_mut(subject);
        }
    }

    fn update_indexes(&mut self, of: &Version, is_added: bool) {
        self.digests.update(of, is_added);
        for id in [of.id.into(), of.guid()] {
            self.by_id.update(id, of.place(), is_added);
        }
        for it in &of.definition.references {
            let target = (subject::relative_to(&of.subject, &it.subject), it.version);
            self.referrers.update(target, of.place(), is_added);
        }
    }

    /// All versions, by subject and number. Like every list here, it includes soft-deleted ones.
    pub(crate) fn all(&self) -> impl Iterator<Item = &Version> {
        self.subjects.values().flat_map(BTreeMap::values).map(Arc::as_ref)
    }

    /// The versions of a subject, or of a whole context.
    pub(crate) fn within<'a>(&'a self, scope: &str) -> impl Iterator<Item = &'a Version> {
        self.all().filter(move |it| it.subject == scope || subject::split(&it.subject).0 == scope)
    }

    pub(crate) fn versions(
        &self,
        subject: &str,
    ) -> impl DoubleEndedIterator<Item = &Version> + use<'_> {
        self.subjects.get(subject).into_iter().flat_map(BTreeMap::values).map(Arc::as_ref)
    }

    pub(crate) fn version(&self, subject: &str, version: i32) -> Option<&Version> {
        self.subjects.get(subject)?.get(&version).map(Arc::as_ref)
    }

    fn at(&self, (subject, version): &Place) -> Option<&Version> {
        self.version(subject, *version)
    }

    pub(crate) fn in_any_context(&self, id: SchemaId) -> impl Iterator<Item = &Version> {
        self.by_id.get(id).filter_map(|it| self.at(it))
    }

    /// The versions with an id in the context of `subject`, or with a GUID in any context.
    pub(crate) fn with_id<'a>(
        &'a self,
        subject: &str,
        id: SchemaId,
    ) -> impl Iterator<Item = &'a Version> {
        let context = matches!(id, SchemaId::Id(_)).then(|| subject::split(subject).0);
        let all = self.in_any_context(id);
        all.filter(move |it| context.is_none_or(|context| subject::split(&it.subject).0 == context))
    }

    pub(crate) fn referrers(&self, of: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        self.referrers.get(of.place()).filter_map(|it| self.at(it))
    }

    /// The CONFIG or MODE of a subject, of a context, or with an empty name of the registry.
    pub(crate) fn setting(&self, kind: KeyType, scope: &str) -> Option<&Fields> {
        self.settings.get(&(kind, scope.to_owned()))
    }

    /// The subjects and contexts that have a CONFIG or a MODE of their own.
    pub(crate) fn scopes_with(&self, kind: KeyType) -> impl Iterator<Item = &str> {
        self.settings.keys().filter(move |it| it.0 == kind).map(|it| it.1.as_str())
    }

    pub(crate) fn tombstones(&self, key: Vec<u8>) -> impl Iterator<Item = Record> {
        let others = self.spellings.get(&key).into_iter().flatten().cloned();
        others.chain([key]).map(|key| Record { key, value: None })
    }

    pub(crate) fn imports(&self, subject: &str, definition: &Definition) -> Result<Vec<Import>> {
        let mut imports = Imports::of(subject, definition);
        while let Some(it) = imports.missing() {
            let missing =
                || invalid_schema(format!("{} has no version {}", it.subject, it.version));
            let found = self.version(&it.subject, it.version).ok_or_else(missing)?;
            imports.add(it, &found.definition)?;
        }
        Ok(imports.found)
    }

    pub(crate) fn parsed(&self, it: &Version) -> Result<Arc<Schema>> {
        if let Some(schema) = it.parsed.lock().upgrade() {
            return Ok(schema);
        }
        let imports = self.imports(&it.subject, &it.definition)?;
        let (schema, bytes) =
            budget::measure(|| Schema::parse_as(it.definition.clone(), &imports, it.origin));
        let schema = Arc::new(schema.map_err(invalid_schema)?);
        *it.parsed.lock() = Arc::downgrade(&schema);
        self.cache.lock().insert(Arc::clone(&schema), bytes);
        Ok(schema)
    }
}

fn number(record: &Value, name: &str) -> Option<i32> {
    record[name].as_i64()?.try_into().ok()
}
