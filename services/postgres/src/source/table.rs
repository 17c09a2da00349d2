//! A captured table: its topic and schemas, and its rows as keys and values.

use ottla_connect::{Data, Error, Problem, Result, Schema, Text, Type, Value};

use super::catalog::{ColumnType, Relation};
use super::column::{Cell, Column, MIN_KEY_DIGITS};
use super::literals;
use super::schemas::{self, Schemas};
use super::settings::Settings;
use crate::connection::Connection;
use crate::constraints::Constraints;
use crate::definition::{Enum, TableDefinition};
use crate::error::{DbResult, invalid};

pub(super) struct Table {
    pub(super) topic: Text,
    pub(super) schema: Text,
    pub(super) name: Text,
    pub(super) schemas: Schemas,
    /// The positions of the masked and excluded columns.
    pub(super) hidden: Vec<usize>,
    /// Set if the key needs a hidden column, or a new name exposes one. No record may be built.
    pub(super) conflict: Option<Problem>,
    /// The generation of the next events; 0 for the first.
    pub(super) generation: i64,
    /// Whether a snapshot is going to bring the result of the next events.
    pub(super) is_stale: bool,
    /// The header with the table's [`Constraints`].
    pub(super) constraints: Option<Text>,
    /// What the names of the schemas start with.
    namespace: String,
    key: Vec<Column>,
    value: Vec<Column>,
    types: Vec<ColumnType>,
}

fn build_schemas(namespace: &str, key: &[Column], value: &[Column]) -> Schemas {
    let structure = |columns: &[Column], name| {
        let fields = columns.iter().map(|it| it.field.clone()).collect();
        Schema::new(Type::Struct(fields)).named(&format!("{namespace}.{name}"))
    };
    let row = structure(value, "Value").optional();
    Schemas {
        key: structure(key, "Key"),
        value: schemas::envelope(&format!("{namespace}.Envelope"), &row),
    }
}

/// The positions of the key's columns.
async fn key_of(
    db: &mut Connection,
    relation: &Relation,
    settings: &Settings,
) -> DbResult<Vec<usize>> {
    let path = format!("{}.{}", relation.schema, relation.name);
    let all = || relation.attributes.iter().enumerate();
    let mut key = Vec::new();
    for pattern in
        settings.keys.iter().filter(|it| it.table.matches(&path)).flat_map(|it| &it.columns)
    {
        for (position, _) in all().filter(|(_, it)| pattern.matches(&it.name)) {
            key.extend((!key.contains(&position)).then_some(position));
        }
    }
    if !key.is_empty() {
        return Ok(key);
    }
    let index = relation.unique_indexes(db, settings.has_nullable_keys).await?.into_iter().next();
    let current = index.map(|it| it.columns).unwrap_or_default();
    // The log knows the primary key of its time, even if the table has been altered or dropped.
    key.extend(
        all().filter(|(_, it)| it.is_identity && relation.has_default_identity).map(|it| it.0),
    );
    key.sort_by_key(|position| current.iter().position(|it| it == position));
    Ok(if key.is_empty() { current } else { key })
}

async fn constraints_header(
    db: &mut Connection,
    relation: &Relation,
    key: &[usize],
    settings: &Settings,
) -> DbResult<Option<Text>> {
    let Relation { oid, schema, name, attributes, .. } = relation;
    let key = Vec::from_iter(key.iter().map(|it| attributes[*it].name.as_str()));
    let mut found = Constraints::load(db, *oid, &key).await?;
    found.unique.retain(|column| settings.columns.allows(&format!("{schema}.{name}.{column}")));
    // A sink assumes foreign keys for every change event that no transform has unwrapped.
    found.foreign_key &= settings.config.get("transforms").is_some();
    Ok((found != Constraints::default()).then(|| serde_json::json!(found).to_string().into()))
}

fn key_conflict(column: &str) -> Problem {
    let message = format!(
        "{column} is masked, truncated or excluded, but the records' key needs it: choose another \
         key, or use column.mask.hash if it is text with room for {MIN_KEY_DIGITS} characters"
    );
    Problem::new("message.key.columns", message)
}

