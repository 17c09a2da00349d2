//! Writes a minimal value of a schema as plain JSON, with its fields in their declared order.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::json;

use super::model::{Model, Shape, Type};

/// Beyond these limits all values are null: named types can nest without end.
const MAX_SAMPLE_BYTES: usize = 64 << 10;
const MAX_SAMPLE_DEPTH: usize = 16;

pub(super) fn write(model: &Model, kind: &Type, depth: usize, out: &mut String) {
    match kind {
        _ if depth > MAX_SAMPLE_DEPTH || out.len() > MAX_SAMPLE_BYTES => out.push_str("null"),
        Type::Null => out.push_str("null"),
        Type::Boolean => out.push_str("false"),
        Type::Int(_) | Type::Long(_) | Type::Bytes(Some(_)) => out.push('0'),
        Type::Float | Type::Double => out.push_str("0.0"),
        Type::String | Type::Bytes(None) => out.push_str("\"\""),
        Type::Array(_) => out.push_str("[]"),
        Type::Map(_) => out.push_str("{}"),
        // Null is preferred, because it ends a recursive type.
        Type::Union(branches) => match branches.first() {
            Some(first) if !branches.contains(&Type::Null) => write(model, first, depth + 1, out),
            _ => out.push_str("null"),
        },
        Type::Named(index) => write_named(model, &model.named[*index].shape, depth, out),
    }
}

fn write_named(model: &Model, shape: &Shape, depth: usize, out: &mut String) {
    match shape {
        Shape::Enum { symbols, .. } => out.push_str(&json!(symbols.first()).to_string()),
        Shape::Fixed(_, Some(_)) => out.push('0'),
        Shape::Fixed(size, None) => {
            let zeros = vec![0_u8; MAX_SAMPLE_BYTES.min(*size)];
            out.push_str(&json!(BASE64_STANDARD.encode(zeros)).to_string());
        }
        Shape::Record(fields) => {
            out.push('{');
            for (index, field) in fields.iter().enumerate() {
                let separator = if index == 0 { "" } else { "," };
                out.push_str(&format!("{separator}{}:", json!(field.name)));
                match (&field.default, &field.kind) {
                    // Other defaults may contain bytes, which a schema does not write in base64.
                    (
                        Some(default),
                        Type::Boolean | Type::Int(_) | Type::Long(_) | Type::String,
                    ) => {
                        out.push_str(&default.to_string());
                    }
                    (_, kind) => write(model, kind, depth + 1, out),
                }
            }
            out.push('}');
        }
    }
}
