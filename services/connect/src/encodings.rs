//! Tells sinks what the numbers and strings in a source's records mean, if those lack schemas.
//!
//! A source task notes in its report what its converter drops from each topic's first schema, and
//! never changes that. Every worker reads all reports. A record that the report does not describe
//! has its encodings in a header, so no sink depends on when a change happened.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

use crate::{Field, Record, Result, Schema, Text, Type, Value};

/// Holds a topic's name and [`RowEncodings`], as a JSON array.
pub(crate) const HEADER: &str = "__ottla.encodings";

/// How the values of a field are written.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum FieldEncoding {
    Plain,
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
    /// The encoding for a value of `binary.handling.mode`.
    #[must_use]
    pub fn of_binary_mode(mode: &str) -> Self {
        match mode {
            "hex" => Self::Hex,
            "base64-url-safe" => Self::UrlSafe,
            _ => Self::Base64,
        }
    }

    fn of(schema: &Schema) -> Self {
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

fn row_fields(schema: &Schema) -> &[Field] {
    row_position(schema).map_or(schema, |it| &schema.fields()[it].schema).fields()
}

/// The encodings in a row.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowEncodings {
    binary: FieldEncoding,
    /// Without the plain fields.
    fields: BTreeMap<String, FieldEncoding>,
}

impl Default for RowEncodings {
    fn default() -> Self {
        Self { binary: FieldEncoding::Base64, fields: BTreeMap::new() }
    }
}

impl RowEncodings {
    /// `schema` is that of a row, a key or a change event.
    pub(crate) fn new(schema: &Schema, binary: FieldEncoding) -> Self {
        let all = row_fields(schema).iter().map(|it| (&it.name, FieldEncoding::of(&it.schema)));
        let encoded = all.filter(|(_, it)| *it != FieldEncoding::Plain);
        Self { binary, fields: encoded.map(|(name, it)| (name.to_string(), it)).collect() }
    }

    pub(crate) fn describes(&self, schema: &Schema, binary: FieldEncoding) -> bool {
        let is_same = |it: &Field| self.field(&it.name) == FieldEncoding::of(&it.schema);
        self.binary == binary && row_fields(schema).iter().all(is_same)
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
        self.fields.get(name).copied().unwrap_or(FieldEncoding::Plain)
    }
}

/// The encodings of those records of a source in one topic that have no header.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TopicEncodings {
    /// Records with earlier timestamps may come from another producer or an earlier release.
    pub(crate) since: i64,
    pub(crate) row: RowEncodings,
}

impl TopicEncodings {
    pub(crate) fn entries(&self) -> usize {
        1 + self.row.fields.len()
    }

    /// The encodings of a record with this timestamp, if they are known.
    #[must_use]
    pub fn at(&self, timestamp: i64) -> Option<&RowEncodings> {
        (self.since <= timestamp).then_some(&self.row)
    }
}

/// A task's access to the reports of all tasks.
pub(crate) trait Reports: Send + Sync {
    /// What each source that has written `topic` reports about it.
    fn encodings(&self, topic: &str) -> Vec<TopicEncodings>;

    /// Whether the reports outlast the worker's process.
    fn is_durable(&self) -> bool;

    /// Waits until this worker has read all reports that are published by now.
    fn catch_up(&self) -> LocalBoxFuture<'_, Result<()>>;

    /// Writes the task's own report to the status topic now.
    fn publish(&self) -> LocalBoxFuture<'_, Result<()>>;
}

#[derive(Clone)]
pub(crate) struct ReportsHandle(pub(crate) Arc<dyn Reports>);

// The public `Config` holds a handle, and must keep these traits. A handle only reads.
impl std::panic::UnwindSafe for ReportsHandle {}
impl std::panic::RefUnwindSafe for ReportsHandle {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encodings_hold_only_for_their_time_and_their_topic() {
        let schema = Schema::new(Type::Struct(vec![Field::new("price", Schema::decimal(2))]));
        let row = RowEncodings::new(&schema, FieldEncoding::Hex);
        let header = row.to_header("t");
        assert_eq!(RowEncodings::from_header(&header, "t").as_ref(), Some(&row));
        assert_eq!(RowEncodings::from_header(&header, "derived"), None);
        let topic = TopicEncodings { since: 10, row };
        let found = [9, 10].map(|time| topic.at(time).map(|it| it.field("price")));
        assert_eq!(found, [None, Some(FieldEncoding::Decimal(2))]);
    }
}
