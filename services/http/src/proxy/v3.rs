//! Version 3: the cluster's id, and a stream of records that gets a stream of results.

use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use bytes::{Buf, Bytes, BytesMut};
use futures_util::{StreamExt, stream};
use ottla_client::NewRecord;
use ottla_inspect::records::{Encoder, Json, SchemaChoice};
use ottla_registry::{Definition, Part};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::sync::OwnedSemaphorePermit;
use utoipa::ToSchema;

use super::format::{Embedded, parse_time};
use super::produce::{Codec, ProxyHeaderInput, auto_create, encode_headers};
use crate::body::{BODY_COPIES, check_size};
use crate::origin::own_url;
use crate::records::encode::{encoder_for, invalid, parse};
use crate::records::scan::unknown_partition;
use crate::records::write::send;
use crate::{Access, ApiError, ApiResult, Caller, Operation, Route};

const IDLE: Duration = Duration::from_secs(300);
const MAX_BATCH: usize = 1000;

pub(super) fn routes() -> Vec<Route> {
    let (any, write) =
        (Access::Filtered("the id, as in Metadata"), Access::Topic(Operation::Write));
    let records = "/v3/clusters/{cluster}/topics/{topic}/records";
    vec![
        Route::get("/v3/clusters", any, "Lists the cluster", clusters),
        Route::post(records, write, "Writes a record, or a stream of them", produce)
            .body::<StreamedRecord>()
            .example(r#"{"value":{"type":"STRING","data":"one espresso"}}"#),
    ]
}

async fn clusters(caller: Caller, request: HttpRequest) -> web::Json<Value> {
    let (id, url) = (caller.state.node.cluster_id().unwrap_or_default(), own_url(&request));
    let metadata =
        json!({"self": format!("{url}/{id}"), "resource_name": format!("crn:///kafka={id}")});
    web::Json(json!({
        "kind": "KafkaClusterList",
        "metadata": {"self": url, "next": null},
        "data": [{"kind": "KafkaCluster", "metadata": metadata, "cluster_id": id}],
    }))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StreamedRecord {
    partition_id: Option<i32>,
    /// Values are in base64.
    headers: Option<Vec<ProxyHeaderInput>>,
    key: Option<StreamedData>,
    value: Option<StreamedData>,
    /// In the form of RFC 3339.
    timestamp: Option<String>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct StreamedData {
    /// BINARY, JSON, STRING, AVRO, PROTOBUF or JSONSCHEMA; by default, that of the schema.
    #[serde(rename = "type")]
    format: Option<String>,
    subject: Option<String>,
    subject_name_strategy: Option<String>,
    schema_id: Option<i32>,
    schema_version: Option<i32>,
    schema: Option<String>,
    #[schema(value_type = Option<Value>)]
    data: Option<Json>,
}

impl StreamedData {
    /// Returns the bytes, and describes them in `result`.
    fn encode(
        self,
        part: Part,
        encoder: &mut Encoder,
        result: &mut Value,
    ) -> ApiResult<Option<Bytes>> {
        if self.subject_name_strategy.is_some_and(|it| it != "TOPIC_NAME") {
            return Err(invalid("give the subject instead of this subject_name_strategy"));
        }
        let format = self.format.as_deref().map(Embedded::named).transpose()?;
        let subject = self.subject.unwrap_or_else(|| part.subject(&encoder.topic));
        let choice = match (format, self.schema_id, self.schema) {
            (Some(Embedded::Schema(it)), None, Some(text)) => {
                Some(SchemaChoice::New(subject, Definition::new(it, text)))
            }
            (_, _, Some(_)) => return Err(invalid("a schema needs its type, and no schema_id")),
            (_, Some(id), _) => Some(SchemaChoice::Id(id)),
            (None | Some(Embedded::Schema(_)), ..) => {
                Some(SchemaChoice::Version(subject, self.schema_version))
            }
            _ => None,
        };
        let schema =
            choice.filter(|_| self.data.is_some()).map(|it| encoder.schema(it)).transpose()?;
        let format = schema.as_ref().map(|(_, it)| Embedded::Schema(it.format())).or(format);
        let codec = Codec { part, format: format.unwrap_or(Embedded::Binary), schema };
        let bytes = codec.encode(self.data, encoder)?;
        let size = bytes.as_ref().map_or(0, Bytes::len);
        let described = &mut result[part.to_string()];
        *described = json!({"type": codec.format.name().to_ascii_uppercase(), "size": size});
        if let Some((id, _)) = codec.schema {
            described["schema_id"] = id.into();
        }
        Ok(bytes)
    }
}

/// Returns the record, and the beginning of its result.
fn encode(json: &str, encoder: &mut Encoder, partitions: i32) -> ApiResult<(NewRecord, Value)> {
    let (input, topic): (StreamedRecord, _) = (parse(json)?, encoder.topic.clone());
    let (partition, mut result) =
        (input.partition_id, json!({"error_code": 200, "topic_name": topic}));
    if let Some(partition) = partition.filter(|it| !(0..partitions).contains(it)) {
        return Err(unknown_partition(&topic, partition));
    }
    let timestamp = input.timestamp.as_deref().map(parse_time).transpose()?;
    let mut data = |data: Option<StreamedData>, part| {
        data.map_or(Ok(None), |it| it.encode(part, encoder, &mut result))
    };
    let (key, value) = (data(input.key, Part::Key)?, data(input.value, Part::Value)?);
    let headers = encode_headers(input.headers, encoder)?;
    Ok((NewRecord { topic, partition, timestamp, key, value, headers }, result))
}

/// A request whose body is still arriving.
struct Upload {
    caller: Caller,
    topic: String,
    payload: web::Payload,
    buffer: BytesMut,
    reserved: OwnedSemaphorePermit,
}

async fn produce(
    caller: Caller,
    path: web::Path<(String, String)>,
    payload: web::Payload,
) -> ApiResult<HttpResponse> {
    let (cluster, topic) = path.into_inner();
    if caller.state.node.cluster_id() != Some(&cluster) {
        return Err(ApiError::not_found("no such cluster: /v3/clusters has the id"));
    }
    auto_create(&caller, &topic).await?;
    let reserved = caller.state.memory.take(0)?;
    let mut upload = Upload { caller, topic, payload, buffer: BytesMut::new(), reserved };
    // The status can still report a failure of the first records.
    let first = upload.next_results().await?.ok_or_else(|| invalid("the body has no record"))?;
    let rest = stream::unfold(Some(upload), async |upload| {
        let mut upload = upload?;
        match upload.next_results().await {
            Ok(results) => Some((results?, Some(upload))),
            Err(error) => Some((format!("{}\r\n", json!(error)), None)),
        }
    });
    let results = stream::iter([first]).chain(rest).map(|it| ApiResult::Ok(Bytes::from(it)));
    Ok(HttpResponse::Ok().content_type("application/json").streaming(results))
}

impl Upload {
    /// Writes the next records, and returns a line for each; `None` at the end of the body.
    async fn next_results(&mut self) -> ApiResult<Option<String>> {
        let inputs = self.next_inputs().await?;
        let used = self.reserved.num_permits() - BODY_COPIES * self.buffer.len();
        let _reserved = self.reserved.split(used);
        if inputs.is_empty() {
            return Ok(None);
        }
        let partitions = self.caller.client().partition_count(&self.topic).await?;
        let mut encoder = encoder_for(&self.caller, &self.topic)?;
        let all =
            move || inputs.iter().map(|it| encode(it.get(), &mut encoder, partitions)).collect();
        let encoded: Vec<_> = self.caller.compute(all).await?;
        let records = encoded.iter().flatten().map(|(record, _)| record.clone()).collect();
        let mut outcomes = send(&self.caller, records).await?.into_iter();
        let results = encoded.into_iter().map(|encoded| {
            let (_, mut result) = encoded?;
            let written = outcomes.next().ok_or_else(|| ApiError::internal("no result"))??;
            let time = ottla_config::spelling::utc(written.timestamp);
            result["cluster_id"] = self.caller.state.node.cluster_id().into();
            result["partition_id"] = written.partition.partition.into();
            result["offset"] = written.offset.0.into();
            result["timestamp"] = time.map(|it| format!("{it}Z")).into();
            ApiResult::Ok(result)
        });
        Ok(Some(
            results
                .map(|it| it.unwrap_or_else(|error| json!(error)).to_string() + "\r\n")
                .collect(),
        ))
    }

    /// Waits for at least one whole JSON value, or for the end of the body.
    async fn next_inputs(&mut self) -> ApiResult<Vec<Json>> {
        let mut has_ended = false;
        loop {
            let mut values = serde_json::Deserializer::from_slice(&self.buffer).into_iter::<Json>();
            match values.next() {
                Some(Ok(first)) => {
                    let rest = values.by_ref().take(MAX_BATCH).map_while(Result::ok);
                    let inputs = [first].into_iter().chain(rest).collect();
                    let used = values.byte_offset();
                    self.buffer.advance(used);
                    return Ok(inputs);
                }
                Some(Err(error)) if has_ended || !error.is_eof() => {
                    return Err(ApiError::bad_request(error));
                }
                None if has_ended => return Ok(Vec::new()),
                _ => has_ended = !self.read_more().await?,
            }
        }
    }

    /// Reads until parsing again is worthwhile. Returns false at the end of the body.
    async fn read_more(&mut self) -> ApiResult<bool> {
        let before = self.buffer.len();
        let limit = self.caller.options().max_body_bytes;
        check_size(before, limit)?;
        loop {
            let next = tokio::time::timeout(IDLE, self.payload.next()).await;
            let next = next.map_err(|_| ApiError::new(408, "no data for five minutes"))?;
            let Some(chunk) = next.transpose().map_err(ApiError::bad_request)? else {
                return Ok(false);
            };
            self.reserved.merge(self.caller.state.memory.take(BODY_COPIES * chunk.len())?);
            self.buffer.extend_from_slice(&chunk);
            if chunk.trim_ascii_end().ends_with(b"}")
                || self.buffer.len() >= (2 * before).min(limit)
            {
                return Ok(true);
            }
        }
    }
}
