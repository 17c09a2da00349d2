//! Writes in version 2, and the encoding that version 3 shares.

use std::sync::Arc;

use actix_web::http::header::CONTENT_TYPE;
use actix_web::{HttpRequest, web};
use bytes::Bytes;
use ottla_client::{Error, Header, NewRecord};
use ottla_inspect::records::{DataFormat, Encoder, Json, SchemaChoice, encode_plain};
use ottla_registry::{Definition, JsonStyle, Part, Schema};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::format::Embedded;
use crate::body::RawBody;
use crate::origin::header;
use crate::records::encode::{bounded, encoder_for, invalid, parse};
use crate::records::write::{Outcome, encode_each, reserve, send};
use crate::{Access, ApiError, ApiResult, Caller, Operation, Route};

pub(super) fn routes() -> Vec<Route> {
    let route = |path| {
        Route::post(path, Access::Topic(Operation::Write), "Writes records", produce)
            .body::<ProxyProduce>()
            .example(r#"{"records":[{"value":"ZXNwcmVzc28="}]}"#)
            .returns::<ProxyProduced>()
    };
    vec![route("/topics/{topic}"), route("/topics/{topic}/partitions/{partition}")]
}

#[derive(Deserialize)]
struct Target {
    topic: String,
    partition: Option<i32>,
}

/// `Content-Type` names the format, as in `application/vnd.kafka.json.v2+json`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProxyProduce {
    #[serde(deserialize_with = "bounded")]
    records: Vec<ProxyInput>,
    key_schema: Option<String>,
    key_schema_id: Option<i32>,
    value_schema: Option<String>,
    value_schema_id: Option<i32>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProxyInput {
    /// Ignored like `offset`, so that a record that was read can be written again.
    #[schema(value_type = Option<String>)]
    #[serde(default, rename = "topic")]
    _topic: IgnoredAny,
    #[schema(value_type = Option<i64>)]
    #[serde(default, rename = "offset")]
    _offset: IgnoredAny,
    #[schema(value_type = Option<Value>)]
    key: Option<Json>,
    #[schema(value_type = Option<Value>)]
    value: Option<Json>,
    partition: Option<i32>,
    /// Values are in base64.
    headers: Option<Vec<ProxyHeaderInput>>,
}

#[derive(Serialize, ToSchema)]
struct ProxyProduced {
    offsets: Vec<ProxyOutcome>,
    key_schema_id: Option<i32>,
    value_schema_id: Option<i32>,
}

#[derive(Default, Serialize, ToSchema)]
struct ProxyOutcome {
    partition: Option<i32>,
    offset: Option<i64>,
    /// 50003 if a retry may succeed, and otherwise 50002.
    error_code: Option<u32>,
    error: Option<String>,
}

impl From<Outcome> for ProxyOutcome {
    fn from(outcome: Outcome) -> Self {
        match outcome {
            Ok(it) => Self {
                partition: Some(it.partition.partition),
                offset: Some(it.offset.0),
                ..Self::default()
            },
            Err(error) => Self {
                error_code: Some(if error.error_code == 503 { 50003 } else { 50002 }),
                error: Some(error.to_string()),
                ..Self::default()
            },
        }
    }
}

async fn produce(
    caller: Caller,
    target: web::Path<Target>,
    request: HttpRequest,
    body: RawBody,
) -> ApiResult<web::Json<ProxyProduced>> {
    let format =
        Embedded::in_header(header(&request, CONTENT_TYPE)).next().unwrap_or(Embedded::Binary);
    let (mut encoder, partition) = (encoder_for(&caller, &target.topic)?, target.partition);
    let encode = move || body.parse::<ProxyProduce>()?.encode(format, partition, &mut encoder);
    let (records, [key_schema_id, value_schema_id]) = caller.compute(encode).await??;
    let reserved = reserve(&caller, &records)?;
    auto_create(&caller, &target.topic).await?;
    drop(reserved);
    let outcomes = send(&caller, records).await?;
    // Log shippers look only at the status, and would drop what they could send again.
    if let Some(Err(error)) = outcomes.first().filter(|_| outcomes.iter().all(Result::is_err)) {
        return Err(error.clone());
    }
    let offsets = outcomes.into_iter().map(Into::into).collect();
    Ok(web::Json(ProxyProduced { offsets, key_schema_id, value_schema_id }))
}

impl ProxyProduce {
    /// Returns the records, and the schema ids of their keys and values.
    fn encode(
        self,
        format: Embedded,
        partition: Option<i32>,
        encoder: &mut Encoder,
    ) -> ApiResult<(Vec<NewRecord>, [Option<i32>; 2])> {
        let mut codec = |part: Part, id: Option<i32>, text: Option<String>| {
            let subject = part.subject(&encoder.topic);
            let choice = match (format, id, text) {
                (Embedded::Schema(_), Some(id), _) => Some(SchemaChoice::Id(id)),
                (Embedded::Schema(it), _, Some(text)) => {
                    Some(SchemaChoice::New(subject, Definition::new(it, text)))
                }
                _ => None,
            };
            ApiResult::Ok(Codec {
                part,
                format,
                schema: choice.map(|it| encoder.schema(it)).transpose()?,
            })
        };
        let keys = codec(Part::Key, self.key_schema_id, self.key_schema)?;
        let values = codec(Part::Value, self.value_schema_id, self.value_schema)?;
        let records = encode_each(self.records, |input| {
            Ok(NewRecord {
                topic: encoder.topic.clone(),
                partition: partition.or(input.partition),
                timestamp: None,
                key: keys.encode(input.key, encoder)?,
                value: values.encode(input.value, encoder)?,
                headers: encode_headers(input.headers, encoder)?,
            })
        })?;
        Ok((records, [keys, values].map(|codec| codec.schema.map(|(id, _)| id))))
    }
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct ProxyHeaderInput {
    name: String,
    #[schema(value_type = Option<Value>)]
    value: Option<Json>,
}

/// Encodes the keys or the values of a request.
pub(super) struct Codec {
    pub(super) part: Part,
    pub(super) format: Embedded,
    pub(super) schema: Option<(i32, Arc<Schema>)>,
}

impl Codec {
    pub(super) fn encode(
        &self,
        json: Option<Json>,
        encoder: &mut Encoder,
    ) -> ApiResult<Option<Bytes>> {
        let (Some(json), part) = (json, self.part) else { return Ok(None) };
        let encoded = match (&self.schema, self.format) {
            (Some((id, schema)), _) => encoder
                .within_limit(|| schema.encode_text(*id, json.get(), JsonStyle::Avro, None))
                .map_err(ApiError::from),
            (None, Embedded::Json) => Ok(compact(json.get()).into()),
            (None, Embedded::Text) => parse::<String>(json.get()).map(Bytes::from),
            (None, Embedded::Binary) => parse(json.get())
                .and_then(|it| Ok(encode_plain(it, DataFormat::Base64)?))
                .map_err(|_| invalid("the format is binary, so this must be a string in base64")),
            (None, Embedded::Schema(_)) => {
                let code = if matches!(part, Part::Key) { 42201 } else { 42202 };
                Err(ApiError::new(code, format!("give {part}_schema or {part}_schema_id")))
            }
        };
        encoded.map(Some).map_err(|error| error.at(part))
    }
}

/// Removes the white space between tokens, so that equal keys get the same partition.
fn compact(json: &str) -> Vec<u8> {
    let (mut is_quoted, mut is_escaped) = (false, false);
    let is_kept = |byte: &u8| {
        is_quoted ^= *byte == b'"' && !is_escaped;
        is_escaped = *byte == b'\\' && !is_escaped;
        is_quoted || !byte.is_ascii_whitespace()
    };
    json.bytes().filter(is_kept).collect()
}

pub(super) fn encode_headers(
    headers: Option<Vec<ProxyHeaderInput>>,
    encoder: &mut Encoder,
) -> ApiResult<Vec<Header>> {
    let codec = Codec { part: Part::Value, format: Embedded::Binary, schema: None };
    let encode = |ProxyHeaderInput { name, value }| {
        let value =
            codec.encode(value, encoder).map_err(|error| error.at(format!("header {name}")))?;
        Ok(Header { key: name.into(), value })
    };
    headers.into_iter().flatten().map(encode).collect()
}

/// Asks for the topic as a producer does, which creates it if the settings and the ACLs allow.
pub(super) async fn auto_create(caller: &Caller, topic: &str) -> ApiResult<()> {
    match caller.client().describe(topic, true).await {
        Ok(_) | Err(Error::UnknownTopic(_)) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn only_space_outside_strings_is_removed() {
        assert_eq!(super::compact(r#"{ "a \" \\" : [1, " "] }"#), br#"{"a \" \\":[1," "]}"#);
    }
}
