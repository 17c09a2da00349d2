//! Writes a Rust value in Avro's binary encoding, by the rules of the encoder for JSON. It differs
//! where Rust knows more: it has bytes, and its types name the branches of unions.

use serde_json::Value;

use super::encode::Writer;
use super::labels::Label;
use super::model::{Field, Model, Shape, Type, Union, simple_name};
use crate::error::{Result, fail};
use crate::framing::put_long;
use crate::numbers::refuse_f64;
use crate::tree::Tree;

/// How well a branch of a union suits a value, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The Rust type has the branch's name.
    Named,
    Unchanged,
    Close,
    Converted,
    Narrowed,
}

impl Writer<'_> {
    pub(super) fn tree(&mut self, kind: &Type, tree: &Tree, depth: usize) -> Result<()> {
        self.step(depth)?;
        let model = self.model;
        if let Some((scale, size)) = model.bytes(kind)
            && let Some(bytes) = bytes_of(tree, scale.is_some(), size.is_some())
        {
            return self.put_bytes(bytes, scale, size);
        }
        let descend = |writer: &mut Self, kind: &Type, it: &Tree| writer.tree(kind, it, depth + 1);
        match (kind, model.shape(kind), tree) {
            (Type::Union(union), ..) => self.branch(kind, union, tree, depth),
            (Type::Array(item), _, Tree::List(items)) => {
                self.block(item, items.iter().map(|it| (None, it)), descend)
            }
            (Type::Map(item), _, Tree::Object(entries, _)) => {
                let entries = named(entries)?.into_iter();
                self.block(item, entries.map(|(key, it)| (Some(key), it)), descend)
            }
            (_, Some(Shape::Record(fields)), Tree::Object(entries, _)) => {
                self.named_values(fields, &named(entries)?, depth)
            }
            // Outside a union, a variant is a record of its name and its data.
            (_, Some(Shape::Record(fields)), Tree::Variant(data, name)) => {
                let name = Tree::Scalar((*name).into(), "string");
                self.named_values(fields, &[("type", &name), ("value", &**data)], depth)
            }
            (Type::Float | Type::Double, _, Tree::Float(number, _)) if !number.is_finite() => {
                self.write(kind, &number.to_string().into(), depth)
            }
            (Type::Float, _, &Tree::Float(number, _)) if f64::from(number as f32) != number => {
                refuse_f64(number)
            }
            (.., Tree::Float(number, _)) if number.is_finite() => {
                self.write(kind, &(*number).into(), depth)
            }
            // JSON may quote a long, but a string could not read it back.
            (Type::Long(_), ..) if tree.as_str().is_some_and(|it| it.parse::<i64>().is_ok()) => {
                self.unfit(kind, tree)
            }
            (.., Tree::Scalar(it, _) | Tree::Symbol(it, ..) | Tree::Wide(Some(it), _)) => {
                self.write(kind, it, depth)
            }
            _ => self.unfit(kind, tree),
        }
    }

    fn named_values(
        &mut self,
        fields: &[Field],
        given: &[(&str, &Tree)],
        depth: usize,
    ) -> Result<()> {
        let get = |name: &str| given.iter().find(|it| it.0 == name).map(|it| it.1);
        let write = |writer: &mut Self, kind: &Type, it: &Tree| writer.tree(kind, it, depth + 1);
        self.record(fields, given.iter().map(|it| it.0), get, write, depth)
    }

    fn unfit(&self, kind: &Type, tree: &Tree) -> Result<()> {
        let found = match tree {
            Tree::Variant(_, name) => format!("the variant {name}"),
            Tree::Float(number, _) => number.to_string(),
            Tree::Wide(None, _) => "a number beyond 64 bits".to_owned(),
            other => type_name(other).to_owned(),
        };
        fail(format!("expected {}, found {found}", self.model.describe(kind)))
    }

    /// Takes the branch that the value names, or else the one that changes it least.
    fn branch(&mut self, kind: &Type, union: &Union, tree: &Tree, depth: usize) -> Result<()> {
        let model = self.model;
        let (empty, null) = (Tree::Object(Vec::new(), ""), Tree::Scalar(Value::Null, ""));
        let is_record = |index: usize| model.is_record(&union[index]);
        let find = |name: &str| union.find(model, name);
        let named = match tree {
            Tree::Variant(data, name) => match find(name) {
                Some(index) => Some((index, &**data)),
                None if union.is_choice() => return self.unfit(kind, tree),
                None => None,
            },
            Tree::Symbol(name, _, is_optional) => name.as_str().and_then(find).and_then(|index| {
                // A nullable enum may have a symbol that is spelled like null.
                let is_enum = |it: &Type| matches!(model.shape(it), Some(Shape::Enum { .. }));
                let is_null =
                    union[index] == Type::Null && !is_optional && !union.iter().any(is_enum);
                (is_null || is_record(index))
                    .then_some((index, if is_null { &null } else { &empty }))
            }),
            // A map, such as a `serde_json::Value`, has the label with which it was read.
            Tree::Object(entries, "map") if let [(key, data)] = entries.as_slice() => {
                let index = key.as_str().and_then(find).filter(|it| is_record(*it));
                index.filter(|it| union.labels(model)[*it] == Label::Always).map(|it| (it, data))
            }
            Tree::Object(_, name) => find(name).filter(|it| is_record(*it)).map(|it| (it, tree)),
            _ => None,
        };
        let start = self.out.len();
        if let Some((index, data)) = named {
            put_long(index as i64, self.out);
            let result = self.tree(&union[index], data, depth + 1);
            if result.is_ok() || type_name(tree) != "map" {
                return result;
            }
            self.out.truncate(start);
        }
        let mut tries = Vec::from_iter(union.iter().map(|it| fit(model, it, tree)).zip(0_usize..));
        tries.retain(|it| union[it.1] != Type::Null || it.0 <= Fit::Unchanged);
        tries.sort_unstable();
        let (mut chosen, mut first_error) = (None::<(Fit, usize)>, None);
        for (fit, index) in tries {
            if chosen.is_some_and(|(best, _)| best < fit || !matches!(tree, Tree::Object(..))) {
                break;
            }
            let end = self.out.len();
            put_long(index as i64, self.out);
            match (self.tree(&union[index], tree, depth + 1), chosen) {
                (Ok(()), None) => chosen = Some((fit, index)),
                (Ok(()), Some((_, first))) => {
                    let [first, other] = [first, index].map(|it| model.name_of(&union[it]));
                    return fail(format!(
                        "it fits {first} and {other}: give its struct or variant the name of one"
                    ));
                }
                (Err(error), _) => {
                    first_error.get_or_insert(error);
                    self.out.truncate(end);
                }
            }
        }
        match (chosen, first_error) {
            (Some(_), _) => Ok(()),
            (None, Some(error)) => Err(error),
            (None, None) => self.unfit(kind, tree),
        }
    }
}

