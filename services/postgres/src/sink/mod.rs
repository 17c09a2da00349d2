//! The sink: writes each batch of records, with its offsets, in one database transaction.
//!
//! ```text
//! record ─change─► cells ─render─► a line of COPY text ─batch─► groups ─statement─► SQL
//! ```
//!
//! Grouping reorders rows of different keys. If that violates a constraint, the error counts as a
//! bad record, and the runtime halves the batch until the original order is back.

mod batch;
mod change;
mod definition;
mod encoding;
mod enums;
mod evolve;
mod feed;
mod offsets;
mod partitions;
mod render;
mod review;
mod rows;
mod settings;
mod statement;
mod table;
mod units;
mod writer;

use ottla_connect::{
    Config, Epochs, Error, ErrorKind, Offsets, Problem, Result, Setting, Sink, SinkRecord,
    StoredOffsets,
};

use self::change::{Action, Change};
use self::encoding::Encodings;
use self::feed::Feed;
use self::offsets::OffsetStore;
pub(crate) use self::rows::SinkDatabase;
use self::settings::{InsertMode, KeyMode, OFFSETS_TABLE, Settings, URL};
use self::table::{Table, blame};
use self::writer::{Writer, finish_part};
use crate::connection::Connection;
use crate::constraints::Constraints;
use crate::cutoff::header;
use crate::definition::TableDefinition;
use crate::error::{DbResult, LOGIN_FAILURE};
use crate::placeholder::GENERATION;

/// The most tables whose writers are kept between batches.
const MAX_TABLES: usize = 2000;

/// A stalled task must not block its successor for ever. A commit must be durable, because the
/// consumer group's offsets follow it.
const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED; \
    SET LOCAL idle_in_transaction_session_timeout = '60s'; \
    SELECT set_config('synchronous_commit', 'local', true) \
    WHERE current_setting('synchronous_commit') = 'off'";

/// The partitions of the topic `$2`, besides `$3`, that the connector's tasks have claimed.
const OTHER_PARTITIONS: &str = "SELECT FROM {offsets} \
    WHERE connector = $1 AND split_part(topic, '@', 1) = $2 AND partition <> $3";

/// Writes records to PostgreSQL's tables, each exactly once.
pub struct PostgresSink {
    settings: Settings,
    db: Connection,
    offsets: OffsetStore,
    writers: Vec<Writer>,
    encodings: Encodings,
    /// What the stored feeds warn of.
    warning: Option<String>,
    /// That, and the warnings of `encodings`.
    status: Option<String>,
}

async fn connect(settings: &Settings) -> DbResult<Connection> {
    let mut db = Connection::open(&settings.endpoint, &[]).await?;
    if let Some(schema) = settings.endpoint.0.get("currentschema") {
        db.configure(&[("search_path", schema.as_str())]).await?;
    }
    Ok(db)
}

/// Checks the login and the rights, in a transaction that is never committed.
async fn check(config: &Config) -> Result<(), Problem> {
    let settings = Settings::new(config)?;
    let mut db = connect(&settings).await.map_err(|error| {
        Problem::new(if error.is(&[LOGIN_FAILURE]) { "connection.password" } else { URL }, error)
    })?;
    let stored = async {
        db.run(BEGIN).await?;
        OffsetStore::open(&mut db, config).await?.claim(&mut db, &[]).await
    };
    stored.await.map_err(|error| Problem::new(OFFSETS_TABLE, error))?;
    // Otherwise only the records tell which tables are needed.
    if config.get("transforms").is_none() && !settings.table_format.contains("${source.") {
        for topic in config.list("topics") {
            let checked = check_table(&mut db, &settings, topic).await;
            checked.map_err(|error| Problem::new("table.name.format", error))?;
        }
    }
    // A pooler would discard a session that is left in a transaction.
    _ = db.run("ROLLBACK").await;
    db.close().await;
    Ok(())
}

