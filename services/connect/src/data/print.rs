//! Writes values and schemas in the format of Kafka's `JsonConverter`.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;

use super::{Field, Schema, Type, Value, View};

/// The options of the JSON converter.
#[derive(Clone, Copy, Default)]
pub(crate) struct Style {
    pub(crate) numeric_decimals: bool,
    pub(crate) replaces_null: bool,
}

impl Style {
    pub(crate) const READABLE: Self = Self { numeric_decimals: true, replaces_null: false };

    pub(crate) fn write(self, view: View<'_>, out: &mut Vec<u8>) {
        let View { schema, value } = view;
        match value {
            Value::Null => {
                let replaced = schema.filter(|it| self.replaces_null || !it.is_optional());
                match replaced.and_then(Schema::default_value) {
                    Some(default) => self.write(View::new(schema, default), out),
                    None => out.extend_from_slice(b"null"),
                }
            }
            Value::Bool(it) => out.extend_from_slice(if *it { b"true" } else { b"false" }),
            Value::Int(it) => out.extend_from_slice(itoa::Buffer::new().format(*it).as_bytes()),
            Value::Float(it) => float(*it, schema, out),
            Value::Number(digits) => out.extend_from_slice(digits.as_bytes()),
            Value::String(text) => string(text, out),
            Value::Bytes(bytes) => {
                let scale =
                    schema.filter(|_| self.numeric_decimals).and_then(Schema::decimal_scale);
                match scale.and_then(|scale| value.to_decimal(scale)) {
                    Some(number) => out.extend_from_slice(number.to_plain_string().as_bytes()),
                    None => string(&BASE64_STANDARD.encode(bytes), out),
                }
            }
            Value::Array(items) => list(*b"[]", items, out, |item, out| {
                self.write(View::new(view.item_schema(), item), out);
            }),
            Value::Map(entries) => self.map(view, entries, out),
            Value::Struct(values) => {
                let Some(schema) = schema else {
                    return list(*b"[]", values, out, |it, out| {
                        self.write(View::new(None, it), out)
                    });
                };
                let fields = schema.fields().iter().zip(schema.json_keys()).zip(values);
                list(*b"{}", fields, out, |((field, key), value), out| {
                    out.extend_from_slice(key);
                    self.write(View::new(Some(&field.schema), value), out);
                });
            }
        }
    }

    /// A map is an object if its keys are strings, and otherwise an array of pairs.
    fn map(self, view: View<'_>, entries: &[(Value, Value)], out: &mut Vec<u8>) {
        let keys = match view.schema.map(Schema::kind) {
            Some(Type::Map(keys, _)) => Some(keys),
            _ => None,
        };
        let is_object = keys.is_none_or(|it| *it.kind() == Type::String)
            && entries.iter().all(|(key, _)| key.as_str().is_some());
        list(if is_object { *b"{}" } else { *b"[]" }, entries, out, |(key, value), out| {
            out.extend((!is_object).then_some(b'['));
            self.write(View::new(keys, key), out);
            out.push(if is_object { b':' } else { b',' });
            self.write(View::new(view.item_schema(), value), out);
            out.extend((!is_object).then_some(b']'));
        });
    }
}

fn list<T>(
    [open, close]: [u8; 2],
    items: impl IntoIterator<Item = T>,
    out: &mut Vec<u8>,
    mut write: impl FnMut(T, &mut Vec<u8>),
) {
    out.push(open);
    for (index, item) in items.into_iter().enumerate() {
        if index > 0 {
            out.push(b',');
        }
        write(item, out);
    }
    out.push(close);
}

fn scalar(value: impl serde::Serialize, out: &mut Vec<u8>) {
    serde_json::to_writer(out, &value).expect("a vector accepts every write");
}

fn string(text: &str, out: &mut Vec<u8>) {
    scalar(text, out);
}

fn float(number: f64, schema: Option<&Schema>, out: &mut Vec<u8>) {
    match number {
        f64::INFINITY => string("Infinity", out),
        f64::NEG_INFINITY => string("-Infinity", out),
        _ if number.is_nan() => string("NaN", out),
        _ if schema.is_some_and(|it| *it.kind() == Type::Float32) => scalar(number as f32, out),
        _ => scalar(number, out),
    }
}

pub(super) fn key(field: &Field) -> Vec<u8> {
    let mut out = Vec::new();
    string(&field.name, &mut out);
    out.push(b':');
    out
}

/// Starts a further member of an object.
fn member<'a>(name: &str, out: &'a mut Vec<u8>) -> &'a mut Vec<u8> {
    out.extend_from_slice(format!(",\"{name}\":").as_bytes());
    out
}

pub(super) fn schema(schema: &Schema) -> Vec<u8> {
    let mut text = format!("{{\"type\":\"{}\"", schema.kind().name()).into_bytes();
    let out = &mut text;
    match schema.kind() {
        Type::Array(items) => member("items", out).extend(items.json()),
        Type::Map(keys, values) => {
            member("keys", out).extend(keys.json());
            member("values", out).extend(values.json());
        }
        Type::Struct(fields) => list(*b"[]", fields, member("fields", out), |field, out| {
            out.extend(field.schema.json());
            out.pop();
            string(&field.name, member("field", out));
            out.push(b'}');
        }),
        _ => {}
    }
    scalar(schema.is_optional(), member("optional", out));
    if let Some(name) = schema.name() {
        string(name, member("name", out));
    }
    if let Some(version) = schema.version() {
        scalar(version, member("version", out));
    }
    if let Some(doc) = schema.doc() {
        string(doc, member("doc", out));
    }
    if !schema.parameters().is_empty() {
        list(*b"{}", schema.parameters(), member("parameters", out), |(key, value), out| {
            string(key, out);
            out.push(b':');
            string(value, out);
        });
    }
    if let Some(default) = schema.default_value() {
        View::new(Some(schema), default).write_json(member("default", out));
    }
    text.push(b'}');
    text
}
