//! Reads a table row by row, and refuses each row that does not fit its header.

use std::collections::BTreeSet;
use std::io::{BufRead, BufReader, Cursor, Read};

use super::header_row::{self, declared_delimiter};
use super::preamble::advice;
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
    /// Says what was skipped above the header, if anything.
    pub(super) note: Option<String>,
    /// Says that the header may be a title, although the rows fit it: a warning or a refusal.
    pub(super) doubt: Option<Result<String, String>>,
    /// A later line that may be the header.
    alternative: Option<usize>,
    /// Whether the header has spaces after delimiters, so that those in rows may not be data.
    is_spaced: bool,
}

impl<'a> Table<'a> {
    /// Reads `text` up to its header, which is at `header_line`, or which `key_column` helps to
    /// find.
    pub(super) fn open(
        mut text: Box<dyn Read + 'a>,
        key_column: Option<&str>,
        header_line: Option<usize>,
    ) -> Result<Self, String> {
        let mut head = Vec::new();
        text.by_ref().take(HEAD_BYTES).read_to_end(&mut head).map_err(|error| error.to_string())?;
        if let Some(line) = header_line {
            head = without_lines_above(&head, line).ok_or_else(|| {
                let size = HEAD_BYTES >> 10;
                format!("there is no header at line {line}, counted from 1 in the first {size} KiB")
            })?;
        }
        if head.trim_ascii_start().starts_with(b"{\"") {
            return Err("line 1: this is JSON, not a table: choose another format".to_owned());
        }
        let start = String::from_utf8_lossy(&head);
        let header = header_row::find(&start, key_column, header_line.is_some())?;
        let doubt = header.doubt(&start).filter(|_| header_line.is_none());
        let first_line = if declared_delimiter(&start).is_some() { 2 } else { 1 };
        let mut input = BufReader::with_capacity(BUFFER_BYTES, Cursor::new(head).chain(text));
        let mut reader = RowReader::new(header.delimiter);
        let mut row = Row::default();
        let mut title = None;
        while reader.read(&mut input, &mut row)? && (row.line < header.line || row.is_blank()) {
            if row.line >= first_line && !row.is_blank() {
                title.get_or_insert_with(|| format!("{:.60}", row.cell(0)));
            }
        }
        let line = row.line;
        let columns = columns_of(&row, header_line.is_some());
        Ok(Self {
            columns: columns.map_err(|cause| refusal(line, &cause, header.alternative))?,
            header_line: line,
            note: title.map(|it| format!("Skipped the text above line {line}, from {it:?} on.")),
            doubt,
            alternative: header.alternative,
            is_spaced: has_space_after_delimiter(&row),
            input: Box::new(input),
            reader,
            row,
        })
    }

    /// The next row that is not blank.
    pub(super) fn next_row(&mut self) -> Result<Option<&Row>, String> {
        while self.reader.read(&mut self.input, &mut self.row)? {
            // With a single column, a blank cell is a value.
            if self.row.width() == 0 || self.columns.len() > 1 && self.row.is_blank() {
                continue;
            }
            self.check_row().map_err(|cause| refusal(self.row.line, &cause, self.alternative))?;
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

/// The error for a row, which may belong to a preamble that ends at the line `alternative`.
fn refusal(line: usize, cause: &str, alternative: Option<usize>) -> String {
    match alternative.filter(|header| line <= *header) {
        Some(header) => format!("line {line}: {cause}; but {}", advice(header)),
        None => format!("line {line}: {cause}"),
    }
}

/// Empties the lines above `line`, whatever quotes they hold, except one that declares the
/// delimiter. Returns `None` unless text follows them.
fn without_lines_above(head: &[u8], line: usize) -> Option<Vec<u8>> {
    let declares = declared_delimiter(&String::from_utf8_lossy(head)).is_some();
    let (mut kept, mut rest) = (Vec::new(), head);
    for index in 0..line.checked_sub(1)? {
        let (text, end) = rest.split_at(memchr::memchr2(b'\r', b'\n', rest)?);
        if index == 0 && declares {
            kept.extend_from_slice(text);
        }
        kept.push(b'\n');
        rest = end.strip_prefix(b"\r\n").or(end.get(1..))?;
    }
    (!rest.trim_ascii().is_empty()).then(|| [&kept, rest].concat())
}

fn has_space_after_delimiter(row: &Row) -> bool {
    row.cells().skip(1).any(|cell| cell.starts_with(' '))
}

fn columns_of(header: &Row, is_given: bool) -> Result<Vec<Column>, String> {
    // Later columns may be named after years, but a number or a date at the start is data.
    let first = header.cell(0);
    if !is_given && first.contains(char::is_numeric) && !first.contains(char::is_alphabetic) {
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
