//! A captured column: its field's schema with Debezium's idea of its default, and its values.

use ottla_connect::{Field, Schema, Text, Type, Value};

use super::catalog::ColumnType;
use super::codec::{Codec, Unit};
use super::mask::Mask;
use super::settings::{LOSSLESS_TYPES, Settings};
use crate::placeholder::{self, Placeholder};

/// A column's part of a logged or selected row.
#[derive(Clone, PartialEq)]
pub(super) enum Cell {
    Text(Text),
    Null,
    /// A large value that an update did not change, and so did not log.
    Unchanged,
    /// An old value outside the replica identity.
    Unlogged,
}

impl Cell {
    pub(super) fn text(&self) -> Option<&str> {
        match self {
            Self::Text(text) => Some(text),
            _ => None,
        }
    }
}

/// A hash is cut to its column's length. With fewer hex digits, two keys could become equal.
pub(super) const MIN_KEY_DIGITS: usize = 20;

/// The types whose defaults Debezium puts into schemas, besides enums.
const WITH_DEFAULTS: [&str; 21] = [
    "bit",
    "varbit",
    "bool",
    "bpchar",
    "varchar",
    "text",
    "numeric",
    "float4",
    "float8",
    "int2",
    "int4",
    "int8",
    "json",
    "jsonb",
    "xml",
    "uuid",
    "date",
    "time",
    "timestamp",
    "timestamptz",
    "interval",
];

pub(super) struct Column {
    /// The position in the relation.
    pub(super) position: usize,
    pub(super) field: Field,
    pub(super) unlogged: Value,
    unchanged: Value,
    codec: Codec,
    mask: Option<Mask>,
    width: usize,
}

impl Column {
    /// `None` for a type that is left out. A key's column is never left out: it becomes text.
    pub(super) fn new(
        position: usize,
        name: &str,
        path: &str,
        kind: &ColumnType,
        is_key: bool,
        settings: &Settings,
    ) -> Option<Self> {
        let as_text = || (Codec::Text, Schema::new(Type::String));
        // Masks work on an array's items, and would damage its text.
        let keeps_text = settings.config.boolean(LOSSLESS_TYPES)
            && Codec::is_lossy(kind, &settings.config)
            && !settings.masks.iter().any(|it| it.1.matches(path));
        let (codec, mut schema) = match keeps_text {
            true => as_text(),
            false => Codec::of(kind, &settings.config).or_else(|| is_key.then(as_text))?,
        };
        if !kind.is_required {
            schema = schema.optional();
        }
        let decode = |text: &str| codec.decode(&with_scale(text, kind)?.into());
        let default = default_text(kind, &codec).and_then(|it| decode(&it));
        let default = default.filter(|it| !matches!(it, Value::Null | Value::Struct(_)));
        let zero = match codec {
            Codec::Timestamp(Unit::Iso(_)) => Some("1970-01-01T00:00:00Z".into()),
            _ => decode(codec.zero()),
        };

        let unlogged = match kind.is_required {
            true => default.clone().or(zero),
            false => default.clone().filter(|_| settings.fills_defaults()),
        };
        let unlogged = unlogged.unwrap_or_default();
        if let Some(default) = default {
            schema = schema.with_default(default);
        }
        let placeholder = Placeholder::new(settings.config.string(placeholder::KEY));
        let unchanged = match codec {
            Codec::Hstore { as_json: true } => placeholder.object.into(),
            _ => placeholder.value(&schema),
        };
        let field = Field::new(settings.adjusted("field", name), schema);
        Some(Self {
            position,
            field,
            unlogged,
            unchanged,
            codec,
            mask: None,
            width: kind.length() as usize,
        })
    }

    /// Applies the first mask that names the column at `path`, and returns it.
    pub(super) fn protect(&mut self, path: &str, settings: &Settings) -> Option<&Mask> {
        let codec = match &self.codec {
            Codec::Array { item, .. } => item,
            codec => codec,
        };
        let is_text = matches!(codec, Codec::Text | Codec::Bytea(_) | Codec::Unknown(_));
        let applies = |mask: &&Mask| match mask {
            Mask::Truncate(length) => *length < self.width && is_text,
            _ => true,
        };
        let masks = settings.masks.iter().filter(|it| it.1.matches(path));
        let mask = masks.map(|it| &it.0).find(applies)?;
        self.field.schema = mask.mark(self.field.schema.clone());
        Some(self.mask.insert(mask.clone()))
    }

    /// Whether the column is hashed, with enough digits that its values stay distinct.
    pub(super) fn is_pseudonym(&self) -> bool {
        matches!(self.mask, Some(Mask::Hash { .. }))
            && matches!(self.field.schema.kind(), Type::String)
            && self.width >= MIN_KEY_DIGITS
    }

