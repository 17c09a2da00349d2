//! Rewrites of an Avro schema's JSON, which keep the properties that the model lacks.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::definition::parse_json;
use crate::error::{Result, fail};
use crate::{Import, MAX_SCHEMA_DEPTH};

/// The attributes that Java's parser drops from a type to which they do not apply.
const RESERVED: [&str; 9] =
    ["aliases", "doc", "fields", "items", "name", "namespace", "size", "symbols", "values"];
const PRIMITIVES: [&str; 8] =
    ["null", "boolean", "int", "long", "float", "double", "bytes", "string"];

/// Calls `visit` with each type and its enclosing namespace, parents first.
fn walk(
    node: &mut Value,
    namespace: &str,
    depth: usize,
    visit: &mut impl FnMut(&mut Value, &str) -> Result<()>,
) -> Result<()> {
    if depth > MAX_SCHEMA_DEPTH {
        return fail(format!("types nest more than {MAX_SCHEMA_DEPTH} levels deep"));
    }
    visit(node, namespace)?;
    let name = defined_name(node, namespace);
    let namespace = name.as_deref().map_or(namespace, namespace_of);
    let mut descend = |child: &mut Value| walk(child, namespace, depth + 1, visit);
    if let Value::Array(branches) = node {
        return branches.iter_mut().try_for_each(descend);
    }
    let child = match node["type"].as_str() {
        Some("record" | "error") => {
            return fields(node).try_for_each(|field| {
                let result = field.get_mut("type").map_or(Ok(()), &mut descend);
                result.map_err(|error| error.within(field["name"].as_str().unwrap_or("?")))
            });
        }
        Some("enum" | "fixed") => return Ok(()),
        Some("array") => "items",
        Some("map") => "values",
        _ => "type",
    };
    node.get_mut(child).map_or(Ok(()), descend)
}

fn fields(node: &mut Value) -> impl Iterator<Item = &mut Value> {
    node.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten()
}

pub(super) fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

pub(super) fn qualified(name: &str, namespace: &str) -> String {
    match name.contains('.') || namespace.is_empty() {
        true => name.trim_start_matches('.').to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

/// The full name of the type that `node` defines.
pub(super) fn defined_name(node: &Value, namespace: &str) -> Option<String> {
    node["type"].as_str().filter(|it| ["record", "error", "enum", "fixed"].contains(it))?;
    Some(qualified(node["name"].as_str()?, node["namespace"].as_str().unwrap_or(namespace)))
}

/// The name of the type that `node` uses.
fn used_name(node: &Value) -> Option<&str> {
    node.as_str().filter(|name| !PRIMITIVES.contains(name))
}

/// A spelling of a full name that means the same in every namespace.
fn absolute(name: &str, namespace: &str) -> Value {
    if name.contains('.') || namespace.is_empty() { name.into() } else { format!(".{name}").into() }
}

/// Replaces the comments that Java's parser allows with white space.
pub(crate) fn without_comments(mut text: &str) -> String {
    let mut plain = String::with_capacity(text.len());
    let mut in_string = false;
    let mut is_escaped = false;
    while let Some(letter) = text.chars().next() {
        let comment = match text.as_bytes() {
            [b'/', b'/', ..] if !in_string => Some(text.find('\n').unwrap_or(text.len())),
            [b'/', b'*', ..] if !in_string => {
                Some(text[2..].find("*/").map_or(text.len(), |at| at + 4))
            }
            _ => None,
        };
        in_string ^= letter == '"' && !is_escaped;
        is_escaped = letter == '\\' && !is_escaped;
        plain.push(if comment.is_some() { ' ' } else { letter });
        text = &text[comment.unwrap_or(letter.len_utf8())..];
    }
    plain
}

/// What remains of a schema once Java has parsed and printed it, with all names spelled in full.
pub(crate) fn normalized(text: &str, imports: &[Import]) -> Result<Value> {
    let mut json = inlined(text, imports)?;
    walk(&mut json, "", 0, &mut |node, namespace| {
        while node.is_object() && defined_name(node, namespace).is_none() && is_wrapper(node) {
            *node = node["type"].take();
        }
        if let Some(name) = used_name(node) {
            *node = qualified(name, namespace).into();
        } else if let Some(name) = defined_name(node, namespace) {
            normalize_attributes(node, namespace_of(&name));
            fields(node).for_each(|field| normalize_attributes(field, ""));
            node["namespace"] = namespace_of(&name).into();
            node["name"] = name.into();
        } else if let Some(attributes) = node.as_object_mut() {
            attributes
                .retain(|key, _| key == "items" || key == "values" || !RESERVED.contains(&&**key));
        }
        Ok(())
    })?;
    Ok(json)
}

/// Whether an object that defines no name means the same as its attribute `type` alone.
fn is_wrapper(node: &Value) -> bool {
    let mut keys = node.as_object().into_iter().flat_map(|attributes| attributes.keys());
    match used_name(&node["type"]) {
        Some(name) => name != "array" && name != "map",
        None if node["type"].get("name").is_some() => node.get("logicalType").is_none(),
        None => keys.all(|key| key == "type" || RESERVED.contains(&key.as_str())),
    }
}

/// Normalizes the attributes of a named type or a field.
fn normalize_attributes(node: &mut Value, namespace: &str) {
    let aliases = node["aliases"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let aliases: BTreeSet<_> = aliases.map(|alias| qualified(alias, namespace)).collect();
    let is_float = node["type"] == "float" || node["type"] == "double";
    let float_default = node["default"].as_f64().filter(|_| is_float);
    let Some(attributes) = node.as_object_mut() else { return };
    attributes.insert("aliases".to_owned(), aliases.into_iter().collect());
    attributes.extend(float_default.map(|number| ("default".to_owned(), number.into())));
    attributes.retain(|key, value| match key.as_str() {
        "doc" => !value.is_null(),
        "order" => *value != "ascending",
        _ => true,
    });
}

/// Defines each imported type at its first use.
pub(super) fn inlined(text: &str, imports: &[Import]) -> Result<Value> {
    let mut imported = BTreeMap::new();
    for import in imports {
        walk(&mut parse_json(&import.text)?, "", 0, &mut |node, namespace| {
            if let Some(name) = defined_name(node, namespace) {
                node["namespace"] = namespace_of(&name).into();
                imported.entry(name).or_insert_with(|| node.to_string());
            }
            Ok(())
        })?;
    }
    let (mut json, mut defined) = (parse_json(text)?, BTreeSet::new());
    walk(&mut json, "", 0, &mut |node, namespace| {
        if let Some(used) = used_name(node) {
            // Like Java's parser, fall back on a type without a namespace.
            let mut names = [qualified(used, namespace), used.to_owned()].into_iter();
            match names.find(|it| defined.contains(it) || imported.contains_key(it)) {
                None => return fail(format!("unknown type {used}: define it, or add a reference")),
                Some(name) if defined.contains(&name) => *node = absolute(&name, namespace),
                Some(name) => *node = parse_json(&imported[&name])?,
            }
        }
        match defined_name(node, namespace) {
            Some(name) if !defined.contains(&name) => _ = defined.insert(name),
            Some(name) if imported.contains_key(&name) => *node = absolute(&name, namespace),
            Some(name) => return fail(format!("{name} is defined twice: use its name instead")),
            None => {}
        }
        Ok(())
    })?;
    Ok(json)
}
