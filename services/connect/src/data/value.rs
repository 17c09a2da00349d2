//! Values, alone and with their schemas.

use std::sync::LazyLock;

use bigdecimal::num_bigint::BigInt;
use bigdecimal::{BigDecimal, RoundingMode};
use bytes::Bytes;

use super::print::Style;
use super::{Schema, Text, Type};

/// A key, a value, or a part of one. A logical type is held as its physical value.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub enum Value {
    /// No value.
    #[default]
    Null,
    /// True or false.
    Bool(bool),
    /// An integer of any width.
    Int(i64),
    /// A floating-point number of either precision.
    Float(f64),
    /// A JSON number without a schema that is no `i64`, with all its digits.
    Number(Text),
    /// Text.
    String(Text),
    /// Bytes.
    Bytes(Bytes),
    /// A list.
    Array(Vec<Value>),
    /// Keys with their values; also a JSON object without a schema.
    Map(Vec<(Value, Value)>),
    /// One value for each field of the schema, in its order.
    Struct(Vec<Value>),
}

impl Value {
    /// The value of a [`Schema::decimal`]: the unscaled number, in big-endian two's complement.
    #[must_use]
    pub fn decimal(number: &BigDecimal, scale: i64) -> Self {
        let rounded = number.with_scale_round(scale, RoundingMode::HalfUp);
        Self::Bytes(rounded.into_bigint_and_exponent().0.to_signed_bytes_be().into())
    }

    /// The reverse of [`Self::decimal`].
    #[must_use]
    pub fn to_decimal(&self, scale: i64) -> Option<BigDecimal> {
        let Self::Bytes(bytes) = self else { return None };
        Some(BigDecimal::new(BigInt::from_signed_bytes_be(bytes), scale))
    }

    /// Whether this is [`Self::Null`].
    #[must_use]
    pub fn is_null(&self) -> bool {
        matches!(self, Self::Null)
    }

    /// The text of a [`Self::String`].
    #[must_use]
    pub fn as_str(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text) } else { None }
    }

    /// The number of a [`Self::Int`].
    #[must_use]
    pub fn as_i64(&self) -> Option<i64> {
        if let Self::Int(number) = self { Some(*number) } else { None }
    }
}

macro_rules! value_from {
    ($($from:ty => $variant:ident),*) => {$(
        impl From<$from> for Value {
            #[inline]
            fn from(value: $from) -> Self {
                Self::$variant(value.into())
            }
        }
    )*};
}

value_from!(bool => Bool, i32 => Int, i64 => Int, f64 => Float, Bytes => Bytes);
value_from!(&str => String, String => String, Text => String);

impl<T: Into<Self>> From<Option<T>> for Value {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

/// A value with its schema. The default is a missing key, or a tombstone.
#[derive(Clone, Debug, Default, PartialEq)]
#[non_exhaustive]
pub struct Data {
    /// The schema, unless the value has none, like plain JSON.
    pub schema: Option<Schema>,
    /// The value.
    pub value: Value,
}

impl Data {
    /// A value with a schema.
    #[must_use]
    pub fn new(schema: Schema, value: Value) -> Self {
        Self { schema: Some(schema), value }
    }

    /// Borrows both.
    #[must_use]
    pub fn view(&self) -> View<'_> {
        View::new(self.schema.as_ref(), &self.value)
    }

    pub(crate) fn optional_string(value: impl Into<Value>) -> Self {
        static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::new(Type::String).optional());
        Self::new(SCHEMA.clone(), value.into())
    }
}

impl From<Value> for Data {
    fn from(value: Value) -> Self {
        Self { schema: None, value }
    }
}

impl From<Text> for Data {
    fn from(text: Text) -> Self {
        static SCHEMA: LazyLock<Schema> = LazyLock::new(|| Schema::new(Type::String));
        Self::new(SCHEMA.clone(), text.into())
    }
}

impl From<&str> for Data {
    fn from(text: &str) -> Self {
        Text::from(text).into()
    }
}

impl From<String> for Data {
    fn from(text: String) -> Self {
        Text::from(text).into()
    }
}

/// Borrowed [`Data`], which reads structs and JSON objects alike.
#[derive(Clone, Copy, Debug, PartialEq)]
#[non_exhaustive]
pub struct View<'a> {
    /// The schema, if there is one.
    pub schema: Option<&'a Schema>,
    /// The value.
    pub value: &'a Value,
}

impl<'a> View<'a> {
    /// Pairs a value with its schema.
    #[inline]
    #[must_use]
    pub fn new(schema: Option<&'a Schema>, value: &'a Value) -> Self {
        Self { schema: schema.filter(|it| it.is_typed()), value }
    }

    /// The fields of a struct, or the entries of a map whose keys are strings.
    pub fn fields(self) -> impl Iterator<Item = (&'a str, View<'a>)> {
        let (values, entries): (&[_], &[_]) = match self.value {
            Value::Struct(values) => (values, &[]),
            Value::Map(entries) => (&[], entries),
            _ => (&[], &[]),
        };
        let item = self.item_schema();
        let fields = self.schema.map_or(&[][..], Schema::fields).iter().zip(values);
        let entries = entries.iter();
        let entries =
            entries.filter_map(move |(key, it)| Some((key.as_str()?, Self::new(item, it))));
        fields.map(|(field, it)| (&*field.name, Self::new(Some(&field.schema), it))).chain(entries)
    }

    /// One of [`Self::fields`].
    #[inline]
    #[must_use]
    pub fn field(self, name: &str) -> Option<Self> {
        self.fields().find(|(it, _)| *it == name).map(|(_, field)| field)
    }

    /// The schema of an array's items or a map's values.
    pub(crate) fn item_schema(self) -> Option<&'a Schema> {
        match self.schema?.kind() {
            Type::Array(item) | Type::Map(_, item) => Some(item),
            _ => None,
        }
    }

    /// Appends the value as JSON, without its schema.
    pub fn write_json(self, out: &mut Vec<u8>) {
        Style::default().write(self, out);
    }

    /// Appends a string or bytes as they are, and any other value as JSON.
    pub fn write_plain(self, out: &mut Vec<u8>) {
        match self.value {
            Value::String(text) => out.extend_from_slice(text.as_bytes()),
            Value::Bytes(bytes) if self.schema.and_then(Schema::decimal_scale).is_none() => {
                out.extend_from_slice(bytes);
            }
            _ => Style::READABLE.write(self, out),
        }
    }

    /// The result of [`Self::write_plain`], or `None` for null.
    pub(crate) fn to_plain(self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        self.write_plain(&mut out);
        (!self.value.is_null()).then_some(out)
    }

    /// Clones both.
    #[must_use]
    pub fn to_data(self) -> Data {
        Data { schema: self.schema.cloned(), value: self.value.clone() }
    }
}
