//! Turns changes into rows of one table, and writes them inside the sink's transaction.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};

use ottla_connect::{Data, Error, ErrorKind, FieldEncoding, Result, Schema, Value};

use super::batch::{Batch, Group, Shape, Verb, escape};
use super::change::{Action, Cell, Change};
use super::encoding::Fields;
use super::render::{Encoding, Family, column_type};
use super::settings::{InsertMode, KeyMode, Settings};
use super::statement::Statement;
use super::table::{Table, blame};
use crate::connection::{Connection, Row};
use crate::cutoff::header;
use crate::error::{DbError, DbResult};
use crate::placeholder::{NEW_KEY, OLD_KEY};

/// From this many rows on, an upsert is first tried as `COPY`, which is several times as fast.
const COPY_ROWS: usize = 500;
/// Inserts leave in parts of this many rows, so that the server works while the rest is rendered.
const PART_ROWS: usize = 300;
/// The limit for the remembered rows of key changes, beyond the last one.
const MOVED_BYTES: usize = 4 << 20;

/// A row that a key change deleted. The event for the new key lacks its large values.
struct Moved {
    key: serde_json::Value,
    cells: Vec<(String, Option<String>)>,
    bytes: usize,
}

#[derive(Default)]
pub(super) struct Writer {
    pub(super) table: Table,
    /// The schema of the rows that the table was last adapted to.
    followed: Option<Schema>,
    /// The types that plain rows have asked of each column in this transaction.
    asked: BTreeSet<String>,
    batch: Batch,
    shape: Shape,
    line: String,
    moved: VecDeque<Moved>,
    /// The upserts since `COPY` last succeeded. It is tried again at powers of two.
    conflicts: u64,
}

/// A key, or the header that names one, in a form that can be compared.
fn key_json(data: &Data) -> serde_json::Value {
    let mut json = Vec::new();
    match &data.value {
        Value::String(text) => json.extend(text.bytes()),
        Value::Bytes(bytes) => json.extend(bytes),
        _ => data.view().write_json(&mut json),
    }
    serde_json::from_slice(&json).unwrap_or_default()
}

impl Writer {
    pub(super) fn new(table: Table) -> Self {
        Self { table, ..Self::default() }
    }

    /// Starts a transaction. The columns are read again, because a cast to an outdated type would
    /// round or reject a good value.
    pub(super) fn reset(&mut self) {
        (self.batch, self.table.oid) = (Batch::default(), 0);
        self.table.was_altered = false;
        self.followed = None;
        self.asked.clear();
    }

    /// Writes the batch, and reads the table's definition again.
    pub(super) async fn reload(&mut self, db: &mut Connection) -> Result<()> {
        self.flush(db).await?;
        self.followed = None;
        self.asked.clear();
        self.table.load(db).await
    }

    pub(super) async fn add(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        fields: &mut Fields,
        change: &Change<'_>,
    ) -> Result<()> {
        if change.action != Action::Write && self.table.oid == 0 && settings.creates {
            return Ok(());
        }
        if change.action == Action::Truncate {
            self.fit(db, settings, change, &[], 0).await?;
            self.batch.push(&Shape { verb: Verb::Truncate, ..Shape::default() }, "", None);
            return Ok(());
        }
        let record = change.record;
        let position = match settings.key_mode {
            KeyMode::Kafka => {
                vec![record.topic.clone().into(), record.partition.into(), record.offset.into()]
            }
            _ => Vec::new(),
        };
        let mut cells = change.key(settings, &position)?;
        let keys = cells.len();
        if let Some(Cell { name, .. }) =
            cells.iter().find(|it| settings.excludes(&record.record.topic, it.name))
        {
            return Err(Error::fatal(format!(
                "field.exclude.list names {name}, which the key needs: change pk.fields"
            )));
        }
        let replaces =
            change.action == Action::Delete || settings.insert_mode != InsertMode::Insert;
        if keys == 0 && replaces && change.has_old_row {
            let before = change.before.ok_or_else(|| {
                Error::bad_record(
                    "the event has neither a key nor `before`: give the captured table and its \
                     partitions REPLICA IDENTITY FULL",
                )
            })?;
            change.add_fields(before, settings, &mut cells);
            self.fit(db, settings, change, &cells, 0).await?;
            self.push(settings, fields, change, Verb::DeleteOne, &cells, 0)?;
            cells.clear();
        }
        let verb = match (change.action, settings.insert_mode) {
            (Action::Delete, _) if keys == 0 => return Ok(()),
            (Action::Delete, _) => Verb::Delete,
            (_, InsertMode::Upsert) if keys > 0 => Verb::Upsert,
            (_, InsertMode::Update) if keys > 0 => Verb::Update,
            _ => Verb::Insert,
        };
        if let Some(after) = change.after {
            change.add_fields(after, settings, &mut cells);
        }
        self.fit(db, settings, change, &cells, keys).await?;
        let moves = verb == Verb::Delete && header(&change.record.record, NEW_KEY).is_some();
        if moves {
            self.flush(db).await?;
        }
        self.push(settings, fields, change, verb, &cells, keys)?;
        if moves {
            self.remember(db, &record.record.key).await
        } else {
            self.send_part(db, PART_ROWS).await
        }
    }

