//! The compatibility policy `LENIENT`, which assumes that a value has only the properties that its
//! schema names. Properties may then come and go, whether or not an object allows others.

use serde_json::{Value, json};

use super::compatibility::excuse_defaults;

const UNIONS: [&str; 3] = ["allOf", "anyOf", "oneOf"];

/// Lets `reader` accept any value for the properties that only one of both schemas names.
pub(super) fn loosen(reader: &mut Value, writer: &Value) {
    // The writer's properties may be elsewhere, and must not be taken for absent.
    let is_alike = reader["$ref"] == writer["$ref"]
        && UNIONS.iter().all(|it| writer[it].is_null() || !reader[it].is_null());
    if !is_alike || !reader.is_object() || !writer.is_object() {
        return;
    }
    excuse_defaults(reader);
    let Value::Object(keywords) = reader else { return };
    let wanted = keywords.remove("properties").unwrap_or_default();
    if let Some(written) = writer["properties"].as_object() {
        let kept = |name: &String| wanted.get(name).cloned().unwrap_or_else(|| json!({}));
        let properties = written.keys().map(|name| (name.clone(), kept(name)));
        keywords.insert("properties".to_owned(), properties.collect());
    }
    for others in ["additionalProperties", "unevaluatedProperties"] {
        if writer[others].is_null() || writer[others] == true {
            keywords.remove(others);
        }
    }
    for (keyword, wanted) in keywords {
        let written = &writer[keyword];
        match (keyword.as_str(), wanted) {
            ("properties" | "patternProperties" | "definitions" | "$defs", Value::Object(all)) => {
                all.iter_mut().for_each(|(name, it)| loosen(it, &written[name]));
            }
            ("allOf" | "anyOf" | "oneOf" | "items" | "prefixItems", Value::Array(all)) => {
                for (index, it) in all.iter_mut().enumerate() {
                    // Another title tells that the branches have moved.
                    if it["title"] == written[index]["title"] {
                        loosen(it, &written[index]);
                    }
                }
            }
            ("items" | "additionalItems" | "additionalProperties", it) => loosen(it, written),
            _ => {}
        }
    }
}
