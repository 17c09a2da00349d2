//! The routes of consumer instances.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::http::header::ACCEPT;
use actix_web::{HttpRequest, HttpResponse, web};
use ottla_client::consumer::OffsetAndMetadata;
use ottla_client::{
    Consumer, ConsumerRecord, IsolationLevel, Offset, ResetPolicy, SeekTo, TopicPartition,
};
use ottla_inspect::records::{Decoder, Formats};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::time::Instant;
use utoipa::{IntoParams, ToSchema};

use super::format::{Embedded, ProxyRecord, parse_time};
use super::instances::{Instances, Locked};
use crate::origin::{header, own_url};
use crate::records::encode::invalid;
use crate::records::scan::reserve_polled;
use crate::{Access, ApiError, ApiResult, Body, Caller, Operation, Resource, Route};

const MAX_NAME_BYTES: usize = 255;
const MAX_PATTERN_BYTES: usize = 4096;
const MAX_WAIT_MS: u64 = 60_000;
/// How long the first poll waits for the group's rebalance, so that it is not always empty.
const JOIN_TIME: Duration = Duration::from_secs(10);
const BUFFER_BYTES: i32 = 1 << 20;
/// Polled records are held as bytes, as text, and as JSON in a buffer that grows by doubling.
/// Base64 adds a third to all but the first.
const POLL_COPIES: usize = 6;
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

type Reply = ApiResult<HttpResponse>;

