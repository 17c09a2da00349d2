//! Tells sinks what the numbers and strings in a source's records mean, if those lack schemas.
//!
//! A record that a sink could misread has its encodings in a header. So nothing depends on when a
//! record was written, or on which worker or cluster reads it.

use std::collections::BTreeMap;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use crate::{Field, Record, Schema, Text, Type, Value};

/// Holds a topic's name and [`RowEncodings`], as a JSON array.
pub(crate) const HEADER: &str = "__ottla.encodings";

/// How the values of a field are written.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FieldEncoding {
    Plain,
    /// Only a sink's setting can say this.
    Seconds,
    Millis,
    Micros,
    Nanos,
    /// The bytes of a decimal with this scale.
    Decimal(i64),
    Base64,
    UrlSafe,
    Hex,
}

impl FieldEncoding {
    /// The sizes of timestamps that need no stated unit: as microseconds they span the years 1978
    /// to 9999, and as milliseconds they lie beyond.
    pub const EVIDENT_MICROS: Range<u64> = 253_402_300_800_000..253_402_300_800_000_000;

    /// The encoding for a value of `binary.handling.mode`.
    #[must_use]
    pub fn of_binary_mode(mode: &str) -> Self {
        match mode {
            "hex" => Self::Hex,
            "base64-url-safe" => Self::UrlSafe,
            _ => Self::Base64,
        }
    }

    pub(crate) fn of(schema: &Schema) -> Self {
        if let Type::Array(item) = schema.kind() {
            return Self::of(item);
        }
        match schema.name().and_then(|it| it.rsplit('.').next()) {
            Some("Time" | "Timestamp") => Self::Millis,
            Some("MicroTime" | "MicroTimestamp") => Self::Micros,
            Some("NanoTime" | "NanoTimestamp") => Self::Nanos,
            _ => schema.decimal_scale().map_or(Self::Plain, Self::Decimal),
        }
    }
}

/// The position of the row in the schema of a change event.
pub(crate) fn row_position(schema: &Schema) -> Option<usize> {
    schema.position("op").and(schema.position("after"))
}

pub(crate) fn row_fields(schema: &Schema) -> &[Field] {
    row_position(schema).map_or(schema, |it| &schema.fields()[it].schema).fields()
}

/// The encodings in a row.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowEncodings {
    binary: FieldEncoding,
    /// Without the plain fields. A key that is a single value has the empty name.
    fields: BTreeMap<String, FieldEncoding>,
}

impl RowEncodings {
    /// `schema` is that of a row, a key or a change event.
    pub(crate) fn new(schema: &Schema, binary: FieldEncoding) -> Self {
        let all = row_fields(schema).iter().map(|it| (&*it.name, FieldEncoding::of(&it.schema)));
        let all = all.chain([("", FieldEncoding::of(schema))]);
        let encoded = all.filter(|(_, it)| *it != FieldEncoding::Plain);
        Self { binary, fields: encoded.map(|(name, it)| (name.to_owned(), it)).collect() }
    }

    pub(crate) fn to_header(&self, topic: &str) -> Text {
        Text::from(serde_json::json!([topic, self]).to_string())
    }

    /// The header in which `record` states its own encodings.
    #[must_use]
    pub fn header(record: &Record) -> Option<&str> {
        match &record.headers.iter().rfind(|it| &*it.0 == HEADER)?.1.value {
            Value::String(text) => Some(text),
            _ => None,
        }
    }

    /// `None` for the header of another topic, which a stream processor may have passed on with
    /// other values.
    #[must_use]
    pub fn from_header(header: &str, topic: &str) -> Option<Self> {
        let (origin, row): (String, Self) = serde_json::from_str(header).ok()?;
        (origin == topic).then_some(row)
    }

    /// How the row has its bytes.
    #[must_use]
    pub fn binary(&self) -> FieldEncoding {
        self.binary
    }

    /// How the row has a time or a decimal.
    #[must_use]
    pub fn field(&self, name: &str) -> FieldEncoding {
        self.fields
            .get(name)
            .or_else(|| self.fields.get(""))
            .copied()
            .unwrap_or(FieldEncoding::Plain)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_hold_only_for_their_topic() {
        let schema = Schema::new(Type::Struct(vec![Field::new("price", Schema::decimal(2))]));
        let row = RowEncodings::new(&schema, FieldEncoding::Hex);
        let header = row.to_header("t");
        assert_eq!(RowEncodings::from_header(&header, "t").as_ref(), Some(&row));
        assert_eq!(RowEncodings::from_header(&header, "derived"), None);
    }
}
