//! Avro. Its readers and writers for JSON and for Rust values work on one small [`Model`] of the
//! schema. The crate `apache-avro` has no JSON encoding, its limits and its rules for names are
//! global to the process, and it guesses the branches of unions.

mod compatibility;
mod decode;
mod deserialize;
mod encode;
mod labels;
mod model;
mod parse;
mod resolve;
mod rewrite;
mod sample;
mod serialize;
mod times;
mod violations;

pub use decode::StoredTime;
pub(crate) use decode::Variation;
use encode::Writer;
use model::{Model, Shape, Type};
pub(crate) use rewrite::{normalized, without_comments};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use times::Time;
pub use times::iso_timestamp;

use crate::error::{Result, fail};
use crate::numbers::RoundedNumbers;
use crate::tree::Tree;
use crate::{FieldKind, FieldType, Import, JsonStyle};

pub(crate) struct Avro {
    /// The schema with its references inlined.
    pub(crate) json: Value,
    model: Model,
}

impl Avro {
    pub(crate) fn parse(text: &str, imports: &[Import]) -> Result<Self> {
        let json = rewrite::inlined(text, imports)?;
        let model = parse::model(&json)?;
        Ok(Self { json, model })
    }

    pub(crate) fn sample(&self) -> String {
        let mut json = String::new();
        sample::write(&self.model, &self.model.root, 0, &mut json);
        json
    }

    pub(crate) fn field_type(&self, name: &str) -> Option<FieldType> {
        let Type::Named(root) = self.model.root else { return None };
        let field = self.model.named[root].fields().iter().find(|field| field.name == name)?;
        let branches = match &field.kind {
            Type::Union(branches) => &**branches,
            kind => std::slice::from_ref(kind),
        };
        let kinds = branches.iter().map(|branch| match branch {
            Type::Null => None,
            Type::String | Type::Bytes(None) => Some(FieldKind::Text),
            Type::Named(it) => Some(match self.model.named[*it].shape {
                Shape::Enum { .. } | Shape::Fixed(_, None) => FieldKind::Text,
                _ => FieldKind::Literal,
            }),
            Type::Int(Some(Time::Date)) => Some(FieldKind::Date),
            Type::Long(Some(Time::LocalTimestamp(_))) => Some(FieldKind::LocalTime),
            Type::Long(Some(Time::Timestamp(_))) => Some(FieldKind::Instant),
            Type::Int(_) | Type::Long(_) => Some(FieldKind::Integer),
            _ => Some(FieldKind::Literal),
        });
        Some(FieldType::of_union(&kinds.collect::<Vec<_>>()))
    }

    pub(crate) fn field_names(&self) -> Vec<String> {
        let Type::Named(root) = self.model.root else { return Vec::new() };
        self.model.named[root].fields().iter().map(|field| field.name.clone()).collect()
    }

    pub(crate) fn name(&self) -> &str {
        self.model.name_of(&self.model.root)
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        violations::of(&self.model)
    }

    pub(crate) fn problems_reading(&self, writer: &Self, is_new: bool) -> Vec<String> {
        compatibility::problems(&self.model, &writer.model, is_new)
    }

    pub(crate) fn decode(&self, bytes: &[u8], style: JsonStyle, how: Variation) -> Result<String> {
        String::from_utf8(decode::read::<true>(&self.model, bytes, style, how)?).or_else(fail)
    }

    pub(crate) fn times(&self, bytes: &[u8]) -> Result<Vec<StoredTime>> {
        decode::times(&self.model, bytes)
    }

    pub(crate) fn validate(&self, bytes: &[u8]) -> Result<()> {
        decode::read::<false>(&self.model, bytes, JsonStyle::Plain, Variation::None).map(drop)
    }

    pub(crate) fn encode(
        &self,
        value: &Value,
        rounded: &RoundedNumbers<'_>,
        style: JsonStyle,
        doubts_times: bool,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        let start = out.len();
        let mut writer = Writer::new(&self.model, style, out).for_input(rounded, doubts_times);
        writer.write(&self.model.root, value, 0)?;
        self.remove_length(out, start)
    }

    /// Confluent's serializers write a value of the schema "bytes" without its length.
    fn remove_length(&self, out: &mut Vec<u8>, start: usize) -> Result<()> {
        if self.model.root == Type::Bytes(None) {
            let end = out.len() - decode::Input(&out[start..]).length()?;
            out.drain(start..end);
        }
        Ok(())
    }

    /// Types such as `Uuid` have a compact and a readable form, and the schema may be for either.
    pub(crate) fn serialize(&self, value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
        let mut write = |is_readable| self.write_tree(&Tree::of(value, is_readable)?, out);
        write(false).or_else(|_| write(true))
    }

    fn write_tree(&self, tree: &Tree, out: &mut Vec<u8>) -> Result<()> {
        let (start, rounded) = (out.len(), RoundedNumbers::default());
        let mut writer = Writer::new(&self.model, JsonStyle::Plain, out).for_input(&rounded, false);
        let result = writer.tree(&self.model.root, tree, 0);
        result.inspect_err(|_| out.truncate(start))?;
        self.remove_length(out, start)
    }

    pub(crate) fn deserialize<T: DeserializeOwned>(
        &self,
        bytes: &[u8],
        reader: &Self,
    ) -> Result<T> {
        self.validate(bytes)?;
        T::deserialize(resolve::read(&self.model, &reader.model, bytes)?).or_else(fail)
    }
}
