//! Tells sinks what the numbers and strings in a source's records mean, if those lack schemas.
//!
//! A source task notes in its report what its converter drops from each schema, and since when that
//! holds. Every worker reads all reports, so the records themselves need not change.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::LocalBoxFuture;
use serde::{Deserialize, Serialize};

use crate::{Result, Schema, Type};

/// A field whose encoding changes more often is shared by several tables, and counts as unknown.
const MAX_PERIODS: usize = 8;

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

/// Encodings, each with the timestamp of its first record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Periods(Vec<(i64, FieldEncoding)>);

impl Periods {
    fn note(&mut self, encoding: FieldEncoding, timestamp: i64) -> bool {
        let is_new = self.0.len() <= MAX_PERIODS && self.0.last().is_none_or(|it| it.1 != encoding);
        self.0.extend(is_new.then_some((timestamp, encoding)));
        is_new
    }

    fn at(&self, timestamp: i64) -> Option<FieldEncoding> {
        let (_, encoding) = self.0.iter().rfind(|it| it.0 <= timestamp)?;
        (self.0.len() <= MAX_PERIODS).then_some(*encoding)
    }
}

/// The encodings in the rows of one topic.
#[doc(hidden)]
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TopicEncodings {
    binary: Periods,
    /// Without the fields that have always been plain.
    fields: BTreeMap<String, Periods>,
}

impl TopicEncodings {
    /// Notes the schema of a row or a change event, and says whether that has added anything.
    pub(crate) fn note(&mut self, schema: &Schema, binary: FieldEncoding, timestamp: i64) -> bool {
        let after = schema.position("op").and(schema.position("after"));
        let row = after.map_or(schema, |it| &schema.fields()[it].schema);
        let start = self.binary.0.first().map(|it| (it.0, FieldEncoding::Plain));
        let mut has_changed = self.binary.note(binary, timestamp);
        for field in row.fields() {
            let encoding = FieldEncoding::of(&field.schema);
            if let Some(periods) = self.fields.get_mut(&*field.name) {
                has_changed |= periods.note(encoding, timestamp);
            } else if encoding != FieldEncoding::Plain {
                let periods = start.into_iter().chain([(timestamp, encoding)]).collect();
                self.fields.insert(field.name.to_string(), Periods(periods));
                has_changed = true;
            }
        }
        has_changed
    }

    pub(crate) fn entries(&self) -> usize {
        1 + self.fields.len()
    }

    /// How the record with this timestamp has its bytes, if that is known.
    #[must_use]
    pub fn binary(&self, timestamp: i64) -> Option<FieldEncoding> {
        self.binary.at(timestamp)
    }

    /// How the record with this timestamp has a time or a decimal, if that is known.
    #[must_use]
    pub fn field(&self, name: &str, timestamp: i64) -> Option<FieldEncoding> {
        match self.fields.get(name) {
            Some(periods) => periods.at(timestamp),
            None => self.binary(timestamp).and(Some(FieldEncoding::Plain)),
        }
    }
}

/// A task's access to the reports of all tasks.
pub(crate) trait Reports: Send + Sync {
    /// What each source that has written `topic` reports about it.
    fn encodings(&self, topic: &str) -> Vec<TopicEncodings>;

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
    use crate::Field;

    #[test]
    fn a_record_has_the_encoding_of_its_time() {
        let mut topic = TopicEncodings::default();
        let text = Schema::new(Type::String);
        for (time, price) in [(10, text.clone()), (20, Schema::decimal(2)), (30, text)] {
            let row = Schema::new(Type::Struct(vec![Field::new("price", price)]));
            assert!(topic.note(&row, FieldEncoding::Hex, time));
            assert!(!topic.note(&row, FieldEncoding::Hex, time + 1));
        }
        let plain = Some(FieldEncoding::Plain);
        let found = [9, 19, 20, 30].map(|time| topic.field("price", time));
        assert_eq!(found, [None, plain, Some(FieldEncoding::Decimal(2)), plain]);
    }
}
