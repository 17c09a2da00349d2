//! Rewrites of an Avro schema's JSON, which keep the properties that the parser would drop.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::definition::parse_json;
use crate::error::{Result, fail};
use crate::{Import, MAX_SCHEMA_DEPTH};

/// The property under which a field's default passes the parser unchecked.
pub(super) const HIDDEN_DEFAULT: &str = "ottla.default";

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

fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

fn qualified(name: &str, namespace: &str) -> String {
    match name.contains('.') || namespace.is_empty() {
        true => name.trim_start_matches('.').to_owned(),
        false => format!("{namespace}.{name}"),
    }
}

/// The full name of the type that `node` defines.
fn defined_name(node: &Value, namespace: &str) -> Option<String> {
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

/// Spells all names in full and all primitives as strings.
pub(crate) fn normalized(text: &str) -> Result<Value> {
    let mut json = parse_json(text)?;
    walk(&mut json, "", 0, &mut |node, namespace| {
        if node.as_object().is_some_and(|it| it.len() == 1 && it.contains_key("type")) {
            *node = node["type"].take();
        }
        if let Some(name) = used_name(node) {
            *node = qualified(name, namespace).into();
        } else if let Some(name) = defined_name(node, namespace) {
            node["namespace"] = namespace_of(&name).into();
            node["name"] = name.into();
        }
        Ok(())
    })?;
    Ok(json)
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

/// Hides the fields' defaults from the parser, which rejects some that other registries accept.
pub(super) fn hide_defaults(mut json: Value) -> Result<Value> {
    walk(&mut json, "", 0, &mut |node, _| {
        if node["type"] == "error" {
            node["type"] = "record".into();
        }
        for field in fields(node).filter_map(Value::as_object_mut) {
            match field.remove("default") {
                Some(default) => field.insert(HIDDEN_DEFAULT.to_owned(), default),
                None => field.remove(HIDDEN_DEFAULT),
            };
        }
        Ok(())
    })?;
    Ok(json)
}
