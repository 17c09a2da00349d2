//! The source's offsets. They state one invariant: the topics hold the *covered* rows of the
//! database as they were at the *position*.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ottla_connect::{Error, Result, SourceContext};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::hidden::Hidden;
use super::history::History;
use super::partitions::Partitions;
use super::publication::Listed;
use super::route::{Part, Route};
use super::shape::{Definition, Migration, Shape};
use super::signal::Handled;
use super::topics::Topics;

#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Position {
    /// Every transaction that committed before this LSN has been sent; 0 before the first start.
    pub(super) lsn: u64,
    /// The system identifier of the database cluster. Debezium's offsets have none.
    pub(super) system: String,
    #[serde(flatten)]
    pub(super) history: History,
    #[serde(flatten)]
    pub(super) signals: Handled,
    /// Whether the first snapshot is over. Later ones take turns with the stream.
    pub(super) has_streamed: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) partial: Option<Partial>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) cursor: Option<Cursor>,
    /// Set at the end of `snapshot.mode=initial_only`.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(super) finished: bool,
}

/// How much of the next transaction has been sent. Changes are counted, because the rows of one
/// `COPY` share an LSN.
#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) struct Partial {
    pub(super) commit_lsn: u64,
    pub(super) changes: u64,
}

/// The last row that an unfinished snapshot of a table has sent.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Cursor {
    pub(super) table: u32,
    /// The fingerprint of the table's name.
    pub(super) label: u32,
    /// Describes the rows and their order, to notice that DDL has changed either.
    pub(super) order: String,
    pub(super) key: Vec<String>,
    /// The sent rows with this key. Only a table without a primary key has several.
    pub(super) copies: u64,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub(super) enum Coverage {
    /// Changes are dropped, because a snapshot will contain them.
    Missing,
    /// Changes are sent, and a snapshot is due in any `snapshot.mode`.
    Stale,
    /// Changes are sent. The topic of the name with this fingerprint has the rows of all parts
    /// whose routes are known.
    #[serde(untagged)]
    Complete(u32),
}

pub(super) struct State {
    pub(super) position: Position,
    pub(super) hidden: Hidden,
    pub(super) topics: Topics,
    pub(super) partitions: Partitions,
    shapes: BTreeMap<u32, Shape>,
    tables: BTreeMap<u32, Coverage>,
    routes: BTreeMap<u32, Route>,
    tables_changed: bool,
    saved: Position,
    prefix: String,
    /// The numbers and LSNs of the checkpoints that may not be committed yet.
    checkpoints: VecDeque<(u64, u64)>,
    committed_lsn: u64,
}

/// Debezium's source partition.
fn position_key(prefix: &str) -> Value {
    json!({ "server": prefix })
}

/// The lists are long and rarely change, so each has a partition of its own.
fn list_key(prefix: &str, list: &str) -> Value {
    json!({ "server": prefix, "part": list })
}

impl State {
    pub(super) fn load(context: &SourceContext, prefix: &str) -> Result<Self> {
        let unreadable = |error| Error::fatal(format!("reset the unreadable offsets: {error}"));
        let none = json!({});
        let stored = context.offset(&position_key(prefix)).unwrap_or(&none);
        let mut position = Position::deserialize(stored).map_err(unreadable)?;
        // Debezium's `lsn` may lie inside a transaction, and its snapshots cannot be resumed.
        position.lsn = stored["lsn_commit"].as_u64().unwrap_or(position.lsn);
        let has_ended =
            stored["last_snapshot_record"] == true || stored["snapshot_completed"] == true;
        if stored.get("snapshot").is_some_and(|it| it != false) && !has_ended {
            position.lsn = 0;
        }
        let list = |name| {
            context.offset(&list_key(prefix, name)).filter(|_| position.lsn != 0).unwrap_or(&none)
        };
        let tables: BTreeMap<u32, Coverage> =
            BTreeMap::deserialize(list("tables")).map_err(unreadable)?;
        let mut topics = Topics::deserialize(list("topics")).map_err(unreadable)?;
        // Earlier releases did not note which topics have records.
        if context.offset(&list_key(prefix, "topics")).is_none() {
            for (table, coverage) in &tables {
                if let Coverage::Complete(label) = coverage {
                    topics.note_record(*label, *table);
                }
            }
        }
        Ok(Self {
            tables,
            topics,
            shapes: BTreeMap::deserialize(list("shapes")).map_err(unreadable)?,
            routes: BTreeMap::deserialize(list("routes")).map_err(unreadable)?,
            hidden: Hidden::deserialize(list("hidden")).map_err(unreadable)?,
            partitions: Partitions::deserialize(list("partitions")).map_err(unreadable)?,
            tables_changed: false,
            saved: position.clone(),
            prefix: prefix.to_owned(),
            checkpoints: VecDeque::new(),
            committed_lsn: position.lsn,
            position,
        })
    }

