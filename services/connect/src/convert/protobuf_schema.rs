//! Translates between Connect's schemas and Protobuf's, with the types and field numbers of
//! Confluent's converter. What Protobuf cannot express goes into the option `confluent.field_meta`.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};

use super::{full_identifier, identifier};
use crate::{Error, Field, Result, Schema, Type};

pub(super) const DECIMAL: &str = "confluent.type.Decimal";
pub(super) const DATE: &str = "google.type.Date";
pub(super) const TIME: &str = "google.type.TimeOfDay";
pub(super) const TIMESTAMP: &str = "google.protobuf.Timestamp";

/// Connect's logical types, with their messages and the files that define those.
const LOGICAL: [(&str, &str, &str); 4] = [
    (Schema::DECIMAL, DECIMAL, "confluent/type/decimal.proto"),
    (Schema::DATE, DATE, "google/type/date.proto"),
    (Schema::TIME, TIME, "google/type/timeofday.proto"),
    (Schema::TIMESTAMP, TIMESTAMP, "google/protobuf/timestamp.proto"),
];
const DEFAULT_NAME: &str = "ConnectDefault1";
const PRECISION: &str = "connect.decimal.precision";
/// A recursive message reaches this depth.
const MAX_DEPTH: usize = 64;

/// How a scalar field holds null.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Nullables {
    Optional,
    Wrapper,
    /// It does not: readers see zero or the empty string.
    Zero,
}

/// The scalar type, and the message that wraps it.
fn scalar(kind: &Type) -> Option<(&'static str, &'static str)> {
    Some(match kind {
        Type::Bool => ("bool", "google.protobuf.BoolValue"),
        Type::Int8 | Type::Int16 | Type::Int32 => ("int32", "google.protobuf.Int32Value"),
        Type::Int64 => ("int64", "google.protobuf.Int64Value"),
        Type::Float32 => ("float", "google.protobuf.FloatValue"),
        Type::Float64 => ("double", "google.protobuf.DoubleValue"),
        Type::String => ("string", "google.protobuf.StringValue"),
        Type::Bytes => ("bytes", "google.protobuf.BytesValue"),
        Type::Array(_) | Type::Map(..) | Type::Struct(_) | Type::Any => return None,
    })
}

/// The only field of a wrapper such as `google.protobuf.Int32Value`.
pub(super) fn wrapped_field(message: &MessageDescriptor) -> Option<FieldDescriptor> {
    let is_wrapper = message.package_name() == "google.protobuf" && message.fields().len() == 1;
    is_wrapper.then(|| message.get_field_by_name("value")).flatten()
}

/// The key and the value of a map's entry. Unlike `map<>`, a list of entries can hold nulls.
pub(super) fn entry_fields(field: &FieldDescriptor) -> Option<[FieldDescriptor; 2]> {
    let Kind::Message(entry) = field.kind() else { return None };
    if !entry.name().ends_with("Entry")
        || entry.fields().len() != 2
        || !(field.is_map() || field.is_list())
    {
        return None;
    }
    Some([entry.get_field_by_name("key")?, entry.get_field_by_name("value")?])
}

/// The full name of the message for a whole key or value.
pub(super) fn message_name(schema: &Schema) -> String {
    let wrapper = scalar(schema.kind()).map(|(_, wrapper)| wrapper);
    full_identifier(wrapper.or(schema.name()).unwrap_or(DEFAULT_NAME))
}

/// Writes the `.proto` file for a key or value. `earlier` has its subject's versions, newest first.
pub(super) fn write(
    schema: &Schema,
    nullables: Nullables,
    earlier: &[MessageDescriptor],
) -> Result<String> {
    let fields = match schema.kind() {
        Type::Struct(fields) => fields.clone(),
        Type::Array(_) | Type::Map(..) => {
            return Err(Error::bad_record("Protobuf needs a struct: add HoistField"));
        }
        _ => vec![Field::new("value", schema.clone().with_optional(false))],
    };
    let full_name = message_name(schema);
    let (package, name) = full_name.rsplit_once('.').unwrap_or(("", &full_name));
    let mut writer = Writer { nullables, imports: BTreeSet::new() };
    let message = writer.message(name, &fields, earlier)?;
    let mut lines = vec!["syntax = \"proto3\";".to_owned()];
    lines.extend((!package.is_empty()).then(|| format!("package {package};")));
    lines.extend(writer.imports.iter().map(|file| format!("import \"{file}\";")));
    lines.extend(message);
    Ok(lines.join("\n") + "\n")
}

