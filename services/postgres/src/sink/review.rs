//! Compares the tables that a copy will get with those that its database already has. What would
//! lose data there, or make the copy differ unnoticed, is an obstacle; the rest is a warning.

use std::collections::BTreeSet;

use ottla_connect::{Config, Error, Result};
use serde_json::{Value, json};

use super::feed;
use super::offsets::OffsetStore;
use super::settings::Settings;
use super::table::Table;
use crate::connection::Connection;
use crate::definition::PlannedTable;

/// Holds the `tables` of the source's review. It is given only for validation.
pub(super) const TABLES: &str = "ottla.review.tables";

/// The foreign keys and triggers of the table `$1` that would act on the sink's rows.
const FOREIGN_KEYS: &str = "
    SELECT quote_ident(conname), conrelid::regclass FROM pg_constraint
    WHERE (conrelid = $1::oid OR conrelid IN (SELECT relid FROM pg_partition_ancestors($1::oid)))
        AND contype = 'f' AND conparentid = 0 AND EXISTS (SELECT FROM pg_trigger
            WHERE tgrelid = $1::oid AND tgisinternal AND tgenabled = 'O')
        AND current_setting('session_replication_role') <> 'replica'";
const TRIGGERS: &str = "
    SELECT tgname FROM pg_trigger WHERE tgrelid = $1 AND NOT tgisinternal AND tgenabled = 'O'
        AND current_setting('session_replication_role') <> 'replica'";

/// The captured columns `$2` beside those of the table `$1`.
const COLUMNS: &str = "
    SELECT coalesce(name, attname), type, format_type(atttypid, atttypmod), t.oid IS NULL,
        typtype = 'e' AND NOT pg_has_role(typowner, 'USAGE'),
        (atttypid, atttypmod) <> (t.oid, modifier), attgenerated <> ''
    FROM json_to_recordset($2) AS (name text, type text, modifier int)
    FULL JOIN (SELECT attname, atttypid, atttypmod, attgenerated FROM pg_attribute
        WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped) a ON attname = name
    LEFT JOIN pg_type t ON t.oid = to_regtype(type)";

#[derive(Default)]
struct Findings {
    warnings: BTreeSet<String>,
    obstacles: Vec<Value>,
}

impl Findings {
    /// Adds the obstacle `KIND:SCHEMA.TABLE`.
    fn object(&mut self, kind: &str, planned: &PlannedTable, reason: &str) {
        let [table, schema, _] = &planned.origin;
        self.obstacles.push(json!({"name": format!("{kind}:{schema}.{table}"), "reason": reason}));
    }
}

async fn compare_columns(
    db: &mut Connection,
    table: &Table,
    planned: &PlannedTable,
    found: &mut Findings,
) -> Result<()> {
    let rows =
        db.query(COLUMNS, &[&table.oid.to_string(), &json!(planned.columns).to_string()]).await?;
    for row in rows.iter().filter(|row| !row.flag(6)) {
        let column = format!("the column {} of {}", row.text(0), table.quoted);
        let Some(kind) = row.get(1) else {
            let reason = format!("{column} is not in the source, so a snapshot drops it");
            found.object("columns", planned, &reason);
            continue;
        };
        found.warnings.insert(if row.flag(3) {
            format!("the copy lacks the type {kind}: create it, or its columns get a built-in type")
        } else if row.flag(4) {
            format!("the sink's role does not own the type {kind}, so it cannot add new values")
        } else if row.flag(5) {
            format!("{column} is {} in the copy, and {kind} in the source", row.text(2))
        } else {
            continue;
        });
    }
    Ok(())
}

pub(super) async fn run(config: &Config) -> Result<Value> {
    let Some(planned) = config.get(TABLES) else { return Ok(Value::Null) };
    let planned: Vec<PlannedTable> = serde_json::from_str(planned).map_err(Error::fatal)?;
    let settings = Settings::new(config)?;
    let mut db = super::connect(&settings).await?;
    let mut store = OffsetStore::new(config)?;
    store.table.load(&mut db).await?;
    let mut found = Findings::default();
    for planned in &planned {
        let origin = planned.origin.each_ref().map(String::as_str);
        let mut table = Table::of(&settings, &planned.topic, origin)?;
        table.load(&mut db).await?;
        compare_columns(&mut db, &table, planned, &mut found).await?;
        if !table.is_empty(&mut db).await?
            && !feed::exists(&mut db, &store, &table, &planned.topic).await?
        {
            let reason = format!(
                "{} already has rows, which would mix with the source's until a snapshot deletes \
                 them",
                table.quoted
            );
            found.object("rows", planned, &reason);
        }
        let Table { oid, quoted, .. } = table;
        if oid == 0 {
            continue;
        }
        for row in db.query(FOREIGN_KEYS, &[&oid.to_string()]).await? {
            found.warnings.insert(format!(
                "the sink fails if a row arrives before the one that its foreign key refers to: in \
                 the copy, run ALTER TABLE {} DROP CONSTRAINT {}",
                row.text(1),
                row.text(0)
            ));
        }
        for row in db.query(TRIGGERS, &[&oid.to_string()]).await? {
            let reason = format!("the trigger {} of {quoted} fires again in the copy", row.text(0));
            found.object("triggers", planned, &reason);
        }
    }
    db.close().await;
    Ok(json!({"warnings": found.warnings, "obstacles": found.obstacles}))
}
