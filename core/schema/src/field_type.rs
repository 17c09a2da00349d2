//! What a schema says about a top-level field, as far as the cells of a table need it.

use prost_reflect::{Kind, MessageDescriptor};
use serde_json::Value;

/// How many references and branches of a JSON Schema are followed for one field.
const MAX_BRANCHES: usize = 64;

/// How a field is written in JSON. A union has the first of these that one of its branches has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum FieldKind {
    /// As a string.
    #[default]
    Text,
    /// As any number, a boolean, an array or an object.
    Literal,
    /// As a whole number.
    Integer,
    /// As a date in ISO 8601.
    Date,
    /// As a date and a time without a zone.
    LocalTime,
    /// As a date and a time with a zone.
    Instant,
}

/// The type of a field.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FieldType {
    /// How its values are written.
    pub kind: FieldKind,
    /// Whether it may be null.
    pub is_nullable: bool,
}

impl FieldType {
    /// The type of a union, in which `None` stands for null.
    pub(crate) fn of_union(branches: &[Option<FieldKind>]) -> Self {
        let kind = branches.iter().flatten().min().copied().unwrap_or_default();
        Self { kind, is_nullable: branches.contains(&None) }
    }

    pub(crate) fn in_protobuf(message: &MessageDescriptor, name: &str) -> Option<Self> {
        let field = message.get_field_by_name(name).or(message.get_field_by_json_name(name))?;
        let kind = match field.kind() {
            _ if field.is_list() => FieldKind::Literal,
            Kind::String | Kind::Bytes => FieldKind::Text,
            Kind::Message(it) if it.full_name() == "google.protobuf.StringValue" => FieldKind::Text,
            Kind::Message(it) if it.full_name() == "google.protobuf.Timestamp" => {
                FieldKind::Instant
            }
            Kind::Message(_) | Kind::Enum(_) | Kind::Bool | Kind::Float | Kind::Double => {
                FieldKind::Literal
            }
            _ => FieldKind::Integer,
        };
        Some(Self { kind, is_nullable: kind == FieldKind::Text && field.supports_presence() })
    }

    pub(crate) fn in_json_schema(root: &Value, name: &str) -> Option<Self> {
        let field = branches(root, root).into_iter().find_map(|it| it["properties"].get(name))?;
        let all = branches(root, field);
        let text = match all.iter().find_map(|schema| schema["format"].as_str()) {
            Some("date") => FieldKind::Date,
            Some("date-time") => FieldKind::Instant,
            _ => FieldKind::Text,
        };
        let names = all.into_iter().flat_map(|schema| match &schema["type"] {
            Value::Array(names) => names.as_slice(),
            name => std::slice::from_ref(name),
        });
        let kinds = names.filter_map(Value::as_str).map(|name| match name {
            "null" => None,
            "string" => Some(text),
            "integer" => Some(FieldKind::Integer),
            _ => Some(FieldKind::Literal),
        });
        Some(Self::of_union(&kinds.collect::<Vec<_>>()))
    }
}

/// The names of the top-level fields of a JSON Schema.
pub(crate) fn names_in_json_schema(root: &Value) -> Vec<String> {
    let objects = branches(root, root).into_iter().filter_map(|it| it["properties"].as_object());
    objects.flat_map(|it| it.keys().cloned()).collect()
}

/// A JSON Schema, and those in the same document that it refers to or combines.
fn branches<'a>(root: &'a Value, schema: &'a Value) -> Vec<&'a Value> {
    let mut found = vec![schema];
    for index in 0..MAX_BRANCHES {
        let Some(&schema) = found.get(index) else { break };
        found.extend(schema["$ref"].as_str().and_then(|it| root.pointer(it.strip_prefix('#')?)));
        for keyword in ["oneOf", "anyOf", "allOf"] {
            found.extend(schema[keyword].as_array().into_iter().flatten().take(MAX_BRANCHES));
        }
    }
    found
}
