//! Holds records to the schemas of their topic, and refuses those that are known to be wrong.
//!
//! A topic has a schema if the subject `TOPIC-value` or `TOPIC-key` exists. Text is then encoded
//! with its latest version, and bytes must name one of its versions. In other topics, a load checks
//! the ids that its records bring along, because those may come from another registry.
//!
//! The records that a topic has decide two things: the Protobuf message, and in a compacted topic
//! the schema id of the keys, which is part of the bytes that make two keys equal.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use ottla_registry::{Framed, Part, Registry, RegistryError, SchemaId, api};
use ottla_schema::iso_timestamp;
use tokio::runtime::Handle;

use super::error::{Error, Result, invalid};
use super::forms::{Framing, Meaning};
use super::placement::{Placer, Sampled};
use super::writer_schema::{TIME, WriterSchema};

/// The name of the obstacle that readers would fail at a record, or see other fields.
pub const SCHEMA: &str = "schema";

const MAX_WARNINGS: usize = 10;
/// Each id costs a round trip, and binary data can look like any number of them.
const MAX_IDS: usize = 1024;
/// A larger id that the registry lacks is more likely binary data.
const MAX_LIKELY_ID: i32 = 1 << 24;
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(10);
/// The years 1973 to 2286 in Unix seconds. As milliseconds, they end in April 1970.
const SECONDS: Range<i64> = 100_000_000..10_000_000_000;

/// What applies to the keys or to the values.
#[derive(Default)]
pub(super) struct Rules {
    /// The schema that the user has chosen, or else the topic's.
    writer: Option<WriterSchema>,
    /// The Protobuf messages that the topic's records have.
    messages: Vec<String>,
    /// Why the topic's schema cannot give keys like those that the topic has.
    refusal: Option<&'static str>,
    is_chosen: bool,
    has_encoded: bool,
    /// The ids that need no further check.
    checked: BTreeSet<SchemaId>,
    /// Whether there was binary data without an id, so that other data may only seem to have one.
    has_binary: bool,
}

impl Rules {
    fn is_protobuf(&self) -> bool {
        self.writer.as_ref().is_some_and(WriterSchema::is_protobuf)
    }

    /// Gives keys the framing that the topic's have.
    fn follow_framing(&mut self, found: &Meaning) {
        match Vec::from_iter(&found.schemas)[..] {
            [] => {}
            [(Framing::Prefix(SchemaId::Id(id)), Some(schema))] => {
                let schema = Arc::clone(schema);
                self.writer = Some(WriterSchema { id: *id, schema, message: None });
            }
            [(Framing::Plain, _)] => {
                self.writer = None;
                self.refusal = Some("have no schema id: send the key as text");
            }
            [_] => self.refusal = Some("name their schema by GUID or in a header: send its bytes"),
            _ => {
                self.refusal = Some(
                    "differ in their schema ids: name the one that this key has, with \
                     --key-schema (schema_id over HTTP)",
                );
            }
        }
    }

    /// Gives a writer without a message the topic's, if it has only one.
    fn follow_messages(&mut self, mut names: Vec<String>) {
        let Some(writer) = &mut self.writer else { return };
        names.retain(|it| writer.has_message(it));
        if let [name] = &names[..] {
            writer.message.get_or_insert_with(|| name.clone());
        }
        self.messages = names;
    }
}

/// The checks of one command or request. A new one makes none.
pub struct Review {
    registry: Registry,
    runtime: Handle,
    topic: String,
    /// Receives each warning at once, because a pipe may never end. Without it, they are kept.
    pub report: Option<fn(&str)>,
    kept: Vec<String>,
    /// What the warnings so far were about.
    warned: BTreeSet<String>,
    pub(super) heeds_schema: bool,
    pub(super) heeds_time: bool,
    /// Whether ids are checked in a topic without a schema too.
    pub(super) checks_any_id: bool,
    key: Rules,
    pub(super) value: Rules,
    subjects: BTreeMap<i32, Vec<String>>,
}

/// What is wrong with a schema id.
struct Finding {
    text: String,
    is_certain: bool,
}

impl Review {
    pub(super) fn new(registry: Registry, topic: &str) -> Self {
        Self {
            registry,
            runtime: Handle::current(),
            topic: topic.to_owned(),
            report: None,
            kept: Vec::new(),
            warned: BTreeSet::new(),
            heeds_schema: false,
            heeds_time: false,
            checks_any_id: false,
            key: Rules::default(),
            value: Rules::default(),
            subjects: BTreeMap::new(),
        }
    }

