//! Schemas. Many records share one, so whatever is derived from a schema is derived once.

use std::sync::{Arc, OnceLock};

use ottla_wire::base::HashMap;

use super::{Text, Value, print};

/// The physical type of a value.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub enum Type {
    /// [`Value::Bool`].
    Bool,
    /// [`Value::Int`] within 8 bits.
    Int8,
    /// [`Value::Int`] within 16 bits.
    Int16,
    /// [`Value::Int`] within 32 bits.
    Int32,
    /// [`Value::Int`].
    Int64,
    /// [`Value::Float`] with single precision.
    Float32,
    /// [`Value::Float`].
    Float64,
    /// [`Value::String`].
    String,
    /// [`Value::Bytes`].
    Bytes,
    /// [`Value::Array`], with the schema of its items.
    Array(Schema),
    /// [`Value::Map`], with the schemas of its keys and values.
    Map(Schema, Schema),
    /// [`Value::Struct`].
    Struct(Vec<Field>),
    /// Plain JSON, such as a union of several types. A [`View`](super::View) of it has no schema.
    Any,
}

impl Type {
    /// The name in the JSON form of a schema.
    pub(crate) fn name(&self) -> &'static str {
        match self {
            Self::Bool => "boolean",
            Self::Int8 => "int8",
            Self::Int16 => "int16",
            Self::Int32 => "int32",
            Self::Int64 => "int64",
            Self::Float32 => "float",
            Self::Float64 => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Array(_) => "array",
            Self::Map(..) => "map",
            Self::Struct(_) => "struct",
            Self::Any => "any",
        }
    }

    pub(crate) fn primitive(name: &str) -> Option<Self> {
        use Type::{Bool, Bytes, Float32, Float64, Int8, Int16, Int32, Int64, String};
        let all = [Bool, Int8, Int16, Int32, Int64, Float32, Float64, String, Bytes];
        all.into_iter().find(|it| it.name() == name)
    }
}

/// A field of a struct.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Field {
    /// The name.
    pub name: Text,
    /// The schema of its values.
    pub schema: Schema,
}

impl Field {
    /// A field.
    pub fn new(name: impl Into<Text>, schema: Schema) -> Self {
        Self { name: name.into(), schema }
    }
}

/// Describes values. Build it once and clone it for each record.
#[derive(Clone, Debug)]
pub struct Schema(Arc<Shared>);

#[derive(Clone, Debug)]
struct Shared {
    definition: Definition,
    json: OnceLock<Vec<u8>>,
    json_keys: OnceLock<Vec<Vec<u8>>>,
}

#[derive(Clone, Debug, PartialEq)]
struct Definition {
    kind: Type,
    is_optional: bool,
    name: Option<String>,
    version: Option<i32>,
    doc: Option<String>,
    parameters: Vec<(String, String)>,
    default: Option<Value>,
}

impl Schema {
    /// The name of [`Self::decimal`].
    pub const DECIMAL: &str = "org.apache.kafka.connect.data.Decimal";
    /// The name of [`Self::date`].
    pub const DATE: &str = "org.apache.kafka.connect.data.Date";
    /// The name of [`Self::time`].
    pub const TIME: &str = "org.apache.kafka.connect.data.Time";
    /// The name of [`Self::timestamp`].
    pub const TIMESTAMP: &str = "org.apache.kafka.connect.data.Timestamp";
    /// The name of a timestamp in ISO 8601.
    pub(crate) const ISO_TIMESTAMP: &str = "io.debezium.time.IsoTimestamp";
    /// The name of a time of day in ISO 8601.
    pub(crate) const ISO_TIME: &str = "io.debezium.time.IsoTime";

    /// A schema whose values are never null.
    #[must_use]
    pub fn new(kind: Type) -> Self {
        let (is_optional, name, version, doc, parameters, default) = Default::default();
        Self::of(Definition { kind, is_optional, name, version, doc, parameters, default })
    }

    fn of(definition: Definition) -> Self {
        Self(Arc::new(Shared { definition, json: OnceLock::new(), json_keys: OnceLock::new() }))
    }

    fn edit(self, edit: impl FnOnce(&mut Definition)) -> Self {
        let mut definition = Arc::unwrap_or_clone(self.0).definition;
        edit(&mut definition);
        Self::of(definition)
    }

    /// Numbers with `scale` digits after the point; see [`Value::decimal`].
    #[must_use]
    pub fn decimal(scale: i64) -> Self {
        let schema = Self::new(Type::Bytes).named(Self::DECIMAL).with_version(1);
        schema.with_parameter("scale", &scale.to_string())
    }

    /// Days since the Unix epoch.
    #[must_use]
    pub fn date() -> Self {
        Self::new(Type::Int32).named(Self::DATE).with_version(1)
    }

    /// Milliseconds since midnight.
    #[must_use]
    pub fn time() -> Self {
        Self::new(Type::Int32).named(Self::TIME).with_version(1)
    }

    /// Milliseconds since the Unix epoch.
    #[must_use]
    pub fn timestamp() -> Self {
        Self::new(Type::Int64).named(Self::TIMESTAMP).with_version(1)
    }

    /// Allows null.
    #[must_use]
    pub fn optional(self) -> Self {
        self.with_optional(true)
    }