async fn check_table(db: &mut Connection, settings: &Settings, topic: &str) -> Result<()> {
    let mut table = Table::of(settings, topic, [""; 3])?;
    table.load(db).await?;
    if table.oid == 0 {
        return if settings.creates { Ok(()) } else { Err(table.missing()) };
    }
    let rights = [
        ("INSERT", settings.insert_mode != InsertMode::Update),
        ("UPDATE", settings.insert_mode != InsertMode::Insert),
        ("SELECT", settings.insert_mode != InsertMode::Insert || settings.deletes),
        ("DELETE", settings.deletes),
        ("TRUNCATE", settings.truncates),
    ];
    for (right, _) in rights.into_iter().filter(|(_, is_needed)| *is_needed) {
        let scope = if ["DELETE", "TRUNCATE"].contains(&right) { "table" } else { "any_column" };
        let sql = format!("SELECT has_{scope}_privilege($1::text, $2), quote_ident(current_user)");
        let row = db.query_row(&sql, &[&table.quoted, right]).await?;
        if !row.flag(0) {
            let cure = format!("GRANT {right} ON {} TO {}", table.quoted, row.text(1));
            return Err(Error::fatal(format!("a right is missing: run {cure}")));
        }
    }
    Ok(())
}

impl PostgresSink {
    async fn write(&mut self, records: &[SinkRecord], offsets: &Offsets) -> Result<()> {
        if self.settings.mirrors {
            Box::pin(self.extend_enums(records)).await?;
        }
        self.db.run(BEGIN).await?;
        self.offsets.store(&mut self.db, offsets).await?;
        let uses_origin = self.settings.table_format.contains("${source.");
        let (mut route, mut index) = (None, 0);
        let mut feeds = Vec::new();
        let mut fields = 0;
        for (position, record) in records.iter().enumerate() {
            let Some(mut change) = Change::of(record, &self.settings)? else { continue };
            change.later = &records[position + 1..];
            let topic = &*record.record.topic;
            let origin = if uses_origin { change.origin() } else { [""; 3] };
            let next = (&*record.topic, topic, origin);
            if route.replace(next) != Some(next) {
                index = self.writer(Table::of(&self.settings, topic, origin)?).await?;
                fields = self.encodings.select(&self.writers[index].table.quoted, &record.topic);
            }
            if change.action == Action::Define {
                Box::pin(self.define(&mut feeds, index, &change)).await?;
            } else if self.admit(&mut feeds, index, &change).await? {
                let fields = &mut self.encodings.selected[fields];
                self.writers[index].add(&mut self.db, &self.settings, fields, &change).await?;
            }
        }
        for writer in &mut self.writers {
            writer.flush(&mut self.db).await?;
        }
        if self.settings.takes_definitions && self.writers.iter().any(|it| it.table.was_altered) {
            Box::pin(partitions::join_all(&mut self.db, &self.offsets)).await?;
        }
        self.encodings.save(&mut self.db, &self.offsets).await?;
        for feed in &mut feeds {
            feed.save_lsns(&mut self.db, &self.offsets).await?;
        }
        if self.warning.is_some() || feeds.iter().any(|it| it.has_changed) {
            self.warning = feed::warnings(&mut self.db, &self.offsets).await?;
        }
        self.db.run("COMMIT").await.map(drop).map_err(|error| blame("at the commit", error))
    }

    fn update_status(&mut self) {
        let all = Vec::from_iter(self.warning.clone().into_iter().chain(self.encodings.warnings()));
        self.status = (!all.is_empty()).then(|| all.join("\n"));
    }

    /// Adds the labels that the batch's definitions bring, before its transaction.
    async fn extend_enums(&mut self, records: &[SinkRecord]) -> Result<()> {
        for record in records {
            if let Some(definition) = TableDefinition::of(&record.record)
                && !definition.enums.is_empty()
                && let Some(change) = Change::of(record, &self.settings)?
            {
                let table = self.table_of(&change).await?;
                enums::extend(&mut self.db, &table, &definition.enums).await?;
            }
        }
        Ok(())
    }

    async fn table_of(&mut self, change: &Change<'_>) -> Result<Table> {
        let mut table = Table::of(&self.settings, &change.record.record.topic, change.origin())?;
        table.load(&mut self.db).await?;
        Ok(table)
    }