    /// Sends the batch ahead if it is one insert of at least `rows`.
    async fn send_part(&mut self, db: &mut Connection, rows: usize) -> Result<()> {
        let [group] = &self.batch.groups[..] else { return Ok(()) };
        if group.len() >= rows && group.shape.verb == Verb::Insert && self.table.accepts_copy {
            let sql = Statement { table: &self.table, shape: &group.shape }.copy();
            db.send_copy(&sql, &group.text()).await.map_err(|it| blame(&self.table.quoted, it))?;
            self.batch = Batch::default();
        }
        Ok(())
    }

    /// Makes sure that the table exists and has a column for each cell.
    async fn fit(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        change: &Change<'_>,
        cells: &[Cell<'_>],
        keys: usize,
    ) -> Result<()> {
        let is_event = change.source.is_some();
        let schema = change.after.and_then(|it| it.schema).filter(|_| settings.evolves);
        if self.table.oid != 0 && schema.is_some() && schema != self.followed.as_ref() {
            if is_event || (!self.table.keeps_types && self.asks_new_type(cells)) {
                self.flush(db).await?;
                Box::pin(self.table.follow(db, settings, cells, keys, is_event)).await?;
            }
            self.followed = schema.cloned();
        }
        let guess = |index: usize| self.shape.columns.get(index).copied().unwrap_or(index);
        if self.table.oid != 0
            && !cells.iter().enumerate().any(|(at, it)| self.table.lacks(it, guess(at)))
        {
            return Ok(());
        }
        self.flush(db).await?;
        self.table.load(db).await?;
        let name = self.table.quoted.clone();
        if self.table.oid == 0 && settings.creates {
            self.table.create(db, settings, cells, keys).await?;
        }
        if self.table.oid == 0 {
            return Err(self.table.missing());
        }
        for cell in cells {
            match (self.table.lacks(cell, 0), settings.evolves) {
                (false, _) => {}
                (true, true) => self.table.add_column(db, settings, cell, is_event).await?,
                (true, false) => {
                    let cure = "add it, set auto.evolve=true, or list it in field.exclude.list";
                    return Err(Error::bad_record(format!(
                        "{name} has no column {:?}: {cure}",
                        cell.name
                    )));
                }
            }
        }
        Ok(())
    }

    /// Producers of several versions may take turns, and must not cost a query for each row.
    fn asks_new_type(&mut self, cells: &[Cell<'_>]) -> bool {
        let known = self.asked.len();
        let typed = cells.iter().filter(|it| it.view.schema.is_some());
        self.asked.extend(typed.map(|it| format!("{} {}", column_type(it.view, false), it.name)));
        self.asked.len() > known
    }

    fn push(
        &mut self,
        settings: &Settings,
        fields: &mut Fields,
        change: &Change<'_>,
        verb: Verb,
        cells: &[Cell<'_>],
        keys: usize,
    ) -> Result<()> {
        let Self { table, shape, line, moved, .. } = self;
        (shape.verb, shape.keys) = (verb, keys);
        shape.columns.clear();
        line.clear();
        let is_event = change.source.is_some();
        let is_typed = change.record.record.value.schema.is_some();
        for (index, cell) in cells.iter().enumerate() {
            let guess = shape.columns.last().map_or(0, |last| last + 1);
            let Some(position) = table.position(cell.name, guess) else { continue };
            let (column, start) = (&table.columns[position], line.len());
            let mut is_null = cell.view.value.is_null();
            if index >= keys && column.is_generated {
                continue;
            } else if index >= keys && settings.placeholder.matches(cell.view.value) {
                let Some(old_key) = header(&change.record.record, OLD_KEY) else {
                    shape.verb = if verb == Verb::Upsert { Verb::Merge } else { verb };
                    continue;
                };
                let text = moved_value(moved, old_key, &column.name)?;
                is_null = text.is_none();
                line.extend(text);
            } else if !is_null {
                let locate = |error: Error| {
                    let message = format!("{}.{}: {error}", table.quoted, column.quoted);
                    match error.kind() {
                        ErrorKind::Fatal => Error::fatal(message),
                        _ => Error::bad_record(message),
                    }
                };
                let mut encoding = Encoding { is_event, is_typed, field: FieldEncoding::Plain };
                if matches!(
                    column.target.family,
                    Family::Time | Family::Timestamp | Family::Numeric | Family::Bytes
                ) {
                    encoding.field = fields
                        .settle(&settings.modes, change, cell, column.target)
                        .map_err(locate)?;
                }
                column.target.render(cell.view, encoding, line).map_err(locate)?;
                // A captured time is what its database held.
                if !is_event {
                    let (target, text) = (column.target, &line[start..]);
                    fields
                        .review(&settings.modes, change, cell, target, encoding.field, text)
                        .map_err(locate)?;
                }
            }
            escape(line, start);
            line.push_str(if is_null { "\\N\t" } else { "\t" });
            shape.columns.push(position);
        }
        if line.pop().is_none() {
            return Err(Error::bad_record(format!("the record has no field for {}", table.quoted)));
        }
        if verb == Verb::Upsert && table.requires_more_than(&shape.columns) {
            shape.verb = Verb::Merge;
        }
        let is_ordered = keys > 0 && (verb != Verb::Insert || settings.deletes);
        let mut key_columns = shape.columns.iter().take(keys);
        if is_ordered && !key_columns.all(|it| table.columns[*it].has_one_spelling) {
            self.batch.seal();
        }
        line.push('\n');
        let key = is_ordered.then(|| key_text(shape, line));
        self.batch.push(shape, line, key.as_deref());
        Ok(())
    }

    /// Reads the row that the batch's only statement is about to delete.
    async fn remember(&mut self, db: &mut Connection, key: &Data) -> Result<()> {
        let Some(group) = self.batch.groups.first() else { return Ok(()) };
        let sql = Statement { table: &self.table, shape: &group.shape }.select();
        let mut rows =
            execute(db, &sql, group).await.map_err(|it| blame(&self.table.quoted, it))?;
        let Some(Row(row)) = rows.pop() else { return Ok(()) };
        while self.moved.iter().map(|it| it.bytes).sum::<usize>() > MOVED_BYTES {
            self.moved.pop_front();
        }
        let bytes = 1024 + row.iter().flatten().map(|it| it.len()).sum::<usize>();
        let names = self.table.columns.iter().map(|it| it.name.clone());
        let cells = names.zip(row.iter().map(|it| it.as_deref().map(str::to_owned))).collect();
        self.moved.push_back(Moved { key: key_json(key), cells, bytes });
        Ok(())
    }

    pub(super) async fn flush(&mut self, db: &mut Connection) -> Result<()> {
        self.send_part(db, 1).await?;
        finish_part(db).await?;
        for group in std::mem::take(&mut self.batch).groups {
            self.write(db, &group).await.map_err(|error| blame(&self.table.quoted, error))?;
        }
        Ok(())
    }

    async fn write(&mut self, db: &mut Connection, group: &Group) -> DbResult<()> {
        let statement = Statement { table: &self.table, shape: &group.shape };
        if self.table.accepts_copy && group.shape.verb == Verb::Insert {
            return db.copy_in(&statement.copy(), &group.text()).await;
        }
        if self.table.accepts_copy && group.shape.verb == Verb::Upsert && group.len() >= COPY_ROWS {
            self.conflicts += 1;
            if self.conflicts.is_power_of_two() {
                // Without rows, the upsert proves that an index will reject existing keys.
                db.query(&statement.write(), &vec!["{}"; group.shape.columns.len()]).await?;
                match db
                    .copy_in(&format!("SAVEPOINT copy; {}", statement.copy()), &group.text())
                    .await
                {
                    Ok(()) => {
                        self.conflicts = 0;
                        return Ok(());
                    }
                    Err(error) if error.is(&["23"]) => db.run("ROLLBACK TO copy").await?,
                    Err(error) => return Err(error),
                };
            }
        }
        let rows = execute(db, &statement.write(), group).await?;
        if group.shape.verb == Verb::DeleteOne && rows.is_empty() {
            return Err(DbError::new(
                "P0002",
                "the event has no key, and no row equals its `before`",
            ));
        }
        Ok(())
    }
}

/// Waits for the part that a writer has sent ahead.
pub(super) async fn finish_part(db: &mut Connection) -> Result<()> {
    db.finish_copy().await.map_err(|error| blame("COPY", error))
}

/// The key's cells in the table's order, because JSON's fields may come in any.
fn key_text<'a>(shape: &Shape, line: &'a str) -> Cow<'a, str> {
    let mut texts = line.split(['\t', '\n']);
    if shape.keys == 1 {
        return texts.next().unwrap_or_default().into();
    }
    let cells = shape.columns.iter().zip(texts).take(shape.keys);
    let mut cells: Vec<_> = cells.collect();
    cells.sort_unstable();
    cells.into_iter().flat_map(|(_, cell)| [cell, "\t"]).collect()
}

fn moved_value<'a>(
    moved: &'a VecDeque<Moved>,
    key: &Data,
    column: &str,
) -> Result<Option<&'a str>> {
    let key = key_json(key);
    let row = moved.iter().rfind(|it| it.key == key);
    let cell = row.and_then(|row| row.cells.iter().find(|it| it.0 == column));
    cell.map(|it| it.1.as_deref()).ok_or_else(|| {
        Error::bad_record(format!(
            "the row's key has changed, and the event lacks its large value of {column}: \
             give the captured table REPLICA IDENTITY FULL"
        ))
    })
}

async fn execute(db: &mut Connection, sql: &str, group: &Group) -> DbResult<Vec<Row>> {
    db.start_query(sql, group.arrays().iter().map(|it| Some(it.as_str())))?;
    db.rows().await
}
