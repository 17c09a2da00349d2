//! What stands for a large (TOAST) value that an update left unchanged, and so did not log.
//!
//! The source writes it in the form of the column's type, and the sink keeps the old value.

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use md5::{Digest, Md5};
use ottla_connect::{Schema, Setting, Text, Type, Value};

pub(crate) const KEY: &str = "unavailable.value.placeholder";
pub(crate) const SETTING: Setting =
    Setting::string(KEY, "Stands for a large value that an update did not change")
        .default("__debezium_unavailable_value")
        .aliases(&["toasted.value.placeholder"]);
/// The header of the delete event of a key change.
pub(crate) const NEW_KEY: &str = "__debezium.newkey";
/// The header of the create event of a key change.
pub(crate) const OLD_KEY: &str = "__debezium.oldkey";
/// The header of each event of a table that has been read more than once: when its latest snapshot
/// began, in milliseconds. A higher one makes all earlier rows void.
pub(crate) const GENERATION: &str = "__ottla.generation";
/// The header of a change whose result a snapshot is going to bring, so that a copy can skip it.
pub(crate) const STALE: &str = "__ottla.stale";

pub(crate) struct Placeholder {
    text: Text,
    base64: String,
    uuid: String,
    /// The form of an `hstore` as JSON.
    pub(crate) object: String,
}

impl Placeholder {
    pub(crate) fn new(text: &str) -> Self {
        let uuid = uuid::Builder::from_md5_bytes(Md5::digest(text).into()).into_uuid().to_string();
        let object = serde_json::json!({ text: text }).to_string();
        Self { text: text.into(), base64: BASE64_STANDARD.encode(text), uuid, object }
    }

    /// The placeholder as a value of `schema`.
    pub(crate) fn value(&self, schema: &Schema) -> Value {
        let each_byte = |form: fn(u8) -> Value| Value::Array(self.text.bytes().map(form).collect());
        match schema.kind() {
            Type::String if schema.name() == Some("io.debezium.data.Uuid") => (&*self.uuid).into(),
            Type::String => self.text.clone().into(),
            Type::Bytes => Bytes::copy_from_slice(self.text.as_bytes()).into(),
            Type::Map(key, value) => Value::Map(vec![(self.value(key), self.value(value))]),
            Type::Array(item) => match item.kind() {
                Type::Int16 | Type::Int32 | Type::Int64 => each_byte(|it| Value::Int(it.into())),
                Type::Float32 | Type::Float64 => each_byte(|it| Value::Float(it.into())),
                Type::Bool => Value::Array(self.bits().collect()),
                _ => Value::Array(vec![self.value(item)]),
            },
            Type::Struct(fields) => {
                Value::Struct(fields.iter().map(|it| self.value(&it.schema)).collect())
            }
            Type::Float32 | Type::Float64 => Value::Float(f64::NAN),
            _ => Value::Int(0),
        }
    }

    fn bits(&self) -> impl Iterator<Item = Value> {
        self.text.bytes().flat_map(|byte| (0..8).map(move |bit| Value::Bool(byte >> bit & 1 == 1)))
    }

    /// Whether `value` is one of the placeholder's forms, with or without its schema.
    pub(crate) fn matches(&self, value: &Value) -> bool {
        let is_byte = |(item, byte): (&Value, u8)| match item {
            Value::Int(number) => *number == i64::from(byte),
            Value::Float(number) => *number == f64::from(byte),
            Value::Number(digits) => digits.parse() == Ok(f64::from(byte)),
            _ => false,
        };
        match value {
            _ if self.text.is_empty() => false,
            Value::String(it) => {
                [&*self.text, &self.base64, &self.uuid, &self.object].contains(&&**it)
            }
            Value::Bytes(bytes) => bytes == self.text.as_bytes(),
            Value::Struct(fields) => fields.iter().any(|it| self.matches(it)),
            Value::Map(pairs) => pairs.iter().any(|(key, value)| {
                (key == value || matches!(key.as_str(), Some("wkb" | "value")))
                    && self.matches(value)
            }),
            Value::Array(items) => match items.as_slice() {
                [item] => self.matches(item),
                [Value::Bool(_), ..] => items.iter().cloned().eq(self.bits()),
                _ => {
                    items.len() == self.text.len()
                        && items.iter().zip(self.text.bytes()).all(is_byte)
                }
            },
            _ => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_sink_recognises_every_form_that_the_source_writes() {
        let placeholder = Placeholder::new("unavailable");
        for item in [Type::String, Type::Bytes, Type::Int16, Type::Float64, Type::Bool] {
            let array = Schema::new(Type::Array(Schema::new(item)));
            assert!(placeholder.matches(&placeholder.value(&array)));
        }
        for value in ["available".into(), Value::Array(Vec::new()), Value::Null] {
            assert!(!placeholder.matches(&value));
        }
    }
}
