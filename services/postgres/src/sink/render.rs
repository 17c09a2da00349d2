//! Connect's values as PostgreSQL's text, and the column types that hold them.
//!
//! A schema's logical type says what a number or a byte string means. Without a schema, the
//! column's type and its encoding do.

use std::fmt::Write;

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use ottla_connect::{Error, FieldEncoding, Result, Schema, Type, Value, View};

use super::units;
use crate::calendar::{push_date, push_time, push_timestamp};

/// The largest scale of PostgreSQL's `numeric`, and a bound for the padding of bit strings.
const MAX_DIGITS: i64 = 16_383;
/// Debezium writes infinite timestamps as numbers beyond this.
pub(super) const INFINITE: u64 = 9_223_372_036_800_000_000;

/// The cure for a value that its column cannot hold.
pub(super) const WIDEN: &str =
    "widen the column's type, as auto.evolve=true does for a wider schema";

/// What is known about a value besides its schema.
#[derive(Clone, Copy)]
pub(super) struct Encoding {
    /// Whether a change event holds it.
    pub(super) is_event: bool,
    /// Whether its record has a schema.
    pub(super) is_typed: bool,
    /// With `Plain`, times are milliseconds and bytes are base64.
    pub(super) field: FieldEncoding,
}

impl Default for Encoding {
    fn default() -> Self {
        Self { is_event: false, is_typed: false, field: FieldEncoding::Plain }
    }
}

/// The column types that need more than a value's own text.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Family {
    Date,
    Time,
    Timestamp,
    Interval,
    Integer,
    Real,
    Double,
    Numeric,
    Bytes,
    Bits,
    Json,
    Hstore,
    Point,
    Geometry,
    Other,
}

impl Family {
    pub(super) fn of(type_name: &str) -> Self {
        match type_name {
            "date" => Self::Date,
            "time" | "timetz" => Self::Time,
            "timestamp" | "timestamptz" => Self::Timestamp,
            "interval" => Self::Interval,
            "int2" | "int4" | "int8" => Self::Integer,
            "float4" => Self::Real,
            "float8" => Self::Double,
            "numeric" => Self::Numeric,
            "bytea" => Self::Bytes,
            "bit" | "varbit" => Self::Bits,
            "json" | "jsonb" => Self::Json,
            "hstore" => Self::Hstore,
            "point" => Self::Point,
            "geometry" | "geography" => Self::Geometry,
            _ => Self::Other,
        }
    }
}

/// The last part of the name of one of Connect's or Debezium's logical types.
pub(super) fn logical(schema: Option<&Schema>) -> &str {
    let name = schema.and_then(Schema::name);
    let known =
        name.filter(|it| it.starts_with("io.debezium.") || it.starts_with("org.apache.kafka."));
    known.and_then(|it| it.rsplit('.').next()).unwrap_or_default()
}

pub(super) fn item_schema(array: &Schema) -> Option<&Schema> {
    match array.kind() {
        Type::Array(item) => Some(item),
        _ => None,
    }
}

