//! Export of records: as JSON Lines, or as CSV for spreadsheets.

use std::collections::VecDeque;
use std::sync::Arc;

use actix_web::http::header::ContentDisposition;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client::ConsumerRecord;
use ottla_inspect::records::{COLUMNS, Detail, Filter, Record, write_csv};
use serde::Deserialize;
use tokio::sync::OwnedSemaphorePermit;
use utoipa::{IntoParams, ToSchema};

use super::filter::QueryFilter;
use super::listed::{Address, read_listed};
use super::scan::{Order, Scan, Selection, reserve_polled};
use crate::guard::audit;
use crate::{ApiError, ApiResult, Caller};

#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum FileFormat {
    #[default]
    Jsonl,
    Csv,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub(super) struct ExportOptions {
    #[param(inline)]
    format: FileFormat,
    /// The records to export, as `PARTITION.OFFSET` joined by `_`; by default, all that match.
    records: Option<String>,
}

pub(super) async fn export(
    caller: Caller,
    topic: web::Path<String>,
    selection: web::Query<Selection>,
    options: web::Query<ExportOptions>,
    QueryFilter(filter): QueryFilter,
    request: HttpRequest,
) -> ApiResult<HttpResponse> {
    if !caller.options().export {
        return Err(ApiError::forbidden("export is turned off (ottla.http.export.enable)"));
    }
    let (filter, page, rest) = match &options.records {
        Some(list) => {
            let records = read_listed(&caller, &topic, &parse_list(list)?).await?;
            let rest = Rest::Nothing { _memory: reserve_polled(&caller, &records, 1)? };
            (Arc::new(filter), records.into(), rest)
        }
        None => {
            let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
            scan.source.require_online()?;
            // An export keeps its memory for long, and cannot be retried once it has begun.
            scan.page_bytes = 512 << 10;
            let (filter, left) = (Arc::clone(&scan.filter), selection.limit.unwrap_or(usize::MAX));
            let mut rest = Rest::Matches { scan: Box::new(scan), left };
            // Before the response begins, an error can still have its status and its message.
            (filter, rest.next_page().await?.unwrap_or_default(), rest)
        }
    };
    audit(&request);
    let format = options.format;
    let export = Export { caller, filter, format, page, rest };
    let pages = stream::try_unfold(export, Export::next_chunk);
    // An error closes the connection without the last chunk, so the download fails visibly.
    let pages = pages.inspect_err(|error| tracing::warn!(%error, "export failed"));
    let (head, extension, media_type) = match format {
        FileFormat::Jsonl => (String::new(), "jsonl", "application/x-ndjson"),
        // Without the byte order mark, Excel does not read the file as UTF-8.
        FileFormat::Csv => {
            (format!("\u{feff}{}\n", COLUMNS.join(",")), "csv", "text/csv; charset=utf-8")
        }
    };
    Ok(HttpResponse::Ok()
        .content_type(media_type)
        .insert_header(ContentDisposition::attachment(format!("{topic}.{extension}")))
        .streaming(stream::iter([Ok(Bytes::from(head))]).chain(pages)))
}

fn parse_list(text: &str) -> ApiResult<Vec<Address>> {
    let addresses = text.split('_').map(|item| {
        let (partition, offset) = item.split_once('.')?;
        Some(Address { partition: partition.parse().ok()?, offset: offset.parse().ok()? })
    });
    let why = "records must have partitions and offsets, as in 0.12_1.7";
    addresses.collect::<Option<_>>().ok_or_else(|| ApiError::bad_request(why))
}

struct Export {
    caller: Caller,
    filter: Arc<Filter>,
    format: FileFormat,
    /// The records that are read and not yet sent.
    page: VecDeque<ConsumerRecord>,
    rest: Rest,
}

/// What is not read yet.
enum Rest {
    /// All listed records are in memory.
    Nothing { _memory: OwnedSemaphorePermit },
    /// At most `left` further matches.
    Matches { scan: Box<Scan>, left: usize },
}

impl Rest {
    /// `None` at the end.
    async fn next_page(&mut self) -> ApiResult<Option<VecDeque<ConsumerRecord>>> {
        let Self::Matches { scan, left } = self else { return Ok(None) };
        if *left == 0 || scan.cursor().is_none() {
            return Ok(None);
        }
        let page = scan.next_page((*left).min(2000), Selection::default().deadline()?).await?;
        *left -= page.len();
        Ok(Some(page.into()))
    }
}

impl Export {
    async fn next_chunk(mut self) -> ApiResult<Option<(Bytes, Self)>> {
        if self.page.is_empty() {
            let Some(page) = self.rest.next_page().await? else { return Ok(None) };
            self.page = page;
        }
        let (filter, format) = (Arc::clone(&self.filter), self.format);
        let mut page = std::mem::take(&mut self.page);
        let detail = match format {
            FileFormat::Jsonl => Detail::Exact,
            FileFormat::Csv => Detail::Reversible,
        };
        let write = move || (format.write(filter.decoder.take_whole(&mut page, detail)), page);
        let (bytes, page) = self.caller.compute(write).await?;
        Ok(Some((bytes.map_err(ApiError::internal)?.into(), Self { page, ..self })))
    }
}

impl FileFormat {
    fn write(self, records: Vec<Record>) -> std::io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        match self {
            Self::Jsonl => {
                for record in records {
                    serde_json::to_writer(&mut bytes, &record)?;
                    bytes.push(b'\n');
                }
            }
            Self::Csv => {
                write_csv(records, &mut bytes)?;
            }
        }
        Ok(bytes)
    }
}
