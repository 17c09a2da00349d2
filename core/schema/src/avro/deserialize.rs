//! Hands a resolved Avro value to serde, in the form that the Rust type asks for.

use std::borrow::Cow;
use std::iter::once;

use serde::de::value::{Error, MapAccessDeserializer, MapDeserializer, SeqDeserializer};
use serde::de::{Deserializer, Error as _, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use super::decode::decimal_text;
use super::labels::Label;
use super::model::{Model, Union, simple_name};
use super::times::Time;

pub(super) enum Datum<'r> {
    Null,
    Bool(bool),
    Integer(i64, Option<Time>),
    Float(f64),
    /// With the scale, if they hold a decimal.
    Bytes(Vec<u8>, Option<i64>),
    /// A string or a symbol.
    Text(Cow<'r, str>),
    List(Vec<Datum<'r>>),
    /// A record or a map.
    Object(Vec<(Cow<'r, str>, Datum<'r>)>),
    Branch(Box<Branch<'r>>),
}

/// The value of a union.
pub(super) struct Branch<'r> {
    pub(super) model: &'r Model,
    pub(super) union: &'r Union,
    pub(super) index: usize,
    /// Whether an `Option` stands for the union's null.
    pub(super) is_optional: bool,
    pub(super) value: Datum<'r>,
}

impl<'r> Branch<'r> {
    fn name(&self) -> &'r str {
        self.model.name_of(&self.union[self.index])
    }

    /// Whether only its name tells this record from another, because no field repeats that name.
    fn needs_name(&self) -> bool {
        let Datum::Object(fields) = &self.value else { return false };
        let name = simple_name(self.name());
        let is_tag =
            |it: &Datum<'_>| matches!(it, Datum::Text(it) if it.eq_ignore_ascii_case(name));
        self.union.labels(self.model)[self.index] == Label::Always
            && !fields.iter().any(|(_, it)| is_tag(it))
    }

    /// The variant of this branch's name, or else the one in its position. `None` if the variant
    /// is named by the value, as that of an enum in a nullable string is.
    fn variant(&self, variants: &[&'static str]) -> Option<&'static str> {
        let branch_of = |name: &str| self.union.find(self.model, name);
        let names_variant =
            matches!(&self.value, Datum::Text(text) if variants.iter().any(|it| it == text));
        let is_choice = self.union.is_choice();
        let is_aligned = !self.is_optional && variants.len() == self.union.len();
        // In `enum Text { Null, String(String) }`, the string may be "Null".
        let mirrors_union = || is_aligned && variants.iter().all(|it| branch_of(it).is_some());
        if names_variant && !is_choice && !mirrors_union() {
            return None;
        }
        let is_symbol = names_variant && self.model.shape(&self.union[self.index]).is_some();
        let has_position = is_aligned && is_choice && !is_symbol;
        let in_position =
            variants.get(self.index).filter(|it| has_position && branch_of(it).is_none());
        variants.iter().find(|it| branch_of(it) == Some(self.index)).or(in_position).copied()
    }
}

impl Datum<'_> {
    /// The value without its union.
    fn bare(self) -> Self {
        if let Self::Branch(branch) = self { branch.value } else { self }
    }
}

fn entry<'de, 'r>(
    key: &'r str,
    value: Datum<'r>,
) -> MapDeserializer<'de, impl Iterator<Item = (&'r str, Datum<'r>)>, Error> {
    MapDeserializer::new(once((key, value)))
}

impl IntoDeserializer<'_, Error> for Datum<'_> {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

/// Implements methods for numbers. One with a type also reads a `fixed` of that type's size.
macro_rules! numbers {
    ($($method:ident $(: $kind:ty => $visit:ident)?,)*) => {$(
        fn $method<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
            match self.bare() {
                Self::Bytes(bytes, Some(scale)) => {
                    let text = decimal_text(&bytes, scale).map_err(Error::custom)?;
                    let number = text.parse::<serde_json::Number>();
                    number.and_then(|it| it.deserialize_any(visitor)).map_err(Error::custom)
                }
                $(Self::Bytes(bytes, None) if let Ok(bytes) = bytes[..].try_into() => {
                    visitor.$visit(<$kind>::from_le_bytes(bytes))
                })?
                other => other.deserialize_any(visitor),
            }
        }
    )*};
}

/// Implements methods by another one.
macro_rules! aliases {
    ($($method:ident($($kind:ty),*) => $other:ident,)*) => {$(
        fn $method<V: Visitor<'de>>(self, $(_: $kind,)* visitor: V) -> Result<V::Value, Error> {
            self.$other(visitor)
        }
    )*};
}

