//! Turns the messages of `pgoutput` into events, for the rows that the topics cover.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_connect::{Error, Result, Text};
use pg_walstream::protocol::{ColumnData, LogicalReplicationMessage as Message, TupleData};
use tokio::time::Instant;

use super::catalog::{Attribute, Relation};
use super::column::Cell;
use super::definitions;
use super::events::Events;
use super::order::Order;
use super::publication::label;
use super::shape::{self, Migration, Shape};
use super::signal;
use super::slot::EPOCH_MICROS;
use super::state::{Coverage, Partial};
use super::table::Table;
use super::task::Task;

/// Whether the transaction `$1` has run DDL, and has not ended yet for other sessions.
const HIDES_DDL: &str = "
    SELECT FROM pg_locks WHERE mode = 'AccessExclusiveLock' AND virtualtransaction IN (
        SELECT virtualtransaction FROM pg_locks
        WHERE transactionid = $1::xid AND mode = 'ExclusiveLock')";
/// How long to wait for such a transaction. It may in turn wait for this source, if
/// `synchronous_standby_names` names that.
const MAX_DDL_WAIT: Duration = Duration::from_secs(10);
const DDL_POLL_INTERVAL: Duration = Duration::from_millis(10);

struct Known {
    relation: Relation,
    /// `None` if the table is not captured.
    table: Option<Table>,
    /// The labels of enums that the table has been reloaded for.
    labels: BTreeSet<String>,
    /// Whether its names have been compared with those of the hidden columns.
    is_reviewed: bool,
    /// Whether it has been compared with what its topic holds.
    is_compared: bool,
    label: u32,
}

struct Change {
    op: &'static str,
    old: Option<Vec<Cell>>,
    new: Option<Vec<Cell>>,
}

pub(super) struct Decoder {
    pub(super) events: Events,
    /// The open transaction, and how many of its changes have arrived.
    pub(super) transaction: Option<Partial>,
    relations: BTreeMap<u32, Known>,
    /// The last relation that was described since the previous change.
    described: Option<u32>,
    /// Whether the current change was sent before a restart. It still counts in its transaction.
    is_replay: bool,
    /// The open transaction's id, until the catalog is known to show its DDL.
    unconfirmed_xid: Option<u32>,
}

fn cells(tuple: &TupleData) -> Vec<Cell> {
    let cell = |column: &ColumnData| match column.data_type {
        b'n' => Cell::Null,
        b'u' => Cell::Unchanged,
        _ => Cell::Text(Text::lossy(column.raw_bytes())),
    };
    tuple.columns.iter().map(cell).collect()
}

impl Decoder {
    pub(super) fn new(task: &Task<'_>) -> Self {
        Self {
            events: Events::new(task.settings),
            transaction: None,
            relations: BTreeMap::new(),
            described: None,
            is_replay: false,
            unconfirmed_xid: None,
        }
    }

    /// Adds the message's events, and moves the position past it.
    pub(super) async fn apply(
        &mut self,
        task: &mut Task<'_>,
        lsn: u64,
        message: &Message,
    ) -> Result<()> {
        let (moment, position) = (&mut self.events.moment, &mut task.state.position);
        moment.lsn = lsn;
        match message {
            Message::Begin { final_lsn, timestamp, xid } => {
                moment.micros = timestamp.saturating_add(EPOCH_MICROS);
                (moment.xid, moment.commit_lsn) = (Some((*xid).into()), *final_lsn);
                self.transaction = Some(Partial { commit_lsn: *final_lsn, changes: 0 });
                self.unconfirmed_xid = Some(*xid);
                position.history.commit_lsn = *final_lsn;
                position.history.commit_time = Some(*timestamp);
            }
            Message::Origin { origin_lsn, origin_name } => {
                moment.origin = Some(origin_name.as_str().into());
                moment.origin_lsn = Some(*origin_lsn as i64);
            }
            Message::Commit { end_lsn, .. } => {
                (position.lsn, position.partial, self.transaction) = (*end_lsn, None, None);
                self.events.commit(*end_lsn);
            }
            Message::Relation {
                relation_id,
                namespace,
                relation_name,
                replica_identity,
                columns,
            } => {
                let attributes = columns.iter().map(|it| Attribute {
                    name: it.name.to_string(),
                    type_id: it.type_id,
                    modifier: it.type_modifier,
                    is_identity: it.is_key(),
                });
                let relation = Relation {
                    oid: *relation_id,
                    schema: namespace.to_string(),
                    name: relation_name.to_string(),
                    has_default_identity: *replica_identity == b'd',
                    attributes: attributes.collect(),
                };
                Box::pin(self.describe(task, relation)).await?;
            }
            Message::Type { .. } => {}
            _ => {
                self.count(task, lsn);
                self.data(task, message).await?;
                if self.is_replay {
                    self.events.records.clear();
                }
            }
        }
        Ok(())
    }

