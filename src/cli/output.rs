//! `--output` of commands that have a text and a document.

use std::io;

use ottla_tools::kit::say;
use serde_json::Value;

use crate::cli::failure::Failure;

/// Writes to standard output; a reader that has gone away is no error.
pub(crate) fn print(text: &str) -> Result<(), Failure> {
    match say(text) {
        Err(source) if source.kind() != io::ErrorKind::BrokenPipe => {
            Err(Failure::Write { what: "standard output".to_owned(), source })
        }
        _ => Ok(()),
    }
}

/// How a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Output {
    /// For people
    Table,
    /// For programs
    Json,
}

impl Output {
    /// Prints a result in the form that was asked for.
    pub(crate) fn print(self, text: &str, document: &Value) -> Result<(), Failure> {
        match self {
            Self::Table => print(text),
            Self::Json => print(&format!("{document:#}\n")),
        }
    }
}