    /// Applies the definition in `change` to the table of the writer at `index`.
    async fn define(
        &mut self,
        feeds: &mut Vec<Feed>,
        index: usize,
        change: &Change<'_>,
    ) -> Result<()> {
        let definition = TableDefinition::of(&change.record.record);
        let Some(definition) =
            definition.filter(|it| self.settings.takes_definitions && !it.has_only_enums)
        else {
            return Ok(());
        };
        if definition.partitions.is_some() {
            // A parent has no feed, and its DDL reaches the tables of other writers.
            for writer in &mut self.writers {
                writer.flush(&mut self.db).await?;
            }
            self.writers[index].table.was_altered = true;
        } else if !self.admit(feeds, index, change).await? {
            return Ok(());
        }
        let Self { settings, db, offsets, writers, .. } = self;
        let context = feed::Context { db, store: offsets, settings, writer: &mut writers[index] };
        if let Some(error) = definition::apply(context, change, &definition).await? {
            tracing::warn!(%error, "cannot give a table its definition");
        }
        Ok(())
    }

    /// Decides about a record that the database has rejected. A captured row was valid in its own
    /// database, so it must not become a dead letter for what only the copy lacks.
    async fn judge(&mut self, record: &SinkRecord, error: Error) -> Result<Error> {
        let Some(change) = Change::of(record, &self.settings)? else { return Ok(error) };
        let schema = record.record.value.schema.as_ref().and_then(|it| it.name());
        let is_event = change.source.is_some();
        let is_captured = is_event || schema.is_some_and(|it| it.ends_with(".Value"));
        let constraints = Constraints::of(&record.record).unwrap_or_default();
        let message = error.to_string();
        let has_code = |code| message.ends_with(&format!("(SQLSTATE {code})"));
        // A sink that only inserts meets a row's primary key again with each of its changes.
        let is_repeat = self.settings.insert_mode == InsertMode::Insert
            && (!self.settings.deletes || message.contains("_pkey"));
        let cure = if has_code("23503") && (is_event || constraints.foreign_key) {
            format!(
                "topics have no common order, so drop the foreign key, or add \
                 options=-csession_replication_role=replica to the parameters of {URL}"
            )
        } else if (has_code("23505") || has_code("23P01"))
            && !is_repeat
            && self.may_be_out_of_order(&change, &constraints, &message).await?
        {
            "a value can reach its new row before it has left the old one, so drop this \
             constraint in the sink's table"
                .to_owned()
        } else if is_captured && has_code("22P02") && message.contains(" enum ") {
            let table = self.table_of(&change).await?;
            if self.settings.mirrors
                && enums::extend(&mut self.db, &table, &enums::of_schema(&change)).await?
            {
                return Ok(Error::retriable("an enum has got the values that a row needs"));
            }
            "run ALTER TYPE … ADD VALUE in the sink's database, and restart the sink".to_owned()
        } else if has_code("22003") {
            return Ok(Error::bad_record(format!("{error}: {}", render::WIDEN)));
        } else {
            return Ok(error);
        };
        Ok(Error::fatal(format!("{error}: {cure}")))
    }

    /// Whether the order of arrival can explain the duplicate value that `message` reports.
    async fn may_be_out_of_order(
        &mut self,
        change: &Change<'_>,
        constraints: &Constraints,
        message: &str,
    ) -> Result<bool> {
        if constraints.unique.is_empty() {
            return Ok(false);
        }
        let place = [&*change.record.topic, &change.record.partition.to_string()];
        let others = self.offsets.query(&mut self.db, OTHER_PARTITIONS, &place).await?;
        if others.is_empty() && !constraints.deferrable {
            return Ok(false);
        }
        let table = self.table_of(change).await?;
        Ok(constraints.may_include(&mut self.db, table.oid, message).await?)
    }

    /// Says whether the writer at `index` should get `change`. A sink that removes no rows has
    /// no use for snapshots' boundaries.
    async fn admit(
        &mut self,
        feeds: &mut Vec<Feed>,
        index: usize,
        change: &Change<'_>,
    ) -> Result<bool> {
        let Self { settings, db, offsets, writers, .. } = self;
        let record = change.record;
        let is_row = change.source.is_none() && change.after.is_some();
        if !(settings.deletes || settings.truncates)
            || (is_row && header(&record.record, GENERATION).is_none())
        {
            return Ok(true);
        }
        let mut context =
            feed::Context { db, store: offsets, settings, writer: &mut writers[index] };
        let known = feeds.iter().rposition(|it| it.writer == index && it.topic == record.topic);
        let position = known.unwrap_or(feeds.len());
        if known.is_none() {
            feeds.push(Box::pin(Feed::open(&mut context, index, change)).await?);
        }
        feeds[position].admit(&mut context, change).await
    }

