//! Sends the definitions of tables for a copy: with each snapshot, and after DDL that causes none.
//!
//! The catalog is ahead of the stream, so a definition waits until the stream has reached the LSN
//! at which it was first seen. Applying one twice changes nothing, so a new task sends all again.

use std::collections::BTreeMap;

use ottla_connect::{Record, Result};

use super::catalog::Relation;
use super::events::Events;
use super::publication::{Listed, Publication};
use super::route::fingerprint;
use super::scan::{self, ATTRIBUTES};
use super::settings::Settings;
use super::state::Coverage;
use super::table::Table;
use super::task::Task;
use crate::connection::Connection;
use crate::definition::{Partition, TableDefinition};
use crate::error::{DbError, DbResult};

const FLUSHED: &str = "SELECT CASE WHEN pg_is_in_recovery() THEN pg_last_wal_replay_lsn() \
    ELSE pg_current_wal_flush_lsn() END - '0/0'";

/// Without a table's OID, `pg_get_expr` takes no lock.
const PARENTS: &str = "
    SELECT p.oid, nspname, relname,
        (SELECT json_agg((attname, atttypid, atttypmod) ORDER BY attnum) FROM pg_attribute
            WHERE attrelid = p.oid AND attnum > 0 AND NOT attisdropped),
        (SELECT coalesce(json_object_agg(c.oid, pg_get_expr(c.relpartbound, 0)), '{}')
            FROM pg_inherits JOIN pg_class c ON c.oid = inhrelid WHERE inhparent = p.oid)
    FROM pg_class p JOIN pg_namespace n ON n.oid = relnamespace
    WHERE relkind = 'p' AND relpersistence = 'p' ORDER BY nspname, relname";

/// A partitioned table whose partitions have topics of their own.
pub(super) struct Parent {
    oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    partitions: Vec<Partition>,
    fingerprint: u32,
}

/// The captured parents. `tables` are the other captured tables.
pub(super) async fn parents(
    db: &mut Connection,
    publication: &Publication,
    settings: &Settings,
    tables: &[Listed],
) -> DbResult<Vec<Parent>> {
    if publication.via_root {
        return Ok(Vec::new());
    }
    let mut rows = db.query(PARENTS, &[]).await?;
    rows.retain(|row| settings.captures(row.text(1), row.text(2)));
    let leaves = tables.iter().filter(|it| it.is_published);
    let mut names = BTreeMap::from_iter(leaves.map(|it| (it.oid, [&*it.schema, &*it.name])));
    names.extend(rows.iter().map(|row| (row.number::<u32>(0), [row.text(1), row.text(2)])));
    let mut parents = Vec::new();
    for row in &rows {
        let bounds: BTreeMap<u32, String> =
            serde_json::from_str(row.text(4)).map_err(|_| DbError::malformed())?;
        let has_partitions = !bounds.is_empty();
        let partitions = Vec::from_iter(bounds.into_iter().filter_map(|(oid, bound)| {
            let [schema, name] = names.get(&oid)?.map(str::to_owned);
            Some(Partition { topic: settings.table_topic(&schema, &name), schema, name, bound })
        }));
        // An empty table in the copy would hide that none of its rows are captured.
        if partitions.is_empty() && (has_partitions || !publication.adds_tables) {
            continue;
        }
        let text = serde_json::json!([row.text(1), row.text(2), row.text(3), partitions]);
        parents.push(Parent {
            oid: row.number(0),
            schema: row.text(1).to_owned(),
            name: row.text(2).to_owned(),
            partitions,
            fingerprint: fingerprint(&text.to_string()),
        });
    }
    Ok(parents)
}

impl Parent {
    /// Its definition, with the columns that the changes of all its partitions have.
    pub(super) async fn event(
        &self,
        db: &mut Connection,
        settings: &Settings,
        events: &Events,
    ) -> DbResult<Record> {
        let mut rows = db.query(ATTRIBUTES, &[&self.oid.to_string()]).await?;
        rows.retain(|row| {
            let path = |it: &Partition| format!("{}.{}.{}", it.schema, it.name, row.text(0));
            (row.flag(4) || db.version >= 180_000 && row.flag(6))
                && self.partitions.iter().all(|it| settings.columns.allows(&path(it)))
        });
        let relation = Relation {
            oid: self.oid,
            schema: self.schema.clone(),
            name: self.name.clone(),
            has_default_identity: false,
            attributes: scan::attributes(&rows),
        };
        let table = Table::load(db, &relation, settings).await?;
        let partitions = Some(self.partitions.clone());
        Ok(events.definition(&table, &TableDefinition { partitions, ..TableDefinition::default() }))
    }
}

struct Seen {
    fingerprint: u32,
    /// The LSN that it waits for; `None` once it is sent.
    due_at: Option<u64>,
}

/// The latest definition of each table, by its OID.
#[derive(Default)]
pub(super) struct Definitions(BTreeMap<u32, Seen>);

