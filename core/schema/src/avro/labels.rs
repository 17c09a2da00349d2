//! Which values of a union need the name of their branch in JSON, as in `{"long": 5}`.
//!
//! A value is bare only if the encoder would choose its branch for the bare text. The schema
//! settles that for most branches. For the others it narrows down when the decoder has to ask.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::json;

use super::model::{Field, Model, Shape, Type};

/// The longest lists of branches, fields or symbols that are compared pair by pair.
const MAX_COMPARED: usize = 64;
/// How many of their first fields may tell two records apart.
const MAX_TELLING_FIELDS: usize = 16;

/// When the value of a branch has its name.
#[derive(PartialEq)]
pub(super) enum Label {
    Never,
    Always,
    /// An earlier `int` or `long` takes every number within 32 bits.
    IfInt,
    /// If the text starts with one of these, and the encoder does not choose this branch for it.
    IfTaken(Vec<String>),
}

impl Label {
    fn if_taken(prefixes: impl IntoIterator<Item = impl Into<String>>) -> Self {
        let prefixes = Vec::from_iter(prefixes.into_iter().map(Into::into));
        if prefixes.is_empty() { Self::Never } else { Self::IfTaken(prefixes) }
    }
}

/// The label of each branch.
pub(super) fn of(model: &Model, branches: &[Type]) -> Vec<Label> {
    let mut labels = of_scalars(model, branches);
    let map = branches.iter().position(|it| matches!(it, Type::Map(_)));
    let names = BTreeSet::from_iter(branches.iter().map(|it| model.name_of(it)));
    let mut alike = BTreeMap::<_, Vec<_>>::new();
    for (index, branch) in branches.iter().enumerate() {
        if let Some(Shape::Record(fields)) = model.shape(branch) {
            let names = BTreeSet::from_iter(fields.iter().map(|it| &it.name));
            alike.entry(names).or_default().push((index, fields.as_slice()));
        }
    }
    for records in alike.values() {
        for &(index, fields) in records {
            let rivals = records.iter().filter(|it| it.0 != index).map(|it| it.1);
            let is_rivalled = match branches.len() {
                ..=MAX_COMPARED => rivals.clone().any(|it| !refuses(model, it, fields)),
                _ => records.len() > 1,
            };
            let resembles_label = matches!(fields, [only] if names.contains(only.name.as_str()));
            let is_same = |other: &[Field]| {
                fields.iter().zip(other).all(|(a, b)| a.name == b.name && a.kind == b.kind)
            };
            if rivals.take(MAX_COMPARED).any(is_same) {
                labels[index] = Label::Always;
            } else if is_rivalled || resembles_label || map.is_some_and(|map| map < index) {
                labels[index] = Label::if_taken([""]);
            }
        }
    }
    if let Some(map) = map {
        let labelled = branches.iter().zip(&labels).filter(|it| *it.1 != Label::Never);
        let mut names = Vec::from_iter(labelled.map(|it| model.name_of(it.0)));
        names.extend((!names.is_empty()).then_some("map"));
        labels[map] = match alike.values().flatten().any(|it| it.0 < map) {
            true => Label::if_taken([""]),
            false => Label::if_taken(names.iter().map(|name| format!("{{{}:", json!(name)))),
        };
    }
    labels
}

/// The labels of the branches that are written as numbers or strings; `Never` for the others.
fn of_scalars(model: &Model, branches: &[Type]) -> Vec<Label> {
    let is_decimal = |it: &Type| matches!(model.bytes(it), Some((Some(_), _)));
    let is_text = |it: &&Type| {
        **it == Type::String
            || model.bytes(it).is_some()
            || matches!(model.shape(it), Some(Shape::Enum { .. }))
    };
    let texts = branches.iter().filter(is_text).count();
    let (has_string, has_double) =
        (branches.contains(&Type::String), branches.contains(&Type::Double));
    let has_decimal = branches.iter().any(is_decimal);
    let has_timestamp = branches.iter().any(|it| matches!(it, Type::Long(Some(_))));
    let (mut follows_integer, mut follows_string) = (false, false);
    let mut earlier_symbols = BTreeSet::<&String>::new();
    let quoted = |symbol: &String| json!(symbol).to_string();
    let mut labels = Vec::new();
    for branch in branches {
        labels.push(match (branch, model.shape(branch)) {
            (Type::Int(_) | Type::Long(_), _) if follows_integer => Label::IfInt,
            // Times may be printed in ISO 8601, and infinity and NaN are strings.
            (Type::Int(Some(_)), _) if has_timestamp => Label::if_taken(["\""]),
            (Type::Float, _) if has_double => Label::Always,
            (Type::Float | Type::Double, _) if has_decimal => Label::if_taken([""]),
            (Type::Int(Some(_)) | Type::Long(Some(_)) | Type::Float | Type::Double, _) => {
                Label::if_taken((texts > 0).then_some("\""))
            }
            (Type::String, _) => Label::if_taken(earlier_symbols.iter().copied().map(quoted)),
            (_, Some(Shape::Enum { .. })) if follows_string => Label::Always,
            (_, Some(Shape::Enum { symbols, .. })) => {
                let repeated = symbols.iter().filter(|it| !earlier_symbols.insert(*it));
                Label::if_taken(repeated.map(quoted))
            }
            _ if model.bytes(branch).is_none() => Label::Never,
            _ if has_string => Label::Always,
            _ => Label::if_taken((texts > 1 || has_double).then_some("")),
        });
        follows_integer |= matches!(branch, Type::Int(_) | Type::Long(_));
        follows_string |= *branch == Type::String;
    }
    labels
}

/// Whether the record `rival` is sure to refuse every value of `record`, whose fields have the same
/// names. Events often differ only in the symbol of their kind, or in the type of their payload.
fn refuses(model: &Model, rival: &[Field], record: &[Field]) -> bool {
    let pairs = rival.iter().zip(record).take(MAX_TELLING_FIELDS);
    let mut pairs = pairs.filter(|(theirs, own)| theirs.name == own.name);
    pairs.any(|(theirs, own)| match (model.shape(&theirs.kind), model.shape(&own.kind)) {
        (Some(Shape::Enum { symbols: theirs, .. }), Some(Shape::Enum { symbols: own, .. })) => {
            theirs.len().max(own.len()) <= MAX_COMPARED && own.iter().all(|it| !theirs.contains(it))
        }
        (Some(Shape::Record(theirs)), Some(Shape::Record(own))) => {
            theirs.len().max(own.len()) <= MAX_COMPARED
                && own.iter().any(|field| theirs.iter().all(|it| it.name != field.name))
        }
        _ => false,
    })
}
