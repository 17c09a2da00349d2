//! Writes records as CSV with a column for each field, for tools that analyse tables.
//!
//! Any record may bring a new field, so the header is known only after the last. Until then the
//! rows wait in a file, each behind its length and its number of cells.

use std::borrow::Cow;
use std::fmt::{self, Write as _};
use std::fs::File;
use std::io::{self, BufRead, BufReader, BufWriter, Read, Seek, Write};

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bytes::Bytes;
use ottla_client::ConsumerRecord;
use ottla_schema::{compact_json, iso_timestamp};
use ottla_wire::base::HashMap;
use serde::Deserializer;
use serde::de::{MapAccess, Visitor};
use serde_json::json;
use serde_json::value::RawValue;

use super::decode::{DataFormat, Decoded};
use super::formulas::escape;
use super::text::BUFFER_BYTES;

const RECORD_COLUMNS: [&str; 5] = ["_topic", "_partition", "_offset", "_timestamp", "_key"];
/// The column for a value that is not an object.
const VALUE: &str = "value";
/// The column with a JSON object of the fields that can get no cell of their own.
const OTHER: &str = "_other";
/// An object whose names are ids would bring new columns for ever.
const MAX_COLUMNS: usize = 1000;
const MAX_NAME_BYTES: usize = 256;
/// A deeper object stays JSON.
const MAX_DEPTH: usize = 8;
/// The memory that a cell keeps for the next row.
const KEPT_CELL_BYTES: usize = 1 << 10;

