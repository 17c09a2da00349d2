//! Changes to a schema and all its subschemas that keep the values which it accepts.

use std::collections::BTreeSet;

use jsonschema::Draft;
use serde_json::{Map, Value};

use super::java_patterns::to_ecma;

/// Calls `change` with the keywords of a schema and of each subschema, but never with data.
pub(super) fn each_schema(schema: &mut Value, change: fn(&mut Map<String, Value>)) {
    if let Value::Array(schemas) = schema {
        schemas.iter_mut().for_each(|it| each_schema(it, change));
    }
    let Value::Object(keywords) = schema else { return };
    change(keywords);
    for (keyword, value) in keywords {
        match keyword.as_str() {
            "properties" | "patternProperties" | "definitions" | "$defs" | "dependencies"
            | "dependentSchemas" => {
                let named = value.as_object_mut().into_iter().flat_map(Map::values_mut);
                named.for_each(|it| each_schema(it, change));
            }
            "allOf"
            | "anyOf"
            | "oneOf"
            | "not"
            | "if"
            | "then"
            | "else"
            | "items"
            | "prefixItems"
            | "additionalItems"
            | "unevaluatedItems"
            | "contains"
            | "propertyNames"
            | "additionalProperties"
            | "unevaluatedProperties" => each_schema(value, change),
            _ => {}
        }
    }
}

/// Removes what only describes a value. An unknown keyword stays if `$ref` could point into it.
pub(super) fn drop_annotations(keywords: &mut Map<String, Value>) {
    fn has_object(value: &Value) -> bool {
        value.is_object() || value.as_array().is_some_and(|items| items.iter().any(has_object))
    }
    keywords.retain(|keyword, value| {
        [Draft::Draft4, Draft::Draft202012].iter().any(|draft| draft.is_known_keyword(keyword))
            || has_object(value) && keyword != "default" && keyword != "examples"
    });
}

/// Removes what the specification forbids and Confluent's registry accepts, if it has no effect:
/// annotations of the wrong type, repeated items, and constraints that every value meets.
pub(super) fn drop_harmless_violations(keywords: &mut Map<String, Value>) {
    let bounds = [("minimum", "exclusiveMinimum"), ("maximum", "exclusiveMaximum")];
    for (bound, exclusive) in bounds {
        if !keywords.contains_key(bound) && keywords.get(exclusive).is_some_and(Value::is_boolean) {
            keywords.remove(exclusive);
        }
    }
    keywords.retain(|keyword, value| match (keyword.as_str(), value) {
        ("title" | "description" | "$comment" | "contentEncoding" | "contentMediaType", value) => {
            value.is_string()
        }
        ("deprecated" | "readOnly" | "writeOnly", value) => value.is_boolean(),
        ("examples", value) => value.is_array(),
        ("minLength" | "minItems" | "minProperties", value) => {
            value.as_i64().is_none_or(|it| it >= 0)
        }
        ("allOf" | "items", Value::Array(schemas)) => !schemas.is_empty(),
        ("required", Value::Array(names)) => !deduplicate(names).is_empty(),
        ("enum" | "type", Value::Array(items)) => {
            deduplicate(items);
            true
        }
        ("dependencies", Value::Object(all)) => {
            all.retain(|_, it| it.as_array_mut().is_none_or(|it| !deduplicate(it).is_empty()));
            true
        }
        ("definitions", Value::Object(all)) => {
            all.retain(|_, it| it.is_object() || it.is_boolean());
            true
        }
        ("definitions", _) => false,
        _ => true,
    });
}

fn deduplicate(items: &mut Vec<Value>) -> &[Value] {
    let mut seen = BTreeSet::new();
    items.retain(|item| seen.insert(item.to_string()));
    items
}

/// Translates the patterns from Java's syntax.
pub(super) fn translate_patterns(keywords: &mut Map<String, Value>) {
    if let Some(Value::String(pattern)) = keywords.get_mut("pattern") {
        *pattern = to_ecma(pattern);
    }
    if let Some(Value::Object(properties)) = keywords.get_mut("patternProperties") {
        let all = std::mem::take(properties).into_iter();
        *properties = all.map(|(pattern, schema)| (to_ecma(&pattern), schema)).collect();
    }
}
