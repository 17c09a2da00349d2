//! Translates between Connect's schemas and JSON Schema, with the `connect.*` keywords of
//! Confluent's converter.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use crate::data::parse;
use crate::data::print::Style;
use crate::{Field, Schema, Type, Value, View};

/// A recursive schema reaches this depth.
const MAX_DEPTH: usize = 64;
/// The most unlisted properties that become fields of one struct. They are searched one by one.
const MAX_UNLISTED: usize = 1024;
/// The most nulls that the items of an array get for each other's unlisted properties.
const MAX_ADDED_NULLS: usize = 1 << 16;

pub(super) struct Writer {
    pub(super) style: Style,
    /// Whether objects may have properties that the schema does not list.
    pub(super) is_open: bool,
}

impl Writer {
    fn nullable(&self, schema: &Schema) -> Json {
        let json = self.required(schema);
        if schema.is_optional() { json!({"oneOf": [{"type": "null"}, json]}) } else { json }
    }

    pub(super) fn required(&self, schema: &Schema) -> Json {
        let typed = |json: &str, connect: &str| json!({"type": json, "connect.type": connect});
        let is_number = self.style.numeric_decimals && schema.decimal_scale().is_some();
        let mut json = match schema.kind() {
            kind @ (Type::Bool | Type::String) => json!({"type": kind.name()}),
            kind @ (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64) => {
                typed("integer", kind.name())
            }
            Type::Float32 => typed("number", "float32"),
            Type::Float64 => typed("number", "float64"),
            Type::Bytes => typed(if is_number { "number" } else { "string" }, "bytes"),
            Type::Array(items) => json!({"type": "array", "items": self.nullable(items)}),
            Type::Map(keys, values) if *keys.kind() == Type::String => {
                let values = self.nullable(values);
                json!({"type": "object", "connect.type": "map", "additionalProperties": values})
            }
            Type::Map(..) => json!({"type": "array", "items": {"type": "array"}}),
            Type::Struct(fields) => self.object(fields),
            Type::Any => json!({}),
        };
        let default = schema.default_value().and_then(|value| {
            let mut text = Vec::new();
            self.style.write(View::new(Some(schema), value), &mut text);
            serde_json::from_slice::<Json>(&text).ok()
        });
        let parameters = BTreeMap::from_iter(schema.parameters().iter().cloned());
        let annotations = [
            ("title", json!(schema.name())),
            ("description", json!(schema.doc())),
            ("default", json!(default)),
            ("connect.version", json!(schema.version())),
            ("connect.parameters", json!(Some(parameters).filter(|it| !it.is_empty()))),
        ];
        for (key, value) in annotations.into_iter().filter(|(_, value)| !value.is_null()) {
            json[key] = value;
        }
        json
    }

    fn object(&self, fields: &[Field]) -> Json {
        let mut object = json!({"type": "object", "properties": {}});
        for (index, field) in fields.iter().enumerate() {
            let mut property = self.nullable(&field.schema);
            property["connect.index"] = json!(index);
            object["properties"][&*field.name] = property;
        }
        if !self.is_open {
            object["additionalProperties"] = json!(false);
        }
        object
    }
}

/// `None` for what Connect's schemas cannot express: recursion, unions of several types, free-form
/// objects, and references to other documents.
pub(super) fn read(text: &str) -> Option<Schema> {
    // Unlike serde's, this parser keeps the order of the properties.
    let document = parse::value(&text.into(), None).ok()?;
    let root = View::new(None, &document);
    Reader { root, references: BTreeMap::new() }.read(root, 0)
}

struct Reader<'a> {
    root: View<'a>,
    references: BTreeMap<&'a str, Schema>,
}

fn string<'a>(json: View<'a>, key: &str) -> Option<&'a str> {
    json.field(key)?.value.as_str()
}

