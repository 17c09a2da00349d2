//! Debezium's mapping of PostgreSQL's types: the schema of each, and its values from their text.

use base64::prelude::{BASE64_STANDARD, BASE64_URL_SAFE, Engine};
use bytes::Bytes;
use ottla_connect::{Config, Field, Schema, Text, Type, Value, View};

use super::catalog::ColumnType;
use super::{geometry, literals};
use crate::calendar::{self, DAY};

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Millis,
    Micros,
    Nanos,
    /// ISO text, with at least so many digits after the point.
    Iso(usize),
}

#[derive(Clone, Copy)]
pub(super) enum Binary {
    Bytes,
    Base64,
    UrlSafe,
    Hex,
}

impl Binary {
    pub(super) fn of(config: &Config) -> (Self, Schema) {
        let mode = match config.string("binary.handling.mode") {
            "base64" => Self::Base64,
            "base64-url-safe" => Self::UrlSafe,
            "hex" => Self::Hex,
            _ => return (Self::Bytes, Schema::new(Type::Bytes)),
        };
        (mode, Schema::new(Type::String))
    }

    pub(super) fn encode(self, bytes: Bytes) -> Value {
        match self {
            Self::Bytes => bytes.into(),
            Self::Base64 => BASE64_STANDARD.encode(bytes).into(),
            Self::UrlSafe => BASE64_URL_SAFE.encode(bytes).into(),
            Self::Hex => format!("{bytes:x}").into(),
        }
    }
}

pub(super) enum Codec {
    Bool,
    Int,
    Float,
    Text,
    Bytea(Binary),
    Unknown(Binary),
    Bits,
    Decimal { scale: i64 },
    VariableDecimal,
    DecimalText,
    Money { digits: i64, scale: i64, decimal: Box<Self> },
    Days,
    IsoDate,
    Time(Unit),
    ZonedTime,
    Timestamp(Unit),
    IntervalMicros,
    IntervalText,
    Hstore { as_json: bool },
    Geometry(&'static str),
    Vector,
    Array { item: Box<Self>, delimiter: char },
}

/// A schema with the name `io.debezium.NAME`.
pub(super) fn named(kind: Type, name: &str) -> Schema {
    Schema::new(kind).named(&format!("io.debezium.{name}")).with_version(1)
}

const STRINGS: [&str; 17] = [
    "text",
    "varchar",
    "bpchar",
    "char",
    "name",
    "citext",
    "isbn",
    "inet",
    "cidr",
    "macaddr",
    "macaddr8",
    "int4range",
    "int8range",
    "numrange",
    "daterange",
    "tsrange",
    "tstzrange",
];
/// The types whose arrays Debezium leaves out.
const WITHOUT_ARRAYS: [&str; 7] = ["money", "name", "interval", "bit", "varbit", "xml", "point"];

impl Codec {
    /// `None` for a type that is left out.
    pub(super) fn of(kind: &ColumnType, config: &Config) -> Option<(Self, Schema)> {
        let includes_unknown = config.boolean("include.unknown.datatypes");
        let (codec, schema) = Self::scalar(kind, config).or_else(|| {
            let (binary, schema) = Binary::of(config);
            includes_unknown.then_some((Self::Unknown(binary), schema))
        })?;
        let Some(delimiter) = kind.array_delimiter else { return Some((codec, schema)) };
        let schema = Schema::new(Type::Array(schema.with_optional(kind.labels.is_none())));
        (includes_unknown || !WITHOUT_ARRAYS.contains(&&*kind.name))
            .then(|| (Self::Array { item: Box::new(codec), delimiter }, schema))
    }

    /// Whether Debezium's form can lose a part of a value: dimensions, a zone or leading zeros.
    /// The sink cannot turn the WKB of a built-in shape back, or tell an unknown type from bytes.
    pub(super) fn is_lossy(kind: &ColumnType, config: &Config) -> bool {
        kind.array_delimiter.is_some()
            || Self::scalar(kind, config).is_none()
            || ["timetz", "varbit"].contains(&&*kind.name)
            || geometry::TYPES.contains(&&*kind.name)
    }

