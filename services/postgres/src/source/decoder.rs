//! Turns the messages of `pgoutput` into events, for the rows that the topics cover.

use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};

use ottla_connect::{Error, Result, Text};
use pg_walstream::protocol::{ColumnData, LogicalReplicationMessage as Message, TupleData};

use super::catalog::{Attribute, Relation};
use super::column::Cell;
use super::events::Events;
use super::order::Order;
use super::publication::label;
use super::slot::EPOCH_MICROS;
use super::state::{Coverage, Partial};
use super::table::Table;
use super::task::Task;

struct Known {
    relation: Relation,
    /// `None` if the table is not captured.
    table: Option<Table>,
    /// The labels of enums that the table has been reloaded for.
    labels: BTreeSet<String>,
    /// Whether its names have been compared with those of the hidden columns.
    is_reviewed: bool,
}

struct Change {
    op: &'static str,
    old: Option<Vec<Cell>>,
    new: Option<Vec<Cell>>,
}

pub(super) struct Decoder<'a> {
    pub(super) events: Events,
    /// The open transaction, and how many of its changes have arrived.
    pub(super) transaction: Option<Partial>,
    /// The order of the cursor's table.
    order: Option<&'a Order>,
    relations: BTreeMap<u32, Known>,
    /// The last relation that was described since the previous change.
    described: Option<u32>,
    /// Whether the current change was sent before a restart. It still counts in its transaction.
    is_replay: bool,
}

fn cells(tuple: &TupleData) -> Vec<Cell> {
    let cell = |column: &ColumnData| match column.data_type {
        b'n' => Cell::Null,
        b'u' => Cell::Unchanged,
        _ => Cell::Text(Text::lossy(column.raw_bytes())),
    };
    tuple.columns.iter().map(cell).collect()
}

impl<'a> Decoder<'a> {
    pub(super) fn new(task: &Task<'_>, order: Option<&'a Order>) -> Self {
        let mut events = Events::new(task.settings);
        events.moment.previous_commit = Some(task.state.position.lsn);
        Self {
            events,
            transaction: None,
            order,
            relations: BTreeMap::new(),
            described: None,
            is_replay: false,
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

    async fn describe(&mut self, task: &mut Task<'_>, relation: Relation) -> Result<()> {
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
        self.relations
            .insert(oid, Known { relation, table, labels: BTreeSet::new(), is_reviewed: false });
        self.described = Some(oid);
        Ok(())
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
        let Known { relation, table, labels, .. } =
            self.relations.get_mut(&oid).ok_or_else(undescribed)?;
        let Some(table) = table else { return Ok(()) };
        change.complete(relation);
        if task.state.coverage(oid) == Some(Coverage::Missing) {
            let Some(order) = self.order.filter(|_| !self.is_replay) else { return Ok(()) };
            if !Box::pin(change.restrict(task, relation, order)).await? {
                return Ok(());
            }
        }
        if let Some(label) = change.new.as_ref().and_then(|row| table.unlisted_label(row))
            && table.conflict.is_none()
            && labels.insert(label.to_owned())
        {
            *table = Box::pin(Table::load(&mut task.db, relation, task.settings)).await?;
        }
        match self.events.change(table, change.op, change.old.as_deref(), change.new.as_deref()) {
            Err(error) if !self.is_replay => task.context.reject(error),
            _ => Ok(()),
        }
    }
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

    /// Keeps the part of the change that concerns rows up to the cursor, and says if there is one.
    async fn restrict(
        &mut self,
        task: &mut Task<'_>,
        relation: &Relation,
        order: &Order,
    ) -> Result<bool> {
        let cursor = task.state.position.cursor.as_mut();
        let Some(cursor) = cursor.filter(|it| it.table == relation.oid) else { return Ok(false) };
        let mut covered = [None; 2];
        for (index, row) in [&self.old, &self.new].into_iter().enumerate() {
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
                        return Ok(true);
                    }
                });
        }
        match covered {
            [None, None] => cursor.copies = 0,
            [Some(true), Some(false)] => (self.op, self.new) = ("d", None),
            // The row moves behind the cursor, and neither the topic nor the log has all of it.
            [Some(false), Some(true)]
                if self.new.iter().flatten().any(|it| *it == Cell::Unchanged) =>
            {
                task.state.abandon_cursor();
                return Ok(false);
            }
            [Some(false), Some(true)] => (self.op, self.old) = ("c", None),
            _ => return Ok(covered.contains(&Some(true))),
        }
        Ok(true)
    }
}