    /// Turns on the checks of all obstacles but the `ignored`.
    pub fn heed(&mut self, ignored: &[&str]) {
        self.heeds_schema = !ignored.contains(&SCHEMA);
        self.heeds_time = !ignored.contains(&TIME);
    }

    /// Looks up the topic's schemas, and how its records use them, unless that obstacle is ignored.
    pub async fn find_schemas(&mut self, placer: &Placer) -> Result<()> {
        if !self.heeds_schema {
            return Ok(());
        }
        let latest = async |part: Part| {
            let subject = part.subject(&self.topic);
            let found = async {
                let id = self.registry.version(&subject, None).await?.id;
                let schema = self.registry.schema(id).await?;
                Ok::<_, RegistryError>(WriterSchema { id, schema, message: None })
            };
            match found.await {
                // Whoever may write to the topic may read its subjects.
                Err(error) if matches!(error.status(), 403 | 404) => Ok(None),
                found => found.map(Some).map_err(|error| {
                    let why = format!("cannot tell whether there is a schema {subject}: {error}");
                    Error::obstacle(SCHEMA, why)
                }),
            }
        };
        let (key, value) = tokio::try_join!(latest(Part::Key), latest(Part::Value))?;
        (self.key.writer, self.value.writer) = (key, value);
        self.follow_records(placer).await.map_err(|error| {
            let why = format!("cannot tell which schemas the records of {} have", self.topic);
            Error::obstacle(SCHEMA, format!("{why}: {error}"))
        })
    }

    async fn follow_records(&mut self, placer: &Placer) -> Result<()> {
        let has_messages = self.key.is_protobuf() || self.value.is_protobuf();
        if self.key.writer.is_none() && !has_messages {
            return Ok(());
        }
        let sampled = placer.sampled(&self.topic, has_messages).await.map_err(invalid)?;
        let Some(Sampled { sample, may_be_compacted }) = sampled else { return Ok(()) };
        if self.key.writer.is_some() {
            let found = sample.key_forms.meaning(&self.registry).await?;
            if may_be_compacted {
                self.key.follow_framing(&found);
            }
            self.key.follow_messages(Vec::from_iter(found.messages));
        }
        if self.value.is_protobuf() {
            let found = sample.value_forms.meaning(&self.registry).await?;
            self.value.follow_messages(Vec::from_iter(found.messages));
        }
        Ok(())
    }

    /// Encodes with `schema` instead of the topic's latest. It must be one of the topic's, if that
    /// has any. This may wait for the registry, like the methods of the encoder.
    pub fn choose(&mut self, part: Part, schema: WriterSchema) -> Result<()> {
        if !self.vouch(part, schema.id.into())? {
            let (id, subject) = (schema.id, part.subject(&self.topic));
            let why = format!("the schema {id} is no version of the topic's schema {subject}");
            return Err(Error::obstacle(SCHEMA, why));
        }
        let rules = self.rules_mut(part);
        let messages = std::mem::take(&mut rules.messages);
        *rules = Rules { writer: Some(schema), is_chosen: true, ..Rules::default() };
        rules.follow_messages(messages);
        Ok(())
    }

    /// The schema that encodes the text of `part`.
    #[must_use]
    pub fn writer(&self, part: Part) -> Option<&WriterSchema> {
        self.rules(part).writer.as_ref()
    }

    /// Whether the keys or the values have a schema.
    #[must_use]
    pub fn has_schema(&self) -> bool {
        self.key.writer.is_some() || self.value.writer.is_some()
    }

    fn rules(&self, part: Part) -> &Rules {
        if part == Part::Key { &self.key } else { &self.value }
    }

    fn rules_mut(&mut self, part: Part) -> &mut Rules {
        if part == Part::Key { &mut self.key } else { &mut self.value }
    }

    /// Warns once about `subject`.
    pub(super) fn warn(&mut self, subject: &str, warning: &str) {
        if self.warned.len() < MAX_WARNINGS && self.warned.insert(subject.to_owned()) {
            match self.report {
                Some(report) => report(warning),
                None => self.kept.push(format!("Warning: {warning}.")),
            }
        }
    }

    /// Sentences about the schemas that were used unasked, and the warnings that were kept.
    pub(super) fn take_notes(&mut self) -> Vec<String> {
        let used = [Part::Key, Part::Value].into_iter().filter(|it| self.rules(*it).has_encoded);
        let note =
            |part: Part| format!("The {part}s have the schema {}.", part.subject(&self.topic));
        let mut notes = Vec::from_iter(used.map(note));
        notes.append(&mut self.kept);
        notes
    }

