//! Turns each row of a table into a JSON object with a field for each column.
//!
//! A cell is a string unless a schema gives its field another type. Guessing would turn `007`
//! into 7, and give one column different types in different rows.

use std::borrow::Cow;

use ottla_schema::{FieldKind, FieldType};
use serde_json::json;

use super::cells::{CellFormat, check_time, literal, whole};
use super::error::{Result, invalid};
use super::header_row::normalized;
use super::import::Import;
use super::rows::Row;
use super::table::Column;
use super::writer_schema::WriterSchema;

struct Field {
    /// The name in JSON, and a colon.
    prefix: Vec<u8>,
    is_named: bool,
    declared: FieldType,
}

pub(super) struct ObjectColumns {
    fields: Vec<Field>,
    key_position: Option<usize>,
    format: CellFormat,
    /// The object of the last row.
    json: Vec<u8>,
}

impl ObjectColumns {
    pub(super) fn of(
        columns: &[Column],
        import: &Import,
        schema: Option<&WriterSchema>,
    ) -> Result<Self> {
        import.cells.check()?;
        if schema.is_none() && import.cells != CellFormat::default() {
            return Err(invalid(
                "a decimal comma or a date format needs a schema, because all cells are strings \
                 without one",
            ));
        }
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
            let field = schema.and_then(|it| it.field_for(name));
            // `ID` beside `id` is another column.
            let field = field.filter(|field| columns.iter().all(|it| it.name != *field));
            let name = field.as_ref().unwrap_or(name);
            let declared = schema.and_then(|it| it.field_type(name));
            Field {
                prefix: format!("{}:", json!(name)).into_bytes(),
                is_named: *is_named,
                declared: declared.unwrap_or_default(),
            }
        });
        let format = import.cells.clone();
        Ok(Self { fields: fields.collect(), key_position, format, json: Vec::new() })
    }

    /// The cell with the key, unless it is empty. A whole number is written as in the value.
    pub(super) fn key<'a>(&self, row: &'a Row) -> Result<Option<Cow<'a, str>>> {
        let Some(position) = self.key_position else { return Ok(None) };
        Ok(match (row.cell(position), self.fields[position].declared.kind) {
            ("", _) => None,
            (cell, kind @ FieldKind::Integer) => {
                Some(whole(&self.format.standard(cell, kind)?).to_owned().into())
            }
            (cell, _) => Some(cell.into()),
        })
    }

    /// The option that might make `row` fit the schema.
    pub(super) fn advice(&self, row: &Row) -> Option<String> {
        let mut cells = row.cells().zip(&self.fields);
        cells.find_map(|(cell, field)| self.format.advice(cell, field.declared.kind))
    }

    pub(super) fn object(&mut self, row: &Row, heeds_time: bool) -> Result<&[u8]> {
        self.json.clear();
        self.json.push(b'{');
        for (position, field) in self.fields.iter().enumerate() {
            let FieldType { kind, is_nullable } = field.declared;
            let cell = match kind {
                FieldKind::Text => row.cell(position).into(),
                _ => self.format.standard(row.cell(position), kind)?,
            };
            if heeds_time {
                check_time(&cell, kind)?;
            }
            let literal = match kind {
                _ if cell.is_empty() && !field.is_named => continue,
                _ if cell.is_empty() && is_nullable => Some("null"),
                FieldKind::Text => None,
                // The schema supplies its default, or refuses the row.
                _ if cell.is_empty() => continue,
                _ => literal(&cell, kind),
            };
            if self.json.len() > 1 {
                self.json.push(b',');
            }
            self.json.extend_from_slice(&field.prefix);
            match literal {
                Some(literal) => self.json.extend_from_slice(literal.as_bytes()),
                // Writing to a `Vec` cannot fail.
                None => _ = serde_json::to_writer(&mut self.json, &cell),
            }
        }
        self.json.push(b'}');
        Ok(&self.json)
    }
}

/// The first names of the columns, for a message.
pub(super) fn listed(columns: &[Column]) -> String {
    const SHOWN: usize = 20;
    let names: Vec<_> = columns.iter().take(SHOWN).map(|it| format!("{:.60}", it.name)).collect();
    names.join(", ") + if columns.len() > SHOWN { " and more" } else { "" }
}
