//! Recovers what parsing JSON into a [`Value`] loses: the digits beyond those of an `f64`.
//!
//! The feature `arbitrary_precision` of `serde_json` would keep them, but it changes how every
//! program that embeds Ottla parses its own JSON.

use std::collections::BTreeMap;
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

/// The text of each number that was rounded, by the address of its node in the borrowed value.
#[derive(Default)]
pub(crate) struct RoundedNumbers<'a>(BTreeMap<*const Value, &'a str>);

impl<'a> RoundedNumbers<'a> {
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

    /// The number as it was written, if `node` holds another.
    pub(crate) fn original(&self, node: &Value) -> Option<&'a str> {
        self.0.get(&ptr::from_ref(node)).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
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
                if !is_same_number(written, &number.to_string()) {
                    self.rounded.0.insert(ptr::from_ref(self.value), written);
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
