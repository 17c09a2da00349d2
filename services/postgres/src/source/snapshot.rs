//! Reads the existing rows of tables, at exactly the stream's position.
//!
//! A database snapshot dies with its connection. To resume, or to add a table, the source takes a
//! new one, streams the changes of the rows that it has already sent up to that snapshot's LSN, and
//! reads the remaining rows from it. So each row is read once, and each later change follows once.
//!
//! Once the stream has begun, each chunk of rows is resumed in this way, so changes keep flowing.

use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use ottla_connect::{Error, Progress, Result, Text};
use postgres_protocol::escape::escape_literal;
use tokio::time::{Instant, timeout};

use super::column::Cell;
use super::definitions;
use super::events::{Events, Moment};
use super::publication::Listed;
use super::scan::Scan;
use super::settings::CHUNK_SIZE;
use super::slot::{Exported, Replication};
use super::state::{Coverage, Cursor};
use super::stream;
use super::task::Task;
use crate::connection::{Connection, Row};

pub(super) const WAITING: &str = "waiting for the database's open transactions";
const EXPORT_POLL: Duration = Duration::from_millis(250);
/// A chunk grows with each second that its snapshot took to start, up to this factor.
const MAX_CHUNK_FACTOR: u64 = 30;
/// A table whose chunks DDL has interrupted so often is read in one piece.
const MAX_RESTARTS: u32 = 2;

const FLUSHED: &str = "SELECT pg_current_wal_flush_lsn() - '0/0' WHERE NOT pg_is_in_recovery()";
const WAITS: &str =
    "SELECT FROM pg_locks WHERE pid = $1 AND locktype = 'transactionid' AND NOT granted";

/// What the chunks of a snapshot have done so far.
#[derive(Default)]
pub(super) struct Turns {
    sent_rows: u64,
    estimated_rows: u64,
    restarts: u32,
}

pub(super) struct Snapshot {
    db: Connection,
    events: Events,
    /// All tables of the database, as the snapshot sees them.
    pub(super) tables: Vec<Listed>,
    sent_rows: u64,
    estimated_rows: u64,
    /// The rows that may still be read before the stream's next turn; `None` for all.
    budget: Option<u64>,
}

/// Exports a snapshot. While that waits for a transaction, its LSN is certain to lie after the end
/// of the log, so the stream may go on up to there.
async fn export(task: &mut Task<'_>, replication: &mut Replication) -> Result<Exported> {
    let pid = replication.pid.to_string();
    let mut exporting = pin!(replication.export());
    loop {
        if let Ok(exported) = timeout(EXPORT_POLL, &mut exporting).await {
            return Ok(exported?);
        }
        task.context.progress(Some(Progress::new(WAITING, 0, 0)));
        if task.can_stream() {
            let end = task.db.query_row(FLUSHED, &[]).await?.number(0);
            if !task.db.query(WAITS, &[&pid]).await?.is_empty() {
                stream::run(task, Some(end)).await?;
            }
        }
    }
}

impl Snapshot {
    /// Takes a snapshot at or after the position.
    pub(super) async fn take(task: &mut Task<'_>) -> Result<Self> {
        let started = Instant::now();
        let mut replication = Replication::open(task.settings).await?;
        let exported = Box::pin(export(task, &mut replication)).await?;
        if exported.lsn < task.state.position.lsn {
            return Err(Error::retriable("the stream has passed the snapshot"));
        }
        let factor = started.elapsed().as_secs().clamp(1, MAX_CHUNK_FACTOR);
        let rows = task.settings.config.int(CHUNK_SIZE) as u64 * factor;
        let budget = task.state.position.has_streamed.then_some(rows);
        Ok(Self { budget, ..Self::import(task, replication, &exported).await? })
    }