    /// Starts again at `position`, with nothing covered.
    pub(super) fn reset(&mut self, position: Position) {
        self.tables.clear();
        self.routes.clear();
        self.shapes.clear();
        self.partitions = Partitions::default();
        self.partitions.has_changed = true;
        self.checkpoints.clear();
        self.topics.has_changed = true;
        (self.position, self.committed_lsn, self.tables_changed) = (position, 0, true);
    }

    pub(super) fn coverage(&self, table: u32) -> Option<Coverage> {
        self.tables.get(&table).copied()
    }

    pub(super) fn cover(&mut self, table: u32, coverage: Coverage) {
        self.tables_changed |= self.tables.insert(table, coverage) != Some(coverage);
    }

    /// Notes that the topics have all rows of `table`.
    pub(super) fn complete(&mut self, table: &Listed) {
        self.cover(table.oid, Coverage::Complete(table.label()));
        table.parts.iter().for_each(|it| self.follow(it));
        self.set_shape(table.oid, table.definition.shape());
    }

    /// Makes a snapshot of the whole table due, from its first row on.
    pub(super) fn invalidate(&mut self, table: u32) {
        self.position.cursor.take_if(|it| it.table == table);
        self.cover(table, Coverage::Stale);
    }

    pub(super) fn set_shape(&mut self, table: u32, shape: Shape) {
        self.tables_changed |= self.shapes.insert(table, shape) != Some(shape);
    }

    /// Notes that the table has no rows from before it had the columns of `logged`.
    pub(super) fn restart_shape(&mut self, table: u32, logged: Shape) {
        if !self.shapes.get(&table).is_some_and(|it| it.has_columns_of(logged)) {
            self.set_shape(table, logged);
        }
    }

    /// How the rows of the table differ from those in its topic.
    pub(super) fn migration(&self, table: u32, definition: &Definition) -> Option<Migration> {
        definition.migration_since(*self.shapes.get(&table)?)
    }

    /// Notes the deletes that the stream cannot have carried, and accepts a harmless new shape.
    pub(super) fn compare(&mut self, table: &Listed, ignores_migrations: bool) {
        // The earlier route of an attached table led to another topic.
        for partition in self.partitions.added(table) {
            self.tables_changed |= self.routes.remove(&partition).is_some();
        }
        let has_returned = |part: &Part| {
            self.routes.get(&part.oid).is_some_and(|known| !part.route.has_links_of(*known))
        };
        if self.partitions.review(table) || table.parts.iter().any(has_returned) {
            self.topics.note_gap(table.label());
        }
        if ignores_migrations || self.migration(table.oid, &table.definition).is_none() {
            self.set_shape(table.oid, table.definition.shape());
        }
    }

    /// Notes that no row of `part` has bypassed the stream since its last snapshot.
    pub(super) fn follow(&mut self, part: &Part) {
        self.tables_changed |= self.routes.insert(part.oid, part.route) != Some(part.route);
    }

