//! Export and import of records: JSON Lines keeps every byte, and CSV is for spreadsheets.

use std::collections::VecDeque;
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

use super::decode::{Data, Record};
use super::encode::{Encoder, Json, RecordInput, invalid, parse, push_bounded};
use super::filter::Filter;
use super::scan::{Order, Scan, Selection};
use super::write::{after, send_all};
use crate::body::RawBody;
use crate::guard::audit;
use crate::{ApiError, ApiResult, Caller};

/// Without the byte order mark, Excel does not read the file as UTF-8.
const CSV_HEAD: &str =
    "\u{feff}partition,offset,timestamp,key,value,key_format,value_format,headers\n";
/// The reader keeps several copies of the header row, with eight bytes for each empty cell.
const MAX_CSV_HEAD_BYTES: usize = 4096;
/// A spreadsheet runs a cell that begins with one of these, unless an apostrophe is put before it.
const ESCAPED: [char; 5] = ['=', '+', '-', '@', '\''];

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
    let scan = Scan::start(&caller, &topic, &selection, filter, Order::Oldest).await?;
    scan.source.require_online()?;
    audit(&request);
    let (format, limit) = (options.format, selection.limit.unwrap_or(usize::MAX));
    let export = Export { caller, scan, format, left: limit, page: VecDeque::new() };
    let pages = stream::try_unfold(export, Export::next_chunk);
    // An error closes the connection without the last chunk, so the download fails visibly.
    let pages = pages.inspect_err(|error| tracing::warn!(%error, "export failed"));
    let (head, extension, media_type) = match format {
        FileFormat::Jsonl => ("", "jsonl", "application/x-ndjson"),
        FileFormat::Csv => (CSV_HEAD, "csv", "text/csv; charset=utf-8"),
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
        let write = move || (format.write(filter.decoder.take_exact(&mut page)), page);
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
    let records = caller.compute(move || options.read(&file, encoder)).await??;
    send_all(&caller, records, &mut written).await.map_err(|error| after(written, error))?;
    Ok(web::Json(json!({"written": written})))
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
                    let headers = serde_json::to_string(&headers)?;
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

/// The text and the format of a key or a value, such as `avro:7`.
fn cells(data: Option<Data>) -> (String, String) {
    let Some(Data { format, mut text, schema_id, .. }) = data else {
        return (String::new(), "null".to_owned());
    };
    if text.trim_start().starts_with(ESCAPED) {
        text.insert(0, '\'');
    }
    let id = schema_id.map(|id| format!(":{id}")).unwrap_or_default();
    (text, format!("{format:?}{id}").to_ascii_lowercase())
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Row {
    partition: Option<i32>,
    #[serde(rename = "offset")]
    _offset: String,
    timestamp: Option<i64>,
    key: Option<String>,
    value: String,
    key_format: Option<String>,
    value_format: Option<String>,
    headers: Option<String>,
}

impl Row {
    fn into_input(self) -> ApiResult<RecordInput> {
        Ok(RecordInput {
            partition: self.partition,
            timestamp: self.timestamp,
            key: from_cells(self.key.as_deref(), self.key_format.as_deref())?,
            value: from_cells(Some(&self.value), self.value_format.as_deref())?,
            headers: parse(self.headers.as_deref().unwrap_or("[]"))?,
            ..RecordInput::default()
        })
    }
}

/// Reverses [`cells`]. A cell without a format is not from an export, and is taken as it is.
fn from_cells(text: Option<&str>, format: Option<&str>) -> ApiResult<Option<Json>> {
    let data = match (text, format) {
        (None | Some(""), Some("null")) | (None, None) => return Ok(None),
        (text, None) => json!(text),
        (text, Some(format)) => {
            let (format, id) = format.split_once(':').unwrap_or((format, "null"));
            let text = text.map_or("", |it| it.strip_prefix('\'').unwrap_or(it));
            json!({"format": format, "text": text, "schema_id": parse::<Option<i32>>(id)?})
        }
    };
    to_raw_value(&data).map(Some).map_err(invalid)
}

impl ImportOptions {
    fn read(&self, file: &[u8], mut encoder: Encoder) -> ApiResult<Vec<NewRecord>> {
        let text = str::from_utf8(file).map_err(|it| invalid(it).at("save the file as UTF-8"))?;
        let mut records = Vec::new();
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
            FileFormat::Csv => {
                // Spreadsheets separate by semicolons where the comma is the decimal mark.
                let mut head = text.lines().next().unwrap_or_default().bytes();
                let delimiter = head.find(|it| b",;\t".contains(it)).unwrap_or(b',');
                let mut builder = csv::ReaderBuilder::new();
                builder.delimiter(delimiter).trim(csv::Trim::Headers);
                check_csv_head(&builder, file)?;
                let rows = builder.from_reader(file);
                for (row, number) in rows.into_deserialize().zip(2..) {
                    let input = row.map_err(invalid).and_then(Row::into_input);
                    add(input).map_err(|error| error.at(format!("row {number}")))?;
                }
            }
        }
        Ok(records)
    }
}

/// Fails if the header row is too long, without reading all of it.
fn check_csv_head(builder: &csv::ReaderBuilder, file: &[u8]) -> ApiResult<()> {
    let Some(start) = file.get(..MAX_CSV_HEAD_BYTES) else { return Ok(()) };
    let mut reader = builder.from_reader(start);
    reader.byte_headers().map_err(invalid)?;
    if reader.position().byte() < MAX_CSV_HEAD_BYTES as u64 {
        return Ok(());
    }
    Err(invalid("the first row is too long: it must name the columns, such as key and value"))
}
