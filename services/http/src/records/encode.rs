//! Turns the keys, values and headers of a request into bytes.

use std::fmt::{self, Display};
use std::marker::PhantomData;
use std::sync::Arc;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::{Header, NewRecord};
use ottla_registry::{Definition, JsonStyle, Part, Registry, Schema, SchemaError};
use ottla_schema::parse_value;
use ottla_wire::base::HashMap;
use serde::de::{self, IgnoredAny};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use utoipa::ToSchema;

use super::decode::DataFormat;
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
pub(crate) struct HeaderInput {
    pub(crate) name: String,
    #[schema(value_type = Option<Value>)]
    pub(crate) value: Option<Json>,
}

#[derive(Deserialize)]
struct Formatted {
    format: DataFormat,
    text: String,
    schema_id: Option<i32>,
    subject: Option<String>,
    /// The name of a Protobuf message; by default, the first.
    message: Option<String>,
    /// The exact bytes, which take precedence.
    base64: Option<String>,
    #[serde(default)]
    truncated: bool,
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
            registry,
            runtime,
            schemas: HashMap::default(),
        })
    }

    pub(super) fn record(&mut self, input: RecordInput) -> ApiResult<NewRecord> {
        let mut encode = |json: Option<Json>, part| json.map(|it| self.data(&it, part)).transpose();
        let key = encode(input.key, Part::Key).map_err(|error| error.at("key"))?;
        let value = encode(input.value, Part::Value).map_err(|error| error.at("value"))?;
        let headers = input.headers.into_iter().map(|HeaderInput { name, value }| {
            let value = encode(value, Part::Value).map_err(|error| error.at(&name))?;
            Ok(Header { key: name.into(), value })
        });
        let headers = headers.collect::<ApiResult<_>>()?;
        let RecordInput { partition, timestamp, .. } = input;
        Ok(NewRecord { topic: self.topic.clone(), partition, timestamp, key, value, headers })
    }

    fn data(&mut self, json: &RawValue, part: Part) -> ApiResult<Bytes> {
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
        let data: Formatted = parse(json)?;
        if let Some(exact) = data.base64 {
            return encode_plain(exact, DataFormat::Base64);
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
        let value = parse_value(data.text.as_bytes()).map_err(invalid)?;
        self.within_limit(|| schema.encode(id, &value, JsonStyle::Plain, message))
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
        let permit = self.caller.state.body_bytes.take(bytes.len())?;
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
    use super::super::decode::decode_plain;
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
            (DataFormat::Double, "1e300", "1,5"),
            (DataFormat::Uuid, "00112233-4455-6677-8899-aabbccddeeff", "0011"),
        ] {
            let bytes = encode_plain(text.to_owned(), format).unwrap();
            assert_eq!(decode_plain(&bytes, format).unwrap().text, text);
            assert!(encode_plain(wrong.to_owned(), format).is_err(), "{wrong}");
        }
    }
}
