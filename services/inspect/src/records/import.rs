//! Reads the records of a file of any size, one at a time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Cursor, Read};

use bytes::Bytes;
use ottla_client::NewRecord;
use ottla_schema::{FieldKind, Part, check_memory, json_memory};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::cells::{CellFormat, literal, whole};
use super::encode::{Encoder, RecordInput};
use super::error::{Error, Result, invalid};
use super::header_row::normalized;
use super::json_array::read_items;
use super::json_line::is_printed_record;
use super::object_table::{ObjectColumns, listed};
use super::record_table::RecordColumns;
use super::rows::Row;
use super::table::Table;
use super::text::{BUFFER_BYTES, as_utf8, not_utf8};

/// The longest line of input for records of up to `max_record_bytes`. The JSON of a binary record
/// can have seven times its size, and that of a small one with a schema far more.
#[must_use]
pub fn max_line_bytes(max_record_bytes: usize) -> usize {
    max_record_bytes.saturating_mul(8).max(32 << 20)
}

/// The error for a line or an item beyond [`max_line_bytes`].
#[must_use]
pub fn too_long(what: &str, max_bytes: usize) -> String {
    format!("{what} is longer than {} MiB, the limit for this max.request.size", max_bytes >> 20)
}

/// What a file holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputFormat {
    /// The JSON form of a record on each line.
    #[default]
    Records,
    /// A JSON value on each line, which is stored as it is written.
    Values,
    /// Records if the first line is one, and otherwise values.
    RecordsOrValues,
    /// One JSON array, whose items are values.
    Array,
    /// A table with a header row.
    Csv,
}

/// How a file becomes records.
#[derive(Default)]
pub struct Import {
    /// What the file holds.
    pub format: InputFormat,
    /// Whether the file may be one JSON document instead of lines. An array of objects that is
    /// alone in it is then read as its items.
    pub may_be_document: bool,
    /// The encoding of a file without a byte order mark; by default, UTF-8.
    pub encoding: Option<String>,
    /// The column, or the path of the field, that gives the key. It also stays in the value.
    pub key_field: Option<String>,
    /// The line of a table's header, from 1; by default, it is looked for.
    pub header_line: Option<usize>,
    /// How a table writes its numbers and dates.
    pub cells: CellFormat,
    /// The producer's limit on a record, from which that on a line follows.
    pub max_record_bytes: usize,
    /// Whether records keep their partitions, instead of being placed by key.
    pub keep_partitions: bool,
    /// Whether records keep their timestamps; by default, those in JSON or from an export do.
    pub keep_timestamps: Option<bool>,
}

type Sink<'a> = dyn FnMut(NewRecord) -> Result<()> + 'a;

fn at_line(line: usize) -> impl Fn(Error) -> Error {
    move |error| error.at(format_args!("line {line}"))
}

