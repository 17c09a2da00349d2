//! Converts Avro's binary encoding to JSON text in one pass, or only checks it.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde::Serialize;

use super::encode::Writer;
use super::labels::Label;
use super::model::{Decimal, Field, MAX_DECIMAL_SIZE, Model, Scale, Shape, Type, Union};
use super::times::Time;
use crate::error::{Result, fail};
use crate::framing::take_long;
use crate::{JsonStyle, MAX_VALUE_DEPTH};

/// How the text differs from that of its style.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Variation {
    None,
    /// Numbers with a logical type for dates or times are printed in ISO 8601.
    IsoTimes,
    /// Unions of several types besides null are printed in the plain style.
    PlainChoices,
    /// Dates and times are collected instead of printed.
    ListedTimes,
}

/// A date or a time in a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredTime {
    /// The number, in the unit of its logical type.
    pub number: i64,
    /// The same in whole milliseconds.
    pub ms: i64,
}

impl StoredTime {
    fn new(number: i64, time: Time) -> Self {
        let ms = match time {
            Time::Date => number.saturating_mul(86_400_000),
            Time::OfDay(digits) | Time::Timestamp(digits) | Time::LocalTimestamp(digits) => {
                number.div_euclid(10_i64.pow(digits.into()) / 1000)
            }
        };
        Self { number, ms }
    }
}

/// The unread bytes of a value.
pub(super) struct Input<'a>(pub(super) &'a [u8]);

impl<'a> Input<'a> {
    #[inline]
    pub(super) fn long(&mut self) -> Result<i64> {
        take_long(&mut self.0)
    }

    #[inline]
    pub(super) fn length(&mut self) -> Result<usize> {
        self.long()?.try_into().or_else(|_| fail("a length or index is negative"))
    }

    /// Reads the index of one of `count` branches or symbols.
    #[inline]
    pub(super) fn index(&mut self, count: usize) -> Result<usize> {
        let index = self.length()?;
        if index < count {
            Ok(index)
        } else {
            fail(format!("there is no branch or symbol {index}"))
        }
    }

    /// Reads the number of items in the next block of an array or a map, which ends with 0.
    pub(super) fn block_length(&mut self) -> Result<u64> {
        let count = self.long()?;
        if count < 0 {
            // The block's size in bytes follows a negative count.
            self.length()?;
        }
        Ok(count.unsigned_abs())
    }

    #[inline]
    pub(super) fn take(&mut self, size: usize) -> Result<&'a [u8]> {
        self.0.split_off(..size).map_or_else(|| fail("the value is cut off"), Ok)
    }

    pub(super) fn array<const N: usize>(&mut self) -> Result<[u8; N]> {
        self.take(N)?.try_into().or_else(fail)
    }

    #[inline]
    pub(super) fn text(&mut self) -> Result<&'a str> {
        let bytes = self.length().and_then(|size| self.take(size))?;
        str::from_utf8(bytes).or_else(|_| fail("the string is not UTF-8"))
    }
}

struct Reader<'a, const PRINTS: bool> {
    model: &'a Model,
    style: JsonStyle,
    variation: Variation,
    input: Input<'a>,
    /// Nulls and empty records take no bytes, so the input's length alone does not limit the work.
    values_left: usize,
    /// The work that is left for asking the encoder about unions, in bytes and values.
    trials_left: usize,
    max_output: usize,
    out: Vec<u8>,
    times: Vec<StoredTime>,
}

/// Confluent's serializers write a value of the schema "bytes" without its length. For a decimal,
/// Java's does that too, but not the others.
pub(super) fn lacks_length(model: &Model, bytes: &[u8]) -> bool {
    let Type::Bytes(scale) = model.root else { return false };
    let mut input = Input(bytes);
    // No encoder pads a length with a byte of zeros.
    let is_padded = matches!(bytes, [0x80..=0xff, 0 | 0x80, ..]);
    scale.is_none() || is_padded || input.length().ok() != Some(input.0.len())
}

