//! The Avro converter, in the schema registry's wire format.

use std::sync::{Arc, LazyLock};

use ottla_client::Header;
use ottla_registry::{
    Definition, Format, Framed, JsonStyle, Part, Registry, RegistryError, SchemaId,
};
use ottla_wire::base::HashMap;

use super::avro_schema::{Reader, Writer, has_default, record_name, to_json};
use crate::data::{SchemaCache, parse};
use crate::{Config, Data, Error, Problem, Result, Schema, Setting, Text, Type, Value};

const STRATEGIES: [&str; 3] = [
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];
const SETTINGS: &[Setting] = &[
    Setting::boolean("auto.register.schemas", "").default("true"),
    Setting::boolean("use.latest.version", ""),
    Setting::int("use.schema.id", "").default("-1").range(-1, i32::MAX as i64),
    Setting::string("key.subject.name.strategy", "").one_of(&STRATEGIES),
    Setting::string("value.subject.name.strategy", "").one_of(&STRATEGIES),
];
const MAX_READERS: usize = 4096;

type Registered = Arc<ottla_registry::Schema>;

struct Target {
    id: i32,
    /// The schema to write with, unless it is derived from the data's.
    given: Option<Registered>,
}

pub(crate) struct Avro {
    config: Config,
    part: Part,
    registry: Registry,
    targets: HashMap<Text, SchemaCache<Target>>,
    readers: HashMap<SchemaId, (Registered, Option<Schema>)>,
}

/// An outage or a missing right is not the record's fault.
fn of_registry(error: RegistryError) -> Error {
    let message = format!("schema registry: {error}");
    match error.code {
        _ if error.is_retriable() => Error::retriable(message),
        409 | 40403 | 40901 | 42201 => Error::bad_record(message),
        _ => Error::fatal(message),
    }
}

/// The data's schema, or one for a primitive value without it.
fn schema_of(data: &Data) -> &Schema {
    static PLAIN: LazyLock<[Schema; 5]> = LazyLock::new(|| {
        [Type::Bool, Type::Int64, Type::Float64, Type::Bytes, Type::String].map(Schema::new)
    });
    let [boolean, int, float, bytes, string] = &*PLAIN;
    data.schema.as_ref().unwrap_or(match data.value {
        Value::Bool(_) => boolean,
        Value::Int(_) => int,
        Value::Float(_) => float,
        Value::Bytes(_) => bytes,
        _ => string,
    })
}

impl Avro {
    pub(super) fn new(config: Config, part: Part, own: Option<&Registry>) -> Result<Self, Problem> {
        const URL: &str = "schema.registry.url";
        let config = config.checked(SETTINGS)?;
        config.check_locations()?;
        let registry = match (config.get(URL), own) {
            (None, Some(own)) => own.clone(),
            (None, None) => return Err(config.problem(URL, "a value is required outside a broker")),
            _ => Registry::from_properties(config.iter()).map_err(|it| config.problem(URL, it))?,
        };
        Ok(Self {
            config,
            part,
            registry,
            targets: HashMap::default(),
            readers: HashMap::default(),
        })
    }

    fn target(&self, topic: &Text, data: &Data) -> Option<&Target> {
        self.targets.get(topic)?.get(schema_of(data))
    }

    pub(super) fn can_encode(&self, topic: &Text, data: &Data) -> bool {
        data.value.is_null() || self.target(topic, data).is_some()
    }

    /// Finds the id under which `data` is written to `topic`.
    pub(super) async fn register(&mut self, topic: &Text, data: &Data) -> Result<()> {
        let schema = schema_of(data);
        let is_nested = matches!(data.value, Value::Map(_) | Value::Array(_));
        if is_nested && data.schema.is_none() && self.config.boolean("auto.register.schemas") {
            return Err(Error::bad_record("Avro needs a schema, and this record has none"));
        }
        let strategy = self.config.string(&format!("{}.subject.name.strategy", self.part));
        let subject = match STRATEGIES.map(|it| it == strategy) {
            [_, true, _] => record_name(schema),
            [.., true] => format!("{topic}-{}", record_name(schema)),
            _ => self.part.subject(topic),
        };
        let target = self.look_up(&subject, schema).await;
        let target = target.map_err(|it| of_registry(it).within(format!("subject {subject}")))?;
        self.targets.entry(topic.clone()).or_default().insert(schema, target);
        Ok(())
    }

    async fn look_up(&self, subject: &str, schema: &Schema) -> Result<Target, RegistryError> {
        let Self { config, registry, .. } = self;
        let derived = Definition::new(Format::Avro, Writer::default().required(schema).to_string());
        if config.boolean("auto.register.schemas") {
            return Ok(Target { id: registry.register(subject, &derived).await?, given: None });
        }
        let id = match i32::try_from(config.int("use.schema.id")) {
            Ok(id @ 0..) => id,
            _ if config.boolean("use.latest.version") => registry.version(subject, None).await?.id,
            _ => {
                return Ok(Target {
                    id: registry.lookup(subject, &derived).await?.id,
                    given: None,
                });
            }
        };
        Ok(Target { id, given: Some(registry.schema(id).await?) })
    }

