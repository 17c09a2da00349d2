//! Converts the JSON lines of `ottla produce` to records, and the records of `ottla consume` back.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use ottla_client::{ClientConfig, ConsumerRecord, Header, NewRecord};
use ottla_inspect::records::WriterSchema;
use ottla_registry::{Framed, JsonStyle, Part, Registry, RegistryError, Schema, SchemaId};

use super::connection::{Access, format_of, read, versioned};
use crate::kit::{ParsedArgs, Stop};

/// Binary keys that only look as if they had a schema id can name any number of them.
const MAX_CACHED: usize = 10_000;
/// How long a warning may delay the end of `ottla produce`.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);
/// The option that names the schema of each part.
const OPTIONS: [(Part, &str); 2] = [(Part::Key, "key-schema"), (Part::Value, "schema")];

/// The registry for the schemas that records name. It is not asked until one does.
pub(crate) async fn registry_for_reading(given: &ParsedArgs) -> Result<Registry, Stop> {
    given.registry(Access::Read).await
}

/// Warns if keys or values are written as text although the topic has a schema for them.
pub(crate) async fn warn_of_unused_schemas(given: &ParsedArgs, config: &ClientConfig, topic: &str) {
    let warn = async {
        let Some(registry) = given.existing_registry(config).await else { return };
        for (part, option) in OPTIONS {
            let subject = part.subject(topic);
            let is_written =
                part == Part::Value || given.has("key-separator") || given.has("key-field");
            if is_written && !given.has(option) && registry.version(&subject, None).await.is_ok() {
                eprintln!(
                    "WARN the {part}s are sent as text, which stops consumers that expect the \
                     schema {subject}: add `--{option} latest` to encode JSON with it"
                );
            }
        }
    };
    _ = tokio::time::timeout(LOOKUP_TIMEOUT, warn).await;
}

/// Encodes the keys or the values.
pub(crate) struct Encoder {
    pub(crate) part: Part,
    pub(crate) schema: WriterSchema,
    has_warned: Cell<bool>,
}

impl Encoder {
    /// The encoders that `--key-schema` and `--schema` ask for.
    pub(crate) async fn all(given: &ParsedArgs, topic: &str) -> Result<Vec<Self>, Stop> {
        let mut all = Vec::new();
        for (part, option) in OPTIONS {
            let Some(text) = given.value(option)? else { continue };
            let subject = part.subject(topic);
            let (source, message) = text
                .rsplit_once('#')
                .map_or((text, None), |(it, name)| (it, Some(name.to_owned())));
            let access = if format_of(source).is_some() { Access::Write } else { Access::Read };
            let registry = given.registry(access).await?;
            let id = match (source.parse(), versioned(source)) {
                (Ok(id), _) => Ok(id),
                _ if format_of(source).is_some() => {
                    registry.register(&subject, &read(source, None)?).await
                }
                (_, ("latest", None)) => registry.version(&subject, None).await.map(|it| it.id),
                (_, (subject, version)) => registry.version(subject, version).await.map(|it| it.id),
            };
            let failed = |error| Stop::error(format!("--{option}: {error}"));
            let id = id.map_err(failed)?;
            let schema = registry.schema(id).await.map_err(failed)?;
            let schema = WriterSchema { id, schema, message };
            all.push(Self { part, schema, has_warned: Cell::new(false) });
        }
        Ok(all)
    }

    pub(crate) fn encode(&self, record: &mut NewRecord) -> Result<(), String> {
        let part = self.part;
        let slot = if part == Part::Key { &mut record.key } else { &mut record.value };
        let Some(text) = slot else { return Ok(()) };
        *text = self.schema.encode(text, part).map_err(|error| error.message)?.into();
        if let Some(warning) = self.schema.time_warning(text)
            && !self.has_warned.replace(true)
        {
            eprintln!("WARN {warning}");
        }
        Ok(())
    }
}

/// Replaces each key and value that has a schema with its JSON.
pub(crate) struct Decoder {
    registry: Registry,
    /// Whether the user asked for decoding, so that a failure matters.
    is_explicit: bool,
    /// Whether the registry has failed, and records are printed as they are.
    has_given_up: bool,
    has_iso_times: bool,
    schemas: BTreeMap<SchemaId, Result<Arc<Schema>, RegistryError>>,
}

impl Decoder {
    /// Scripts get the bytes unless they ask, and people at a terminal get JSON.
    pub(crate) async fn of(given: &ParsedArgs) -> Result<Option<Self>, Stop> {
        given.exclude("raw", &["decode", "schema-registry"])?;
        let is_table = given.value("output")? == Some("csv") && !given.has("raw");
        let is_explicit = is_table || given.has("decode") || given.has("schema-registry");
        let expects_bytes = ["raw", "formatter", "key-deserializer", "value-deserializer"];
        if !is_explicit
            && (!io::stdout().is_terminal() || expects_bytes.iter().any(|it| given.has(it)))
        {
            return Ok(None);
        }
        let registry = given.registry(Access::Read).await?;
        Ok(Some(Self {
            registry,
            is_explicit,
            has_given_up: false,
            has_iso_times: is_table,
            schemas: BTreeMap::new(),
        }))
    }

    /// What does not decode stays as it is. Fails if the registry cannot be asked.
    pub(crate) async fn decode(&mut self, records: &mut [ConsumerRecord]) -> Result<(), Stop> {
        for ConsumerRecord { topic, partition, offset, key, value, headers, .. } in records {
            for (part, bytes) in [(Part::Key, key), (Part::Value, value)] {
                let Some(bytes) = bytes.as_mut().filter(|_| !self.has_given_up) else { continue };
                let Err(error) = self.replace(part, bytes, headers).await else { continue };
                match (error.status(), self.is_explicit) {
                    (404 | 422, true) if part == Part::Value => {
                        eprintln!(
                            "WARN cannot decode offset {offset} of {topic}-{partition}: {error}"
                        );
                    }
                    (404 | 422, _) => {}
                    (_, true) => return Err(Stop::error(error)),
                    (_, false) => {
                        eprintln!("WARN records are not decoded: {error}");
                        self.has_given_up = true;
                    }
                }
            }
        }
        Ok(())
    }

    async fn replace(
        &mut self,
        part: Part,
        bytes: &mut Bytes,
        headers: &[Header],
    ) -> Result<(), RegistryError> {
        let header = headers.iter().rfind(|it| it.key == part.header());
        let Some(framed) = Framed::parse(bytes, header.and_then(|it| it.value.as_deref())) else {
            return Ok(());
        };
        if !self.schemas.contains_key(&framed.id) {
            if self.schemas.len() >= MAX_CACHED {
                self.schemas.clear();
            }
            self.schemas.insert(framed.id, self.registry.schema(framed.id).await);
        }
        let schema = self.schemas[&framed.id].clone()?;
        let json = match self.has_iso_times {
            true => schema.decode_with_iso_times(&framed)?,
            false => schema.decode(&framed, JsonStyle::Plain)?,
        };
        *bytes = json.into();
        Ok(())
    }
}
