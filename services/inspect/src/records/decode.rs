//! Turns keys, values and headers into text, so that no JSON parser on the way rounds a number.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::str::Utf8Error;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::ConsumerRecord;
use ottla_registry::{Format, Framed, JsonStyle, Part, Registry, Schema, SchemaId};
use ottla_schema::StoredTime;
use ottla_wire::base::HashMap;
use parking_lot::Mutex;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use tokio::runtime::Handle;
use utoipa::{IntoParams, ToSchema};

use super::error::{Error, Result, invalid};
use crate::internal;

/// Where the text of a key or a value is cut off in a list of records.
const PREVIEW_BYTES: usize = 64 << 10;
/// The same once the texts of a list have reached [`TEXT_BYTES`].
const SHORT_PREVIEW_BYTES: usize = 1 << 10;
/// How much text is decoded at a time. A few stored bytes can stand for megabytes of JSON.
const TEXT_BYTES: usize = 8 << 20;
/// Each unknown schema id costs a round trip, and binary data can look like any number of them.
const MAX_UNKNOWN_IDS: usize = 256;
/// Shorter bytes that are not UTF-8 could be a number, a hash or a UUID.
const MIN_DAMAGED_TEXT_BYTES: usize = 32;

/// How bytes correspond to text. Numbers are big-endian, as in Kafka's serializers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub enum DataFormat {
    /// Chosen by the content.
    #[default]
    Auto,
    /// UTF-8.
    Text,
    /// UTF-8 that is valid JSON.
    Json,
    /// JSON, by a schema of any format.
    Registry,
    /// JSON, by an Avro schema.
    Avro,
    /// JSON, by a Protobuf schema.
    Protobuf,
    /// JSON, by a JSON Schema.
    JsonSchema,
    /// JSON for the records of internal topics, which can only be read.
    Internal,
    /// Two hexadecimal digits for each byte.
    Hex,
    /// Base64 with padding.
    Base64,
    /// A signed integer of 4 bytes.
    Int32,
    /// A signed integer of 8 bytes.
    Int64,
    /// A floating-point number of 4 bytes.
    Float,
    /// A floating-point number of 8 bytes.
    Double,
    /// A UUID of 16 bytes.
    Uuid,
}

impl DataFormat {
    pub(super) fn has_schema(self) -> bool {
        matches!(self, Self::Registry | Self::Avro | Self::Protobuf | Self::JsonSchema)
    }
}

/// How the records of a request are decoded.
#[derive(Clone, Copy, Default, Deserialize, IntoParams)]
#[serde(default)]
pub struct Formats {
    /// How keys are decoded.
    pub key_format: DataFormat,
    /// How values are decoded.
    pub value_format: DataFormat,
    /// Adds the bytes of each key and value in base64.
    pub raw: bool,
}

/// A decoded key, value or header value.
#[derive(Serialize, ToSchema)]
#[schema(as = RecordData)]
pub(super) struct Data {
    pub(super) format: DataFormat,
    /// The content; JSON text if the format is structured.
    pub(super) text: String,
    /// The number of stored bytes.
    size: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) schema_id: Option<i32>,
    /// The full name of a Protobuf message.
    #[serde(skip_serializing_if = "Option::is_none")]
    message: Option<String>,
    /// Why the requested format could not be used.
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    truncated: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) base64: Option<String>,
}

#[derive(Serialize, ToSchema)]
pub(super) struct RecordHeader {
    name: String,
    /// The bytes of a name that is not UTF-8.
    #[serde(skip_serializing_if = "Option::is_none")]
    name_base64: Option<String>,
    value: Option<Data>,
}

/// A decoded record.
#[derive(Serialize, ToSchema)]
pub struct Record {
    pub(super) partition: i32,
    /// A decimal number.
    pub(super) offset: String,
    /// Milliseconds since the Unix epoch.
    pub(super) timestamp: i64,
    pub(super) key: Option<Data>,
    pub(super) value: Option<Data>,
    pub(super) headers: Vec<RecordHeader>,
}

impl Record {
    fn text_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(|data| data.text.len()).sum()
    }
}