    pub(super) fn check_timestamp(&self, ms: i64) -> Result<()> {
        // Whole days are more likely dates of 1970.
        let is_early = SECONDS.contains(&ms) && ms % 86_400_000 != 0;
        // This is the year 10000.
        if !self.heeds_time || !is_early && ms < 253_402_300_800_000 {
            return Ok(());
        }
        let time = iso_timestamp(ms).unwrap_or_else(|| "a time after the year 9999".to_owned());
        let why = format!(
            "the timestamp {ms} means {time}, because timestamps count milliseconds: convert \
             them, or give the records new ones"
        );
        Err(Error::obstacle(TIME, why))
    }

    /// Encodes `text` with `schema`, for a record that did not ask for that. If the schema is the
    /// topic's, a misfit is an obstacle, because the record could be stored as it is.
    pub(super) fn impose(
        &mut self,
        schema: &WriterSchema,
        part: Part,
        text: &[u8],
    ) -> Result<Vec<u8>> {
        let is_topics = !self.rules(part).is_chosen;
        self.rules_mut(part).has_encoded |= is_topics;
        self.encode(schema, part, text).map_err(|error| {
            if !is_topics || error.is_obstacle() {
                return error;
            }
            let subject = part.subject(&self.topic);
            let other = if schema.is_protobuf() { "version or #MESSAGE" } else { "version" };
            let option = schema_option(part);
            let why = format!(
                "{error}. Make it fit the topic's schema {subject} (id {}), or name another \
                 {other} with {option}. Without the schema, it would be stored as text among \
                 encoded records",
                schema.id
            );
            Error::obstacle(SCHEMA, why)
        })
    }

    /// Fails if a key with the topic's schema would differ from the same key in the topic.
    pub(super) fn check_framing(&self, part: Part) -> Result<()> {
        let Some(refusal) = self.rules(part).refusal else { return Ok(()) };
        let why = format!(
            "this key might not replace its old value, because the keys of {} {refusal}",
            self.topic
        );
        Err(Error::obstacle(SCHEMA, why))
    }

    /// Encodes `text` with the schema of [`Self::writer`], unless its form is in doubt.
    pub(super) fn encode(
        &mut self,
        schema: &WriterSchema,
        part: Part,
        text: &[u8],
    ) -> Result<Vec<u8>> {
        self.check_framing(part)?;
        if !self.heeds_schema || schema.message.is_some() || !schema.is_protobuf() {
            return schema.encode(text, part, self.heeds_time);
        }
        let mut names = self.rules(part).messages.clone();
        let mut doubt = "the topic has records of";
        if names.is_empty() {
            let bytes = schema.encode(text, part, self.heeds_time)?;
            (names, doubt) = (schema.messages_for(text, part), "it fits");
            if names.len() <= 1 {
                self.rules_mut(part).follow_messages(names);
                return Ok(bytes);
            }
        }
        let why = format!(
            "{doubt} several Protobuf messages ({:.200}): name one with {} 'latest#NAME' (message \
             over HTTP)",
            names.join(", "),
            schema_option(part)
        );
        Err(Error::obstacle(SCHEMA, why))
    }

    /// Whether the topic takes `id`, whose meaning is not in doubt. It needs no check then.
    pub(super) fn vouch(&mut self, part: Part, id: SchemaId) -> Result<bool> {
        let rules = self.rules(part);
        let is_taken = match (&rules.writer, id) {
            (None, _) => true,
            (Some(writer), _) if rules.is_chosen || id == writer.id.into() => {
                id == writer.id.into()
            }
            (Some(_), SchemaId::Id(id)) => {
                let subject = part.subject(&self.topic);
                self.subjects_of(id)?.contains(&subject)
            }
            // Other registries cannot tell the subjects of a GUID.
            (Some(_), SchemaId::Guid(_)) => true,
        };
        if is_taken {
            self.rules_mut(part).checked.insert(id);
        }
        Ok(is_taken)
    }

    /// Notes a key or a value that has no schema id, and needs none.
    pub(super) fn note_plain(&mut self, part: Part, bytes: &[u8]) {
        if self.checks_any_id && !self.rules(part).has_binary {
            self.rules_mut(part).has_binary = str::from_utf8(bytes).is_err();
        }
    }

