//! Translates between Connect's schemas and Avro's, with the `connect.*` properties of Confluent's
//! converter.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::{full_identifier, identifier};
use crate::data::parse;
use crate::{Field, Schema, Type, Value, View};

const DEFAULT_NAME: &str = "io.confluent.connect.avro.ConnectDefault";
const MAP_ENTRY: &str = "io.confluent.connect.avro.MapEntry";

/// Avro's logical types with their names in Connect, or else in Debezium.
const LOGICAL: [(&str, &str); 10] = [
    ("decimal", Schema::DECIMAL),
    ("date", Schema::DATE),
    ("time-millis", Schema::TIME),
    ("timestamp-millis", Schema::TIMESTAMP),
    ("time-micros", "io.debezium.time.MicroTime"),
    ("timestamp-micros", "io.debezium.time.MicroTimestamp"),
    ("timestamp-nanos", "io.debezium.time.NanoTimestamp"),
    ("local-timestamp-millis", "io.debezium.time.Timestamp"),
    ("local-timestamp-micros", "io.debezium.time.MicroTimestamp"),
    ("uuid", "io.debezium.data.Uuid"),
];

/// The default as Avro writes it. Its type must be the first of a union.
fn default_of(schema: &Schema) -> Option<Json> {
    has_default(schema).then(|| match schema.default_value() {
        Some(Value::Bytes(bytes)) => json!(String::from_iter(bytes.iter().map(|it| *it as char))),
        value => to_json(View::new(Some(schema), value.unwrap_or(&Value::Null))),
    })
}

pub(super) fn has_default(schema: &Schema) -> bool {
    match schema.default_value() {
        Some(Value::Bool(_) | Value::Int(_) | Value::String(_) | Value::Bytes(_)) => true,
        Some(Value::Float(number)) => number.is_finite(),
        _ => false,
    }
}

fn to_json(view: View<'_>) -> Json {
    let mut text = Vec::new();
    view.write_json(&mut text);
    serde_json::from_slice(&text).unwrap_or_default()
}

pub(super) fn record_name(schema: &Schema) -> String {
    full_identifier(schema.name().unwrap_or(DEFAULT_NAME))
}

/// Writes a schema. Holds the records defined so far, which Avro refers to by name.
#[derive(Default)]
pub(super) struct Writer(BTreeMap<String, Vec<Field>>);

impl Writer {
    fn nullable(&mut self, schema: &Schema) -> Json {
        match self.required(schema) {
            avro if !schema.is_optional() => avro,
            avro if has_default(schema) => json!([avro, "null"]),
            avro => json!(["null", avro]),
        }
    }

    pub(super) fn required(&mut self, schema: &Schema) -> Json {
        let mut avro = match schema.kind() {
            kind @ (Type::Int8 | Type::Int16) => {
                json!({"type": "int", "connect.type": kind.name()})
            }
            Type::Int32 => json!({"type": "int"}),
            Type::Int64 => json!({"type": "long"}),
            Type::Array(items) => json!({"type": "array", "items": self.nullable(items)}),
            Type::Map(keys, values) if *keys.kind() == Type::String && !keys.is_optional() => {
                json!({"type": "map", "values": self.nullable(values)})
            }
            Type::Map(keys, values) => {
                let pair = [Field::new("key", keys.clone()), Field::new("value", values.clone())];
                json!({"type": "array", "items": self.record(MAP_ENTRY, &pair)})
            }
            Type::Struct(fields) => self.record(&record_name(schema), fields),
            kind => json!({"type": kind.name()}),
        };
        let Some(object) = avro.as_object_mut() else { return avro };
        let parameters = BTreeMap::from_iter(schema.parameters().iter().cloned());
        let logical = LOGICAL[..4].iter().find(|(_, name)| schema.name() == Some(name));
        let precision =
            schema.parameter("connect.decimal.precision").and_then(|it| it.parse().ok());
        let properties = [
            ("connect.name", json!(schema.name())),
            ("connect.version", json!(schema.version())),
            ("connect.doc", json!(schema.doc())),
            ("connect.default", json!(default_of(schema))),
            ("connect.parameters", json!(Some(parameters).filter(|it| !it.is_empty()))),
            ("logicalType", json!(logical.map(|(avro, _)| avro))),
            ("scale", json!(schema.decimal_scale())),
            ("precision", json!(schema.decimal_scale().map(|_| precision.unwrap_or(64)))),
        ];
        let present = properties.into_iter().filter(|(_, value)| !value.is_null());
        object.extend(present.map(|(key, value)| (key.to_owned(), value)));
        if object.len() == 1 { avro["type"].take() } else { avro }
    }

    fn record(&mut self, wanted: &str, fields: &[Field]) -> Json {
        let mut name = wanted.to_owned();
        for number in 2.. {
            match self.0.get(&name) {
                Some(defined) if defined == fields => return json!(name),
                Some(_) => name = format!("{wanted}{number}"),
                None => break,
            }
        }
        self.0.insert(name.clone(), fields.to_vec());
        let fields = fields.iter().map(|Field { name, schema }| {
            let mut field = json!({"name": identifier(name), "type": self.nullable(schema)});
            if schema.is_optional() || has_default(schema) {
                field["default"] = json!(default_of(schema));
            }
            field
        });
        let mut record = json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)});
        if let Some((namespace, name)) = name.rsplit_once('.') {
            (record["namespace"], record["name"]) = (json!(namespace), json!(name));
        }
        record
    }
}