    /// Imports the snapshot that `replication` has just exported.
    pub(super) async fn import(
        task: &Task<'_>,
        replication: Replication,
        exported: &Exported,
    ) -> Result<Self> {
        let mut db = task.settings.connect(&[]).await?;
        // With row security off, a policy fails the query instead of hiding rows.
        let begin = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET TRANSACTION SNAPSHOT {};
             SET LOCAL row_security = off; SAVEPOINT unlocked;
             SELECT txid_snapshot_xmax(txid_current_snapshot())",
            escape_literal(&exported.name)
        );
        let xid = db.run(&begin).await?.pop().map(|row| row.number(0));
        replication.close().await;
        let mut events = Events::new(task.settings);
        events.moment =
            Moment { micros: events.now_ms * 1000, xid, lsn: exported.lsn, ..Moment::default() };
        let tables = task.publication.tables(&mut db, task.settings).await?;
        Ok(Self { db, events, tables, sent_rows: 0, estimated_rows: 0, budget: None })
    }

    /// Sends the rows of every table that needs it, or the next chunk of them.
    pub(super) async fn run(mut self, task: &mut Task<'_>, turns: &mut Turns) -> Result<()> {
        let was_interrupted = task.order.is_some();
        self.catch_up(task).await?;
        turns.restarts += u32::from(was_interrupted && task.state.position.cursor.is_none());
        self.budget.take_if(|_| turns.restarts >= MAX_RESTARTS);
        let mut tables = std::mem::take(&mut self.tables);
        task.state.hidden.review(&mut self.db, task.settings, &tables).await?;
        task.follow_routes(tables.iter()).await?;
        tables.retain(|it| task.needs_snapshot(it));
        let resumed = task.state.position.cursor.as_ref().map(|it| it.table);
        tables.sort_by_key(|it| Some(it.oid) != resumed);
        if resumed != tables.first().map(|it| it.oid) {
            task.state.abandon_cursor();
        }
        turns.estimated_rows =
            turns.estimated_rows.max(tables.iter().map(|it| it.estimated_rows).sum());
        self.estimated_rows = turns.estimated_rows;
        self.sent_rows = turns.sent_rows;
        let last = self.last_with_rows(&tables).await?;
        for table in &tables {
            if self.budget == Some(0) {
                break;
            }
            if let Some(session) = &mut task.session {
                session.decoder.forget_comparison(table.oid);
            }
            let mut scan = self.prepare(task, table).await?;
            if !self.read(task, table, &mut scan, last == Some(table.oid)).await? {
                task.order = Some(Rc::new(scan.order));
                break;
            }
            task.order = None;
            task.state.position.cursor = None;
            task.state.complete(table);
            task.state.checkpoint(task.context).await?;
            self.db.run("ROLLBACK TO unlocked").await?;
        }
        turns.sent_rows = self.sent_rows;
        self.db.close().await;
        task.state.commit(task.context).await
    }

    async fn catch_up(&mut self, task: &mut Task<'_>) -> Result<()> {
        task.order = None;
        if let Some(cursor) = &task.state.position.cursor
            && let Some(table) =
                self.tables.iter().find(|it| it.oid == cursor.table && task.needs_snapshot(it))
        {
            let scan = Scan::prepare(&mut self.db, task, table).await?;
            // The task's other connection reads this table too. If it queued behind DDL that waits
            // for this lock, all three would wait in a cycle that the server cannot see.
            self.db.run("ROLLBACK TO unlocked").await?;
            let is_same = scan.description == cursor.order
                && table.label() == cursor.label
                && !(table.follows_migrations
                    && task.state.migration(table.oid, &table.definition).is_some());
            task.order = is_same.then(|| Rc::new(scan.order));
        }
        if task.order.is_none() {
            task.state.abandon_cursor();
        }
        let lsn = self.events.moment.lsn;
        if task.state.position.lsn < lsn {
            if task.session.is_none() {
                task.context.progress(Some(Progress::new("changes before the snapshot", 0, 0)));
            }
            stream::run(task, Some(lsn)).await?;
        }
        Ok(())
    }

    async fn last_with_rows(&mut self, tables: &[Listed]) -> Result<Option<u32>> {
        for table in tables.iter().rev() {
            let sql = format!("SELECT FROM {} LIMIT 1; ROLLBACK TO unlocked", table.quoted);
            if !self.db.run(&sql).await?.is_empty() {
                return Ok(Some(table.oid));
            }
        }
        Ok(None)
    }

    /// Prepares the scan of a table. One that starts to read all rows starts a generation.
    async fn prepare(&mut self, task: &mut Task<'_>, listed: &Listed) -> Result<Scan> {
        self.report(task, listed);
        let is_whole = task.state.due(listed).iter().any(|it| it.oid == listed.oid);
        if is_whole && task.state.coverage(listed.oid) != Some(Coverage::Missing) {
            task.state.cover(listed.oid, Coverage::Stale);
        }
        let mut scan = Scan::prepare(&mut self.db, task, listed).await?;
        let table = std::slice::from_ref(listed);
        let exposure = task.state.hidden.review(&mut self.db, task.settings, table).await?;
        scan.table.conflict = exposure.or(scan.table.conflict);
        // Other parts may have become due since the cursor was checked.
        task.state.position.cursor.take_if(|it| it.order != scan.description);
        if !is_whole && !scan.table.has_key() {
            // All changes of such a table are sent, and no key would tell their rows from new ones.
            self.budget = None;
        }
        if task.state.position.cursor.is_some() {
            // A later chunk can hold labels that were added after the first.
            definitions::send_enums(task, &self.events, &scan.table).await?;
            return Ok(scan);
        }
        tracing::info!(table = listed.quoted, "reading a table's snapshot");
        if is_whole {
            task.state.set_shape(listed.oid, listed.definition.shape());
            task.state.partitions.restart(listed);
            let topics = &mut task.state.topics;
            if self.events.announces_generations() {
                // The topic may have rows from before a purge or a reset of the offsets.
                topics.note_record(listed.label(), listed.oid);
            }
            if topics.start_generation(listed.label(), listed.oid, self.events.now_ms)
                && self.events.announces_generations()
            {
                scan.table.generation = topics.note_record(listed.label(), listed.oid);
                self.events.start_generation(&mut scan.table)?;
                self.events.records.drain(..).try_for_each(|it| task.context.send(it))?;
            }
        }
        if definitions::are_wanted(task, &listed.schema, &listed.name) {
            scan.table.generation =
                task.state.topics.get(listed.label()).map_or(0, |it| it.generation);
            let event = self.events.definition(&scan.table, &scan.table.definition());
            task.context.send_unless_compacted(event).await?;
            task.definitions.note_sent(listed);
        }
        Ok(scan)
    }

    /// Sends a table's rows from the cursor on, and says whether it has reached the last one.
    async fn read(
        &mut self,
        task: &mut Task<'_>,
        listed: &Listed,
        scan: &mut Scan,
        is_last: bool,
    ) -> Result<bool> {
        let cursor = task.state.position.cursor.as_ref();
        let mut key: Vec<Text> =
            cursor.iter().flat_map(|it| &it.key).map(|it| it.as_str().into()).collect();
        let (mut copies, mut is_first) = (cursor.map_or(0, |it| it.copies), cursor.is_none());
        let chunk = self.budget.and_then(|it| scan.chunk(it));
        let chunk_end = chunk.map(|it| self.sent_rows + it);
        // One further row shows whether the table goes on.
        let limit = chunk.map(|it| format!(" LIMIT {}", it + 1)).unwrap_or_default();
        self.db.start_query(&(scan.sql(cursor) + &limit), key.iter().map(|it| Some(&**it)))?;
        let mut next = self.db.next_row().await?;
        if next.is_some() {
            scan.table.generation = task.state.topics.note_record(listed.label(), listed.oid);
        }
        while let Some(Row(mut row)) = next {
            next = self.db.next_row().await?;
            let sort_key = row.drain(scan.columns.len().min(row.len())..).flatten().collect();
            copies = if std::mem::replace(&mut key, sort_key) == key { copies + 1 } else { 1 };
            self.events.moment.snapshot = Some(match (std::mem::take(&mut is_first), &next) {
                (_, None) if is_last => "last",
                (_, None) => "last_in_data_collection",
                (true, _) if self.sent_rows == 0 => "first",
                (true, _) => "first_in_data_collection",
                (false, _) => "true",
            });
            let row: Vec<_> = row.into_iter().map(|it| it.map_or(Cell::Null, Cell::Text)).collect();
            self.events
                .change(&mut scan.table, "r", None, Some(&row))
                .or_else(|it| task.context.reject(it))?;
            self.events.records.drain(..).try_for_each(|it| task.context.send(it))?;
            self.sent_rows += 1;
            self.budget = self.budget.map(|it| it.saturating_sub(1));
            let is_chunk_over = chunk_end == Some(self.sent_rows) && next.is_some();
            if !task.context.is_full() && !is_chunk_over {
                continue;
            }
            self.report(task, listed);
            if scan.is_large && scan.is_secret {
                // A cursor would put the hidden values into the offsets, so a failure starts over.
                task.state.cover(listed.oid, Coverage::Stale);
                task.state.checkpoint(task.context).await?;
            } else if key.is_empty() {
                task.context.flush().await?;
            } else {
                task.state.position.cursor = Some(Cursor {
                    table: listed.oid,
                    label: listed.label(),
                    order: scan.description.clone(),
                    key: key.iter().map(Text::to_string).collect(),
                    copies,
                });
                task.state.checkpoint(task.context).await?;
            }
            if is_chunk_over {
                self.db.rows().await?;
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn report(&mut self, task: &Task<'_>, table: &Listed) {
        self.events.now_ms = ottla_runtime::now().wall_ms;
        let total = if self.sent_rows > self.estimated_rows { 0 } else { self.estimated_rows };
        task.context.progress(Some(Progress::new(&table.quoted, self.sent_rows, total)));
    }
}