/// How much of a record is shown.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// At most this many bytes of each text.
    Preview(usize),
    /// The whole text, and the bytes too unless the text determines them.
    Exact,
    /// Like `Exact`, but without the bytes if their schema encodes the text to the same.
    Reversible,
}

pub(super) struct Decoded<'a> {
    pub(super) format: DataFormat,
    pub(super) text: Cow<'a, str>,
    pub(super) error: Option<String>,
}

impl<'a> Decoded<'a> {
    fn new(format: DataFormat, text: impl Into<Cow<'a, str>>) -> Self {
        Self { format, text: text.into(), error: None }
    }

    /// Text if the bytes are printable, and otherwise hexadecimal.
    pub(super) fn guess(bytes: &'a [u8]) -> Self {
        let is_control = |byte: u8| (byte < b' ') & !matches!(byte, b'\t' | b'\n' | b'\r' | 0x1b);
        // Without an early exit, the compiler vectorizes this.
        let is_binary = bytes.iter().fold(false, |found, byte| found | is_control(*byte));
        let text = if is_binary { None } else { Self::text(DataFormat::Auto, bytes).ok() };
        text.unwrap_or_else(|| Self::new(DataFormat::Hex, hex(bytes)))
    }

    /// Reads UTF-8. JSON or a line of text with a few other bytes, as from Latin-1, gets U+FFFD for
    /// those and an error, so that the rest can still be read and searched.
    fn text(format: DataFormat, bytes: &'a [u8]) -> Result<Self, Utf8Error> {
        let error = match str::from_utf8(bytes) {
            Ok(text) => return Ok(Self::new(format, text)),
            Err(error) => error,
        };
        let lossy = Self::new(format, String::from_utf8_lossy(bytes));
        let is_mostly_text = bytes.len() >= MIN_DAMAGED_TEXT_BYTES
            && lossy.text.matches(char::REPLACEMENT_CHARACTER).count() <= bytes.len() / 10;
        let is_json = || {
            lossy.text.trim_start().starts_with(['{', '['])
                && serde_json::from_str::<IgnoredAny>(&lossy.text).is_ok()
        };
        if !is_mostly_text && !is_json() {
            return Err(error);
        }
        Ok(Self { error: Some(format!("byte {} is not UTF-8", error.valid_up_to() + 1)), ..lossy })
    }

    /// Whether the text is to be read as JSON, provided that it is valid.
    pub(super) fn is_structured(&self) -> bool {
        match self.format {
            DataFormat::Auto => self.text.trim_start().starts_with(['{', '[']),
            DataFormat::Text | DataFormat::Hex | DataFormat::Base64 | DataFormat::Uuid => false,
            _ => true,
        }
    }
}

/// The decoder of one request. Its methods may wait for the registry, so they run on workers.
pub struct Decoder {
    formats: Formats,
    registry: Registry,
    runtime: Handle,
    schemas: Mutex<HashMap<SchemaId, Result<Arc<Schema>>>>,
}

impl Decoder {
    /// Must be called within the runtime on which the registry is to be asked.
    pub fn new(registry: Registry, formats: Formats) -> Self {
        Self { formats, registry, runtime: Handle::current(), schemas: Mutex::default() }
    }

    /// Decodes all records, with their texts cut off.
    pub fn previews(&self, records: &[ConsumerRecord]) -> Vec<Record> {
        let mut bytes = 0;
        let previews = records.iter().map(|record| {
            let most = if bytes < TEXT_BYTES { PREVIEW_BYTES } else { SHORT_PREVIEW_BYTES };
            let preview = self.record(record, Detail::Preview(most));
            bytes += preview.text_bytes();
            preview
        });
        previews.collect()
    }

    /// Removes as many of the first records as fit in memory, and decodes them whole.
    pub fn take_whole(
        &self,
        records: &mut VecDeque<ConsumerRecord>,
        detail: Detail,
    ) -> Vec<Record> {
        let (mut decoded, mut bytes) = (Vec::new(), 0);
        while bytes < TEXT_BYTES
            && let Some(record) = records.pop_front()
        {
            let record = self.record(&record, detail);
            bytes += record.text_bytes();
            decoded.push(record);
        }
        decoded
    }