    /// Checks the first key or value with each schema id. It has `size` bytes, and was read from
    /// the topic `origin`.
    pub(super) fn check_id(
        &mut self,
        framed: &Framed<'_>,
        size: usize,
        part: Part,
        origin: Option<&str>,
    ) -> Result<()> {
        let (rules, id) = (self.rules(part), framed.id);
        let has_schema = rules.writer.is_some();
        // A GUID means the same everywhere, and a small 64-bit number looks like id 0.
        let may_be_foreign = self.checks_any_id
            && matches!(id, SchemaId::Id(1..MAX_LIKELY_ID))
            && rules.checked.len() < MAX_IDS;
        if !self.heeds_schema || rules.checked.contains(&id) || !has_schema && !may_be_foreign {
            return Ok(());
        }
        let finding = match self.finding(framed, size, part, origin) {
            Err(error) if !has_schema => {
                self.checks_any_id = false;
                let warning = format!("cannot check what the schema id {id} means here: {error}");
                self.warn("registry", &warning);
                None
            }
            finding => finding?,
        };
        self.rules_mut(part).checked.insert(id);
        match finding {
            Some(Finding { text, is_certain: true }) => return Err(foreign_id(part, id, &text)),
            Some(Finding { text, .. }) => {
                self.warn(&format!("{part} {id}"), &foreign_id(part, id, &text).message);
            }
            None => {}
        }
        Ok(())
    }

    fn finding(
        &mut self,
        framed: &Framed<'_>,
        size: usize,
        part: Part,
        origin: Option<&str>,
    ) -> Result<Option<Finding>> {
        let has_schema = self.writer(part).is_some();
        let misfit = match self.ask(self.registry.schema(framed.id))? {
            Some(schema) => schema.validate(framed).err().map(|it| format!("does not fit ({it})")),
            None => Some("this registry lacks".to_owned()),
        };
        if let Some(text) = misfit {
            let is_certain = has_schema || !self.rules(part).has_binary;
            let may_be_number = !has_schema && size == size_of::<i64>();
            return Ok((!may_be_number).then_some(Finding { text, is_certain }));
        }
        if has_schema {
            let text = match self.rules(part).is_chosen {
                true => "is not the chosen one".to_owned(),
                false => format!("is no version of {}", part.subject(&self.topic)),
            };
            let is_taken = self.vouch(part, framed.id)?;
            return Ok((!is_taken).then_some(Finding { text, is_certain: true }));
        }
        let SchemaId::Id(id) = framed.id else { return Ok(None) };
        let expected = part.subject(origin.unwrap_or(&self.topic));
        let subjects = self.subjects_of(id)?;
        let other = subjects.first().filter(|_| !subjects.contains(&expected));
        Ok(other.map(|other| Finding {
            text: format!("here belongs to {other:.100}, not to {expected}"),
            // A subject that is named after its record may serve any topic.
            is_certain: subjects.iter().all(|it| it.ends_with("-value") || it.ends_with("-key")),
        }))
    }

    /// The subjects that have or had the schema `id`, without their contexts.
    fn subjects_of(&mut self, id: i32) -> Result<&Vec<String>> {
        if !self.subjects.contains_key(&id) {
            if self.subjects.len() >= 2 * MAX_IDS {
                return Err(invalid(format!("the records name more than {} schemas", 2 * MAX_IDS)));
            }
            let call = api::SUBJECTS_OF_ID.call().with("id", id).with("deleted", true);
            let found = self.ask(self.registry.call(call))?.unwrap_or_default();
            // A subject of a context is written `:.context:subject`.
            let names = found.as_array().into_iter().flatten();
            let names = names.filter_map(|it| Some(it.as_str()?.rsplit(':').next()?.to_owned()));
            self.subjects.insert(id, names.collect());
        }
        Ok(&self.subjects[&id])
    }

    /// Waits for a call of the registry. Returns `None` for what that lacks.
    fn ask<T>(&self, call: impl Future<Output = Result<T, RegistryError>>) -> Result<Option<T>> {
        match self.runtime.block_on(async { tokio::time::timeout(LOOKUP_TIMEOUT, call).await }) {
            Ok(Err(error)) if error.is_not_found() => Ok(None),
            Ok(result) => Ok(Some(result?)),
            Err(_) => Err(Error::new(503, "the schema registry does not respond")),
        }
    }
}

fn schema_option(part: Part) -> &'static str {
    if part == Part::Key { "--key-schema" } else { "--schema" }
}

/// The refusal of a schema id, of which `finding` says what is wrong.
pub(super) fn foreign_id(part: Part, id: SchemaId, finding: &str) -> Error {
    let why = format!(
        "the {part} names the schema id {id}, which {finding}, so readers would fail or see other \
         fields. Copy the schemas with their ids (`ottla schemas import`), or else give the topic \
         its schema and load decoded records (`ottla consume --decode`, or an export)"
    );
    Error::obstacle(SCHEMA, why)
}
