//! Converts Avro's binary encoding to JSON text in one pass, or only checks it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde::Serialize;

use super::model::{Decimal, Field, MAX_DECIMAL_SIZE, Model, Scale, Shape, Type};
use super::times::Time;
use crate::error::{Result, fail};
use crate::framing::take_long;
use crate::{JsonStyle, MAX_VALUE_DEPTH};

/// What becomes of the numbers that have a logical type for dates or times.
#[derive(Clone, Copy)]
pub(crate) enum Times {
    Numbers,
    /// They are printed in ISO 8601.
    Iso,
    /// An implausible one is an error.
    Checked,
}

struct Reader<'a, const PRINTS: bool> {
    model: &'a Model,
    style: JsonStyle,
    times: Times,
    rest: &'a [u8],
    /// Nulls and empty records take no bytes, so the input's length alone does not limit the work.
    values_left: usize,
    max_output: usize,
    out: Vec<u8>,
}

/// Reads one value that fills `bytes`. The result is empty unless `PRINTS`.
pub(super) fn read<const PRINTS: bool>(
    model: &Model,
    bytes: &[u8],
    style: JsonStyle,
    times: Times,
) -> Result<Vec<u8>> {
    let out = Vec::with_capacity(if PRINTS { bytes.len() * 2 + 64 } else { 0 });
    let values_left = bytes.len() * 16 + 1024;
    let max_output = crate::budget::limit().min(values_left * 32);
    let mut reader =
        Reader::<PRINTS> { model, style, times, rest: bytes, values_left, max_output, out };
    match &model.root {
        // Confluent's serializers write a value of the schema "bytes" without its length.
        Type::Bytes(None) => reader.bytes(bytes.len(), None)?,
        root => reader.value(root, 0)?,
    }
    match reader.rest.len() {
        0 => Ok(reader.out),
        extra => fail(format!("{extra} bytes follow the end of the value")),
    }
}

impl<'a, const PRINTS: bool> Reader<'a, PRINTS> {
    fn value(&mut self, kind: &Type, depth: usize) -> Result<()> {
        if depth > MAX_VALUE_DEPTH || self.values_left == 0 || self.out.len() > self.max_output {
            return fail("the value nests too deeply or expands too much");
        }
        self.values_left -= 1;
        match kind {
            Type::Array(item) => self.blocks(item, false, depth),
            Type::Map(item) => self.blocks(item, true, depth),
            Type::Union(branches) => self.union(branches, depth),
            Type::Named(index) => match &self.model.named[*index].shape {
                Shape::Record(fields) => self.record(fields, depth),
                Shape::Enum { symbols, .. } => self.choose(symbols).and_then(|it| self.print(it)),
                Shape::Fixed(size, scale) => self.bytes(*size, *scale),
            },
            Type::Null => self.print(()),
            Type::Boolean => match self.array()? {
                [byte @ (0 | 1)] => self.print(byte == 1),
                _ => fail("a boolean must be 0 or 1"),
            },
            Type::Int(time) => match i32::try_from(take_long(&mut self.rest)?) {
                Ok(number) => self.integer(number.into(), *time),
                Err(_) => fail("the number is too large for an int"),
            },
            Type::Long(time) => take_long(&mut self.rest).and_then(|it| self.integer(it, *time)),
            Type::Float => self.array().and_then(|it| self.float(f32::from_le_bytes(it))),
            Type::Double => self.array().and_then(|it| self.float(f64::from_le_bytes(it))),
            Type::Bytes(scale) => self.length().and_then(|size| self.bytes(size, *scale)),
            Type::String => self.string(),
        }
    }

