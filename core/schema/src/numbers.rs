//! Recovers what parsing JSON into a [`Value`] loses: the digits beyond those of an `f64`.
//!
//! The feature `arbitrary_precision` of `serde_json` would keep them, but it changes how every
//! program that embeds Ottla parses its own JSON.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::{fmt, ptr};

use bigdecimal::BigDecimal;
use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor,
};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::error::{Result, fail};

/// From here on, an `f64` does not hold every integer.
pub(crate) const FIRST_INEXACT_INTEGER: f64 = (1_u64 << f64::MANTISSA_DIGITS) as f64;
/// A longer number counts as rounded without being parsed, which takes quadratic time.
const MAX_COMPARED_BYTES: usize = 400;

/// What is known about the numbers of a borrowed value.
#[derive(Default)]
pub(crate) struct RoundedNumbers<'a> {
    /// The text of each number that was rounded or exceeds 64 bits, by the address of its node.
    texts: BTreeMap<*const Value, &'a str>,
    /// Whether they come from Rust, where all digits of a fraction count.
    are_typed: bool,
}

impl<'a> RoundedNumbers<'a> {
    pub(crate) fn of_rust_value() -> Self {
        Self { are_typed: true, ..Self::default() }
    }

    /// Compares `value` with the text that it was parsed from. Fails if an object repeats a name,
    /// because parsing has dropped one of the values.
    pub(crate) fn find(text: &'a str, value: &'a Value) -> Result<Self> {
        let mut rounded = Self::default();
        let mut parser = serde_json::Deserializer::from_str(text);
        // Only a repeated name lets the text differ from the value.
        match (Comparison { value, rounded: &mut rounded }).deserialize(&mut parser) {
            Ok(()) => Ok(rounded),
            Err(_) => fail("an object has the same field twice"),
        }
    }

    /// The number as it was written, if `node` may hold another.
    pub(crate) fn original(&self, node: &Value) -> Option<&'a str> {
        self.texts.get(&ptr::from_ref(node)).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.texts.is_empty()
    }

    /// Fails if a float, or else a double, would change an integer or a Rust number. A fraction in
    /// JSON may be rounded, because few have an exact binary form.
    pub(crate) fn check_float(&self, node: &Value, is_single: bool) -> Result<()> {
        let written = match (node, self.original(node)) {
            (_, Some(text)) => text.to_owned(),
            (Value::String(text), _) => text.clone(),
            (Value::Number(number), _) if !number.is_f64() => number.to_string(),
            _ => {
                let wide = node.as_f64().filter(|_| self.are_typed && is_single);
                let is_rounded = |wide: &f64| {
                    let narrow = *wide as f32;
                    f64::from(narrow) != *wide && narrow.to_string().parse() != Ok(*wide)
                };
                return wide.filter(is_rounded).map_or(Ok(()), refuse_f64);
            }
        };
        let digits = written.trim_start_matches(['-', '0']);
        let rounds = if is_single { rounds_integer::<f32> } else { rounds_integer::<f64> };
        if digits.bytes().all(|it| it.is_ascii_digit()) && rounds(digits) {
            let kind = if is_single { "float" } else { "double" };
            return fail(format!("a {kind} would round the integer {written:.40}"));
        }
        Ok(())
    }
}

pub(crate) fn refuse_f64(number: f64) -> Result<()> {
    fail(format!("a float would round {number:?}: use an f32, or a double in the schema"))
}

/// Whether the nearest `F` neither equals the integer nor is printed as it.
fn rounds_integer<F: FromStr + fmt::Display>(digits: &str) -> bool {
    digits.len() > f32::DIGITS as usize
        && digits
            .parse()
            .is_ok_and(|it: F| it.to_string() != digits && format!("{it:.0}") != digits)
}

fn is_same_number(written: &str, parsed: &str) -> bool {
    let exact = |text: &str| text.parse::<BigDecimal>().ok();
    written == parsed || written.len() <= MAX_COMPARED_BYTES && exact(written) == exact(parsed)
}

/// Reads the text of one node.
struct Comparison<'a, 'r> {
    value: &'a Value,
    rounded: &'r mut RoundedNumbers<'a>,
}

impl<'a> DeserializeSeed<'a> for Comparison<'a, '_> {
    type Value = ();

    fn deserialize<D: Deserializer<'a>>(self, parser: D) -> std::result::Result<(), D::Error> {
        match self.value {
            Value::Array(_) => parser.deserialize_seq(self),
            Value::Object(_) => parser.deserialize_map(self),
            Value::Number(number) if number.is_f64() => {
                let written = <&RawValue>::deserialize(parser)?.get();
                let is_integer = written != "-0" && !written.contains(['.', 'e', 'E']);
                if is_integer || !is_same_number(written, &number.to_string()) {
                    self.rounded.texts.insert(ptr::from_ref(self.value), written);
                }
                Ok(())
            }
            _ => IgnoredAny::deserialize(parser).map(drop),
        }
    }
}

impl<'a> Visitor<'a> for Comparison<'a, '_> {
    type Value = ();

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("the parsed value")
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut items: A) -> std::result::Result<(), A::Error> {
        for value in self.value.as_array().into_iter().flatten() {
            let item = items.next_element_seed(Comparison { value, rounded: self.rounded })?;
            item.ok_or_else(|| A::Error::custom("too few items"))?;
        }
        Ok(())
    }

    /// The parser fails if the text has more fields than this reads.
    fn visit_map<A: MapAccess<'a>>(self, mut fields: A) -> std::result::Result<(), A::Error> {
        for _ in 0..self.value.as_object().map_or(0, serde_json::Map::len) {
            let name: String =
                fields.next_key()?.ok_or_else(|| A::Error::custom("too few fields"))?;
            fields
                .next_value_seed(Comparison { value: &self.value[name], rounded: self.rounded })?;
        }
        Ok(())
    }
}
