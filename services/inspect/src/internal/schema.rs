//! The JSON that Kafka's generated converters write for a record.
//!
//! Output follows the order of the schema. A tagged field that is absent is not printed, nor is one
//! that Ottla has added.

use std::collections::BTreeMap;

use ottla_log::storage::base64_uuid;
use ottla_wire::base::fields::{self, FieldError};
pub use ottla_wire::messages::schema::Schema;
use ottla_wire::messages::schema::{FIRST_OWN_TAG, FieldSchema, Kind};

use super::json;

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
    let mut reader = Reader { fields, version, embedded: schema.embedded };
    reader.value(schema.kind, false, &mut out)?;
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
    embedded: &'static [(&'static str, Schema)],
}

impl Reader<'_> {
    fn structure(&mut self, fields: &[FieldSchema], out: &mut String) -> Result<(), Malformed> {
        let version = self.version;
        let there = |field: &&FieldSchema| (field.since..=field.until).contains(&version);
        let mut plain = Vec::new();
        for field in fields.iter().filter(there).filter(|field| field.tag.is_none()) {
            plain.push(self.field(field)?);
        }
        let mut tagged = self.tagged(fields)?;
        let mut plain = plain.into_iter();
        let values = fields.iter().filter(there).filter_map(|field| {
            let text = match field.tag {
                None => plain.next(),
                Some(tag) => tagged.remove(&tag),
            };
            Some((camel_case(field.name), text?))
        });
        out.push_str(&json::object(values));
        Ok(())
    }

    fn tagged(&mut self, fields: &[FieldSchema]) -> Result<BTreeMap<u32, String>, Malformed> {
        let mut found = BTreeMap::new();
        let version = self.version;
        self.fields.tagged(|tag, section| {
            if tag < FIRST_OWN_TAG
                && let Some(field) = fields.iter().find(|field| field.tag == Some(tag))
            {
                let mut inner = Reader {
                    fields: fields::Reader::new(section.rest()),
                    version,
                    embedded: self.embedded,
                };
                found.insert(tag, inner.field(field)?);
            }
            Ok(())
        })?;
        Ok(found)
    }

    fn field(&mut self, field: &FieldSchema) -> Result<String, Malformed> {
        let mut out = String::new();
        match self.embedded.iter().find(|(name, _)| *name == field.name) {
            Some((_, schema)) => {
                let length = self.fields.length()?.ok_or(Malformed)?;
                nested(schema, self.fields.take(length)?, &mut out);
            }
            None => self.value(field.kind, field.is_nullable, &mut out)?,
        }
        Ok(out)
    }

    fn value(&mut self, kind: Kind, nullable: bool, out: &mut String) -> Result<(), Malformed> {
        match kind {
            Kind::Bool => out.push_str(&self.fields.bool()?.to_string()),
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
            Kind::Opaque => json::bytes(self.fields.rest(), out),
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

fn camel_case(name: &str) -> String {
    let mut words = name.split('_');
    let mut out = words.next().unwrap_or_default().to_owned();
    for mut letters in words.map(str::chars) {
        out.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        out.extend(letters);
    }
    out
}

fn null(allowed: bool, out: &mut String) -> Result<(), Malformed> {
    out.push_str("null");
    if allowed { Ok(()) } else { Err(Malformed) }
}

/// Prints an embedded message, or its bytes if they do not parse.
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