    /// Adds the source type to the schema, if the settings name this column of `table`.
    pub(super) fn describe(
        &mut self,
        table: &str,
        name: &str,
        kind: &ColumnType,
        settings: &Settings,
    ) {
        let (path, mut schema) = (format!("{table}.{name}"), self.field.schema.clone());
        if settings.described_columns.matches(&path)
            || settings.described_types.matches(&format!("{table}.{}", kind.declared))
        {
            let (length, scale) = jdbc_size(kind);
            let values = [
                kind.declared.to_uppercase(),
                length.to_string(),
                scale.to_string(),
                name.to_owned(),
            ];
            for (key, value) in ["type", "length", "scale", "name"].iter().zip(values) {
                schema = schema.with_parameter(&format!("__debezium.source.column.{key}"), &value);
            }
        }
        self.field.schema = schema;
    }

    pub(super) fn value(&self, cell: &Cell) -> Option<Value> {
        let value = match cell {
            Cell::Text(text) => self.codec.decode(text)?,
            Cell::Null => Value::Null,
            Cell::Unchanged => return Some(self.unchanged.clone()),
            Cell::Unlogged => self.unlogged.clone(),
        };
        let Some(mask) = &self.mask else { return Some(value) };
        Some(mask.apply(value, matches!(self.field.schema.kind(), Type::String), self.width))
    }

    /// Makes the schema accept the nulls in `value`, and says whether that changed it. The catalog
    /// is newer than the log, so a NOT NULL column may have held nulls.
    pub(super) fn admit(&mut self, value: &Value) -> bool {
        let schema = &self.field.schema;
        self.field.schema = match (value, schema.kind()) {
            (Value::Null, _) if !schema.is_optional() => schema.clone().optional(),
            (Value::Array(items), Type::Array(item))
                if !item.is_optional() && items.iter().any(Value::is_null) =>
            {
                Schema::new(Type::Array(item.clone().optional()))
                    .with_optional(schema.is_optional())
            }
            _ => return false,
        };
        true
    }
}

/// The length and scale that the JDBC driver reports.
fn jdbc_size(kind: &ColumnType) -> (i64, i64) {
    let digits = kind.digits() as i64;
    let time = |whole: i64| (whole + digits + digits.signum(), digits);
    match &*kind.name {
        "bool" | "char" => (1, 0),
        "int2" => (5, 0),
        "int4" | "oid" => (10, 0),
        "int8" => (19, 0),
        "float4" => (8, 8),
        "float8" => (17, 17),
        "date" => (13, 0),
        "time" => time(8),
        "timetz" => time(14),
        "timestamp" => time(22),
        "timestamptz" => time(28),
        "interval" => (49, 6),
        "numeric" if kind.scale().is_none() => (131_089, 0),
        _ => (kind.length().into(), kind.scale().unwrap_or(0)),
    }
}

/// Pads a decimal to its column's scale, as PostgreSQL does with stored values.
fn with_scale(text: &str, kind: &ColumnType) -> Option<String> {
    if kind.name != "numeric" || kind.array_delimiter.is_some() {
        return Some(text.to_owned());
    }
    let number: bigdecimal::BigDecimal =
        text.parse().ok().filter(|_| !text.contains(['e', 'E']))?;
    let rounded =
        kind.scale().map(|it| number.with_scale_round(it, bigdecimal::RoundingMode::HalfUp));
    Some(rounded.unwrap_or(number).to_plain_string())
}

/// The text of a default's first literal. A function call stands for the type's zero.
fn default_text(kind: &ColumnType, codec: &Codec) -> Option<String> {
    let is_enum = kind.labels.is_some() && kind.declared == kind.name;
    let expression = kind.default.as_deref().filter(|it| !it.starts_with("NULL::"))?;
    if !is_enum && !WITH_DEFAULTS.contains(&&*kind.declared) {
        return None;
    }
    let is_name = |it: &str| {
        !it.is_empty() && it.chars().all(|c| c.is_ascii_alphanumeric() || "_.".contains(c))
    };
    let call = expression.strip_prefix('(').unwrap_or(expression).split_once('(');
    let is_clock =
        ["CURRENT_TIME", "CURRENT_DATE", "LOCALTIME"].iter().any(|it| expression.starts_with(it));
    if is_clock || call.is_some_and(|(name, _)| is_name(name)) {
        let zero = match &*kind.name {
            "json" | "jsonb" => "{}",
            "uuid" => "00000000-0000-0000-0000-000000000000",
            "numeric" => "0.0",
            _ => codec.zero(),
        };
        return (!is_enum).then(|| zero.to_owned());
    }
    let Some((_, quoted)) = expression.split_once('\'') else { return Some(expression.to_owned()) };
    // No text of PostgreSQL holds a NUL, so it can stand for an escaped quote.
    Some(quoted.replace("''", "\0").split('\'').next()?.replace('\0', "'"))
}
