//! The `--output` option of commands that print either text or JSON.

use std::io;

use ottla_tools::kit::{printable_lines, write_stdout};
use serde_json::Value;

use crate::failure::Failure;

/// Writes to stdout, with control characters escaped. A broken pipe is not an error.
pub fn print(text: &str) -> Result<(), Failure> {
    match write_stdout(&printable_lines(text)) {
        Err(source) if source.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::Write { what: "standard output".to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// Human-readable text
    Table,
    /// Machine-readable JSON
    Json,
}

impl Output {
    /// Prints a result in this format.
    pub(crate) fn print(self, text: &str, document: &Value) -> Result<(), Failure> {
        match self {
            Self::Table => print(text),
            Self::Json => print(&format!("{document:#}\n")),
        }
    }
}
