//! How keys and values are embedded in the JSON of version 2.

use actix_web::HttpResponse;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use ottla_client::ConsumerRecord;
use ottla_inspect::records::{Decoder, Json, field};
use ottla_registry::{Format, JsonStyle, Part};
use serde::Serialize;
use serde_json::value::to_raw_value;
use utoipa::ToSchema;

use crate::ApiResult;
use crate::records::encode::invalid;

/// The most bytes of records in one response, unless a single record is larger.
const MAX_RESPONSE_BYTES: usize = 8 << 20;
/// Room in a response for the other fields of an ordinary record.
const RECORD_OVERHEAD_BYTES: usize = 512;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Embedded {
    Binary,
    Json,
    Text,
    Schema(Format),
}

const NAMES: [(&str, Embedded); 6] = [
    ("binary", Embedded::Binary),
    ("json", Embedded::Json),
    ("string", Embedded::Text),
    ("avro", Embedded::Schema(Format::Avro)),
    ("protobuf", Embedded::Schema(Format::Protobuf)),
    ("jsonschema", Embedded::Schema(Format::Json)),
];

#[derive(Serialize, ToSchema)]
pub(super) struct ProxyRecord {
    topic: String,
    #[schema(value_type = Option<Value>)]
    key: Option<Json>,
    #[schema(value_type = Option<Value>)]
    value: Option<Json>,
    partition: i32,
    offset: i64,
    /// Values are in base64. Absent if the record has no headers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    headers: Vec<ProxyHeader>,
}

impl ProxyRecord {
    /// The size of the key and the value in a response.
    fn json_bytes(&self) -> usize {
        self.key.iter().chain(&self.value).map(|json| json.get().len()).sum()
    }
}

#[derive(Serialize, ToSchema)]
struct ProxyHeader {
    name: String,
    value: Option<String>,
}

/// Converts a time, such as one of RFC 3339, to milliseconds since the Unix epoch.
pub(super) fn parse_time(text: &str) -> ApiResult<i64> {
    let time = ottla_config::spelling::zoned_time_ms(text, ottla_inspect::now_ms());
    time.map_err(|why| invalid(why).at("timestamp"))
}

impl Embedded {
    pub(super) fn named(name: &str) -> ApiResult<Self> {
        let found = NAMES.iter().find(|it| it.0.eq_ignore_ascii_case(name)).map(|it| it.1);
        found
            .ok_or_else(|| invalid(format!("the format must be one of {:?}", NAMES.map(|it| it.0))))
    }

    /// The formats that a `Content-Type` or `Accept` header names.
    pub(super) fn in_header(header: Option<&str>) -> impl Iterator<Item = Self> {
        let rests = header.unwrap_or_default().split("application/vnd.kafka.").skip(1);
        rests.filter_map(|rest| Self::named(rest.split_once('.')?.0).ok())
    }

    pub(super) fn name(self) -> &'static str {
        NAMES.iter().find(|it| it.1 == self).map_or("", |it| it.0)
    }

    pub(super) fn media_type(self) -> String {
        format!("application/vnd.kafka.{}.v2+json", self.name())
    }

    pub(super) fn respond(self, records: &[ProxyRecord]) -> ApiResult<HttpResponse> {
        // A buffer that had to grow would hold twice the size of a large record.
        let bytes: usize = records.iter().map(ProxyRecord::json_bytes).sum();
        let mut body = Vec::with_capacity(bytes + records.len() * RECORD_OVERHEAD_BYTES);
        serde_json::to_writer(&mut body, records).map_err(invalid)?;
        Ok(HttpResponse::Ok().content_type(self.media_type()).body(body))
    }

    /// Decodes the first records: at least one, within `max_bytes`, and up to one that fails. So
    /// a record's error comes only after all records before it have been delivered.
    pub(super) fn decode_some(
        self,
        decoder: &Decoder,
        records: &[ConsumerRecord],
        max_bytes: Option<i64>,
    ) -> ApiResult<Vec<ProxyRecord>> {
        let max_bytes = max_bytes.and_then(|it| it.try_into().ok()).unwrap_or(usize::MAX);
        let (mut decoded, mut bytes) = (Vec::new(), 0);
        for record in records {
            let next = self.decode(decoder, record);
            // Decoded sizes count, because a few bytes of Avro can stand for megabytes of JSON.
            bytes += next.as_ref().map_or(0, ProxyRecord::json_bytes);
            match next {
                first if decoded.is_empty() => decoded.push(first?),
                Ok(next) if bytes <= max_bytes.min(MAX_RESPONSE_BYTES) => decoded.push(next),
                _ => break,
            }
        }
        Ok(decoded)
    }

    fn decode(self, decoder: &Decoder, record: &ConsumerRecord) -> ApiResult<ProxyRecord> {
        let embed = |part| -> ApiResult<Option<Json>> {
            let Some(bytes) = field(record, part) else { return Ok(None) };
            let json = match self {
                Self::Binary => to_raw_value(&BASE64_STANDARD.encode(bytes)),
                Self::Json => serde_json::from_slice(bytes),
                Self::Text => to_raw_value(str::from_utf8(bytes).map_err(invalid)?),
                Self::Schema(_) => {
                    serde_json::from_str(&decoder.with_schema(record, part, JsonStyle::Avro)?.1)
                }
            };
            json.map(Some).map_err(invalid)
        };
        // Most topics have plain text keys, whatever their values are.
        let key = embed(Part::Key).or_else(|error| {
            let text = record.key.as_deref().and_then(|it| str::from_utf8(it).ok());
            to_raw_value(text.filter(|it| !it.starts_with('\0')).ok_or(error)?)
                .map(Some)
                .map_err(invalid)
        });
        let place = |part| {
            format!("the {part} at offset {} of {}", record.offset, record.topic_partition())
        };
        let headers = record.headers.iter().map(|header| ProxyHeader {
            name: String::from_utf8_lossy(&header.key).into_owned(),
            value: header.value.as_ref().map(|it| BASE64_STANDARD.encode(it)),
        });
        Ok(ProxyRecord {
            topic: record.topic.to_string(),
            key: key.map_err(|error| error.at(place(Part::Key)))?,
            value: embed(Part::Value).map_err(|error| error.at(place(Part::Value)))?,
            partition: record.partition,
            offset: record.offset.0,
            headers: headers.collect(),
        })
    }
}
