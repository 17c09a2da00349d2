//! Reads a record with the names, types and defaults of another schema, by the specification's
//! rules of resolution.

use super::decode::{self, Input};
use super::deserialize::{Branch, Datum};
use super::encode::Writer;
use super::model::{Field, Model, Scale, Shape, Type};
use super::times::Time;
use crate::JsonStyle;
use crate::error::{Result, fail};

struct Resolver<'a, 'r> {
    writer: &'a Model,
    reader: &'r Model,
    input: Input<'a>,
}

/// `bytes` must be valid for `writer`, which bounds their depth and their expansion.
pub(super) fn read<'r>(writer: &Model, reader: &'r Model, bytes: &[u8]) -> Result<Datum<'r>> {
    let mut framed = Vec::new();
    if decode::lacks_length(writer, bytes) {
        Writer::new(writer, JsonStyle::Avro, &mut framed).with_length(bytes);
    }
    let input = Input(if framed.is_empty() { bytes } else { &framed });
    Resolver { writer, reader, input }.value(&writer.root, &reader.root)
}

impl<'r> Resolver<'_, 'r> {
    fn value(&mut self, written: &Type, wanted: &'r Type) -> Result<Datum<'r>> {
        let (writer, reader) = (self.writer, self.reader);
        if let Type::Union(branches) = written {
            let index = self.input.index(branches.len())?;
            return self.value(&branches[index], wanted);
        }
        let mismatch = || {
            let (written, wanted) = (writer.describe(written), reader.describe(wanted));
            fail(format!("{written} cannot be read as {wanted}"))
        };
        if let Type::Union(union) = wanted {
            let candidates = union.iter().enumerate();
            let best = candidates
                .filter(|(_, it)| reader.matches(it, writer, written))
                .min_by_key(|(_, it)| reader.name_of(it) != writer.name_of(written));
            let Some((index, branch)) = best else { return mismatch() };
            let value = self.value(written, branch)?;
            let branch = Branch { model: reader, union, index, is_optional: false, value };
            return Ok(Datum::Branch(Box::new(branch)));
        }
        if !reader.matches(wanted, writer, written) {
            return mismatch();
        }
        match (written, wanted) {
            (Type::Null, _) => Ok(Datum::Null),
            (Type::Boolean, _) => Ok(Datum::Bool(self.input.array()? == [1])),
            (Type::Int(time) | Type::Long(time), _) => self.integer(*time, wanted),
            (Type::Float, _) => Ok(Datum::Float(f32::from_le_bytes(self.input.array()?).into())),
            (Type::Double, _) => Ok(Datum::Float(f64::from_le_bytes(self.input.array()?))),
            (_, Type::String) => Ok(Datum::Text(self.input.text()?.to_owned().into())),
            (_, Type::Bytes(scale)) => {
                let size = self.input.length()?;
                self.bytes(size, writer.bytes(written).and_then(|it| it.0), *scale)
            }
            (Type::Array(written), Type::Array(wanted)) => {
                self.items(|it| it.value(written, wanted)).map(Datum::List)
            }
            (Type::Map(written), Type::Map(wanted)) => self
                .items(|it| Ok((it.input.text()?.to_owned().into(), it.value(written, wanted)?)))
                .map(Datum::Object),
            _ => match (writer.shape(written), reader.shape(wanted)) {
                (Some(Shape::Record(written)), Some(Shape::Record(wanted))) => {
                    self.record(written, wanted)
                }
                (
                    Some(Shape::Enum { symbols: all, .. }),
                    Some(Shape::Enum { symbols, default }),
                ) => {
                    let symbol = &all[self.input.index(all.len())?];
                    match symbols.iter().find(|it| *it == symbol).or(default.as_ref()) {
                        Some(known) => Ok(Datum::Text(known.into())),
                        None => fail(format!("the symbol {symbol} is unknown")),
                    }
                }
                (Some(Shape::Fixed(size, written)), Some(Shape::Fixed(other, wanted)))
                    if size == other =>
                {
                    self.bytes(*size, *written, *wanted)
                }
                _ => mismatch(),
            },
        }
    }

    fn integer(&mut self, written: Option<Time>, wanted: &Type) -> Result<Datum<'r>> {
        let number = self.input.long()?;
        match *wanted {
            Type::Int(time) | Type::Long(time) => match written.zip(time) {
                Some((written, time)) if written != time => fail("its logicalType has changed"),
                _ => Ok(Datum::Integer(number, time)),
            },
            _ => Ok(Datum::Float(number as f64)),
        }
    }

    fn bytes(&mut self, size: usize, written: Scale, wanted: Scale) -> Result<Datum<'r>> {
        let scale = wanted.map(|it| it.scale);
        if written.zip(scale).is_some_and(|(written, scale)| written.scale != scale) {
            return fail("the scale of the decimal has changed");
        }
        Ok(Datum::Bytes(self.input.take(size)?.to_vec(), scale))
    }

    fn items<T>(&mut self, read: impl Fn(&mut Self) -> Result<T>) -> Result<Vec<T>> {
        let mut items = Vec::new();
        while let count @ 1.. = self.input.block_length()? {
            for _ in 0..count {
                let index = items.len();
                items.push(read(self).map_err(|error| error.within(index))?);
            }
        }
        Ok(items)
    }

    fn record(&mut self, written: &[Field], wanted: &'r [Field]) -> Result<Datum<'r>> {
        let mut values = Vec::from_iter(wanted.iter().map(|_| None));
        for (position, Field { name, kind, .. }) in written.iter().enumerate() {
            let is_renamed = |field: &Field| {
                field.aliases.contains(name) && written.iter().all(|it| it.name != field.name)
            };
            let index = (wanted.get(position).filter(|it| it.name == *name).map(|_| position))
                .or_else(|| wanted.iter().position(|it| it.name == *name))
                .or_else(|| wanted.iter().position(is_renamed));
            match index {
                Some(index) => {
                    let value = self.value(kind, &wanted[index].kind);
                    values[index] = Some(value.map_err(|error| error.within(name))?);
                }
                None => decode::skip(self.writer, kind, &mut self.input)?,
            }
        }
        let fields = wanted.iter().zip(values).map(|(field, value)| {
            let value = value.map_or_else(|| default_of(self.reader, field), Ok);
            Ok((field.name.as_str().into(), value.map_err(|error| error.within(&field.name))?))
        });
        fields.collect::<Result<_>>().map(Datum::Object)
    }
}

fn default_of<'r>(model: &'r Model, field: &'r Field) -> Result<Datum<'r>> {
    let Some(default) = &field.default else { return fail("it is missing and has no default") };
    let mut bytes = Vec::new();
    Writer::new(model, JsonStyle::Avro, &mut bytes).write(&field.kind, default, 0)?;
    Resolver { writer: model, reader: model, input: Input(&bytes) }.value(&field.kind, &field.kind)
}
