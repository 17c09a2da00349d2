//! Converters: between the data of connectors and the bytes of records.
//!
//! Encoding is synchronous. What it needs from the schema registry is fetched in a separate call.

mod avro;
mod avro_schema;
mod json;

use bytes::Bytes;
use ottla_client::Header;
use ottla_registry::{Part, Registry};

use crate::{Config, Data, Error, Problem, Result, Schema, Setting, Text, Type, Value};
use avro::Avro;
use json::Json;

pub(crate) const CLASSES: [&str; 4] = [
    "org.apache.kafka.connect.json.JsonConverter",
    "org.apache.kafka.connect.storage.StringConverter",
    "org.apache.kafka.connect.converters.ByteArrayConverter",
    "io.confluent.connect.avro.AvroConverter",
];

const ENCODING: Setting =
    Setting::string("encoding", "").aliases(&["converter.encoding"]).one_of(&["UTF-8", "UTF8"]);

pub(crate) enum Converter {
    Json(Json),
    String,
    Bytes(Schema),
    Avro(Box<Avro>),
}

/// Whether `name` stands for `class`: whole, without its package, or also without `suffix`.
pub(crate) fn is_class(class: &str, suffix: &str, name: &str) -> bool {
    let simple = class.rsplit('.').next().unwrap_or(class);
    [class, simple, simple.trim_end_matches(suffix)].contains(&name.trim())
}

/// Replaces what Avro and Protobuf do not allow in a name.
fn identifier(name: &str) -> String {
    let is_valid = name.starts_with(|it: char| !it.is_ascii_digit());
    let rest = name.replace(|it: char| !it.is_ascii_alphanumeric(), "_");
    if is_valid { rest } else { format!("_{rest}") }
}

/// Like [`identifier`], for a name with dots.
pub(crate) fn full_identifier(name: &str) -> String {
    Vec::from_iter(name.split('.').map(identifier)).join(".")
}

impl Converter {
    /// Builds the converter that `config` names. `registry` serves Avro without a URL.
    pub(crate) fn new(
        config: &Config,
        part: Part,
        registry: Option<&Registry>,
    ) -> Result<Self, Problem> {
        let key = format!("{part}.converter");
        let (name, own) = (config.get(&key).unwrap_or("Json"), config.section(&key));
        Ok(match CLASSES.map(|class| is_class(class, "Converter", name)) {
            [true, ..] => Self::Json(Json::new(own)?),
            [_, true, ..] => own.checked(&[ENCODING]).map(|_| Self::String)?,
            [.., true, _] => Self::Bytes(Schema::new(Type::Bytes).optional()),
            [.., true] => Self::Avro(Box::new(Avro::new(own, part, registry)?)),
            _ => {
                let known = CLASSES.join(", ");
                return Err(Problem::new(key, format!("{name} is not supported: use {known}")));
            }
        })
    }

    /// Whether [`Self::encode`] works without [`Self::prepare_encoding`].
    pub(crate) fn can_encode(&self, topic: &Text, data: &Data) -> bool {
        if let Self::Avro(avro) = self { avro.can_encode(topic, data) } else { true }
    }

    pub(crate) async fn prepare_encoding(&mut self, topic: &Text, data: &Data) -> Result<()> {
        match self {
            Self::Avro(avro) if !avro.can_encode(topic, data) => avro.register(topic, data).await,
            _ => Ok(()),
        }
    }

    /// Encodes into `buffer`. Null stays null, so that a tombstone remains one.
    pub(crate) fn encode<'a>(
        &self,
        topic: &Text,
        data: &Data,
        buffer: &'a mut Vec<u8>,
    ) -> Result<Option<&'a [u8]>> {
        buffer.clear();
        match (self, &data.value) {
            (_, Value::Null) => return Ok(None),
            (Self::Json(json), _) => json.encode(data, buffer),
            (Self::Avro(avro), _) => avro.encode(topic, data, buffer)?,
            (Self::Bytes(_), Value::Bytes(bytes)) => buffer.extend_from_slice(bytes),
            (Self::String, _) | (Self::Bytes(_), Value::String(_)) => {
                data.view().write_plain(buffer)
            }
            (Self::Bytes(_), _) => {
                return Err(Error::bad_record("ByteArrayConverter takes only bytes and strings"));
            }
        }
        Ok(Some(buffer))
    }

    pub(crate) async fn decode(
        &mut self,
        bytes: Option<&Bytes>,
        headers: &[Header],
    ) -> Result<Data> {
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        match self {
            Self::Json(json) => json.decode(bytes),
            Self::String => Ok(Data::optional_string(Text::lossy(bytes.clone()))),
            Self::Bytes(schema) => Ok(Data::new(schema.clone(), bytes.clone().into())),
            Self::Avro(avro) => avro.decode(bytes, headers).await,
        }
    }
}