    /// The index of the writer of `table`.
    async fn writer(&mut self, table: Table) -> Result<usize> {
        let known = self.writers.iter().position(|it| it.table.quoted == table.quoted);
        let index = known.unwrap_or_else(|| {
            self.writers.push(Writer::new(table));
            self.writers.len() - 1
        });
        let table = &mut self.writers[index].table;
        if table.oid == 0 {
            finish_part(&mut self.db).await?;
            table.load(&mut self.db).await?;
        }
        if table.oid == self.offsets.table.oid {
            return Err(Error::bad_record(format!("{} holds the sink's offsets", table.quoted)));
        }
        Ok(index)
    }
}

impl Sink for PostgresSink {
    const CLASSES: &'static [&'static str] = &[
        "io.confluent.connect.jdbc.JdbcSinkConnector",
        "io.debezium.connector.jdbc.JdbcSinkConnector",
        "io.aiven.connect.jdbc.JdbcSinkConnector",
    ];
    const SETTINGS: &'static [Setting] = settings::SETTINGS;
    const OTHER_KEYS: &'static [&'static str] = &[
        review::TABLES,
        "connection.sslmode",
        "connection.sslrootcert",
        "connection.sslcert",
        "connection.sslkey",
    ];

    fn uses_setting(_: &Config, key: &str) -> bool {
        Setting::is_among(Self::SETTINGS, key)
            || crate::endpoint::is_parameter(key, &["connection.", "hibernate.connection."])
    }

    async fn validate(config: &Config) -> Vec<Problem> {
        check(config).await.err().into_iter().collect()
    }

    async fn review(config: &Config) -> Result<serde_json::Value> {
        review::run(config).await
    }

    async fn start(config: &Config) -> Result<Self> {
        let settings = Settings::new(config).map_err(crate::error::invalid)?;
        let mut db = connect(&settings).await?;
        let offsets = OffsetStore::open(&mut db, config).await?;
        let encodings = Encodings::new(config);
        Ok(Self {
            settings,
            db,
            offsets,
            writers: Vec::new(),
            encodings,
            warning: None,
            status: None,
        })
    }

    async fn open(&mut self, partitions: &[(String, i32)]) -> Result<Offsets> {
        self.encodings.load(&mut self.db, &self.offsets).await?;
        self.warning = feed::warnings(&mut self.db, &self.offsets).await?;
        self.update_status();
        self.offsets.claim(&mut self.db, partitions).await
    }

    async fn put(&mut self, records: &[SinkRecord], offsets: &Offsets) -> Result<()> {
        self.writers.drain(..self.writers.len().saturating_sub(MAX_TABLES));
        self.writers.iter_mut().for_each(Writer::reset);
        let result = self.write(records, offsets).await;
        self.encodings.end_batch(result.is_ok());
        self.update_status();
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::BadRecord) {
            // The retry finds a further bad record again.
            _ = self.db.finish_copy().await;
            self.db.run("ROLLBACK").await?;
        }
        match (result, records) {
            (Err(error), [record]) if error.kind() == ErrorKind::BadRecord => {
                Err(Box::pin(self.judge(record, error)).await?)
            }
            (result, _) => result,
        }
    }

    fn status_warning(&self) -> Option<&str> {
        self.status.as_deref()
    }

    fn needs_key(&self, is_tombstone: bool) -> bool {
        self.settings.key_mode == KeyMode::RecordKey && (self.settings.deletes || !is_tombstone)
    }

    fn set_epochs(&mut self, epochs: Epochs) {
        self.offsets.epochs = epochs;
    }

    fn stored_epochs(&self) -> Option<&Epochs> {
        Some(&self.offsets.epochs)
    }

    fn max_batch(&self) -> usize {
        self.settings.batch_size
    }

    async fn stored_offsets(config: &Config) -> Result<StoredOffsets> {
        let mut db = connect(&Settings::new(config).map_err(crate::error::invalid)?).await?;
        let stored = OffsetStore::new(config)?.read(&mut db).await;
        db.close().await;
        stored
    }

    async fn alter_offsets(config: &Config, offsets: Option<&Offsets>) -> Result<()> {
        let mut sink = Self::start(config).await?;
        let Some(offsets) = offsets else { return sink.offsets.clear(&mut sink.db).await };
        sink.open(&offsets.keys().cloned().collect::<Vec<_>>()).await?;
        sink.set_epochs(Epochs::new());
        sink.put(&[], offsets).await
    }
}
