//! Import of records: from JSON Lines, or from CSV as spreadsheets save it.

use actix_web::web;
use ottla_client::NewRecord;
use ottla_inspect::records::{CellFormat, Import, InputFormat, SchemaChoice, WriterSchema};
use ottla_registry::Part;
use serde::Deserialize;
use serde_json::{Value, json};
use utoipa::{IntoParams, ToSchema};

use super::encode::push_bounded;
use super::write::{Placement, Target, after, send_all};
use crate::body::RawBody;
use crate::cluster::Ignore;
use crate::{ApiError, ApiResult, Caller};

/// The size of the shortest header in JSON. The cells of a table must not give more headers.
const MIN_HEADER_BYTES: usize = 11;

#[derive(Clone, Copy, Default, Deserialize, ToSchema)]
#[serde(rename_all = "kebab-case")]
enum ImportFormat {
    /// Whole records, values or one array, whichever the file begins with.
    #[default]
    Jsonl,
    Records,
    Values,
    JsonArray,
    Csv,
}

#[derive(Default, Deserialize, IntoParams)]
#[serde(default)]
pub(super) struct ImportOptions {
    #[param(inline)]
    format: ImportFormat,
    /// Uses the file's partitions instead of choosing by key.
    keep_partitions: bool,
    /// Uses the file's timestamps instead of the current time.
    keep_timestamps: bool,
    /// The column or field that gives the key. Each row or line is then a value.
    key_field: String,
    /// The line of a table's header, from 1. The lines above it are skipped.
    header_line: Option<usize>,
    /// Fails unless the topic has a schema for its values. One that it has is always used.
    use_schema: bool,
    /// Reads `1.234,5` in a table as a number, where the schema has one.
    decimal_comma: bool,
    /// The format of a table's dates as for `strftime`, such as `%d.%m.%Y`.
    date_format: String,
    /// The encoding of a file without a byte order mark, such as `windows-1252`; by default, UTF-8.
    encoding: String,
}

pub(super) async fn import(
    caller: Caller,
    topic: web::Path<String>,
    options: web::Query<ImportOptions>,
    ignore: web::Query<Ignore>,
    placement: web::Query<Placement>,
    RawBody(file): RawBody,
) -> ApiResult<web::Json<Value>> {
    let placer = placement.placer(&caller).await?;
    let target = Target::find(&caller, &topic, &ignore, &placer).await?;
    let max_bytes = caller.options().max_body_bytes;
    let read = move || options.into_inner().read(&file, target, max_bytes);
    let Contents { records, notes } = caller.compute(read).await??;
    let mut written = 0;
    let sent = send_all(&caller, records, placer, &mut written).await;
    sent.map_err(|error| after(written, error))?;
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
    fn read(self, file: &[u8], target: Target, max_bytes: usize) -> ApiResult<Contents> {
        let Target { mut encoder, destination } = target;
        if self.use_schema && encoder.review.writer(Part::Value).is_none() {
            let latest = SchemaChoice::Version(Part::Value.subject(&encoder.topic), None);
            let (id, schema) = encoder.schema(latest)?;
            encoder.review.choose(Part::Value, WriterSchema { id, schema, message: None })?;
        }
        let given = |text: String| Some(text).filter(|it| !it.is_empty());
        let import = Import {
            format: match self.format {
                ImportFormat::Jsonl => InputFormat::RecordsOrValues,
                ImportFormat::Records => InputFormat::Records,
                ImportFormat::Values => InputFormat::Values,
                ImportFormat::JsonArray => InputFormat::Array,
                ImportFormat::Csv => InputFormat::Csv,
            },
            may_be_document: matches!(self.format, ImportFormat::Jsonl),
            encoding: given(self.encoding),
            key_field: given(self.key_field),
            header_line: self.header_line,
            cells: CellFormat {
                has_decimal_comma: self.decimal_comma,
                date: given(self.date_format),
            },
            max_record_bytes: max_bytes,
            keep_partitions: self.keep_partitions,
            keep_timestamps: Some(self.keep_timestamps),
        };
        let mut records = Vec::new();
        let mut headers = 0;
        let notes = import.read(&mut &*file, &mut encoder, &mut |mut record| {
            headers += record.headers.len();
            if headers > max_bytes / MIN_HEADER_BYTES {
                return Err(ApiError::new(413, "too many headers: split the file").into());
            }
            record.timestamp.take_if(|it| *it == -1);
            destination.check(&record)?;
            Ok(push_bounded(&mut records, record)?)
        })?;
        Ok(Contents { records, notes })
    }
}