fn type_name(tree: &Tree) -> &'static str {
    match tree {
        Tree::Scalar(_, name)
        | Tree::Float(_, name)
        | Tree::Object(_, name)
        | Tree::Symbol(_, name, _)
        | Tree::Variant(_, name) => name,
        Tree::Wide(..) => "long",
        Tree::Bytes(_) => "bytes",
        Tree::List(_) => "array",
    }
}

fn fit(model: &Model, branch: &Type, tree: &Tree) -> Fit {
    let is_named = simple_name(model.name_of(branch)) == type_name(tree);
    let is_text = tree.as_str().is_some();
    let is_decimal = matches!(model.bytes(branch), Some((Some(_), _)));
    match (branch, model.shape(branch), tree) {
        (Type::Map(_), _, Tree::Object(_, "map")) => Fit::Unchanged,
        (.., Tree::Bytes(_) | Tree::List(_)) if is_decimal => Fit::Narrowed,
        _ if is_named => Fit::Named,
        (_, Some(Shape::Record(fields)), Tree::Object(entries, _)) => {
            if fields.len() == entries.len() { Fit::Unchanged } else { Fit::Close }
        }
        (Type::Null, _, Tree::Scalar(Value::Null, _))
        | (Type::Int(_) | Type::Long(_), _, Tree::Scalar(Value::Number(_), _) | Tree::Wide(..))
        | (_, Some(Shape::Fixed(..)), Tree::Bytes(_)) => Fit::Unchanged,
        (Type::String, ..) | (_, Some(Shape::Enum { .. }), _) if is_text => Fit::Unchanged,
        (Type::Float | Type::Double, _, Tree::Float(..)) => Fit::Close,
        _ if is_text && is_decimal => Fit::Close,
        (Type::Float, ..) => Fit::Narrowed,
        _ => Fit::Converted,
    }
}

fn named(entries: &[(Tree, Tree)]) -> Result<Vec<(&str, &Tree)>> {
    let named: Option<_> = entries.iter().map(|(key, it)| Some((key.as_str()?, it))).collect();
    named.map_or_else(|| fail("the keys of a map must be strings"), Ok)
}

/// What `bytes` or a `fixed` holds of a value. Strings and numbers for a decimal are not bytes.
fn bytes_of(tree: &Tree, is_decimal: bool, is_fixed: bool) -> Option<Vec<u8>> {
    let byte = |item: &Tree| match item {
        Tree::Scalar(it, _) | Tree::Wide(Some(it), _) => u8::try_from(it.as_u64()?).ok(),
        _ => None,
    };
    match tree {
        Tree::Bytes(bytes) => Some(bytes.clone()),
        Tree::List(items) => items.iter().map(byte).collect(),
        _ if is_decimal => None,
        Tree::Wide(_, bytes) if is_fixed => Some(bytes.clone()),
        _ => tree.as_str().map(Vec::from),
    }
}
