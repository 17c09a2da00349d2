//! Avro. `apache-avro` encodes Rust values. It has no JSON encoding, its limits and its rules for
//! names are global to the process, and its checker ignores aliases, so all else works on a small
//! [`Model`] of the schema.

mod compatibility;
mod decode;
mod encode;
mod model;
mod parse;
mod rewrite;
mod sample;
mod times;
mod violations;

use std::sync::OnceLock;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value as Datum;
use apache_avro::writer::datum::GenericDatumWriter;
pub(crate) use decode::Times;
use model::{Model, Named, Type};
pub(crate) use rewrite::{normalized, without_comments};
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
pub use times::iso_timestamp;

use crate::budget::on_large_stack;
use crate::error::{Result, fail};
use crate::numbers::RoundedNumbers;
use crate::{FieldKind, FieldType, Import, JsonStyle};

pub(crate) struct Avro {
    /// The schema with its references inlined.
    pub(crate) json: Value,
    model: Model,
    /// Parsed when a Rust type first reads a record of the schema.
    without_defaults: OnceLock<Result<Schema>>,
    /// Parsed when a Rust type first uses the schema as its own.
    with_defaults: OnceLock<Result<Schema>>,
}

impl Avro {
    pub(crate) fn parse(text: &str, imports: &[Import]) -> Result<Self> {
        let json = rewrite::inlined(text, imports)?;
        let model = parse::model(&json)?;
        Ok(Self { json, model, without_defaults: OnceLock::new(), with_defaults: OnceLock::new() })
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
            Type::Union(branches) => branches.as_slice(),
            kind => std::slice::from_ref(kind),
        };
        let kinds = branches.iter().map(|branch| match branch {
            Type::Null => None,
            Type::String | Type::Bytes(None) => Some(FieldKind::Text),
            Type::Named(it) if self.model.named[*it].fields().is_empty() => Some(FieldKind::Text),
            Type::Int(_) | Type::Long(_) => Some(FieldKind::Integer),
            _ => Some(FieldKind::Literal),
        });
        Some(FieldType::of_union(&kinds.collect::<Vec<_>>()))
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

    pub(crate) fn decode(&self, bytes: &[u8], style: JsonStyle, times: Times) -> Result<String> {
        String::from_utf8(decode::read::<true>(&self.model, bytes, style, times)?).or_else(fail)
    }

    pub(crate) fn validate(&self, bytes: &[u8]) -> Result<()> {
        decode::read::<false>(&self.model, bytes, JsonStyle::Plain, Times::Numbers).map(drop)
    }

    pub(crate) fn check_times(&self, bytes: &[u8]) -> Result<()> {
        decode::read::<false>(&self.model, bytes, JsonStyle::Plain, Times::Checked).map(drop)
    }

    pub(crate) fn encode(
        &self,
        value: &Value,
        rounded: &RoundedNumbers<'_>,
        style: JsonStyle,
        out: &mut Vec<u8>,
    ) -> Result<()> {
        if let (Type::Bytes(None), Some(text)) = (&self.model.root, value.as_str()) {
            // Confluent's serializers write a value of the schema "bytes" without its length.
            out.extend(encode::bytes_of(text, style)?);
            return Ok(());
        }
        encode::Writer::new(&self.model, style, out).write_input(value, rounded)
    }

    fn library_schema(&self, has_defaults: bool) -> Result<&Schema> {
        let parse = || {
            let json = self.json.clone();
            on_large_stack(move || {
                Schema::parse(rewrite::for_library(json, has_defaults)?).or_else(fail)
            })
        };
        let slot = if has_defaults { &self.with_defaults } else { &self.without_defaults };
        slot.get_or_init(parse).as_ref().map_err(Clone::clone)
    }

    pub(crate) fn serialize(&self, value: &impl Serialize, out: &mut Vec<u8>) -> Result<()> {
        let schema = self.library_schema(true)?;
        let value = apache_avro::to_value(value).and_then(|it| it.resolve(schema)).or_else(fail)?;
        let writer = GenericDatumWriter::builder(schema).validate(false).build().or_else(fail)?;
        writer.write_value_ref(out, &value).map(drop).or_else(fail)
    }

    pub(crate) fn deserialize<T: DeserializeOwned>(
        &self,
        mut bytes: &[u8],
        reader: &Self,
    ) -> Result<T> {
        // The library allocates what a length claims, before it has seen the bytes.
        self.validate(bytes)?;
        let datum = GenericDatumReader::builder(self.library_schema(false)?).build();
        let mut value = datum.and_then(|it| it.read_value(&mut bytes)).or_else(fail)?;
        if !std::ptr::eq(self, reader) {
            self.apply_aliases(&self.model.root, &mut value, &reader.model);
            value = value.resolve(reader.library_schema(true)?).or_else(fail)?;
        }
        apache_avro::from_value(&value).or_else(fail)
    }

    /// Gives fields the reader's names. The library would take a renamed field's default instead.
    fn apply_aliases(&self, kind: &Type, value: &mut Datum, reader: &Model) {
        let descend = |kind, value: &mut Datum| self.apply_aliases(kind, value, reader);
        match (kind, value) {
            (Type::Union(branches), Datum::Union(index, it)) => {
                descend(&branches[*index as usize], it)
            }
            (Type::Array(kind), Datum::Array(all)) => {
                all.iter_mut().for_each(|it| descend(kind, it))
            }
            (Type::Map(kind), Datum::Map(all)) => all.values_mut().for_each(|it| descend(kind, it)),
            (Type::Named(index), Datum::Record(values)) => {
                let written = &self.model.named[*index];
                let wanted = reader.named.iter().find(|it| it.reads(written));
                let wanted = wanted.map(Named::fields).unwrap_or_default();
                for (field, (name, value)) in written.fields().iter().zip(values) {
                    descend(&field.kind, value);
                    if let Some(renamed) = wanted.iter().find(|it| it.aliases.contains(name))
                        && written.fields().iter().all(|it| it.name != renamed.name)
                    {
                        name.clone_from(&renamed.name);
                    }
                }
            }
            _ => {}
        }
    }
}
