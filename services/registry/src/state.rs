//! The registry's contents. They change only in [`State::apply`], by the records of `_schemas`.
//! Schemas are parsed at first use, so one that this registry cannot parse is still served.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock, Weak};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_schema::{Definition, Format, Import, Schema, SchemaId, budget, fingerprint};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::{Map, Value, json};
use uuid::Uuid;

use crate::cache::Cache;
use crate::error::{Result, invalid_schema};
use crate::imports::Imports;
use crate::record::{self, Key, KeyType, MAX_ID, Record};
use crate::subject;

pub(crate) type Fields = Map<String, Value>;

/// The fields of a data contract. Clients apply them; the registry only keeps them.
pub(crate) const CONTRACT: [&str; 2] = ["metadata", "ruleSet"];

/// A subject and a version number.
type Place = (String, i32);
type Index<K> = BTreeMap<K, BTreeSet<Place>>;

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
    parsed: Arc<Mutex<Weak<Schema>>>,
    #[serde(skip)]
    fingerprint: OnceLock<Option<[u8; 16]>>,
}

impl Version {
    /// A version that has no number and no id yet.
    pub(crate) fn new(subject: &str, definition: Definition, rest: Fields) -> Self {
        let (subject, (guid, parsed, fingerprint)) = (subject.to_owned(), Default::default());
        let (version, id, deleted) = (0, 0, false);
        Self { subject, version, id, deleted, definition, rest, guid, parsed, fingerprint }
            .with_guid()
    }

    fn with_guid(mut self) -> Self {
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

    pub(crate) fn key(&self) -> Vec<u8> {
        record::key(KeyType::Schema, &self.subject, Some(self.version))
    }

    pub(crate) fn to_record(&self, deleted: bool) -> Record {
        let mut value = self.to_json(self.rest.clone());
        value["deleted"] = deleted.into();
        Record::new(self.key(), &value)
    }

    fn place(&self) -> Place {
        (self.subject.clone(), self.version)
    }
}

/// The ids of one context.
#[derive(Clone, Default)]
struct Ids {
    highest: i32,
    /// The highest that a record of its own protects from compaction.
    marked: i32,
}

#[derive(Clone, Default)]
pub(crate) struct State {
    cache: Arc<Mutex<Cache>>,
    /// The offset before which every record is applied; `None` until the topic is loaded.
    pub(crate) position: Option<i64>,
    subjects: BTreeMap<String, BTreeMap<i32, Arc<Version>>>,
    by_id: Index<SchemaId>,
    referrers: Index<Place>,
    settings: BTreeMap<(KeyType, String), Fields>,
    ids: BTreeMap<String, Ids>,
    /// Other registries' spellings of a key. Each needs its own tombstone, or its record would
    /// count again once compaction has removed ours.
    spellings: BTreeMap<Vec<u8>, BTreeSet<Vec<u8>>>,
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
        let value = match key.seq {
            _ if value.is_empty() || key.keytype == KeyType::Other => Value::Null,
            Some(seq) if seq != offset => return Err(format!("it was meant for offset {seq}")),
            _ => record::parse_value(value)?,
        };
        let own_key = record::key(key.keytype, subject, key.version);
        if own_key != raw_key && !value.is_null() {
            self.spellings.entry(own_key).or_default().insert(raw_key.to_vec());
        }
        let number = |name: &str| value[name].as_i64().and_then(|it| i32::try_from(it).ok());
        // Even the id of an unreadable schema is never assigned again.
        if let Some(id) = number("id").or(number(MAX_ID)) {
            let ids = self.ids.entry(subject::split(subject).0.to_owned()).or_default();
            ids.highest = ids.highest.max(id);
            ids.marked = number(MAX_ID).unwrap_or(ids.marked);
        }
        match (key.keytype, value.as_object()) {
            (KeyType::Schema, _) => {
                let version = key.version.ok_or("its key has no version")?;
                let new = Option::<Version>::deserialize(value).map_err(|it| it.to_string())?;
                self.remove(subject, version);
                if let Some(new) = new {
                    self.insert(
                        Version { subject: subject.to_owned(), version, ..new }.with_guid(),
                    );
                }
            }
            (kind @ (KeyType::Config | KeyType::Mode), fields) => {
                self.settings.remove(&(kind, subject.to_owned()));
                self.settings.extend(fields.map(|it| ((kind, subject.to_owned()), it.clone())));
            }
            (KeyType::DeleteSubject, Some(_)) => {
                let last = number("version").unwrap_or(i32::MAX);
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
        self.update_indexes(&new, true);
        self.subjects.entry(new.subject.clone()).or_default().insert(new.version, Arc::new(new));
    }

    fn remove(&mut self, subject: &str, version: i32) {
        let Some(old) = self.subjects.get_mut(subject).and_then(|it| it.remove(&version)) else {
            return;
        };
        self.update_indexes(&old, false);
        if self.versions(subject).next().is_none() {
            self.subjects.remove(subject);
        }
    }

    fn update_indexes(&mut self, of: &Version, is_added: bool) {
        fn update<K: Ord>(index: &mut Index<K>, key: K, place: Place, is_added: bool) {
            let mut places = index.remove(&key).unwrap_or_default();
            _ = if is_added { places.insert(place) } else { places.remove(&place) };
            index.extend((!places.is_empty()).then_some((key, places)));
        }
        for id in [of.id.into(), of.guid()] {
            update(&mut self.by_id, id, of.place(), is_added);
        }
        for it in &of.definition.references {
            let target = (subject::relative_to(&of.subject, &it.subject), it.version);
            update(&mut self.referrers, target, of.place(), is_added);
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

    fn at<'a>(&'a self, places: Option<&'a BTreeSet<Place>>) -> impl Iterator<Item = &'a Version> {
        places
            .into_iter()
            .flatten()
            .filter_map(|(subject, version)| self.version(subject, *version))
    }

    /// The versions with an id in the context of `subject`, or with a GUID in any context.
    pub(crate) fn with_id<'a>(
        &'a self,
        subject: &str,
        id: SchemaId,
    ) -> impl Iterator<Item = &'a Version> {
        let context = matches!(id, SchemaId::Id(_)).then(|| subject::split(subject).0);
        let all = self.at(self.by_id.get(&id));
        all.filter(move |it| context.is_none_or(|context| subject::split(&it.subject).0 == context))
    }

    pub(crate) fn referrers(&self, of: &Version) -> impl Iterator<Item = &Version> + use<'_> {
        self.at(self.referrers.get(&of.place()))
    }

