//! The rules of Avro's specification that decoding does not depend on.

use super::encode::Writer;
use super::model::{Model, Shape, Type};
use super::parse::duplicate;
use crate::JsonStyle;
use crate::error::shortened;

/// Each text stays the same from version to version for as long as its cause does.
pub(super) fn of(model: &Model) -> Vec<String> {
    let mut found = Vec::from_iter(repeated_branch(model, &model.root));
    let mut out = Vec::new();
    let mut writer = Writer::new(model, JsonStyle::Avro, &mut out);
    for named in &model.named {
        found.extend(named.name.split('.').rev().find_map(invalid_name));
        if let Shape::Enum { symbols, .. } = &named.shape {
            found.extend(symbols.iter().filter_map(|symbol| invalid_name(symbol)));
        }
        for field in named.fields() {
            found.extend(invalid_name(&field.name));
            found.extend(repeated_branch(model, &field.kind));
            if let Some(default) = &field.default
                && let Err(error) = writer.write(&field.kind, default, 0)
            {
                let place = format!("field {}.{}", named.name, field.name);
                found.push(shortened(format!(
                    "{place}: its default does not have its type: {error}"
                )));
            }
        }
    }
    found
}

fn invalid_name(name: &str) -> Option<String> {
    let is_valid = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_alphanumeric() || letter == '_');
    (!is_valid).then(|| shortened(format!("the name {name:?} must match [A-Za-z_][A-Za-z0-9_]*")))
}

fn repeated_branch(model: &Model, kind: &Type) -> Option<String> {
    match kind {
        Type::Array(item) | Type::Map(item) => repeated_branch(model, item),
        Type::Union(branches) => match duplicate(branches.iter().map(|it| model.name_of(it))) {
            Some(name) => Some(shortened(format!("a union contains {name} twice"))),
            None => branches.iter().find_map(|branch| repeated_branch(model, branch)),
        },
        _ => None,
    }
}
