//! Whether one Avro schema reads what another wrote, by the specification's rules of resolution.

use std::collections::{BTreeMap, BTreeSet};

use super::model::{Field, Model, Named, Scale, Shape, Type, simple_name};
use crate::{MAX_PROBLEMS, MAX_VALUE_DEPTH};

type Problems = Vec<String>;

struct Check<'a> {
    reader: &'a Model,
    writer: &'a Model,
    is_reader_new: bool,
    /// The result for each pair of named types. A pair that is being compared has no problems.
    seen: BTreeMap<(usize, usize), Problems>,
}

pub(super) fn problems(reader: &Model, writer: &Model, is_reader_new: bool) -> Problems {
    let mut check = Check { reader, writer, is_reader_new, seen: BTreeMap::new() };
    check.types(&reader.root, &writer.root, "the schema", 0)
}

fn scales(reader: Scale, writer: Scale, at: &str) -> Problems {
    let scales = reader.zip(writer).map(|(reader, writer)| (reader.scale, writer.scale));
    let differing = scales.filter(|(reader, writer)| reader != writer);
    Vec::from_iter(differing.map(|(reader, writer)| {
        format!("{at}: a decimal of scale {writer} would be read with {reader}: keep the scale")
    }))
}

impl Check<'_> {
    fn types(&mut self, reader: &Type, writer: &Type, at: &str, depth: usize) -> Problems {
        if depth > MAX_VALUE_DEPTH {
            return vec![format!("{at}: its types nest too deeply to compare")];
        }
        match (reader, writer) {
            (_, Type::Union(branches)) => {
                let all = branches.iter().flat_map(|it| self.types(reader, it, at, depth + 1));
                all.take(MAX_PROBLEMS).collect()
            }
            _ if !self.is_candidate(reader, writer) => vec![self.mismatch(reader, writer, at)],
            (Type::Union(branches), _) => {
                let close: Vec<_> =
                    branches.iter().filter(|it| self.is_candidate(it, writer)).collect();
                let results = close.into_iter().map(|it| self.types(it, writer, at, depth + 1));
                results.min_by_key(Vec::len).unwrap_or_default()
            }
            (Type::Array(reader), Type::Array(writer)) | (Type::Map(reader), Type::Map(writer)) => {
                self.types(reader, writer, at, depth + 1)
            }
            (Type::Bytes(reader), Type::Bytes(writer)) => scales(*reader, *writer, at),
            (Type::Named(reader), Type::Named(writer)) => {
                let pair = (*reader, *writer);
                if let Some(known) = self.seen.get(&pair) {
                    return known.clone();
                }
                self.seen.insert(pair, Vec::new());
                let found =
                    self.named(&self.reader.named[pair.0], &self.writer.named[pair.1], at, depth);
                self.seen.insert(pair, found.clone());
                found
            }
            _ => Vec::new(),
        }
    }

    fn is_candidate(&self, reader: &Type, writer: &Type) -> bool {
        self.reader.matches(reader, self.writer, writer)
    }

    fn mismatch(&self, reader: &Type, writer: &Type, at: &str) -> String {
        let cure = match (reader, writer) {
            _ if !self.is_reader_new => "keep the type, and add a new field instead",
            (Type::Named(_), Type::Named(_)) => "keep the name, or list the old one in \"aliases\"",
            _ => "keep the type, or use a union that includes the old one",
        };
        let (reader, writer) = (self.reader.describe(reader), self.writer.describe(writer));
        format!("{at}: {writer} cannot be read as {reader}: {cure}")
    }

    fn named(&mut self, reader: &Named, writer: &Named, at: &str, depth: usize) -> Problems {
        let name = &reader.name;
        match (&reader.shape, &writer.shape) {
            (Shape::Record(wanted), Shape::Record(written)) => {
                self.fields(name, wanted, written, depth)
            }
            (Shape::Enum { symbols, default }, Shape::Enum { symbols: written, .. }) => {
                let known: BTreeSet<_> = symbols.iter().collect();
                let unknown = written.iter().filter(|it| default.is_none() && !known.contains(it));
                let cure = match self.is_reader_new {
                    true => "was removed: keep it, or give the enum a \"default\"",
                    false => "is new: first register a version in which the enum has a \"default\"",
                };
                let problems = unknown.map(|it| format!("{at}: the symbol {it} of {name} {cure}"));
                problems.take(MAX_PROBLEMS).collect()
            }
            (Shape::Fixed(size, reader), Shape::Fixed(written, writer)) if size == written => {
                scales(*reader, *writer, at)
            }
            _ => {
                vec![format!("{at}: {name} has changed its kind or size: add a new field instead")]
            }
        }
    }

    fn fields(
        &mut self,
        record: &str,
        wanted: &[Field],
        written: &[Field],
        depth: usize,
    ) -> Problems {
        let written: BTreeMap<_, _> = written.iter().map(|it| (&it.name, &it.kind)).collect();
        let problems = wanted.iter().flat_map(|field| {
            let at = format!("field {}.{}", simple_name(record), field.name);
            match [&field.name].into_iter().chain(&field.aliases).find_map(|it| written.get(it)) {
                Some(kind) => self.types(&field.kind, kind, &at, depth + 1),
                None if field.default.is_some() => Vec::new(),
                None if self.is_reader_new => vec![format!(
                    "{at} is new and has no default: give it a \"default\", or list its old name \
                     in \"aliases\""
                )],
                None => vec![format!(
                    "{at} was removed and had no default: keep it, or first register a version \
                     that gives it a \"default\""
                )],
            }
        });
        problems.take(MAX_PROBLEMS).collect()
    }
}
