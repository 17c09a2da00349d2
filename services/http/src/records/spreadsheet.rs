//! Reads CSV as spreadsheets save it, and escapes what they would run as a formula.

use std::borrow::Cow;

use csv::{ReaderBuilder, StringRecord, StringRecordsIntoIter};

/// The columns of an export, in their order.
pub(super) const COLUMNS: [&str; 8] =
    ["partition", "offset", "timestamp", "key", "value", "key_format", "value_format", "headers"];
/// Spreadsheets separate by semicolons where the comma is the decimal mark.
const DELIMITERS: [u8; 4] = *b",;\t|";
/// The reader takes eight bytes for each cell of a row, even for an empty one.
const MAX_COLUMNS: usize = 4096;
/// How much of a file is searched for the header row.
const MAX_HEAD_BYTES: usize = 4096;
const FORMULA_SIGNS: [char; 4] = ['=', '+', '-', '@'];
/// A spreadsheet that does not split at commas ignores our quotes, and begins a cell after these.
const CELL_BREAKS: [char; 4] = [';', '\t', '\r', '\n'];

/// Puts an apostrophe wherever a spreadsheet could see the start of a formula.
pub(super) fn escape(text: &str) -> String {
    let mut escaped = edit_inner_formulas(text, |reversed| reversed.push('\''));
    if escaped.trim_start().starts_with(|it: char| it == '\'' || FORMULA_SIGNS.contains(&it)) {
        escaped.insert(0, '\'');
    }
    escaped
}

/// Reverses [`escape`].
pub(super) fn unescape(cell: &str) -> String {
    edit_inner_formulas(cell.strip_prefix('\'').unwrap_or(cell), |reversed| {
        if reversed.ends_with('\'') {
            reversed.pop();
        }
    })
}

/// Copies `text` from its end, and calls `edit` with the reversed copy on reaching a cell break
/// that a formula follows.
fn edit_inner_formulas(text: &str, edit: fn(&mut String)) -> String {
    if !text.contains(CELL_BREAKS) {
        return text.to_owned();
    }
    let mut reversed = String::with_capacity(text.len());
    let mut formula_follows = false;
    for letter in text.chars().rev() {
        if formula_follows && CELL_BREAKS.contains(&letter) {
            edit(&mut reversed);
            formula_follows = false;
        } else if !letter.is_whitespace() && !matches!(letter, '"' | '\'') {
            formula_follows = FORMULA_SIGNS.contains(&letter);
        }
        reversed.push(letter);
    }
    reversed.chars().rev().collect()
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. Other encodings cannot be told apart.
pub(super) fn text_of(file: &[u8]) -> Result<Cow<'_, str>, String> {
    let utf16 = |bytes: &[u8], unit: fn([u8; 2]) -> u16| {
        let (pairs, odd) = bytes.as_chunks::<2>();
        let text: Result<String, _> = char::decode_utf16(pairs.iter().copied().map(unit)).collect();
        let text = text.ok().filter(|_| odd.is_empty());
        text.ok_or_else(|| "invalid UTF-16: save the file as UTF-8".to_owned())
    };
    match file {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes).map(Cow::Owned),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes).map(Cow::Owned),
        [0, ..] | [_, 0, ..] => Err("this is not UTF-8: save the file as UTF-8".to_owned()),
        [b'P', b'K', 3, 4, ..] => {
            Err("this is a workbook or an archive: save it as CSV".to_owned())
        }
        _ => str::from_utf8(file).map(Cow::Borrowed).map_err(|error| {
            let line = line_at(file, error.valid_up_to());
            format!("line {line} is not UTF-8: save the file as UTF-8")
        }),
    }
}

fn line_at(file: &[u8], position: usize) -> usize {
    1 + file.iter().take(position).filter(|byte| **byte == b'\n').count()
}

/// The rows of a file below its header.
pub(super) struct Table<'a> {
    rows: StringRecordsIntoIter<&'a [u8]>,
    names: Vec<String>,
    /// Whether the header has spaces after delimiters, so that those in rows may not be data.
    is_spaced: bool,
    /// The number of the row that was read last, from 1.
    pub(super) row_number: usize,
    /// Whether each column has had any text.
    is_used: Vec<bool>,
}