pub(super) fn routes() -> Vec<Route> {
    const READ: Access = Access::Group(Operation::Read);
    macro_rules! route {
        ($method:ident $path:literal, $summary:literal, $to:expr) => {
            Route::$method(
                concat!("/consumers/{group}/instances/{name}", $path),
                READ,
                $summary,
                $to,
            )
        };
    }
    let to_start = |instance, body| seek_to(instance, body, SeekTo::Beginning);
    let to_end = |instance, body| seek_to(instance, body, SeekTo::End);
    vec![
        Route::post("/consumers/{group}", READ, "Creates a consumer instance", create)
            .example(r#"{"name":"one","format":"json","auto.offset.reset":"earliest"}"#),
        route!(delete "", "Closes the instance", delete),
        route!(post "/subscription", "Subscribes", subscribe).body::<ProxySubscription>(),
        route!(get "/subscription", "Lists the subscribed topics", subscription),
        route!(delete "/subscription", "Unsubscribes", unsubscribe),
        route!(post "/assignments", "Assigns partitions", assign).body::<ProxyPartitions>(),
        route!(get "/assignments", "Lists the assigned partitions", assignment),
        route!(post "/positions", "Seeks to offsets or times", seek).body::<ProxySeek>(),
        route!(post "/positions/beginning", "Rewinds", to_start).body::<ProxyPartitions>(),
        route!(post "/positions/end", "Skips to the end", to_end).body::<ProxyPartitions>(),
        route!(post "/offsets", "Commits each offset plus one", commit).body::<ProxyOffsets>(),
        route!(get "/offsets", "Reads committed offsets", committed).body::<ProxyPartitions>(),
        route!(get "/records", "Polls", poll).query::<Poll>().returns_list::<ProxyRecord>(),
    ]
}

fn done() -> Reply {
    Ok(HttpResponse::NoContent().finish())
}

async fn create(
    caller: Caller,
    group: web::Path<String>,
    request: HttpRequest,
    Body(settings): Body<BTreeMap<String, Value>>,
) -> Reply {
    // Clients send numbers and booleans with and without quotes.
    let get = |key: &str, default: &str| match settings.get(key) {
        None | Some(Value::Null) => default.to_owned(),
        Some(value) => value.as_str().map_or_else(|| value.to_string(), str::to_owned),
    };
    let wrong = |key: &str| ApiError::new(42204, format!("invalid {key}"));
    let name = get("name", &get("id", &format!("rest-consumer-{}", ottla_runtime::new_id())));
    if name.trim_matches('.').is_empty() || name.len() > MAX_NAME_BYTES {
        return Err(wrong("name"));
    }
    let mut config = caller.client().consumer_config(Some(&group));
    let key = "auto.offset.reset";
    config.fetching.reset = ResetPolicy::from_name(&get(key, "latest")).map_err(|_| wrong(key))?;
    let key = "isolation.level";
    config.fetching.isolation =
        IsolationLevel::from_name(&get(key, "read_committed")).ok_or_else(|| wrong(key))?;
    let key = "auto.commit.enable";
    let commits = get(key, &get("enable.auto.commit", "true")).to_ascii_lowercase().parse::<bool>();
    config.auto_commit = commits.map_err(|_| wrong(key))?.then_some(Duration::from_secs(5));
    config.fetching.max_bytes = BUFFER_BYTES;
    config.fetching.buffer_bytes = BUFFER_BYTES as usize;
    let format = Embedded::named(&get("format", "binary"))?;
    caller.part::<Instances>()?.create(&caller, &group, &name, format, config)?;
    let uri = format!("{}/instances/{}", own_url(&request), utf8_percent_encode(&name, ESCAPED));
    Ok(HttpResponse::Ok().json(json!({"instance_id": name, "base_uri": uri})))
}

async fn delete(Locked(mut instance): Locked) -> Reply {
    instance.remove()?.close().await;
    done()
}

#[derive(Deserialize, ToSchema)]
struct ProxySubscription {
    topics: Option<Vec<String>>,
    topic_pattern: Option<String>,
}

async fn subscribe(
    caller: Caller,
    Locked(mut instance): Locked,
    Body(body): Body<ProxySubscription>,
) -> Reply {
    match (body.topics, body.topic_pattern) {
        (Some(topics), None) => {
            topics
                .iter()
                .try_for_each(|it| caller.require(Operation::Read, Resource::topic(it)))?;
            instance
                .consumer()?
                .subscribe(&topics.iter().map(String::as_str).collect::<Vec<_>>())?;
        }
        (None, Some(pattern)) if pattern.len() > MAX_PATTERN_BYTES => {
            return Err(invalid(format!("the pattern exceeds {MAX_PATTERN_BYTES} bytes")));
        }
        (None, Some(pattern)) => {
            let pattern = regex::RegexBuilder::new(&format!("^(?:{pattern})$"))
                .size_limit(1 << 20)
                .build()
                .map_err(invalid)?;
            instance.consumer()?.subscribe_pattern(move |topic| pattern.is_match(topic))?;
        }
        _ => return Err(ApiError::new(40903, "give either topics or topic_pattern")),
    }
    instance.is_joining = true;
    done()
}

async fn subscription(Locked(instance): Locked) -> Reply {
    let topics: Vec<_> =
        instance.consumer()?.subscription().iter().map(|it| it.to_string()).collect();
    Ok(HttpResponse::Ok().json(json!({"topics": topics})))
}

async fn unsubscribe(Locked(mut instance): Locked) -> Reply {
    instance.consumer()?.unsubscribe();
    instance.is_joining = false;
    done()
}

#[derive(Deserialize, ToSchema)]
struct ProxyPartitions {
    partitions: Vec<ProxyPosition>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProxyOffsets {
    /// For a commit, none means all records that were polled.
    offsets: Option<Vec<ProxyPosition>>,
}

#[derive(Deserialize, ToSchema)]
struct ProxyPosition {
    topic: String,
    partition: i32,
    offset: Option<i64>,
    metadata: Option<String>,
}

impl ProxyPosition {
    fn name(&self) -> TopicPartition {
        TopicPartition::new(&*self.topic, self.partition)
    }

    fn offset_plus(&self, more: i64) -> ApiResult<Offset> {
        let sum = self.offset.and_then(|it| it.checked_add(more)).filter(|it| *it >= 0);
        sum.map(Offset).ok_or_else(|| invalid("an offset is missing or out of range"))
    }
}

impl ProxyPartitions {
    fn names(&self) -> Vec<TopicPartition> {
        self.partitions.iter().map(ProxyPosition::name).collect()
    }
}

async fn assign(
    caller: Caller,
    Locked(mut instance): Locked,
    Body(body): Body<ProxyPartitions>,
) -> Reply {
    let names = body.names();
    names.iter().try_for_each(|it| caller.require(Operation::Read, Resource::topic(&it.topic)))?;
    instance.consumer()?.assign(&names);
    instance.is_joining = false;
    done()
}

async fn assignment(Locked(instance): Locked) -> Reply {
    let assigned = instance.consumer()?.assignment().into_iter();
    let all: Value =
        assigned.map(|it| json!({"topic": &*it.topic, "partition": it.partition})).collect();
    Ok(HttpResponse::Ok().json(json!({"partitions": all})))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct ProxySeek {
    offsets: Option<Vec<ProxyPosition>>,
    timestamps: Option<Vec<ProxyTime>>,
}

/// The first record at or after a time, or else the end of the partition.
#[derive(Deserialize, ToSchema)]
struct ProxyTime {
    topic: String,
    partition: i32,
    /// In the form of RFC 3339.
    timestamp: String,
}

async fn seek(Locked(instance): Locked, Body(body): Body<ProxySeek>) -> Reply {
    if body.offsets.is_none() && body.timestamps.is_none() {
        return Err(invalid("give offsets or timestamps"));
    }
    for position in body.offsets.unwrap_or_default() {
        instance.consumer()?.seek(&position.name(), position.offset_plus(0)?)?;
    }
    for ProxyTime { topic, partition, timestamp } in body.timestamps.unwrap_or_default() {
        // ListOffsets gives negative timestamps special meanings.
        let to = SeekTo::Timestamp(parse_time(&timestamp)?.max(0));
        instance.consumer()?.seek_to(&[TopicPartition::new(&*topic, partition)], to)?;
    }
    done()
}

async fn seek_to(Locked(instance): Locked, Body(body): Body<ProxyPartitions>, to: SeekTo) -> Reply {
    instance.consumer()?.seek_to(&body.names(), to)?;
    done()
}

async fn commit(Locked(instance): Locked, Body(body): Body<ProxyOffsets>) -> Reply {
    let entry = |it: ProxyPosition| {
        let (name, next) = (it.name(), OffsetAndMetadata::at(it.offset_plus(1)?));
        Ok((name, OffsetAndMetadata { metadata: it.metadata.unwrap_or_default(), ..next }))
    };
    match body.offsets {
        Some(all) => {
            instance
                .consumer()?
                .commit_offsets(all.into_iter().map(entry).collect::<ApiResult<_>>()?)
                .await?
        }
        None => instance.consumer()?.commit().await?,
    }
    Ok(HttpResponse::Ok().json(json!([])))
}

async fn committed(Locked(instance): Locked, Body(body): Body<ProxyPartitions>) -> Reply {
    let offsets = instance.consumer()?.committed(&body.names()).await?.into_iter();
    let offsets = offsets.map(|(TopicPartition { topic, partition }, it)| {
        let (offset, metadata) = (it.offset.0, it.metadata);
        json!({"topic": &*topic, "partition": partition, "offset": offset, "metadata": metadata})
    });
    Ok(HttpResponse::Ok().json(json!({"offsets": offsets.collect::<Value>()})))
}

#[derive(Deserialize, IntoParams)]
struct Poll {
    /// How long to wait for records, in milliseconds: 1,000 by default, and at most 60,000.
    timeout: Option<i64>,
    /// The most bytes of keys and values.
    max_bytes: Option<i64>,
}

/// Polled records. Those that are not delivered, for whatever reason, are polled again.
struct Polled<'a> {
    consumer: &'a Consumer,
    records: Arc<[ConsumerRecord]>,
    delivered: usize,
}

impl Drop for Polled<'_> {
    fn drop(&mut self) {
        self.consumer.rewind(self.records.get(self.delivered..).unwrap_or_default());
    }
}

async fn poll(
    caller: Caller,
    Locked(mut instance): Locked,
    web::Query(poll): web::Query<Poll>,
    request: HttpRequest,
) -> Reply {
    let format = instance.format;
    let accepted: Vec<_> = Embedded::in_header(header(&request, ACCEPT)).collect();
    if !accepted.is_empty() && !accepted.contains(&format) {
        return Err(ApiError::new(40601, format!("this instance returns {}", format.media_type())));
    }
    let wait_ms = poll.timeout.and_then(|it| u64::try_from(it).ok()).unwrap_or(1000);
    let (is_joining, began) = (std::mem::take(&mut instance.is_joining), Instant::now());
    let (consumer, mut records) = (instance.consumer()?, Vec::new());
    while is_joining
        && records.is_empty()
        && consumer.assignment().is_empty()
        && began.elapsed() < JOIN_TIME
    {
        records = consumer.poll(Duration::from_millis(100)).await?;
    }
    if records.is_empty() {
        records = consumer.poll(Duration::from_millis(wait_ms.min(MAX_WAIT_MS))).await?;
    }
    let mut polled = Polled { consumer, records: records.into(), delivered: 0 };
    // Waiting polls were admitted before any of their responses counted.
    if !polled.records.is_empty() {
        caller.state.unsent.check()?;
    }
    let _reserved = reserve_polled(&caller, &polled.records, POLL_COPIES)?;
    let (decoder, records) =
        (Decoder::new(caller.registry()?, Formats::default()), Arc::clone(&polled.records));
    let decoded =
        caller.compute(move || format.decode_some(&decoder, &records, poll.max_bytes)).await??;
    polled.delivered = decoded.len();
    format.respond(&decoded)
}