    /// The parts of `table` that need a snapshot.
    pub(super) fn due<'a>(&self, table: &'a Listed) -> Vec<&'a Part> {
        if table.follows_migrations && self.migration(table.oid, &table.definition).is_some() {
            return table.parts.iter().collect();
        }
        self.uncovered(table)
    }

    /// The parts of `table` that may have rows which its topic lacks.
    pub(super) fn uncovered<'a>(&self, table: &'a Listed) -> Vec<&'a Part> {
        let is_due = |part: &&Part| match self.coverage(table.oid) {
            Some(Coverage::Stale) => true,
            Some(Coverage::Missing) => table.wants_snapshot,
            Some(Coverage::Complete(_)) => {
                let known = self.routes.get(&part.oid);
                table.wants_snapshot && !known.is_some_and(|it| part.route.continues(*it))
            }
            None => false,
        };
        table.parts.iter().filter(is_due).collect()
    }

    /// Forgets the routes of all parts but those of `tables`.
    pub(super) fn retain_routes(&mut self, tables: &[Listed]) {
        let parts: BTreeSet<_> = tables.iter().flat_map(|it| &it.parts).map(|it| it.oid).collect();
        self.tables_changed |= self.routes.keys().any(|it| !parts.contains(it));
        self.routes.retain(|oid, _| parts.contains(oid));
    }

    pub(super) fn tables(&self) -> impl Iterator<Item = u32> {
        self.tables.keys().copied()
    }

    pub(super) fn forget(&mut self, table: u32) {
        self.tables_changed |= self.tables.remove(&table).is_some();
        self.shapes.remove(&table);
        self.partitions.forget(table);
    }

    /// Gives up resuming a table's snapshot. Its rows are all sent again.
    pub(super) fn abandon_cursor(&mut self) {
        if let Some(cursor) = self.position.cursor.take() {
            tracing::warn!(table = cursor.table, "the snapshot of a table cannot resume");
            self.cover(cursor.table, Coverage::Stale);
        }
    }

    /// Lets the runtime commit all that was sent, with these offsets.
    pub(super) async fn checkpoint(&mut self, context: &mut SourceContext) -> Result<u64> {
        if std::mem::take(&mut self.tables_changed) {
            context.set_offset(&list_key(&self.prefix, "tables"), json!(self.tables));
            context.set_offset(&list_key(&self.prefix, "routes"), json!(self.routes));
            context.set_offset(&list_key(&self.prefix, "shapes"), json!(self.shapes));
        }
        if std::mem::take(&mut self.topics.has_changed) {
            context.set_offset(&list_key(&self.prefix, "topics"), json!(self.topics));
        }
        if std::mem::take(&mut self.hidden.has_changed) {
            context.set_offset(&list_key(&self.prefix, "hidden"), json!(self.hidden));
        }
        if std::mem::take(&mut self.partitions.has_changed) {
            context.set_offset(&list_key(&self.prefix, "partitions"), json!(self.partitions));
        }
        if self.saved != self.position {
            self.saved.clone_from(&self.position);
            context.set_offset(&position_key(&self.prefix), json!(self.position));
        }
        let number = context.checkpoint().await?;
        if self.checkpoints.back().is_none_or(|(_, lsn)| *lsn != self.position.lsn) {
            self.checkpoints.push_back((number, self.position.lsn));
        }
        Ok(number)
    }

    pub(super) async fn commit(&mut self, context: &mut SourceContext) -> Result<()> {
        let number = self.checkpoint(context).await?;
        context.commits().reached(number).await;
        Ok(())
    }

    /// The LSN in the committed offsets. The slot never gets a higher one, so a slot that is ahead
    /// of the offsets proves that changes are missing.
    pub(super) fn committed_lsn(&mut self, context: &SourceContext) -> u64 {
        let latest = context.commits().latest();
        while let Some((_, lsn)) = self.checkpoints.pop_front_if(|(number, _)| *number <= latest) {
            self.committed_lsn = lsn;
        }
        self.committed_lsn
    }
}