/// Reads a schema. Holds the named types defined so far.
#[derive(Default)]
pub(super) struct Reader(BTreeMap<String, Schema>);

impl Reader {
    /// `None` for what Connect's schemas cannot express: recursion.
    pub(super) fn read(&mut self, avro: &Json, namespace: &str) -> Option<Schema> {
        match avro {
            Json::String(name) => match name.as_str() {
                "int" => Some(Schema::new(Type::Int32)),
                "long" => Some(Schema::new(Type::Int64)),
                "null" => Some(Schema::new(Type::String).optional()),
                name => {
                    let named = self.0.get(&format!("{namespace}.{name}")).or(self.0.get(name));
                    named.cloned().or_else(|| Type::primitive(name).map(Schema::new))
                }
            },
            Json::Array(union) => {
                let others = union.iter().filter(|it| *it != "null" && it["type"] != "null");
                // Each branch is read, because later fields may use the types that it defines.
                match Vec::from_iter(others.map(|it| self.read(it, namespace))).as_mut_slice() {
                    [only] => Some(only.take()?.with_optional(union.len() > 1)),
                    _ => Some(Schema::new(Type::Any).optional()),
                }
            }
            Json::Object(_) => self.definition(avro, namespace),
            _ => None,
        }
    }

    fn definition(&mut self, avro: &Json, outer: &str) -> Option<Schema> {
        let name = avro["name"].as_str().unwrap_or_default();
        let (namespace, name) =
            name.rsplit_once('.').unwrap_or((avro["namespace"].as_str().unwrap_or(outer), name));
        let full_name = format!("{namespace}.{name}").trim_start_matches('.').to_owned();
        let schema = match avro["connect.type"].as_str().or(avro["type"].as_str()) {
            Some("int8") => Schema::new(Type::Int8),
            Some("int16") => Schema::new(Type::Int16),
            Some("enum") => Schema::new(Type::String),
            Some("fixed") => Schema::new(Type::Bytes),
            Some("array") => Schema::new(Type::Array(self.read(&avro["items"], outer)?)),
            Some("map") => Schema::new(Type::Map(
                Schema::new(Type::String),
                self.read(&avro["values"], outer)?,
            )),
            Some("record") => {
                let fields = avro["fields"].as_array()?.iter().map(|it| self.field(it, namespace));
                Schema::new(Type::Struct(fields.collect::<Option<_>>()?)).named(&full_name)
            }
            _ => self.read(&avro["type"], outer)?,
        };
        let schema = with_properties(schema, avro);
        if !name.is_empty() {
            self.0.insert(full_name, schema.clone());
        }
        Some(schema)
    }

    fn field(&mut self, avro: &Json, namespace: &str) -> Option<Field> {
        let schema = self.read(&avro["type"], namespace)?;
        let default = match (&avro["default"], schema.kind()) {
            (_, Type::Any) => Value::Null,
            (Json::String(text), Type::Bytes) => {
                Value::Bytes(text.chars().map(|it| it as u8).collect())
            }
            (json, _) => parse::value(&json.to_string().into(), Some(&schema)).unwrap_or_default(),
        };
        Some(Field::new(avro["name"].as_str()?, schema.with_default(default)))
    }
}

fn with_properties(mut schema: Schema, avro: &Json) -> Schema {
    let logical = LOGICAL.iter().find(|(name, _)| avro["logicalType"] == *name);
    if let Some(name) = avro["connect.name"].as_str().or(logical.map(|(_, name)| *name)) {
        schema = schema.named(name);
    }
    if let Some(version) = avro["connect.version"].as_i64().and_then(|it| it.try_into().ok()) {
        schema = schema.with_version(version);
    }
    if avro["logicalType"] == "decimal" {
        schema = schema.with_parameter("scale", &avro["scale"].as_i64().unwrap_or(0).to_string());
    }
    let parameters = avro["connect.parameters"].as_object().into_iter().flatten();
    parameters.fold(schema, |it, (key, value)| it.with_parameter(key, value.as_str().unwrap_or("")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_schema_survives_a_round_trip_and_defines_each_record_once() {
        let row = Schema::new(Type::Struct(vec![
            Field::new("n", Schema::new(Type::Int16).optional().with_default(7.into())),
            Field::new("price", Schema::decimal(2).with_default(Value::Bytes(vec![255].into()))),
            Field::new("days", Schema::new(Type::Array(Schema::date().optional()))),
        ]));
        let row = row.named("my-shop.1.Value").optional();
        let fields = vec![Field::new("before", row.clone()), Field::new("after", row)];
        let schema = Schema::new(Type::Struct(fields)).named("shop.Envelope").with_version(2);
        let avro = Writer::default().required(&schema);
        assert_eq!(avro["fields"][1]["type"], json!(["null", "my_shop._1.Value"]));
        assert_eq!(Reader::default().read(&avro, ""), Some(schema));
    }
}
