//! Changes to a schema and all its subschemas that keep the values which it accepts.

use jsonschema::Draft;
use serde_json::{Map, Value};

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

/// Rewrites what is common in Java and invalid in ECMA 262: a hyphen after a class, as in `[\w-.]`,
/// the anchors `\A` and `\z`, and leading flags, as in `(?i)a`.
fn to_ecma(pattern: &str) -> String {
    let flags = pattern.strip_prefix("(?").and_then(|rest| rest.split_once(')'));
    let flags = flags.filter(|(flags, _)| flags.chars().all(|flag| "ims".contains(flag)));
    let mut letters = flags.map_or(pattern, |(_, rest)| rest).chars().peekable();
    let mut ecma = String::new();
    let mut in_class = false;
    while let Some(letter) = letters.next() {
        match letters.next_if(|_| letter == '\\') {
            Some('A') if !in_class => ecma.push('^'),
            Some('z') if !in_class => ecma.push('$'),
            Some(escaped) => {
                ecma.extend([letter, escaped]);
                if in_class && "wWdDsS".contains(escaped) && letters.next_if_eq(&'-').is_some() {
                    ecma.push_str(if letters.peek() == Some(&']') { "-" } else { r"\-" });
                }
            }
            None => {
                in_class = letter == '[' || in_class && letter != ']';
                ecma.push(letter);
            }
        }
    }
    match flags {
        Some((flags, _)) => format!("(?{flags}:{ecma})"),
        None => ecma,
    }
}