    /// Allows or forbids null.
    #[must_use]
    pub fn with_optional(self, is_optional: bool) -> Self {
        if is_optional == self.is_optional() {
            return self;
        }
        self.edit(|it| it.is_optional = is_optional)
    }

    /// Sets the name of a struct or a logical type.
    #[must_use]
    pub fn named(self, name: &str) -> Self {
        self.edit(|it| it.name = Some(name.to_owned()))
    }

    /// Sets the version.
    #[must_use]
    pub fn with_version(self, version: i32) -> Self {
        self.edit(|it| it.version = Some(version))
    }

    /// Sets the description.
    #[must_use]
    pub fn with_doc(self, doc: &str) -> Self {
        self.edit(|it| it.doc = Some(doc.to_owned()))
    }

    /// Sets a parameter.
    #[must_use]
    pub fn with_parameter(self, key: &str, value: &str) -> Self {
        self.edit(|it| {
            it.parameters.retain(|(other, _)| other != key);
            it.parameters.push((key.to_owned(), value.to_owned()));
        })
    }

    /// Sets the value of a missing field.
    #[must_use]
    pub fn with_default(self, value: Value) -> Self {
        self.edit(|it| it.default = Some(value).filter(|it| !it.is_null()))
    }

    /// The schema of a struct that a transform has given other fields.
    pub(crate) fn with_fields(self, fields: Vec<Field>) -> Self {
        self.edit(|it| (it.kind, it.is_optional, it.default) = (Type::Struct(fields), false, None))
    }

    /// The physical type.
    #[must_use]
    pub fn kind(&self) -> &Type {
        &self.0.definition.kind
    }

    /// Whether it says anything about its values.
    #[inline]
    pub(crate) fn is_typed(&self) -> bool {
        !matches!(self.kind(), Type::Any)
    }

    /// Whether values may be null.
    #[must_use]
    pub fn is_optional(&self) -> bool {
        self.0.definition.is_optional
    }

    /// The name of a struct or a logical type.
    #[must_use]
    pub fn name(&self) -> Option<&str> {
        self.0.definition.name.as_deref()
    }

    /// The version.
    #[must_use]
    pub fn version(&self) -> Option<i32> {
        self.0.definition.version
    }

    /// The description.
    #[must_use]
    pub fn doc(&self) -> Option<&str> {
        self.0.definition.doc.as_deref()
    }

    /// A parameter.
    #[must_use]
    pub fn parameter(&self, key: &str) -> Option<&str> {
        self.parameters().iter().find(|(it, _)| it == key).map(|(_, value)| value.as_str())
    }

    pub(crate) fn parameters(&self) -> &[(String, String)] {
        &self.0.definition.parameters
    }

    /// The scale, if this is a [`Self::decimal`] of at most 32,767 digits.
    #[must_use]
    pub fn decimal_scale(&self) -> Option<i64> {
        self.name().filter(|it| *it == Self::DECIMAL)?;
        self.parameter("scale")?.parse::<i16>().ok().map(i64::from)
    }

    /// The value of a missing field.
    #[must_use]
    pub fn default_value(&self) -> Option<&Value> {
        self.0.definition.default.as_ref()
    }

    /// The fields of a struct; none for other types.
    #[must_use]
    pub fn fields(&self) -> &[Field] {
        if let Type::Struct(fields) = self.kind() { fields } else { &[] }
    }

    /// The index of a field.
    #[must_use]
    pub fn position(&self, name: &str) -> Option<usize> {
        self.fields().iter().position(|field| &*field.name == name)
    }

    /// Whether both are clones of one schema.
    #[must_use]
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// The schema as the JSON converter writes it.
    pub(crate) fn json(&self) -> &[u8] {
        self.0.json.get_or_init(|| print::schema(self))
    }

    /// `"name":` for each field.
    pub(super) fn json_keys(&self) -> &[Vec<u8>] {
        self.0.json_keys.get_or_init(|| self.fields().iter().map(print::key).collect())
    }
}

impl PartialEq for Schema {
    fn eq(&self, other: &Self) -> bool {
        self.is_same(other) || self.0.definition == other.0.definition
    }
}

/// Values by the address of a schema, which the entry keeps allocated.
pub(crate) struct SchemaCache<T>(HashMap<usize, (Schema, T)>);

impl<T> Default for SchemaCache<T> {
    fn default() -> Self {
        Self(HashMap::default())
    }
}

impl<T> SchemaCache<T> {
    const CAPACITY: usize = 4096;

    pub(crate) fn get(&self, schema: &Schema) -> Option<&T> {
        self.0.get(&Arc::as_ptr(&schema.0).addr()).map(|(_, value)| value)
    }

    pub(crate) fn insert(&mut self, schema: &Schema, value: T) {
        if self.0.len() == Self::CAPACITY {
            self.0.clear();
        }
        self.0.insert(Arc::as_ptr(&schema.0).addr(), (schema.clone(), value));
    }
}

impl SchemaCache<Schema> {
    /// Returns what `derive` makes of `schema`, and calls it only the first time.
    pub(crate) fn derive(
        &mut self,
        schema: &Schema,
        derive: impl FnOnce(&Schema) -> Schema,
    ) -> Schema {
        self.get(schema).cloned().unwrap_or_else(|| {
            let derived = derive(schema);
            self.insert(schema, derived.clone());
            derived
        })
    }
}