/// The type of a new column for `view`.
pub(super) fn column_type(view: View<'_>, is_key: bool) -> String {
    let name = match (logical(view.schema), view.schema.map(Schema::kind), view.value) {
        ("Decimal" | "VariableScaleDecimal", ..) => "numeric",
        ("Date" | "IsoDate", ..) => "date",
        ("Time" | "MicroTime" | "NanoTime" | "IsoTime", ..) => "time",
        ("ZonedTime", ..) => "timetz",
        ("Timestamp" | "MicroTimestamp" | "NanoTimestamp" | "IsoTimestamp", ..) => "timestamp",
        ("ZonedTimestamp", ..) => "timestamptz",
        ("MicroDuration" | "Interval", ..) => "interval",
        ("Uuid", ..) => "uuid",
        ("Json", ..) if is_key => "jsonb",
        ("Json", ..) => "json",
        ("Xml", ..) => "xml",
        ("Bits", ..) => "varbit",
        ("Point", ..) => "point",
        ("Tsvector", ..) => "tsvector",
        (_, Some(Type::Bool), _) | (_, None, Value::Bool(_)) => "boolean",
        (_, Some(Type::Int8 | Type::Int16), _) => "int2",
        (_, Some(Type::Int32), _) => "int4",
        (_, Some(Type::Int64), _) => "int8",
        (_, Some(Type::Float32), _) => "real",
        (_, Some(Type::Float64), _) => "float8",
        (_, Some(Type::String), _) | (_, None, Value::String(_)) => "text",
        (_, Some(Type::Bytes), _) | (_, None, Value::Bytes(_)) => "bytea",
        (_, Some(Type::Array(item)), _) => {
            match column_type(View::new(Some(item), view.value), false) {
                item if item == "jsonb" || item.ends_with("[]") => "jsonb",
                item => return item + "[]",
            }
        }
        (_, None, Value::Int(_)) if is_key => "int8",
        // In JSON, a price of 10 may be followed by one of 10.5.
        (_, None, Value::Int(_) | Value::Float(_) | Value::Number(_)) => "numeric",
        _ => "jsonb",
    };
    name.to_owned()
}

/// A column's type.
#[derive(Clone, Copy)]
pub(super) struct Target {
    pub(super) family: Family,
    pub(super) is_array: bool,
    pub(super) modifier: i32,
}

impl Target {
    /// Appends the text of a value that is not null.
    pub(super) fn render(self, view: View<'_>, encoding: Encoding, out: &mut String) -> Result<()> {
        let start = out.len();
        match (view.value, self.family) {
            (Value::Array(items), _) if self.is_array => {
                self.array(view.schema, items, encoding, out)?
            }
            (Value::String(text), _) if self.is_array => out.push_str(text),
            (Value::String(text), Family::Json)
                if is_json(text, encoding.is_event || view.schema.is_some()) =>
            {
                out.push_str(text);
            }
            (_, Family::Json) => out.push_str(&json(view)),
            (Value::String(text), Family::Hstore) => hstore(text, out),
            (_, Family::Hstore) => hstore(&json(view), out),
            (value, Family::Timestamp)
                if encoding.field != FieldEncoding::Plain
                    && let Some(number) = units::written_number(value) =>
            {
                push_timestamp(out, units::fractional_micros(number, encoding.field), 0);
            }
            (Value::String(text), _) => self.string(text, view.schema, encoding, out)?,
            (Value::Int(number), _) => self.integer(*number, logical(view.schema), encoding, out),
            // A number of an Avro union may name its width, which the column has no use for.
            (
                Value::Map(entries),
                Family::Integer | Family::Real | Family::Double | Family::Numeric,
            ) if let [(width, number)] = entries.as_slice()
                && matches!(width.as_str(), Some("int" | "long" | "float" | "double")) =>
            {
                return self.render(View::new(None, number), encoding, out);
            }
            (Value::Bool(flag), Family::Bits | Family::Integer) => {
                out.push(if *flag { '1' } else { '0' })
            }
            (Value::Bool(flag), _) => out.push_str(if *flag { "true" } else { "false" }),
            (Value::Number(digits), Family::Integer) => out.push_str(digits.trim_end_matches(".0")),
            (Value::Number(digits), _) => out.push_str(digits),
            (Value::Float(number), _) => match view.schema.map(Schema::kind) {
                Some(Type::Float32) => _ = write!(out, "{}", *number as f32),
                _ => _ = write!(out, "{number}"),
            },
            (Value::Bytes(bytes), _) => match view.schema.and_then(Schema::decimal_scale) {
                Some(scale) => out.push_str(&decimal(view.value, scale)?),
                None => self.bytes(bytes, view.schema, out),
            },
            _ => self.structure(view, out)?,
        }
        let is_exact = encoding.is_event || encoding.is_typed;
        if is_exact && !self.is_array && self.rounds(&out[start..]) {
            return Err(Error::bad_record(format!("the column would round the value: {WIDEN}")));
        }
        if matches!(self.family, Family::Date | Family::Timestamp) {
            rewrite_year(out, start);
        }
        Ok(())
    }