/// The items of a keyword that takes one value or an array.
fn items<'a>(json: View<'a>, key: &str) -> &'a [Value] {
    match json.field(key).map(|it| it.value) {
        Some(Value::Array(items)) => items,
        Some(value) => std::slice::from_ref(value),
        None => &[],
    }
}

/// The only item of a union that is not null.
fn only_branch(union: &[Value]) -> Option<&Value> {
    let mut others = union
        .iter()
        .filter(|it| it.as_str().or(string(View::new(None, it), "type")) != Some("null"));
    others.next().filter(|_| others.next().is_none())
}

impl<'a> Reader<'a> {
    fn read(&mut self, json: View<'a>, depth: usize) -> Option<Schema> {
        let has = |key: &str| json.field(key).is_some();
        let shapes = ["$ref", "oneOf", "anyOf", "properties"].into_iter().filter(|it| has(it));
        let is_combined = shapes.count() > 1
            || ["allOf", "if", "patternProperties", "prefixItems"].into_iter().any(has);
        if depth == MAX_DEPTH || is_combined {
            return None;
        }
        if let Some(reference) = string(json, "$ref") {
            if !self.references.contains_key(reference) {
                let target =
                    reference.strip_prefix("#/")?.split('/').try_fold(self.root, View::field)?;
                let schema = self.read(target, depth + 1)?;
                self.references.insert(reference, schema);
            }
            return self.references.get(reference).cloned();
        }
        let keyword = ["oneOf", "anyOf", "type"].into_iter().find(|it| has(it))?;
        let union = items(json, keyword);
        let schema = match only_branch(union)? {
            Value::String(name) => Schema::new(self.kind(name, json, depth + 1)?),
            branch => self.read(View::new(None, branch), depth + 1)?,
        };
        Some(annotate(if union.len() > 1 { schema.optional() } else { schema }, json))
    }

    fn kind(&mut self, name: &str, json: View<'a>, depth: usize) -> Option<Type> {
        let others =
            json.field("additionalProperties").filter(|it| *it.value != Value::Bool(false));
        Some(match (name, string(json, "connect.type")) {
            ("array", _) => Type::Array(self.read(json.field("items")?, depth)?),
            ("object", _) => match (json.field("properties"), others) {
                (Some(properties), None) => {
                    Type::Struct(self.fields(properties, items(json, "required"), depth)?)
                }
                (None, Some(values)) => {
                    Type::Map(Schema::new(Type::String), self.read(values, depth)?)
                }
                _ => return None,
            },
            ("number", Some("float32")) => Type::Float32,
            ("number", None | Some("float64")) => Type::Float64,
            ("integer", None) => Type::Int64,
            (name, connect) => Type::primitive(connect.unwrap_or(name))?,
        })
    }

    fn fields(
        &mut self,
        properties: View<'a>,
        required: &[Value],
        depth: usize,
    ) -> Option<Vec<Field>> {
        let index = |property: View<'_>| property.field("connect.index")?.value.as_i64();
        let mut properties = Vec::from_iter(properties.fields());
        properties.sort_by_key(|(_, property)| index(*property).unwrap_or(i64::MAX));
        let fields = properties.into_iter().map(|(name, property)| {
            let schema = self.read(property, depth)?;
            // A converter writes every field, although it lists none as required.
            let is_present =
                index(property).is_some() || required.iter().any(|it| it.as_str() == Some(name));
            Some(Field::new(name, if is_present { schema } else { schema.optional() }))
        });
        fields.collect()
    }
}

fn annotate(mut schema: Schema, json: View<'_>) -> Schema {
    for (key, part) in json.fields() {
        schema = match (key, part.value) {
            ("title", Value::String(name)) => schema.named(name),
            ("description", Value::String(doc)) => schema.with_doc(doc),
            ("connect.version", Value::Int(it)) => {
                schema.with_version(i32::try_from(*it).unwrap_or(0))
            }
            ("connect.parameters", _) => part.fields().fold(schema, |schema, (key, it)| {
                schema.with_parameter(key, it.value.as_str().unwrap_or_default())
            }),
            _ => schema,
        };
    }
    match json.field("default").and_then(|it| parse::conform(it, &schema).ok()) {
        Some(default) => schema.with_default(default),
        None => schema,
    }
}

