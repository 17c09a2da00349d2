//! Applies the repeated snapshots and truncates of a captured table to its copy.
//!
//! A *feed* is one topic that is written to one table. Its state commits with the rows, in the
//! table of the offsets: under the topic `TABLE <- TOPIC`, partition -1 has the state as JSON in
//! `owner`, and each other partition has its latest LSN in `next_offset`. Tasks hold a shared lock
//! on the state while they write, so none adds an old row after another has emptied the table.

use std::collections::BTreeMap;

use ottla_connect::{Error, Result, Text};
use serde::{Deserialize, Serialize};

use super::change::{Action, Change};
use super::offsets::OffsetStore;
use super::partitions::Parent;
use super::settings::{InsertMode, Settings};
use super::table::Table;
use super::writer::{Writer, finish_part};
use crate::connection::Connection;
use crate::cutoff::{Cutoff, Stamp};

const LOAD: &str =
    "SELECT owner FROM {offsets} WHERE (connector, topic, partition) = ($1, $2, -1) FOR SHARE";
const EXISTS: &str = "SELECT FROM {offsets} WHERE (connector, topic, partition) = ($1, $2, -1)";
const CREATE: &str = "INSERT INTO {offsets} (connector, topic, partition, owner) \
     VALUES ($1, $2, -1, $3) \
     ON CONFLICT DO NOTHING";
const SAVE: &str =
    "UPDATE {offsets} SET owner = $3 WHERE (connector, topic, partition) = ($1, $2, -1)";
/// Marks the other feeds of the table `$2`, whichever connector has them.
const SHARE: &str = r#"UPDATE {offsets} SET owner = owner::jsonb || '{"is_shared": true}'
    WHERE partition = -1 AND topic <> $1 AND starts_with(topic, $2 || ' <- ') RETURNING 1"#;
const SAVE_LSN: &str = "INSERT INTO {offsets} (connector, topic, partition, next_offset) \
     VALUES ($1, $2, $3, $4) \
     ON CONFLICT (connector, topic, partition) DO UPDATE SET next_offset = excluded.next_offset";
const CLEAR_LSNS: &str =
    "UPDATE {offsets} SET next_offset = NULL WHERE (connector, topic) = ($1, $2)";
const AHEAD: &str = "SELECT FROM {offsets} \
    WHERE (connector, topic) = ($1, $2) AND partition <> $3 AND next_offset > $4";
const WARNINGS: &str = "SELECT owner::jsonb ->> 'warning' FROM {offsets} \
    WHERE connector = $1 AND partition = -1 ORDER BY 1 LIMIT 10";
const REFERENCES: &str = "SELECT FROM pg_constraint WHERE confrelid = $1 AND conrelid <> $1";
/// Whether the table `$1` is the one that the source with the prefix `$2` captures. A restored dump
/// has that source's publications too, but no slot.
const IS_CAPTURED: &str = "
    SELECT FROM pg_publication_rel JOIN pg_class c ON c.oid = prrelid
    JOIN pg_namespace n ON n.oid = relnamespace
    WHERE prrelid = $1 AND obj_description(prpubid, 'pg_publication') = $2
        AND (relname, nspname, current_database()) = ($3, $4, $5)
        AND EXISTS (SELECT FROM pg_replication_slots WHERE database = current_database())";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    cutoff: Cutoff,
    /// The captured table, its schema, its database and its source's prefix, which tells shards
    /// apart; `None` if the records are no events.
    origin: Option<[String; 4]>,
    /// Whether the table had no rows when the feed or its latest generation began.
    was_empty: bool,
    /// Whether another captured table is written to the same table.
    is_shared: bool,
    /// Why the table may differ from the captured one.
    warning: Option<String>,
}

/// A feed during one transaction.
pub(super) struct Feed {
    pub(super) topic: Text,
    pub(super) writer: usize,
    pub(super) has_changed: bool,
    name: String,
    state: State,
    is_new: bool,
    lsns: BTreeMap<i32, i64>,
}

/// The open transaction, and the writer of a feed's table.
pub(super) struct Context<'a> {
    pub(super) db: &'a mut Connection,
    pub(super) store: &'a OffsetStore,
    pub(super) settings: &'a Settings,
    pub(super) writer: &'a mut Writer,
}

/// The lasting warnings of all feeds of the connector.
pub(super) async fn warnings(db: &mut Connection, store: &OffsetStore) -> Result<Option<String>> {
    let rows = store.query(db, WARNINGS, &[]).await?;
    let lines = Vec::from_iter(rows.iter().filter_map(|row| row.get(0)));
    Ok((!lines.is_empty()).then(|| lines.join("\n")))
}

