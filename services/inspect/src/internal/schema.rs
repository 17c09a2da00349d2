//! Kafka's record schemas as tables, and the JSON that its generated converters write for them.
//!
//! A field exists in a range of versions, may be nullable from some version on, and may be tagged
//! (KIP-482). Output follows the order of the table. A tagged field that is absent has its default
//! value and is not printed.

use std::collections::BTreeMap;

use ottla_log::storage::base64_uuid;
use ottla_wire::base::fields::{self, FieldError};

use super::json;

/// The type of a field.
#[derive(Clone, Copy, Debug)]
pub(super) enum Kind {
    I8,
    I16,
    U16,
    I32,
    I64,
    Uuid,
    Text,
    Bytes,
    /// Bytes that hold a version and a record of this schema. Printed as plain bytes if they do not
    /// parse.
    Nested(&'static Schema),
    List(&'static Kind),
    Struct(&'static [Field]),
}

/// One field of a schema.
#[derive(Clone, Copy, Debug)]
pub(super) struct Field {
    name: &'static str,
    kind: Kind,
    first: i16,
    last: i16,
    nullable_from: i16,
    tag: Option<u32>,
}

/// Declares a field that exists in every version.
pub(super) const fn field(name: &'static str, kind: Kind) -> Field {
    Field { name, kind, first: 0, last: i16::MAX, nullable_from: i16::MAX, tag: None }
}

impl Field {
    /// Restricts the field to this version and later.
    pub(super) const fn since(self, first: i16) -> Self {
        Self { first, ..self }
    }

    /// Restricts the field to exactly this version.
    pub(super) const fn only(self, version: i16) -> Self {
        Self { first: version, last: version, ..self }
    }

    /// Makes the field nullable in all its versions.
    pub(super) const fn nullable(self) -> Self {
        Self { nullable_from: self.first, ..self }
    }

    /// Makes the field a tagged field with this tag.
    pub(super) const fn tagged(self, tag: u32) -> Self {
        Self { tag: Some(tag), ..self }
    }
}

/// The layout of a record.
#[derive(Clone, Copy, Debug)]
pub struct Schema {
    /// The latest version.
    pub newest: i16,
    /// The first version with compact lengths and tagged fields.
    pub(super) flexible: i16,
    /// The fields.
    pub(super) fields: &'static [Field],
}

/// The bytes do not match the schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl From<FieldError> for Malformed {
    fn from(_: FieldError) -> Self {
        Self
    }
}

/// Consumes one record of the given version from `bytes` and returns it as JSON.
pub fn to_json(schema: &Schema, version: i16, bytes: &mut &[u8]) -> Result<String, Malformed> {
    let mut fields = fields::Reader::classic(bytes);
    fields.set_flexible(version >= schema.flexible);
    let mut out = String::new();
    let mut reader = Reader { fields, version };
    reader.structure(schema.fields, &mut out)?;
    *bytes = reader.fields.rest();
    Ok(out)
}

/// Consumes the version prefix of a record.
pub(super) fn take_version(bytes: &mut &[u8]) -> Result<i16, Malformed> {
    let (version, rest) = bytes.split_first_chunk().ok_or(Malformed)?;
    *bytes = rest;
    Ok(i16::from_be_bytes(*version))
}

struct Reader<'a> {
    fields: fields::Reader<'a, Malformed>,
    version: i16,
}

impl Reader<'_> {
    fn structure(&mut self, fields: &[Field], out: &mut String) -> Result<(), Malformed> {
        let version = self.version;
        let there = |field: &&Field| (field.first..=field.last).contains(&version);
        let mut plain = Vec::new();
        for field in fields.iter().filter(there).filter(|field| field.tag.is_none()) {
            let mut text = String::new();
            self.value(field.kind, version >= field.nullable_from, &mut text)?;
            plain.push(text);
        }
        let mut tagged = self.tagged(fields)?;
        let mut plain = plain.into_iter();
        let values = fields.iter().filter(there).filter_map(|field| {
            let text = match field.tag {
                None => plain.next(),
                Some(tag) => tagged.remove(&tag),
            };
            Some((field.name, text?))
        });
        out.push_str(&json::object(values));
        Ok(())
    }

    fn tagged(&mut self, fields: &[Field]) -> Result<BTreeMap<u32, String>, Malformed> {
        let mut found = BTreeMap::new();
        let version = self.version;
        self.fields.tagged(|tag, section| {
            if let Some(field) = fields.iter().find(|field| field.tag == Some(tag)) {
                let mut inner = Reader { fields: fields::Reader::new(section.rest()), version };
                let mut text = String::new();
                inner.value(field.kind, version >= field.nullable_from, &mut text)?;
                found.insert(tag, text);
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn value(&mut self, kind: Kind, nullable: bool, out: &mut String) -> Result<(), Malformed> {
        match kind {
            Kind::I8 => out.push_str(&self.fields.i8()?.to_string()),
            Kind::I16 => out.push_str(&self.fields.i16()?.to_string()),
            Kind::U16 => out.push_str(&self.fields.u16()?.to_string()),
            Kind::I32 => out.push_str(&self.fields.i32()?.to_string()),
            Kind::I64 => out.push_str(&self.fields.i64()?.to_string()),
            Kind::Uuid => json::text(&base64_uuid(self.fields.uuid()?), out),
            Kind::Text => match self.fields.raw_text()? {
                Some(text) => json::text(&String::from_utf8_lossy(text), out),
                None => null(nullable, out)?,
            },
            Kind::Bytes => match self.fields.length()? {
                Some(length) => json::bytes(self.fields.take(length)?, out),
                None => null(nullable, out)?,
            },
            Kind::Nested(schema) => match self.fields.length()? {
                Some(length) => nested(schema, self.fields.take(length)?, out),
                None => null(nullable, out)?,
            },
            Kind::List(element) => match self.fields.length()? {
                Some(length) => self.list(*element, length, out)?,
                None => null(nullable, out)?,
            },
            Kind::Struct(fields) => {
                // A nullable struct follows a marker byte. Null is -1, or 0 in a tagged field.
                if nullable && self.fields.i8()? <= 0 {
                    out.push_str("null");
                } else {
                    self.structure(fields, out)?;
                }
            }
        }
        Ok(())
    }

    fn list(&mut self, element: Kind, length: usize, out: &mut String) -> Result<(), Malformed> {
        out.push('[');
        for at in 0..length {
            if at > 0 {
                out.push(',');
            }
            // A corrupt, huge `length` cannot keep this loop running: every element consumes at
            // least one byte, so reading fails at the end of the input.
            self.value(element, false, out)?;
        }
        out.push(']');
        Ok(())
    }
}

fn null(allowed: bool, out: &mut String) -> Result<(), Malformed> {
    out.push_str("null");
    if allowed { Ok(()) } else { Err(Malformed) }
}

fn nested(schema: &Schema, bytes: &[u8], out: &mut String) {
    let mut rest = bytes;
    // Read a version newer than the schema's as the newest known one, which is Kafka's rule for the
    // subscriptions and assignments embedded in group metadata.
    let read = take_version(&mut rest)
        .and_then(|version| to_json(schema, version.min(schema.newest), &mut rest));
    match read {
        Ok(text) => out.push_str(&text),
        Err(Malformed) => json::bytes(bytes, out),
    }
}

#[cfg(test)]
#[path = "schema_tests.rs"]
mod tests;
