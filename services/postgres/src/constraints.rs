//! Tells a valid change that arrives out of order from a row that the sink's table cannot hold.
//!
//! Only the source knows which constraints its rows have met, so it states them in a header.

use ottla_connect::Record;
use serde::{Deserialize, Serialize};

use crate::connection::Connection;
use crate::cutoff::header;
use crate::error::DbResult;

/// Holds [`Constraints`] as JSON, if the captured table has any.
pub(crate) const HEADER: &str = "__ottla.constraints";

/// The unique and exclusion indexes of the table `$1` and its partitions, with their `columns`.
const INDEXES: &str = "
    WITH RECURSIVE tree(id) AS (
        SELECT $1::oid UNION SELECT inhrelid FROM pg_inherits JOIN tree ON inhparent = id)
    SELECT relname, indisunique, indimmediate, array(
        SELECT attname::text FROM pg_attribute WHERE attrelid = indrelid
            AND (attnum = ANY (indkey[0:indnkeyatts - 1])
                OR indexprs::text LIKE '%:varattno ' || attnum || ' %')) AS columns,
        indexprs IS NULL AS is_plain
    FROM pg_index JOIN pg_class c ON c.oid = indexrelid WHERE (indisunique OR indisexclusion)
        AND indrelid = ANY (array(TABLE tree))";

/// The constraints between the rows of different keys in a captured table.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Constraints {
    /// The columns of the unique and exclusion constraints.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(crate) unique: Vec<String>,
    /// Whether one of those may be violated between the changes of a transaction.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) deferrable: bool,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) foreign_key: bool,
}

impl Constraints {
    /// Reads those of a captured table whose records have the columns `key` as their key.
    pub(crate) async fn load(db: &mut Connection, table: u32, key: &[&str]) -> DbResult<Self> {
        let sql = format!(
            "SELECT json_agg(DISTINCT name), bool_or(NOT indimmediate),
                EXISTS (SELECT FROM pg_constraint WHERE conrelid = $1::oid AND contype = 'f')
             FROM ({INDEXES}) i, unnest(columns) name
             WHERE NOT (indisunique AND indimmediate AND is_plain AND to_jsonb(columns) @> $2)"
        );
        let key = serde_json::json!(key).to_string();
        let row = db.query_row(&sql, &[&table.to_string(), &key]).await?;
        Ok(Self { unique: row.list(0), deferrable: row.flag(1), foreign_key: row.flag(2) })
    }

    pub(crate) fn of(record: &Record) -> Option<Self> {
        serde_json::from_str(header(record, HEADER)?.value.as_str()?).ok()
    }

    /// Whether the index of the sink's `table` that an error's `message` names may be one of these.
    /// A column that the table lacks may have been renamed by a transform.
    pub(crate) async fn may_include(
        &self,
        db: &mut Connection,
        table: u32,
        message: &str,
    ) -> DbResult<bool> {
        let sql = format!(
            "SELECT FROM ({INDEXES}) i, json_array_elements_text($2) name
             WHERE strpos($3, relname::text) > 0 AND (name = ANY (columns) OR NOT EXISTS (
                SELECT FROM pg_attribute WHERE attrelid = $1::oid AND attname = name))"
        );
        let names = serde_json::json!(self.unique).to_string();
        Ok(!db.query(&sql, &[&table.to_string(), &names, message]).await?.is_empty())
    }
}
