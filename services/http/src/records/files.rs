//! Export and import of records: as JSON Lines, or as CSV for spreadsheets.

use std::collections::VecDeque;
use std::str::FromStr;
use std::sync::Arc;

use actix_web::http::header::ContentDisposition;
use actix_web::{HttpRequest, HttpResponse, web};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use ottla_client::{ConsumerRecord, NewRecord};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::Deserialize;
use serde_json::value::to_raw_value;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::decode::{Data, Detail, Record};
use super::encode::{Encoder, Json, RecordInput, invalid, parse, push_bounded};
use super::filter::Filter;
use super::scan::{Order, Scan, Selection};
use super::spreadsheet::{COLUMNS, Row, Table, escape, text_of, unescape};
use super::write::{after, send_all};
use crate::body::RawBody;
use crate::guard::audit;
use crate::{ApiError, ApiResult, Caller};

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
}

pub(super) async fn export(
    caller: Caller,
    topic: web::Path<String>,
    selection: web::Query<Selection>,
    options: web::Query<ExportOptions>,
    filter: Filter,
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
    RawBody(file): RawBody,
) -> ApiResult<web::Json<Value>> {
    let (encoder, mut written) = (Encoder::new(&caller, &topic)?, 0);
    let Import { records, ignored_columns } =
        caller.compute(move || options.read(&file, encoder)).await??;
    send_all(&caller, records, &mut written).await.map_err(|error| after(written, error))?;
    let mut result = json!({"written": written});
    if !ignored_columns.is_empty() {
        result["ignored_columns"] = ignored_columns.into();
    }
    Ok(web::Json(result))
}

/// The contents of a file.
struct Import {
    records: Vec<NewRecord>,
    ignored_columns: Vec<String>,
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
                let mut builder = csv::WriterBuilder::new();
                let mut csv = builder.quote_style(csv::QuoteStyle::Always).from_writer(&mut bytes);
                for Record { partition, offset, timestamp, key, value, headers } in records {
                    let ((key, key_format), (value, value_format)) = (cells(key), cells(value));
                    // A spreadsheet may begin a cell, and so a formula, after a semicolon.
                    let headers = serde_json::to_string(&headers)?.replace(';', "\\u003b");
                    csv.serialize((
                        partition,
                        offset,
                        timestamp,
                        key,
                        value,
                        key_format,
                        value_format,
                        headers,
                    ))?;
                }
                csv.flush()?;
            }
        }
        Ok(bytes)
    }
}

/// Follows the name of a format if the text has escapes after its start. In other cells, such as
/// all that earlier releases have exported, an apostrophe there is data.
const INNER_ESCAPES: &str = "-escaped";

fn without_leading_escape(cell: &str) -> &str {
    cell.strip_prefix('\'').unwrap_or(cell)
}

/// The text and the format of a key or a value, such as `avro:7`. If the schema may encode the
/// text to other bytes, the stored ones follow in base64, after another colon.
fn cells(data: Option<Data>) -> (String, String) {
    let Some(Data { format, text, schema_id, base64, .. }) = data else {
        return (String::new(), "null".to_owned());
    };
    let cell = escape(&text);
    let suffix = if without_leading_escape(&cell) == text { "" } else { INNER_ESCAPES };
    let name = format!("{format:?}{suffix}").to_ascii_lowercase();
    let id = schema_id.map(|id| id.to_string()).unwrap_or_default();
    let bytes = base64.filter(|_| format.has_schema());
    let format = match bytes {
        Some(bytes) => format!("{name}:{id}:{bytes}"),
        None if id.is_empty() => name,
        None => format!("{name}:{id}"),
    };
    (cell, format)
}

/// Reverses [`cells`]. A cell without a format is not from an export, and is taken as it is.
fn from_cells(text: &str, format: &str) -> ApiResult<Option<Json>> {
    let mut parts = format.trim().splitn(3, ':');
    let data = match parts.next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "" => json!(text),
        "null" if text.is_empty() => return Ok(None),
        "null" => return Err(invalid("it has text, but its format is null")),
        format => {
            let id: Option<i32> = integer(parts.next().unwrap_or_default(), "schema id")?;
            let bytes = parts.next().filter(|_| !text.is_empty());
            let (format, text) = match format.strip_suffix(INNER_ESCAPES) {
                Some(format) => (format, unescape(text)),
                None => (format, without_leading_escape(text).to_owned()),
            };
            json!({"format": format, "text": text, "schema_id": id, "base64": bytes})
        }
    };
    to_raw_value(&data).map(Some).map_err(invalid)
}

/// Parses a cell, unless it is empty.
fn integer<T: FromStr>(cell: &str, name: &str) -> ApiResult<Option<T>> {
    let parsed = Some(cell.trim()).filter(|it| !it.is_empty()).map(str::parse::<T>).transpose();
    parsed.map_err(|_| invalid(format!("the {name} must be in plain digits, not {cell:.40}")))
}

impl ImportOptions {
    fn input_of(&self, row: Row) -> ApiResult<RecordInput> {
        let [partition, _offset, timestamp, key, value, key_format, value_format, headers] = row;
        let mut input = RecordInput {
            value: from_cells(&value, &value_format).map_err(|error| error.at("value"))?,
            ..RecordInput::default()
        };
        if !key.is_empty() || !key_format.is_empty() {
            input.key = from_cells(&key, &key_format).map_err(|error| error.at("key"))?;
        }
        if !headers.trim().is_empty() {
            input.headers = parse(&headers).map_err(|error| error.at("headers"))?;
        }
        if self.keep_partitions {
            input.partition = integer(&partition, "partition")?;
        }
        // Spreadsheets save timestamps as 1.8E+12, which matters only if they are kept.
        if self.keep_timestamps {
            input.timestamp = integer(&timestamp, "timestamp")?;
        }
        Ok(input)
    }

    fn read(&self, file: &[u8], mut encoder: Encoder) -> ApiResult<Import> {
        let text = text_of(file).map_err(invalid)?;
        let mut records = Vec::new();
        let mut ignored_columns = Vec::new();
        let mut add = |input: ApiResult<RecordInput>| {
            let mut record = encoder.record(input?)?;
            record.partition.take_if(|_| !self.keep_partitions);
            record.timestamp.take_if(|it| !self.keep_timestamps || *it == -1);
            record.headers.retain(|header| header.key != EXPECTED_OFFSET_HEADER);
            push_bounded(&mut records, record)
        };
        match self.format {
            FileFormat::Jsonl => {
                for (line, number) in text.lines().zip(1..).filter(|it| !it.0.trim().is_empty()) {
                    add(parse(line)).map_err(|error| error.at(format!("line {number}")))?;
                }
            }
            FileFormat::Csv if text.trim().is_empty() => {}
            FileFormat::Csv => {
                let mut table = Table::open(&text).map_err(invalid)?;
                while let Some(row) = table.next_row().transpose() {
                    let input = row.map_err(invalid).and_then(|row| self.input_of(row));
                    add(input).map_err(|error| error.at(format!("row {}", table.row_number)))?;
                }
                ignored_columns = table.ignored_columns();
            }
        }
        Ok(Import { records, ignored_columns })
    }
}
