//! Converts JSON to Avro's binary encoding.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde_json::{Map, Value};

use super::model::{Decimal, Field, MAX_DECIMAL_SIZE, Model, Scale, Shape, Type, simple_name};
use super::times::Time;
use crate::error::{Result, fail};
use crate::framing::put_long;
use crate::numbers::{FIRST_INEXACT_INTEGER, RoundedNumbers};
use crate::{JsonStyle, MAX_VALUE_DEPTH};

/// Nested defaults, and trying the branches of nested unions, can take exponential time.
const MAX_VALUES: usize = 4 << 20;

/// How well a branch of a union suits a value, from best to worst.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fit {
    /// The value names the branch, as Avro's JSON encoding requires.
    Named,
    Unchanged,
    /// A record that needs defaults.
    Completed,
    Converted,
    Narrowed,
    /// An integer that is written with a point, or as a date.
    Respelled,
    /// The value names the branch, in a style whose unions are bare.
    Unwrapped,
}

pub(super) struct Writer<'a> {
    model: &'a Model,
    style: JsonStyle,
    /// The numbers of the caller's value; `None` while a default of the schema is written.
    input: Option<&'a RoundedNumbers<'a>>,
    values: usize,
    out: &'a mut Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(model: &'a Model, style: JsonStyle, out: &'a mut Vec<u8>) -> Self {
        Self { model, style, input: None, values: 0, out }
    }

    /// Writes a caller's value, which is checked more strictly than a schema's defaults.
    pub(super) fn write_input(
        mut self,
        value: &Value,
        rounded: &'a RoundedNumbers<'a>,
    ) -> Result<()> {
        self.input = Some(rounded);
        let model = self.model;
        self.write(&model.root, value, 0)
    }

    /// The text of a number that parsing has rounded.
    fn original(&self, number: &Value) -> Option<&'a str> {
        self.input?.original(number)
    }

    pub(super) fn write(&mut self, kind: &Type, value: &Value, depth: usize) -> Result<()> {
        self.values += 1;
        if depth > MAX_VALUE_DEPTH
            || self.values > MAX_VALUES
            || self.out.len() > crate::budget::limit()
        {
            return fail("the value nests too deeply or expands too much");
        }
        match (kind, value) {
            (Type::Union(branches), _) => self.union(kind, branches, value, depth),
            (Type::Array(item), Value::Array(items)) => {
                self.block(item, items.iter().map(|it| (None, it)), depth)
            }
            (Type::Map(item), Value::Object(entries)) => {
                self.block(item, entries.iter().map(|(key, it)| (Some(key), it)), depth)
            }
            (Type::Bytes(scale), _) => self.bytes(kind, value, *scale, None),
            (Type::Named(index), _) => match (&self.model.named[*index].shape, value) {
                (Shape::Record(fields), Value::Object(given)) => self.record(fields, given, depth),
                (Shape::Fixed(size, scale), _) => self.bytes(kind, value, *scale, Some(*size)),
                (Shape::Enum { symbols, .. }, Value::String(text)) => self.symbol(symbols, text),
                _ => self.mismatch(kind, value),
            },
            _ => self.primitive(kind, value).map_or_else(|| self.mismatch(kind, value), Ok),
        }
    }

    /// Longs may be strings, because JavaScript rounds large numbers, and so may NaN and infinity.
    fn primitive(&mut self, kind: &Type, value: &Value) -> Option<()> {
        let special =
            || value.as_str().filter(|it| !it.contains(char::is_numeric))?.parse::<f64>().ok();
        let float = || value.as_f64().or_else(special);
        match kind {
            Type::Null => value.as_null()?,
            Type::Boolean => self.out.push(value.as_bool()?.into()),
            Type::Int(time) => {
                put_long(i32::try_from(self.integer(value, *time)?).ok()?.into(), self.out)
            }
            Type::Long(time) => {
                let quoted = value.as_str().and_then(|text| text.parse().ok());
                put_long(quoted.or_else(|| self.integer(value, *time))?, self.out);
            }
            Type::Float => {
                let wide = float().filter(|it| (*it as f32).is_finite() == it.is_finite())?;
                self.out.extend((wide as f32).to_le_bytes());
            }
            Type::Double => self.out.extend(float()?.to_le_bytes()),
            Type::String => self.with_length(value.as_str()?.as_bytes()),
            _ => return None,
        }
        Some(())
    }

    /// Unlike a default, a caller's integer may be written as `250.0`, and a time in ISO 8601.
    fn integer(&self, value: &Value, time: Option<Time>) -> Option<i64> {
        if value.is_i64() || self.input.is_none() {
            return value.as_i64();
        }
        if let Some(text) = value.as_str() {
            return time?.parse(text);
        }
        let number = value.as_f64().filter(|_| self.original(value).is_none())?;
        (number.fract() == 0.0 && number.abs() < FIRST_INEXACT_INTEGER).then_some(number as i64)
    }

    fn mismatch(&self, kind: &Type, value: &Value) -> Result<()> {
        if let Type::Int(Some(time)) | Type::Long(Some(time)) = kind
            && self.input.is_some()
            && value.is_string()
        {
            return fail(format!("expected a number, or a time such as {}", time.example()));
        }
        let found = match value {
            Value::Array(_) => "an array".to_owned(),
            Value::Object(_) => "an object".to_owned(),
            Value::String(_) => "a string".to_owned(),
            other => self.original(other).map_or_else(|| other.to_string(), str::to_owned),
        };
        fail(format!("expected {}, found {found}", self.model.describe(kind)))
    }

    fn with_length(&mut self, bytes: &[u8]) {
        put_long(bytes.len() as i64, self.out);
        self.out.extend_from_slice(bytes);
    }

    fn symbol(&mut self, symbols: &[String], text: &str) -> Result<()> {
        let Some(index) = symbols.iter().position(|it| it == text) else {
            return fail(format!("{text:?} is not one of {}", symbols.join(", ")));
        };
        put_long(index as i64, self.out);
        Ok(())
    }

    fn block<'v>(
        &mut self,
        kind: &Type,
        items: impl ExactSizeIterator<Item = (Option<&'v String>, &'v Value)>,
        depth: usize,
    ) -> Result<()> {
        if items.len() > 0 {
            put_long(items.len() as i64, self.out);
        }
        for (index, (key, item)) in items.enumerate() {
            if let Some(key) = key {
                self.with_length(key.as_bytes());
            }
            let place = || key.cloned().unwrap_or_else(|| index.to_string());
            self.write(kind, item, depth + 1).map_err(|error| error.within(place()))?;
        }
        self.out.push(0);
        Ok(())
    }

    fn record(&mut self, fields: &[Field], given: &Map<String, Value>, depth: usize) -> Result<()> {
        if fields.iter().filter(|it| given.contains_key(&it.name)).count() < given.len()
            && let Some(name) = given.keys().find(|key| fields.iter().all(|it| it.name != **key))
        {
            return fail("it is not in the schema").map_err(|error| error.within(name));
        }
        for Field { name, kind, default, .. } in fields {
            let result = match (given.get(name), default) {
                (Some(value), _) => self.write(kind, value, depth + 1),
                (None, Some(default)) => {
                    let style = std::mem::replace(&mut self.style, JsonStyle::Avro);
                    let input = self.input.take();
                    let result = self.write(kind, default, depth + 1);
                    self.input = input;
                    self.style = style;
                    result
                }
                (None, None) => {
                    let as_null = self.write(kind, &Value::Null, depth + 1);
                    as_null.or_else(|_| fail("it is missing and has no default"))
                }
            };
            result.map_err(|error| error.within(name))?;
        }
        Ok(())
    }

    /// Takes the first branch that accepts the value, among those that change it least.
    fn union(&mut self, kind: &Type, branches: &[Type], value: &Value, depth: usize) -> Result<()> {
        let wrapped = value.as_object().filter(|it| it.len() == 1).and_then(|it| it.iter().next());
        let mut tries = Vec::new();
        for (index, branch) in branches.iter().enumerate() {
            let name = self.model.name_of(branch);
            if let Some((_, inner)) = wrapped.filter(|it| it.0 == name || it.0 == simple_name(name))
            {
                let fit = if self.style == JsonStyle::Avro { Fit::Named } else { Fit::Unwrapped };
                tries.push((fit, index, inner));
            }
            tries.extend(self.fit(branch, value).map(|fit| (fit, index, value)));
        }
        tries.sort_by_key(|(fit, ..)| *fit);
        let (start, mut first_error) = (self.out.len(), None);
        for (fit, index, value) in tries {
            put_long(index as i64, self.out);
            match self.write(&branches[index], value, depth + 1) {
                Ok(()) if fit == Fit::Unchanged && self.style == JsonStyle::Plain => {
                    return self.check_only_record(
                        &branches[index],
                        &branches[index + 1..],
                        value,
                        depth,
                    );
                }
                Ok(()) => return Ok(()),
                Err(error) => first_error.get_or_insert(error),
            };
            self.out.truncate(start);
        }
        first_error.map_or_else(|| self.mismatch(kind, value), Err)
    }

    /// Fails if an object is just as well another record. Only their names tell such records apart,
    /// as with the events `Created` and `Cancelled`.
    fn check_only_record(
        &mut self,
        chosen: &Type,
        others: &[Type],
        value: &Value,
        depth: usize,
    ) -> Result<()> {
        let is_record = |kind: &Type| value.is_object() && matches!(kind, Type::Named(_));
        let end = self.out.len();
        for other in others.iter().filter(|it| is_record(chosen) && is_record(it)) {
            if self.fit(other, value) == Some(Fit::Unchanged)
                && self.write(other, value, depth + 1).is_ok()
            {
                let [chosen, other] = [chosen, other].map(|it| self.model.name_of(it));
                return fail(format!(
                    "it fits {chosen} and {other}: name one, as in {{\"{other}\": ...}}"
                ));
            }
            self.out.truncate(end);
        }
        Ok(())
    }

    /// How well a branch suits a bare value; `None` if it cannot hold it.
    fn fit(&self, branch: &Type, value: &Value) -> Option<Fit> {
        Some(match (branch, value) {
            (Type::Int(_) | Type::Long(_), _) if value.is_f64() => Fit::Respelled,
            (Type::Int(Some(_)), Value::String(_)) => Fit::Respelled,
            (Type::Null, Value::Null)
            | (Type::Boolean, Value::Bool(_))
            | (Type::Int(_) | Type::Long(_), Value::Number(_))
            | (Type::String, Value::String(_))
            | (Type::Array(_), Value::Array(_))
            | (Type::Map(_), Value::Object(_)) => Fit::Unchanged,
            (Type::Named(index), _) => match (&self.model.named[*index].shape, value) {
                (Shape::Record(fields), Value::Object(given))
                    if self.input.is_some() && given.len() < fields.len() =>
                {
                    Fit::Completed
                }
                (Shape::Record(_), Value::Object(_)) | (Shape::Enum { .. }, Value::String(_)) => {
                    Fit::Unchanged
                }
                (Shape::Fixed(..), _) if self.original(value).is_some() => Fit::Unchanged,
                (Shape::Fixed(..), Value::String(_) | Value::Number(_)) => Fit::Converted,
                _ => return None,
            },
            // A decimal keeps the digits that a double would lose.
            (Type::Bytes(_), _) if self.original(value).is_some() => Fit::Unchanged,
            (Type::Double | Type::Bytes(_), Value::Number(_) | Value::String(_)) => Fit::Converted,
            (Type::Float | Type::Long(_), Value::Number(_) | Value::String(_)) => Fit::Narrowed,
            _ => return None,
        })
    }

    fn bytes(
        &mut self,
        kind: &Type,
        value: &Value,
        scale: Scale,
        size: Option<usize>,
    ) -> Result<()> {
        let mut bytes = match (value, scale.map(|it| it.scale)) {
            (Value::Number(number), Some(scale)) => {
                decimal(self.original(value).unwrap_or(&number.to_string()), scale)?
            }
            (Value::String(text), Some(scale)) if self.style == JsonStyle::Plain => {
                decimal(text, scale)?
            }
            (Value::String(text), _) => bytes_of(text, self.style)?,
            _ => return self.mismatch(kind, value),
        };
        if let Some(decimal) = scale.filter(|_| self.input.is_some()) {
            check_precision(&bytes, decimal)?;
        }
        if let Some(size) = scale.and(size) {
            let sign = if bytes.first() >= Some(&0x80) { 0xff } else { 0 };
            bytes.splice(..0, vec![sign; size.saturating_sub(bytes.len())]);
        }
        match size {
            None => self.with_length(&bytes),
            Some(size) if size == bytes.len() => self.out.extend(bytes),
            Some(size) => return fail(format!("expected {size} bytes, found {}", bytes.len())),
        }
        Ok(())
    }
}