fn fingerprint_of(table: &Listed) -> u32 {
    table.definition.fingerprint() ^ table.label()
}

impl Definitions {
    pub(super) fn note_sent(&mut self, table: &Listed) {
        self.0.insert(table.oid, Seen { fingerprint: fingerprint_of(table), due_at: None });
    }

    /// Notes the fingerprints that all tables have at `lsn`.
    fn observe(&mut self, fingerprints: impl Iterator<Item = (u32, u32)>, lsn: u64) {
        let mut known = std::mem::take(&mut self.0);
        for (table, fingerprint) in fingerprints {
            let same = known.remove(&table).filter(|it| it.fingerprint == fingerprint);
            self.0.insert(table, same.unwrap_or(Seen { fingerprint, due_at: Some(lsn) }));
        }
    }

    fn is_pending(&self, table: u32) -> bool {
        self.0.get(&table).is_some_and(|it| it.due_at.is_some())
    }

    fn take_due(&mut self, table: u32, lsn: u64) -> bool {
        self.0.get_mut(&table).is_some_and(|it| it.due_at.take_if(|due| *due <= lsn).is_some())
    }
}

/// Whether the topic of a table gets definitions. Until it does, they stay due.
pub(super) fn are_wanted(task: &Task<'_>, schema: &str, table: &str) -> bool {
    let settings = task.settings;
    let has_sink =
        || task.context.has_sink(&settings.table_topic(schema, table), "schema.evolution", "full");
    settings.sends_definitions && (!settings.definitions_need_sink || has_sink())
}

/// Sends the labels of a table's enums, ahead of a row that may use a new one.
pub(super) async fn send_enums(task: &mut Task<'_>, events: &Events, table: &Table) -> Result<()> {
    let definition = TableDefinition { has_only_enums: true, ..table.definition() };
    if !definition.enums.is_empty() && are_wanted(task, &table.schema, &table.name) {
        task.context.send_unless_compacted(events.definition(table, &definition)).await?;
    }
    Ok(())
}

/// Sends what is due for the captured `tables` and their parents.
pub(super) async fn review(task: &mut Task<'_>, tables: &[Listed]) -> Result<()> {
    let settings = task.settings;
    let parents = parents(&mut task.db, &task.publication, settings, tables).await?;
    let flushed = task.db.query_row(FLUSHED, &[]).await?.number(0);
    let fingerprints = tables.iter().map(|it| (it.oid, fingerprint_of(it)));
    task.definitions
        .observe(fingerprints.chain(parents.iter().map(|it| (it.oid, it.fingerprint))), flushed);
    let lsn = task.state.position.lsn;
    let mut events = Events::new(settings);
    events.moment.lsn = lsn;
    events.moment.micros = events.now_ms * 1000;
    for listed in tables.iter().filter(|it| it.is_published && !it.is_locked) {
        if task.state.coverage(listed.oid) != Some(Coverage::Complete(listed.label()))
            || settings.is_signal_table(&listed.schema, &listed.name)
            || !task.state.due(listed).is_empty()
            || !task.definitions.is_pending(listed.oid)
            || !are_wanted(task, &listed.schema, &listed.name)
            || !task.definitions.take_due(listed.oid, lsn)
        {
            continue;
        }
        let topic = task.state.topics.get(listed.label());
        if listed.follows_migrations && topic.is_some_and(|it| it.table != listed.oid) {
            // An empty table has replaced another, whose rows the copy still has.
            task.state.invalidate(listed.oid);
            continue;
        }
        let (columns, _) = scan::published(&mut task.db, &task.publication, listed).await?;
        let mut table =
            Table::load(&mut task.db, &scan::relation(listed, &columns), settings).await?;
        table.generation = topic.map_or(0, |it| it.generation);
        task.context.send_unless_compacted(events.definition(&table, &table.definition())).await?;
        task.state.checkpoint(task.context).await?;
    }
    for parent in &parents {
        // No stream has begun that the first definition could overtake.
        let reached = if task.state.position.has_streamed { lsn } else { u64::MAX };
        if are_wanted(task, &parent.schema, &parent.name)
            && task.definitions.take_due(parent.oid, reached)
        {
            let event = parent.event(&mut task.db, settings, &events).await?;
            task.context.send_unless_compacted(event).await?;
            task.state.checkpoint(task.context).await?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_definition_is_sent_once_when_the_stream_has_reached_it() {
        let mut definitions = Definitions::default();
        for (fingerprint, flushed, streamed, is_due) in [
            (7, 10, 5, false),
            (7, 20, 10, true),
            (7, 30, 30, false),
            (8, 40, 35, false),
            (9, 50, 45, false),
            (9, 60, 55, true),
        ] {
            definitions.observe([(1, fingerprint)].into_iter(), flushed);
            assert_eq!(definitions.take_due(1, streamed), is_due);
        }
    }
}