    fn scalar(kind: &ColumnType, config: &Config) -> Option<(Self, Schema)> {
        let plain = |codec, kind| (codec, Schema::new(kind));
        let text = |name| named(Type::String, name);
        let vector = |item, name| (Self::Vector, named(Type::Array(Schema::new(item)), name));
        if let Some(labels) = &kind.labels {
            return Some((
                Self::Text,
                text("data.Enum").with_parameter("allowed", &labels.join(",")),
            ));
        }
        Some(match &*kind.name {
            "bool" => plain(Self::Bool, Type::Bool),
            "int2" => plain(Self::Int, Type::Int16),
            "int4" => plain(Self::Int, Type::Int32),
            "int8" | "oid" => plain(Self::Int, Type::Int64),
            "float4" => plain(Self::Float, Type::Float32),
            "float8" => plain(Self::Float, Type::Float64),
            "json" | "jsonb" => (Self::Text, text("data.Json")),
            "uuid" => (Self::Text, text("data.Uuid")),
            "xml" => (Self::Text, text("data.Xml")),
            "ltree" => (Self::Text, text("data.Ltree")),
            "tsvector" => (Self::Text, text("data.Tsvector")),
            "bytea" => (Self::Bytea(Binary::of(config).0), Binary::of(config).1),
            "bit" | "varbit" if kind.modifier == 1 => plain(Self::Bool, Type::Bool),
            "bit" | "varbit" => {
                let length = kind.length().to_string();
                (Self::Bits, named(Type::Bytes, "data.Bits").with_parameter("length", &length))
            }
            "numeric" => Self::decimal(kind.scale(), Some(kind.length()), config),
            "money" => {
                let scale = config.int("money.fraction.digits");
                let (decimal, schema) = Self::decimal(Some(scale), None, config);
                (
                    Self::Money { digits: kind.money_digits, scale, decimal: Box::new(decimal) },
                    schema,
                )
            }
            "date" | "time" | "timestamp" => Self::temporal(kind, config),
            "timetz" => (Self::ZonedTime, text("time.ZonedTime")),
            "timestamptz" => {
                (Self::Timestamp(Unit::Iso(kind.digits())), text("time.ZonedTimestamp"))
            }
            "interval" => match config.string("interval.handling.mode") {
                "string" => (Self::IntervalText, text("time.Interval")),
                _ => (Self::IntervalMicros, named(Type::Int64, "time.MicroDuration")),
            },
            "hstore" if config.string("hstore.handling.mode") == "map" => {
                let string = Schema::new(Type::String);
                plain(Self::Hstore { as_json: false }, Type::Map(string.clone(), string.optional()))
            }
            "hstore" => (Self::Hstore { as_json: true }, text("data.Json")),
            "vector" => vector(Type::Float64, "data.DoubleVector"),
            "halfvec" => vector(Type::Float32, "data.FloatVector"),
            name if STRINGS.contains(&name) => plain(Self::Text, Type::String),
            name => (
                Self::Geometry(geometry::TYPES.into_iter().find(|it| *it == name)?),
                geometry::schema(name),
            ),
        })
    }

    fn decimal(scale: Option<i64>, precision: Option<i32>, config: &Config) -> (Self, Schema) {
        match (config.string("decimal.handling.mode"), scale) {
            ("string", _) => (Self::DecimalText, Schema::new(Type::String)),
            ("double", _) => (Self::Float, Schema::new(Type::Float64)),
            (_, Some(scale)) => {
                let mut schema = Schema::decimal(scale);
                if let Some(digits) = precision {
                    schema =
                        schema.with_parameter("connect.decimal.precision", &digits.to_string());
                }
                (Self::Decimal { scale }, schema)
            }
            (_, None) => {
                let fields = [("scale", Type::Int32), ("value", Type::Bytes)];
                let fields = fields.map(|(name, kind)| Field::new(name, Schema::new(kind)));
                let schema = named(Type::Struct(fields.into()), "data.VariableScaleDecimal");
                (Self::VariableDecimal, schema.with_doc("Variable scaled decimal"))
            }
        }
    }

    fn temporal(kind: &ColumnType, config: &Config) -> (Self, Schema) {
        let is_coarse = kind.digits() <= 3;
        let (unit, prefix, physical) = match (&*kind.name, config.string("time.precision.mode")) {
            ("date", "connect") => return (Self::Days, Schema::date()),
            ("date", "isostring") => return (Self::IsoDate, named(Type::String, "time.IsoDate")),
            ("date", _) => return (Self::Days, named(Type::Int32, "time.Date")),
            ("time", "connect") => return (Self::Time(Unit::Millis), Schema::time()),
            (_, "connect") => return (Self::Timestamp(Unit::Millis), Schema::timestamp()),
            (_, "isostring") => (Unit::Iso(0), "Iso", Type::String),
            (_, "nanoseconds") => (Unit::Nanos, "Nano", Type::Int64),
            ("time", "adaptive") if is_coarse => (Unit::Millis, "", Type::Int32),
            ("timestamp", mode) if is_coarse && mode != "microseconds" => {
                (Unit::Millis, "", Type::Int64)
            }
            _ => (Unit::Micros, "Micro", Type::Int64),
        };
        match &*kind.name {
            "time" => (Self::Time(unit), named(physical, &format!("time.{prefix}Time"))),
            _ => (Self::Timestamp(unit), named(physical, &format!("time.{prefix}Timestamp"))),
        }
    }

