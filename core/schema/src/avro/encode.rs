//! Converts JSON to Avro's binary encoding.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use bigdecimal::BigDecimal;
use bigdecimal::num_bigint::BigInt;
use serde_json::Value;

use super::labels::Label;
use super::model::{
    Decimal, Field, MAX_DECIMAL_SIZE, Model, Scale, Shape, Type, Union, simple_name,
};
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
    /// The value has the label that the decoder would give it.
    Named,
    /// It has that label without the namespace, in Avro's JSON encoding.
    Abbreviated,
    Unchanged,
    /// A record that needs defaults.
    Completed,
    Converted,
    Narrowed,
    /// An integer that is written with a point, or as a date.
    Respelled,
    /// The value names the branch, although it need not.
    Unwrapped,
}

/// The branch that a value was written as.
struct Chosen {
    index: usize,
    is_bare: bool,
}

pub(super) struct Writer<'a> {
    pub(super) model: &'a Model,
    style: JsonStyle,
    /// The numbers of the caller's value; `None` while a default of the schema is written.
    input: Option<&'a RoundedNumbers<'a>>,
    /// Whether a number that was probably meant in another unit of time is refused.
    doubts_times: bool,
    /// Whether one was, so that no other branch of a union gets it instead.
    has_doubted: bool,
    values_left: usize,
    pub(super) out: &'a mut Vec<u8>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(model: &'a Model, style: JsonStyle, out: &'a mut Vec<u8>) -> Self {
        let (doubts_times, has_doubted) = (false, false);
        Self { model, style, input: None, doubts_times, has_doubted, values_left: MAX_VALUES, out }
    }

    /// For a caller's value, which is checked more strictly than a schema's defaults.
    pub(super) fn for_input(self, rounded: &'a RoundedNumbers<'a>, doubts_times: bool) -> Self {
        Self { input: Some(rounded), doubts_times, ..self }
    }

    /// The branch that `value` would be written as, if it is not taken for a label and its value,
    /// and `values_left` suffices to tell.
    pub(super) fn branch_for(
        self,
        union: &Union,
        value: &Value,
        depth: usize,
        values_left: &mut usize,
    ) -> Option<usize> {
        let rounded = RoundedNumbers::default();
        let Self { model, style, out, .. } = self;
        let mut writer = Writer::new(model, style, out).for_input(&rounded, false);
        writer.values_left = *values_left;
        let chosen = writer.union(union, value, depth).ok().flatten();
        *values_left = writer.values_left;
        chosen.filter(|it| it.is_bare && *values_left > 0).map(|it| it.index)
    }

    /// The text of a number that parsing has rounded.
    fn original(&self, number: &Value) -> Option<&'a str> {
        self.input?.original(number)
    }

    /// Counts one value towards the limits.
    pub(super) fn step(&mut self, depth: usize) -> Result<()> {
        if depth > MAX_VALUE_DEPTH
            || self.values_left == 0
            || self.out.len() > crate::budget::limit()
        {
            return fail("the value nests too deeply or expands too much");
        }
        self.values_left -= 1;
        Ok(())
    }

    pub(super) fn write(&mut self, kind: &Type, value: &Value, depth: usize) -> Result<()> {
        self.step(depth)?;
        let descend =
            |writer: &mut Self, kind: &Type, it: &Value| writer.write(kind, it, depth + 1);
        let model = self.model;
        match (kind, value) {
            (Type::Union(union), _) => match self.union(union, value, depth)? {
                Some(_) => Ok(()),
                None => self.mismatch(kind, value),
            },
            (Type::Array(item), Value::Array(items)) => {
                self.block(item, items.iter().map(|it| (None, it)), descend)
            }
            (Type::Map(item), Value::Object(entries)) => {
                self.block(item, entries.iter().map(|(key, it)| (Some(key.as_str()), it)), descend)
            }
            (Type::Bytes(scale), _) => self.bytes(kind, value, *scale, None),
            (Type::Named(index), _) => match (&model.named[*index].shape, value) {
                (Shape::Record(fields), Value::Object(given)) => {
                    let names = given.keys().map(String::as_str);
                    self.record(fields, names, |name| given.get(name), descend, depth)
                }
                (Shape::Fixed(size, scale), _) => self.bytes(kind, value, *scale, Some(*size)),
                (Shape::Enum { symbols, .. }, Value::String(text)) => self.symbol(symbols, text),
                _ => self.mismatch(kind, value),
            },
            _ => match self.primitive(kind, value) {
                Some(()) if let (Type::Float | Type::Double, Some(input)) = (kind, self.input) => {
                    input.check_float(value, *kind == Type::Float)
                }
                Some(()) => self.check_time(kind, value),
                None => self.mismatch(kind, value),
            },
        }
    }

    /// Text states its unit, so only a number can be in the wrong one.
    fn check_time(&mut self, kind: &Type, value: &Value) -> Result<()> {
        if let Type::Int(Some(time)) | Type::Long(Some(time)) = kind
            && self.doubts_times
            && self.input.is_some()
            && let Some(number) = self.integer(value, None).or_else(|| value.as_str()?.parse().ok())
            && let Some(doubt) = time.doubt(number)
        {
            self.has_doubted = true;
            return fail(doubt);
        }
        Ok(())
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
                self.out.extend(narrowed(wide).to_le_bytes());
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

    pub(super) fn with_length(&mut self, bytes: &[u8]) {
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

    pub(super) fn block<'v, V: 'v>(
        &mut self,
        kind: &Type,
        items: impl ExactSizeIterator<Item = (Option<&'v str>, &'v V)>,
        write: impl Fn(&mut Self, &Type, &V) -> Result<()>,
    ) -> Result<()> {
        if items.len() > 0 {
            put_long(items.len() as i64, self.out);
        }
        for (index, (key, item)) in items.enumerate() {
            if let Some(key) = key {
                self.with_length(key.as_bytes());
            }
            let place = || key.map_or_else(|| index.to_string(), str::to_owned);
            write(self, kind, item).map_err(|error| error.within(place()))?;
        }
        self.out.push(0);
        Ok(())
    }

    /// Writes the values that `get` has for `names`, and the defaults of the other fields.
    pub(super) fn record<'v, V: 'v>(
        &mut self,
        fields: &[Field],
        mut names: impl ExactSizeIterator<Item = &'v str>,
        get: impl Fn(&str) -> Option<&'v V>,
        write: impl Fn(&mut Self, &Type, &V) -> Result<()>,
        depth: usize,
    ) -> Result<()> {
        if fields.iter().filter(|it| get(&it.name).is_some()).count() < names.len() {
            return match names.find(|name| fields.iter().all(|it| it.name != *name)) {
                Some(name) => fail("it is not in the schema").map_err(|error| error.within(name)),
                None => fail("an object has the same field twice"),
            };
        }
        for Field { name, kind, default, .. } in fields {
            let result = match (get(name), default) {
                (Some(value), _) => write(self, kind, value),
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

    /// Takes the first branch that accepts the value, among those that change it least. Returns
    /// `None` if no branch is for this kind of value.
    fn union(&mut self, union: &Union, value: &Value, depth: usize) -> Result<Option<Chosen>> {
        let wrapped = value.as_object().filter(|it| it.len() == 1).and_then(|it| it.iter().next());
        let mut tries = Vec::new();
        for (index, branch) in union.iter().enumerate() {
            if let Some((label, inner)) = wrapped {
                tries.extend(self.label_fit(union, index, label).map(|fit| (fit, index, inner)));
            }
            tries.extend(self.fit(branch, value).map(|fit| (fit, index, value)));
        }
        tries.sort_by_key(|(fit, ..)| *fit);
        let (start, mut first_error) = (self.out.len(), None);
        for (fit, index, value) in tries {
            put_long(index as i64, self.out);
            match self.write(&union[index], value, depth + 1) {
                Ok(()) => {
                    if fit == Fit::Unchanged && self.style != JsonStyle::Avro {
                        self.check_only_record(&union[index], &union[index + 1..], value, depth)?;
                    }
                    let is_bare = !matches!(fit, Fit::Named | Fit::Abbreviated | Fit::Unwrapped);
                    return Ok(Some(Chosen { index, is_bare }));
                }
                Err(error) if self.has_doubted => return Err(error),
                Err(error) => first_error.get_or_insert(error),
            };
            self.out.truncate(start);
        }
        first_error.map_or(Ok(None), Err)
    }

    /// How well a branch suits an object whose only key is `label`; `None` if that names another.
    fn label_fit(&self, union: &Union, index: usize, label: &str) -> Option<Fit> {
        let (name, is_avro) = (self.model.name_of(&union[index]), self.style == JsonStyle::Avro);
        if label != name && label != simple_name(name) {
            return None;
        }
        Some(match (label == name, is_avro) {
            // A default is bare.
            _ if self.input.is_none() => Fit::Unwrapped,
            (true, true) => Fit::Named,
            (false, true) => Fit::Abbreviated,
            (true, false) if union.labels(self.model)[index] != Label::Never => Fit::Named,
            _ => Fit::Unwrapped,
        })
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
                && (self.write(other, value, depth + 1).is_ok() || self.has_doubted)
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
        let is_bytes = self.model.bytes(branch).is_some();
        Some(match (branch, value) {
            // A default belongs to the first branch that has its JSON type.
            (Type::Float | Type::Double, Value::Number(_)) if self.input.is_none() => {
                Fit::Unchanged
            }
            (_, Value::String(_)) if is_bytes && self.input.is_none() => Fit::Unchanged,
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
        let bytes = match (value, scale.map(|it| it.scale)) {
            (Value::Number(number), Some(scale)) => {
                decimal(self.original(value).unwrap_or(&number.to_string()), scale)?
            }
            (Value::String(text), Some(scale)) if self.style == JsonStyle::Plain => {
                decimal(text, scale)?
            }
            (Value::String(text), _) => bytes_of(text, self.style)?,
            _ => return self.mismatch(kind, value),
        };
        self.put_bytes(bytes, scale, size)
    }

    /// Writes `bytes`, or a `fixed` of this size.
    pub(super) fn put_bytes(
        &mut self,
        mut bytes: Vec<u8>,
        scale: Scale,
        size: Option<usize>,
    ) -> Result<()> {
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

/// The float that is nearest to the text which `wide` was parsed from. Halfway between two floats,
/// rounding a second time can give the other one.
fn narrowed(wide: f64) -> f32 {
    const DROPPED_BITS: u32 = f64::MANTISSA_DIGITS - f32::MANTISSA_DIGITS;
    let is_halfway = wide.to_bits().trailing_zeros() == DROPPED_BITS - 1;
    is_halfway.then(|| wide.to_string().parse().ok()).flatten().unwrap_or(wide as f32)
}

fn bytes_of(text: &str, style: JsonStyle) -> Result<Vec<u8>> {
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
