//! Converts the records of `ottla consume` to JSON.

use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::sync::Arc;

use bytes::Bytes;
use ottla_client::{ConsumerRecord, Header};
use ottla_registry::{Framed, JsonStyle, Part, Registry, RegistryError, Schema, SchemaId};

use super::connection::Access;
use crate::kit::{ParsedArgs, Stop};

/// Binary keys that only look as if they had a schema id can name any number of them.
const MAX_CACHED: usize = 10_000;

/// The registry for the schemas that records name. It is not asked until one does.
pub(crate) async fn registry_for_reading(given: &ParsedArgs) -> Result<Registry, Stop> {
    given.registry(Access::Read).await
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
