//! A Rust value as serde describes it. Unlike JSON, this keeps bytes, the widths of numbers, NaN,
//! and the names of structs and variants, which choose the branch of an Avro union.

use serde::de::value::Error;
use serde::ser::{self, Serialize};
use serde_json::Value;

use crate::error::{SchemaError, fail};

/// A `&str` beside a value names the Avro type that corresponds to its Rust type.
pub(crate) enum Tree {
    /// Null, a boolean, an integer or a string.
    Scalar(Value, &'static str),
    /// A `u64` or an integer of 128 bits: the number if JSON has it, and its little-endian bytes.
    Wide(Option<Value>, Vec<u8>),
    Float(f64, &'static str),
    Bytes(Vec<u8>),
    List(Vec<Tree>),
    /// A struct, or a map.
    Object(Vec<(Tree, Tree)>, &'static str),
    /// A variant without data, the name of its enum, and whether it is inside an `Option`.
    Symbol(Value, &'static str, bool),
    /// A variant with data.
    Variant(Box<Tree>, &'static str),
}

impl Tree {
    /// Types such as `Uuid` are strings if `is_readable`, and otherwise have a compact form.
    pub(crate) fn of(value: &impl Serialize, is_readable: bool) -> Result<Self, SchemaError> {
        value.serialize(Builder(is_readable)).or_else(fail)
    }

    fn wide(number: impl Serialize, bytes: &[u8]) -> Self {
        Self::Wide(serde_json::to_value(number).ok(), bytes.into())
    }

    pub(crate) fn as_str(&self) -> Option<&str> {
        if let Self::Scalar(it, _) | Self::Symbol(it, ..) = self { it.as_str() } else { None }
    }

    /// Whether it has no infinity and no NaN, which `serde_json` turns into null.
    pub(crate) fn is_finite(&self) -> bool {
        match self {
            Self::Float(number, _) => number.is_finite(),
            Self::List(items) => items.iter().all(Self::is_finite),
            Self::Object(entries, _) => entries.iter().all(|(_, it)| it.is_finite()),
            Self::Variant(data, _) => data.is_finite(),
            _ => true,
        }
    }
}

/// Holds whether the readable form is wanted.
#[derive(Clone, Copy)]
struct Builder(bool);

type Built = Result<Tree, Error>;

impl Builder {
    fn parts(self, name: &'static str, variant: Option<&'static str>) -> Result<Parts, Error> {
        Ok(Parts { builder: self, name, variant, keys: Vec::new(), values: Vec::new() })
    }
}

macro_rules! leaves {
    ($($method:ident($value:ident: $kind:ty) => $tree:expr;)*) => {$(
        fn $method(self, $value: $kind) -> Built {
            Ok($tree)
        }
    )*};
}

impl ser::Serializer for Builder {
    type Ok = Tree;
    type Error = Error;
    type SerializeSeq = Parts;
    type SerializeTuple = Parts;
    type SerializeTupleStruct = Parts;
    type SerializeTupleVariant = Parts;
    type SerializeMap = Parts;
    type SerializeStruct = Parts;
    type SerializeStructVariant = Parts;

    leaves! {
        serialize_bool(it: bool) => Tree::Scalar(it.into(), "boolean");
        serialize_i8(it: i8) => Tree::Scalar(it.into(), "int");
        serialize_i16(it: i16) => Tree::Scalar(it.into(), "int");
        serialize_i32(it: i32) => Tree::Scalar(it.into(), "int");
        serialize_i64(it: i64) => Tree::Scalar(it.into(), "long");
        serialize_u8(it: u8) => Tree::Scalar(it.into(), "int");
        serialize_u16(it: u16) => Tree::Scalar(it.into(), "int");
        serialize_u32(it: u32) => Tree::Scalar(it.into(), "int");
        serialize_u64(it: u64) => Tree::wide(it, &it.to_le_bytes());
        serialize_i128(it: i128) => Tree::wide(it, &it.to_le_bytes());
        serialize_u128(it: u128) => Tree::wide(it, &it.to_le_bytes());
        serialize_f32(it: f32) => Tree::Float(it.into(), "float");
        serialize_f64(it: f64) => Tree::Float(it, "double");
        serialize_char(it: char) => Tree::Scalar(it.to_string().into(), "string");
        serialize_str(it: &str) => Tree::Scalar(it.into(), "string");
        serialize_bytes(it: &[u8]) => Tree::Bytes(it.into());
        serialize_unit_struct(name: &'static str) => Tree::Scalar(Value::Null, name);
    }

    fn serialize_none(self) -> Built {
        self.serialize_unit()
    }

    fn serialize_unit(self) -> Built {
        Ok(Tree::Scalar(Value::Null, "null"))
    }

    fn serialize_some<T: Serialize + ?Sized>(self, value: &T) -> Built {
        Ok(match value.serialize(self)? {
            Tree::Symbol(variant, name, _) => Tree::Symbol(variant, name, true),
            other => other,
        })
    }

    fn serialize_newtype_struct<T: Serialize + ?Sized>(self, _: &'static str, value: &T) -> Built {
        value.serialize(self)
    }

    fn serialize_unit_variant(self, name: &'static str, _: u32, variant: &'static str) -> Built {
        Ok(Tree::Symbol(variant.into(), name, false))
    }

    fn serialize_newtype_variant<T: Serialize + ?Sized>(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        value: &T,
    ) -> Built {
        Ok(Tree::Variant(Box::new(value.serialize(self)?), variant))
    }

    fn serialize_seq(self, _: Option<usize>) -> Result<Parts, Error> {
        self.parts("array", None)
    }

    fn serialize_tuple(self, _: usize) -> Result<Parts, Error> {
        self.parts("array", None)
    }

    fn serialize_tuple_struct(self, name: &'static str, _: usize) -> Result<Parts, Error> {
        self.parts(name, None)
    }

    fn serialize_tuple_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        self.parts(variant, Some(variant))
    }

    fn serialize_map(self, _: Option<usize>) -> Result<Parts, Error> {
        self.parts("map", None)
    }

    fn serialize_struct(self, name: &'static str, _: usize) -> Result<Parts, Error> {
        self.parts(name, None)
    }

    fn serialize_struct_variant(
        self,
        _: &'static str,
        _: u32,
        variant: &'static str,
        _: usize,
    ) -> Result<Parts, Error> {
        self.parts(variant, Some(variant))
    }

    fn is_human_readable(&self) -> bool {
        self.0
    }
}

/// A list or an object that is being built.
struct Parts {
    builder: Builder,
    name: &'static str,
    variant: Option<&'static str>,
    keys: Vec<Tree>,
    values: Vec<Tree>,
}

impl Parts {
    fn finish(self, is_object: bool) -> Built {
        let tree = match is_object {
            true => Tree::Object(self.keys.into_iter().zip(self.values).collect(), self.name),
            false => Tree::List(self.values),
        };
        Ok(match self.variant {
            Some(variant) => Tree::Variant(Box::new(tree), variant),
            None => tree,
        })
    }
}

macro_rules! parts {
    ($($kind:ident, $is_object:literal: $($method:ident($($key:ident)?) => $list:ident),+;)*) => {$(
        impl ser::$kind for Parts {
            type Ok = Tree;
            type Error = Error;

            $(fn $method<T: Serialize + ?Sized>(
                &mut self,
                $($key: &'static str,)?
                part: &T,
            ) -> Result<(), Error> {
                $(self.keys.push(Tree::Scalar($key.into(), "string"));)?
                self.$list.push(part.serialize(self.builder)?);
                Ok(())
            })+

            fn end(self) -> Built {
                self.finish($is_object)
            }
        }
    )*};
}

parts! {
    SerializeSeq, false: serialize_element() => values;
    SerializeTuple, false: serialize_element() => values;
    SerializeTupleStruct, false: serialize_field() => values;
    SerializeTupleVariant, false: serialize_field() => values;
    SerializeMap, true: serialize_key() => keys, serialize_value() => values;
    SerializeStruct, true: serialize_field(key) => values;
    SerializeStructVariant, true: serialize_field(key) => values;
}