impl Table {
    pub(super) async fn load(
        db: &mut Connection,
        relation: &Relation,
        settings: &Settings,
    ) -> DbResult<Self> {
        let (types, positions) = (relation.types(db).await?, key_of(db, relation, settings).await?);
        let path = format!("{}.{}", relation.schema, relation.name);
        let (mut key, mut value) = (Vec::new(), Vec::new());
        let (mut hidden, mut conflict) = (Vec::new(), None);
        for (position, (attribute, kind)) in relation.attributes.iter().zip(&types).enumerate() {
            let (name, is_key) = (&attribute.name, positions.contains(&position));
            let full_name = format!("{path}.{name}");
            let is_excluded = !settings.columns.allows(&full_name);
            let mut column = Column::new(position, name, &full_name, kind, is_key, settings);
            let is_masked =
                column.as_mut().and_then(|it| it.protect(&full_name, settings)).is_some();
            hidden.extend((is_excluded || is_masked).then_some(position));
            if is_key
                && let Some(mut part) =
                    Column::new(position, name, &full_name, kind, true, settings)
            {
                part.protect(&full_name, settings);
                if (is_excluded || is_masked) && !part.is_pseudonym() {
                    conflict = Some(key_conflict(&full_name));
                }
                key.push(part);
            }
            if is_excluded {
                continue;
            }
            let Some(mut column) = column else {
                tracing::warn!(
                    table = path,
                    column = name,
                    "a column is left out for its type: set include.unknown.datatypes=true"
                );
                continue;
            };
            column.describe(&path, name, kind, settings);
            if is_key {
                // An invented key would name another row.
                column.unlogged = Value::Null;
            }
            value.push(column);
        }
        key.sort_by_key(|column| positions.iter().position(|it| *it == column.position));
        let topic = settings.table_topic(&relation.schema, &relation.name);
        let namespace = settings.adjusted("schema", &topic);
        let schemas = build_schemas(&namespace, &key, &value);
        let (schema, name) = (relation.schema.as_str().into(), relation.name.as_str().into());
        Ok(Self {
            topic: topic.into(),
            schema,
            name,
            schemas,
            hidden,
            conflict,
            generation: 0,
            is_stale: false,
            constraints: constraints_header(db, relation, &positions, settings).await?,
            namespace,
            key,
            value,
            types,
        })
    }

    pub(super) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// Whether records need the column at `position`.
    pub(super) fn reads(&self, position: usize) -> bool {
        self.key.iter().chain(&self.value).any(|it| it.position == position)
    }

    /// A value of an enum in `row` that its schema does not list. No message announces new ones.
    pub(super) fn unlisted_label(&self, row: &[Cell], in_arrays: bool) -> Option<String> {
        self.types.iter().zip(row).find_map(|(kind, cell)| {
            let labels = kind.labels.as_ref()?;
            let text = cell.text()?;
            let Some(delimiter) = kind.array_delimiter else {
                return (!labels.iter().any(|it| it == text)).then(|| text.to_owned());
            };
            let (_, items) = text.split_once('{').filter(|_| in_arrays)?;
            let items = literals::items(items, &['{', '}', delimiter])?;
            items.into_iter().flatten().find(|it| !labels.contains(it))
        })
    }

    pub(super) fn definition(&self) -> TableDefinition {
        let shown = self.value.iter().filter(|it| !self.hidden.contains(&it.position));
        let enums = shown.filter_map(|column| {
            let kind = &self.types[column.position];
            let labels = kind.labels.clone()?;
            Some(Enum { field: column.field.name.to_string(), name: kind.name.clone(), labels })
        });
        TableDefinition {
            enums: enums.collect(),
            key: self.key.iter().map(|it| it.field.name.to_string()).collect(),
            ..TableDefinition::default()
        }
    }

    /// Whether `row` lacks a part of the key, because the replica identity does.
    pub(super) fn lacks_key(&self, row: &[Cell]) -> bool {
        self.key.iter().any(|it| matches!(row.get(it.position), Some(Cell::Unlogged)))
    }

    pub(super) fn key(&mut self, row: &[Cell]) -> Result<Data> {
        if let Some(problem) = &self.conflict {
            return Err(invalid(problem.clone()));
        }
        if self.key.is_empty() || self.lacks_key(row) {
            return Ok(Data::default());
        }
        let key = self.decode(row, true)?;
        Ok(Data::new(self.schemas.key.clone(), key))
    }

    pub(super) fn value(&mut self, row: &[Cell]) -> Result<Value> {
        self.decode(row, false)
    }

    fn decode(&mut self, row: &[Cell], is_key: bool) -> Result<Value> {
        let columns = if is_key { &mut self.key } else { &mut self.value };
        let mut values = Vec::with_capacity(columns.len());
        for column in columns.iter() {
            values.push(row.get(column.position).and_then(|it| column.value(it)).ok_or_else(
                || {
                    let path = format!("{}.{}.{}", self.schema, self.name, column.field.name);
                    Error::bad_record(format!(
                        "a value of {path} does not fit the mode of its type"
                    ))
                },
            )?);
        }
        if columns.iter_mut().zip(&values).fold(false, |any, (column, it)| any | column.admit(it)) {
            self.schemas = build_schemas(&self.namespace, &self.key, &self.value);
        }
        Ok(Value::Struct(values))
    }
}