impl<'de> Deserializer<'de> for Datum<'_> {
    type Error = Error;

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_unit(),
            Self::Bool(it) => visitor.visit_bool(it),
            Self::Integer(number, _) => visitor.visit_i64(number),
            Self::Float(number) => visitor.visit_f64(number),
            Self::Bytes(_, Some(_)) => self.deserialize_str(visitor),
            Self::Bytes(_, None) => self.deserialize_seq(visitor),
            Self::Text(Cow::Borrowed(text)) => visitor.visit_str(text),
            Self::Text(Cow::Owned(text)) => visitor.visit_string(text),
            Self::List(items) => SeqDeserializer::new(items.into_iter()).deserialize_any(visitor),
            Self::Object(entries) => {
                let entries = entries.into_iter().map(|(key, it)| (Self::Text(key), it));
                MapDeserializer::new(entries).deserialize_any(visitor)
            }
            // An untagged enum would take the first variant that has these fields.
            Self::Branch(it) if it.needs_name() => {
                entry(it.name(), it.value).deserialize_any(visitor)
            }
            Self::Branch(it) => it.value.deserialize_any(visitor),
        }
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare() {
            Self::Bytes(bytes, Some(scale)) => {
                visitor.visit_string(decimal_text(&bytes, scale).map_err(Error::custom)?)
            }
            Self::Bytes(bytes, None) => visitor.visit_byte_buf(bytes),
            Self::Integer(number, Some(time)) if let Some(text) = time.text(number) => {
                visitor.visit_string(text)
            }
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_bytes<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare() {
            Self::Bytes(bytes, _) => visitor.visit_byte_buf(bytes),
            Self::Text(text) => visitor.visit_bytes(text.as_bytes()),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_seq<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare() {
            Self::Bytes(bytes, _) => {
                SeqDeserializer::<_, Error>::new(bytes.into_iter()).deserialize_any(visitor)
            }
            Self::Null => Self::List(Vec::new()).deserialize_any(visitor),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self {
            Self::Null => visitor.visit_none(),
            Self::Branch(it) if matches!(it.value, Self::Null) => visitor.visit_none(),
            Self::Branch(mut it) => {
                it.is_optional = true;
                visitor.visit_some(Self::Branch(it))
            }
            other => visitor.visit_some(other),
        }
    }

    fn deserialize_unit<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.bare() {
            Self::Object(fields) if fields.is_empty() => visitor.visit_unit(),
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        _: &'static str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        _: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if let Self::Branch(it) = &self {
            let own = it.union.find(it.model, name).filter(|at| it.model.is_record(&it.union[*at]));
            if own.map_or_else(|| it.needs_name(), |own| own != it.index) {
                return Err(Error::custom(format!("{} cannot be read as {name}", it.name())));
            }
        }
        self.bare().deserialize_any(visitor)
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        match self {
            Self::Branch(it) => match it.variant(variants) {
                Some(variant) => {
                    visitor.visit_enum(MapAccessDeserializer::new(entry(variant, it.value)))
                }
                None => it.value.deserialize_enum(name, variants, visitor),
            },
            Self::Text(symbol) => visitor.visit_enum(symbol.into_deserializer()),
            // Outside a union, a variant is a record of its name and its data.
            Self::Object(fields) => {
                let mut fields = fields.into_iter();
                match (fields.next(), fields.next()) {
                    (Some((key, Self::Text(variant))), data) if key == "type" => {
                        let data = data.map_or(Self::Null, |it| it.1);
                        visitor.visit_enum(MapAccessDeserializer::new(entry(&variant, data)))
                    }
                    _ => Err(Error::custom(format!("the record is no variant of {name}"))),
                }
            }
            other => other.deserialize_any(visitor),
        }
    }

    fn deserialize_ignored_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_unit()
    }

    /// Types such as `Uuid` read whichever of their forms was written.
    fn is_human_readable(&self) -> bool {
        match self {
            Self::Branch(it) => it.value.is_human_readable(),
            other => matches!(other, Self::Text(_) | Self::Integer(_, Some(_))),
        }
    }

    numbers! {
        deserialize_i64,
        deserialize_u64: u64 => visit_u64,
        deserialize_i128: i128 => visit_i128,
        deserialize_u128: u128 => visit_u128,
    }

    aliases! {
        deserialize_i8() => deserialize_i64,
        deserialize_i16() => deserialize_i64,
        deserialize_i32() => deserialize_i64,
        deserialize_u8() => deserialize_i64,
        deserialize_u16() => deserialize_i64,
        deserialize_u32() => deserialize_i64,
        deserialize_f32() => deserialize_i64,
        deserialize_f64() => deserialize_i64,
        deserialize_char() => deserialize_str,
        deserialize_string() => deserialize_str,
        deserialize_byte_buf() => deserialize_bytes,
        deserialize_tuple(usize) => deserialize_seq,
        deserialize_tuple_struct(&'static str, usize) => deserialize_seq,
        deserialize_unit_struct(&'static str) => deserialize_unit,
    }

    forward_to_deserialize_any! { bool map identifier }
}