pub(super) fn bytes_of(text: &str, style: JsonStyle) -> Result<Vec<u8>> {
    if style != JsonStyle::Avro {
        return BASE64_STANDARD.decode(text).or_else(|_| fail("expected bytes in base64"));
    }
    let byte = |it| u8::try_from(it).or_else(|_| fail("expected bytes, \\u0000 to \\u00ff"));
    text.chars().map(byte).collect()
}

/// Readers round or refuse a decimal that has more digits than its type.
fn check_precision(unscaled: &[u8], Decimal { precision, scale }: Decimal) -> Result<()> {
    if unscaled.len() > MAX_DECIMAL_SIZE {
        return fail(format!("the decimal is longer than {MAX_DECIMAL_SIZE} bytes"));
    }
    if BigDecimal::from(BigInt::from_signed_bytes_be(unscaled)).digits() > precision {
        return fail(format!(
            "expected a decimal of at most {precision} digits, {scale} of them after the point"
        ));
    }
    Ok(())
}

/// The unscaled value in two's complement. It is never rounded.
fn decimal(text: &str, scale: i64) -> Result<Vec<u8>> {
    let short = Some(text).filter(|it| it.len() <= 2 * MAX_DECIMAL_SIZE);
    let exact = short.and_then(|it| it.parse::<BigDecimal>().ok()).filter(|it| {
        it.fractional_digit_count().unsigned_abs() <= MAX_DECIMAL_SIZE as u64
            && it.with_scale(scale) == *it
    });
    match exact {
        Some(it) => Ok(it.with_scale(scale).into_bigint_and_exponent().0.to_signed_bytes_be()),
        None => fail(format!("expected a decimal with at most {scale} digits after the point")),
    }
}
