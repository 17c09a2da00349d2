//! Lets transforms edit a struct or a JSON object as a list of fields. Records that shared a schema
//! before still share one afterwards.

use std::mem::take;

use crate::data::{SchemaCache, parse};
use crate::{Config, Data, Error, Field, Result, Schema, Text, Type, Value};

pub(super) type Fields = Vec<(Text, Data)>;

pub(super) struct Reshaper {
    replaces_null: bool,
    keeps_optional: bool,
    /// The last result for each input schema.
    schemas: SchemaCache<Schema>,
}

pub(super) fn no_field(name: &str) -> Error {
    Error::bad_record(format!("the record has no field {name}"))
}

/// Adds a field, or replaces the one of that name.
pub(super) fn set(fields: &mut Fields, name: &Text, data: Data) {
    match fields.iter_mut().find(|(other, _)| other == name) {
        Some((_, existing)) => *existing = data,
        None => fields.push((name.clone(), data)),
    }
}

/// A struct has its field names only in its schema, so it must become a JSON object.
fn without_schema(data: Data) -> Value {
    let is_nested = matches!(data.value, Value::Struct(_) | Value::Array(_) | Value::Map(_));
    let json = (is_nested && data.schema.is_some()).then(|| data.view().to_plain()).flatten();
    json.and_then(|it| parse::value(&Text::lossy(it.into()), None).ok()).unwrap_or(data.value)
}

impl Reshaper {
    pub(super) fn new(config: &Config) -> Self {
        let replaces_null = config.boolean("replace.null.with.default");
        Self { replaces_null, keeps_optional: false, schemas: SchemaCache::default() }
    }

    /// Lets an optional struct stay optional, as only some of Kafka's transforms do.
    pub(super) fn keeping_optional(self) -> Self {
        Self { keeps_optional: true, ..self }
    }

    /// Moves the fields out of `data`.
    pub(super) fn split(&self, data: &mut Data) -> Result<Fields> {
        match (&mut data.value, &data.schema) {
            (Value::Struct(values), Some(schema)) => {
                let field = |(Field { name, schema }, mut value): (&Field, Value)| {
                    if self.replaces_null && value.is_null() {
                        value = schema.default_value().cloned().into();
                    }
                    (name.clone(), Data::new(schema.clone(), value))
                };
                Ok(schema.fields().iter().zip(take(values)).map(field).collect())
            }
            (Value::Map(entries), _) => {
                let field = |entry: (Value, Value)| match entry {
                    (Value::String(name), value) => Ok((name, value.into())),
                    _ => Err(Error::bad_record("the keys of the map are not strings")),
                };
                take(entries).into_iter().map(field).collect()
            }
            _ => Err(Error::bad_record("it needs a struct or a JSON object: check the converter")),
        }
    }

    /// Builds a struct that is named like `base`, or a JSON object if `input` is no struct.
    pub(super) fn join(
        &mut self,
        input: Option<&Schema>,
        base: Option<&Schema>,
        fields: Fields,
    ) -> Data {
        let Some(input) = input.filter(|it| matches!(it.kind(), Type::Struct(_))) else {
            let entries =
                fields.into_iter().map(|(name, data)| (name.into(), without_schema(data)));
            return Value::Map(entries.collect()).into();
        };
        let fits = |schema: &&Schema| {
            let known = schema.fields().iter().map(|it| (&it.name, Some(&it.schema)));
            known.eq(fields.iter().map(|(name, data)| (name, data.schema.as_ref())))
        };
        let schema = self.schemas.get(input).filter(fits).cloned().unwrap_or_else(|| {
            let field = |(name, data): &(Text, Data)| {
                let unknown = || Schema::new(Type::String).optional();
                Field::new(name.clone(), data.schema.clone().unwrap_or_else(unknown))
            };
            let base = base.cloned().unwrap_or_else(|| Schema::new(Type::Struct(Vec::new())));
            let schema = base.with_fields(fields.iter().map(field).collect());
            let schema = schema.with_optional(self.keeps_optional && input.is_optional());
            self.schemas.insert(input, schema.clone());
            schema
        });
        Data::new(schema, Value::Struct(fields.into_iter().map(|(_, it)| it.value).collect()))
    }

    /// Edits the fields of `data`, unless it is null.
    pub(super) fn edit(
        &mut self,
        data: &mut Data,
        edit: impl FnOnce(&mut Fields) -> Result<()>,
    ) -> Result<()> {
        if data.value.is_null() {
            return Ok(());
        }
        let mut fields = self.split(data)?;
        let result = edit(&mut fields);
        *data = self.join(data.schema.as_ref(), data.schema.as_ref(), fields);
        result
    }

    /// Replaces `data` by one of its fields. In a JSON object, a missing field is null.
    pub(super) fn descend(&self, data: &mut Data, name: &str) -> Result<()> {
        if matches!(data.value, Value::Struct(_)) && data.view().field(name).is_none() {
            return Err(no_field(name));
        }
        let fields = if data.value.is_null() { Vec::new() } else { self.split(data)? };
        *data = fields.into_iter().find(|(it, _)| &**it == name).unwrap_or_default().1;
        Ok(())
    }
}
