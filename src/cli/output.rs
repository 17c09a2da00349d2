//! `--output` of commands that have a text and a document.

use serde_json::Value;

use super::Failure;
use super::config::print;

/// How a result is printed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Output {
    /// For people
    Table,
    /// For programs
    Json,
}

impl Output {
    /// Prints a result in the form that was asked for.
    pub(super) fn print(self, text: &str, document: &Value) -> Result<(), Failure> {
        match self {
            Self::Table => print(text),
            Self::Json => print(&format!("{document:#}\n")),
        }
    }
}