    /// Whether PostgreSQL would accept `text` but store less.
    fn rounds(self, text: &str) -> bool {
        let exceeds = |digits: i32| {
            let fraction = text.split_once('.').map_or("", |it| it.1);
            fraction
                .bytes()
                .take_while(u8::is_ascii_digit)
                .skip(digits as usize)
                .any(|it| it != b'0')
        };
        match self.family {
            Family::Date => {
                text.split_once('T').is_some_and(|it| it.1.contains(|c| matches!(c, '1'..='9')))
            }
            Family::Time | Family::Timestamp => {
                (0..6).contains(&self.modifier) && exceeds(self.modifier)
            }
            Family::Numeric if self.modifier >= 4 && !text.contains(['e', 'E']) => {
                exceeds((self.modifier - 4) & 0x7ff)
            }
            Family::Real => text.parse::<f64>().is_ok_and(|number| {
                let stored = number as f32;
                number.is_finite()
                    && f64::from(stored) != number
                    && stored.to_string().parse() != Ok(number)
            }),
            Family::Double => text.parse::<i64>().is_ok_and(|number| {
                let stored = number as f64;
                stored as i128 != i128::from(number) && stored.to_string() != text
            }),
            _ => false,
        }
    }

    fn array(
        self,
        schema: Option<&Schema>,
        items: &[Value],
        encoding: Encoding,
        out: &mut String,
    ) -> Result<()> {
        let schema = schema.and_then(item_schema);
        let mut text = String::new();
        out.push('{');
        for (index, item) in items.iter().enumerate() {
            out.extend((index > 0).then_some(','));
            match item {
                Value::Null => out.push_str("NULL"),
                Value::Array(inner) if self.family != Family::Json => {
                    self.array(schema, inner, encoding, out)?
                }
                _ => {
                    text.clear();
                    Self { is_array: false, ..self }.render(
                        View::new(schema, item),
                        encoding,
                        &mut text,
                    )?;
                    push_quoted(out, &text);
                }
            }
        }
        out.push('}');
        Ok(())
    }

    fn string(
        self,
        text: &str,
        schema: Option<&Schema>,
        encoding: Encoding,
        out: &mut String,
    ) -> Result<()> {
        if let FieldEncoding::Decimal(scale) = encoding.field {
            out.push_str(&decimal(&Value::Bytes(base64(text)?.into()), scale)?);
            return Ok(());
        }
        match (self.family, text) {
            (Family::Bytes, _) if !text.starts_with("\\x") => match encoding.field {
                FieldEncoding::Hex => out.extend(["\\x", text]),
                FieldEncoding::UrlSafe => self.bytes(
                    &BASE64_URL_SAFE.decode(text).map_err(Error::bad_record)?,
                    schema,
                    out,
                ),
                _ => self.bytes(&base64(text)?, schema, out),
            },
            (Family::Bits, _) if encoding.is_event && schema.is_none() => {
                self.bytes(&base64(text)?, schema, out)
            }
            // Debezium's infinite milliseconds, after they were a Protobuf timestamp.
            (Family::Timestamp, _) if text.starts_with("+292278994-") => out.push_str("infinity"),
            (Family::Timestamp, _) if text.starts_with("-292275055-") => out.push_str("-infinity"),
            (Family::Numeric, "POSITIVE_INFINITY") => out.push_str("Infinity"),
            (Family::Numeric, "NEGATIVE_INFINITY") => out.push_str("-Infinity"),
            _ => out.push_str(text),
        }
        Ok(())
    }

