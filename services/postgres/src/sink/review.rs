//! Compares the tables that a copy will get with those that its database already has.

use std::collections::BTreeSet;

use ottla_connect::{Config, Error, Result};
use serde_json::{Value, json};

use super::settings::Settings;
use super::table::Table;
use crate::connection::Connection;
use crate::definition::PlannedTable;

/// Holds the `tables` of the source's review. It is given only for validation.
const TABLES: &str = "ottla.review.tables";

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

async fn column_warnings(
    db: &mut Connection,
    table: &Table,
    planned: &PlannedTable,
) -> Result<Vec<String>> {
    let rows =
        db.query(COLUMNS, &[&table.oid.to_string(), &json!(planned.columns).to_string()]).await?;
    let warnings = rows.iter().filter(|row| !row.flag(6)).filter_map(|row| {
        let column = format!("the column {} of {}", row.text(0), table.quoted);
        Some(match row.get(1) {
            None => format!("{column} is not in the source, so a snapshot drops it"),
            Some(kind) if row.flag(3) => {
                format!(
                    "the copy lacks the type {kind}: create it, or its columns get a built-in type"
                )
            }
            Some(kind) if row.flag(4) => {
                format!("the sink's role does not own the type {kind}, so it cannot add new values")
            }
            Some(kind) if row.flag(5) => {
                format!("{column} is {} in the copy, and {kind} in the source", row.text(2))
            }
            Some(_) => return None,
        })
    });
    Ok(warnings.collect())
}

pub(super) async fn run(config: &Config) -> Result<Value> {
    let Some(planned) = config.get(TABLES) else { return Ok(Value::Null) };
    let planned: Vec<PlannedTable> = serde_json::from_str(planned).map_err(Error::fatal)?;
    let settings = Settings::new(config)?;
    let mut db = super::connect(&settings).await?;
    let mut warnings = BTreeSet::new();
    for planned in &planned {
        let origin = planned.origin.each_ref().map(String::as_str);
        let mut table = Table::of(&settings, &planned.topic, origin)?;
        table.load(&mut db).await?;
        warnings.extend(column_warnings(&mut db, &table, planned).await?);
        if !table.is_empty(&mut db).await? {
            warnings.insert(format!("{} already has rows in the copy", table.quoted));
        }
        let Table { oid, quoted, .. } = table;
        if oid == 0 {
            continue;
        }
        for row in db.query(FOREIGN_KEYS, &[&oid.to_string()]).await? {
            warnings.insert(format!(
                "the sink fails if a row arrives before the one that its foreign key refers to: in \
                 the copy, run ALTER TABLE {} DROP CONSTRAINT {}",
                row.text(1),
                row.text(0)
            ));
        }
        for row in db.query(TRIGGERS, &[&oid.to_string()]).await? {
            warnings
                .insert(format!("the trigger {} of {quoted} fires again in the copy", row.text(0)));
        }
    }
    db.close().await;
    Ok(json!({"warnings": warnings}))
}
