//! Turns each row of a table into a JSON object with a field for each column.
//!
//! A cell is a string unless a schema gives its field another type. Guessing would turn `007`
//! into 7, and give one column different types in different rows.

use ottla_schema::{FieldKind, FieldType};
use serde::de::IgnoredAny;
use serde_json::json;

use super::error::{Result, invalid};
use super::header_row::normalized;
use super::import::Import;
use super::rows::Row;
use super::table::Column;

struct Field {
    /// The name in JSON, and a colon.
    prefix: Vec<u8>,
    is_named: bool,
    declared: FieldType,
}

pub(super) struct ObjectColumns {
    fields: Vec<Field>,
    key_position: Option<usize>,
    /// The object of the last row.
    json: Vec<u8>,
}

impl ObjectColumns {
    pub(super) fn of(columns: &[Column], import: &Import) -> Result<Self> {
        let position = |name: &str| {
            let exact = columns.iter().position(|it| it.name == name);
            exact.or_else(|| columns.iter().position(|it| normalized(&it.name) == normalized(name)))
        };
        let key_position = match &import.key_field {
            Some(name) => Some(position(name).ok_or_else(|| {
                invalid(format!("no column is named {name}: there are {}", listed(columns)))
            })?),
            // A schema must not cost a table of keys and values its keys.
            None => position("value").and(position("key")),
        };
        let fields = columns.iter().map(|Column { name, is_named }| {
            let schema = import.value_schema.as_ref();
            let declared = schema.and_then(|it| it.schema.field_type(name, it.message.as_deref()));
            Field {
                prefix: format!("{}:", json!(name)).into_bytes(),
                is_named: *is_named,
                declared: declared.unwrap_or_default(),
            }
        });
        Ok(Self { fields: fields.collect(), key_position, json: Vec::new() })
    }

    /// The cell with the key, unless it is empty.
    pub(super) fn key<'a>(&self, row: &'a Row) -> Option<&'a str> {
        self.key_position.map(|position| row.cell(position)).filter(|cell| !cell.is_empty())
    }

    pub(super) fn object(&mut self, row: &Row) -> &[u8] {
        self.json.clear();
        self.json.push(b'{');
        for (position, field) in self.fields.iter().enumerate() {
            let cell = row.cell(position);
            let FieldType { kind, is_nullable } = field.declared;
            let literal = match kind {
                _ if cell.is_empty() && !field.is_named => continue,
                _ if cell.is_empty() && is_nullable => Some("null"),
                FieldKind::Text => None,
                // The schema supplies its default, or refuses the row.
                _ if cell.is_empty() => continue,
                _ => literal(cell.trim(), kind),
            };
            if self.json.len() > 1 {
                self.json.push(b',');
            }
            self.json.extend_from_slice(&field.prefix);
            match literal {
                Some(literal) => self.json.extend_from_slice(literal.as_bytes()),
                // Writing to a `Vec` cannot fail.
                None => _ = serde_json::to_writer(&mut self.json, cell),
            }
        }
        self.json.push(b'}');
        &self.json
    }
}

/// The cell as JSON, if it is that. Any other goes to the schema as a string, such as a date.
pub(super) fn literal(cell: &str, kind: FieldKind) -> Option<&str> {
    // Spreadsheets round long numbers to 1.23E+11, and in many countries 1.000 is a thousand.
    if kind == FieldKind::Integer && (cell.contains(['e', 'E']) || cell.ends_with(".000")) {
        return None;
    }
    let boolean = ["true", "false"].into_iter().find(|it| it.eq_ignore_ascii_case(cell));
    boolean.or_else(|| serde_json::from_str::<IgnoredAny>(cell).is_ok().then_some(cell))
}

/// The first names of the columns, for a message.
pub(super) fn listed(columns: &[Column]) -> String {
    const SHOWN: usize = 20;
    let names: Vec<_> = columns.iter().take(SHOWN).map(|it| format!("{:.60}", it.name)).collect();
    names.join(", ") + if columns.len() > SHOWN { " and more" } else { "" }
}
