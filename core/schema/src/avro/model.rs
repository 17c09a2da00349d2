//! An Avro schema reduced to what decides its encoding, with names resolved to indexes.

use std::ops::Deref;
use std::sync::OnceLock;

use serde_json::Value;

use super::labels::{self, Label};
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
    Union(Union),
    /// An index into [`Model::named`].
    Named(usize),
}

/// It dereferences to its branches.
pub(super) struct Union {
    branches: Vec<Type>,
    /// Derived at the first use, because the branches may be records that are defined later.
    labels: OnceLock<Vec<Label>>,
}

impl Union {
    pub(super) fn new(branches: Vec<Type>) -> Self {
        Self { branches, labels: OnceLock::new() }
    }

    pub(super) fn labels(&self, model: &Model) -> &[Label] {
        self.labels.get_or_init(|| labels::of(model, self))
    }

    /// Whether it has several branches besides null.
    pub(super) fn is_choice(&self) -> bool {
        self.iter().filter(|it| **it != Type::Null).nth(1).is_some()
    }

    /// The branch with the name of a Rust type or variant, which has no namespace and a capital,
    /// unless several have it.
    pub(super) fn find(&self, model: &Model, name: &str) -> Option<usize> {
        let names = || self.iter().map(|it| model.name_of(it)).enumerate();
        let mut alike = names().filter(|it| simple_name(it.1).eq_ignore_ascii_case(name));
        let exact = names().find(|it| it.1 == name);
        exact.or_else(|| alike.next().filter(|_| alike.next().is_none())).map(|it| it.0)
    }
}

impl Deref for Union {
    type Target = [Type];

    fn deref(&self) -> &[Type] {
        &self.branches
    }
}

impl PartialEq for Union {
    fn eq(&self, other: &Self) -> bool {
        self.branches == other.branches
    }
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
    Enum { symbols: Vec<String>, default: Option<String> },
    Fixed(usize, Scale),
}

pub(super) struct Field {
    pub(super) name: String,
    /// The name in JSON, with its colon.
    pub(super) key: String,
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
    pub(super) fn shape(&self, kind: &Type) -> Option<&Shape> {
        if let Type::Named(index) = kind { Some(&self.named[*index].shape) } else { None }
    }

    pub(super) fn is_record(&self, kind: &Type) -> bool {
        matches!(self.shape(kind), Some(Shape::Record(_)))
    }

    /// The scale of `bytes` or a `fixed`, and the size of the latter.
    pub(super) fn bytes(&self, kind: &Type) -> Option<(Scale, Option<usize>)> {
        match (kind, self.shape(kind)) {
            (Type::Bytes(scale), _) => Some((*scale, None)),
            (_, Some(Shape::Fixed(size, scale))) => Some((*scale, Some(*size))),
            _ => None,
        }
    }

    /// Whether this reader's type is the written one, or what that is promoted to, without regard
    /// to what they contain.
    pub(super) fn matches(&self, wanted: &Type, writer: &Self, written: &Type) -> bool {
        match (wanted, written) {
            (Type::Union(all), _) => all.iter().any(|it| self.matches(it, writer, written)),
            (Type::Named(wanted), Type::Named(written)) => {
                self.named[*wanted].reads(&writer.named[*written])
            }
            (Type::Long(_), Type::Int(_))
            | (Type::Float, Type::Int(_) | Type::Long(_))
            | (Type::Double, Type::Int(_) | Type::Long(_) | Type::Float)
            | (Type::String, Type::Bytes(_))
            | (Type::Bytes(_), Type::String) => true,
            _ => std::mem::discriminant(wanted) == std::mem::discriminant(written),
        }
    }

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
