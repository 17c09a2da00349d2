//! Whether one JSON Schema accepts every value that another accepts. The library gives the verdict,
//! and what it cannot decide counts as incompatible. A walk over both schemas then finds the field.

use std::collections::BTreeSet;

use jsonschema::canonical::{self, CanonicalSchema, Containment};
use serde_json::Value;

use super::document::Document;
use crate::memory::children;

/// How many differing subschemas an explanation compares, and how many bytes of schemas in all.
const MAX_COMPARISONS: usize = 64;
const MAX_COMPARED_BYTES: usize = 512 << 10;
const ANNOTATIONS: [&str; 6] = ["title", "description", "$comment", "$id", "default", "examples"];

pub(super) fn problems(reader: &Document, writer: &Document, is_new: bool) -> Vec<String> {
    let root = Place::default();
    if reader.without_annotations() == writer.without_annotations()
        || covers(reader, writer, &root) == Some(true)
    {
        return Vec::new();
    }
    let (mut reader, mut writer) = (reader.clone(), writer.clone());
    each_object(&mut reader.json, excuse_defaults);
    each_object(&mut reader.json, drop_redundant_properties);
    each_object(&mut writer.json, drop_redundant_properties);
    let writer = &writer;
    let verdict = covers(&reader, writer, &root);
    if verdict == Some(true) || verdict.is_none() && covers_changes(&reader, writer) {
        return Vec::new();
    }
    // This comes second, because a required property may be all that tells two branches apart.
    let mut lenient = reader.clone();
    excuse_nested_defaults(&mut lenient.json);
    if lenient.json != reader.json
        && covers(&lenient, writer, &root).unwrap_or_else(|| covers_changes(&lenient, writer))
    {
        return Vec::new();
    }
    let limit = (MAX_COMPARED_BYTES / reader.json.to_string().len()).clamp(2, MAX_COMPARISONS);
    let mut walk = Walk { reader: &reader, writer, is_new, limit, seen: BTreeSet::new() };
    let mut problems = walk.explain(root);
    problems.extend(verdict.is_none().then(|| {
        "compatibility could not be proved: if the change is safe, register it under the level NONE"
            .to_owned()
    }));
    problems
}

/// Compares only what has changed, because the part that the library cannot decide may not have.
fn covers_changes(reader: &Document, writer: &Document) -> bool {
    let [mut reader, mut writer] = [reader, writer].map(Document::without_annotations);
    let keeps_definitions = |keyword: &&str| {
        let old = &writer.json[keyword];
        keys(old).all(|name| reader.json[keyword].get(name).is_none_or(|it| *it == old[name]))
    };
    let parts_keep_their_meaning = reader.draft == writer.draft
        && ["definitions", "$defs"].iter().all(keeps_definitions)
        && has_independent_parts(&reader.json)
        && has_independent_parts(&writer.json);
    drop_common(&mut reader.json, &mut writer.json);
    parts_keep_their_meaning && covers(&reader, &writer, &Place::default()) == Some(true)
}

/// Whether each subschema depends only on itself and on the definitions.
fn has_independent_parts(json: &Value) -> bool {
    let is_definition = |it: &str| it.starts_with("#/definitions/") || it.starts_with("#/$defs/");
    let dependent = ["unevaluatedProperties", "unevaluatedItems", "$dynamicRef", "$recursiveRef"];
    json["$ref"].as_str().is_none_or(is_definition)
        && dependent.iter().all(|keyword| json.get(keyword).is_none())
        && children(json)
            .all(|it| !it["$id"].is_string() && !it["id"].is_string() && has_independent_parts(it))
}

/// Removes the constraints that both schemas put on the same value.
fn drop_common(reader: &mut Value, writer: &mut Value) {
    let (Value::Object(reader), Value::Object(writer)) = (reader, writer) else { return };
    if reader == writer {
        reader.clear();
        writer.clear();
    }
    // Up to draft 7, the keywords beside `$ref` have no effect.
    if reader.contains_key("$ref") || writer.contains_key("$ref") {
        return;
    }
    for keyword in ["allOf", "anyOf", "oneOf", "not"] {
        if reader.get(keyword) == writer.get(keyword) {
            reader.remove(keyword);
            writer.remove(keyword);
        }
    }
    for (name, wanted) in
        reader.get_mut("properties").and_then(Value::as_object_mut).into_iter().flatten()
    {
        if let Some(written) = writer.get_mut("properties").and_then(|it| it.get_mut(name)) {
            drop_common(wanted, written);
        }
    }
}

