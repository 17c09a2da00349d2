//! Standard output of a command: buffered, and a closed pipe is the end of the command.

use std::io::{self, BufWriter, Stdout, Write};

use super::Stop;

/// Bytes gathered before they are written.
const BUFFER: usize = 64 << 10;

/// Standard output. An error of it turns into a [`Stop`] by `?`: a closed pipe into
/// [`Stop::Closed`].
#[derive(Debug)]
pub struct Out {
    // not locked for good: a broker in this process logs to it from its own threads
    to: BufWriter<Stdout>,
    /// Whether something was printed that did not work.
    failed: bool,
    /// Whether a program reads it, to which a sentence would be a syntax error.
    is_reserved: bool,
    /// Whether [errors](Self::error) stand among the results, as with Kafka's tools.
    holds_errors: bool,
}

impl Out {
    pub(crate) fn new() -> Self {
        Self {
            to: BufWriter::with_capacity(BUFFER, io::stdout()),
            failed: false,
            is_reserved: false,
            holds_errors: true,
        }
    }

    /// From now on it holds JSON or YAML alone: [lines](Self::line) go to standard error.
    pub(super) fn reserve(&mut self) {
        self.is_reserved = true;
    }

    /// Something did not work and was said among the results, as Kafka's tools do, which end with 0
    /// all the same. Called as `ottla NAME` the command ends with 1.
    pub fn fail(&mut self) {
        self.failed = true;
    }

    /// From now on errors go to standard error: for a command that no script of Kafka's time calls.
    pub fn keep_errors_out(&mut self) {
        self.holds_errors = false;
    }

    /// Says what did not work, and [fails](Self::fail).
    pub fn error(&mut self, text: &str) -> Result<(), Stop> {
        self.fail();
        if self.holds_errors {
            return self.line(text);
        }
        aside(text);
        Ok(())
    }

    /// Whether something did not work.
    pub(super) fn has_failed(&self) -> bool {
        self.failed
    }

    /// Writes a line for people.
    pub fn line(&mut self, text: impl AsRef<str>) -> Result<(), Stop> {
        if self.is_reserved {
            aside(text.as_ref());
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

/// Writes a line to standard error. The result does not depend on whether somebody reads it.
fn aside(text: &str) {
    _ = writeln!(io::stderr(), "{}", text.trim_matches('\n'));
}

/// Writes `text` to standard output, to the end.
pub fn say(text: &str) -> io::Result<()> {
    let mut to = io::stdout().lock();
    to.write_all(text.as_bytes())?;
    to.flush()
}

/// `text` and blanks up to `width` characters, as `%-15s` does; longer text stays whole.
pub fn left(text: &str, width: usize) -> String {
    format!("{text:<width$}")
}

/// The width of the widest of `cells`, at least `least`.
pub fn widest<'a>(cells: impl IntoIterator<Item = &'a str>, least: usize) -> usize {
    cells.into_iter().map(|cell| cell.chars().count()).max().unwrap_or(0).max(least)
}
