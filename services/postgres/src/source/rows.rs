//! The captured tables as they are now, and the stream's progress, for `verify`.

use std::collections::BTreeMap;

use ottla_connect::{Data, Error, Record, Result, Schema, Verification};
use postgres_protocol::escape::escape_identifier;

use super::column::Cell;
use super::definitions;
use super::events::Events;
use super::publication::{Listed, Publication};
use super::scan;
use super::settings::Settings;
use super::table::Table;
use crate::connection::{Connection, Row};
use crate::upgrade::has_nullable_keys;

/// Beside `synchronous_standby_names = '*'`, the slot is behind what the source has reported.
const PROGRESS: &str = "SELECT greatest(confirmed_flush_lsn, \
    (SELECT write_lsn FROM pg_stat_replication WHERE pid = active_pid)) - '0/0', \
    CASE WHEN pg_is_in_recovery() \
    THEN pg_last_wal_replay_lsn() ELSE pg_current_wal_flush_lsn() END - '0/0' \
    FROM pg_replication_slots WHERE slot_name = $1";

/// The built-in types of a table's columns, without their lengths.
const CASTS: &str = "SELECT attname, format_type(atttypid, -1) FROM pg_attribute \
    WHERE attrelid = $1 AND attnum > 0 AND atttypid < 16384";

pub(crate) struct SourceDatabase {
    pub(crate) db: Connection,
    settings: Settings,
    publication: Publication,
    tables: Vec<Listed>,
}

pub(crate) struct SlotProgress {
    /// The topics have every change before this LSN.
    pub(crate) confirmed_lsn: u64,
    pub(crate) flushed_lsn: u64,
}

pub(crate) struct CapturedColumn {
    pub(crate) quoted: String,
    pub(crate) field: String,
    /// The type, if every database has it.
    pub(crate) cast: Option<String>,
    pub(crate) is_hidden: bool,
}

pub(crate) struct CapturedTable {
    pub(crate) columns: Vec<CapturedColumn>,
    /// The `FROM` and `WHERE` clauses for the published rows.
    pub(crate) from: String,
    /// The event for a row of nulls, which shows where transforms send the rows.
    pub(crate) sample: Record,
    /// The event with its definition.
    pub(crate) definition: Record,
    /// The table, its schema and its database.
    pub(crate) origin: [String; 3],
    row_schema: Schema,
    table: Table,
}

impl SourceDatabase {
    pub(crate) async fn open(request: &Verification) -> Result<Self> {
        let mut settings = Settings::new(request.source.config()).map_err(crate::error::invalid)?;
        settings.has_nullable_keys =
            has_nullable_keys(settings.prefix(), |it| request.offsets.get(&it.to_string()));
        let mut db = settings.connect(&[]).await?;
        let publication = Publication::find(&mut db, &settings).await?;
        let mut tables = publication.tables(&mut db, &settings).await?;
        tables.retain(|it| it.is_captured && (it.is_published || publication.adds_tables));
        tables.retain(|it| !settings.is_signal_table(&it.schema, &it.name));
        Ok(Self { db, settings, publication, tables })
    }

    pub(crate) async fn reconnect(&mut self) -> Result<()> {
        self.db = self.settings.connect(&[]).await?;
        Ok(())
    }

    /// The captured tables as `SCHEMA.TABLE`.
    pub(crate) fn names(&self) -> Vec<String> {
        self.tables.iter().map(|it| format!("{}.{}", it.schema, it.name)).collect()
    }

    /// Describes the table at `index` of [`Self::names`].
    pub(crate) async fn table(&mut self, index: usize) -> Result<CapturedTable> {
        let Self { db, settings, publication, tables } = self;
        let listed = &tables[index];
        if !listed.is_readable {
            return Err(Error::fatal("the source's role may not read all of its rows"));
        }
        let (attributes, filter) = scan::published(db, publication, listed).await?;
        let mut table = Table::load(db, &scan::relation(listed, &attributes), settings).await?;
        let casts = db.query(CASTS, &[&listed.oid.to_string()]).await?;
        let column = |(position, row): (usize, &Row)| CapturedColumn {
            quoted: escape_identifier(row.text(0)),
            field: settings.adjusted("field", row.text(0)),
            cast: casts.iter().find(|it| it.text(0) == row.text(0)).map(|it| it.text(1).to_owned()),
            is_hidden: table.hidden.contains(&position),
        };
        let columns = Vec::from_iter(attributes.iter().enumerate().map(column));
        let mut events = Events::new(settings);
        events.change(&mut table, "r", None, Some(&vec![Cell::Null; columns.len()][..]))?;
        let sample = events.records.pop().expect("a snapshot's rows are never skipped");
        let after = sample.value.view().field("after").and_then(|it| it.schema).cloned();
        let only = if listed.is_partitioned { "" } else { "ONLY" };
        Ok(CapturedTable {
            columns,
            from: format!("FROM {only} {} t WHERE ({filter})", listed.quoted),
            sample,
            definition: events.definition(&table, &table.definition()),
            origin: [&*listed.name, &*listed.schema, settings.endpoint.get("dbname")]
                .map(str::to_owned),
            row_schema: after.expect("an event has a schema"),
            table,
        })
    }

    pub(crate) fn sends_definitions(&self) -> bool {
        self.settings.sends_definitions
    }

    /// The definitions of the partitioned tables that have no rows of their own, by `SCHEMA.TABLE`.
    pub(crate) async fn parents(&mut self) -> Result<BTreeMap<String, Record>> {
        let Self { db, settings, publication, tables } = self;
        let events = Events::new(settings);
        let mut found = BTreeMap::new();
        for parent in definitions::parents(db, publication, settings, tables).await? {
            let event = parent.event(db, settings, &events).await?;
            found.insert(format!("{}.{}", parent.schema, parent.name), event);
        }
        Ok(found)
    }

    /// `None` if there is no slot.
    pub(crate) async fn progress(&mut self) -> Result<Option<SlotProgress>> {
        let row = self.db.query(PROGRESS, &[&self.settings.slot]).await?.pop();
        Ok(row.map(|it| SlotProgress { confirmed_lsn: it.number(0), flushed_lsn: it.number(1) }))
    }
}

fn cells(row: Row) -> Vec<Cell> {
    row.0.into_iter().map(|it| it.map_or(Cell::Null, Cell::Text)).collect()
}

impl CapturedTable {
    /// The record's key for `row`, which has a cell for each of the columns.
    pub(crate) fn key(&mut self, row: Row) -> Result<Data> {
        self.table.key(&cells(row))
    }

    /// The event's `after` for `row`.
    pub(crate) fn value(&mut self, row: Row) -> Result<Data> {
        Ok(Data::new(self.row_schema.clone(), self.table.value(&cells(row))?))
    }
}