/// As in Confluent's registry, a reader does not need a required property that has a default.
pub(super) fn excuse_defaults(schema: &mut Value) {
    if let Some(mut required) = schema["required"].as_array().cloned() {
        let property = |name: &Value| &schema["properties"][name.as_str().unwrap_or_default()];
        required.retain(|name| property(name).get("default").is_none());
        match (required.is_empty(), schema.as_object_mut()) {
            (true, Some(keywords)) => _ = keywords.remove("required"),
            _ => schema["required"] = required.into(),
        }
    }
}

/// Applies [`excuse_defaults`] also within unions, tuples and maps.
fn excuse_nested_defaults(schema: &mut Value) {
    excuse_defaults(schema);
    for (keyword, child) in schema.as_object_mut().into_iter().flatten() {
        match (keyword.as_str(), child) {
            ("properties" | "patternProperties" | "definitions" | "$defs", Value::Object(all)) => {
                all.values_mut().for_each(excuse_nested_defaults);
            }
            ("oneOf" | "anyOf" | "allOf" | "items" | "prefixItems", Value::Array(all)) => {
                all.iter_mut().for_each(excuse_nested_defaults);
            }
            ("items" | "additionalItems" | "additionalProperties", child) => {
                excuse_nested_defaults(child);
            }
            _ => {}
        }
    }
}

/// Removes the properties that only repeat `additionalProperties`, which the library cannot decide.
fn drop_redundant_properties(schema: &mut Value) {
    let others = schema["additionalProperties"].clone();
    if schema["patternProperties"].is_null()
        && let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut)
    {
        properties.retain(|_, it| *it != others);
    }
}

/// Changes a schema and the schemas of its properties, items and definitions.
fn each_object(schema: &mut Value, change: fn(&mut Value)) {
    change(schema);
    for keyword in ["properties", "definitions", "$defs"] {
        let children = schema.get_mut(keyword).and_then(Value::as_object_mut);
        children.into_iter().flat_map(|it| it.values_mut()).for_each(|it| each_object(it, change));
    }
    schema.get_mut("items").into_iter().for_each(|it| each_object(it, change));
}

/// Corresponding subschemas: their JSON pointers, and the path of the field that they describe.
#[derive(Default)]
struct Place {
    reader: String,
    writer: String,
    field: String,
}

impl Place {
    fn child(&self, step: &str, field: &str) -> Self {
        let dot = if self.field.is_empty() { "" } else { "." };
        let (reader, writer) =
            (format!("{}/{step}", self.reader), format!("{}/{step}", self.writer));
        Self { reader, writer, field: format!("{}{dot}{field}", self.field) }
    }

    fn property(&self, name: &str) -> Self {
        self.child(&format!("properties/{}", name.replace('~', "~0").replace('/', "~1")), name)
    }
}

fn canonical_form(document: &Document, pointer: &str) -> Option<CanonicalSchema> {
    let options = || {
        let options = canonical::options().with_retriever(document.imports.clone());
        options.with_draft(document.draft).should_ignore_unknown_formats(true)
    };
    let prepared = options().prepare(&document.json).ok()?;
    let form = if pointer.is_empty() {
        prepared.canonicalize()
    } else {
        prepared.canonicalize_at(pointer)
    };
    if document.imports.0.is_empty() {
        return form.ok();
    }
    // The library compares two versions of an import only as local definitions.
    options().canonicalize(&form.ok()?.to_json_schema()).ok()
}

fn covers(reader: &Document, writer: &Document, at: &Place) -> Option<bool> {
    match canonical_form(reader, &at.reader)?.covers(&canonical_form(writer, &at.writer)?).ok()? {
        Containment::Yes => Some(true),
        Containment::No => Some(false),
        Containment::Unknown(_) => None,
    }
}

