//! Reads the records of a file of any size, one at a time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Cursor, Read};
use std::sync::Arc;

use bytes::Bytes;
use ottla_client::NewRecord;
use ottla_schema::{FieldKind, Framed, JsonStyle, Part, Schema, check_memory, json_memory};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::encode::{Encoder, RecordInput};
use super::error::{Error, Result, invalid};
use super::json_array::read_items;
use super::json_line::is_printed_record;
use super::object_table::{ObjectColumns, listed, literal};
use super::record_table::RecordColumns;
use super::rows::Row;
use super::table::Table;
use super::text::{BUFFER_BYTES, as_utf8, not_utf8};

/// The JSON of a binary record can have seven times its size.
const MAX_LINE_BYTES: u64 = 256 << 20;

/// What a file holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum InputFormat {
    /// The JSON form of a record on each line.
    #[default]
    Records,
    /// A JSON value on each line, which is stored as it is written.
    Values,
    /// One JSON array, whose items are values.
    Array,
    /// A table with a header row.
    Csv,
}

/// A schema that encodes JSON keys or values.
#[derive(Clone)]
pub struct WriterSchema {
    /// Its id in the registry.
    pub id: i32,
    /// The parsed schema.
    pub schema: Arc<Schema>,
    /// The name of a Protobuf message other than the first.
    pub message: Option<String>,
}

impl WriterSchema {
    /// Fails unless `json` is JSON that matches the schema.
    pub fn encode(&self, json: &[u8], part: Part) -> Result<Vec<u8>> {
        let json =
            str::from_utf8(json).map_err(|it| invalid(format!("the {part} is not JSON: {it}")))?;
        let bytes =
            self.schema.encode_text(self.id, json, JsonStyle::Plain, self.message.as_deref());
        bytes.map_err(|error| invalid(format!("invalid {part}: {error}")))
    }

