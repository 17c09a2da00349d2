//! Connect's data model: values, their schemas, records, and their form as JSON.

pub(crate) mod parse;
pub(crate) mod print;
mod schema;
mod text;
mod value;

pub(crate) use schema::SchemaCache;
pub use schema::{Field, Schema, Type};
pub use text::Text;
pub use value::{Data, Value, View};

/// A record between a connector and the converters.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Record {
    /// The topic.
    pub topic: Text,
    /// The partition; `None` chooses it by the key.
    pub partition: Option<i32>,
    /// Milliseconds since the Unix epoch; `None` is the time of sending.
    pub timestamp: Option<i64>,
    /// The key.
    pub key: Data,
    /// The value; null is a tombstone.
    pub value: Data,
    /// The headers. Strings and bytes are written as they are, and other values as JSON.
    pub headers: Vec<(Text, Data)>,
}

impl Record {
    /// A record without a key.
    pub fn new(topic: impl Into<Text>, value: impl Into<Data>) -> Self {
        Self { topic: topic.into(), value: value.into(), ..Self::default() }
    }

    /// Sets the key.
    #[must_use]
    pub fn with_key(mut self, key: impl Into<Data>) -> Self {
        self.key = key.into();
        self
    }

    /// Adds a header.
    #[must_use]
    pub fn with_header(mut self, name: impl Into<Text>, value: impl Into<Data>) -> Self {
        self.headers.push((name.into(), value.into()));
        self
    }
}