struct Writer {
    nullables: Nullables,
    imports: BTreeSet<&'static str>,
}

/// The names within a message: of its nested messages with their fields, and of its own fields.
type Scope = BTreeMap<String, Option<Vec<Field>>>;

/// Adds a nested message unless an equal one exists, and returns its name.
fn define(scope: &mut Scope, mut name: String, fields: &[Field]) -> String {
    while scope.get(&name).is_some_and(|other| other.as_deref() != Some(fields)) {
        name.insert(0, '_');
    }
    scope.insert(name.clone(), Some(fields.to_vec()));
    name
}

/// Generated code reads a field by its number. So a field keeps the number that it last had, and
/// a new one gets a number that no `earlier` version has used.
fn field_numbers(fields: &[Field], earlier: &[MessageDescriptor]) -> Vec<u32> {
    let mut used = BTreeSet::new();
    let mut known = BTreeMap::new();
    for field in earlier.iter().flat_map(|it| it.fields()) {
        if used.insert(field.number()) {
            known.entry(field.name().to_owned()).or_insert(field.number());
        }
    }
    let mut last = used.last().copied().unwrap_or(0);
    let number = |field: &Field| {
        known.get(&identifier(&field.name)).copied().unwrap_or_else(|| {
            last += 1;
            last
        })
    };
    fields.iter().map(number).collect()
}

impl Writer {
    /// Returns the lines of a message.
    fn message(
        &mut self,
        name: &str,
        fields: &[Field],
        earlier: &[MessageDescriptor],
    ) -> Result<Vec<String>> {
        let mut scope: Scope = fields.iter().map(|it| (identifier(&it.name), None)).collect();
        let mut lines = vec![format!("message {name} {{")];
        for (field, number) in fields.iter().zip(field_numbers(fields, earlier)) {
            lines.push(self.field(field, number, &mut scope)?);
        }
        for (name, fields) in scope {
            if let Some(fields) = fields {
                let nested = earlier.iter().flat_map(|it| it.child_messages());
                let nested = Vec::from_iter(nested.filter(|it| it.name() == name));
                let message = self.message(&name, &fields, &nested)?;
                lines.extend(message.iter().map(|line| format!("  {line}")));
            }
        }
        lines.push("}".to_owned());
        Ok(lines)
    }

    fn field(&mut self, field: &Field, number: u32, scope: &mut Scope) -> Result<String> {
        let name = identifier(&field.name);
        let (mut label, schema) = match field.schema.kind() {
            Type::Array(item) => ("repeated ", item),
            _ => ("", &field.schema),
        };
        let logical = LOGICAL.iter().find(|(connect, ..)| schema.name() == Some(*connect));
        let nullables = (schema.is_optional() && label.is_empty()).then_some(self.nullables);
        let kind = match (logical, scalar(schema.kind()), schema.kind()) {
            (Some(&(_, message, file)), ..) => {
                self.imports.insert(file);
                format!(".{message}")
            }
            (_, Some((_, wrapper)), _) if nullables == Some(Nullables::Wrapper) => {
                self.imports.insert("google/protobuf/wrappers.proto");
                format!(".{wrapper}")
            }
            (_, Some((scalar, _)), _) => {
                if nullables == Some(Nullables::Optional) {
                    label = "optional ";
                }
                scalar.to_owned()
            }
            (.., Type::Struct(fields)) => {
                let simple = schema.name().and_then(|it| it.rsplit('.').next());
                define(scope, simple.map_or_else(|| format!("{name}Message"), identifier), fields)
            }
            (.., Type::Map(keys, values)) if label.is_empty() => {
                label = "repeated ";
                let entry = [Field::new("key", keys.clone()), Field::new("value", values.clone())];
                define(scope, format!("{name}Entry"), &entry)
            }
            _ => return Err(Error::bad_record(format!("{name}: Protobuf cannot nest arrays"))),
        };
        let options = self.options(schema, schema.name().filter(|_| logical.is_none()));
        Ok(format!("  {label}{kind} {name} = {number}{options};"))
    }

