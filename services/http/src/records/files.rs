//! Export and import of records: as JSON Lines, or as CSV for spreadsheets.

use std::collections::VecDeque;
use std::sync::Arc;

use actix_web::http::header::ContentDisposition;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client::{ConsumerRecord, NewRecord};
use ottla_inspect::records::{
    COLUMNS, Detail, Encoder, Import, InputFormat, Record, SchemaChoice, WriterSchema, write_csv,
};
use ottla_registry::Part;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::encode::{encoder_for, push_bounded};
use super::filter::QueryFilter;
use super::scan::{Order, Scan, Selection};
use super::write::{after, check_retention, send_all};
use crate::body::RawBody;
use crate::cluster::Ignore;
use crate::guard::audit;
use crate::{ApiError, ApiResult, Caller};

/// The size of the shortest header in JSON. The cells of a table must not give more headers.
const MIN_HEADER_BYTES: usize = 11;

#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "lowercase")]
enum FileFormat {
    #[default]
    Jsonl,
    Csv,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub(super) struct ExportOptions {
    #[param(inline)]
    format: FileFormat,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub(super) struct ImportOptions {
    #[param(inline)]
    format: FileFormat,
    /// Uses the file's partitions instead of choosing by key.
    keep_partitions: bool,
    /// Uses the file's timestamps instead of the current time.
    keep_timestamps: bool,
    /// The column or field that gives the key. Each row or line is then a value.
    key_field: String,
    /// The line of a table's header, from 1. The lines above it are skipped.
    header_line: Option<usize>,
    /// Encodes the values with the latest schema of the topic.
    use_schema: bool,
    /// The encoding of a file without a byte order mark, such as `windows-1252`; by default, UTF-8.
    encoding: String,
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
    let mut scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
    scan.source.require_online()?;
    // An export keeps its memory for long, and cannot be retried once it has begun.
    scan.page_bytes = 512 << 10;
    audit(&request);
    let (format, limit) = (options.format, selection.limit.unwrap_or(usize::MAX));
    let export = Export { caller, scan, format, left: limit, page: VecDeque::new() };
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

struct Export {
    caller: Caller,
    scan: Scan,
    format: FileFormat,
    /// How many more records may be read.
    left: usize,
    /// The records that are read and not yet sent.
    page: VecDeque<ConsumerRecord>,
}

impl Export {
    async fn next_chunk(mut self) -> ApiResult<Option<(Bytes, Self)>> {
        if self.page.is_empty() {
            if self.left == 0 || self.scan.cursor().is_none() {
                return Ok(None);
            }
            let deadline = Selection::default().deadline()?;
            self.page = self.scan.next_page(self.left.min(2000), deadline).await?.into();
            self.left -= self.page.len();
        }
        let (filter, format) = (Arc::clone(&self.scan.filter), self.format);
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

pub(super) async fn import(
    caller: Caller,
    topic: web::Path<String>,
    options: web::Query<ImportOptions>,
    ignore: web::Query<Ignore>,
    RawBody(file): RawBody,
) -> ApiResult<web::Json<Value>> {
    let encoder = encoder_for(&caller, &topic)?;
    let max_headers = caller.options().max_body_bytes / MIN_HEADER_BYTES;
    let read = move || options.into_inner().read(&file, encoder, max_headers);
    let Contents { records, notes } = caller.compute(read).await??;
    check_retention(&caller, &topic, &records, &ignore).await?;
    let mut written = 0;
    send_all(&caller, records, &mut written).await.map_err(|error| after(written, error))?;
    let mut result = json!({"written": written});
    if !notes.is_empty() {
        result["notes"] = notes.into();
    }
    Ok(web::Json(result))
}

/// The contents of a file.
struct Contents {
    records: Vec<NewRecord>,
    /// How the file was understood, and warnings.
    notes: Vec<String>,
}

impl ImportOptions {
    fn read(self, file: &[u8], mut encoder: Encoder, max_headers: usize) -> ApiResult<Contents> {
        let key_field = Some(self.key_field).filter(|name| !name.is_empty());
        let latest = SchemaChoice::Version(Part::Value.subject(&encoder.topic), None);
        let schema = self.use_schema.then(|| encoder.schema(latest)).transpose()?;
        let import = Import {
            format: match self.format {
                FileFormat::Csv => InputFormat::Csv,
                FileFormat::Jsonl if key_field.is_some() => InputFormat::Values,
                FileFormat::Jsonl => InputFormat::Records,
            },
            may_be_document: false,
            encoding: Some(self.encoding).filter(|name| !name.is_empty()),
            key_field,
            header_line: self.header_line,
            key_schema: None,
            value_schema: schema.map(|(id, schema)| WriterSchema { id, schema, message: None }),
            keep_partitions: self.keep_partitions,
            keep_timestamps: Some(self.keep_timestamps),
        };
        let mut records = Vec::new();
        let mut headers = 0;
        let notes = import.read(&mut &*file, &mut encoder, &mut |mut record| {
            headers += record.headers.len();
            if headers > max_headers {
                return Err(ApiError::new(413, "too many headers: split the file").into());
            }
            record.timestamp.take_if(|it| *it == -1);
            Ok(push_bounded(&mut records, record)?)
        })?;
        Ok(Contents { records, notes })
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