    fn integer(&mut self, number: i64, time: Option<Time>) -> Result<()> {
        match (self.times, time) {
            (Times::Iso, Some(time)) if let Some(text) = time.text(number) => self.print(text),
            (Times::Checked, Some(time)) if let Some(doubt) = time.doubt(number) => fail(doubt),
            _ => self.print(number),
        }
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> Result<()> {
        self.put(["{"]);
        for (index, field) in fields.iter().enumerate() {
            self.put([if index == 0 { "" } else { "," }]);
            self.print(&field.name)?;
            self.put([":"]);
            self.value(&field.kind, depth + 1).map_err(|error| error.within(&field.name))?;
        }
        self.put(["}"]);
        Ok(())
    }

    fn union(&mut self, branches: &[Type], depth: usize) -> Result<()> {
        let branch = self.choose(branches)?;
        if self.style != JsonStyle::Avro || *branch == Type::Null {
            return self.value(branch, depth + 1);
        }
        self.put(["{"]);
        self.print(self.model.name_of(branch))?;
        self.put([":"]);
        self.value(branch, depth + 1)?;
        self.put(["}"]);
        Ok(())
    }

    fn blocks(&mut self, item: &Type, is_map: bool, depth: usize) -> Result<()> {
        self.put([if is_map { "{" } else { "[" }]);
        let mut index = 0_usize;
        while let count @ (..=-1 | 1..) = take_long(&mut self.rest)? {
            if count < 0 {
                // The block's size in bytes follows a negative count.
                self.length()?;
            }
            for _ in 0..count.unsigned_abs() {
                self.put([if index == 0 { "" } else { "," }]);
                if is_map {
                    self.string()?;
                    self.put([":"]);
                }
                self.value(item, depth + 1).map_err(|error| error.within(index))?;
                index += 1;
            }
        }
        self.put([if is_map { "}" } else { "]" }]);
        Ok(())
    }

    fn choose<'t, T>(&mut self, choices: &'t [T]) -> Result<&'t T> {
        let index = self.length()?;
        choices.get(index).map_or_else(|| fail(format!("there is no branch or symbol {index}")), Ok)
    }

    fn string(&mut self) -> Result<()> {
        let bytes = self.length().and_then(|size| self.take(size))?;
        self.print(str::from_utf8(bytes).or_else(|_| fail("the string is not UTF-8"))?)
    }

    fn bytes(&mut self, size: usize, scale: Scale) -> Result<()> {
        let bytes = self.take(size)?;
        self.print(match (self.style, scale) {
            _ if !PRINTS => return Ok(()),
            (JsonStyle::Avro, _) => bytes.iter().copied().map(char::from).collect(),
            (JsonStyle::Plain, Some(_)) if size > MAX_DECIMAL_SIZE => {
                return fail(format!("the decimal is longer than {MAX_DECIMAL_SIZE} bytes"));
            }
            (JsonStyle::Plain, Some(Decimal { scale, .. })) => {
                BigDecimal::new(BigInt::from_signed_bytes_be(bytes), scale).to_plain_string()
            }
            _ => BASE64_STANDARD.encode(bytes),
        })
    }

    fn float(&mut self, number: impl Into<f64> + Serialize + Copy) -> Result<()> {
        match number.into() {
            f64::INFINITY => self.print("Infinity"),
            f64::NEG_INFINITY => self.print("-Infinity"),
            wide if wide.is_nan() => self.print("NaN"),
            _ => self.print(number),
        }
    }

    fn length(&mut self) -> Result<usize> {
        take_long(&mut self.rest)?.try_into().or_else(|_| fail("a length or index is negative"))
    }

    fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        self.rest.split_off(..size).map_or_else(|| fail("the value is cut off"), Ok)
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().or_else(fail)
    }

    fn put<const N: usize>(&mut self, texts: [&str; N]) {
        if PRINTS {
            texts.iter().for_each(|text| self.out.extend_from_slice(text.as_bytes()));
        }
    }

    fn print(&mut self, value: impl Serialize) -> Result<()> {
        if PRINTS { serde_json::to_writer(&mut self.out, &value).or_else(fail) } else { Ok(()) }
    }
}
