//! A command's buffered stdout. A closed pipe ends the command.

use std::borrow::Cow;
use std::io::{self, BufWriter, Stdout, Write};

use super::Stop;

/// The buffer size.
const BUFFER: usize = 64 << 10;

/// Buffered stdout. `?` converts its errors to a [`Stop`], and a closed pipe to [`Stop::Closed`].
#[derive(Debug)]
pub struct Out {
    // Not locked permanently: an in-process broker logs to stdout from its own threads.
    to: BufWriter<Stdout>,
    /// Whether a failure has been reported.
    failed: bool,
    /// Whether stdout carries JSON or YAML, in which plain text would be a syntax error.
    is_reserved: bool,
    /// Whether [errors](Self::error) go to stdout with the results, as in Kafka's tools.
    errors_on_stdout: bool,
    /// Whether [lines](Self::line) keep their control characters.
    is_verbatim: bool,
}

impl Out {
    pub(crate) fn new() -> Self {
        Self {
            to: BufWriter::with_capacity(BUFFER, io::stdout()),
            failed: false,
            is_reserved: false,
            errors_on_stdout: true,
            is_verbatim: false,
        }
    }

    /// Keeps control characters, for a script that passes the names in a list to another tool.
    pub(super) fn keep_verbatim(&mut self) {
        self.is_verbatim = true;
    }

    /// Writes a name that a client chose, on a line of its own.
    pub(crate) fn name(&mut self, name: &str) -> Result<(), Stop> {
        self.line(if self.is_verbatim { name.into() } else { printable(name) })
    }

    /// Reserves stdout for JSON or YAML: from now on, [lines](Self::line) go to stderr.
    pub(super) fn reserve(&mut self) {
        self.is_reserved = true;
    }

    /// Records a failure that was printed with the results. Kafka's tools still exit with 0 in that
    /// case; `ottla NAME` exits with 1.
    pub(crate) fn fail(&mut self) {
        self.failed = true;
    }

    /// Sends errors to stderr instead of stdout from now on. For commands that have no Kafka name,
    /// so that no existing script expects their errors on stdout.
    pub(crate) fn send_errors_to_stderr(&mut self) {
        self.errors_on_stdout = false;
    }

    /// Prints an error and records the [failure](Self::fail).
    pub(crate) fn error(&mut self, text: &str) -> Result<(), Stop> {
        self.fail();
        if self.errors_on_stdout {
            return self.line(text);
        }
        to_stderr(text);
        Ok(())
    }

    /// Whether a failure has been recorded.
    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    /// Writes a line of human-readable text.
    pub fn line(&mut self, text: impl AsRef<str>) -> Result<(), Stop> {
        if self.is_reserved {
            to_stderr(text.as_ref());
            return Ok(());
        }
        let text = text.as_ref();
        let text = if self.is_verbatim { text.into() } else { printable_lines(text) };
        self.to.write_all(text.as_bytes())?;
        self.to.write_all(b"\n")?;
        Ok(())
    }
}

impl Write for Out {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.to.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.to.flush()
    }
}

/// Writes a line to stderr, ignoring write errors.
fn to_stderr(text: &str) {
    _ = writeln!(io::stderr(), "{}", printable_lines(text.trim_matches('\n')));
}

/// Escapes the characters with which a name could control a terminal, or forge or reorder a row.
pub fn printable(text: &str) -> Cow<'_, str> {
    escaped(text, |_| false)
}

/// Escapes the characters that control a terminal, except line ends and tabs. JSON stays valid.
pub fn printable_lines(text: &str) -> Cow<'_, str> {
    escaped(text, |rest| rest.starts_with(['\n', '\t']) || rest.starts_with("\r\n"))
}

/// `keeps` gets the rest of the text from each such character on.
fn escaped(text: &str, keeps: fn(&str) -> bool) -> Cow<'_, str> {
    let (mut shown, mut done) = (String::new(), 0);
    for (at, found) in text.char_indices().filter(|(_, it)| is_unprintable(*it)) {
        if !keeps(&text[at..]) {
            shown.extend([&text[done..at], &format!("\\u{:04x}", u32::from(found))]);
            done = at + found.len_utf8();
        }
    }
    if done == 0 { text.into() } else { (shown + &text[done..]).into() }
}

/// Whether `c` is a control character, a line separator or a bidirectional control.
pub fn is_unprintable(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' | '\u{200e}' | '\u{200f}')
}

/// Writes all of `text` to stdout and flushes it.
pub fn write_stdout(text: &str) -> io::Result<()> {
    let mut to = io::stdout().lock();
    to.write_all(text.as_bytes())?;
    to.flush()
}

/// Pads [printable] `text` to `width` characters, like `%-15s`. Longer text is not truncated.
pub(crate) fn left(text: &str, width: usize) -> String {
    format!("{:<width$}", printable(text))
}

/// Returns the width of the widest of `cells`, but at least `min`.
pub(crate) fn widest<'a>(cells: impl IntoIterator<Item = &'a str>, min: usize) -> usize {
    cells.into_iter().map(|cell| printable(cell).chars().count()).max().unwrap_or(0).max(min)
}

/// Lays out a table, with two spaces between its columns.
pub(crate) fn aligned<const N: usize>(
    head: [&str; N],
    rows: impl IntoIterator<Item = [String; N]>,
) -> Vec<String> {
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; N] =
        std::array::from_fn(|at| widest(rows.iter().map(|row| row[at].as_str()), 0));
    let line = |row: &[String; N]| {
        let cells: Vec<_> = row.iter().zip(widths).map(|(cell, width)| left(cell, width)).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(line).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_neither_controls_the_terminal_nor_adds_a_row() {
        let rows = [["a\u{1b}[2J\nb".to_owned(), "1".to_owned()]];
        let lines = ["GROUP              LAG", r"a\u001b[2J\u000ab  1"];
        assert_eq!(aligned(["GROUP", "LAG"], rows), lines);
        assert_eq!(printable_lines("ü\t\r\n\r\u{9b}\u{202e}"), "ü\t\r\n\\u000d\\u009b\\u202e");
    }
}
