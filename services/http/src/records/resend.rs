//! Copies records byte for byte, and returns dead letters to the topics that they came from.

use std::collections::BTreeMap;

use actix_web::web;
use ottla_client::{ConsumerRecord, NewRecord};
use ottla_inspect::records::{Json, header};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::ToSchema;

use super::encode::parse;
use super::filter::QueryFilter;
use super::scan::{Order, Scan, Selection, read_one, size_of_record};
use super::write::{after, check, send_all};
use crate::{ApiError, ApiResult, Body, Caller};

const MAX_LISTED: usize = 1000;
/// What comes before `topic` and `partition` in the headers of Ottla's and Connect's dead letters.
const PREFIXES: [&str; 2] = ["ottla.error.", "__connect.errors."];

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub(super) struct Resend {
    /// The records to copy; by default, all that the query selects.
    records: Option<Vec<RecordAddress>>,
    /// The destination; by default, the same topic and partition.
    to: Option<String>,
    /// Sends each record to the partition that its dead-letter headers name, without those.
    #[serde(default)]
    dead_letters: bool,
    /// Only checks and counts.
    #[serde(default)]
    dry_run: bool,
}

#[derive(Deserialize, ToSchema)]
struct RecordAddress {
    partition: i32,
    #[schema(value_type = String)]
    offset: Json,
}

#[derive(Default, Serialize, ToSchema)]
pub(super) struct Resent {
    written: usize,
    /// The records whose dead-letter headers are missing, or name an internal topic.
    skipped: usize,
    /// The number of records by destination.
    topics: BTreeMap<String, usize>,
    /// Continues with the remaining records when sent with the same request; null at the end.
    cursor: Option<String>,
}

pub(super) async fn resend(
    caller: Caller,
    topic: web::Path<String>,
    selection: web::Query<Selection>,
    QueryFilter(filter): QueryFilter,
    Body(resend): Body<Resend>,
) -> ApiResult<web::Json<Resent>> {
    let mut done = Resent::default();
    let copy = async {
        if let Some(listed) = &resend.records {
            return resend
                .copy(&caller, read_listed(&caller, &topic, listed).await?, &mut done)
                .await;
        }
        let (deadline, mut left) = (selection.deadline()?, selection.limit.unwrap_or(usize::MAX));
        let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
        scan.source.require_online()?;
        loop {
            let page = scan.next_page(left, deadline).await?;
            left -= page.len();
            resend.copy(&caller, page, &mut done).await?;
            done.cursor = scan.cursor();
            if done.cursor.is_none() || left == 0 || Instant::now() >= deadline {
                return Ok(());
            }
        }
    };
    copy.await.map_err(|error| after(if resend.dry_run { 0 } else { done.written }, error))?;
    Ok(web::Json(done))
}

async fn read_listed(
    caller: &Caller,
    topic: &str,
    listed: &[RecordAddress],
) -> ApiResult<Vec<ConsumerRecord>> {
    let (_permit, mut records, mut bytes) = (caller.state.searches.take(1)?, Vec::new(), 0);
    for RecordAddress { partition, offset } in listed {
        if listed.len() > MAX_LISTED || bytes > caller.options().max_body_bytes {
            return Err(ApiError::new(413, "too many records are listed: select them by a query"));
        }
        let record =
            read_one(caller, topic, *partition, parse(offset.get().trim_matches('"'))?).await?;
        bytes += size_of_record(&record);
        records.push(record);
    }
    Ok(records)
}

impl Resend {
    async fn copy(
        &self,
        caller: &Caller,
        records: Vec<ConsumerRecord>,
        done: &mut Resent,
    ) -> ApiResult<()> {
        let count = records.len();
        let copies: Vec<_> = records.into_iter().filter_map(|it| self.copy_of(it)).collect();
        done.skipped += count - copies.len();
        copies.iter().for_each(|it| *done.topics.entry(it.topic.clone()).or_default() += 1);
        if self.dry_run {
            done.written += copies.len();
            return check(caller, &copies).await;
        }
        send_all(caller, copies, &mut done.written).await
    }

    fn copy_of(&self, record: ConsumerRecord) -> Option<NewRecord> {
        let origin = |prefix| {
            let text = |name| str::from_utf8(header(&record, &format!("{prefix}{name}"))?).ok();
            Some((text("topic")?.to_owned(), text("partition").and_then(|it| it.parse().ok())))
        };
        let (home, partition) = match self.dead_letters {
            // Any writer can forge a letter, and must not reach schemas or connectors through it.
            true => PREFIXES.into_iter().find_map(origin).filter(|it| !it.0.starts_with('_'))?,
            false => (record.topic.to_string(), Some(record.partition)),
        };
        let ConsumerRecord { key, value, mut headers, .. } = record;
        headers.retain(|header| {
            let is_note = PREFIXES.iter().any(|it| header.key.starts_with(it.as_bytes()));
            header.key != EXPECTED_OFFSET_HEADER && !(self.dead_letters && is_note)
        });
        let topic = self.to.as_ref().unwrap_or(&home).clone();
        let partition = partition.filter(|_| topic == home);
        Some(NewRecord { topic, partition, timestamp: None, key, value, headers })
    }
}
