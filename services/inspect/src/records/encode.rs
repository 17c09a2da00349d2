//! Reads the JSON form of a record, as `ottla consume`, an export or a person has written it.

use std::fmt::Display;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::{Header, NewRecord};
use ottla_registry::{
    Definition, Format, Framed, JsonStyle, Part, Registry, Schema, SchemaError, SchemaId,
};
use ottla_schema::parse_value;
use ottla_wire::base::HashMap;
use serde::de::IgnoredAny;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use utoipa::ToSchema;

use super::decode::{DataFormat, Decoder, Formats, decode_plain, message_name};
use super::error::{Result, invalid};
use super::review::{Review, foreign_id};
use super::writer_schema::WriterSchema;

/// JSON as it was sent, so that numbers of any size stay exact.
pub type Json = Box<RawValue>;

/// A record to write. A key or a value is null, a string, an object with `format` and `text` as in
/// responses, or other JSON, which is stored as it is.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct RecordInput {
    /// Ignored like `offset`.
    // Only the review of a load reads it, to know which subject a schema id came from.
    pub(super) topic: Option<String>,
    /// Ignored like `offset`.
    #[serde(rename = "deliveryCount")]
    pub(super) _delivery_count: Option<u16>,
    pub(super) partition: Option<i32>,
    /// Ignored, so that a record that was read can be written again.
    #[schema(value_type = Option<String>)]
    #[serde(default, rename = "offset")]
    pub(super) _offset: IgnoredAny,
    /// Milliseconds since the Unix epoch; by default, now.
    pub(super) timestamp: Option<i64>,
    #[schema(value_type = Option<Value>)]
    #[serde(default, deserialize_with = "present")]
    pub(super) key: Option<Json>,
    /// The bytes of the key, if they are not its text.
    pub(super) key_base64: Option<String>,
    #[schema(value_type = Option<Value>)]
    #[serde(default, deserialize_with = "present")]
    pub(super) value: Option<Json>,
    /// The bytes of the value, if they are not its text.
    pub(super) value_base64: Option<String>,
    #[serde(default)]
    pub(super) headers: Vec<HeaderInput>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct HeaderInput {
    /// Also accepted as `key`.
    #[serde(alias = "key")]
    name: String,
    /// The bytes of a name that is not UTF-8.
    #[serde(alias = "key_base64")]
    name_base64: Option<String>,
    #[schema(value_type = Option<Value>)]
    #[serde(default, deserialize_with = "present")]
    value: Option<Json>,
    /// The bytes of the value, if they are not its text.
    value_base64: Option<String>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Formatted {
    format: DataFormat,
    text: String,
    schema_id: Option<i32>,
    subject: Option<String>,
    /// The name of a Protobuf message; by default the topic's, or with `schema_id` the first.
    message: Option<String>,
    /// The exact bytes, which are written unless the text has been edited.
    base64: Option<String>,
    #[serde(default)]
    truncated: bool,
    /// Ignored like `error`, so that a value that was read can be written again.
    #[serde(rename = "size")]
    _size: Option<u64>,
    #[serde(rename = "error")]
    _error: Option<String>,
}

impl Formatted {
    /// Refuses a field that would be dropped, since the object may be the user's own data.
    fn parse(json: &str) -> Result<Self> {
        let refuse = |why: &dyn Display| {
            let cure = "to store an object that has format and text, send it as a string";
            invalid(format!("{why}; {cure}"))
        };
        let data: Self = serde_json::from_str(json).map_err(|error| refuse(&error))?;
        let names_schema =
            data.schema_id.is_some() || data.subject.is_some() || data.message.is_some();
        if names_schema && !data.format.has_schema() {
            return Err(refuse(&"schema_id, subject and message need the format registry"));
        }
        Ok(data)
    }
}

/// How a text relates to the bytes that came with it.
#[derive(Clone, Copy, PartialEq)]
enum Comparison {
    /// The bytes count: there is no text that a schema could encode.
    Opaque,
    Equal,
    Edited,
    /// The text was decoded, but the bytes' schema id cannot do that here.
    Undecodable,
}

/// Which schema encodes a key or a value.
#[derive(Clone, PartialEq, Eq, Hash)]
pub enum SchemaChoice {
    /// The schema with this id.
    Id(i32),
    /// A version of a subject; by default, the latest.
    Version(String, Option<i32>),
    /// A schema that is registered under a subject unless it is there.
    New(String, Definition),
}

/// The encoder of one request. Its methods may wait for the registry, so they run on workers.
pub struct Encoder {
    /// The topic of the records.
    pub topic: String,
    /// The schemas of the topic, and the checks of its records.
    pub review: Review,
    budget: Option<Box<dyn Budget>>,
    decoder: Decoder,
    registry: Registry,
    runtime: Handle,
    schemas: HashMap<SchemaChoice, (i32, Arc<Schema>)>,
}

/// Limits the memory of keys and values that can be far larger than their input.
pub trait Budget: Send {
    /// Fails if the budget is used up.
    fn check(&self) -> Result<()>;
    /// Counts `bytes` against the budget.
    fn charge(&mut self, bytes: Vec<u8>) -> Result<Bytes>;
}

impl Encoder {
    /// Must be called within the runtime on which the registry is to be asked.
    pub fn new(registry: Registry, topic: &str, budget: Option<Box<dyn Budget>>) -> Self {
        Self {
            topic: topic.to_owned(),
            review: Review::new(registry.clone(), topic),
            budget,
            decoder: Decoder::new(registry.clone(), Formats::default()),
            registry,
            runtime: Handle::current(),
            schemas: HashMap::default(),
        }
    }

    /// Encodes a record. An error names the part that is invalid.
    pub fn record(&mut self, input: RecordInput) -> Result<NewRecord> {
        let headers = input.headers.into_iter().map(|header| self.header(header));
        let mut headers = headers.collect::<Result<Vec<_>>>()?;
        let key = self.field(input.key, input.key_base64, Part::Key, &mut headers);
        let key = key.map_err(|error| error.at("key"))?;
        let value = self.field(input.value, input.value_base64, Part::Value, &mut headers);
        let value = value.map_err(|error| error.at("value"))?;
        let RecordInput { partition, timestamp, .. } = input;
        Ok(NewRecord { topic: self.topic.clone(), partition, timestamp, key, value, headers })
    }

    /// Encodes the text in `record` with the topic's schemas, and refuses what the review knows to
    /// be wrong. `origin` is the topic that the record was read from.
    pub fn conform(&mut self, record: &mut NewRecord, origin: Option<&str>) -> Result<()> {
        record.timestamp.map_or(Ok(()), |ms| self.review.check_timestamp(ms))?;
        for (part, bytes) in [(Part::Key, &mut record.key), (Part::Value, &mut record.value)] {
            let Some(bytes) = bytes else { continue };
            if let Some(framed) = framed(bytes, part, &record.headers) {
                self.review.check_id(&framed, bytes.len(), part, origin)?;
            } else if self.review.writer(part).is_some() {
                *bytes = self.text(part, bytes)?;
            } else {
                self.review.note_plain(part, bytes);
            }
        }
        Ok(())
    }

    /// Encodes `text` with the topic's schema, or copies it if there is none.
    pub(super) fn text(&mut self, part: Part, text: &[u8]) -> Result<Bytes> {
        match self.review.writer(part).cloned() {
            Some(schema) => self.impose(&schema, part, text),
            None => self.within_limit(|| Ok(text.to_vec())),
        }
    }

    fn impose(&mut self, schema: &WriterSchema, part: Part, text: &[u8]) -> Result<Bytes> {
        let bytes = self.review.impose(schema, part, text)?;
        self.within_limit(|| Ok(bytes))
    }

    fn encode(&mut self, schema: &WriterSchema, part: Part, text: &[u8]) -> Result<Bytes> {
        let bytes = schema.encode(text, part, self.review.heeds_time)?;
        self.within_limit(|| Ok(bytes))
    }

    fn header(&mut self, input: HeaderInput) -> Result<Header> {
        let HeaderInput { name, name_base64, value, value_base64 } = input;
        // The topic's schema says nothing about headers.
        let rules = std::mem::take(&mut self.review.value);
        let value = self.field(value, value_base64, Part::Value, &mut Vec::new());
        self.review.value = rules;
        let value = value.map_err(|error| error.at(&name))?;
        let exact = name_base64.map(|it| encode_plain(it, DataFormat::Base64)).transpose()?;
        let unedited = exact.filter(|bytes| String::from_utf8_lossy(bytes) == name);
        Ok(Header { key: unedited.unwrap_or_else(|| name.into()), value })
    }

    /// Encodes a key or a value. If its bytes are given too, an edit of the text is never ignored:
    /// it is encoded, or refused.
    fn field(
        &mut self,
        json: Option<Json>,
        base64: Option<String>,
        part: Part,
        headers: &mut Vec<Header>,
    ) -> Result<Option<Bytes>> {
        let Some(base64) = base64 else {
            let json = json.filter(|json| json.get() != "null");
            return json.map(|json| self.data(&json, part, headers)).transpose();
        };
        let bytes = encode_plain(base64, DataFormat::Base64)?;
        let Some(json) = json else { return Ok(Some(bytes)) };
        let text = parse::<String>(json.get()).unwrap_or_else(|_| json.get().to_owned());
        if text == String::from_utf8_lossy(&bytes) {
            return Ok(Some(bytes));
        }
        let is_decoded = json.get() != "null" && parse::<IgnoredAny>(&text).is_ok();
        let schema_id = match framed(&bytes, part, headers).filter(|_| is_decoded).map(|it| it.id) {
            Some(SchemaId::Id(id)) => Some(id),
            Some(_) => None,
            None => return Err(invalid(format!("it differs from {part}_base64: remove one"))),
        };
        let base64 = Some(BASE64_STANDARD.encode(&bytes));
        let format = DataFormat::Registry;
        let data = Formatted { format, text, schema_id, base64, ..Formatted::default() };
        self.formatted(data, part, headers).map(Some)
    }

    fn data(&mut self, json: &RawValue, part: Part, headers: &mut Vec<Header>) -> Result<Bytes> {
        #[derive(Deserialize)]
        struct HasFormatAndText {
            #[serde(rename = "format")]
            _format: IgnoredAny,
            #[serde(rename = "text")]
            _text: IgnoredAny,
        }
        let json = json.get();
        if json.starts_with('"') {
            return Ok(self.string(parse::<String>(json)?.into(), part, headers));
        }
        if !json.starts_with('{') || serde_json::from_str::<HasFormatAndText>(json).is_err() {
            return Ok(json.to_owned().into());
        }
        let data = Formatted::parse(json)?;
        let is_string = data.format == DataFormat::Text;
        let bytes = self.formatted(data, part, headers)?;
        Ok(if is_string { self.string(bytes, part, headers) } else { bytes })
    }

    /// What was sent as a string stays one if the topic's schema takes that. It gets quotes then,
    /// because [`Self::conform`] reads JSON.
    fn string(&self, text: Bytes, part: Part, headers: &[Header]) -> Bytes {
        let schema = self.review.writer(part).filter(|_| framed(&text, part, headers).is_none());
        schema.and_then(|it| it.quoted(&text)).map_or(text, Bytes::from)
    }

    fn formatted(
        &mut self,
        mut data: Formatted,
        part: Part,
        headers: &mut Vec<Header>,
    ) -> Result<Bytes> {
        let is_copy = data.base64.is_some();
        if let Some(exact) = data.base64.take() {
            let bytes = encode_plain(exact, DataFormat::Base64)?;
            if self.keeps_bytes(&mut data, &bytes, part, headers)? {
                return Ok(bytes);
            }
        }
        if data.truncated {
            return Err(invalid("the text is truncated: read the whole record first"));
        }
        if !data.format.has_schema() {
            return encode_plain(data.text, data.format);
        }
        // Readers prefer this header to the prefix, which they would then take for data.
        headers.retain(|header| header.key != part.header());
        let Formatted { text, schema_id, subject, message, .. } = data;
        let own = self.review.writer(part).cloned();
        let own = own.map(|it| WriterSchema { message: message.clone().or(it.message), ..it });
        let subject = subject.filter(|it| *it != part.subject(&self.topic));
        let choice = match (schema_id, subject, &own) {
            (Some(id), ..) if self.review.vouch(part, id.into())? => SchemaChoice::Id(id),
            (None, Some(subject), _) => SchemaChoice::Version(subject, None),
            (.., Some(own)) if is_copy => return self.impose(own, part, text.as_bytes()),
            (.., Some(own)) => {
                let bytes = self.review.encode(own, part, text.as_bytes())?;
                return self.within_limit(|| Ok(bytes));
            }
            (.., None) => {
                self.review.check_framing(part)?;
                SchemaChoice::Version(part.subject(&self.topic), None)
            }
        };
        let (id, schema) = self.schema(choice)?;
        self.review.vouch(part, id.into())?;
        let encoded = self.encode(&WriterSchema { id, schema, message }, part, text.as_bytes());
        match own.filter(|it| is_copy && encoded.is_err() && it.id != id) {
            // The edit may have added a field of a newer version.
            Some(own) => self.encode(&own, part, text.as_bytes()),
            None => encoded,
        }
    }

    /// Whether to write the `bytes` that came with `data`. If not, `data` learns from them which
    /// Protobuf message its text is.
    fn keeps_bytes(
        &mut self,
        data: &mut Formatted,
        bytes: &[u8],
        part: Part,
        headers: &[Header],
    ) -> Result<bool> {
        let framed = framed(bytes, part, headers);
        let comparison = self.compare(data, bytes, framed)?;
        let Some(framed) = framed.filter(|_| data.format.has_schema()) else {
            return Ok(comparison != Comparison::Edited);
        };
        let id = data.schema_id.map_or(framed.id, SchemaId::Id);
        let own = self.review.writer(part).map(|it| Arc::clone(&it.schema));
        let schema = match (comparison, own) {
            (Comparison::Opaque, _) => return Ok(true),
            (Comparison::Equal, _) if self.review.vouch(part, id)? => return Ok(true),
            (Comparison::Undecodable, None) if !self.review.heeds_schema => return Ok(true),
            (Comparison::Undecodable, None) => {
                return Err(foreign_id(part, id, "is missing here or does not fit"));
            }
            (Comparison::Undecodable, Some(own)) => {
                data.schema_id = None;
                own
            }
            (Comparison::Edited, Some(own)) if !self.review.vouch(part, id)? => own,
            _ => self.decoder.schema(id)?,
        };
        data.message = data.message.take().or_else(|| message_name(&schema, &framed));
        Ok(false)
    }

    /// Compares the text and the id of `data` with the bytes that came with it.
    fn compare(
        &self,
        data: &Formatted,
        bytes: &[u8],
        framed: Option<Framed<'_>>,
    ) -> Result<Comparison> {
        let edited_if = |is_so| Ok(if is_so { Comparison::Edited } else { Comparison::Equal });
        if data.truncated || data.text.is_empty() || data.format == DataFormat::Internal {
            return Ok(Comparison::Opaque);
        }
        if !data.format.has_schema() {
            return edited_if(
                decode_plain(bytes, data.format).is_ok_and(|it| it.text != data.text),
            );
        }
        let Some(framed) = framed else { return Ok(Comparison::Opaque) };
        if matches!((framed.id, data.schema_id), (SchemaId::Id(old), Some(new)) if old != new) {
            return Ok(Comparison::Edited);
        }
        let schema = match self.decoder.schema(framed.id) {
            Ok(schema) => schema,
            Err(error) if error.is_server_error() => return Err(error),
            Err(_) => return Ok(Comparison::Undecodable),
        };
        let Ok(decoded) = schema.decode(&framed, JsonStyle::Plain) else {
            return Ok(Comparison::Undecodable);
        };
        // Protobuf's maps are printed in any order.
        let is_reordered = || {
            let tree = |text: &str| parse_value(text.as_bytes());
            schema.format() == Format::Protobuf && tree(&decoded) == tree(&data.text)
        };
        edited_if(decoded != data.text && !is_reordered())
    }

    /// Counts what `encode` returns against the budget, because a schema's defaults or a table's
    /// column names can make it far larger than its input.
    pub fn within_limit(
        &mut self,
        encode: impl FnOnce() -> Result<Vec<u8>, SchemaError>,
    ) -> Result<Bytes> {
        let Some(budget) = &mut self.budget else { return Ok(encode().map_err(invalid)?.into()) };
        budget.check()?;
        budget.charge(encode().map_err(invalid)?)
    }

    /// A schema and its id.
    pub fn schema(&mut self, choice: SchemaChoice) -> Result<(i32, Arc<Schema>)> {
        if let Some(known) = self.schemas.get(&choice) {
            return Ok(known.clone());
        }
        let registry = &self.registry;
        let found = self.runtime.block_on(async {
            let id = match &choice {
                SchemaChoice::Id(id) => *id,
                SchemaChoice::Version(subject, it) => registry.version(subject, *it).await?.id,
                SchemaChoice::New(subject, it) => registry.register(subject, it).await?,
            };
            Result::<_>::Ok((id, registry.schema(id).await?))
        })?;
        Ok(self.schemas.entry(choice).or_insert(found).clone())
    }
}

pub(super) fn framed<'a>(bytes: &'a [u8], part: Part, headers: &'a [Header]) -> Option<Framed<'a>> {
    let header = headers.iter().rfind(|it| it.key == part.header());
    Framed::parse(bytes, header.and_then(|it| it.value.as_deref()))
}

pub(super) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> Result<T> {
    serde_json::from_str(json).map_err(invalid)
}

/// Unlike the default for an `Option`, this tells a null field from an absent one.
fn present<'de, D: Deserializer<'de>>(from: D) -> Result<Option<Json>, D::Error> {
    Json::deserialize(from).map(Some)
}

/// Converts text to bytes. Fails unless it is valid in `format`, which must need no schema.
pub fn encode_plain(text: String, format: DataFormat) -> Result<Bytes> {
    let word = text.trim();
    let is_infinite = match format {
        DataFormat::Float => word.parse().is_ok_and(f32::is_infinite),
        DataFormat::Double => word.parse().is_ok_and(f64::is_infinite),
        _ => false,
    };
    if is_infinite && word.contains(char::is_numeric) {
        return Err(invalid("the number is too large"));
    }
    let bytes = match format {
        DataFormat::Auto | DataFormat::Text => text.into_bytes(),
        DataFormat::Json => parse::<IgnoredAny>(word).map(|_| text.into_bytes())?,
        DataFormat::Hex => unhex(word).ok_or_else(|| invalid("expected pairs of hex digits"))?,
        DataFormat::Base64 => {
            BASE64_STANDARD.decode(word).map_err(|it| invalid(it).at("base64"))?
        }
        DataFormat::Int32 => word.parse::<i32>().map_err(invalid)?.to_be_bytes().into(),
        DataFormat::Int64 => word.parse::<i64>().map_err(invalid)?.to_be_bytes().into(),
        DataFormat::Float => word.parse::<f32>().map_err(invalid)?.to_be_bytes().into(),
        DataFormat::Double => word.parse::<f64>().map_err(invalid)?.to_be_bytes().into(),
        DataFormat::Uuid => word.parse::<uuid::Uuid>().map_err(invalid)?.into_bytes().into(),
        _ => return Err(invalid("this format can only be read")),
    };
    Ok(bytes.into())
}

fn unhex(text: &str) -> Option<Vec<u8>> {
    let mut digits = text.chars().filter(|it| !it.is_whitespace()).map(|it| it.to_digit(16));
    let mut bytes = Vec::new();
    while let Some(high) = digits.next() {
        bytes.push(u8::try_from(high? << 4 | digits.next()??).ok()?);
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_format_returns_its_text_and_rejects_other_text() {
        for (format, text, wrong) in [
            (DataFormat::Json, "{\"a\": 123456789012345678901234567890}", "{"),
            (DataFormat::Hex, "00ff1a", "abc"),
            (DataFormat::Base64, "AP8=", "?"),
            (DataFormat::Int32, "-2147483648", "2147483648"),
            (DataFormat::Int64, "9223372036854775807", "1.0"),
            (DataFormat::Float, "0.1", ""),
            (DataFormat::Float, "inf", "1e39"),
            (DataFormat::Double, "1e300", "1,5"),
            (DataFormat::Uuid, "00112233-4455-6677-8899-aabbccddeeff", "0011"),
        ] {
            let bytes = encode_plain(text.to_owned(), format).unwrap();
            assert_eq!(decode_plain(&bytes, format).unwrap().text, text);
            assert!(encode_plain(wrong.to_owned(), format).is_err(), "{wrong}");
        }
    }
}
