//! Converters: between the data of connectors and the bytes of records.
//!
//! Encoding is synchronous. What it needs from the schema registry is fetched in a separate call.

mod avro;
mod avro_schema;
mod json;
mod json_schema;
mod number;
#[cfg(test)]
mod property_tests;
mod protobuf;
mod protobuf_schema;
mod reader;
mod registry;

use std::sync::LazyLock;

use bytes::Bytes;
use ottla_client::Header;
use ottla_registry::{Format, Part, Registry};

use crate::{Config, Data, Error, Problem, Result, Schema, Setting, Text, Type, Value};
use json::Json;
use registry::RegistryConverter;

pub(crate) enum Kind {
    Json,
    String,
    Bytes,
    Number(Type),
    Registry(Format),
    Binary,
}

pub(crate) const CLASSES: [(&str, Kind); 15] = [
    ("org.apache.kafka.connect.json.JsonConverter", Kind::Json),
    ("org.apache.kafka.connect.storage.StringConverter", Kind::String),
    ("org.apache.kafka.connect.converters.ByteArrayConverter", Kind::Bytes),
    ("org.apache.kafka.connect.converters.BooleanConverter", Kind::Number(Type::Bool)),
    ("org.apache.kafka.connect.converters.ShortConverter", Kind::Number(Type::Int16)),
    ("org.apache.kafka.connect.converters.IntegerConverter", Kind::Number(Type::Int32)),
    ("org.apache.kafka.connect.converters.LongConverter", Kind::Number(Type::Int64)),
    ("org.apache.kafka.connect.converters.FloatConverter", Kind::Number(Type::Float32)),
    ("org.apache.kafka.connect.converters.DoubleConverter", Kind::Number(Type::Float64)),
    ("io.confluent.connect.avro.AvroConverter", Kind::Registry(Format::Avro)),
    ("io.confluent.connect.protobuf.ProtobufConverter", Kind::Registry(Format::Protobuf)),
    ("io.confluent.connect.json.JsonSchemaConverter", Kind::Registry(Format::Json)),
    ("io.debezium.converters.BinaryDataConverter", Kind::Binary),
    ("io.debezium.converters.ByteArrayConverter", Kind::Binary),
    ("io.debezium.converters.ByteBufferConverter", Kind::Binary),
];

const DELEGATE: &str = "delegate.converter.type";
const ENCODING: Setting =
    Setting::string("encoding", "").aliases(&["converter.encoding"]).one_of(&["UTF-8", "UTF8"]);

pub(crate) enum Converter {
    Json(Json),
    String,
    Bytes,
    Number(Schema),
    Registry(Box<RegistryConverter>),
    /// Writes bytes as they are, and other values, such as heartbeats, with this converter.
    BytesOr(Box<Self>),
}

/// Whether `name` stands for `class`: whole, without its package, or also without `suffix`.
pub(crate) fn is_class(class: &str, suffix: &str, name: &str) -> bool {
    let simple = class.rsplit('.').next().unwrap_or(class);
    [class, simple, simple.trim_end_matches(suffix)].contains(&name.trim())
}