/// Reads one value that fills `bytes`. The result is empty unless `PRINTS`.
pub(super) fn read<const PRINTS: bool>(
    model: &Model,
    bytes: &[u8],
    style: JsonStyle,
    variation: Variation,
) -> Result<Vec<u8>> {
    let mut reader = Reader::<PRINTS>::new(model, bytes, style, variation);
    match &model.root {
        Type::Bytes(scale) if lacks_length(model, bytes) => reader.bytes(bytes.len(), *scale)?,
        root => reader.value(root, 0)?,
    }
    match reader.input.0.len() {
        0 => Ok(reader.out),
        extra => fail(format!("{extra} bytes follow the end of the value")),
    }
}

/// The dates and times of one value.
pub(super) fn times(model: &Model, bytes: &[u8]) -> Result<Vec<StoredTime>> {
    let mut reader = Reader::<false>::new(model, bytes, JsonStyle::Plain, Variation::ListedTimes);
    reader.value(&model.root, 0)?;
    Ok(reader.times)
}

/// Passes over one value.
pub(super) fn skip(model: &Model, kind: &Type, input: &mut Input<'_>) -> Result<()> {
    let mut reader = Reader::<false>::new(model, input.0, JsonStyle::Plain, Variation::None);
    reader.value(kind, 0)?;
    let size = input.0.len() - reader.input.0.len();
    input.take(size).map(drop)
}

pub(super) fn decimal_text(unscaled: &[u8], scale: i64) -> Result<String> {
    if unscaled.len() > MAX_DECIMAL_SIZE {
        return fail(format!("the decimal is longer than {MAX_DECIMAL_SIZE} bytes"));
    }
    Ok(BigDecimal::new(BigInt::from_signed_bytes_be(unscaled), scale).to_plain_string())
}

