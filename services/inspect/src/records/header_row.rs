//! Finds the delimiter and the header row in the first lines of a table, or refuses to guess.

use std::cmp::Reverse;

use super::preamble::{self, advice};
use super::rows::{Row, RowReader};

/// Spreadsheets separate by semicolons where the comma is the decimal mark.
const DELIMITERS: [u8; 4] = *b",;\t|";
const SAMPLE_ROWS: usize = 200;
/// So many comments at the top do not count as rows of the sample.
const MAX_COMMENTS: usize = 1000;
/// With more rows of one cell at its top, a table has one column rather than a title.
const MAX_TITLE_ROWS: usize = 5;

pub(super) struct HeaderRow {
    pub(super) delimiter: u8,
    /// The header is the first row from this line on that is not blank.
    pub(super) line: usize,
    /// The line that may be the header instead, if the rows up to it do not fit this one.
    pub(super) alternative: Option<usize>,
}

impl HeaderRow {
    pub(super) fn new(delimiter: u8, line: usize) -> Self {
        Self { delimiter, line, alternative: None }
    }

    /// A warning if a row of `head` below this header looks like a header too. It is an error if a
    /// blank line precedes that row, which is then hardly data.
    pub(super) fn doubt(&self, head: &str) -> Option<Result<String, String>> {
        let first = self.line;
        let (line, follows_blank) =
            preamble::second_header(&Sample::read(head, self.delimiter, first).rows)?;
        let advice = advice(line);
        Some(match follows_blank {
            true => Err(format!(
                "both line {first} and line {line} look like a header: {advice}, or else \
                 --header-line {first}"
            )),
            false => Ok(format!("line {line} is read as data, but looks like a header: {advice}")),
        })
    }
}

/// The form in which the names of columns are compared.
pub(super) fn normalized(name: &str) -> String {
    name.trim().trim_matches('"').to_lowercase().replace([' ', '-'], "_")
}

/// Examines `head`, the start of a file. With `is_first_row`, only the delimiter is in question.
pub(super) fn find(
    head: &str,
    key_column: Option<&str>,
    is_first_row: bool,
) -> Result<HeaderRow, String> {
    let declared = declared_delimiter(head);
    let first_line = if declared.is_some() { 2 } else { 1 };
    let delimiters = if declared.is_some() { declared.as_slice() } else { &DELIMITERS };
    let samples: Vec<_> = delimiters.iter().map(|it| Sample::read(head, *it, first_line)).collect();
    let late = if is_first_row { None } else { preamble::find(&samples) };
    let alternative = late.as_ref().map(|it| it.header.line);
    let search = Search { key_column, first_line, is_first_row, alternative };
    match (choose(&samples, &search), late) {
        (Ok(first), Some(late)) if first.line < late.header.line => {
            let sample = samples.iter().find(|it| it.delimiter == first.delimiter);
            let known = normalized(key_column.unwrap_or("value"));
            let line_of_known = sample.and_then(|it| it.header_with(&known)).map(|it| it.line);
            // Rows that all fit are a table, unless they are comments or whole lines.
            let is_table = match sample.and_then(|it| it.uniform_width(first.line)) {
                Some(_) if line_of_known == Some(first.line) => true,
                Some(1) => !late.names_numbers && !late.follows_comments,
                Some(_) => !late.names_numbers || !late.follows_comments,
                None => false,
            };
            Ok(if late.is_certain && !is_table {
                late.header
            } else {
                HeaderRow { alternative, ..first }
            })
        }
        (Err(_), Some(late)) if late.is_certain => Ok(late.header),
        (first, _) => first,
    }
}

struct Search<'a> {
    key_column: Option<&'a str>,
    first_line: usize,
    is_first_row: bool,
    /// The likeliest header below a preamble.
    alternative: Option<usize>,
}

