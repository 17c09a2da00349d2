//! Reads the existing rows of tables, at exactly the stream's position.
//!
//! A database snapshot dies with its connection. To resume, or to add a table, the source takes a
//! new one, streams the changes of the rows that it has already sent up to that snapshot's LSN, and
//! reads the remaining rows from it. So each row is read once, and each later change follows once.

use ottla_connect::{Progress, Result, Text};
use postgres_protocol::escape::escape_literal;

use super::column::Cell;
use super::events::{Events, Moment};
use super::publication::Listed;
use super::scan::Scan;
use super::slot::{Exported, Replication};
use super::state::{Coverage, Cursor};
use super::stream::{self, CatchUp};
use super::task::Task;
use crate::connection::{Connection, Row};

pub(super) struct Snapshot {
    db: Connection,
    events: Events,
    /// All tables of the database, as the snapshot sees them.
    pub(super) tables: Vec<Listed>,
    sent_rows: u64,
    estimated_rows: u64,
}

impl Snapshot {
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
        Ok(Self { db, events, tables, sent_rows: 0, estimated_rows: 0 })
    }

    /// Sends the rows of every table that needs it.
    pub(super) async fn run(mut self, task: &mut Task<'_>) -> Result<()> {
        self.catch_up(task).await?;
        let mut tables = std::mem::take(&mut self.tables);
        task.state.hidden.review(&mut self.db, task.settings, &tables).await?;
        task.follow_routes(&tables).await?;
        tables.retain(|it| task.needs_snapshot(it));
        let resumed = task.state.position.cursor.as_ref().map(|it| it.table);
        tables.sort_by_key(|it| Some(it.oid) != resumed);
        self.estimated_rows = tables.iter().map(|it| it.estimated_rows).sum();
        let last = self.last_with_rows(&tables).await?;
        for table in &tables {
            tracing::info!(table = table.quoted, "reading a table's snapshot");
            self.read(task, table, last == Some(table.oid)).await?;
            task.state.position.cursor = None;
            task.state.complete(table);
            task.state.checkpoint(task.context).await?;
            self.db.run("ROLLBACK TO unlocked").await?;
        }
        self.db.close().await;
        task.state.commit(task.context).await
    }

    async fn catch_up(&mut self, task: &mut Task<'_>) -> Result<()> {
        let mut order = None;
        if let Some(cursor) = &task.state.position.cursor
            && let Some(table) =
                self.tables.iter().find(|it| it.oid == cursor.table && task.needs_snapshot(it))
        {
            let scan = Scan::prepare(&mut self.db, task, table).await?;
            let is_same = scan.description == cursor.order && table.label() == cursor.label;
            order = is_same.then_some(scan.order);
        }
        if order.is_none() {
            task.state.abandon_cursor();
        }
        let lsn = self.events.moment.lsn;
        if task.state.position.lsn < lsn {
            task.context.progress(Some(Progress::new("changes before the snapshot", 0, 0)));
            stream::run(task, Some(CatchUp { lsn, order: order.as_ref() })).await?;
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

    async fn read(&mut self, task: &mut Task<'_>, listed: &Listed, is_last: bool) -> Result<()> {
        self.report(task, listed);
        let mut scan = Scan::prepare(&mut self.db, task, listed).await?;
        let table = std::slice::from_ref(listed);
        let exposure = task.state.hidden.review(&mut self.db, task.settings, table).await?;
        scan.table.conflict = exposure.or(scan.table.conflict);
        // Other parts may have become due since the cursor was checked.
        task.state.position.cursor.take_if(|it| it.order != scan.description);
        let cursor = task.state.position.cursor.as_ref();
        let mut key: Vec<Text> =
            cursor.iter().flat_map(|it| &it.key).map(|it| it.as_str().into()).collect();
        let (mut copies, mut is_first) = (cursor.map_or(0, |it| it.copies), cursor.is_none());
        self.db.start_query(&scan.sql(cursor), key.iter().map(|it| Some(&**it)))?;
        let mut next = self.db.next_row().await?;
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
            if !task.context.is_full() {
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
        }
        Ok(())
    }

    fn report(&mut self, task: &Task<'_>, table: &Listed) {
        self.events.now_ms = ottla_runtime::now().wall_ms;
        let total = if self.sent_rows > self.estimated_rows { 0 } else { self.estimated_rows };
        task.context.progress(Some(Progress::new(&table.quoted, self.sent_rows, total)));
    }
}