    pub(super) fn encode(&self, topic: &Text, data: &Data, out: &mut Vec<u8>) -> Result<()> {
        let Target { id, given } = self.target(topic, data).expect("the schema is registered");
        if let Some(given) = given {
            let bytes = given.encode(*id, &to_json(data.view()), JsonStyle::Raw, None);
            return bytes.map(|bytes| *out = bytes).map_err(Error::bad_record);
        }
        out.push(0);
        out.extend(id.to_be_bytes());
        match &data.value {
            // The registry's serializers write bytes at the top level without their length.
            Value::Bytes(bytes) => out.extend_from_slice(bytes),
            value => required(schema_of(data), value, out)?,
        }
        Ok(())
    }

    pub(super) async fn decode(&mut self, bytes: &[u8], headers: &[Header]) -> Result<Data> {
        let header = headers.iter().rfind(|it| it.key == self.part.header());
        let framed = Framed::parse(bytes, header.and_then(|it| it.value.as_deref()));
        let framed = framed.ok_or_else(|| Error::bad_record("not Avro: it has no schema id"))?;
        if !self.readers.contains_key(&framed.id) {
            let found = Box::pin(self.registry.schema(framed.id)).await.map_err(of_registry)?;
            let schema = found.avro_json().and_then(|avro| Reader::default().read(&avro, ""));
            if self.readers.len() == MAX_READERS {
                self.readers.clear();
            }
            self.readers.insert(framed.id, (found, schema));
        }
        let (registered, schema) = &self.readers[&framed.id];
        let style = if schema.is_some() { JsonStyle::Raw } else { JsonStyle::Plain };
        let json = registered.decode(&framed, style).map_err(Error::bad_record)?;
        let value = parse::value(&json.into(), schema.as_ref()).map_err(Error::bad_record)?;
        Ok(Data { schema: schema.clone(), value })
    }
}

fn long(number: i64, out: &mut Vec<u8>) {
    let mut rest = ((number << 1) ^ (number >> 63)).cast_unsigned();
    while rest >= 0x80 {
        out.push(rest as u8 | 0x80);
        rest >>= 7;
    }
    out.push(rest as u8);
}

fn sized(bytes: &[u8], out: &mut Vec<u8>) {
    long(bytes.len() as i64, out);
    out.extend_from_slice(bytes);
}

fn block<T>(
    items: &[T],
    out: &mut Vec<u8>,
    write: impl Fn(&T, &mut Vec<u8>) -> Result<()>,
) -> Result<()> {
    if !items.is_empty() {
        long(items.len() as i64, out);
    }
    items.iter().try_for_each(|item| write(item, out)).map(|()| out.push(0))
}

fn nullable(schema: &Schema, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    if schema.is_optional() {
        long((value.is_null() == has_default(schema)).into(), out);
        return if value.is_null() { Ok(()) } else { required(schema, value, out) };
    }
    required(schema, schema.default_value().filter(|_| value.is_null()).unwrap_or(value), out)
}

/// Writes a value for the Avro schema that [`Writer`] derives from `schema`.
fn required(schema: &Schema, value: &Value, out: &mut Vec<u8>) -> Result<()> {
    match (schema.kind(), value) {
        (Type::Bool, Value::Bool(it)) => out.push((*it).into()),
        (Type::Int8 | Type::Int16 | Type::Int32 | Type::Int64, Value::Int(it)) => long(*it, out),
        (Type::Float32, Value::Float(it)) => out.extend((*it as f32).to_le_bytes()),
        (Type::Float64, Value::Float(it)) => out.extend(it.to_le_bytes()),
        (Type::String, Value::String(it)) => sized(it.as_bytes(), out),
        (Type::Bytes, Value::Bytes(it)) => sized(it, out),
        (Type::Array(item), Value::Array(all)) => {
            block(all, out, |it, out| nullable(item, it, out))?
        }
        (Type::Map(keys, values), Value::Map(all)) => block(all, out, |(key, value), out| {
            nullable(keys, key, out).and_then(|()| nullable(values, value, out))
        })?,
        (Type::Struct(fields), Value::Struct(values)) if fields.len() == values.len() => {
            for (field, value) in fields.iter().zip(values) {
                nullable(&field.schema, value, out).map_err(|error| error.within(&field.name))?;
            }
        }
        (kind, _) => return Err(Error::bad_record(format!("the value is no {}", kind.name()))),
    }
    Ok(())
}