/// Finds the header in the first row, or below a title that a blank row follows.
fn choose(samples: &[Sample], search: &Search<'_>) -> Result<HeaderRow, String> {
    let Search { key_column, first_line, is_first_row, alternative } = *search;
    let top = samples.iter().filter_map(|it| Some(it.rows.first()?.line)).min();
    let is_allowed = |line| !is_first_row || Some(line) == top;
    let known = normalized(key_column.unwrap_or("value"));
    let with_known = samples.iter().filter_map(|sample| sample.header_with(&known));
    let with_known = with_known.filter(|it| is_allowed(it.line));
    let candidates = samples.iter().filter_map(Sample::candidate);
    let mut candidates: Vec<_> = candidates.filter(|it| is_allowed(it.row.line)).collect();
    // Commas find a column `value` even in `Value, EUR;Name`.
    let has_rival = |header: &HeaderRow| {
        let mut others = candidates.iter().filter(|it| it.delimiter != header.delimiter);
        header.delimiter == b','
            && others.any(|it| it.row.line == header.line && it.fit_percent >= 50)
    };
    if let Some(header) = with_known.min_by_key(|header| header.line)
        && (key_column.is_some() || !has_rival(&header))
    {
        return Ok(header);
    }
    // A tab in every row is the delimiter, unless it only aligns the cells after another one.
    let is_aligned = |row: &Row| row.cell(0).ends_with([',', ';', '|']);
    let tabbed = candidates.iter().find(|it| it.delimiter == b'\t');
    if tabbed.is_some_and(|it| it.fit_percent == 100 && !is_aligned(it.row)) {
        candidates.retain(|it| it.delimiter == b'\t');
    }
    candidates.sort_by_key(|it| (Reverse(it.fit_percent), it.row.line, Reverse(it.row.width())));
    match &candidates[..] {
        [] => {
            // There is one column, which empty cells may follow.
            let padded = samples.iter().find(|it| it.rows.first().is_some_and(|it| it.width() > 1));
            let delimiter = padded.or(samples.first()).map_or(b',', |sample| sample.delimiter);
            Ok(HeaderRow::new(delimiter, first_line))
        }
        [best, next, ..] if next.rivals(best) => {
            let pair = if next.delimiter == b',' { [next, best] } else { [best, next] };
            let [one, other] = pair.map(|it| char::from(it.delimiter));
            Err(format!(
                "line {}: both {one:?} and {other:?} could separate the columns: add a first line \
                 such as sep={other}",
                best.row.line
            ))
        }
        [Candidate { doubtful_title: Some(title), row, .. }, ..] => Err(format!(
            "line {} names one column, but line {} has {} cells: {}; or else name all columns and \
             quote cells that hold the delimiter",
            title.line,
            row.line,
            row.width(),
            advice(alternative.unwrap_or(row.line))
        )),
        [Candidate { later_header: Some(later), row, .. }, ..] if !is_first_row => Err(format!(
            "line {} names fewer columns than line {} fills: {}; or else name all columns",
            row.line,
            later.line,
            advice(alternative.unwrap_or(later.line))
        )),
        [best, ..] => Ok(HeaderRow::new(best.delimiter, best.row.line)),
    }
}

/// The delimiter in Excel's first line `sep=;`.
pub(super) fn declared_delimiter(head: &str) -> Option<u8> {
    let line = head.split(['\r', '\n']).next()?.trim_matches('"');
    let (start, rest) = line.as_bytes().split_at_checked(4)?;
    let delimiter = *rest.first().filter(|it| it.is_ascii() && !it.is_ascii_alphanumeric())?;
    start.eq_ignore_ascii_case(b"sep=").then_some(delimiter)
}

/// The first rows that are not blank, as one delimiter splits them.
pub(super) struct Sample {
    pub(super) delimiter: u8,
    pub(super) rows: Vec<Row>,
}

/// A row that may be the header.
struct Candidate<'a> {
    delimiter: u8,
    row: &'a Row,
    /// The first row, if it may be a title or the header. A title is short, and a blank line
    /// follows it.
    doubtful_title: Option<&'a Row>,
    /// How many of the rows below it have its width.
    fit_percent: usize,
    /// A row below that may be the header, if this one is a title of several cells.
    later_header: Option<&'a Row>,
}

