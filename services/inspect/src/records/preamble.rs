//! Finds the header of a table below a title, comments or other notes.

use super::header_row::{HeaderRow, Sample, filled_width, is_filled};
use super::rows::Row;

/// More lines than this are skipped unasked only if they are comments.
const MAX_NOTES: usize = 30;
/// Fewer rows below a line do not show that it is a header.
const MIN_ROWS: usize = 2;
/// What data has in place of a number that is missing.
const MISSING: [&str; 8] = ["-", "?", "n/a", "na", "nan", "none", "null", "unknown"];

/// A row that looks like the header, although it is not the first.
pub(super) struct LateHeader {
    pub(super) header: HeaderRow,
    /// Whether the lines above it cannot reasonably be data.
    pub(super) is_certain: bool,
    /// Whether it has text above a column of numbers or dates.
    pub(super) names_numbers: bool,
    pub(super) follows_comments: bool,
}

/// How to settle that `line` is the header.
pub(super) fn advice(line: usize) -> String {
    format!("if line {line} is the header, add --header-line {line} (header_line over HTTP)")
}

/// Takes the delimiter whose table begins first, because any other sees its rows as notes.
pub(super) fn find(samples: &[Sample]) -> Option<LateHeader> {
    let starts = samples.iter().filter_map(|sample| {
        let index = (0..sample.rows.len()).find(|it| starts_table(&sample.rows[*it..]))?;
        Some((sample.rows[index].line, index, sample))
    });
    let (line, index, sample) = starts.clone().min_by_key(|(line, ..)| *line)?;
    let (above, table) = sample.rows.split_at(index);
    let (previous, header) = (above.last()?, table.first()?);
    let has_rival = starts.filter(|it| it.0 == line).count() > 1
        || header.cells().any(|cell| cell.contains([';', '\t', '|']));
    if has_rival || is_number(header.cell(0)) {
        return None;
    }
    let width = filled_width(header);
    let follows_blank = previous.line + 1 < line;
    let is_note = |row: &Row| match filled_width(row) {
        _ if is_prose(row) => true,
        // The header itself may be written as a comment.
        filled if is_comment(row) && filled > width => row.width() != header.width(),
        filled if is_comment(row) => filled == 1 || row.width() < width,
        // Such as `Last updated,2027-01-31`.
        2 => follows_blank && width > 2 && !is_number(row.cell(0)),
        filled => filled == 1,
    };
    let follows_comments = above.iter().all(is_comment);
    let is_preamble = above.iter().all(is_note)
        && (follows_comments || above.len() <= MAX_NOTES && !names_numbers(above, 1));
    let names_numbers = names_numbers(table, 0);
    let stands_out = names_numbers || follows_blank || follows_comments;
    (stands_out || above.iter().all(|row| filled_width(row) < width)).then_some(LateHeader {
        header: HeaderRow::new(sample.delimiter, line),
        is_certain: is_preamble && stands_out && table.len() > MIN_ROWS,
        names_numbers,
        follows_comments,
    })
}

/// The line of a row that looks like a header, below the first of `rows`, which is taken for it.
/// A title or notes can be as wide as their table, but so is a row of units. Also returns whether
/// a blank line sets that row apart.
pub(super) fn second_header(rows: &[Row]) -> Option<(usize, bool)> {
    (1..rows.len().min(MAX_NOTES)).find_map(|index| {
        let (above, [row, below @ ..]) = rows.split_at(index) else { return None };
        let follows_blank = above.last()?.line + 1 < row.line;
        let begins_numbers = |position| {
            let count = |rows: &[Row], test: fn(&str) -> bool| {
                rows.iter().filter(|it| test(it.cell(position))).count()
            };
            let numbers = count(below, is_number);
            is_name(row.cell(position))
                && numbers >= MIN_ROWS
                && count(below, is_name) == 0
                && (follows_blank || numbers > index && count(&above[1..], is_number) == 0)
        };
        let is_header = !row.cells().any(is_number) && (0..row.width()).any(begins_numbers);
        is_header.then_some((row.line, follows_blank))
    })
}

/// Whether the first row names columns that the others fill. A few may be short, such as footnotes.
fn starts_table(rows: &[Row]) -> bool {
    let [header, below @ ..] = rows else { return false };
    let width = filled_width(header);
    let is_complete = |row: &Row| row.width() >= width;
    width > 1
        && !is_comment(header)
        && !is_prose(header)
        && below.iter().take(MIN_ROWS).all(is_complete)
        && below.iter().all(|row| filled_width(row) <= width)
        && 2 * below.iter().filter(|row| is_complete(row)).count() > below.len()
}

/// Whether the first row has text above a column of numbers, from the column `from` on.
fn names_numbers(rows: &[Row], from: usize) -> bool {
    let [header, below @ ..] = rows else { return false };
    header.cells().enumerate().skip(from).any(|(position, name)| {
        let cells = below.iter().map(|row| row.cell(position)).filter(|cell| is_filled(cell));
        let numbers = cells.clone().filter(|cell| is_number(cell)).count();
        is_name(name) && numbers >= MIN_ROWS && 2 * numbers > cells.count()
    })
}

fn is_name(cell: &str) -> bool {
    let is_missing = MISSING.iter().any(|it| it.eq_ignore_ascii_case(cell.trim()));
    is_filled(cell) && !is_number(cell) && !is_missing
}

/// Also true for a date or a time.
fn is_number(cell: &str) -> bool {
    let is_part = |letter: char| !letter.is_alphabetic() || "TZeE".contains(letter);
    !cell.starts_with(char::is_alphabetic)
        && cell.contains(char::is_numeric)
        && cell.chars().all(is_part)
}

pub(super) fn is_comment(row: &Row) -> bool {
    row.cell(0).starts_with('#')
}

/// Whether each delimiter is punctuation, which a space follows.
fn is_prose(row: &Row) -> bool {
    let mut later = row.cells().skip(1).filter(|cell| is_filled(cell)).peekable();
    later.peek().is_some() && later.all(|cell| cell.starts_with(' '))
}
