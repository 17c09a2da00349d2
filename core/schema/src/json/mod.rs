//! JSON Schema, by the `jsonschema` crate.

mod compatibility;
mod deadline;
mod document;
mod java_patterns;
mod lenient;
mod patterns;
mod references;
mod rewrite;
mod sample;

use document::Document;
use jsonschema::Validator;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::Value;

use crate::definition::compact_json;
use crate::error::{Result, fail};
use crate::memory::{check_memory, children, value_memory};
use crate::{FieldType, Import, Origin, SchemaError, budget};

/// How often the explanation of an invalid value may visit one part of it.
const MAX_VISITS: usize = 100_000;
/// How deeply validation may recurse, and the explanation, whose stack frames are larger.
const MAX_RECURSION: usize = 1024;
const MAX_EXPLAINED_RECURSION: usize = 128;

pub(crate) struct JsonSchema {
    document: Document,
    /// An error only for a stored schema, whose records can be decoded without a validator.
    compiled: Result<(Validator, references::Growth)>,
    /// How many copies of an invalid value its explanation may hold.
    explained_copies: usize,
}

impl JsonSchema {
    pub(crate) fn sample(&self) -> String {
        sample::of(&self.document.json).to_string()
    }

    pub(crate) fn parse(text: &str, imports: &[Import], origin: Origin) -> Result<Self> {
        let document = Document::parse(text, imports)?;
        let documents = || document.imports.0.iter().map(|(_, json)| json).chain([&document.json]);
        let compiled = references::check(&document).and_then(|growth| {
            // Under a memory limit there is no room for more, and decoding needs no patterns.
            let allowance = if budget::is_lowered() { 1 } else { origin.allowance() };
            patterns::check(documents(), budget::limit() * allowance)?;
            let options = jsonschema::options().with_draft(document.draft);
            let validator = options.with_retriever(document.imports.clone()).build(&document.json);
            Ok((validator.map_err(|error| at(error.instance_path().as_str(), &error))?, growth))
        });
        let compiled = match compiled {
            Err(error) if origin == Origin::New || budget::is_overloaded() => return Err(error),
            result => {
                result.or_else(|error| fail(format!("the registered schema is invalid: {error}")))
            }
        };
        let explained_copies: usize =
            if documents().any(has_union) { documents().map(count_constraints).sum() } else { 0 };
        Ok(Self { document, compiled, explained_copies })
    }

    pub(crate) fn field_type(&self, name: &str) -> Option<FieldType> {
        FieldType::in_json_schema(&self.document.json, name)
    }

    pub(crate) fn field_names(&self) -> Vec<String> {
        crate::field_type::names_in_json_schema(&self.document.json)
    }

    pub(crate) fn title(&self) -> Result<&str> {
        self.document.json["title"].as_str().map_or_else(|| fail("the schema has no title"), Ok)
    }

    pub(crate) fn validate(&self, value: &Value) -> Result<()> {
        let (validator, growth) = self.compiled.as_ref().map_err(Clone::clone)?;
        let depth = document::depth(value);
        let recursion = depth * growth.depth;
        if recursion > MAX_RECURSION {
            return fail("the value nests too deeply for this schema");
        }
        if validator.is_valid(value) {
            return Ok(());
        }
        if recursion > MAX_EXPLAINED_RECURSION
            || growth.fan_out.saturating_pow(depth as u32) > MAX_VISITS
            || check_memory(self.explained_copies.saturating_mul(value_memory(value))).is_err()
        {
            return fail("it does not match the schema");
        }
        // Errors reach logs, so they leave out the record's contents.
        let result = validator.validate(value);
        result.map_err(|error| at(error.instance_path().as_str(), error.masked()))
    }

    pub(crate) fn problems_reading(
        &self,
        writer: &Self,
        is_new: bool,
        is_lenient: bool,
    ) -> Vec<String> {
        if let Err(error) = self.compiled.as_ref().and(writer.compiled.as_ref()) {
            return vec![format!("{error}: delete that version, or use the level NONE")];
        }
        let problems =
            deadline::run([&self.document, &writer.document], move |[mut reader, writer]| {
                let problems = compatibility::problems(&reader, &writer, is_new);
                if problems.is_empty() || !is_lenient {
                    return problems;
                }
                lenient::loosen(&mut reader.json, &writer.json);
                compatibility::problems(&reader, &writer, is_new)
            });
        problems.unwrap_or_else(|why| {
            vec![format!("cannot compare the schemas, because {why}: use the level NONE")]
        })
    }
}

/// The explanation ends at the first error, except that a union collects all errors of all its
/// branches, each with a copy of the part that it is about.
fn has_union(schema: &Value) -> bool {
    schema["anyOf"].is_array() || schema["oneOf"].is_array() || children(schema).any(has_union)
}

/// Counts the leaves of a schema, each of which may cause an error.
fn count_constraints(schema: &Value) -> usize {
    children(schema).map(count_constraints).sum::<usize>().max(1)
}

fn at(pointer: &str, reason: impl std::fmt::Display) -> SchemaError {
    SchemaError::new(reason).within(pointer.trim_start_matches('/').replace('/', "."))
}

pub(crate) fn from_slice<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).or_else(|error| fail(format!("invalid JSON: {error}")))
}

pub(crate) fn decode(bytes: &[u8]) -> Result<String> {
    from_slice::<IgnoredAny>(bytes)?;
    str::from_utf8(bytes).map(compact_json).or_else(fail)
}
