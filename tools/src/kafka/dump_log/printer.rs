//! Prints dump lines in Kafka's format, or as JSON objects with a `type` field.

use std::io::{self, Write};

use serde_json::{Map, Value};

/// The output of a dump.
pub(super) struct Printer<'a> {
    pub(super) to: &'a mut dyn Write,
    pub(super) is_json: bool,
}

/// A field name and its value.
pub(super) type Field = (&'static str, Value);

impl Printer<'_> {
    /// Prints a line of fields.
    pub(super) fn entry(&mut self, kind: &str, fields: &[Field]) -> io::Result<()> {
        if self.is_json {
            let fields = fields.iter().cloned().chain([("type", kind.into())]);
            let object: Map<_, _> = fields.map(|(name, value)| (name.to_owned(), value)).collect();
            return writeln!(self.to, "{}", Value::Object(object));
        }
        for (at, (name, value)) in fields.iter().enumerate() {
            let gap = if at == 0 { "" } else { " " };
            match value {
                Value::String(text) => write!(self.to, "{gap}{name}: {text}")?,
                value => write!(self.to, "{gap}{name}: {value}")?,
            }
        }
        writeln!(self.to)
    }

    /// Prints `text`, or `fields` in JSON mode.
    pub(super) fn sentence(&mut self, text: &str, kind: &str, fields: &[Field]) -> io::Result<()> {
        if self.is_json { self.entry(kind, fields) } else { writeln!(self.to, "{text}") }
    }

    /// Converts an optional number. In text mode it is formatted as Java's `OptionalLong`.
    pub(super) fn optional(&self, number: Option<i64>) -> Value {
        match number {
            _ if self.is_json => number.into(),
            Some(number) => format!("OptionalLong[{number}]").into(),
            None => "OptionalLong.empty".into(),
        }
    }
}