    /// `None` if `text` is not of this type, or the mode cannot represent it.
    pub(super) fn decode(&self, text: &Text) -> Option<Value> {
        let infinity =
            |low: i64, high: i64| Value::Int(if text.starts_with('-') { low } else { high });
        let is_infinite = text.ends_with("infinity");
        Some(match self {
            Self::Text => text.clone().into(),
            Self::Bool => text.starts_with(['t', '1']).into(),
            Self::Int => Value::Int(text.parse().ok()?),
            Self::Float => Value::Float(text.parse().ok()?),
            Self::Bytea(binary) => binary.encode(literals::hex(text)?.into()),
            Self::Unknown(binary) => binary.encode(text.clone().into_bytes()),
            Self::Bits => literals::bits(text).into(),
            Self::Decimal { scale } => literals::unscaled(text, *scale).into(),
            Self::VariableDecimal => {
                let scale =
                    text.split_once('.').map_or(0, |it| it.1.trim_end_matches('0').len()) as i64;
                let unscaled = literals::unscaled(text, scale);
                unscaled.map_or(Value::Null, |it| Value::Struct(vec![scale.into(), it.into()]))
            }
            Self::DecimalText => match &**text {
                "NaN" => "NAN".into(),
                "Infinity" => "POSITIVE_INFINITY".into(),
                "-Infinity" => "NEGATIVE_INFINITY".into(),
                _ => text.clone().into(),
            },
            Self::Money { digits, scale, decimal } => {
                decimal.decode(&literals::money(text, *digits, *scale)?.into())?
            }
            Self::IsoDate | Self::Timestamp(Unit::Iso(_)) | Self::IntervalText if is_infinite => {
                text.clone().into()
            }
            Self::Days if is_infinite => infinity(i32::MIN.into(), i32::MAX.into()),
            Self::Timestamp(_) | Self::IntervalMicros if is_infinite => {
                infinity(i64::MIN, i64::MAX)
            }
            Self::Days => calendar::parse_date(text)?.into(),
            Self::IsoDate => {
                let mut out = String::with_capacity(11);
                calendar::push_date(&mut out, calendar::parse_date(text)?);
                (out + "Z").into()
            }
            Self::Time(unit) => unit.value(calendar::parse_time(text)?, calendar::push_time)?,
            Self::ZonedTime if &**text == "24:00:00+00" => "24:00:00Z".into(),
            Self::ZonedTime => Unit::Iso(0)
                .value(calendar::parse_time(text)?.rem_euclid(DAY), calendar::push_time)?,
            Self::Timestamp(unit) => {
                unit.value(calendar::parse_timestamp(text)?, calendar::push_timestamp)?
            }
            Self::IntervalMicros => literals::interval_micros(text)?.into(),
            Self::IntervalText => {
                let [years, months, days, hours, minutes, seconds] = literals::interval(text)?;
                format!("P{years}Y{months}M{days}DT{hours}H{minutes}M{seconds}S").into()
            }
            Self::Hstore { as_json } => hstore(text, *as_json)?,
            Self::Geometry(kind) => geometry::decode(kind, text)?,
            Self::Vector => Self::Float.decode_all(text, &['[', ']', ','])?,
            // A schema has one dimension, so further ones are flattened.
            Self::Array { item, delimiter } => {
                item.decode_all(text.split_once('{')?.1, &['{', '}', *delimiter])?
            }
        })
    }

    fn decode_all(&self, text: &str, separators: &[char]) -> Option<Value> {
        let decode =
            |item: Option<String>| item.map_or(Some(Value::Null), |it| self.decode(&it.into()));
        literals::items(text, separators)?
            .into_iter()
            .map(decode)
            .collect::<Option<_>>()
            .map(Value::Array)
    }

    /// The text of the value that Debezium writes for a NOT NULL column that was not logged.
    pub(super) fn zero(&self) -> &'static str {
        match self {
            Self::Text | Self::Bytea(_) | Self::Unknown(_) | Self::Hstore { .. } | Self::Vector => {
                ""
            }
            Self::Days | Self::IsoDate | Self::Timestamp(_) => "1970-01-01",
            Self::IntervalMicros | Self::IntervalText => "P",
            Self::Geometry(_) => "(0,0)",
            Self::Array { .. } => "{}",
            _ => "0",
        }
    }
}

impl Unit {
    fn value(self, micros: i64, push: fn(&mut String, i64, usize)) -> Option<Value> {
        Some(match self {
            Self::Millis => micros.div_euclid(1000).into(),
            Self::Micros => micros.into(),
            Self::Nanos => micros.checked_mul(1000)?.into(),
            Self::Iso(digits) => {
                let mut out = String::with_capacity(27);
                push(&mut out, micros, digits);
                out.into()
            }
        })
    }
}

fn hstore(text: &str, as_json: bool) -> Option<Value> {
    let pairs = literals::hstore(text)?.into_iter().map(|(key, value)| (key.into(), value.into()));
    let map = Value::Map(pairs.collect());
    if !as_json {
        return Some(map);
    }
    let mut json = Vec::new();
    View::new(None, &map).write_json(&mut json);
    Some(Text::lossy(json.into()).into())
}
