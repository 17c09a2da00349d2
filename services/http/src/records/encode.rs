//! Turns the keys, values and headers of a request into bytes.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::sync::Arc;

use actix_web::ResponseError;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::{Header, NewRecord};
use ottla_registry::{
    Definition, Format, Framed, JsonStyle, Part, Registry, Schema, SchemaError, SchemaId,
};
use ottla_schema::parse_value;
use ottla_wire::base::HashMap;
use serde::de::{self, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use utoipa::ToSchema;

use super::decode::{DataFormat, Decoder, Formats, decode_plain, message_name};
use crate::body::check_size;
use crate::{ApiError, ApiResult, Caller};

/// The most records in one request. An empty one takes a hundred times its size in memory.
const MAX_RECORDS: usize = 200_000;

/// JSON as it was sent, so that numbers of any size stay exact.
pub(crate) type Json = Box<RawValue>;

/// A record to write. A key or a value is null, a string, an object with `format` and `text` as in
/// responses, or other JSON, which is stored as it is.
#[derive(Default, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct RecordInput {
    pub(super) partition: Option<i32>,
    /// Ignored, so that a record that was read can be written again.
    #[schema(value_type = Option<String>)]
    #[serde(default, rename = "offset")]
    pub(super) _offset: IgnoredAny,
    /// Milliseconds since the Unix epoch; by default, now.
    pub(super) timestamp: Option<i64>,
    #[schema(value_type = Option<Value>)]
    pub(super) key: Option<Json>,
    #[schema(value_type = Option<Value>)]
    pub(super) value: Option<Json>,
    #[serde(default)]
    pub(super) headers: Vec<HeaderInput>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(crate) struct HeaderInput {
    pub(crate) name: String,
    #[schema(value_type = Option<Value>)]
    pub(crate) value: Option<Json>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Formatted {
    format: DataFormat,
    text: String,
    schema_id: Option<i32>,
    subject: Option<String>,
    /// The name of a Protobuf message; by default, the first.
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
    fn parse(json: &str) -> ApiResult<Self> {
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

/// Which schema encodes a key or a value.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) enum SchemaChoice {
    Id(i32),
    /// A version of a subject; by default, the latest.
    Version(String, Option<i32>),
    /// A schema that is registered under a subject unless it is there.
    New(String, Definition),
}

/// The encoder of one request. Its methods may wait for the registry, so they run on workers.
pub(crate) struct Encoder {
    pub(crate) topic: String,
    caller: Caller,
    /// The bytes that schemas have produced so far.
    encoded_bytes: usize,
    decoder: Decoder,
    registry: Registry,
    runtime: Handle,
    schemas: HashMap<SchemaChoice, (i32, Arc<Schema>)>,
}

/// Bytes that count against the budget of all bodies until they are dropped.
struct Counted {
    bytes: Vec<u8>,
    _permit: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Encoder {
    pub(crate) fn new(caller: &Caller, topic: &str) -> ApiResult<Self> {
        let (registry, runtime) = (caller.registry()?, Handle::current());
        Ok(Self {
            topic: topic.to_owned(),
            caller: caller.clone(),
            encoded_bytes: 0,
            decoder: Decoder::new(caller, Formats::default())?,
            registry,
            runtime,
            schemas: HashMap::default(),
        })
    }

    pub(super) fn record(&mut self, input: RecordInput) -> ApiResult<NewRecord> {
        let mut encode = |json: Option<Json>, part: Part, headers: &mut Vec<Header>| {
            json.map(|it| self.data(&it, part, headers)).transpose()
        };
        let mut headers = Vec::new();
        for HeaderInput { name, value } in input.headers {
            let value = encode(value, Part::Value, &mut Vec::new()).map_err(|it| it.at(&name))?;
            headers.push(Header { key: name.into(), value });
        }
        let key = encode(input.key, Part::Key, &mut headers).map_err(|it| it.at("key"))?;
        let value = encode(input.value, Part::Value, &mut headers).map_err(|it| it.at("value"))?;
        let RecordInput { partition, timestamp, .. } = input;
        Ok(NewRecord { topic: self.topic.clone(), partition, timestamp, key, value, headers })
    }

    fn data(&mut self, json: &RawValue, part: Part, headers: &mut Vec<Header>) -> ApiResult<Bytes> {
        #[derive(Deserialize)]
        struct HasFormatAndText {
            #[serde(rename = "format")]
            _format: IgnoredAny,
            #[serde(rename = "text")]
            _text: IgnoredAny,
        }
        let json = json.get();
        if json.starts_with('"') {
            return Ok(parse::<String>(json)?.into());
        }
        if !json.starts_with('{') || serde_json::from_str::<HasFormatAndText>(json).is_err() {
            return Ok(json.to_owned().into());
        }
        let mut data = Formatted::parse(json)?;
        if let Some(exact) = data.base64.take() {
            let bytes = encode_plain(exact, DataFormat::Base64)?;
            let header = headers.iter().rfind(|it| it.key == part.header());
            let framed = Framed::parse(&bytes, header.and_then(|it| it.value.as_deref()));
            if !self.is_edited(&data, &bytes, framed)? {
                return Ok(bytes);
            }
            if let Some(framed) = framed.filter(|_| data.format.has_schema()) {
                let schema = self.decoder.schema(data.schema_id.map_or(framed.id, SchemaId::Id))?;
                data.message = data.message.or_else(|| message_name(&schema, &framed));
            }
        }
        if data.truncated {
            return Err(invalid("the text is truncated: read the whole record first"));
        }
        if !data.format.has_schema() {
            return encode_plain(data.text, data.format);
        }
        let subject = data.subject.unwrap_or_else(|| part.subject(&self.topic));
        let choice = data.schema_id.map_or(SchemaChoice::Version(subject, None), SchemaChoice::Id);
        let ((id, schema), message) = (self.schema(choice)?, data.message.as_deref());
        // Readers prefer this header to the prefix, which they would then take for data.
        headers.retain(|header| header.key != part.header());
        self.within_limit(|| schema.encode_text(id, &data.text, JsonStyle::Plain, message))
    }

    /// Whether the text or the id differs from the bytes that came with it. Bytes that cannot be
    /// decoded, as when records are moved before their schemas, count as unchanged.
    fn is_edited(
        &self,
        data: &Formatted,
        bytes: &[u8],
        framed: Option<Framed<'_>>,
    ) -> ApiResult<bool> {
        if data.truncated || data.text.is_empty() || data.format == DataFormat::Internal {
            return Ok(false);
        }
        if !data.format.has_schema() {
            return Ok(decode_plain(bytes, data.format).is_ok_and(|it| it.text != data.text));
        }
        let Some(framed) = framed else { return Ok(false) };
        if matches!((framed.id, data.schema_id), (SchemaId::Id(old), Some(new)) if old != new) {
            return Ok(true);
        }
        let schema = match self.decoder.schema(framed.id) {
            Ok(schema) => schema,
            Err(error) if error.status_code().is_server_error() => return Err(error),
            Err(_) => return Ok(false),
        };
        let Ok(decoded) = schema.decode(&framed, JsonStyle::Plain) else { return Ok(false) };
        // Protobuf's maps are printed in any order.
        let is_reordered = || {
            let tree = |text: &str| parse_value(text.as_bytes());
            schema.format() == Format::Protobuf && tree(&decoded) == tree(&data.text)
        };
        Ok(decoded != data.text && !is_reordered())
    }

    /// Counts what `encode` returns like a body, because a schema's defaults can make it far larger
    /// than its JSON.
    pub(crate) fn within_limit(
        &mut self,
        encode: impl FnOnce() -> Result<Vec<u8>, SchemaError>,
    ) -> ApiResult<Bytes> {
        let limit = self.caller.options().max_body_bytes;
        check_size(self.encoded_bytes, limit).map_err(|error| error.at("once encoded"))?;
        let bytes = encode().map_err(invalid)?;
        self.encoded_bytes += bytes.len();
        let permit = self.caller.state.memory.take(bytes.len())?;
        Ok(Bytes::from_owner(Counted { bytes, _permit: permit }))
    }

    /// A schema and its id.
    pub(crate) fn schema(&mut self, choice: SchemaChoice) -> ApiResult<(i32, Arc<Schema>)> {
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
            ApiResult::Ok((id, registry.schema(id).await?))
        })?;
        Ok(self.schemas.entry(choice).or_insert(found).clone())
    }
}

pub(crate) fn invalid(error: impl Display) -> ApiError {
    ApiError::new(422, error)
}

pub(crate) fn parse<'a, T: Deserialize<'a>>(json: &'a str) -> ApiResult<T> {
    serde_json::from_str(json).map_err(invalid)
}

pub(crate) fn encode_plain(text: String, format: DataFormat) -> ApiResult<Bytes> {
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

/// Adds a record to those of a request, within their limit.
pub(crate) fn push_bounded<T>(records: &mut Vec<T>, record: T) -> ApiResult<()> {
    if records.len() == MAX_RECORDS {
        return Err(ApiError::new(413, format!("a request takes at most {MAX_RECORDS} records")));
    }
    records.push(record);
    Ok(())
}

/// Deserializes the records of a request, and stops at their limit.
pub(crate) fn bounded<'de, D: Deserializer<'de>, T: Deserialize<'de>>(
    from: D,
) -> Result<Vec<T>, D::Error> {
    struct Visitor<T>(PhantomData<T>);
    impl<'de, T: Deserialize<'de>> de::Visitor<'de> for Visitor<T> {
        type Value = Vec<T>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an array of records")
        }

        fn visit_seq<A: de::SeqAccess<'de>>(self, mut items: A) -> Result<Vec<T>, A::Error> {
            let mut all = Vec::new();
            while let Some(item) = items.next_element()? {
                push_bounded(&mut all, item).map_err(de::Error::custom)?;
            }
            Ok(all)
        }
    }
    from.deserialize_seq(Visitor(PhantomData))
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