    /// Decodes one record.
    pub fn record(&self, record: &ConsumerRecord, detail: Detail) -> Record {
        let data = |part| {
            let bytes = field(record, part)?;
            let mut data = self.data(bytes, self.decode(record, part)?, detail);
            if let Some(framed) = framed(record, part).filter(|_| data.format.has_schema())
                && let Ok(schema) = self.schema(framed.id)
            {
                data.message = message_name(&schema, &framed);
                if let SchemaId::Id(id) = framed.id {
                    data.schema_id = Some(id);
                    let encode = || schema.encode_text(id, &data.text, JsonStyle::Plain, None);
                    if detail == Detail::Reversible
                        && schema.has_stable_encoding(&framed)
                        && encode().is_ok_and(|it| it[..] == bytes[..])
                    {
                        data.base64 = None;
                    }
                }
            }
            Some(data)
        };
        let headers = record.headers.iter().map(|header| RecordHeader {
            name: String::from_utf8_lossy(&header.key).into_owned(),
            name_base64: str::from_utf8(&header.key)
                .is_err()
                .then(|| BASE64_STANDARD.encode(&header.key)),
            value: header.value.as_ref().map(|it| self.data(it, Decoded::guess(it), detail)),
        });
        Record {
            partition: record.partition,
            offset: record.offset.0.to_string(),
            timestamp: record.timestamp,
            key: data(Part::Key),
            value: data(Part::Value),
            headers: headers.collect(),
        }
    }

    fn data(&self, bytes: &[u8], decoded: Decoded<'_>, detail: Detail) -> Data {
        let is_json = || serde_json::from_str::<IgnoredAny>(&decoded.text).is_ok();
        let format = match decoded.format {
            DataFormat::Auto if decoded.is_structured() && is_json() => DataFormat::Json,
            DataFormat::Auto => DataFormat::Text,
            format => format,
        };
        let Decoded { text, error, .. } = decoded;
        let is_lossy = format != DataFormat::Hex && text.as_bytes() != bytes;
        let has_bytes = self.formats.raw || !matches!(detail, Detail::Preview(_)) && is_lossy;
        let most = if let Detail::Preview(most) = detail { most } else { usize::MAX };
        Data {
            format,
            truncated: text.len() > most,
            text: text[..text.floor_char_boundary(most)].to_owned(),
            size: bytes.len(),
            schema_id: None,
            message: None,
            error,
            base64: has_bytes.then(|| BASE64_STANDARD.encode(bytes)),
        }
    }

    /// The format to try first. `Auto` remains for bytes that are shown as they are.
    pub(super) fn format(&self, record: &ConsumerRecord, part: Part) -> DataFormat {
        let Formats { key_format, value_format, .. } = self.formats;
        match if matches!(part, Part::Key) { key_format } else { value_format } {
            DataFormat::Auto if internal::is_known(&record.topic) => DataFormat::Internal,
            // A small 64-bit number begins like a record of schema 0.
            DataFormat::Auto if framed(record, part).is_some_and(|it| it.id != 0.into()) => {
                DataFormat::Registry
            }
            format => format,
        }
    }