/// A schema that holds all of these plain `values` without loss. It differs from `schema` only in
/// the unlisted properties and the numbers that would be rounded, which are of [`Type::Any`].
pub(super) fn extended(schema: &Schema, values: &[&Value]) -> Schema {
    let any = || Schema::new(Type::Any).optional();
    let entries = || values.iter().flat_map(|it| View::new(None, it).fields());
    let kind = match schema.kind() {
        _ if values.is_empty() => return schema.clone(),
        Type::Array(item) => {
            let items = values.iter().flat_map(|it| match it {
                Value::Array(items) => items.as_slice(),
                _ => &[],
            });
            Type::Array(extended(item, &Vec::from_iter(items)))
        }
        Type::Map(keys, item) => {
            let items = Vec::from_iter(entries().map(|(_, it)| it.value));
            Type::Map(keys.clone(), extended(item, &items))
        }
        Type::Struct(listed) => {
            let mut given = BTreeMap::<_, Vec<_>>::new();
            entries().for_each(|(name, it)| given.entry(name).or_default().push(it.value));
            let mut fields = Vec::from_iter(listed.iter().map(|Field { name, schema }| {
                let values = given.remove(&**name).unwrap_or_default();
                Field::new(name.clone(), extended(schema, &values))
            }));
            let nulls = given.values().map(|it| values.len().saturating_sub(it.len()));
            if given.len() > MAX_UNLISTED || nulls.sum::<usize>() > MAX_ADDED_NULLS {
                return any();
            }
            fields.extend(given.into_keys().map(|name| Field::new(name, any())));
            if fields == *listed {
                return schema.clone();
            }
            return schema.clone().with_fields(fields).with_optional(schema.is_optional());
        }
        _ if values.iter().any(|it| is_rounded(it, schema)) => return any(),
        _ => return schema.clone(),
    };
    match kind == *schema.kind() {
        true => schema.clone(),
        false => Schema::new(kind).with_optional(schema.is_optional()),
    }
}

fn is_rounded(value: &Value, schema: &Schema) -> bool {
    let digits = match value {
        Value::Int(number) => number.to_string().into(),
        Value::Number(digits) => digits.clone(),
        _ => return false,
    };
    matches!(parse::exact_value(&digits, schema), Ok(None))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_survives_a_round_trip() {
        let text = Schema::new(Type::String);
        let schema = Schema::new(Type::Struct(vec![
            Field::new("n", Schema::new(Type::Int16).optional().with_default(7.into())),
            Field::new("price", Schema::decimal(2).with_default(Value::Bytes(vec![255].into()))),
            Field::new("days", Schema::new(Type::Array(Schema::date().optional()))),
            Field::new("tags", Schema::new(Type::Map(text.clone(), text.optional()))),
        ]));
        let writer = Writer { style: Style::READABLE, is_open: false };
        assert_eq!(read(&writer.required(&schema).to_string()), Some(schema));
    }

    #[test]
    fn local_references_are_followed_unless_they_have_no_single_type() {
        let with = |definition: Json| {
            let properties = json!({"a": {"$ref": "#/$defs/A"}});
            let defs = json!({"A": definition});
            read(&json!({"type": "object", "properties": properties, "$defs": defs}).to_string())
        };
        let schema = with(json!({"type": ["null", "integer"]})).unwrap();
        assert_eq!(schema.fields(), [Field::new("a", Schema::new(Type::Int64).optional())]);
        assert_eq!(with(json!({"type": ["string", "integer"]})), None);
        assert_eq!(with(json!({"type": "object"})), None);
        assert_eq!(with(json!({"type": "array", "items": {"$ref": "#/$defs/A"}})), None);
    }
}
