//! Parses values as Kafka's `ConfigDef` does, and validates them against rules.

use std::collections::BTreeSet;
use std::fmt;

use crate::definition::{Kind, MayBeEmpty, Rule};
use crate::error::SettingError;
use crate::offset_reset::ShareOffsetReset;

/// A value of one of Kafka's types.
#[derive(Clone, Debug, PartialEq)]
pub enum Value {
    /// `true` or `false`.
    Boolean(bool),
    /// A 16-bit number.
    Short(i16),
    /// A 32-bit number.
    Int(i32),
    /// A 64-bit number.
    Long(i64),
    /// A floating point number.
    Double(f64),
    /// Text, a class name or a password.
    Text(String),
    /// The list items in order, without duplicates.
    List(Vec<String>),
}

impl Value {
    /// Parses `text` as `kind`. Surrounding whitespace is ignored, except in a password.
    ///
    /// # Errors
    /// [`SettingError::Invalid`] when the text is not of that type.
    pub fn parse(kind: Kind, key: &str, text: &str) -> Result<Self, SettingError> {
        let trimmed = text.trim();
        let wrong = || SettingError::invalid(key, text, allowed(kind, Rule::Any));
        match kind {
            Kind::Boolean => parse_bool(trimmed).map(Self::Boolean).ok_or_else(wrong),
            Kind::Short => trimmed.parse().map(Self::Short).map_err(|_| wrong()),
            Kind::Int => trimmed.parse().map(Self::Int).map_err(|_| wrong()),
            Kind::Long => trimmed.parse().map(Self::Long).map_err(|_| wrong()),
            Kind::Double => parse_double(trimmed).map(Self::Double).ok_or_else(wrong),
            Kind::String | Kind::Class => Ok(Self::Text(trimmed.to_owned())),
            Kind::Password => Ok(Self::Text(text.to_owned())),
            Kind::List => Ok(Self::List(split_list(trimmed))),
        }
    }

    fn number(&self) -> Option<i64> {
        match self {
            Self::Short(n) => Some(i64::from(*n)),
            Self::Int(n) => Some(i64::from(*n)),
            Self::Long(n) => Some(*n),
            _ => None,
        }
    }
}

impl fmt::Display for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Boolean(v) => v.fmt(f),
            Self::Short(v) => v.fmt(f),
            Self::Int(v) => v.fmt(f),
            Self::Long(v) => v.fmt(f),
            Self::Double(v) => f.write_str(&java_double(*v)),
            Self::Text(v) => v.fmt(f),
            Self::List(v) => f.write_str(&v.join(",")),
        }
    }
}

fn parse_bool(text: &str) -> Option<bool> {
    if text.eq_ignore_ascii_case("true") {
        Some(true)
    } else if text.eq_ignore_ascii_case("false") {
        Some(false)
    } else {
        None
    }
}

/// Parses like Java's `Double.parseDouble`, which accepts a type suffix and, unlike Rust, rejects
/// `inf`.
fn parse_double(text: &str) -> Option<f64> {
    let digits = text.strip_suffix(['d', 'D', 'f', 'F']).unwrap_or(text);
    let plain = |c: char| c.is_ascii_digit() || matches!(c, '.' | '+' | '-' | 'e' | 'E');
    if digits.is_empty() || !digits.chars().all(plain) {
        return None;
    }
    digits.parse().ok()
}

/// Writes a double as Java's `Double.toString` does: `1.7976931348623157E308`, `0.5`.
fn java_double(value: f64) -> String {
    let magnitude = value.abs();
    if magnitude != 0.0 && !(1e-3..1e7).contains(&magnitude) {
        let text = format!("{value:E}");
        return match text.split_once('E') {
            Some((mantissa, exponent)) if !mantissa.contains('.') => {
                format!("{mantissa}.0E{exponent}")
            }
            _ => text,
        };
    }
    format!("{value:?}")
}

/// Splits at commas, trims each item, and drops duplicates.
fn split_list(text: &str) -> Vec<String> {
    if text.is_empty() {
        return Vec::new();
    }
    let mut known = BTreeSet::new();
    let members = text.split(',').map(str::trim).filter(|member| known.insert(*member));
    members.map(str::to_owned).collect()
}