impl Import {
    /// Passes each record to `sink`, and returns sentences that say how the file was understood.
    /// It may block, and it stops at the first error, which names its line.
    pub fn read(
        &self,
        file: &mut dyn Read,
        encoder: &mut Encoder,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<String>> {
        encoder.review.checks_any_id = true;
        let mut text = as_utf8(file, self.encoding.as_deref()).map_err(invalid)?;
        let mut notes = match self.format {
            InputFormat::Csv => {
                let table = Table::open(text, self.key_field.as_deref(), self.header_line);
                let mut table = table.map_err(invalid)?;
                let skipped = table.note.take();
                skipped.into_iter().chain(self.read_table(table, encoder, sink)?).collect()
            }
            InputFormat::Array => self.read_array(&mut text, encoder, sink).map(|()| Vec::new())?,
            _ => self.read_lines(text, encoder, sink)?,
        };
        notes.extend(encoder.review.take_notes());
        Ok(notes)
    }

    fn read_lines(
        &self,
        text: impl Read,
        encoder: &mut Encoder,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<String>> {
        let mut text = BufReader::with_capacity(BUFFER_BYTES, text);
        let mut bytes = Vec::new();
        let limit = max_line_bytes(self.max_record_bytes);
        // The first line that is not blank decides.
        let mut holds_records = None;
        for number in 1.. {
            bytes.clear();
            let length = text.by_ref().take(limit as u64).read_until(b'\n', &mut bytes);
            match length.map_err(invalid).map_err(at_line(number))? {
                0 => break,
                _ if holds_records.is_none() && self.begins_array(&bytes, &mut text, encoder) => {
                    // The parser counts lines too.
                    let skipped = std::io::repeat(b'\n').take(number as u64 - 1);
                    let mut text = skipped.chain(Cursor::new(bytes)).chain(text);
                    self.read_array(&mut text, encoder, sink)?;
                    return Ok(vec!["Each item of the JSON array is a value.".to_owned()]);
                }
                length if length == limit => {
                    return Err(invalid(too_long(&format!("line {number}"), limit)));
                }
                _ => {}
            }
            let line = str::from_utf8(&bytes).map_err(|_| invalid(not_utf8(number)))?;
            let line = line.trim_end_matches(['\r', '\n']);
            if line.trim().is_empty() {
                continue;
            }
            let is_record = holds_records.map_or_else(|| self.holds_records(line), Ok);
            let record = match *holds_records.insert(is_record.map_err(at_line(number))?) {
                true => self.record_of_line(line, encoder),
                false if line.trim() == "{" => Err(invalid(
                    "an object spans several lines: put it on one with `jq -c .`, or take the \
                     items of an array in it with `jq -c '.NAME[]'`",
                )),
                false => self.record_of_value(line, encoder),
            };
            record.and_then(&mut *sink).map_err(at_line(number))?;
        }
        let is_guessed = self.format == InputFormat::RecordsOrValues && self.key_field.is_none();
        let note = (is_guessed && holds_records == Some(false)).then_some("Each line is a value.");
        Ok(Vec::from_iter(note.map(str::to_owned)))
    }

    /// Whether a file that begins with `line` holds whole records, and not values.
    fn holds_records(&self, line: &str) -> Result<bool> {
        let has_key_field = self.key_field.is_some();
        match self.format {
            InputFormat::Records => self.check_key_of_records().map(|()| true),
            InputFormat::RecordsOrValues if !has_key_field => {
                Ok(line.trim_start().starts_with('{') && parse_line::<RecordInput>(line).is_ok())
            }
            _ if !is_printed_record(line.as_bytes()) => Ok(false),
            _ if has_key_field => self.check_key_of_records().map(|()| true),
            _ => Err(invalid("this is a whole record, not a value: use the format records")),
        }
    }

    /// Fails if whole records are to get other keys than their own.
    pub(super) fn check_key_of_records(&self) -> Result<()> {
        match self.key_field.as_ref().filter(|it| normalized(it) != "key") {
            Some(name) => Err(invalid(format!(
                "these are whole records, which have their keys: leave out the key field {name:.40}"
            ))),
            None => Ok(()),
        }
    }

    /// Whether the first line of JSON values begins an array that cannot be one of them.
    fn begins_array(&self, line: &[u8], rest: &mut dyn BufRead, encoder: &mut Encoder) -> bool {
        let items = line.trim_ascii_start().strip_prefix(b"[");
        let Some(items) = items.filter(|_| self.format != InputFormat::Records) else {
            return false;
        };
        let continues = serde_json::from_slice::<IgnoredAny>(line).is_err_and(|it| it.is_eof());
        let is_array = continues || self.key_field.is_some();
        if !is_array && items.trim_ascii_start().starts_with(b"{") {
            if self.may_be_document && rest.fill_buf().is_ok_and(|it| it.trim_ascii().is_empty()) {
                return true;
            }
            let warning = "an array on one line is one value: to load its items, use the format \
                           json-array";
            encoder.review.warn("array", warning);
        }
        is_array
    }

    fn read_array(
        &self,
        text: &mut dyn Read,
        encoder: &mut Encoder,
        sink: &mut Sink<'_>,
    ) -> Result<()> {
        let limit = max_line_bytes(self.max_record_bytes);
        read_items(text, limit, &mut |item| sink(self.record_of_value(item, encoder)?))
    }

    fn read_table(
        &self,
        mut table: Table<'_>,
        encoder: &mut Encoder,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<String>> {
        if table.columns.is_empty() {
            return Ok(Vec::new());
        }
        let line = table.header_line;
        let schema = encoder.review.writer(Part::Value).cloned();
        let parts = RecordColumns::of(&table.columns, self, schema.as_ref());
        if let Some(columns) = parts.map_err(at_line(line))? {
            while let Some(row) = table.next_row().map_err(invalid)? {
                let record = columns.record(row, encoder);
                let record = record.and_then(|it| self.copy_of(it, None, encoder));
                record.and_then(&mut *sink).map_err(at_line(row.line))?;
            }
            return Ok(Vec::from_iter(columns.note()));
        }
        if let Some(doubt) = table.doubt.take() {
            encoder.review.warn("header", &doubt.map_err(invalid)?);
        }
        let columns = ObjectColumns::of(&table.columns, self, schema.as_ref());
        let mut columns = columns.map_err(at_line(line))?;
        while let Some(row) = table.next_row().map_err(invalid)? {
            let record = self.record_of_row(row, &mut columns, encoder);
            record.and_then(&mut *sink).map_err(at_line(row.line))?;
        }
        Ok(vec![format!("Line {line} names the fields of each value: {}.", listed(&table.columns))])
    }

    fn record_of_line(&self, line: &str, encoder: &mut Encoder) -> Result<NewRecord> {
        if !line.trim_start().starts_with('{') {
            return Err(invalid("expected a JSON object; a table needs the format csv"));
        }
        let mut input: RecordInput = parse_line(line)?;
        let origin = input.topic.take();
        self.copy_of(encoder.record(input)?, origin.as_deref(), encoder)
    }

    /// Applies the options to a record that the file has given whole, from the topic `origin`.
    fn copy_of(
        &self,
        mut record: NewRecord,
        origin: Option<&str>,
        encoder: &mut Encoder,
    ) -> Result<NewRecord> {
        record.partition.take_if(|_| !self.keep_partitions);
        record.timestamp.take_if(|_| self.keep_timestamps == Some(false));
        // The condition of the original write would make the broker refuse the copy.
        record.headers.retain(|header| header.key != EXPECTED_OFFSET_HEADER);
        encoder.conform(&mut record, origin)?;
        Ok(record)
    }

    fn record_of_value(&self, line: &str, encoder: &mut Encoder) -> Result<NewRecord> {
        parse_line::<IgnoredAny>(line).map_err(|error| {
            match line.trim_start().starts_with('{') {
                true => error,
                false => invalid(format!(
                    "{error}; each line must be JSON, and a table needs the format csv"
                )),
            }
        })?;
        let key = self.key_field.as_ref().map(|path| self.key_of_value(line, path, encoder));
        let key = key.transpose()?.flatten();
        let value = Some(encoder.text(Part::Value, line.as_bytes())?);
        Ok(NewRecord { topic: encoder.topic.clone(), key, value, ..NewRecord::default() })
    }

    fn key_of_value(&self, line: &str, path: &str, encoder: &mut Encoder) -> Result<Option<Bytes>> {
        check_memory(json_memory(line.as_bytes())).map_err(invalid)?;
        let json =
            field_at(line, path).ok_or_else(|| invalid(format!("it has no field {path}")))?;
        let declared = encoder.review.writer(Part::Value).and_then(|it| it.field_type(path));
        let is_integer = declared.is_some_and(|it| it.kind == FieldKind::Integer);
        Ok(Some(match json {
            "null" => return Ok(None),
            _ if encoder.review.writer(Part::Key).is_some() => self.encoded_key(json, encoder)?,
            _ if json.starts_with('"') => parse_line::<String>(json)?.into(),
            _ if is_integer => whole(json).to_owned().into(),
            _ => json.to_owned().into(),
        }))
    }

    fn record_of_row(
        &self,
        row: &Row,
        columns: &mut ObjectColumns,
        encoder: &mut Encoder,
    ) -> Result<NewRecord> {
        let key = columns.key(row)?.map(|cell| match encoder.review.writer(Part::Key) {
            Some(_) => self.encoded_key(&json!(cell).to_string(), encoder).or_else(|error| {
                self.encoded_key(literal(&cell, FieldKind::Integer).ok_or(error)?, encoder)
            }),
            None => Ok(cell.into_owned().into()),
        });
        let key = key.transpose()?;
        let object = columns.object(row, encoder.review.heeds_time)?;
        let value = encoder.text(Part::Value, object).map_err(|mut error| {
            error.message.extend(columns.advice(row).map(|advice| format!("; {advice}")));
            error
        });
        let (topic, value) = (encoder.topic.clone(), Some(value?));
        Ok(NewRecord { topic, key, value, ..NewRecord::default() })
    }

    /// Encodes the key field alone, or within an object if the schema has a field of its name.
    fn encoded_key(&self, json: &str, encoder: &mut Encoder) -> Result<Bytes> {
        let name = self.key_field.as_deref().and_then(|it| it.rsplit('.').next()).unwrap_or("key");
        let json = match encoder.review.writer(Part::Key).and_then(|it| it.field_for(name)) {
            Some(field) => &format!("{{{}:{json}}}", json!(field)),
            None => json,
        };
        encoder.text(Part::Key, json.as_bytes())
    }
}

/// The parser sees one line at a time, so its own line number would mislead.
fn parse_line<'a, T: Deserialize<'a>>(line: &'a str) -> Result<T> {
    serde_json::from_str(line).map_err(|error| {
        let cause = error.to_string().replace(" at line 1 column ", " at column ");
        let rest = line.get(error.column().saturating_sub(1)..).unwrap_or_default();
        invalid(match ["NaN", "Infinity"].into_iter().find(|it| rest.starts_with(it)) {
            Some(word) => format!(
                "{cause}: JSON has no {word}, although Python writes it; use null, or the string \
                 \"{word}\" for a field of a schema"
            ),
            None => cause,
        })
    })
}

/// The JSON of a field, as it is written. A name with dots takes precedence over a nested field.
fn field_at<'a>(mut json: &'a str, mut path: &str) -> Option<&'a str> {
    loop {
        let fields: BTreeMap<String, &RawValue> = serde_json::from_str(json).ok()?;
        if let Some(&field) = fields.get(path) {
            return Some(field.get());
        }
        let (name, rest) = path.split_once('.')?;
        json = fields.get(name).copied()?.get();
        path = rest;
    }
}

#[cfg(test)]
#[path = "import_tests.rs"]
mod tests;