impl Candidate<'_> {
    /// Whether this delimiter is as likely as that of `best`. Decimal commas can fit every row,
    /// while the true delimiter misses a ragged one.
    fn rivals(&self, best: &Self) -> bool {
        let enough_percent = if best.delimiter == b',' { 50 } else { 100 };
        self.row.line == best.row.line && self.fit_percent >= enough_percent
    }
}

/// The first row that fills the padding of `rows[0]`, unless it just has a remark at its end.
fn later_header(rows: &[Row]) -> Option<&Row> {
    let first = rows.first()?;
    let named = filled_width(first);
    let pair = rows.windows(2).find(|pair| filled_width(&pair[1]) > named)?;
    let row = &pair[1];
    let width = filled_width(row);
    let follows_blank = pair[0].line + 1 < row.line;
    let is_full = width <= first.width() && row.cells().take(width).all(is_filled);
    (is_full && (follows_blank || width > named + 1)).then_some(row)
}

pub(super) fn is_filled(cell: &str) -> bool {
    !cell.trim().is_empty()
}

/// The number of cells without the empty ones at the end.
pub(super) fn filled_width(row: &Row) -> usize {
    (0..row.width()).rfind(|it| is_filled(row.cell(*it))).map_or(0, |last| last + 1)
}

impl Sample {
    fn read(head: &str, delimiter: u8, first_line: usize) -> Self {
        let mut input = head.as_bytes();
        let mut reader = RowReader::new(delimiter);
        let mut row = Row::default();
        let mut rows = Vec::new();
        let mut comments = 0;
        while rows.len() < SAMPLE_ROWS + comments.min(MAX_COMMENTS)
            && reader.read(&mut input, &mut row) == Ok(true)
        {
            if row.line >= first_line && !row.is_blank() {
                comments += usize::from(comments == rows.len() && preamble::is_comment(&row));
                rows.push(row.clone());
            }
        }
        Self { delimiter, rows }
    }

    /// The header, if it has a column `name`. Titles above it fill one cell where it fills several.
    fn header_with(&self, name: &str) -> Option<HeaderRow> {
        let has_name = |row: &&Row| row.cells().any(|cell| normalized(cell) == name);
        let wide = self.rows.iter().find(|row| row.cells().filter(|it| is_filled(it)).count() > 1);
        let row = self.rows.first().into_iter().chain(wide).find(has_name)?;
        Some(HeaderRow::new(self.delimiter, row.line))
    }

    /// The number of columns that a header at `line` names, if the rows below fit it.
    fn uniform_width(&self, line: usize) -> Option<usize> {
        let index = self.rows.iter().position(|row| row.line >= line)?;
        // The sample may end within its last row.
        let [header, below @ .., last] = &self.rows[index..] else { return Some(0) };
        let named = filled_width(header);
        let is_within = |row: &Row| filled_width(row) <= header.width();
        (is_within(last) && below.iter().all(|row| is_within(row) && row.width() >= named))
            .then_some(named)
    }

    /// The first row with text beyond its first cell.
    fn candidate(&self) -> Option<Candidate<'_>> {
        let index = self.rows.iter().position(|row| row.cells().skip(1).any(is_filled))?;
        let row = &self.rows[index];
        let title = self.rows[..index].last();
        let below = &self.rows[index + 1..];
        let named = filled_width(row);
        let fits = |other: &Row| other.width() >= named && filled_width(other) <= row.width();
        let fitting = below.iter().filter(|it| fits(it)).count();
        let fit_percent = 100 * fitting / below.len().max(1);
        let is_table =
            index <= MAX_TITLE_ROWS && fit_percent > 50 || title.is_none_or(|it| it.width() > 1);
        let is_doubtful = index > MAX_TITLE_ROWS || title.is_some_and(|it| it.line + 1 == row.line);
        let doubtful_title = self.rows.first().filter(|_| is_doubtful);
        is_table.then_some(Candidate {
            delimiter: self.delimiter,
            row,
            doubtful_title,
            fit_percent,
            later_header: later_header(&self.rows[index..]),
        })
    }
}