    fn integer(self, number: i64, logical: &str, encoding: Encoding, out: &mut String) {
        let family = match logical {
            _ if matches!(self.family, Family::Integer | Family::Numeric) => self.family,
            "Date" => Family::Date,
            _ if logical.ends_with("Timestamp") => Family::Timestamp,
            _ if logical.ends_with("Time") => Family::Time,
            _ => self.family,
        };
        let micros = || match encoding.field {
            _ if logical.starts_with("Nano") => number.div_euclid(1000),
            _ if logical.starts_with("Micro") => number,
            unit => units::micros(number, unit),
        };
        let infinity = if number < 0 { "-infinity" } else { "infinity" };
        match family {
            Family::Date if [i32::MIN, i32::MAX].map(i64::from).contains(&number) => {
                out.push_str(infinity)
            }
            Family::Date => push_date(out, number),
            Family::Timestamp if number.unsigned_abs() >= INFINITE => out.push_str(infinity),
            Family::Timestamp => push_timestamp(out, micros(), 0),
            Family::Time if number >= 0 => push_time(out, micros(), 0),
            Family::Interval => {
                _ = write!(out, "{} seconds {} us", number / 1_000_000, number % 1_000_000)
            }
            _ => out.push_str(itoa::Buffer::new().format(number)),
        }
    }

    fn bytes(self, bytes: &[u8], schema: Option<&Schema>, out: &mut String) {
        match (self.family, std::str::from_utf8(bytes)) {
            (Family::Bits, _) => {
                let is_set =
                    |bit: usize| bytes.get(bit / 8).is_some_and(|it| it >> (bit % 8) & 1 == 1);
                let declared = schema.and_then(|it| it.parameter("length")?.parse::<i64>().ok());
                let declared =
                    declared.filter(|it| *it <= MAX_DIGITS).unwrap_or(self.modifier.into());
                let used = (0..bytes.len() * 8).rfind(|bit| is_set(*bit)).map_or(0, |bit| bit + 1);
                let bits = (0..used.max(declared.try_into().unwrap_or(0))).rev();
                out.extend(bits.map(|bit| if is_set(bit) { '1' } else { '0' }));
            }
            // `include.unknown.datatypes` gives the bytes of a value's text.
            (Family::Other, Ok(text)) => out.push_str(text),
            _ => {
                out.push_str(if self.family == Family::Geometry { "" } else { "\\x" });
                let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
                out.extend(digits.filter_map(|digit| char::from_digit(digit.into(), 16)));
            }
        }
    }

    fn structure(self, view: View<'_>, out: &mut String) -> Result<()> {
        let field = |name| {
            let missing = || Error::bad_record(format!("an object without `{name}` does not fit"));
            view.field(name).ok_or_else(missing)
        };
        let bytes = |name| match field(name)?.value {
            Value::Bytes(bytes) => Ok(bytes.to_vec()),
            other => base64(other.as_str().unwrap_or("?")),
        };
        if self.family == Family::Numeric || logical(view.schema) == "VariableScaleDecimal" {
            let scale = field("scale")?.value.as_i64().unwrap_or(i64::MAX);
            out.push_str(&decimal(&Value::Bytes(bytes("value")?.into()), scale)?);
        } else if self.family == Family::Point {
            _ = write!(out, "({},{})", json(field("x")?), json(field("y")?));
        } else if self.family == Family::Geometry {
            self.bytes(&bytes("wkb")?, None, out);
        } else {
            out.push_str(&json(view));
        }
        Ok(())
    }
}

fn base64(text: &str) -> Result<Vec<u8>> {
    BASE64_STANDARD.decode(text).map_err(|_| Error::bad_record("binary data must be in base64"))
}

fn decimal(unscaled: &Value, scale: i64) -> Result<String> {
    let number = (-MAX_DIGITS..=MAX_DIGITS).contains(&scale).then(|| unscaled.to_decimal(scale));
    let text = number.flatten().map(|it| it.to_plain_string());
    text.ok_or_else(|| Error::bad_record("the decimal is out of range"))
}