/// Checks `value`, read from `text`, against `rule`.
pub(crate) fn check(rule: Rule, key: &str, text: &str, value: &Value) -> Result<(), SettingError> {
    if let (Rule::Members(words, empty), Value::List(list)) = (rule, value) {
        return check_members(rule, key, list, words, empty);
    }
    let fits = match (rule, value) {
        (Rule::AtLeast(least), v) => v.number().is_none_or(|n| n >= least),
        (Rule::Between(least, most), v) => v.number().is_none_or(|n| (least..=most).contains(&n)),
        (Rule::Fraction(least, most), Value::Double(n)) => (least..=most).contains(n),
        (Rule::BetweenOr(least, most, other), v) => {
            v.number().is_none_or(|n| n == other || (least..=most).contains(&n))
        }
        (Rule::OneOf(words), Value::Text(word)) => words.contains(&word.as_str()),
        (Rule::OneOfAnyCase(words), Value::Text(word)) => {
            words.iter().any(|known| known.eq_ignore_ascii_case(word))
        }
        (Rule::NonEmptyText, Value::Text(word)) => !word.is_empty(),
        (Rule::ShareOffsetReset, Value::Text(word)) => ShareOffsetReset::parse(word).is_some(),
        (Rule::ThrottledReplicas, Value::List(list)) => throttled(list),
        _ => true,
    };
    let wrong = || SettingError::invalid(key, text.trim(), allowed(Kind::String, rule));
    if fits { Ok(()) } else { Err(wrong()) }
}

fn check_members(
    rule: Rule,
    key: &str,
    list: &[String],
    words: &[&str],
    empty: MayBeEmpty,
) -> Result<(), SettingError> {
    let allowed = || allowed(Kind::List, rule);
    if list.is_empty() && empty == MayBeEmpty::No {
        return Err(SettingError::EmptyList { key: key.into(), allowed: allowed() });
    }
    for member in list {
        if member.is_empty() {
            return Err(SettingError::EmptyMember { key: key.into() });
        }
        if !words.is_empty() && !words.contains(&member.as_str()) {
            return Err(SettingError::invalid(key, member, allowed()));
        }
    }
    Ok(())
}

/// Whether the list is `*` or consists of `partition:broker` pairs.
fn throttled(list: &[String]) -> bool {
    let digits = |text: &str| !text.is_empty() && text.bytes().all(|b| b.is_ascii_digit());
    let pair = |member: &String| {
        member
            .split_once(':')
            .is_some_and(|(partition, broker)| digits(partition) && digits(broker))
    };
    matches!(list, [only] if only == "*") || list.iter().all(pair)
}

/// A human-readable description of the values that a type and a rule allow.
pub(crate) fn allowed(kind: Kind, rule: Rule) -> String {
    match rule {
        Rule::Any => match kind {
            Kind::Boolean => "true or false".to_owned(),
            Kind::Short => "a whole number up to 32767".to_owned(),
            Kind::Int => "a whole number up to 2147483647".to_owned(),
            Kind::Long => "a whole number".to_owned(),
            Kind::Double => "a number".to_owned(),
            Kind::List => "values separated by commas".to_owned(),
            Kind::String | Kind::Class | Kind::Password => "text".to_owned(),
        },
        Rule::AtLeast(least) => format!("a number of at least {least}"),
        Rule::Between(least, most) => format!("a number from {least} to {most}"),
        Rule::Fraction(least, most) => format!("a number from {least} to {most}"),
        Rule::BetweenOr(least, most, other) => {
            format!("a number from {least} to {most}, or {other}")
        }
        Rule::OneOf(words) => format!("one of {}", words.join(", ")),
        Rule::OneOfAnyCase(words) => format!("one of {} in any case", words.join(", ")),
        Rule::NonEmptyText => "a non-empty string".to_owned(),
        Rule::Members([], _) => "values separated by commas".to_owned(),
        Rule::Members(words, _) => format!("any of {} separated by commas", words.join(", ")),
        Rule::ThrottledReplicas => "* or partition:broker pairs separated by commas".to_owned(),
        Rule::ShareOffsetReset => "earliest, latest or by_duration:PnDTnHnMn.nS".to_owned(),
    }
}

#[cfg(test)]
#[path = "value_tests.rs"]
mod tests;