impl<'a, const PRINTS: bool> Reader<'a, PRINTS> {
    fn new(model: &'a Model, bytes: &'a [u8], style: JsonStyle, variation: Variation) -> Self {
        let out = Vec::with_capacity(if PRINTS { bytes.len() * 2 + 64 } else { 0 });
        let values_left = bytes.len() * 16 + 1024;
        let max_output = crate::budget::limit().min(values_left * 32);
        let (input, trials_left, times) = (Input(bytes), values_left * 8, Vec::new());
        Self { model, style, variation, input, values_left, trials_left, max_output, out, times }
    }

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
                Shape::Enum { symbols, .. } => {
                    self.input.index(symbols.len()).and_then(|it| self.print(&symbols[it]))
                }
                Shape::Fixed(size, scale) => self.bytes(*size, *scale),
            },
            Type::Null => self.print(()),
            Type::Boolean => match self.input.array()? {
                [byte @ (0 | 1)] => self.print(byte == 1),
                _ => fail("a boolean must be 0 or 1"),
            },
            Type::Int(time) => match i32::try_from(self.input.long()?) {
                Ok(number) => self.integer(number.into(), *time),
                Err(_) => fail("the number is too large for an int"),
            },
            Type::Long(time) => self.input.long().and_then(|it| self.integer(it, *time)),
            Type::Float => self.input.array().and_then(|it| self.float(f32::from_le_bytes(it))),
            Type::Double => self.input.array().and_then(|it| self.float(f64::from_le_bytes(it))),
            Type::Bytes(scale) => self.input.length().and_then(|size| self.bytes(size, *scale)),
            Type::String => self.string(),
        }
    }

    fn integer(&mut self, number: i64, time: Option<Time>) -> Result<()> {
        match (self.variation, time) {
            (Variation::IsoTimes, Some(time)) if let Some(text) = time.text(number) => {
                self.print(text)
            }
            (Variation::ListedTimes, Some(time)) if !PRINTS => {
                self.times.push(StoredTime::new(number, time));
                Ok(())
            }
            _ => self.print(number),
        }
    }

    fn record(&mut self, fields: &[Field], depth: usize) -> Result<()> {
        self.put(["{"]);
        for (index, field) in fields.iter().enumerate() {
            self.put([if index == 0 { "" } else { "," }, &field.key]);
            self.value(&field.kind, depth + 1).map_err(|error| error.within(&field.name))?;
        }
        self.put(["}"]);
        Ok(())
    }

    fn union(&mut self, union: &Union, depth: usize) -> Result<()> {
        let index = self.input.index(union.len())?;
        let (branch, style) = (&union[index], self.style);
        if !PRINTS || matches!(branch, Type::Null) {
            return self.value(branch, depth + 1);
        }
        if self.variation == Variation::PlainChoices && union.is_choice() {
            self.style = JsonStyle::Plain;
        }
        let label = match style {
            JsonStyle::Avro => &Label::Always,
            _ => &union.labels(self.model)[index],
        };
        let start = self.out.len();
        match label {
            Label::Never => self.value(branch, depth + 1)?,
            Label::Always => {
                self.open_label(branch)?;
                self.value(branch, depth + 1)?;
                self.put(["}"]);
            }
            _ => {
                self.value(branch, depth + 1)?;
                if self.is_taken(union, index, start, depth) {
                    let length = self.out.len() - start;
                    self.open_label(branch)?;
                    self.out[start..].rotate_left(length);
                    self.put(["}"]);
                }
            }
        }
        self.style = style;
        Ok(())
    }

    fn open_label(&mut self, branch: &Type) -> Result<()> {
        self.put(["{"]);
        self.print(self.model.name_of(branch))?;
        self.put([":"]);
        Ok(())
    }

    /// Whether the output from `start` on may be encoded as anything but the branch `index`.
    fn is_taken(&mut self, union: &Union, index: usize, start: usize, depth: usize) -> bool {
        let text = &self.out[start..];
        match &union.labels(self.model)[index] {
            Label::IfInt if !text.starts_with(b"\"") => {
                return str::from_utf8(text).is_ok_and(|it| it.parse::<i32>().is_ok());
            }
            Label::IfTaken(prefixes)
                if !prefixes.iter().any(|it| text.starts_with(it.as_bytes())) =>
            {
                return false;
            }
            _ => {}
        }
        // A label is never wrong, so it is also the answer when the work is used up.
        self.trials_left = self.trials_left.saturating_sub(text.len());
        let value = (self.trials_left > 0).then(|| crate::parse_value(text));
        let Some(Ok(value)) = value else { return true };
        let mut bytes = Vec::new();
        let writer = Writer::new(self.model, self.style, &mut bytes);
        writer.branch_for(union, &value, depth, &mut self.trials_left) != Some(index)
    }

    fn blocks(&mut self, item: &Type, is_map: bool, depth: usize) -> Result<()> {
        self.put([if is_map { "{" } else { "[" }]);
        let mut index = 0_usize;
        while let count @ 1.. = self.input.block_length()? {
            for _ in 0..count {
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

    fn string(&mut self) -> Result<()> {
        self.input.text().and_then(|it| self.print(it))
    }

    fn bytes(&mut self, size: usize, scale: Scale) -> Result<()> {
        let bytes = self.input.take(size)?;
        self.print(match (self.style, scale) {
            _ if !PRINTS => return Ok(()),
            (JsonStyle::Avro, _) => bytes.iter().copied().map(char::from).collect(),
            (JsonStyle::Plain, Some(Decimal { scale, .. })) => decimal_text(bytes, scale)?,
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

    fn put<const N: usize>(&mut self, texts: [&str; N]) {
        if PRINTS {
            texts.iter().for_each(|text| self.out.extend_from_slice(text.as_bytes()));
        }
    }

    fn print(&mut self, value: impl Serialize) -> Result<()> {
        if PRINTS { serde_json::to_writer(&mut self.out, &value).or_else(fail) } else { Ok(()) }
    }
}
