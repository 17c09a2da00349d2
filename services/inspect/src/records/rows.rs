//! Splits CSV into rows, reusing one buffer.
//!
//! The reader of the `csv` crate never fails: after a quoting mistake it drops quotes or joins
//! rows, up to the whole file. This one refuses such input, and names the line.

use std::io::BufRead;

use super::text::not_utf8;

/// A row takes eight bytes for each cell, even for an empty one.
const MAX_COLUMNS: usize = 4096;
const MAX_ROW_BYTES: usize = 32 << 20;

#[derive(Clone, Default)]
pub(super) struct Row {
    /// The cells without their quotes, each followed by a space.
    text: String,
    /// Where each cell ends in `text`.
    ends: Vec<usize>,
    /// The line on which the row begins, from 1.
    pub(super) line: usize,
}

impl Row {
    /// The number of cells, which is 0 for an empty line.
    pub(super) fn width(&self) -> usize {
        self.ends.len()
    }

    /// The text of a cell, which is empty beyond the end of the row.
    pub(super) fn cell(&self, position: usize) -> &str {
        let Some(&end) = self.ends.get(position) else { return "" };
        let start = if position == 0 { 0 } else { self.ends[position - 1] + 1 };
        &self.text[start..end]
    }

    pub(super) fn cells(&self) -> impl Iterator<Item = &str> {
        (0..self.width()).map(|position| self.cell(position))
    }

    pub(super) fn is_blank(&self) -> bool {
        self.text.trim_start().is_empty()
    }
}

#[derive(Clone, Copy)]
enum State {
    RowStart,
    CellStart,
    Unquoted,
    Quoted,
    AfterQuote,
    RowEnd,
}

pub(super) struct RowReader {
    /// An ASCII character.
    delimiter: u8,
    state: State,
    line: usize,
    /// The line of the last opening quote.
    quote_line: usize,
    is_after_cr: bool,
}

impl RowReader {
    pub(super) fn new(delimiter: u8) -> Self {
        Self { delimiter, state: State::RowStart, line: 1, quote_line: 1, is_after_cr: false }
    }

    /// Replaces `row` with the next one. Returns false at the end of the input.
    pub(super) fn read(&mut self, input: &mut dyn BufRead, row: &mut Row) -> Result<bool, String> {
        let mut text = std::mem::take(&mut row.text).into_bytes();
        text.clear();
        row.ends.clear();
        row.line = self.line;
        self.state = State::RowStart;
        while !matches!(self.state, State::RowEnd) {
            let bytes = input.fill_buf().map_err(|error| format!("line {}: {error}", self.line))?;
            let is_too_long = text.len() > MAX_ROW_BYTES;
            match self.state {
                State::Quoted if bytes.is_empty() || is_too_long => {
                    return Err(format!("line {}: a quote is not closed", self.quote_line));
                }
                _ if is_too_long => return Err(format!("line {}: the row is too long", row.line)),
                State::RowStart if bytes.is_empty() => return Ok(false),
                _ if bytes.is_empty() => _ = self.parse(b"\n", &mut text, &mut row.ends)?,
                _ => {
                    let used = self.parse(bytes, &mut text, &mut row.ends)?;
                    input.consume(used);
                }
            }
            if row.width() > MAX_COLUMNS {
                return Err(format!("line {}: it has more than {MAX_COLUMNS} cells", row.line));
            }
        }
        row.text = String::from_utf8(text).map_err(|_| not_utf8(row.line))?;
        Ok(true)
    }

    /// Parses up to the end of the row, and returns the number of bytes that it has used.
    fn parse(
        &mut self,
        bytes: &[u8],
        text: &mut Vec<u8>,
        ends: &mut Vec<usize>,
    ) -> Result<usize, String> {
        let mut used = 0;
        while used < bytes.len() && !matches!(self.state, State::RowEnd) {
            let byte = bytes[used];
            used += 1;
            let completes_crlf = byte == b'\n' && self.is_after_cr;
            let is_line_end = matches!(byte, b'\r' | b'\n') && !completes_crlf;
            self.is_after_cr = byte == b'\r';
            if is_line_end {
                self.line += 1;
            }
            self.state = match (self.state, byte) {
                (State::Quoted, b'"') => State::AfterQuote,
                (State::Quoted, _) | (State::AfterQuote, b'"') => {
                    text.push(byte);
                    State::Quoted
                }
                (State::RowStart | State::CellStart, b'"') => {
                    self.quote_line = self.line;
                    State::Quoted
                }
                (State::RowStart, _) if completes_crlf => State::RowStart,
                (State::RowStart, _) if is_line_end => State::RowEnd,
                _ if is_line_end || byte == self.delimiter => {
                    ends.push(text.len());
                    text.push(b' ');
                    if is_line_end { State::RowEnd } else { State::CellStart }
                }
                (State::AfterQuote, _) => {
                    return Err(format!(
                        "line {}: text follows a closing quote: double quotes within cells",
                        self.quote_line
                    ));
                }
                _ => {
                    text.push(byte);
                    State::Unquoted
                }
            };
        }
        Ok(used)
    }
}