    fn options(&mut self, schema: &Schema, logical_name: Option<&str>) -> String {
        let mut parameters = BTreeMap::new();
        for (key, value) in schema.parameters() {
            parameters
                .insert(if key == PRECISION { "precision" } else { key.as_str() }, value.as_str());
        }
        if matches!(schema.kind(), Type::Int8 | Type::Int16) {
            parameters.insert("connect.type", schema.kind().name());
        }
        if let Some(name) = logical_name {
            parameters.insert("connect.name", name);
        }
        if parameters.is_empty() {
            return String::new();
        }
        self.imports.insert("confluent/meta.proto");
        let entries = parameters.into_iter().map(|(key, value)| {
            let [key, value] = [key, value].map(|it| it.as_bytes().escape_ascii());
            format!("{{key: \"{key}\", value: \"{value}\"}}")
        });
        format!(" [(confluent.field_meta) = {{params: [{}]}}]", Vec::from_iter(entries).join(", "))
    }
}

/// The `params` of a field's `confluent.field_meta`.
fn parameters(field: &FieldDescriptor) -> Option<BTreeMap<String, String>> {
    let options = field.options();
    let (_, meta) =
        options.extensions().find(|(it, _)| it.full_name() == "confluent.field_meta")?;
    let params = meta.as_message()?.get_field_by_name("params")?;
    let entries = params.as_map()?.iter();
    entries
        .map(|(key, value)| Some((key.as_str()?.to_owned(), value.as_str()?.to_owned())))
        .collect()
}

/// Reads the messages of one schema.
#[derive(Default)]
pub(super) struct Reader {
    known: BTreeMap<String, Option<Schema>>,
}

impl Reader {
    /// `None` for a recursive message, which Connect's schemas cannot express.
    pub(super) fn message(&mut self, message: &MessageDescriptor, depth: usize) -> Option<Schema> {
        if let Some(known) = self.known.get(message.full_name()) {
            return known.clone();
        }
        let schema = match (message.full_name(), wrapped_field(message)) {
            _ if depth == MAX_DEPTH => None,
            // Unless the field declares a scale, each value has its own, which only text can keep.
            (DECIMAL, _) => Some(Schema::new(Type::String)),
            (DATE, _) => Some(Schema::date()),
            // Connect's types for times have only milliseconds.
            (TIME, _) => Some(Schema::new(Type::String).named(Schema::ISO_TIME)),
            (TIMESTAMP, _) => Some(Schema::new(Type::String).named(Schema::ISO_TIMESTAMP)),
            (_, Some(field)) => self.field(&field, depth + 1),
            (name, None) => {
                // Any field may be missing from the records of another version.
                let fields = message
                    .fields()
                    .map(|it| Some(Field::new(it.name(), self.field(&it, depth + 1)?.optional())));
                fields.collect::<Option<_>>().map(|it| Schema::new(Type::Struct(it)).named(name))
            }
        };
        self.known.insert(message.full_name().to_owned(), schema.clone());
        schema
    }

    fn field(&mut self, field: &FieldDescriptor, depth: usize) -> Option<Schema> {
        if depth < MAX_DEPTH
            && let Some([key, value]) = entry_fields(field)
        {
            let values = self.field(&value, depth + 1)?.optional();
            return Some(Schema::new(Type::Map(self.field(&key, depth + 1)?, values)));
        }
        let mut parameters = parameters(field).unwrap_or_default();
        let narrow = parameters.remove("connect.type").and_then(|it| Type::primitive(&it));
        let scale = parameters.get("scale").and_then(|it| it.parse::<i16>().ok());
        let mut schema = match field.kind() {
            Kind::Bool => Schema::new(Type::Bool),
            Kind::Int32 | Kind::Sint32 | Kind::Sfixed32 => Schema::new(Type::Int32),
            Kind::Int64 | Kind::Sint64 | Kind::Sfixed64 | Kind::Uint32 | Kind::Fixed32 => {
                Schema::new(Type::Int64)
            }
            Kind::Uint64 | Kind::Fixed64 => Schema::decimal(0),
            Kind::Float => Schema::new(Type::Float32),
            Kind::Double => Schema::new(Type::Float64),
            Kind::String | Kind::Enum(_) => Schema::new(Type::String),
            Kind::Bytes => Schema::new(Type::Bytes),
            Kind::Message(message) => match scale {
                Some(scale) if message.full_name() == DECIMAL => Schema::decimal(scale.into()),
                _ => self.message(&message, depth)?,
            },
        };
        if let (Type::Int32, Some(narrow @ (Type::Int8 | Type::Int16))) = (schema.kind(), narrow) {
            schema = Schema::new(narrow);
        }
        for (key, value) in &parameters {
            schema = match key.as_str() {
                "connect.name" => schema.named(value),
                "precision" => schema.with_parameter(PRECISION, value),
                _ => schema.with_parameter(key, value),
            };
        }
        Some(if field.is_list() { Schema::new(Type::Array(schema)) } else { schema })
    }
}
