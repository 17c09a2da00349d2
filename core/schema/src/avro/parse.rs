//! Builds the [`Model`] of a schema. Like Java's parser without validation, it accepts any name
//! and any default, and ignores an invalid logical type.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::model::{Decimal, Field, MAX_DECIMAL_SIZE, Model, Named, Scale, Shape, Type, Union};
use super::rewrite::{defined_name, namespace_of, qualified};
use super::times::Time;
use crate::error::{Result, fail};

struct Parser {
    model: Model,
    indexes: BTreeMap<String, usize>,
}

/// `json` has its references inlined, which has also checked its depth.
pub(super) fn model(json: &Value) -> Result<Model> {
    let model = Model { root: Type::Null, named: Vec::new() };
    let mut parser = Parser { model, indexes: BTreeMap::new() };
    parser.model.root = parser.any(json, "")?;
    Ok(parser.model)
}

impl Parser {
    fn any(&mut self, node: &Value, namespace: &str) -> Result<Type> {
        match node {
            Value::String(name) => self.by_name(name, namespace),
            Value::Array(branches) => self.union(branches, namespace),
            Value::Object(_) => self.object(node, namespace),
            _ => fail(format!("a type is a name, a list or an object, not {node}")),
        }
    }

    fn child(&mut self, node: &Value, key: &str, namespace: &str) -> Result<Type> {
        self.any(required(node.get(key), key)?, namespace)
    }

    fn by_name(&self, name: &str, namespace: &str) -> Result<Type> {
        Ok(match name {
            "null" => Type::Null,
            "boolean" => Type::Boolean,
            "int" => Type::Int(None),
            "long" => Type::Long(None),
            "float" => Type::Float,
            "double" => Type::Double,
            "bytes" => Type::Bytes(None),
            "string" => Type::String,
            _ => match self.indexes.get(&qualified(name, namespace)) {
                Some(index) => Type::Named(*index),
                None => return fail(format!("unknown type {name}")),
            },
        })
    }

    fn union(&mut self, nodes: &[Value], namespace: &str) -> Result<Type> {
        let mut branches = Vec::new();
        for node in nodes {
            match self.any(node, namespace)? {
                Type::Union(_) => return fail("a union cannot directly contain a union"),
                branch => branches.push(branch),
            }
        }
        Ok(Type::Union(Union::new(branches)))
    }

    fn object(&mut self, node: &Value, namespace: &str) -> Result<Type> {
        let next_index = self.model.named.len();
        let mut kind = match node["type"].as_str() {
            Some("array") => Type::Array(Box::new(self.child(node, "items", namespace)?)),
            Some("map") => Type::Map(Box::new(self.child(node, "values", namespace)?)),
            Some("record" | "error" | "enum" | "fixed") => self.named(node, namespace)?,
            _ => self.child(node, "type", namespace)?,
        };
        match &mut kind {
            Type::Int(time @ None) => *time = node["logicalType"].as_str().and_then(Time::of_int),
            Type::Long(time @ None) => *time = node["logicalType"].as_str().and_then(Time::of_long),
            Type::Bytes(scale @ None) => *scale = scale_of(node),
            Type::Named(index) if *index == next_index => {
                let shape = &mut self.model.named[next_index].shape;
                if let Shape::Fixed(..=MAX_DECIMAL_SIZE, scale @ None) = shape {
                    *scale = scale_of(node);
                }
            }
            _ => {}
        }
        Ok(kind)
    }

    fn named(&mut self, node: &Value, namespace: &str) -> Result<Type> {
        let name = required(defined_name(node, namespace), "name")?;
        let namespace = namespace_of(&name);
        let aliases = strings(&node["aliases"]).unwrap_or_default();
        let aliases = aliases.iter().map(|alias| qualified(alias, namespace)).collect();
        // The type is declared first, because its fields may use it.
        let index = self.model.named.len();
        self.indexes.insert(name.clone(), index);
        self.model.named.push(Named {
            name: name.clone(),
            aliases,
            shape: Shape::Record(Vec::new()),
        });
        self.model.named[index].shape = match node["type"].as_str() {
            Some("enum") => enumeration(node)?,
            Some("fixed") => {
                let size = node["size"].as_u64().and_then(|size| size.try_into().ok());
                Shape::Fixed(required(size, "size")?, None)
            }
            _ => self.record(node, namespace)?,
        };
        Ok(Type::Named(index))
    }

    fn record(&mut self, node: &Value, namespace: &str) -> Result<Shape> {
        let mut fields = Vec::new();
        for field in required(node["fields"].as_array(), "fields")? {
            let name = required(field["name"].as_str(), "name")?;
            fields.push(Field {
                name: name.to_owned(),
                key: format!("{}:", Value::from(name)),
                aliases: strings(&field["aliases"]).unwrap_or_default(),
                kind: self.child(field, "type", namespace).map_err(|error| error.within(name))?,
                default: field.get("default").cloned(),
            });
        }
        match duplicate(fields.iter().map(|field| field.name.as_str())) {
            Some(name) => fail(format!("the field {name} is defined twice")),
            None => Ok(Shape::Record(fields)),
        }
    }
}

fn enumeration(node: &Value) -> Result<Shape> {
    let symbols = required(strings(&node["symbols"]), "symbols")?;
    if let Some(symbol) = duplicate(symbols.iter().map(String::as_str)) {
        return fail(format!("the symbol {symbol} is defined twice"));
    }
    match node["default"].as_str() {
        Some(default) if symbols.iter().all(|symbol| symbol != default) => {
            fail(format!("the default {default} is not one of the symbols"))
        }
        default => Ok(Shape::Enum { symbols, default: default.map(str::to_owned) }),
    }
}

fn scale_of(node: &Value) -> Scale {
    let precision = node["precision"].as_u64().filter(|precision| *precision > 0)?;
    let scale = node.get("scale").map_or(Some(0), Value::as_u64)?;
    let is_valid =
        node["logicalType"] == "decimal" && scale <= precision.min(MAX_DECIMAL_SIZE as u64);
    is_valid.then_some(Decimal { precision, scale: scale.cast_signed() })
}

fn required<T>(value: Option<T>, key: &str) -> Result<T> {
    value.map_or_else(|| fail(format!("\"{key}\" is missing or has the wrong type")), Ok)
}

fn strings(list: &Value) -> Option<Vec<String>> {
    list.as_array()?.iter().map(|item| item.as_str().map(str::to_owned)).collect()
}

/// The first name that occurs a second time.
pub(super) fn duplicate<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name))
}