/// The cells of a row, in the order of [`COLUMNS`]. Those of absent columns are empty.
pub(super) type Row = [String; COLUMNS.len()];

impl<'a> Table<'a> {
    /// Finds the header, which is the first row with the column `value`, and the delimiter.
    pub(super) fn open(text: &'a str) -> Result<Self, String> {
        let start = &text[..text.floor_char_boundary(MAX_HEAD_BYTES)];
        let headers = DELIMITERS.into_iter().filter_map(|it| Some((find_header(start, it)?, it)));
        let Some((index, delimiter)) = headers.min_by_key(|(index, _)| *index) else {
            let is_long = start.len() < text.len() && !start.contains(['\r', '\n']);
            let fault = if is_long { "is too long" } else { "has no column named value" };
            return Err(format!(
                "the first row {fault}: it must name the columns, such as key and value"
            ));
        };
        check_syntax(text.as_bytes(), delimiter)?;
        let mut rows = rows_of(text, delimiter);
        let header = rows.nth(index).and_then(Result::ok).unwrap_or_default();
        let names: Vec<String> = header.iter().map(column_name).collect();
        let count = |column: &str| names.iter().filter(|name| *name == column).count();
        if let Some(repeated) = COLUMNS.into_iter().find(|it| count(it) > 1) {
            return Err(format!("two columns are named {repeated}"));
        }
        if count("value") == 0 {
            return Err("the first row is too long".to_owned());
        }
        let is_spaced = header.iter().skip(1).any(|cell| cell.starts_with(' '));
        Ok(Self {
            rows,
            is_spaced,
            is_used: vec![false; names.len()],
            names,
            row_number: index + 1,
        })
    }

    /// The next row that is not blank.
    pub(super) fn next_row(&mut self) -> Result<Option<Row>, String> {
        let width = self.names.len();
        for cells in self.rows.by_ref() {
            self.row_number += 1;
            let cells = cells.map_err(|error| error.to_string())?;
            // With a single column, a blank cell is a value.
            if width > 1 && cells.as_slice().trim().is_empty() {
                continue;
            }
            let is_short = self.names.iter().skip(cells.len()).any(|name| !name.is_empty());
            if is_short || cells.iter().skip(width).any(|cell| !cell.is_empty()) {
                let cure = if is_short {
                    "complete or remove it"
                } else {
                    "quote cells that hold the delimiter"
                };
                return Err(format!(
                    "the header has {width} cells, this row {}: {cure}",
                    cells.len()
                ));
            }
            if self.is_spaced && cells.iter().skip(1).any(|cell| cell.starts_with(' ')) {
                return Err("remove the spaces after the delimiters, also in the header".to_owned());
            }
            let mut row = Row::default();
            for ((cell, name), is_used) in cells.iter().zip(&self.names).zip(&mut self.is_used) {
                *is_used |= !cell.is_empty();
                if let Some(index) = COLUMNS.iter().position(|it| *it == name.as_str()) {
                    cell.clone_into(&mut row[index]);
                }
            }
            return Ok(Some(row));
        }
        Ok(None)
    }

    /// The columns whose text is in no [`Row`].
    pub(super) fn ignored_columns(&self) -> Vec<String> {
        let columns = self.names.iter().enumerate();
        columns
            .filter(|(index, name)| self.is_used[*index] && !COLUMNS.contains(&name.as_str()))
            .map(|(index, name)| match name.as_str() {
                "" => format!("column {}", index + 1),
                name => name.to_owned(),
            })
            .collect()
    }
}

fn rows_of(text: &str, delimiter: u8) -> StringRecordsIntoIter<&[u8]> {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(delimiter).has_headers(false).flexible(true);
    builder.from_reader(text.as_bytes()).into_records()
}

fn column_name(cell: &str) -> String {
    cell.trim().trim_matches('"').to_lowercase().replace([' ', '-'], "_")
}

/// The index of the header row. Titles and Excel's `sep=;` may come before it, which are known by
/// filling one cell where the header fills several.
fn find_header(text: &str, delimiter: u8) -> Option<usize> {
    let filled = |row: &StringRecord| row.iter().filter(|it| !it.trim().is_empty()).count();
    let mut has_title = false;
    for (index, row) in rows_of(text, delimiter).map_while(Result::ok).enumerate() {
        let has_value = row.iter().any(|cell| column_name(cell) == "value");
        match filled(&row) {
            0 => {}
            1 if has_title || !has_value => has_title = true,
            _ => return has_value.then_some(index),
        }
    }
    None
}

