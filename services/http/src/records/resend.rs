//! Copies records byte for byte, and returns dead letters to the topics that they came from.

use std::collections::BTreeMap;

use actix_web::web;
use ottla_client::{ConsumerRecord, NewRecord, Offset, TopicPartition};
use ottla_inspect::records::{Json, header};
use ottla_inspect::redrive::{LatestRecords, is_compacted};
use ottla_inspect::{Error, Reader};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::{Deserialize, Serialize};
use tokio::time::Instant;
use utoipa::ToSchema;

use super::encode::parse;
use super::filter::QueryFilter;
use super::listed::{Address, read_listed};
use super::scan::{Order, Scan, Selection};
use super::write::{Placement, Target, after, check, encode_each, in_time, reader_for, send_all};
use crate::cluster::Ignore;
use crate::{ApiResult, Body, Caller, Operation, Resource};

/// What comes before `topic` and `partition` in the headers of Ottla's and Connect's dead letters.
const PREFIXES: [&str; 2] = ["ottla.error.", "__connect.errors."];
/// The name of the obstacle that a copy would undo a later change of its key.
const OVERWRITE: &str = "overwrite";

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
    let mut request = Request {
        caller: &caller,
        topic: &topic,
        ignore: &ignore,
        placement: &placement,
        reader: reader_for(&caller).await?,
        latest: LatestRecords::default(),
    };
    let copy = async {
        if let Some(listed) = &resend.records {
            let listed: Vec<_> =
                listed.iter().map(RecordAddress::parse).collect::<Result<_, _>>()?;
            let records = read_listed(&caller, &topic, &listed).await?;
            let _permit = caller.state.searches.take(1)?;
            return resend.copy(&mut request, records, &mut done).await;
        }
        let (deadline, mut left) = (selection.deadline()?, selection.limit.unwrap_or(usize::MAX));
        let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
        scan.source.require_online()?;
        done.snapshot = resend.dry_run.then(|| scan.snapshot.clone());
        loop {
            let page = scan.next_page(left, deadline).await?;
            left -= page.len();
            resend.copy(&mut request, page, &mut done).await?;
            done.cursor = scan.cursor();
            if done.cursor.is_none() || left == 0 || Instant::now() >= deadline {
                return Ok(());
            }
        }
    };
    copy.await.map_err(|error| after(if resend.dry_run { 0 } else { done.written }, error))?;
    Ok(web::Json(done))
}

/// What a request gives beside its body, and what it has read.
struct Request<'a> {
    caller: &'a Caller,
    topic: &'a str,
    ignore: &'a Ignore,
    placement: &'a Placement,
    reader: Reader,
    latest: LatestRecords,
}

/// A record to write.
struct Duplicate {
    record: NewRecord,
    /// The offset of its original, if it returns to that partition.
    original: Option<Offset>,
}

impl Request<'_> {
    /// Refuses a copy that would bring an old value back, as far as the caller's rights tell.
    async fn check_latest(&mut self, copies: &[Duplicate]) -> ApiResult<()> {
        let mut by_topic = BTreeMap::<_, Vec<_>>::new();
        for Duplicate { record, original } in copies {
            if let (Some(partition), Some(offset), Some(key)) =
                (record.partition, *original, &record.key)
            {
                by_topic.entry(record.topic.as_str()).or_default().push((partition, offset, key));
            }
        }
        for (topic, mut originals) in by_topic {
            let may = |operation| self.caller.may(operation, Resource::topic(topic));
            if !may(Operation::Read)
                || !may(Operation::DescribeConfigs)
                || is_compacted(&self.reader.admin, topic).await? != Some(true)
            {
                continue;
            }
            // In this order, one read of a partition serves all its records.
            originals.sort_unstable();
            for (partition, offset, key) in originals {
                let at = TopicPartition::new(topic, partition);
                if self.latest.is_superseded(&self.reader, &at, offset, key, true).await? {
                    let why = format!(
                        "the key at offset {offset} of the compacted partition {at} was changed \
                         or deleted since, and its copy would undo that"
                    );
                    return Err(Error::Obstacle { name: OVERWRITE, why }.into());
                }
            }
        }
        Ok(())
    }
}

impl Resend {
    async fn copy(
        &self,
        request: &mut Request<'_>,
        records: Vec<ConsumerRecord>,
        done: &mut Resent,
    ) -> ApiResult<()> {
        let Request { caller, topic, ignore, placement, .. } = *request;
        let count = records.len();
        let copies: Vec<_> = records.into_iter().filter_map(|it| self.copy_of(it)).collect();
        if !ignore.names().contains(&OVERWRITE) {
            let cure = "ignore=overwrite skips the search for newer values";
            in_time(request.check_latest(&copies), cure).await??;
        }
        let mut copies: Vec<_> = copies.into_iter().map(|it| it.record).collect();
        let placer = placement.placer_with(caller, request.reader.clone())?;
        done.skipped += count - copies.len();
        copies.iter().for_each(|it| *done.topics.entry(it.topic.clone()).or_default() += 1);
        // A record that returns to its own topic is no worse than it was.
        if let Some(to) = self.to.as_deref().filter(|to| *to != topic && !copies.is_empty()) {
            let mut target = Target::find(caller, to, ignore, &placer).await?;
            copies = caller.compute(move || encode_each(copies, |it| target.admit(it))).await??;
        }
        if self.dry_run {
            done.written += copies.len();
            return check(caller, &copies).await;
        }
        send_all(caller, copies, placer, &mut done.written).await
    }

    fn copy_of(&self, record: ConsumerRecord) -> Option<Duplicate> {
        let origin = |prefix| {
            let text = |name| str::from_utf8(header(&record, &format!("{prefix}{name}"))?).ok();
            let partition = text("partition").and_then(|it| it.parse().ok());
            let offset = text("offset").and_then(|it| it.parse().ok()).map(Offset);
            Some((text("topic")?.to_owned(), partition, offset))
        };
        let (home, partition, original) = match self.dead_letters {
            // Any writer can forge a letter, and must not reach schemas or connectors through it.
            true => PREFIXES.into_iter().find_map(origin).filter(|it| !it.0.starts_with('_'))?,
            false => (record.topic.to_string(), Some(record.partition), Some(record.offset)),
        };
        let ConsumerRecord { key, value, mut headers, .. } = record;
        headers.retain(|header| {
            let is_note = PREFIXES.iter().any(|it| header.key.starts_with(it.as_bytes()));
            header.key != EXPECTED_OFFSET_HEADER && !(self.dead_letters && is_note)
        });
        let topic = self.to.as_ref().unwrap_or(&home).clone();
        let partition = partition.filter(|_| topic == home);
        let record = NewRecord { topic, partition, timestamp: None, key, value, headers };
        Some(Duplicate { record, original })
    }
}