    fn count(&mut self, task: &mut Task<'_>, lsn: u64) {
        let position = &mut task.state.position;
        let Some(open) = &mut self.transaction else {
            (position.lsn, self.is_replay) = (position.lsn.max(lsn), false);
            return;
        };
        open.changes += 1;
        let sent = position.partial.filter(|it| it.commit_lsn == open.commit_lsn);
        self.is_replay = sent.is_some_and(|it| open.changes <= it.changes);
        if !self.is_replay {
            position.partial = Some(*open);
        }
    }

    /// Waits until the catalog shows the DDL of the open transaction. A commit is streamed as soon
    /// as it is flushed, and becomes visible later, especially with a synchronous standby.
    async fn await_catalog(&mut self, task: &mut Task<'_>) -> Result<()> {
        let Some(xid) = self.unconfirmed_xid.take() else { return Ok(()) };
        let deadline = Instant::now() + MAX_DDL_WAIT;
        while !task.db.query(HIDES_DDL, &[&xid.to_string()]).await?.is_empty() {
            if Instant::now() >= deadline {
                tracing::warn!(
                    xid,
                    "a committed migration still waits for a synchronous standby; sending its \
                     changes, which a copy may not be able to apply"
                );
                break;
            }
            tokio::time::sleep(DDL_POLL_INTERVAL).await;
        }
        Ok(())
    }

    async fn describe(&mut self, task: &mut Task<'_>, relation: Relation) -> Result<()> {
        self.await_catalog(task).await?;
        let (settings, oid) = (task.settings, relation.oid);
        let table = match settings.captures(&relation.schema, &relation.name) {
            true => Some(Table::load(&mut task.db, &relation, settings).await?),
            false => None,
        };
        let label = label(&relation.schema, &relation.name);
        if task
            .state
            .position
            .cursor
            .as_ref()
            .is_some_and(|it| it.table == oid && it.label != label)
        {
            task.state.abandon_cursor();
        }
        let complete = Coverage::Complete(label);
        let coverage = match task.state.coverage(oid) {
            _ if table.is_none() => Coverage::Missing,
            Some(Coverage::Stale) => Coverage::Stale,
            _ if !settings.snapshots(&relation.schema, &relation.name) => complete,
            None if task.publication.may_be_born(&mut task.db, oid).await? => complete,
            None | Some(Coverage::Missing) => Coverage::Missing,
            Some(known) if known == complete => complete,
            // The table's earlier rows are in the topic of another name.
            Some(Coverage::Complete(_)) => Coverage::Stale,
        };
        task.state.cover(oid, coverage);
        self.relations.insert(
            oid,
            Known {
                relation,
                table,
                labels: BTreeSet::new(),
                is_reviewed: false,
                is_compared: false,
                label,
            },
        );
        self.described = Some(oid);
        Ok(())
    }

    /// Makes the table's next change look for a migration again, because a snapshot replaces what
    /// the topic holds. An enum's label may have been renamed after the snapshot's LSN: its rows
    /// then have the new label before the changes do, and `pgoutput` sends no new description.
    pub(super) fn forget_comparison(&mut self, table: u32) {
        if let Some(known) = self.relations.get_mut(&table) {
            known.is_compared = false;
            known.labels.clear();
        }
    }

    /// Frees the descriptions of dropped tables.
    pub(super) fn forget_dropped(&mut self, task: &Task<'_>) {
        // Under their root, partitions are described but not listed.
        if !task.publication.via_root {
            self.relations.retain(|oid, _| task.state.coverage(*oid).is_some());
        }
    }