    /// The CONFIG or MODE of a subject, of a context, or with an empty name of the registry.
    pub(crate) fn setting(&self, kind: KeyType, scope: &str) -> Option<&Fields> {
        self.settings.get(&(kind, scope.to_owned()))
    }

    pub(crate) fn highest_id(&self, context: &str) -> i32 {
        self.ids.get(context).map_or(0, |ids| ids.highest)
    }

    /// The records that save each highest id whose schema another registry has erased.
    pub(crate) fn missing_marks(&self) -> Vec<Record> {
        let unsaved = self.ids.iter().filter(|(context, ids)| {
            ids.marked < ids.highest && self.with_id(context, ids.highest.into()).next().is_none()
        });
        unsaved.map(|(context, ids)| Record::max_id(context, ids.highest)).collect()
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
        let (schema, bytes) = budget::measure(|| Schema::parse(it.definition.clone(), &imports));
        let schema = Arc::new(schema.map_err(invalid_schema)?);
        *it.parsed.lock() = Arc::downgrade(&schema);
        self.cache.lock().insert(Arc::clone(&schema), bytes);
        Ok(schema)
    }

    /// Whether two versions have the same schema, however it is spelled.
    pub(crate) fn is_same(&self, one: &Version, other: &Version) -> bool {
        let of = |it: &Version| {
            memoized(&it.fingerprint, || {
                let imports = match it.definition.format {
                    Format::Protobuf => self.imports(&it.subject, &it.definition).ok()?,
                    _ => Vec::new(),
                };
                fingerprint(&it.definition, &imports).ok()
            })
        };
        let shape = |it: &Version| (it.definition.format, it.definition.references.len());
        one.definition == other.definition
            || shape(one) == shape(other) && of(one).is_some_and(|it| Some(it) == of(other))
    }
}

/// Like `get_or_init`, but holds no lock while `compute` waits for memory, and forgets a result
/// for which there was none.
fn memoized<T: Clone>(cell: &OnceLock<T>, compute: impl FnOnce() -> T) -> T {
    cell.get().cloned().unwrap_or_else(|| {
        let value = compute();
        if !budget::is_overloaded() {
            _ = cell.set(value.clone());
        }
        value
    })
}
