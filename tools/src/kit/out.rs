//! A command's buffered stdout. A closed pipe ends the command.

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
}

impl Out {
    pub(crate) fn new() -> Self {
        Self {
            to: BufWriter::with_capacity(BUFFER, io::stdout()),
            failed: false,
            is_reserved: false,
            errors_on_stdout: true,
        }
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
        self.to.write_all(text.as_ref().as_bytes())?;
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
    _ = writeln!(io::stderr(), "{}", text.trim_matches('\n'));
}

/// Writes all of `text` to stdout and flushes it.
pub fn write_stdout(text: &str) -> io::Result<()> {
    let mut to = io::stdout().lock();
    to.write_all(text.as_bytes())?;
    to.flush()
}

/// Pads `text` to `width` characters, like `%-15s`. Longer text is not truncated.
pub(crate) fn left(text: &str, width: usize) -> String {
    format!("{text:<width$}")
}

/// Returns the width of the widest of `cells`, but at least `min`.
pub(crate) fn widest<'a>(cells: impl IntoIterator<Item = &'a str>, min: usize) -> usize {
    cells.into_iter().map(|cell| cell.chars().count()).max().unwrap_or(0).max(min)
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