    /// A warning if `encoded`, a result of [`Self::encode`], has a time in the wrong unit.
    #[must_use]
    pub fn time_warning(&self, encoded: &[u8]) -> Option<String> {
        Some(self.schema.implausible_time(&Framed::parse(encoded, None)?)?.to_string())
    }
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
    /// Encodes the keys.
    pub key_schema: Option<WriterSchema>,
    /// Encodes the values, and gives the columns of a table their types.
    pub value_schema: Option<WriterSchema>,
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
        let mut text = as_utf8(file, self.encoding.as_deref()).map_err(invalid)?;
        let mut notes = match self.format {
            InputFormat::Csv => {
                let table = Table::open(text, self.key_field.as_deref(), self.header_line);
                let mut table = table.map_err(invalid)?;
                let skipped = table.note.take();
                skipped.into_iter().chain(self.read_table(table, encoder, sink)?).collect()
            }
            InputFormat::Array => self.read_array(&mut text, encoder, sink).map(|()| Vec::new())?,
            InputFormat::Records | InputFormat::Values => self.read_lines(text, encoder, sink)?,
        };
        notes.append(&mut encoder.review.kept);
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
        let mut is_first = true;
        for number in 1.. {
            bytes.clear();
            let length = text.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes);
            match length.map_err(invalid).map_err(at_line(number))? as u64 {
                0 => break,
                _ if is_first && self.begins_array(&bytes, &mut text, encoder) => {
                    // The parser counts lines too.
                    let skipped = std::io::repeat(b'\n').take(number as u64 - 1);
                    let mut text = skipped.chain(Cursor::new(bytes)).chain(text);
                    self.read_array(&mut text, encoder, sink)?;
                    return Ok(vec!["Each item of the JSON array is a value.".to_owned()]);
                }
                MAX_LINE_BYTES => return Err(invalid(format!("line {number} is too long"))),
                _ => {}
            }
            let line = str::from_utf8(&bytes).map_err(|_| invalid(not_utf8(number)))?;
            let line = line.trim_end_matches(['\r', '\n']);
            let record = match self.format {
                _ if line.trim().is_empty() => continue,
                InputFormat::Records => self.record_of_line(line, encoder),
                _ if number == 1 && self.key_field.is_none() && is_printed_record(&bytes) => {
                    Err(invalid("this is a whole record, not a value: use the format records"))
                }
                _ if line.trim() == "{" => Err(invalid(
                    "an object spans several lines: put it on one with `jq -c .`, or take the \
                     items of an array in it with `jq -c '.NAME[]'`",
                )),
                _ => self.record_of_value(line, encoder),
            };
            record.and_then(&mut *sink).map_err(at_line(number))?;
            is_first = false;
        }
        Ok(Vec::new())
    }

    /// Whether the first line of JSON values begins an array that cannot be one of them.
    fn begins_array(&self, line: &[u8], rest: &mut dyn BufRead, encoder: &mut Encoder) -> bool {
        let items = line.trim_ascii_start().strip_prefix(b"[");
        let Some(items) = items.filter(|_| self.format == InputFormat::Values) else {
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
        read_items(text, &mut |item| sink(self.record_of_value(item, encoder)?))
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
        if let Some(columns) = RecordColumns::of(&table.columns, self).map_err(at_line(line))? {
            while let Some(row) = table.next_row().map_err(invalid)? {
                let record = columns.record(row, encoder).and_then(|it| self.copy_of(it, encoder));
                let record = record.inspect(|it| self.check_ids(it, None, encoder));
                record.and_then(&mut *sink).map_err(at_line(row.line))?;
            }
            return Ok(Vec::from_iter(columns.note()));
        }
        if let Some(doubt) = table.doubt.take() {
            encoder.review.warn("header", &doubt.map_err(invalid)?);
        }
        let mut columns = ObjectColumns::of(&table.columns, self).map_err(at_line(line))?;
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
        // An export has an object with the decoded text, which must match the bytes.
        let is_export = input.value.as_ref().is_some_and(|it| it.get().starts_with('{'));
        let origin = input.topic.take().or_else(|| (!is_export).then(String::new));
        let record = self.copy_of(encoder.record(input)?, encoder)?;
        self.check_ids(&record, origin.as_deref(), encoder);
        Ok(record)
    }

    /// Reviews the schema ids that came with a record.
    fn check_ids(&self, record: &NewRecord, origin: Option<&str>, encoder: &mut Encoder) {
        for (part, schema) in [(Part::Key, &self.key_schema), (Part::Value, &self.value_schema)] {
            if schema.is_none() {
                encoder.review.check_id(record, part, origin);
            }
        }
    }

    /// Applies the options to a record that the file has given whole.
    fn copy_of(&self, mut record: NewRecord, encoder: &mut Encoder) -> Result<NewRecord> {
        record.partition.take_if(|_| !self.keep_partitions);
        record.timestamp.take_if(|_| self.keep_timestamps == Some(false));
        if let Some(ms) = record.timestamp {
            encoder.review.check_timestamp(ms);
        }
        // The condition of the original write would make the broker refuse the copy.
        record.headers.retain(|header| header.key != EXPECTED_OFFSET_HEADER);
        if let (Some(schema), Some(key)) = (&self.key_schema, &mut record.key) {
            *key = schema.encode(key, Part::Key)?.into();
        }
        if let (Some(_), Some(value)) = (&self.value_schema, &mut record.value) {
            *value = self.value(value, encoder)?;
        }
        Ok(record)
    }

    fn record_of_value(&self, line: &str, encoder: &mut Encoder) -> Result<NewRecord> {
        parse_line::<IgnoredAny>(line).map_err(|error| {
            invalid(format!("{error}; each line must be JSON, and a table needs the format csv"))
        })?;
        let field = self.key_field.as_ref().map(|path| {
            check_memory(json_memory(line.as_bytes())).map_err(invalid)?;
            field_at(line, path).ok_or_else(|| invalid(format!("it has no field {path}")))
        });
        let key = match (field.transpose()?, &self.key_schema) {
            (None | Some("null"), _) => None,
            (Some(json), Some(schema)) => Some(self.encoded_key(json, schema)?),
            (Some(json), None) if json.starts_with('"') => Some(parse_line::<String>(json)?.into()),
            (Some(json), None) => Some(json.to_owned().into()),
        };
        let value = Some(self.value(line.as_bytes(), encoder)?);
        Ok(NewRecord { topic: encoder.topic.clone(), key, value, ..NewRecord::default() })
    }

    fn record_of_row(
        &self,
        row: &Row,
        columns: &mut ObjectColumns,
        encoder: &mut Encoder,
    ) -> Result<NewRecord> {
        let key = columns.key(row).map(|cell| match &self.key_schema {
            Some(schema) => self.encoded_key(&json!(cell).to_string(), schema).or_else(|error| {
                self.encoded_key(literal(cell, FieldKind::Integer).ok_or(error)?, schema)
            }),
            None => Ok(Bytes::copy_from_slice(cell.as_bytes())),
        });
        let key = key.transpose()?;
        let value = Some(self.value(columns.object(row), encoder)?);
        Ok(NewRecord { topic: encoder.topic.clone(), key, value, ..NewRecord::default() })
    }

    /// Encodes the key field alone, or within an object if the schema has a field of its name.
    fn encoded_key(&self, json: &str, schema: &WriterSchema) -> Result<Bytes> {
        let name = self.key_field.as_deref().and_then(|it| it.rsplit('.').next()).unwrap_or("key");
        let json = match schema.schema.field_type(name, schema.message.as_deref()) {
            Some(_) => &format!("{{{}:{json}}}", json!(name)),
            None => json,
        };
        schema.encode(json.as_bytes(), Part::Key).map(Bytes::from)
    }

    fn value(&self, json: &[u8], encoder: &mut Encoder) -> Result<Bytes> {
        let bytes = match &self.value_schema {
            Some(schema) => schema.encode(json, Part::Value)?,
            None => json.to_vec(),
        };
        if let Some(warning) = self.value_schema.as_ref().and_then(|it| it.time_warning(&bytes)) {
            // The path of the field precedes the colon.
            encoder.review.warn(warning.split(':').next().unwrap_or_default(), &warning);
        }
        encoder.within_limit(|| Ok(bytes))
    }
}

/// The parser sees one line at a time, so its own line number would mislead.
fn parse_line<'a, T: Deserialize<'a>>(line: &'a str) -> Result<T> {
    serde_json::from_str(line)
        .map_err(|error| invalid(error.to_string().replace(" at line 1 column ", " at column ")))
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