/// The subschema at `pointer`, which moves on if that is a reference within the document.
fn follow<'a>(document: &'a Document, pointer: &mut String) -> &'a Value {
    let at = |pointer: &str| document.json.pointer(pointer).unwrap_or(&Value::Null);
    if let Some(target) = at(pointer)["$ref"].as_str().and_then(|it| it.strip_prefix('#')) {
        *pointer = target.to_owned();
    }
    at(pointer)
}

fn keys(object: &Value) -> impl Iterator<Item = &String> {
    object.as_object().into_iter().flat_map(|it| it.keys())
}

fn required(schema: &Value) -> BTreeSet<&str> {
    schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str).collect()
}

struct Walk<'a> {
    reader: &'a Document,
    writer: &'a Document,
    is_new: bool,
    limit: usize,
    seen: BTreeSet<String>,
}

impl Walk<'_> {
    /// Explains a place that is known to be incompatible. The result is never empty.
    fn explain(&mut self, mut at: Place) -> Vec<String> {
        let (reader, writer) =
            (follow(self.reader, &mut at.reader), follow(self.writer, &mut at.writer));
        let mut problems = self.added_and_removed(reader, writer, &at);
        let children = keys(&reader["properties"]).map(|name| at.property(name));
        for child in children.chain([at.child("items", "*")]) {
            let pair = self
                .reader
                .json
                .pointer(&child.reader)
                .zip(self.writer.json.pointer(&child.writer));
            if pair.is_some_and(|(one, other)| one != other || one.to_string().contains("$ref"))
                && self.seen.len() < self.limit
                && self.seen.insert(child.reader.clone())
                && covers(self.reader, self.writer, &child) != Some(true)
            {
                problems.extend(self.explain(child));
            }
        }
        if problems.is_empty() {
            problems.push(self.changed_keywords(reader, writer, &at.field));
        }
        problems
    }

    fn added_and_removed(&self, reader: &Value, writer: &Value, at: &Place) -> Vec<String> {
        let mut problems = Vec::new();
        let mut report = |name: &str, backward: &str, forward: &str| {
            let text = if self.is_new { backward } else { forward };
            problems.push(format!("field {} {text}", at.property(name).field));
        };
        for name in required(reader).difference(&required(writer)) {
            let backward = "has become required: leave it optional, or give it a \"default\"";
            report(name, backward, "is no longer required: keep it in \"required\"");
        }
        let is_closed = |schema: &Value| schema["additionalProperties"] == false;
        let (wanted, written) = (&reader["properties"], &writer["properties"]);
        for name in keys(wanted).filter(|it| !is_closed(writer) && written.get(it).is_none()) {
            report(
                name,
                "is new, but the earlier schema allowed any value under that name: set \
                 \"additionalProperties\": false, register that once under the level NONE, and \
                 optional properties can be added from then on",
                "was removed, which allows any value under that name: keep it, or set \
                 \"additionalProperties\": false",
            );
        }
        for name in keys(written).filter(|it| is_closed(reader) && wanted.get(it).is_none()) {
            report(
                name,
                "was removed, and \"additionalProperties\" is false: keep it as optional",
                "is new, but the earlier schema has \"additionalProperties\": false: leave it \
                 out, or use the level BACKWARD",
            );
        }
        problems
    }

    fn changed_keywords(&self, reader: &Value, writer: &Value, field: &str) -> String {
        let changed: BTreeSet<_> = keys(reader)
            .chain(keys(writer))
            .filter(|it| reader.get(it) != writer.get(it) && !ANNOTATIONS.contains(&it.as_str()))
            .map(|it| format!("\"{it}\""))
            .collect();
        let what = if changed.is_empty() {
            "its definition".to_owned()
        } else {
            Vec::from_iter(changed).join(", ")
        };
        let place =
            if field.is_empty() { "the schema".to_owned() } else { format!("field {field}") };
        match self.is_new {
            true => format!("{place} rejects values that it accepted: restore or widen {what}"),
            false => format!("{place} accepts values that it rejected: restore or narrow {what}"),
        }
    }
}
