//! Reads a table row by row, and refuses each row that does not fit its header.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Cursor, Read};

use super::header_row;
use super::rows::{Row, RowReader};
use super::text::BUFFER_BYTES;

/// How much of a file is searched for the header row.
const HEAD_BYTES: u64 = 128 << 10;

pub(super) struct Column {
    /// The text of the header's cell, or `column_3` if that is blank.
    pub(super) name: String,
    pub(super) is_named: bool,
}

/// The rows of a file below its header.
pub(super) struct Table<'a> {
    input: Box<dyn BufRead + 'a>,
    reader: RowReader,
    row: Row,
    /// Empty if the file is blank.
    pub(super) columns: Vec<Column>,
    pub(super) header_line: usize,
    /// Whether the header has spaces after delimiters, so that those in rows may not be data.
    is_spaced: bool,
}

impl<'a> Table<'a> {
    /// Reads `text` up to its header, which `key_column` helps to find.
    pub(super) fn open(
        mut text: Box<dyn Read + 'a>,
        key_column: Option<&str>,
    ) -> Result<Self, String> {
        let mut head = Vec::new();
        text.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| error.to_string())?;
        if head.trim_ascii_start().starts_with(b"{\"") {
            return Err("line 1: this is JSON, not a table: choose another format".to_owned());
        }
        let header = header_row::find(&String::from_utf8_lossy(&head), key_column)?;
        let mut input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(text));
        let mut reader = RowReader::new(header.delimiter);
        let mut row = Row::default();
        while reader.read(&mut input, &mut row)? && (row.line < header.line || row.is_blank()) {}
        let columns = columns_of(&row).map_err(|cause| format!("line {}: {cause}", row.line))?;
        let is_spaced = has_space_after_delimiter(&row);
        Ok(Self { input: Box::new(input), reader, header_line: row.line, row, columns, is_spaced })
    }

    /// The next row that is not blank.
    pub(super) fn next_row(&mut self) -> Result<Option<&Row>, String> {
        while self.reader.read(&mut self.input, &mut self.row)? {
            // With a single column, a blank cell is a value.
            if self.row.width() == 0 || self.columns.len() > 1 && self.row.is_blank() {
                continue;
            }
            self.check_row().map_err(|cause| format!("line {}: {cause}", self.row.line))?;
            return Ok(Some(&self.row));
        }
        Ok(None)
    }

    fn check_row(&self) -> Result<(), String> {
        let expected = self.columns.len();
        let found = self.row.width();
        let ragged =
            |cure| Err(format!("the header has {expected} cells, this row {found}: {cure}"));
        if self.columns.iter().skip(found).any(|column| column.is_named) {
            return ragged("complete or remove it");
        }
        if (expected..found).any(|position| !self.row.cell(position).is_empty()) {
            return ragged("quote cells that hold the delimiter");
        }
        if self.is_spaced && has_space_after_delimiter(&self.row) {
            return Err("remove the spaces after the delimiters, also in the header".to_owned());
        }
        Ok(())
    }
}

fn has_space_after_delimiter(row: &Row) -> bool {
    row.cells().skip(1).any(|cell| cell.starts_with(' '))
}

fn columns_of(header: &Row) -> Result<Vec<Column>, String> {
    // Later columns may be named after years, but a number or a date at the start is data.
    let first = header.cell(0);
    if first.contains(char::is_numeric) && !first.contains(char::is_alphabetic) {
        return Err(format!("the first row must name the columns, but begins with {first:.40}"));
    }
    let mut names = BTreeSet::new();
    let columns = header.cells().map(str::trim).zip(1..).map(|(cell, number)| {
        let is_named = !cell.is_empty();
        let name = if is_named { cell.to_owned() } else { format!("column_{number}") };
        if !names.insert(name.clone()) {
            return Err(format!("two columns are named {name:.40}: rename one"));
        }
        Ok(Column { name, is_named })
    });
    columns.collect()
}
