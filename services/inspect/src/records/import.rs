//! Reads the records of a file of any size, one at a time.

use std::collections::BTreeMap;
use std::io::{BufRead, BufReader, Read};
use std::sync::Arc;

use bytes::Bytes;
use ottla_client::NewRecord;
use ottla_schema::{FieldKind, JsonStyle, Part, Schema, check_memory, json_memory};
use ottla_wire::record::EXPECTED_OFFSET_HEADER;
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::json;
use serde_json::value::RawValue;

use super::encode::Encoder;
use super::error::{Error, Result, invalid};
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
}

/// How a file becomes records.
#[derive(Default)]
pub struct Import {
    /// What the file holds.
    pub format: InputFormat,
    /// The encoding of a file without a byte order mark; by default, UTF-8.
    pub encoding: Option<String>,
    /// The column, or the path of the field, that gives the key. It also stays in the value.
    pub key_field: Option<String>,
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
    /// Passes each record to `sink`, and returns sentences that say how a table was understood.
    /// It may block, and it stops at the first error, which names its line.
    pub fn read(
        &self,
        file: &mut dyn Read,
        encoder: &mut Encoder,
        sink: &mut Sink<'_>,
    ) -> Result<Vec<String>> {
        let text = as_utf8(file, self.encoding.as_deref()).map_err(invalid)?;
        if self.format == InputFormat::Csv {
            let table = Table::open(text, self.key_field.as_deref()).map_err(invalid)?;
            return self.read_table(table, encoder, sink);
        }
        let mut text = BufReader::with_capacity(BUFFER_BYTES, text);
        let mut bytes = Vec::new();
        for number in 1.. {
            bytes.clear();
            let length = text.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut bytes);
            match length.map_err(invalid).map_err(at_line(number))? as u64 {
                0 => break,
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
                _ => self.record_of_value(line, encoder),
            };
            record.and_then(&mut *sink).map_err(at_line(number))?;
        }
        Ok(Vec::new())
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
                record.and_then(&mut *sink).map_err(at_line(row.line))?;
            }
            return Ok(Vec::from_iter(columns.note()));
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
        self.copy_of(encoder.record(parse_line(line)?)?, encoder)
    }

    /// Applies the options to a record that the file has given whole.
    fn copy_of(&self, mut record: NewRecord, encoder: &mut Encoder) -> Result<NewRecord> {
        record.partition.take_if(|_| !self.keep_partitions);
        record.timestamp.take_if(|_| self.keep_timestamps == Some(false));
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