    async fn data(&mut self, task: &mut Task<'_>, message: &Message) -> Result<()> {
        let (oids, op, old, new) = match message {
            Message::Insert { relation_id, tuple } => {
                (std::slice::from_ref(relation_id), "c", None, Some(tuple))
            }
            Message::Update { relation_id, old_tuple, new_tuple, .. } => {
                (std::slice::from_ref(relation_id), "u", old_tuple.as_ref(), Some(new_tuple))
            }
            Message::Delete { relation_id, old_tuple, .. } => {
                (std::slice::from_ref(relation_id), "d", Some(old_tuple), None)
            }
            Message::Truncate { relation_ids, .. } => (relation_ids.as_slice(), "t", None, None),
            Message::Message { prefix, content, .. } => {
                if task.settings.messages.allows(prefix) {
                    self.events.message(prefix, content.clone());
                }
                return Ok(());
            }
            _ => return Err(Error::fatal("pgoutput sent a message of a later protocol version")),
        };
        // Before a partition's first change, `pgoutput` describes its root and then itself.
        let partition = self.described.take().filter(|it| op != "t" && !oids.contains(it));
        for oid in oids {
            if task.publication.via_root
                && self.relations.get(oid).is_some_and(|it| it.table.is_some())
            {
                if let Some(partition) = partition {
                    task.state.partitions.note_change(*oid, partition);
                } else if let ("t", Some(xid)) = (op, self.events.moment.xid) {
                    Box::pin(self.await_catalog(task)).await?;
                    Box::pin(task.state.partitions.note_truncate(&mut task.db, *oid, xid)).await?;
                }
            }
            if task.settings.hides_columns()
                && self.relations.get(oid).is_some_and(|it| !it.is_reviewed)
            {
                Box::pin(self.review_names(task, *oid, partition)).await?;
            }
            self.change(task, *oid, Change { op, old: old.map(cells), new: new.map(cells) })
                .await?;
        }
        Ok(())
    }

    async fn review_names(
        &mut self,
        task: &mut Task<'_>,
        oid: u32,
        partition: Option<u32>,
    ) -> Result<()> {
        let mut exposure = None;
        if let Some(top) = self.relations.get(&oid).filter(|it| it.table.is_some()) {
            let (hidden, db) = (&mut task.state.hidden, &mut task.db);
            for part in partition.and_then(|it| self.relations.get(&it)).into_iter().chain([top]) {
                let found = hidden.review_logged(db, task.settings, &part.relation, &top.relation);
                exposure = found.await?.or(exposure);
            }
        }
        if let Some(Known { table, is_reviewed, .. }) = self.relations.get_mut(&oid) {
            *is_reviewed = true;
            if let Some(table) = table {
                table.conflict = exposure.or(table.conflict.take());
            }
        }
        Ok(())
    }

    async fn change(&mut self, task: &mut Task<'_>, oid: u32, mut change: Change) -> Result<()> {
        let undescribed = || Error::retriable("pgoutput sent a change of an unknown table");
        let known = self.relations.get_mut(&oid).ok_or_else(undescribed)?;
        if known.table.is_none() {
            return Ok(());
        }
        let relation = &known.relation;
        change.complete(relation);
        if task.settings.is_signal_table(&relation.schema, &relation.name)
            && let ("c", Some(row), false) = (change.op, &change.new, self.is_replay)
        {
            Box::pin(signal::read_row(task, relation, row)).await?;
        }
        if change.op == "t" && !self.is_replay {
            task.state.restart_shape(oid, Shape::logged(relation));
        }
        let is_copied = task.settings.sends_definitions;
        let unlisted = |table: &Table| {
            change
                .new
                .iter()
                .chain(&change.old)
                .find_map(|row| table.unlisted_label(row, is_copied))
        };
        if let Some(table) = known.table.as_mut().filter(|it| it.conflict.is_none())
            && unlisted(table).is_some_and(|label| known.labels.insert(label))
        {
            *table = Box::pin(Table::load(&mut task.db, relation, task.settings)).await?;
            // The value may be a renamed one, which other rows have too.
            known.is_compared = false;
            // The label has been renamed since, or by a commit that the catalog does not show yet.
            if unlisted(table).is_some()
                && task.settings.follows_migrations(&relation.schema, &relation.name)
            {
                task.state.invalidate(oid);
            }
        }
        if !std::mem::replace(&mut known.is_compared, true) {
            Box::pin(known.compare(task, &mut self.events)).await?;
        }
        let Known { relation, table: Some(table), label, .. } = known else {
            return Ok(());
        };
        let coverage = task.state.coverage(oid);
        let Split { covered, mut uncovered } = match coverage {
            None | Some(Coverage::Complete(_)) => Split { covered: Some(change), uncovered: None },
            _ => match task.order.clone().filter(|_| !self.is_replay) {
                Some(order) => Box::pin(change.split(task, relation, &order)).await?,
                None => Split { covered: None, uncovered: Some(change) },
            },
        };
        uncovered.take_if(|_| task.state.coverage(oid) == Some(Coverage::Missing));
        let mut halves = [(&covered, false), (&uncovered, true)];
        if uncovered.as_ref().is_some_and(|it| it.op == "d") {
            halves.reverse();
        }
        for (half, is_stale) in halves {
            let Some(Change { op, old, new }) = half else { continue };
            if self.events.skips(op) {
                continue;
            }
            table.generation = task.state.topics.note_record(*label, oid);
            table.is_stale = is_stale;
            match self.events.change(table, op, old.as_deref(), new.as_deref()) {
                Err(error) if !self.is_replay => task.context.reject(error)?,
                _ => {}
            }
        }
        Ok(())
    }
}

