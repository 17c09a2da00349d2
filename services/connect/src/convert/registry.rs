//! The converters for Avro, Protobuf and JSON Schema, in the schema registry's wire format.

use std::sync::{Arc, LazyLock};

use ottla_client::Header;
use ottla_registry::{Definition, Format, Framed, Part, Registry, RegistryError, SchemaId};
use ottla_wire::base::HashMap;
use prost_reflect::MessageDescriptor;

use super::protobuf_schema::Nullables;
use super::reader::Reader;
use super::{avro, avro_schema, json_schema, protobuf, protobuf_schema};
use crate::data::SchemaCache;
use crate::data::print::Style;
use crate::{Config, Data, Error, Problem, Result, Schema, Setting, Text, Type, Value};

const BY_TOPIC: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
const BY_RECORD: &str = "io.confluent.kafka.serializers.subject.RecordNameStrategy";
const BY_BOTH: &str = "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy";
const STRATEGIES: [&str; 3] = [BY_TOPIC, BY_RECORD, BY_BOTH];
const SETTINGS: &[Setting] = &[
    Setting::boolean("auto.register.schemas", "").default("true"),
    Setting::boolean("use.latest.version", ""),
    Setting::int("use.schema.id", "").default("-1").range(-1, i32::MAX as i64),
    Setting::string("key.subject.name.strategy", "").one_of(&STRATEGIES),
    Setting::string("value.subject.name.strategy", "").one_of(&STRATEGIES),
    Setting::boolean("optional.for.nullables", "").default("true"),
    Setting::boolean("wrapper.for.nullables", ""),
    Setting::boolean("object.additional.properties", "").default("true"),
    Setting::boolean("json.fail.invalid.schema", ""),
    Setting::boolean("replace.null.with.default", ""),
    Setting::string("decimal.format", "").one_of(&["BASE64", "NUMERIC"]),
];
/// How the settings of the registry's client begin.
const CLIENT_PREFIXES: &[&str] = &[
    "schema.registry.url",
    "schema.registry.ssl.",
    "schema.registry.basic.auth.",
    "schema.registry.bearer.auth.token",
    "ssl.truststore.",
    "basic.auth.",
    "bearer.auth.token",
];
const MAX_READERS: usize = 4096;
/// How many of a subject's latest versions decide the numbers of Protobuf fields.
const MAX_VERSIONS: usize = 200;

type Registered = Arc<ottla_registry::Schema>;

/// What a subject is named after.
enum Strategy {
    Topic,
    Record,
    TopicAndRecord,
}

/// Which schema records are written with.
#[derive(Clone, Copy)]
enum Choice {
    /// The one that is derived from the data's, which is registered if it is new.
    Register,
    /// The same, which must be registered already.
    LookUp,
    Latest,
    Id(i32),
}

struct Settings {
    strategy: Strategy,
    choice: Choice,
    nullables: Nullables,
    json: json_schema::Writer,
    validates_json: bool,
}

impl Settings {
    fn new(config: &Config, part: Part) -> Self {
        Self {
            strategy: match config.string(&format!("{part}.subject.name.strategy")) {
                BY_RECORD => Strategy::Record,
                BY_BOTH => Strategy::TopicAndRecord,
                _ => Strategy::Topic,
            },
            choice: match i32::try_from(config.int("use.schema.id")) {
                _ if config.boolean("auto.register.schemas") => Choice::Register,
                Ok(id @ 0..) => Choice::Id(id),
                _ if config.boolean("use.latest.version") => Choice::Latest,
                _ => Choice::LookUp,
            },
            nullables: if config.boolean("wrapper.for.nullables") {
                Nullables::Wrapper
            } else if config.boolean("optional.for.nullables") {
                Nullables::Optional
            } else {
                Nullables::Zero
            },
            json: json_schema::Writer {
                style: Style {
                    numeric_decimals: config.string("decimal.format") != "BASE64",
                    replaces_null: config.boolean("replace.null.with.default"),
                },
                is_open: config.boolean("object.additional.properties"),
            },
            validates_json: config.boolean("json.fail.invalid.schema"),
        }
    }
}

