//! Consumed offsets in the target database, where they commit together with the rows.
//!
//! A task that is assigned a partition writes its id into that partition's row. This fences the
//! previous owner. An open transaction of that owner is ended first, whatever it waits for: if its
//! task has stalled, it will come to rest in a `COPY`, which is subject to no timeout.
//!
//! The leader epoch follows the id in `owner`, as `ID/EPOCH/OFFSET`. So the table needs no
//! migration, and the epoch is void once an earlier release or an operator has moved the offset.

use ottla_connect::{Config, Epochs, Error, Offsets, Result, StoredOffsets};
use serde_json::json;

use super::settings::OFFSETS_TABLE;
use super::table::Table;
use crate::connection::{Connection, Row};

pub(super) struct OffsetStore {
    pub(super) table: Table,
    connector: String,
    owner: String,
    /// The epochs of the offsets that were just claimed, or that are stored next.
    pub(super) epochs: Epochs,
}

/// The rows of the JSON in the third parameter.
const GIVEN: &str = "json_to_recordset($3) AS given(t text, p int, o bigint, e int)";

fn given(offsets: &Offsets, epochs: &Epochs) -> String {
    let rows = offsets
        .iter()
        .map(|(key, offset)| json!({ "t": key.0, "p": key.1, "o": offset, "e": epochs.get(key) }));
    rows.collect::<serde_json::Value>().to_string()
}

/// The epoch in the column `owner`, if it was stored with `offset`.
fn epoch_of(owner: &str, offset: i64) -> Option<i32> {
    owner.strip_suffix(&format!("/{offset}"))?.split_once('/')?.1.parse().ok()
}

/// Reads rows of `topic`, `partition`, `next_offset` and `owner`.
fn stored(rows: &[Row]) -> StoredOffsets {
    let mut all = StoredOffsets::default();
    for row in rows.iter().filter(|row| row.get(2).is_some()) {
        let key = (row.text(0).to_owned(), row.number(1));
        let offset = row.number(2);
        all.epochs.extend(epoch_of(row.text(3), offset).map(|epoch| (key.clone(), epoch)));
        all.offsets.insert(key, offset);
    }
    all
}

impl OffsetStore {
    pub(super) fn new(config: &Config) -> Result<Self> {
        let parts: Vec<_> =
            config.string(OFFSETS_TABLE).splitn(2, '.').map(str::to_owned).collect();
        let table = Table::named(&parts, "", true).map_err(Error::fatal)?;
        let owner = ottla_runtime::new_id().to_string();
        Ok(Self { table, connector: config.name().to_owned(), owner, epochs: Epochs::new() })
    }

    /// Creates the table if it is missing.
    pub(super) async fn open(db: &mut Connection, config: &Config) -> Result<Self> {
        let mut store = Self::new(config)?;
        let table = &mut store.table;
        table.load(db).await?;
        if table.oid == 0 {
            let sql = format!(
                "CREATE TABLE IF NOT EXISTS {} (connector text, topic text, partition int, \
                 next_offset bigint, owner text, PRIMARY KEY (connector, topic, partition))",
                table.quoted
            );
            // Without the lock, one of two sinks that start together fails even so.
            let lock = "SELECT pg_advisory_xact_lock(hashtext('ottla_sink_offsets'))";
            db.run(&format!("{lock}; {sql}")).await.map_err(|mut error| {
                error.message += &format!(": grant CREATE on the schema, or run {sql}");
                error
            })?;
            table.load(db).await?;
        }
        Ok(store)
    }

    /// Puts the table's name in place of `{offsets}`.
    pub(super) fn sql(&self, template: &str) -> String {
        template.replace("{offsets}", &self.table.quoted)
    }

    /// Runs a template for [`Self::sql`] with the connector's name before the `parameters`.
    pub(super) async fn query(
        &self,
        db: &mut Connection,
        template: &str,
        parameters: &[&str],
    ) -> Result<Vec<Row>> {
        let parameters = [&[self.connector.as_str()][..], parameters].concat();
        Ok(db.query(&self.sql(template), &parameters).await?)
    }

    /// Takes over partitions, and returns the offsets that are stored for them under any topic id.
    pub(super) async fn claim(
        &mut self,
        db: &mut Connection,
        partitions: &[(String, i32)],
    ) -> Result<Offsets> {
        let given = given(&partitions.iter().map(|it| (it.clone(), -1)).collect(), &Epochs::new());
        let sql = format!(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE usename = session_user AND backend_xid IN ( \
             SELECT xmax FROM {}, {GIVEN} WHERE (connector, topic, partition) = ($1, t, p) \
             AND split_part(owner, '/', 1) <> $2)",
            self.table.quoted
        );
        // An administrator may have revoked the function. The claim then waits instead.
        let allowed = "SELECT has_function_privilege('pg_terminate_backend'::regproc, 'EXECUTE')";
        if !partitions.is_empty() && db.query_row(allowed, &[]).await?.flag(0) {
            db.query(&sql, &[&self.connector, &self.owner, &given]).await?;
        }
        let sql = format!(
            "INSERT INTO {} AS stored (connector, owner, topic, partition) \
             SELECT $1, $2, t, p FROM {GIVEN} ON CONFLICT (connector, topic, partition) DO UPDATE \
             SET owner = concat(excluded.owner, substring(stored.owner FROM '/.*'))",
            self.table.quoted
        );
        db.query(&sql, &[&self.connector, &self.owner, &given]).await?;
        let sql = format!(
            "SELECT topic, partition, next_offset, owner FROM {}, {GIVEN} WHERE connector = $1 \
             AND (split_part(topic, $2, 1), partition) = (split_part(t, $2, 1), p)",
            self.table.quoted
        );
        let rows = db.query(&sql, &[&self.connector, "@", &given]).await?;
        let StoredOffsets { offsets, epochs, .. } = stored(&rows);
        self.epochs = epochs;
        Ok(offsets)
    }

    /// Returns all offsets of the connector. It creates nothing, and fences no task.
    pub(super) async fn read(mut self, db: &mut Connection) -> Result<StoredOffsets> {
        self.table.load(db).await?;
        if self.table.oid == 0 {
            return Ok(StoredOffsets::default());
        }
        // The rows of feeds have spaces, which no topic has.
        let sql = "SELECT topic, partition, next_offset, owner FROM {offsets} \
                   WHERE connector = $1 AND strpos(topic, ' ') = 0";
        Ok(stored(&self.query(db, sql, &[]).await?))
    }

    /// Stores offsets of claimed partitions; -1 removes one.
    pub(super) async fn store(&self, db: &mut Connection, offsets: &Offsets) -> Result<()> {
        let sql = format!(
            "UPDATE {} SET next_offset = nullif(o, -1), \
             owner = concat($2::text, '/' || e || '/' || o) FROM {GIVEN} \
             WHERE (connector, topic, partition) = ($1, t, p) \
             AND split_part(owner, '/', 1) = $2::text RETURNING 1",
            self.table.quoted
        );
        let given = given(offsets, &self.epochs);
        let rows = db.query(&sql, &[&self.connector, &self.owner, &given]).await?;
        match rows.len() == offsets.len() {
            true => Ok(()),
            false => Err(Error::retriable("another task has taken over a partition of this one")),
        }
    }

    pub(super) async fn clear(&self, db: &mut Connection) -> Result<()> {
        let sql = format!("DELETE FROM {} WHERE connector = $1", self.table.quoted);
        Ok(db.query(&sql, &[&self.connector]).await.map(drop)?)
    }
}