/// Whether a source's value that is bytes reaches its topic as it is.
pub(crate) fn passes_bytes(config: &Config) -> bool {
    let name = config.string("value.converter");
    let kind = CLASSES.into_iter().find(|(class, _)| is_class(class, "Converter", name));
    config.get("transforms").is_none()
        && matches!(kind, Some((_, Kind::String | Kind::Bytes | Kind::Binary)))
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
    /// Builds the converter that `config` names. `registry` serves if it names no URL.
    pub(crate) fn new(
        config: &Config,
        part: Part,
        registry: Option<&Registry>,
    ) -> Result<Self, Problem> {
        Self::named_by(&format!("{part}.converter"), config, part, registry)
    }

    fn named_by(
        key: &str,
        config: &Config,
        part: Part,
        registry: Option<&Registry>,
    ) -> Result<Self, Problem> {
        let name = config.get(key).unwrap_or("Json");
        let Some((_, kind)) = CLASSES.into_iter().find(|(it, _)| is_class(it, "Converter", name))
        else {
            let known = CLASSES.map(|(class, _)| class).join(", ");
            return Err(config.problem(key, format!("{name} is not supported: use {known}")));
        };
        let own = config.section(key);
        match kind {
            Kind::Json | Kind::Registry(_) => {}
            Kind::String => own.note_unknown(&[ENCODING], &[]),
            Kind::Binary => own.note_unknown(&[], &[DELEGATE]),
            Kind::Bytes | Kind::Number(_) => own.note_unknown(&[], &[]),
        }
        Ok(match kind {
            Kind::Json => Self::Json(Json::new(own)?),
            Kind::String => own.checked(&[ENCODING]).map(|_| Self::String)?,
            Kind::Binary if key != DELEGATE && own.get(DELEGATE).is_some() => {
                Self::BytesOr(Box::new(Self::named_by(DELEGATE, &own, part, registry)?))
            }
            Kind::Bytes | Kind::Binary => Self::Bytes,
            Kind::Number(kind) => Self::Number(Schema::new(kind).optional()),
            Kind::Registry(format) => {
                Self::Registry(Box::new(RegistryConverter::new(format, own, part, registry)?))
            }
        })
    }

    /// Whether [`Self::encode`] works without [`Self::prepare_encoding`].
    pub(crate) fn can_encode(&self, topic: &Text, data: &Data) -> bool {
        match self {
            Self::Registry(converter) => converter.can_encode(topic, data),
            Self::BytesOr(other) => {
                matches!(data.value, Value::Bytes(_)) || other.can_encode(topic, data)
            }
            _ => true,
        }
    }

    pub(crate) async fn prepare_encoding(&mut self, topic: &Text, data: &Data) -> Result<()> {
        if self.can_encode(topic, data) {
            return Ok(());
        }
        match self {
            Self::Registry(converter) => converter.register(topic, data).await,
            Self::BytesOr(other) => Box::pin(other.prepare_encoding(topic, data)).await,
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
            (Self::Registry(converter), _) => converter.encode(topic, data, buffer)?,
            (Self::Number(schema), value) => number::write(schema.kind(), value, buffer)?,
            (Self::Bytes | Self::BytesOr(_), Value::Bytes(bytes)) => {
                buffer.extend_from_slice(bytes)
            }
            (Self::BytesOr(other), _) => return other.encode(topic, data, buffer),
            (Self::String, _) | (Self::Bytes, Value::String(_)) => data.view().write_plain(buffer),
            (Self::Bytes, _) => {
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
        static BYTES: LazyLock<Schema> = LazyLock::new(|| Schema::new(Type::Bytes).optional());
        let Some(bytes) = bytes else { return Ok(Data::default()) };
        match self {
            Self::Json(json) => json.decode(bytes),
            Self::String => {
                Text::from_utf8(bytes.clone()).map(Data::optional_string).map_err(|_| {
                    Error::bad_record("it is not UTF-8: ByteArrayConverter passes any bytes on")
                })
            }
            Self::Bytes | Self::BytesOr(_) => Ok(Data::new(BYTES.clone(), bytes.clone().into())),
            Self::Number(schema) => {
                Ok(Data::new(schema.clone(), number::read(schema.kind(), bytes)?))
            }
            Self::Registry(converter) => converter.decode(bytes, headers).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn encode(pairs: &[(&str, &str)], value: Value) -> Result<Vec<u8>> {
        let pairs = pairs.iter().map(|(key, value)| (format!("value.converter{key}"), *value));
        let converter = Converter::new(&Config::new(&[], pairs), Part::Value, None)?;
        Ok(converter.encode(&"t".into(), &value.into(), &mut Vec::new())?.unwrap().to_vec())
    }

    #[test]
    fn numbers_are_big_endian_and_must_fit() {
        let short = [("", "ShortConverter")];
        assert_eq!(encode(&short, Value::Int(-2)).unwrap(), [0xff, 0xfe]);
        assert!(encode(&short, Value::Int(40_000)).is_err());
        assert_eq!(number::read(&Type::Int16, &[0xff, 0xfe]), Ok(Value::Int(-2)));
        assert!(number::read(&Type::Int64, &[0xff, 0xfe]).is_err());
    }

    #[test]
    fn a_string_that_is_not_utf8_is_a_bad_record() {
        let (mut converter, latin) = (Converter::String, Bytes::from_static(b"5 \xa3"));
        let decoded = futures_util::FutureExt::now_or_never(converter.decode(Some(&latin), &[]));
        assert_eq!(decoded.unwrap().unwrap_err().kind(), crate::ErrorKind::BadRecord);
    }

    #[test]
    fn the_binary_converter_delegates_all_but_bytes() {
        let binary = [
            ("", "io.debezium.converters.BinaryDataConverter"),
            (".delegate.converter.type", "JsonConverter"),
            (".delegate.converter.type.schemas.enable", "false"),
        ];
        assert_eq!(encode(&binary, Value::Bytes(vec![0xff].into())).unwrap(), [0xff]);
        assert_eq!(encode(&binary, Value::Map(Vec::new())).unwrap(), b"{}");
    }
}
