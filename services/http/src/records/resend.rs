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
use super::listed::{Address, read_listed};
use super::scan::{Order, Scan, Selection};
use super::write::{Placement, Target, after, check, encode_each, send_all};
use crate::cluster::Ignore;
use crate::{ApiResult, Body, Caller};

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

impl RecordAddress {
    fn parse(&self) -> ApiResult<Address> {
        let offset = parse(self.offset.get().trim_matches('"'))?;
        Ok(Address { partition: self.partition, offset })
    }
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
    /// From the dry run of a query. As the first `cursor`, it leaves out what was written since.
    #[serde(skip_serializing_if = "Option::is_none")]
    snapshot: Option<String>,
}

pub(super) async fn resend(
    caller: Caller,
    topic: web::Path<String>,
    selection: web::Query<Selection>,
    ignore: web::Query<Ignore>,
    placement: web::Query<Placement>,
    QueryFilter(filter): QueryFilter,
    Body(resend): Body<Resend>,
) -> ApiResult<web::Json<Resent>> {
    let mut done = Resent::default();
    let request =
        Request { caller: &caller, topic: &topic, ignore: &ignore, placement: &placement };
    let copy = async {
        if let Some(listed) = &resend.records {
            let listed: Vec<_> =
                listed.iter().map(RecordAddress::parse).collect::<Result<_, _>>()?;
            let records = read_listed(&caller, &topic, &listed).await?;
            return resend.copy(request, records, &mut done).await;
        }
        let (deadline, mut left) = (selection.deadline()?, selection.limit.unwrap_or(usize::MAX));
        let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
        scan.source.require_online()?;
        done.snapshot = resend.dry_run.then(|| scan.snapshot.clone());
        loop {
            let page = scan.next_page(left, deadline).await?;
            left -= page.len();
            resend.copy(request, page, &mut done).await?;
            done.cursor = scan.cursor();
            if done.cursor.is_none() || left == 0 || Instant::now() >= deadline {
                return Ok(());
            }
        }
    };
    copy.await.map_err(|error| after(if resend.dry_run { 0 } else { done.written }, error))?;
    Ok(web::Json(done))
}

/// What a request gives beside its body.
#[derive(Clone, Copy)]
struct Request<'a> {
    caller: &'a Caller,
    topic: &'a str,
    ignore: &'a Ignore,
    placement: &'a Placement,
}

impl Resend {
    async fn copy(
        &self,
        Request { caller, topic, ignore, placement }: Request<'_>,
        records: Vec<ConsumerRecord>,
        done: &mut Resent,
    ) -> ApiResult<()> {
        let count = records.len();
        let mut copies: Vec<_> = records.into_iter().filter_map(|it| self.copy_of(it)).collect();
        done.skipped += count - copies.len();
        copies.iter().for_each(|it| *done.topics.entry(it.topic.clone()).or_default() += 1);
        // A record that returns to its own topic is no worse than it was.
        if let Some(to) = self.to.as_deref().filter(|to| *to != topic && !copies.is_empty()) {
            let mut target = Target::find(caller, to, ignore).await?;
            copies = caller.compute(move || encode_each(copies, |it| target.admit(it))).await??;
        }
        if self.dry_run {
            done.written += copies.len();
            return check(caller, &copies).await;
        }
        send_all(caller, copies, placement, &mut done.written).await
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