fn name_of(table: &Table, topic: &str) -> String {
    format!("{} <- {topic}", table.quoted)
}

/// Whether the connector has written `topic` to `table` before.
pub(super) async fn exists(
    db: &mut Connection,
    store: &OffsetStore,
    table: &Table,
    topic: &str,
) -> Result<bool> {
    Ok(store.table.oid != 0
        && !store.query(db, EXISTS, &[&name_of(table, topic)]).await?.is_empty())
}

/// Different addresses can lead to one database, whose own table the sink must never empty.
async fn refuse_loop(db: &mut Connection, table: &Table, change: &Change<'_>) -> Result<()> {
    let prefix = change.prefix();
    let [name, schema, database] = change.origin();
    let oid = table.oid.to_string();
    if db.query(IS_CAPTURED, &[&oid, prefix, name, schema, database]).await?.is_empty() {
        return Ok(());
    }
    Err(Error::fatal(format!(
        "{} is the captured table itself: change connection.url or table.name.format",
        table.quoted
    )))
}

impl Feed {
    /// Locks the feed of `change`, or creates it. `writer` is the index of its table's writer.
    pub(super) async fn open(
        context: &mut Context<'_>,
        writer: usize,
        change: &Change<'_>,
    ) -> Result<Self> {
        let topic = change.record.topic.clone();
        let name = name_of(&context.writer.table, &topic);
        finish_part(context.db).await?;
        let mut rows = context.store.query(context.db, LOAD, &[&name]).await?;
        let is_new = rows.is_empty();
        if is_new {
            let table = &context.writer.table;
            refuse_loop(context.db, table, change).await?;
            if context.settings.takes_definitions {
                Parent { db: context.db, store: context.store, name: &name }.dissolve().await?;
            }
            let others =
                context.db.query(&context.store.sql(SHARE), &[&name, &table.quoted]).await?;
            let was_empty = context.settings.deletes && table.is_empty(context.db).await?;
            let state = State { was_empty, is_shared: !others.is_empty(), ..State::default() };
            let state = serde_json::json!(state).to_string();
            context.store.query(context.db, CREATE, &[&name, &state]).await?;
            rows = context.store.query(context.db, LOAD, &[&name]).await?;
        }
        let state = serde_json::from_str(rows.pop().unwrap_or_default().text(0))
            .map_err(|error| Error::fatal(format!("reset the unreadable offsets: {error}")))?;
        Ok(Self { topic, writer, has_changed: false, name, state, is_new, lsns: BTreeMap::new() })
    }

