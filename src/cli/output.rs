//! The `--output` option of commands that print either text or JSON.

use serde_json::Value;

use super::Failure;
use super::config::print;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum Output {
    /// Human-readable text
    Table,
    /// Machine-readable JSON
    Json,
}

impl Output {
    /// Prints a result in this format.
    pub(super) fn print(self, text: &str, document: &Value) -> Result<(), Failure> {
        match self {
            Self::Table => print(text),
            Self::Json => print(&format!("{document:#}\n")),
        }
    }
}
