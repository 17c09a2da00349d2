//! Tables whose columns are the parts of a record, as an export writes them.

use std::str::FromStr;

use bytes::Bytes;
use ottla_client::{Header, NewRecord};
use serde_json::json;
use serde_json::value::to_raw_value;

use super::decode::{Data, Record};
use super::encode::{Encoder, Json, RecordInput, parse};
use super::error::{Result, invalid};
use super::formulas::{escape, unescape};
use super::header_row::normalized;
use super::import::Import;
use super::rows::Row;
use super::table::Column;
use super::writer_schema::WriterSchema;

/// The columns of an export, in their order.
pub const COLUMNS: [&str; 8] =
    ["partition", "offset", "timestamp", "key", "value", "key_format", "value_format", "headers"];

/// Appends a row of [`COLUMNS`] for each record.
pub fn write_csv(records: Vec<Record>, bytes: &mut Vec<u8>) -> std::io::Result<()> {
    let mut builder = csv::WriterBuilder::new();
    let mut csv = builder.quote_style(csv::QuoteStyle::Always).from_writer(bytes);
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
    csv.flush()
}

/// Follows the name of a format if the text has escapes after its start. In other cells, such as
/// all that earlier releases have exported, an apostrophe there is data.
const INNER_ESCAPES: &str = "-escaped";

fn without_leading_escape(cell: &str) -> &str {
    cell.strip_prefix('\'').unwrap_or(cell)
}

/// The text and the format of a key or a value, such as `avro:7`. If the text may be encoded to
/// other bytes, the stored ones follow in base64, after another colon.
fn cells(data: Option<Data>) -> (String, String) {
    let Some(Data { format, text, schema_id, base64, .. }) = data else {
        return (String::new(), "null".to_owned());
    };
    let cell = escape(&text);
    let suffix = if without_leading_escape(&cell) == text { "" } else { INNER_ESCAPES };
    let name = format!("{format:?}{suffix}").to_ascii_lowercase();
    let id = schema_id.map(|id| id.to_string()).unwrap_or_default();
    let is_lossy = format.has_schema() || text.contains(char::REPLACEMENT_CHARACTER);
    let bytes = base64.filter(|_| is_lossy);
    let format = match bytes {
        Some(bytes) => format!("{name}:{id}:{bytes}"),
        None if id.is_empty() => name,
        None => format!("{name}:{id}"),
    };
    (cell, format)
}

/// Reverses [`cells`]. A cell without a format is not from an export, and is taken as it is.
fn from_cells(text: &str, format: &str) -> Result<Option<Json>> {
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
fn integer<T: FromStr>(cell: &str, name: &str) -> Result<Option<T>> {
    let parsed = Some(cell.trim()).filter(|it| !it.is_empty()).map(str::parse::<T>).transpose();
    parsed.map_err(|_| invalid(format!("the {name} must be in plain digits, not {cell:.40}")))
}

/// Where a table has the parts of its records.
pub(super) struct RecordColumns {
    /// The position of each of [`COLUMNS`] that is present and wanted.
    positions: [Option<usize>; COLUMNS.len()],
    /// The positions and names of the other columns, whose cells become headers.
    others: Vec<(usize, Bytes)>,
}

impl RecordColumns {
    /// Returns `None` for any other table, such as `sensor,value,unit` or `timestamp,value`.
    pub(super) fn of(
        columns: &[Column],
        import: &Import,
        schema: Option<&WriterSchema>,
    ) -> Result<Option<Self>> {
        let names: Vec<String> = columns.iter().map(|column| normalized(&column.name)).collect();
        let has = |name: &str| names.iter().any(|it| it == name);
        // An export may have lost its formats in a spreadsheet.
        let has_others = names.iter().any(|it| !it.is_empty() && !COLUMNS.contains(&it.as_str()));
        let is_trimmed_export = has("partition") && has("offset") && !has_others;
        let is_export = has("value_format") || has("key_format") || is_trimmed_export;
        let is_wanted = |name: &str| match name {
            "partition" => import.keep_partitions,
            // Spreadsheets save timestamps as 1.8E+12, which matters only if they are kept.
            "timestamp" => import.keep_timestamps.unwrap_or(is_export),
            _ => name != "offset",
        };
        let is_part = |name: &str| COLUMNS.contains(&name) && (has("headers") || is_wanted(name));
        let has_only_parts =
            columns.iter().zip(&names).all(|(column, name)| !column.is_named || is_part(name));
        // A row that became an object would lose the partition or timestamp that is to be kept.
        let has_kept_part = ["partition", "timestamp"].iter().any(|it| has(it) && is_wanted(it));
        let names_parts = has("key") || has_only_parts || has_kept_part;
        let is_field = schema.is_some_and(|it| it.field_for("value").is_some());
        let holds_records = is_export || names_parts && !is_field && import.key_field.is_none();
        if !has("value") || !holds_records {
            return Ok(None);
        }
        import.check_key_of_records()?;
        Self::locate(columns, is_wanted, is_export).map(Some)
    }

    fn locate(
        columns: &[Column],
        is_wanted: impl Fn(&str) -> bool,
        is_export: bool,
    ) -> Result<Self> {
        let mut found = Self { positions: [None; COLUMNS.len()], others: Vec::new() };
        for (position, column) in columns.iter().enumerate() {
            let name = &normalized(&column.name);
            match COLUMNS.iter().position(|it| it == name) {
                Some(part) if found.positions[part].is_some() => {
                    return Err(invalid(format!("two columns are named {name}: rename one")));
                }
                Some(part) if is_wanted(name) => found.positions[part] = Some(position),
                // An export says where and when each record was stored, which is not its content.
                Some(_) if is_export => {}
                _ => found.others.push((position, column.name.clone().into())),
            }
        }
        Ok(found)
    }

    /// Names the columns that become headers, if there are any.
    pub(super) fn note(&self) -> Option<String> {
        let names = self.others.iter().map(|(_, name)| String::from_utf8_lossy(name));
        let names = names.collect::<Vec<_>>().join(", ");
        (!names.is_empty()).then(|| format!("These columns become headers: {names}."))
    }

    pub(super) fn record(&self, row: &Row, encoder: &mut Encoder) -> Result<NewRecord> {
        let [partition, _offset, timestamp, key, value, key_format, value_format, headers] =
            self.positions.map(|position| position.map_or("", |it| row.cell(it)));
        let mut input = RecordInput {
            partition: integer(partition, "partition")?,
            timestamp: integer(timestamp, "timestamp")?,
            value: from_cells(value, value_format).map_err(|error| error.at("value"))?,
            ..RecordInput::default()
        };
        if !key.is_empty() || !key_format.is_empty() {
            input.key = from_cells(key, key_format).map_err(|error| error.at("key"))?;
        }
        if !headers.trim().is_empty() {
            input.headers = parse(headers).map_err(|error| error.at("headers"))?;
        }
        let mut record = encoder.record(input)?;
        for (position, name) in &self.others {
            let cell = row.cell(*position);
            if !cell.is_empty() {
                let value = Some(cell.to_owned().into());
                record.headers.push(Header { key: name.clone(), value });
            }
        }
        Ok(record)
    }
}