    /// Why a repeated snapshot may not remove the table's rows, if it may not.
    fn obstacle(&self, settings: &Settings) -> Option<&'static str> {
        if self.state.is_shared {
            Some("it holds several captured tables")
        } else if self.state.origin.is_none() {
            Some("the records are not change events")
        } else if settings.insert_mode == InsertMode::Update {
            Some("insert.mode is update")
        } else if !settings.mirrors {
            // Any other table may hold history, or the rows of other writers.
            Some("schema.evolution is not full")
        } else if !settings.deletes {
            Some("delete.enabled is false")
        } else {
            None
        }
    }

    /// Whether a snapshot or a truncate replaces what `change` would do to this table.
    fn is_superseded(&self, settings: &Settings, change: &Change<'_>, stamp: Stamp) -> bool {
        let State { cutoff, is_shared, was_empty, .. } = &self.state;
        if self.obstacle(settings).is_none() {
            return cutoff.supersedes(stamp);
        }
        // Without a key, the snapshot's row would not replace that of the change.
        let would_repeat = *was_empty && stamp.is_stale && change.record.record.key.value.is_null();
        !is_shared && (would_repeat || cutoff.has_truncated(stamp))
    }

    /// Prepares the table for `change`, and says whether to write it.
    pub(super) async fn admit(
        &mut self,
        context: &mut Context<'_>,
        change: &Change<'_>,
    ) -> Result<bool> {
        let stamp = Stamp::of(&change.record.record, change.source);
        if change.source.is_some() && !self.state.is_shared {
            let [table, schema, database] = change.origin();
            let origin = [table, schema, database, change.prefix()];
            if self.state.origin.as_ref().is_none_or(|known| *known != origin) {
                self.state.is_shared =
                    self.state.origin.replace(origin.map(str::to_owned)).is_some();
                self.save(context).await?;
            }
        }
        if self.is_superseded(context.settings, change, stamp) {
            return Ok(false);
        }
        if stamp.generation > self.state.cutoff.generation {
            Box::pin(self.start_generation(context, stamp)).await?;
        }
        self.is_new = false;
        if change.action == Action::Truncate {
            let applies = context.settings.truncates && !stamp.is_snapshot;
            if applies {
                Box::pin(self.truncate(context, stamp, change.record.partition)).await?;
            }
            return Ok(applies);
        }
        if let Some(lsn) = stamp.lsn.filter(|_| context.settings.truncates) {
            self.lsns.insert(change.record.partition, lsn);
        }
        Ok(true)
    }

    /// Looks for other feeds of the table. Two that began at the same time missed each other.
    async fn detect_sharing(&mut self, context: &mut Context<'_>) -> Result<()> {
        if !self.state.is_shared {
            finish_part(context.db).await?;
            let parameters = [&*self.name, &*context.writer.table.quoted];
            let others = context.db.query(&context.store.sql(SHARE), &parameters).await?;
            self.state.is_shared = !others.is_empty();
        }
        Ok(())
    }

    async fn start_generation(&mut self, context: &mut Context<'_>, stamp: Stamp) -> Result<()> {
        self.detect_sharing(context).await?;
        self.state.cutoff = Cutoff::of_generation(stamp.generation);
        self.state.warning = None;
        self.save(context).await?;
        self.lsns.clear();
        context.store.query(context.db, CLEAR_LSNS, &[&self.name]).await?;
        context.writer.reload(context.db).await?;
        if context.settings.takes_definitions {
            Parent { db: context.db, store: context.store, name: &self.name }.dissolve().await?;
        }
        let table = &context.writer.table;
        // An append-only sink may lack the right to read its table.
        self.state.was_empty =
            table.oid == 0 || (context.settings.deletes && table.is_empty(context.db).await?);
        if self.state.was_empty {
            return self.save(context).await;
        }
        let mut obstacle = self.obstacle(context.settings);
        if self.is_new {
            obstacle = obstacle.or(Some("it had rows before the sink's first record"));
        } else if !context.db.query(REFERENCES, &[&table.oid.to_string()]).await?.is_empty() {
            obstacle = Some("a foreign key refers to it");
        }
        let name = &table.quoted;
        let Some(obstacle) = obstacle else {
            tracing::info!(table = name, "emptying a table for a repeated snapshot");
            return Ok(context.db.run(&format!("TRUNCATE {name}")).await.map(drop)?);
        };
        self.state.warning = Some(format!(
            "{name} may have extra rows: it was not emptied for a snapshot, because \
             {obstacle}; `ottla connect verify` finds them"
        ));
        self.save(context).await
    }

    async fn truncate(
        &mut self,
        context: &mut Context<'_>,
        stamp: Stamp,
        partition: i32,
    ) -> Result<()> {
        let Some(lsn) = stamp.lsn else { return Ok(()) };
        self.detect_sharing(context).await?;
        self.state.cutoff.truncate(stamp);
        self.save(context).await?;
        self.save_lsns(context.db, context.store).await?;
        let parameters = [&*self.name, &partition.to_string(), &lsn.to_string()];
        let is_late = !context.store.query(context.db, AHEAD, &parameters).await?.is_empty();
        self.state.warning = is_late.then(|| {
            format!(
                "{} may lack rows: a truncate arrived after later changes in other partitions of \
                 {}; repair it with `ottla connect snapshot`",
                context.writer.table.quoted, self.topic
            )
        });
        if self.state.is_shared {
            self.state.warning = Some(format!(
                "{} may lack rows: it holds several captured tables, and a truncate in {} has \
                 emptied it; repair it with `ottla connect snapshot`",
                context.writer.table.quoted, self.topic
            ));
        }
        self.save(context).await
    }

    /// Stores the state, which waits for the other tasks that write this feed.
    async fn save(&mut self, context: &mut Context<'_>) -> Result<()> {
        finish_part(context.db).await?;
        self.has_changed = true;
        let state = serde_json::json!(self.state).to_string();
        context.store.query(context.db, SAVE, &[&self.name, &state]).await.map(drop)
    }

    pub(super) async fn save_lsns(
        &mut self,
        db: &mut Connection,
        store: &OffsetStore,
    ) -> Result<()> {
        for (partition, lsn) in std::mem::take(&mut self.lsns) {
            store
                .query(db, SAVE_LSN, &[&self.name, &partition.to_string(), &lsn.to_string()])
                .await?;
        }
        Ok(())
    }
}
