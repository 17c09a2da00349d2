//! How a record names its schema, in the format of Confluent's serializers.
//!
//! The prefix is byte 0 and a four-byte id, or byte 1 and a GUID. Protobuf adds the indexes of the
//! message. The prefix stands in front of the payload, or in a header.

use std::fmt;

use prost::encoding::{decode_varint, encode_varint};
use uuid::Uuid;

use crate::error::{Result, fail};

/// The key or the value of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    /// The key.
    Key,
    /// The value.
    Value,
}

impl Part {
    /// The usual subject of this part of a topic's records.
    #[must_use]
    pub fn subject(self, topic: &str) -> String {
        format!("{topic}-{self}")
    }

    /// The name of the header that may hold the prefix.
    #[must_use]
    pub fn header(self) -> &'static str {
        match self {
            Self::Key => "__key_schema_id",
            Self::Value => "__value_schema_id",
        }
    }
}

impl fmt::Display for Part {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if *self == Self::Key { "key" } else { "value" })
    }
}

/// What identifies a registered schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaId {
    /// The number that one registry has assigned.
    Id(i32),
    /// The digest of the schema.
    Guid([u8; 16]),
}

impl From<i32> for SchemaId {
    fn from(id: i32) -> Self {
        Self::Id(id)
    }
}

impl fmt::Display for SchemaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id(id) => id.fmt(f),
            Self::Guid(guid) => Uuid::from_bytes(*guid).fmt(f),
        }
    }
}

/// A key or value that names its schema.
#[derive(Clone, Copy, Debug)]
pub struct Framed<'a> {
    /// The writer's schema.
    pub id: SchemaId,
    /// What follows the id in the header, if the prefix is there.
    pub(crate) header_rest: Option<&'a [u8]>,
    pub(crate) body: &'a [u8],
}

impl<'a> Framed<'a> {
    /// Reads the prefix from `header`, the value of [`Part::header`], or else from `bytes`.
    #[must_use]
    pub fn parse(bytes: &'a [u8], header: Option<&'a [u8]>) -> Option<Self> {
        let (id, rest) = match header.unwrap_or(bytes) {
            [0, a, b, c, d, rest @ ..] => (i32::from_be_bytes([*a, *b, *c, *d]).into(), rest),
            [1, rest @ ..] => {
                rest.split_first_chunk().map(|(it, rest)| (SchemaId::Guid(*it), rest))?
            }
            _ => return None,
        };
        Some(Self { id, header_rest: header.and(Some(rest)), body: header.map_or(rest, |_| bytes) })
    }
}

pub(crate) fn prefix(id: i32) -> Vec<u8> {
    let mut out = Vec::with_capacity(128);
    out.push(0);
    out.extend(id.to_be_bytes());
    out
}

/// Reads a zigzag varint, the form of Avro's integers and of message indexes.
#[inline]
pub(crate) fn take_long(bytes: &mut &[u8]) -> Result<i64> {
    let raw = decode_varint(bytes).or_else(|_| fail("a number is cut off or too long"))?;
    Ok((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed())
}

pub(crate) fn put_long(number: i64, out: &mut Vec<u8>) {
    encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), out);
}
