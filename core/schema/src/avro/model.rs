//! An Avro schema reduced to what decides its encoding, with names resolved to indexes.

use serde_json::Value;

use super::times::Time;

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
    Int(Option<Time>),
    Long(Option<Time>),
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
}

pub(super) fn simple_name(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

impl Model {
    /// The name of a type, as it labels the branch of a union.
    pub(super) fn name_of(&self, kind: &Type) -> &str {
        match kind {
            Type::Null => "null",
            Type::Boolean => "boolean",
            Type::Int(_) => "int",
            Type::Long(_) => "long",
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
}