#[derive(Clone, Copy)]
enum Cell<'a> {
    Null,
    /// A number or a boolean.
    Literal(&'a str),
    Text(&'a str),
}

/// A table that is being collected.
pub struct FlatTable {
    spool: BufWriter<File>,
    positions: HashMap<String, usize>,
    header: String,
    /// The present row as CSV. An empty cell is null.
    cells: Vec<String>,
    /// The present row's members of [`OTHER`], each after a comma.
    other: String,
    keeps_formulas: bool,
    /// How many cells have got an apostrophe, so that a spreadsheet sees no formula.
    pub escaped_cells: u64,
}

impl FlatTable {
    /// `spool` must be an empty file.
    pub fn new(spool: File, keeps_formulas: bool) -> Self {
        let mut table = Self {
            spool: BufWriter::with_capacity(BUFFER_BYTES, spool),
            positions: HashMap::default(),
            header: String::new(),
            cells: Vec::new(),
            other: String::new(),
            keeps_formulas,
            escaped_cells: 0,
        };
        for name in RECORD_COLUMNS {
            table.position(name);
        }
        table
    }

    /// Adds a row. `shown` is `stored`, or a copy whose key and value are decoded to JSON.
    pub fn push(&mut self, stored: &ConsumerRecord, shown: &ConsumerRecord) -> io::Result<()> {
        let [topic, partition, offset, timestamp, key] = RECORD_COLUMNS;
        self.set(topic, Cell::Text(&stored.topic));
        self.set(partition, Cell::Literal(&stored.partition.to_string()));
        self.set(offset, Cell::Literal(&stored.offset.0.to_string()));
        if stored.timestamp >= 0 {
            let ms = stored.timestamp;
            let time = iso_timestamp(ms).unwrap_or_else(|| ms.to_string());
            self.set(timestamp, Cell::Literal(&time));
        }
        self.set_bytes(key, shown.key.as_ref(), stored.key != shown.key);
        if let Some(bytes) = &shown.value {
            let text = String::from_utf8_lossy(bytes);
            match members(&text) {
                Some(members) => {
                    self.set_members(&mut String::new(), &members, 1);
                    if matches!(text, Cow::Owned(_)) {
                        self.set_base64(VALUE, bytes);
                    }
                }
                None => self.set_bytes(VALUE, Some(bytes), stored.value != shown.value),
            }
        }
        for header in &stored.headers {
            let name = format!("_header.{}", String::from_utf8_lossy(&header.key));
            self.set_bytes(&name, header.value.as_ref(), false);
        }
        self.end_row()
    }

    fn set_bytes(&mut self, name: &str, bytes: Option<&Bytes>, is_json: bool) {
        match bytes.map(|it| Decoded::guess(it)) {
            Some(it) if is_json => self.set_json(name, &it.text),
            // Without the prefix, a reader may take the digits for a decimal number.
            Some(it) if it.format == DataFormat::Hex => {
                self.set(name, Cell::Text(&format!("0x{}", it.text)));
            }
            Some(it) => {
                self.set(name, Cell::Text(&it.text));
                if let Some(bytes) = bytes.filter(|_| it.error.is_some()) {
                    self.set_base64(name, bytes);
                }
            }
            None => self.set(name, Cell::Null),
        }
    }

    /// Keeps the bytes of a text that is not quite UTF-8, in a column such as `_value_base64`.
    fn set_base64(&mut self, name: &str, bytes: &[u8]) {
        let name = format!("_{}_base64", name.trim_start_matches('_'));
        self.set(&name, Cell::Text(&BASE64_STANDARD.encode(bytes)));
    }

    /// Sets a cell for each member, whose name follows `path`.
    fn set_members(&mut self, path: &mut String, all: &[(String, &RawValue)], depth: usize) {
        let length = path.len();
        for (name, json) in all {
            path.push_str(name);
            let may_descend = depth < MAX_DEPTH && path.len() < MAX_NAME_BYTES;
            match may_descend.then_some(json.get()).and_then(members) {
                Some(inner) if !inner.is_empty() => {
                    path.push('.');
                    self.set_members(path, &inner, depth + 1);
                }
                _ => self.set_json(path, json.get()),
            }
            path.truncate(length);
        }
    }

    fn set_json(&mut self, name: &str, json: &str) {
        match json.as_bytes().first() {
            Some(b'n') => self.set(name, Cell::Null),
            Some(b't' | b'f' | b'-' | b'0'..=b'9') => self.set(name, Cell::Literal(json)),
            // Arrays and objects stay JSON, and so does a string with half a surrogate pair.
            _ => match serde_json::from_str::<String>(json) {
                Ok(text) => self.set(name, Cell::Text(&text)),
                Err(_) => self.set(name, Cell::Text(&compact_json(json))),
            },
        }
    }

    fn set(&mut self, name: &str, cell: Cell<'_>) {
        let has_room = self.cells.len() < MAX_COLUMNS && name.len() <= MAX_NAME_BYTES;
        let position = match self.positions.get(name) {
            _ if name == OTHER => None,
            Some(known) => Some(*known).filter(|it| self.cells[*it].is_empty()),
            None => has_room.then(|| self.position(name)),
        };
        match (position, cell) {
            (_, Cell::Null) => {}
            (Some(position), Cell::Literal(text)) => self.cells[position].push_str(text),
            (Some(position), Cell::Text(text)) => self.set_text(position, text),
            (None, Cell::Literal(text)) => _ = write!(self.other, ",{}:{text}", json!(name)),
            (None, Cell::Text(text)) => _ = write!(self.other, ",{}:{}", json!(name), json!(text)),
        }
    }

    fn set_text(&mut self, position: usize, text: &str) {
        self.escaped_cells +=
            u64::from(quote(text, self.keeps_formulas, &mut self.cells[position]));
    }

    /// The position of a column, which is added if it is new.
    fn position(&mut self, name: &str) -> usize {
        if let Some(position) = self.positions.get(name) {
            return *position;
        }
        let position = self.cells.len();
        self.header.extend((position > 0).then_some(','));
        self.escaped_cells += u64::from(quote(name, self.keeps_formulas, &mut self.header));
        self.positions.insert(name.to_owned(), position);
        self.cells.push(String::new());
        position
    }

    fn end_row(&mut self) -> io::Result<()> {
        if let Some(members) = std::mem::take(&mut self.other).strip_prefix(',') {
            let position = self.position(OTHER);
            self.set_text(position, &format!("{{{members}}}"));
        }
        let width = self.cells.iter().rposition(|it| !it.is_empty()).map_or(1, |last| last + 1);
        let cells = &mut self.cells[..width];
        let length = cells.iter().map(String::len).sum::<usize>() + width - 1;
        for number in [length, width] {
            self.spool
                .write_all(&u32::try_from(number).map_err(io::Error::other)?.to_le_bytes())?;
        }
        for (position, cell) in cells.iter_mut().enumerate() {
            self.spool.write_all(if position == 0 { b"" } else { b"," })?;
            self.spool.write_all(cell.as_bytes())?;
            cell.clear();
            cell.shrink_to(KEPT_CELL_BYTES);
        }
        Ok(())
    }

    /// Appends the header to `out`, and returns the rows.
    pub fn finish(self, out: &mut Vec<u8>) -> io::Result<FlatRows> {
        let mut spool = self.spool.into_inner()?;
        spool.rewind()?;
        writeln!(out, "{}", self.header)?;
        Ok(FlatRows {
            spool: BufReader::with_capacity(BUFFER_BYTES, spool),
            width: self.cells.len(),
        })
    }
}

/// The rows of a finished [`FlatTable`].
pub struct FlatRows {
    spool: BufReader<File>,
    width: usize,
}

impl FlatRows {
    /// Appends the next row to `out`. Returns false after the last.
    pub fn read(&mut self, out: &mut Vec<u8>) -> io::Result<bool> {
        if self.spool.fill_buf()?.is_empty() {
            return Ok(false);
        }
        let mut numbers = [[0; 4]; 2];
        self.spool.read_exact(numbers.as_flattened_mut())?;
        let [length, width] = numbers.map(|it| u32::from_le_bytes(it) as usize);
        let start = out.len();
        out.resize(start + length + self.width.saturating_sub(width), b',');
        self.spool.read_exact(&mut out[start..start + length])?;
        out.push(b'\n');
        Ok(true)
    }
}

/// Appends a cell, and returns whether it has been escaped. All text is quoted, because readers
/// guess from the first rows whether a file has quotes.
fn quote(text: &str, keeps_formulas: bool, out: &mut String) -> bool {
    // Decimals and Protobuf's longs are strings, and logs write `-` for a missing value.
    let is_harmless = || text == "-" || text.parse::<f64>().is_ok_and(f64::is_finite);
    let escaped = (!keeps_formulas && !is_harmless()).then(|| escape(text));
    out.push('"');
    for (index, part) in escaped.as_deref().unwrap_or(text).split('"').enumerate() {
        out.extend([if index == 0 { "" } else { "\"\"" }, part]);
    }
    out.push('"');
    escaped.is_some_and(|it| it.len() > text.len())
}

/// The members of a JSON object, in their order and with repeated names.
fn members(json: &str) -> Option<Vec<(String, &RawValue)>> {
    struct Members;

    impl<'de> Visitor<'de> for Members {
        type Value = Vec<(String, &'de RawValue)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
            std::iter::from_fn(|| object.next_entry().transpose()).collect()
        }
    }

    if !json.trim_start().starts_with('{') {
        return None;
    }
    let mut parser = serde_json::Deserializer::from_str(json);
    parser.deserialize_map(Members).ok().filter(|_| parser.end().is_ok())
}