/// Refuses the quoting mistakes for which the reader would drop quotes or join rows, and rows
/// that would take too much memory.
fn check_syntax(text: &[u8], delimiter: u8) -> Result<(), String> {
    #[derive(Clone, Copy, PartialEq)]
    enum State {
        CellStart,
        Unquoted,
        Quoted,
        AfterQuote,
    }
    let fail = |position: usize, why: &str| Err(format!("line {}: {why}", line_at(text, position)));
    let mut state = State::CellStart;
    let mut cell_start = 0;
    let mut columns = 0;
    for (position, &byte) in text.iter().enumerate() {
        state = match (state, byte) {
            (State::Quoted, b'"') => State::AfterQuote,
            (State::Quoted, _) | (State::CellStart | State::AfterQuote, b'"') => State::Quoted,
            _ if byte == delimiter || matches!(byte, b'\r' | b'\n') => {
                columns = if byte == delimiter { columns + 1 } else { 0 };
                cell_start = position + 1;
                State::CellStart
            }
            (State::AfterQuote, _) => {
                return fail(
                    cell_start,
                    "text follows a closing quote: double quotes within cells",
                );
            }
            _ => State::Unquoted,
        };
        if columns >= MAX_COLUMNS {
            return fail(position, &format!("it has more than {MAX_COLUMNS} cells"));
        }
    }
    if state == State::Quoted { fail(cell_start, "a quote is not closed") } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The rows as `key=value`, and then the ignored columns.
    fn read(file: &[u8]) -> Result<Vec<String>, String> {
        let text = text_of(file)?;
        let mut table = Table::open(&text)?;
        let mut found = Vec::new();
        while let Some([_, _, _, key, value, ..]) = table.next_row()? {
            found.push(format!("{key}={value}"));
        }
        found.extend(table.ignored_columns());
        Ok(found)
    }

    #[test]
    fn files_from_spreadsheets_give_the_same_rows() {
        for file in [
            "Key,Value\né,\"1,5\"",
            "sep=;\r\nkey;value\r\né;1,5\r\n;\r\n",
            "Orders, May;;\n;;\n VALUE ;key;\n1,5;é;\n",
            "key\tvalue\ré\t1,5\t\r",
        ] {
            assert_eq!(read(file.as_bytes()).unwrap(), ["é=1,5"], "{file}");
            let units = [0xfeff].into_iter().chain(file.encode_utf16());
            let utf16: Vec<u8> = units.flat_map(u16::to_le_bytes).collect();
            assert_eq!(read(&utf16).unwrap(), ["é=1,5"], "{file}");
        }
        assert_eq!(read(b",value,note\n0,a,b").unwrap(), ["=a", "column 1", "note"]);
    }

    #[test]
    fn a_doubtful_file_is_refused_with_the_cause() {
        for (file, cause) in [
            (&b"key,vaule\na,value"[..], "no column named value"),
            (b"a\nvalue\nb", "no column named value"),
            (b"key, value\na, b", "remove the spaces"),
            (b"value,Value\na,b", "two columns"),
            (b"key,value\na,1,5", "this row 3"),
            (b"key,value\na", "this row 1"),
            (b"key,value\na,\"b\nc,d", "line 2: a quote is not closed"),
            (b"key,value\na,\"{\"b\":1}\"", "line 2: text follows"),
            (b"value\n\xe9", "line 2 is not UTF-8"),
        ] {
            let error = read(file).unwrap_err();
            assert!(error.contains(cause), "{error}");
        }
    }

    #[test]
    fn no_part_of_an_escaped_text_is_a_formula() {
        let letters = ['=', ';', '\n', '\'', '"', ' ', 'a'];
        for number in 0..7_usize.pow(5) {
            let text: String = (0..5).map(|at| letters[number / 7_usize.pow(at) % 7]).collect();
            let escaped = escape(&text);
            assert_eq!(unescape(&escaped), text);
            assert!(escaped.split(CELL_BREAKS).all(|it| !it.trim().starts_with('=')), "{escaped}");
        }
    }
}
