//! The error of a schema or a record, with the path of the field.

use std::fmt;

/// Parsers quote their input, which may be megabytes long.
const MAX_TEXT_BYTES: usize = 500;

/// Why a schema is invalid, or a value does not match it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaError {
    path: String,
    reason: String,
}

pub(crate) type Result<T> = std::result::Result<T, SchemaError>;

impl SchemaError {
    #[cold]
    pub(crate) fn new(reason: impl fmt::Display) -> Self {
        Self { path: String::new(), reason: shortened(reason.to_string()) }
    }

    /// Puts the enclosing field, key or index in front of the path.
    #[cold]
    pub(crate) fn within(self, field: impl fmt::Display) -> Self {
        let dot = if self.path.is_empty() { "" } else { "." };
        Self { path: shortened(format!("{field}{dot}{}", self.path)), ..self }
    }
}

pub(crate) fn fail<T>(reason: impl fmt::Display) -> Result<T> {
    Err(SchemaError::new(reason))
}

pub(crate) fn shortened(mut text: String) -> String {
    if text.len() > MAX_TEXT_BYTES {
        text.truncate(text.floor_char_boundary(MAX_TEXT_BYTES));
        text.push_str("...");
    }
    text
}

impl fmt::Display for SchemaError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.path.as_str() {
            "" => f.write_str(&self.reason),
            path => write!(f, "field {path}: {}", self.reason),
        }
    }
}

impl std::error::Error for SchemaError {}