/// How the data of one schema is written to one topic.
struct Target {
    id: i32,
    encoding: Encoding,
}

enum Encoding {
    DerivedAvro,
    GivenAvro(Registered),
    Protobuf(MessageDescriptor),
    Json { validator: Option<Registered> },
}

pub(crate) struct RegistryConverter {
    format: Format,
    settings: Settings,
    part: Part,
    registry: Registry,
    targets: HashMap<Text, SchemaCache<Target>>,
    readers: HashMap<SchemaId, Reader>,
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

/// The data's schema, or one for a value without it.
fn schema_of(data: &Data) -> &Schema {
    static PLAIN: LazyLock<[Schema; 6]> = LazyLock::new(|| {
        [
            Type::Bool,
            Type::Int64,
            Type::Float64,
            Type::Bytes,
            Type::String,
            Type::Struct(Vec::new()),
        ]
        .map(Schema::new)
    });
    let [boolean, int, float, bytes, string, nested] = &*PLAIN;
    data.schema.as_ref().unwrap_or(match data.value {
        Value::Bool(_) => boolean,
        Value::Int(_) => int,
        Value::Float(_) => float,
        Value::Map(_) | Value::Array(_) => nested,
        Value::Bytes(_) => bytes,
        _ => string,
    })
}

impl RegistryConverter {
    pub(super) fn new(
        format: Format,
        config: Config,
        part: Part,
        own: Option<&Registry>,
    ) -> Result<Self, Problem> {
        const URL: &str = "schema.registry.url";
        let config = config.checked(SETTINGS)?;
        config.check_locations()?;
        config.note_unknown(SETTINGS, CLIENT_PREFIXES);
        let registry = match (config.get(URL), own) {
            (None, Some(own)) => own.clone(),
            (None, None) => return Err(config.problem(URL, "a value is required outside a broker")),
            _ => Registry::from_properties(config.iter()).map_err(|it| config.problem(URL, it))?,
        };
        Ok(Self {
            format,
            settings: Settings::new(&config, part),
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
        let is_derived = matches!(self.settings.choice, Choice::Register | Choice::LookUp);
        if is_nested && data.schema.is_none() && is_derived {
            return Err(Error::bad_record(
                "the converter needs a schema, and this record has none",
            ));
        }
        let record_name = match self.format {
            Format::Protobuf => protobuf_schema::message_name(schema),
            Format::Json => schema.name().unwrap_or(schema.kind().name()).to_owned(),
            _ => avro_schema::record_name(schema),
        };
        let subject = match self.settings.strategy {
            Strategy::Topic => self.part.subject(topic),
            Strategy::Record => record_name,
            Strategy::TopicAndRecord => format!("{topic}-{record_name}"),
        };
        let target = self.look_up(&subject, schema).await;
        let target = target.map_err(|error| error.within(format!("subject {subject}")))?;
        self.targets.entry(topic.clone()).or_default().insert(schema, target);
        Ok(())
    }

    /// The Protobuf messages of the subject's versions, newest first.
    async fn earlier_messages(&self, subject: &str) -> Result<Vec<MessageDescriptor>> {
        let versions = match self.registry.versions(subject).await {
            Err(error) if error.code == 40401 => Vec::new(),
            versions => versions.map_err(of_registry)?,
        };
        let mut messages = Vec::new();
        for version in versions.into_iter().rev().take(MAX_VERSIONS) {
            let found = self.registry.version(subject, Some(version)).await.map_err(of_registry)?;
            let schema = self.registry.schema(found.id).await.map_err(of_registry)?;
            messages.extend(schema.protobuf_type().ok());
        }
        Ok(messages)
    }

    fn derive(&self, schema: &Schema, earlier: &[MessageDescriptor]) -> Result<Definition> {
        let text = match self.format {
            Format::Protobuf => protobuf_schema::write(schema, self.settings.nullables, earlier)?,
            Format::Json => self.settings.json.required(schema).to_string(),
            _ => avro_schema::Writer::default().required(schema).to_string(),
        };
        Ok(Definition::new(self.format, text))
    }

    async fn look_up(&self, subject: &str, schema: &Schema) -> Result<Target> {
        let Self { settings, registry, .. } = self;
        let is_given = matches!(settings.choice, Choice::Latest | Choice::Id(_));
        let earlier = match self.format {
            Format::Protobuf if !is_given => self.earlier_messages(subject).await?,
            _ => Vec::new(),
        };
        let derive = || self.derive(schema, &earlier);
        let id = match settings.choice {
            Choice::Register => registry.register(subject, &derive()?).await,
            Choice::LookUp => registry.lookup(subject, &derive()?).await.map(|it| it.id),
            Choice::Latest => registry.version(subject, None).await.map(|it| it.id),
            Choice::Id(id) => Ok(id),
        };
        let id = id.map_err(of_registry)?;
        let registered = async {
            if is_given {
                return registry.schema(id).await.map_err(of_registry);
            }
            let parsed = ottla_registry::Schema::parse(derive()?, &[]);
            parsed.map(Arc::new).map_err(Error::bad_record)
        };
        let encoding = match self.format {
            Format::Protobuf => {
                Encoding::Protobuf(registered.await?.protobuf_type().map_err(Error::fatal)?)
            }
            Format::Json if is_given || settings.validates_json => {
                Encoding::Json { validator: Some(registered.await?) }
            }
            Format::Json => Encoding::Json { validator: None },
            _ if is_given => Encoding::GivenAvro(registered.await?),
            _ => Encoding::DerivedAvro,
        };
        Ok(Target { id, encoding })
    }

    pub(super) fn encode(&self, topic: &Text, data: &Data, out: &mut Vec<u8>) -> Result<()> {
        let Target { id, encoding } = self.target(topic, data).expect("the schema is registered");
        out.push(0);
        out.extend(id.to_be_bytes());
        match encoding {
            Encoding::DerivedAvro => avro::write(schema_of(data), &data.value, out),
            Encoding::GivenAvro(given) => {
                avro::encode_as(given, *id, data.view()).map(|it| *out = it)
            }
            Encoding::Protobuf(kind) => protobuf::write(kind, data.view(), out),
            Encoding::Json { validator } => {
                self.settings.json.style.write(data.view(), out);
                match validator.as_ref().zip(Framed::parse(out, None)) {
                    Some((schema, framed)) => schema.validate(&framed).map_err(Error::bad_record),
                    None => Ok(()),
                }
            }
        }
    }

    async fn add_reader(&mut self, id: SchemaId) -> Result<()> {
        let found = self.registry.schema(id).await;
        // As bad records, all that have this schema could be skipped for lack of a right.
        if found.as_ref().is_err_and(RegistryError::is_not_found)
            && self.registry.hides(id).await.map_err(of_registry)?
        {
            let text = format!("schema registry: schema {id} needs Read on one of its subjects");
            return Err(Error::fatal(text));
        }
        let reader = Reader::new(self.format, found.map_err(of_registry)?);
        if self.readers.len() == MAX_READERS {
            self.readers.clear();
        }
        self.readers.insert(id, reader);
        Ok(())
    }

    pub(super) async fn decode(&mut self, bytes: &[u8], headers: &[Header]) -> Result<Data> {
        let header = headers.iter().rfind(|it| it.key == self.part.header());
        let framed = Framed::parse(bytes, header.and_then(|it| it.value.as_deref()));
        let framed =
            framed.ok_or_else(|| Error::bad_record("it has no schema id: check the converter"))?;
        if !self.readers.contains_key(&framed.id) {
            Box::pin(self.add_reader(framed.id)).await?;
        }
        let reader = self.readers.get_mut(&framed.id).expect("the reader was added");
        reader.read(&framed, self.settings.validates_json)
    }
}
