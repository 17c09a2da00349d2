//! New records as server-sent events. The consumer fetches only as fast as the client reads.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use ottla_client::admin::OffsetSpec;
use ottla_client::{Consumer, Offset, SeekTo, TopicPartition};
use ottla_inspect::records::Filter;
use serde_json::json;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::filter::QueryFilter;
use super::scan::{Source, reserve_polled};
use crate::origin::header;
use crate::{ApiError, ApiResult, Caller};

/// The longest silence, so that proxies keep the connection.
const HEARTBEAT: Duration = Duration::from_secs(10);
/// With logins, a tail ends after this time: a host application checks its users only per request.
const LOGIN_TIME: Duration = Duration::from_secs(15 * 60);
const BUFFER_BYTES: i32 = 1 << 20;

struct Tail {
    caller: Caller,
    consumer: Consumer,
    filter: Arc<Filter>,
    /// The next offset of each partition, which is the id of the latest event.
    positions: BTreeMap<i32, i64>,
    end: Option<Instant>,
    _permit: OwnedSemaphorePermit,
}

pub(super) async fn tail(
    caller: Caller,
    topic: web::Path<String>,
    QueryFilter(filter): QueryFilter,
    request: HttpRequest,
) -> ApiResult<HttpResponse> {
    let resumed = parse_id(header(&request, "last-event-id").unwrap_or_default());
    let resumed = resumed.ok_or_else(|| ApiError::bad_request("invalid Last-Event-ID"))?;
    let tail = Tail::start(caller, &topic, filter, &resumed).await?;
    let ready = format!("event: ready\ndata: {{}}\n{}", tail.id_line());
    let events = stream::unfold(Some(tail), async |tail| {
        let mut tail = tail.filter(|it| it.end.is_none_or(|end| Instant::now() < end))?;
        Some(match tail.next_events().await {
            Ok(events) => (events, Some(tail)),
            Err(error) => (format!("event: failure\ndata: {}\n\n", json!(error)), None),
        })
    });
    Ok(HttpResponse::Ok()
        .content_type("text/event-stream")
        .insert_header(("x-accel-buffering", "no"))
        .streaming(stream::iter([ready]).chain(events).map(|it| ApiResult::Ok(Bytes::from(it)))))
}

impl Tail {
    async fn start(
        caller: Caller,
        topic: &str,
        filter: Filter,
        resumed: &BTreeMap<i32, i64>,
    ) -> ApiResult<Self> {
        let permit = caller.state.tails.take(1)?;
        let source =
            Source::open(&caller, topic, &filter.partitions, filter.isolation.as_deref()).await?;
        let mut positions = source.offsets(OffsetSpec::Latest).await?;
        let mut config = caller.client().consumer_config(None);
        config.fetching.isolation = source.isolation;
        config.fetching.max_bytes = BUFFER_BYTES;
        config.fetching.buffer_bytes = BUFFER_BYTES as usize;
        let consumer = Consumer::start(config)?;
        consumer.limit_decompression(Arc::clone(&caller.state.decompression));
        let all = source.online.iter().chain(&source.offline);
        let all: Vec<_> = all.map(|it| TopicPartition::new(topic, *it)).collect();
        consumer.assign(&all);
        for name in all {
            positions.extend(resumed.get_key_value(&name.partition));
            match positions.get(&name.partition) {
                Some(offset) => consumer.seek(&name, Offset(*offset))?,
                None => consumer.seek_to(&[name], SeekTo::End)?,
            }
        }
        let end = caller.state.node.requires_login().then(|| Instant::now() + LOGIN_TIME);
        Ok(Self { caller, consumer, filter: Arc::new(filter), positions, end, _permit: permit })
    }

    async fn next_events(&mut self) -> ApiResult<String> {
        let (began, mut events) = (Instant::now(), Vec::<String>::new());
        self.filter.decoder.forget_failures();
        while events.is_empty()
            && let Some(left) = HEARTBEAT.checked_sub(began.elapsed())
        {
            let (records, filter) = (self.consumer.poll(left).await?, Arc::clone(&self.filter));
            let _reserved = reserve_polled(&self.caller, &records, 1)?;
            self.positions.extend(records.iter().map(|it| (it.partition, it.offset.0 + 1)));
            let examine = move || {
                let (matches, mut found) = (filter.matcher(), Vec::new());
                for record in records {
                    if filter.has_key(&record) && matches(&record)? {
                        found.push(record);
                    }
                }
                let previews = filter.decoder.previews(&found);
                ApiResult::Ok(previews.iter().map(|it| format!("data: {}\n", json!(it))).collect())
            };
            events = self.caller.compute(examine).await??;
        }
        Ok(events.join("\n") + &self.id_line())
    }

    /// Ends an event. Without data before it, this only moves the client's position.
    fn id_line(&self) -> String {
        let items = self.positions.iter().map(|(partition, at)| format!("{partition}.{at}"));
        format!("id: {}\n\n", items.collect::<Vec<_>>().join("_"))
    }
}

fn parse_id(text: &str) -> Option<BTreeMap<i32, i64>> {
    let positions = text.split_terminator('_').map(|item| {
        let (partition, offset) = item.split_once('.')?;
        Some((partition.parse().ok()?, offset.parse().ok().filter(|it| *it >= 0)?))
    });
    positions.collect()
}
