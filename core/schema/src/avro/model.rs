//! An Avro schema reduced to what decides its encoding, with names resolved to indexes.

use std::collections::BTreeMap;

use apache_avro::Schema;
use apache_avro::schema::{InnerDecimalSchema, UuidSchema};
use serde_json::Value;

use super::rewrite::HIDDEN_DEFAULT;
use crate::error::{Result, fail};

/// The most bytes, and the largest scale, of a decimal. Converting one takes quadratic time.
pub(super) const MAX_DECIMAL_SIZE: usize = 1000;

/// How bytes are read, if they hold a decimal.
pub(super) type Scale = Option<Decimal>;

#[derive(Clone, Copy, PartialEq)]
pub(super) struct Decimal {
    /// The most digits in all.
    pub(super) precision: u64,
    /// The digits after the point.
    pub(super) scale: i64,
}

#[derive(PartialEq)]
pub(super) enum Type {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes(Scale),
    String,
    Array(Box<Type>),
    Map(Box<Type>),
    Union(Vec<Type>),
    /// An index into [`Model::named`].
    Named(usize),
}

pub(super) struct Named {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) shape: Shape,
}

impl Named {
    /// Whether this type of a reader has the name of the writer's, or an alias for it.
    pub(super) fn reads(&self, writer: &Self) -> bool {
        simple_name(&self.name) == simple_name(&writer.name) || self.aliases.contains(&writer.name)
    }

    pub(super) fn fields(&self) -> &[Field] {
        if let Shape::Record(fields) = &self.shape { fields } else { &[] }
    }
}

pub(super) enum Shape {
    Record(Vec<Field>),
    Enum { symbols: Vec<String>, has_default: bool },
    Fixed(usize, Scale),
}

pub(super) struct Field {
    pub(super) name: String,
    pub(super) aliases: Vec<String>,
    pub(super) kind: Type,
    pub(super) default: Option<Value>,
}

pub(super) struct Model {
    pub(super) root: Type,
    pub(super) named: Vec<Named>,
    indexes: BTreeMap<String, usize>,
}

pub(super) fn simple_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

impl Model {
    pub(super) fn of(schema: &Schema) -> Result<Self> {
        let mut model = Self { root: Type::Null, named: Vec::new(), indexes: BTreeMap::new() };
        model.root = model.add(schema)?;
        Ok(model)
    }

    /// The name of a type, as it labels the branch of a union.
    pub(super) fn name_of(&self, kind: &Type) -> &str {
        match kind {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int => "int",
            Type::Long => "long",
            Type::Float => "float",
            Type::Double => "double",
            Type::Bytes(_) => "bytes",
            Type::String => "string",
            Type::Array(_) => "array",
            Type::Map(_) => "map",
            Type::Union(_) => "union",
            Type::Named(index) => &self.named[*index].name,
        }
    }

    /// The name of a type for a message, with the branches of a union.
    pub(super) fn describe(&self, kind: &Type) -> String {
        let Type::Union(branches) = kind else { return self.name_of(kind).to_owned() };
        branches.iter().take(10).map(|it| self.name_of(it)).collect::<Vec<_>>().join(" or ")
    }

    fn add(&mut self, schema: &Schema) -> Result<Type> {
        Ok(match schema {
            Schema::Null => Type::Null,
            Schema::Boolean => Type::Boolean,
            Schema::Int | Schema::Date | Schema::TimeMillis => Type::Int,
            Schema::Long
            | Schema::TimeMicros
            | Schema::TimestampMillis
            | Schema::TimestampMicros
            | Schema::TimestampNanos
            | Schema::LocalTimestampMillis
            | Schema::LocalTimestampMicros
            | Schema::LocalTimestampNanos => Type::Long,
            Schema::Float => Type::Float,
            Schema::Double => Type::Double,
            Schema::Bytes | Schema::BigDecimal | Schema::Uuid(UuidSchema::Bytes) => {
                Type::Bytes(None)
            }
            Schema::String | Schema::Uuid(UuidSchema::String) => Type::String,
            Schema::Array(array) => Type::Array(Box::new(self.add(&array.items)?)),
            Schema::Map(map) => Type::Map(Box::new(self.add(&map.types)?)),
            Schema::Union(union) => {
                Type::Union(union.variants().iter().map(|it| self.add(it)).collect::<Result<_>>()?)
            }
            Schema::Record(record) => {
                // The record is declared first, because its fields may use it.
                let index = self.declare(schema, Shape::Record(Vec::new()));
                let fields = record.fields.iter().map(|field| {
                    let (name, aliases) = (field.name.clone(), field.aliases.clone());
                    let default = field.custom_attributes.get(HIDDEN_DEFAULT).cloned();
                    Ok(Field { name, aliases, kind: self.add(&field.schema)?, default })
                });
                self.named[index].shape = Shape::Record(fields.collect::<Result<_>>()?);
                Type::Named(index)
            }
            Schema::Enum(it) => {
                let (symbols, has_default) = (it.symbols.clone(), it.default.is_some());
                Type::Named(self.declare(schema, Shape::Enum { symbols, has_default }))
            }
            Schema::Fixed(it) | Schema::Duration(it) | Schema::Uuid(UuidSchema::Fixed(it)) => {
                Type::Named(self.declare(schema, Shape::Fixed(it.size, None)))
            }
            Schema::Decimal(decimal) => {
                let scale = (decimal.scale <= MAX_DECIMAL_SIZE).then_some(Decimal {
                    precision: decimal.precision as u64,
                    scale: decimal.scale as i64,
                });
                match &decimal.inner {
                    InnerDecimalSchema::Bytes => Type::Bytes(scale),
                    InnerDecimalSchema::Fixed(it) => {
                        let scale = scale.filter(|_| it.size <= MAX_DECIMAL_SIZE);
                        Type::Named(self.declare(schema, Shape::Fixed(it.size, scale)))
                    }
                }
            }
            Schema::Ref { name } => match self.indexes.get(&name.fullname(None)) {
                Some(index) => Type::Named(*index),
                None => return fail(format!("unknown type {name}")),
            },
        })
    }

    fn declare(&mut self, schema: &Schema, shape: Shape) -> usize {
        let name = schema.name().map(|name| name.fullname(None)).unwrap_or_default();
        let aliases = schema.aliases().into_iter().flatten().map(|it| it.fullname(None)).collect();
        self.indexes.insert(name.clone(), self.named.len());
        self.named.push(Named { name, aliases, shape });
        self.named.len() - 1
    }
}