fn json(view: View<'_>) -> String {
    let mut bytes = Vec::new();
    view.write_json(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Whether a string holds a JSON document. In plain JSON, `"12"` is meant as a string.
fn is_json(text: &str, allows_scalars: bool) -> bool {
    (allows_scalars || text.trim_start().starts_with(['{', '[', '"']))
        && serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok()
}

fn hstore(text: &str, out: &mut String) {
    let Ok(serde_json::Value::Object(pairs)) = text.parse() else { return out.push_str(text) };
    for (key, value) in pairs {
        push_quoted(out, &key);
        out.push_str("=>");
        match value {
            serde_json::Value::Null => out.push_str("NULL"),
            serde_json::Value::String(text) => push_quoted(out, &text),
            other => push_quoted(out, &other.to_string()),
        }
        out.push(',');
    }
}

fn push_quoted(out: &mut String, text: &str) {
    out.push('"');
    for c in text.chars() {
        out.extend(matches!(c, '"' | '\\').then_some('\\'));
        out.push(c);
    }
    out.push('"');
}

/// Rewrites the ISO year at `start` if it has a sign or is 0, which PostgreSQL does not read.
fn rewrite_year(out: &mut String, start: usize) {
    let text = &out[start..];
    if text.starts_with('+') {
        out.remove(start);
    } else if (text.starts_with('-') || text.starts_with("0000-"))
        && let Some((year, rest)) = text[1..].split_once('-')
        && let Ok(year) = year.parse::<u16>()
    {
        let text = format!("{:04}-{rest} BC", u32::from(year) + 1);
        out.replace_range(start.., &text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_captured_or_typed_value_is_not_rounded() {
        let whole_numbers = (9 << 16) + 4;
        for (column, modifier, value, text) in [
            ("timestamp", -1, Value::Int(1_709_212_455_123), Some("2024-02-29T13:14:15.123Z")),
            ("time", -1, Value::Int(47_655_123), Some("13:14:15.123Z")),
            ("bytea", -1, "00ff".into(), Some("\\x00ff")),
            ("numeric", whole_numbers, "1234".into(), Some("1234")),
            ("numeric", whole_numbers, "1.5".into(), None),
            ("date", -1, "2024-05-05T13:14:15Z".into(), None),
            ("timestamp", 0, "2024-05-05T13:14:15.5Z".into(), None),
            ("float4", -1, Value::Float(1_234_567.891), None),
            ("float8", -1, Value::Int(9_007_199_254_740_993), None),
            ("float8", -1, Value::Float(1.234_567_890_123_456_8e18), Some("1234567890123456800")),
            ("timestamp", -1, "+292278994-08-16T23:00:00Z".into(), Some("infinity")),
        ] {
            let target = Target { family: Family::of(column), is_array: false, modifier };
            let field = if column == "bytea" { FieldEncoding::Hex } else { FieldEncoding::Plain };
            for is_event in [true, false] {
                let encoding = Encoding { is_event, is_typed: !is_event, field };
                let mut out = String::new();
                let result = target.render(View::new(None, &value), encoding, &mut out);
                assert_eq!(result.ok().map(|()| &*out), text);
            }
        }
    }

    #[test]
    fn without_a_schema_the_column_says_what_a_value_means() {
        for (column, value, text) in [
            ("timestamptz", Value::Int(1_709_212_455_123), "2024-02-29T13:14:15.123Z"),
            ("timestamp", Value::Int(1_709_212_455_123_456), "2024-02-29T13:14:15.123456Z"),
            ("timestamp", Value::Int(i64::MIN), "-infinity"),
            ("date", "-0043-03-15Z".into(), "0044-03-15Z BC"),
            ("bytea", "AP8Q".into(), "\\x00ff10"),
            ("float8", Value::Map(vec![("long".into(), Value::Int(5))]), "5"),
            ("jsonb", Value::Map(vec![("long".into(), Value::Int(5))]), r#"{"long":5}"#),
            ("jsonb", "12".into(), "\"12\""),
            ("jsonb", "{\"a\":1}".into(), "{\"a\":1}"),
            ("text[]", Value::Array(vec!["a\"".into(), Value::Null]), r#"{"a\"",NULL}"#),
        ] {
            let target = Target {
                family: Family::of(column),
                is_array: column.ends_with(']'),
                modifier: -1,
            };
            let mut out = String::new();
            let field =
                if column == "timestamp" { FieldEncoding::Micros } else { FieldEncoding::Plain };
            target
                .render(
                    View::new(None, &value),
                    Encoding { field, ..Encoding::default() },
                    &mut out,
                )
                .unwrap();
            assert_eq!(out, text);
        }
    }
}