impl Known {
    /// Before the first change with this description, notices a new table or a migration.
    async fn compare(&mut self, task: &mut Task<'_>, events: &mut Events) -> Result<()> {
        let Relation { oid, schema, name, .. } = &self.relation;
        let Some(table) = &mut self.table else { return Ok(()) };
        definitions::send_enums(task, events, table).await?;
        let follows_migrations = task.settings.follows_migrations(schema, name);
        let state = &mut task.state;
        if state.topics.get(self.label).is_some_and(|it| it.table == *oid) {
            if !follows_migrations {
                return Ok(());
            }
            let found = shape::definitions(&mut task.db, &task.publication, [*oid].into_iter());
            let migration = match found.await?.get(oid) {
                Some(definition) => state.migration(*oid, definition),
                // The table has been dropped since, so nothing shows that it had kept its key.
                None => table.has_key().then_some(Migration::Altered),
            };
            match migration {
                // A copy can apply such changes by their key until the next review.
                Some(Migration::Extended) if table.has_key() => {}
                Some(_) => state.invalidate(*oid),
                None => {}
            }
        } else if matches!(state.coverage(*oid), Some(Coverage::Complete(_))) {
            state.restart_shape(*oid, Shape::logged(&self.relation));
            // Any records of the topic are those of an earlier table of this name.
            if !follows_migrations {
                state.topics.note_gap(self.label);
            } else if state.topics.start_generation(self.label, *oid, events.now_ms)
                && events.announces_generations()
            {
                table.generation = state.topics.note_record(self.label, *oid);
                events.start_generation(table)?;
            }
        }
        Ok(())
    }
}

/// The parts of a change that concern rows up to a snapshot's cursor, and rows after it.
struct Split {
    covered: Option<Change>,
    uncovered: Option<Change>,
}

impl Change {
    /// Tells unlogged old values from nulls, and takes unchanged values from the old row.
    fn complete(&mut self, relation: &Relation) {
        let Some(old) = &mut self.old else { return };
        for (cell, attribute) in old.iter_mut().zip(&relation.attributes) {
            if !attribute.is_identity && *cell == Cell::Null {
                *cell = Cell::Unlogged;
            }
        }
        for (new, old) in self.new.iter_mut().flatten().zip(old) {
            if *new == Cell::Unchanged && old.text().is_some() {
                new.clone_from(old);
            }
        }
    }

    async fn split(self, task: &mut Task<'_>, relation: &Relation, order: &Order) -> Result<Split> {
        let uncovered = |change: Self| Split { covered: None, uncovered: Some(change) };
        let cursor = task.state.position.cursor.as_mut();
        let Some(cursor) = cursor.filter(|it| it.table == relation.oid) else {
            return Ok(uncovered(self));
        };
        let mut covered = [None; 2];
        for (index, row) in [&self.old, &self.new].iter().enumerate() {
            let Some(row) = row else { continue };
            covered[index] =
                Some(match order.compare(&mut task.db, relation, row, cursor).await? {
                    // Among equal rows, a removed one counts as sent, and an added one does not.
                    Some(Ordering::Equal) if order.is_hashed => {
                        let was_sent = index == 0 && cursor.copies > 0;
                        cursor.copies -= u64::from(was_sent);
                        was_sent
                    }
                    Some(place) => place.is_le(),
                    None => {
                        task.state.abandon_cursor();
                        return Ok(uncovered(self));
                    }
                });
        }
        let delete = |old| Some(Self { op: "d", old, new: None });
        let create = |new| Some(Self { op: "c", old: None, new });
        Ok(match covered {
            [None, None] => {
                cursor.copies = 0;
                Split { covered: Some(self), uncovered: None }
            }
            [Some(true), Some(false)] => {
                Split { covered: delete(self.old), uncovered: create(self.new) }
            }
            // The row moves behind the cursor, and neither the topic nor the log has all of it.
            [Some(false), Some(true)]
                if self.new.iter().flatten().any(|it| *it == Cell::Unchanged) =>
            {
                task.state.abandon_cursor();
                uncovered(self)
            }
            [Some(false), Some(true)] => {
                Split { covered: create(self.new), uncovered: delete(self.old) }
            }
            _ if covered.contains(&Some(true)) => Split { covered: Some(self), uncovered: None },
            _ => uncovered(self),
        })
    }
}
