//! Pages of records, and single records.

use std::sync::Arc;

use actix_web::web;
use ottla_inspect::records::{Decoder, Detail, Formats, Record};
use serde::Serialize;
use tokio::time::Instant;
use utoipa::ToSchema;

use super::filter::QueryFilter;
use super::listed::read_one;
use super::scan::{Order, PAGE_COPIES, Scan, Selection, size_of_record};
use crate::{ApiError, ApiResult, Caller};

const DEFAULT_LIMIT: usize = 50;
const MAX_LIMIT: usize = 1000;

#[derive(Serialize, ToSchema)]
pub(super) struct RecordPage {
    records: Vec<Record>,
    /// Continues the search when sent with the same query; null at the end.
    cursor: Option<String>,
    /// As the `cursor` of an export or a resend, it selects this page and those after it.
    snapshot: String,
    /// `end`, `limit` or `timeout`.
    stopped: &'static str,
    /// The number of records that were examined.
    scanned: u64,
    scanned_bytes: u64,
    elapsed_ms: u64,
    /// Why matches may be missing.
    warnings: Vec<String>,
}

pub(super) async fn page(
    caller: Caller,
    topic: web::Path<String>,
    selection: web::Query<Selection>,
    QueryFilter(filter): QueryFilter,
) -> ApiResult<web::Json<RecordPage>> {
    let (began, deadline) = (Instant::now(), selection.deadline()?);
    let limit = selection.limit.unwrap_or(DEFAULT_LIMIT);
    if !(1..=MAX_LIMIT).contains(&limit) {
        return Err(ApiError::bad_request(format!("limit must be from 1 to {MAX_LIMIT}")));
    }
    let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Newest).await?;
    let (found, filter) = (scan.next_page(limit, deadline).await?, Arc::clone(&scan.filter));
    let (cursor, scanned) = (scan.cursor(), scan.scanned());
    let stopped = match cursor {
        None => "end",
        Some(_) if found.len() < limit && Instant::now() >= deadline => "timeout",
        Some(_) => "limit",
    };
    let offline = scan.source.require_online().err().map(|error| error.message);
    let warnings = offline.into_iter().chain(filter.warnings()).collect();
    let decode = move || filter.decoder.previews(&found);
    Ok(web::Json(RecordPage {
        records: caller.compute(decode).await?,
        cursor,
        snapshot: scan.snapshot.clone(),
        stopped,
        scanned: scanned.records,
        scanned_bytes: scanned.bytes,
        elapsed_ms: began.elapsed().as_millis() as u64,
        warnings,
    }))
}

pub(super) async fn one(
    caller: Caller,
    path: web::Path<(String, i32, i64)>,
    formats: web::Query<Formats>,
) -> ApiResult<web::Json<Record>> {
    let (_permit, (topic, partition, offset)) = (caller.state.searches.take(1)?, path.into_inner());
    let record = read_one(&caller, &topic, partition, offset).await?;
    let memory = &caller.state.memory;
    let _reserved =
        memory.take((PAGE_COPIES * size_of_record(&record)).min(memory.most / 4 * 3))?;
    let decoder = Decoder::new(caller.registry()?, Formats { raw: true, ..*formats });
    caller.compute(move || web::Json(decoder.record(&record, Detail::Exact))).await
}