    /// Decodes a key or a value, unless it is null. A failure falls back to text or hexadecimal.
    pub(super) fn decode<'a>(&self, record: &'a ConsumerRecord, part: Part) -> Option<Decoded<'a>> {
        let bytes = field(record, part)?;
        let decoded = match self.format(record, part) {
            DataFormat::Internal => decode_internal(record, part),
            format if format.has_schema() => self
                .with_schema(record, part, JsonStyle::Plain)
                .map(|(format, text)| Decoded::new(format, text))
                .map_err(|error| error.message),
            format => decode_plain(bytes, format),
        };
        Some(decoded.unwrap_or_else(|it| Decoded { error: Some(it), ..Decoded::guess(bytes) }))
    }

    /// Decodes a key or a value with the schema that it names, to JSON text.
    pub fn with_schema(
        &self,
        record: &ConsumerRecord,
        part: Part,
        style: JsonStyle,
    ) -> Result<(DataFormat, String)> {
        let framed = framed(record, part).ok_or_else(|| invalid("no schema id"))?;
        let schema = self.schema(framed.id)?;
        let format = match schema.format() {
            Format::Avro => DataFormat::Avro,
            Format::Protobuf => DataFormat::Protobuf,
            _ => DataFormat::JsonSchema,
        };
        Ok((format, schema.decode(&framed, style).map_err(invalid)?))
    }

    /// The dates and times of a key or a value, if it is decoded with a schema.
    pub(super) fn times(&self, record: &ConsumerRecord, part: Part) -> Option<Vec<StoredTime>> {
        let framed = framed(record, part).filter(|_| self.format(record, part).has_schema())?;
        self.schema(framed.id).ok()?.times(&framed).ok()
    }

    pub(super) fn schema(&self, id: SchemaId) -> Result<Arc<Schema>> {
        let mut schemas = self.schemas.lock();
        if let Some(known) = schemas.get(&id) {
            return known.clone();
        }
        if schemas.values().filter(|it| it.is_err()).count() >= MAX_UNKNOWN_IDS {
            return Err(invalid("too many records have unknown schema ids"));
        }
        let found = self.runtime.block_on(self.registry.schema(id)).map_err(Error::from);
        schemas.entry(id).or_insert(found).clone()
    }

    /// Lets later records ask again for the schemas that could not be read.
    pub fn forget_failures(&self) {
        self.schemas.lock().retain(|_, schema| schema.is_ok());
    }
}

/// The key or the value, unless it is null.
pub fn field(record: &ConsumerRecord, part: Part) -> Option<&Bytes> {
    if matches!(part, Part::Key) { record.key.as_ref() } else { record.value.as_ref() }
}

/// The value of the last header with this name.
pub fn header<'a>(record: &'a ConsumerRecord, name: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|it| it.key == name)?.value.as_deref()
}

fn framed(record: &ConsumerRecord, part: Part) -> Option<Framed<'_>> {
    Framed::parse(field(record, part)?, header(record, part.header()))
}

pub(super) fn message_name(schema: &Schema, framed: &Framed<'_>) -> Option<String> {
    (schema.format() == Format::Protobuf).then(|| schema.record_name(framed).ok()).flatten()
}

fn decode_internal(record: &ConsumerRecord, part: Part) -> Result<Decoded<'static>, String> {
    let value = record.value.as_deref().filter(|_| matches!(part, Part::Value));
    let text = record.key.as_ref().and_then(|key| internal::to_json(&record.topic, key, value));
    Ok(Decoded::new(DataFormat::Internal, text.ok_or("not a known record of an internal topic")?))
}

pub(super) fn decode_plain(bytes: &[u8], format: DataFormat) -> Result<Decoded<'_>, String> {
    fn fixed<const N: usize>(bytes: &[u8]) -> Result<[u8; N], String> {
        bytes.try_into().map_err(|_| format!("expected {N} bytes, found {}", bytes.len()))
    }
    let text = match format {
        DataFormat::Text | DataFormat::Json => {
            let decoded = Decoded::text(format, bytes).map_err(|error| error.to_string())?;
            if format == DataFormat::Json {
                let json = serde_json::from_str::<IgnoredAny>(&decoded.text);
                json.map_err(|it| format!("not JSON: {it}"))?;
            }
            return Ok(decoded);
        }
        DataFormat::Hex => hex(bytes),
        DataFormat::Base64 => BASE64_STANDARD.encode(bytes),
        DataFormat::Int32 => i32::from_be_bytes(fixed(bytes)?).to_string(),
        DataFormat::Int64 => i64::from_be_bytes(fixed(bytes)?).to_string(),
        DataFormat::Float => format!("{:?}", f32::from_be_bytes(fixed(bytes)?)),
        DataFormat::Double => format!("{:?}", f64::from_be_bytes(fixed(bytes)?)),
        DataFormat::Uuid => uuid::Uuid::from_bytes(fixed(bytes)?).to_string(),
        _ => return Ok(Decoded::guess(bytes)),
    };
    Ok(Decoded::new(format, text))
}

fn hex(bytes: &[u8]) -> String {
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.filter_map(|digit| char::from_digit(digit.into(), 16)).collect()
}
