//! Builds a value with the structure of a schema. Patterns and most other constraints are ignored,
//! and a reference becomes null.

use serde_json::{Value, json};

pub(super) fn of(schema: &Value) -> Value {
    let given = [&schema["const"], &schema["default"], &schema["examples"][0], &schema["enum"][0]];
    if let Some(value) = given.into_iter().find(|it| !it.is_null()) {
        return value.clone();
    }
    if let Some(properties) = schema["properties"].as_object() {
        return Value::Object(properties.iter().map(|(name, it)| (name.clone(), of(it))).collect());
    }
    match schema["type"].as_str().or(schema["type"][0].as_str()) {
        Some("object") => json!({}),
        Some("array") => json!([]),
        Some("string") => json!(""),
        Some("boolean") => json!(false),
        Some("integer" | "number") => schema.get("minimum").cloned().unwrap_or(json!(0)),
        _ => schema["oneOf"].get(0).or(schema["anyOf"].get(0)).map_or(Value::Null, of),
    }
}
