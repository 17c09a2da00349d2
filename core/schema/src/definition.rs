//! A schema as it is registered: its format, its text and its references.

use std::fmt;
use std::str::FromStr;

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use crate::error::{SchemaError, fail};

/// A schema language.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE", try_from = "String")]
#[non_exhaustive]
pub enum Format {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers, proto2 or proto3.
    Protobuf,
    /// JSON Schema, drafts 4 to 2020-12.
    Json,
}

impl Format {
    fn is_avro(&self) -> bool {
        *self == Self::Avro
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(f)
    }
}

impl FromStr for Format {
    type Err = SchemaError;

    fn from_str(text: &str) -> Result<Self, SchemaError> {
        match text.to_ascii_uppercase().as_str() {
            "AVRO" | "" => Ok(Self::Avro),
            "PROTOBUF" => Ok(Self::Protobuf),
            "JSON" => Ok(Self::Json),
            _ => fail(format!("the schema type must be AVRO, PROTOBUF or JSON, not {text}")),
        }
    }
}

impl TryFrom<String> for Format {
    type Error = SchemaError;

    fn try_from(text: String) -> Result<Self, SchemaError> {
        text.parse()
    }
}

/// How Avro values are written as JSON. Encoding accepts bare and wrapped unions in every style.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum JsonStyle {
    /// Bytes are base64, and decimals are strings such as `"12.50"`. A union is bare, unless its
    /// text would be encoded as another branch: then it is wrapped, as in `{"long": 5}`.
    #[default]
    Plain,
    /// Like `Plain`, but decimals are bytes.
    Raw,
    /// Avro's JSON encoding: unions are wrapped, as in `{"string": "x"}`, and bytes are Latin-1.
    Avro,
}

/// A schema's use of another registered schema.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Reference {
    /// The Avro type name, the Protobuf import path, or the target of `$ref`.
    pub name: String,
    /// The subject of the other schema.
    pub subject: String,
    /// Its version. At registration, -1 stands for the latest.
    pub version: i32,
}

impl Reference {
    /// Makes `name` stand for a version of a subject.
    pub fn new(name: impl Into<String>, subject: impl Into<String>, version: i32) -> Self {
        Self { name: name.into(), subject: subject.into(), version }
    }
}

/// The text of a schema, with what is needed to parse it. It serializes as in the REST API.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Definition {
    /// The language of the text.
    #[serde(rename = "schemaType", default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "Format::is_avro")]
    pub format: Format,
    /// The schema. For Protobuf it may also be a `FileDescriptorProto` in base64.
    #[serde(rename = "schema")]
    pub text: String,
    /// The schemas that it uses.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<Reference>,
}

fn or_default<'de, D: Deserializer<'de>, T: Deserialize<'de> + Default>(
    from: D,
) -> Result<T, D::Error> {
    Option::deserialize(from).map(Option::unwrap_or_default)
}

impl Definition {
    /// A schema without references.
    pub fn new(format: Format, text: impl Into<String>) -> Self {
        Self { format, text: text.into(), references: Vec::new() }
    }

    /// Adds a reference.
    #[must_use]
    pub fn with_reference(mut self, reference: Reference) -> Self {
        self.references.push(reference);
        self
    }

    /// The GUID, which equals Confluent's if `contract`, the metadata and rules, is empty.
    #[doc(hidden)]
    #[must_use]
    pub fn guid(&self, contract: &str) -> [u8; 16] {
        let mut digest = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        digest.chain_update(contract).finalize().into()
    }
}

/// The text behind a direct or indirect [`Reference`].
#[derive(Clone, Debug)]
pub struct Import {
    /// The reference's name.
    pub name: String,
    /// The referenced schema.
    pub text: String,
}

/// Where a schema comes from, which decides how it is read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// A caller has sent it.
    #[default]
    New,
    /// A registry holds it, so records may depend on it.
    Stored,
    /// An earlier release of Ottla or a Go client, whose Protobuf message indexes count the entry
    /// type of a `map` field at the position of that field, as `protoc` does.
    Legacy,
}

impl Origin {
    /// The factor by which a schema may exceed the limits on names and patterns.
    pub(crate) fn allowance(self) -> usize {
        if self == Self::New { 1 } else { 4 }
    }
}

pub(crate) fn without_bom(text: &str) -> &str {
    text.trim_start_matches('\u{feff}')
}

pub(crate) fn parse_json(text: &str) -> Result<Value, SchemaError> {
    crate::parse_value(without_bom(text).as_bytes())
}

/// Removes the white space of valid JSON, and keeps its key order and its numbers as written.
#[must_use]
pub fn compact_json(text: &str) -> String {
    let (mut in_string, mut is_escaped) = (false, false);
    let mut text = without_bom(text).to_owned();
    text.retain(|letter| {
        in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        in_string || !letter.is_ascii_whitespace()
    });
    text
}
