//! A JSON Schema with its draft and the only other documents that `$ref` can reach.

use std::error::Error;
use std::sync::Arc;

use jsonschema::{Draft, Retrieve, Uri};
use serde_json::Value;

use super::rewrite::{drop_annotations, drop_harmless_violations, each_schema, translate_patterns};
use crate::definition::parse_json;
use crate::error::{Result, fail};
use crate::{Import, MAX_SCHEMA_DEPTH};

#[derive(Clone, PartialEq)]
pub(super) struct Document {
    pub(super) json: Value,
    pub(super) draft: Draft,
    pub(super) imports: Imports,
}

/// The referenced documents by name.
#[derive(Clone, PartialEq)]
pub(super) struct Imports(pub(super) Arc<[(String, Value)]>);

impl Document {
    pub(super) fn parse(text: &str, imports: &[Import]) -> Result<Self> {
        let imports = imports.iter().map(|it| Ok((it.name.clone(), read(&it.text)?.0)));
        let (json, draft) = read(text)?;
        Ok(Self { json, draft, imports: Imports(imports.collect::<Result<_>>()?) })
    }

    pub(super) fn without_annotations(&self) -> Self {
        let plain = |json: &Value| {
            let mut json = json.clone();
            each_schema(&mut json, drop_annotations);
            json
        };
        let imports = self.imports.0.iter().map(|(name, json)| (name.clone(), plain(json)));
        Self { json: plain(&self.json), draft: self.draft, imports: Imports(imports.collect()) }
    }
}

/// Parses a document. As in Confluent's registry, an absent or unknown `$schema` means draft 7.
/// That includes the dialects of OpenAPI, which [`Draft::detect`] takes for draft 2020-12.
fn read(text: &str) -> Result<(Value, Draft)> {
    let mut json = parse_json(text)?;
    if depth(&json) > MAX_SCHEMA_DEPTH {
        return fail(format!("the schema nests more than {MAX_SCHEMA_DEPTH} levels deep"));
    }
    let mut draft = Draft::Draft7.detect(&json);
    let dialect = json.get("$schema").and_then(Value::as_str).unwrap_or_default();
    if (draft == Draft::Unknown || dialect.starts_with("https://spec.openapis.org/"))
        && let Some(keywords) = json.as_object_mut()
    {
        keywords.remove("$schema");
        draft = Draft::Draft7;
    }
    each_schema(&mut json, drop_harmless_violations);
    each_schema(&mut json, translate_patterns);
    Ok((json, draft))
}

pub(super) fn depth(json: &Value) -> usize {
    match json {
        Value::Array(items) => 1 + items.iter().map(depth).max().unwrap_or(0),
        Value::Object(entries) => 1 + entries.values().map(depth).max().unwrap_or(0),
        _ => 0,
    }
}

impl Retrieve for Imports {
    /// A relative name matches the end of the URI, because `$id` changes what it resolves to.
    fn retrieve(
        &self,
        uri: &Uri<String>,
    ) -> std::result::Result<Value, Box<dyn Error + Send + Sync>> {
        let uri = uri.as_str();
        let matching = self.0.iter().rev().filter(|(name, json)| {
            let name = name.split('#').next().unwrap_or(name).trim_start_matches(['.', '/']);
            let base = uri.strip_suffix(name);
            json["$id"] == uri || base.is_some_and(|it| it.is_empty() || it.ends_with('/'))
        });
        // A document that names itself by a relative path would get ever longer URIs.
        let found =
            matching.max_by_key(|(name, _)| name.len()).filter(|_| uri.matches('/').count() < 16);
        Ok(found.ok_or("nothing is downloaded: register it, and add a reference")?.1.clone())
    }
}
