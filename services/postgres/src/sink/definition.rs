//! Applies the definitions that a copy's source sends, and compares a table with one.

use std::collections::BTreeMap;

use ottla_connect::{Error, Record, Result, Schema, Value, View};

use super::change::{Cell, Change};
use super::enums;
use super::feed::Context;
use super::partitions::Parent;
use super::settings::{KeyMode, Settings};
use super::table::{Table, attempt};
use crate::connection::Connection;
use crate::definition::{Partition, TableDefinition};

static NULL: Value = Value::Null;

/// The tables among the keys of `$2` that are not below `$1`, and those below it that are not.
const MISPLACED: &str = "
    SELECT coalesce(name, inhrelid::regclass::text), name IS NULL
    FROM (SELECT name, to_regclass(name)::oid AS id FROM json_object_keys($2) name) wanted
    FULL JOIN (SELECT inhrelid FROM pg_inherits WHERE inhparent = $1) joined ON id = inhrelid
    WHERE (name IS NULL OR inhrelid IS NULL)
        AND (SELECT relkind IN ('r', 'p') FROM pg_class WHERE oid = $1)";

/// A row of nulls with the columns that the sink writes.
struct Columns<'a> {
    cells: Vec<Cell<'a>>,
    /// How many of the first cells are the key.
    keys: usize,
}

impl<'a> Columns<'a> {
    fn of(event: &'a Record, definition: &TableDefinition, settings: &Settings) -> Self {
        let row = event.value.view().field("after").and_then(|it| it.schema);
        let fields = row.map_or(&[][..], Schema::fields).iter();
        let mut cells = Vec::from_iter(
            fields.map(|it| Cell { name: &it.name, view: View::new(Some(&it.schema), &NULL) }),
        );
        let key = match settings.key_mode {
            _ if definition.partitions.is_some() => &[][..],
            KeyMode::RecordKey if settings.key_fields.is_empty() => &definition.key,
            KeyMode::RecordKey | KeyMode::RecordValue => &settings.key_fields,
            KeyMode::None | KeyMode::Kafka => &[],
        };
        let place = |cell: &Cell<'_>| key.iter().position(|it| it == cell.name);
        cells.retain(|it| place(it).is_some() || settings.writes(&event.topic, it.name));
        cells.sort_by_key(|it| place(it).unwrap_or(usize::MAX));
        Self { keys: cells.iter().filter_map(place).count(), cells }
    }
}

/// The bounds by the names of the partitions' copies.
fn bounds(
    settings: &Settings,
    partitions: &[Partition],
    database: &str,
) -> Result<BTreeMap<String, String>> {
    let entry = |it: &Partition| {
        let table = Table::of(settings, &it.topic, [&it.name, &it.schema, database])?;
        Ok((table.quoted, it.bound.clone()))
    };
    partitions.iter().map(entry).collect()
}

/// Adapts the writer's table. The rows may not need that, so a refusal is only returned.
pub(super) async fn apply(
    context: Context<'_>,
    change: &Change<'_>,
    definition: &TableDefinition,
) -> Result<Option<Error>> {
    let Context { db, store, settings, writer } = context;
    let Columns { cells, keys } = Columns::of(&change.record.record, definition, settings);
    // The table was dropped while the source described it.
    if cells.is_empty() {
        return Ok(None);
    }
    writer.reload(db).await?;
    let table = &mut writer.table;
    let work = async |db: &mut Connection| match &definition.partitions {
        Some(partitions) => {
            let name = format!("{} <- {}", table.quoted, change.record.topic);
            let bounds = bounds(settings, partitions, change.origin()[2])?;
            Parent { db, store, name: &name }.define(settings, table, &cells, &bounds).await
        }
        None if table.oid == 0 => table.create(db, settings, &cells, keys).await,
        None => {
            table.follow(db, settings, &cells, keys, true).await?;
            table.add_missing(db, settings, &cells).await
        }
    };
    let refusal = attempt(db, work).await?;
    writer.table.load(db).await?;
    Ok(refusal)
}

/// How `table` differs from the definition in `event`. Types and keys count only if `is_exact`.
pub(super) async fn differences(
    db: &mut Connection,
    settings: &Settings,
    table: &Table,
    event: &Record,
    is_exact: bool,
) -> Result<Vec<String>> {
    if table.oid == 0 {
        return Ok(vec!["the copy lacks the table".to_owned()]);
    }
    let definition = TableDefinition::of(event).unwrap_or_default();
    let Columns { cells, keys } = Columns::of(event, &definition, settings);
    if !is_exact {
        return Ok(table.missing_columns(&cells));
    }
    let mut found = table.differences(db, settings, &cells, keys).await?;
    for wanted in &definition.enums {
        let statements = enums::statements(db, table, wanted).await?;
        found.extend(statements.iter().map(|it| format!("the copy needs {it}")));
    }
    if let Some(partitions) = &definition.partitions {
        let database =
            event.value.view().field("source").and_then(|it| it.field("db")?.value.as_str());
        let bounds = serde_json::json!(bounds(settings, partitions, database.unwrap_or_default())?);
        for row in db.query(MISPLACED, &[&table.oid.to_string(), &bounds.to_string()]).await? {
            let verb = if row.flag(1) { "has the extra" } else { "lacks the" };
            found.push(format!("the copy {verb} partition {}", row.text(0)));
        }
    }
    Ok(found)
}
