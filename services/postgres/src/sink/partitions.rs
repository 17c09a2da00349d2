//! Joins the copies of partitions under a copy of their partitioned table.
//!
//! Each partition has its own topic, so they reach a migration or new bounds at different times.
//! The sink therefore joins them by inheritance, which lets a child have more columns and any rows.
//! A child leaves its parent for any other change, and returns when their columns agree again.
//!
//! The members are stored in the table of the offsets: under the topic `TABLE <- TOPIC`,
//! partition -3 has them as JSON in `owner`.

use std::collections::BTreeMap;

use ottla_connect::{Error, Result};
use serde_json::json;

use super::change::Cell;
use super::offsets::OffsetStore;
use super::settings::Settings;
use super::table::{Table, attempt};
use crate::connection::Connection;

/// The stored members, with the OIDs of those tables that exist.
const MEMBERS: &str = "
    WITH members AS MATERIALIZED (
        SELECT topic, to_regclass(owner::json ->> 'parent') AS parent, owner::json -> 'bounds' AS js
        FROM {offsets} WHERE connector = $1 AND partition = -3),
    links AS MATERIALIZED (
        SELECT topic, parent, key AS name, to_regclass(key) AS child, value AS bound,
            relkind = 'p' AS is_partitioned, EXISTS (SELECT FROM pg_inherits
                WHERE inhrelid = to_regclass(key) AND inhparent = parent) AS is_joined
        FROM members JOIN pg_class c ON c.oid = parent, json_each_text(js))
    SELECT parent, name, is_partitioned, bound FROM links WHERE ";
const JOINED: &str = "is_joined AND topic = $2";
const READY: &str = "NOT is_joined AND child IS NOT NULL AND NOT EXISTS (
    SELECT attname, atttypid, atttypmod FROM pg_attribute
    WHERE attrelid = parent AND attnum > 0 AND NOT attisdropped
    EXCEPT SELECT attname, atttypid, atttypmod FROM pg_attribute WHERE attrelid = child)";
const SAVE: &str = "INSERT INTO {offsets} (connector, topic, partition, owner) \
    VALUES ($1, $2, -3, $3) \
    ON CONFLICT (connector, topic, partition) DO UPDATE SET owner = excluded.owner";
const FORGET: &str = "DELETE FROM {offsets} WHERE (connector, topic, partition) = ($1, $2, -3)";
const IS_OWN: &str = "SELECT FROM {offsets} WHERE (connector, topic, partition) = ($1, $2, -1) \
    AND owner::json ->> 'is_shared' = 'false'";
/// Of two tasks that create a parent and its child, the later one must see both.
const LOCK: &str = "SELECT pg_advisory_xact_lock(hashtext('ottla partitions'), hashtext($1))";

/// Marks the tables that a child may leave, unlike a parent of the user's own.
pub(super) const COMMENT: &str = "Joins the partitions that Ottla copies";

/// Whether a partition's bound has nothing but literals. It comes from a record, and becomes SQL.
fn is_plain(bound: &str) -> bool {
    const WORDS: &str =
        "DEFAULT FOR VALUES FROM TO IN WITH MINVALUE MAXVALUE NULL modulus remainder true false";
    let is_known = |word: &str| {
        WORDS.split(' ').any(|it| it == word)
            || word.bytes().all(|it| it.is_ascii_digit() || it == b'.')
    };
    !bound.contains(['\\', '\0'])
        && bound.split('\'').step_by(2).flat_map(|it| it.split([' ', '(', ')', ','])).all(is_known)
}

/// The copy of a partitioned table, in the open transaction.
pub(super) struct Parent<'a> {
    pub(super) db: &'a mut Connection,
    pub(super) store: &'a OffsetStore,
    /// `TABLE <- TOPIC`.
    pub(super) name: &'a str,
}

impl Parent<'_> {
    /// Gives `table` the columns of `cells`, and notes its members with their `bounds`.
    pub(super) async fn define(
        &mut self,
        settings: &Settings,
        table: &mut Table,
        cells: &[Cell<'_>],
        bounds: &BTreeMap<String, String>,
    ) -> Result<()> {
        if table.oid == 0 {
            table.create(self.db, settings, cells, 0).await?;
        }
        let kind = "SELECT relkind FROM pg_class WHERE oid = $1";
        let is_partitioned = match self.db.query_row(kind, &[&table.oid.to_string()]).await?.text(0)
        {
            "p" => true,
            "r" => false,
            // The user's own view already does the job.
            _ => return Ok(()),
        };
        self.detach(|it| !bounds.contains_key(it)).await?;
        if !is_partitioned {
            self.take_over(&table.quoted).await?;
        }
        // The children gain these columns too, and so can stay.
        attempt(self.db, async |db| table.add_missing(db, settings, cells).await).await?;
        table.load(self.db).await?;
        let differs = table.columns.len() != cells.len()
            || table.columns.iter().any(|it| it.is_required)
            || !table.differences(self.db, settings, cells, 0).await?.is_empty();
        if differs && !is_partitioned {
            self.detach(|_| true).await?;
            table.follow(self.db, settings, cells, 0, true).await?;
        }
        let members = json!({"parent": table.quoted, "bounds": bounds}).to_string();
        self.store.query(self.db, SAVE, &[self.name, &members]).await.map(drop)
    }

    /// Removes the rows of an ordinary table that had this name in the source before.
    async fn take_over(&mut self, table: &str) -> Result<()> {
        if !self.db.run(&format!("SELECT FROM ONLY {table} LIMIT 1")).await?.is_empty() {
            if self.store.query(self.db, IS_OWN, &[self.name]).await?.is_empty() {
                return Err(Error::fatal(format!("{table} has rows of its own")));
            }
            self.db.run(&format!("TRUNCATE ONLY {table}")).await?;
        }
        Ok(self.db.run(&format!("COMMENT ON TABLE {table} IS '{COMMENT}'")).await.map(drop)?)
    }

    async fn detach(&mut self, should_leave: impl Fn(&str) -> bool) -> Result<()> {
        for row in self.store.query(self.db, &[MEMBERS, JOINED].concat(), &[self.name]).await? {
            let [parent, child] = [0, 1].map(|it| row.text(it));
            let sql = match row.flag(2) {
                _ if !should_leave(child) => continue,
                true => format!("ALTER TABLE {parent} DETACH PARTITION {child}"),
                false => format!("ALTER TABLE {child} NO INHERIT {parent}"),
            };
            self.db.query(&sql, &[]).await?;
        }
        Ok(())
    }

    /// Lets all members go, because the topic now has rows of its own.
    pub(super) async fn dissolve(&mut self) -> Result<()> {
        self.detach(|_| true).await?;
        self.store.query(self.db, FORGET, &[self.name]).await.map(drop)
    }
}

/// Joins each member that has its parent's columns.
pub(super) async fn join_all(db: &mut Connection, store: &OffsetStore) -> Result<()> {
    store.query(db, LOCK, &[]).await?;
    for row in store.query(db, &[MEMBERS, READY].concat(), &[]).await? {
        let [parent, child, bound] = [0, 1, 3].map(|it| row.text(it));
        let join = async |db: &mut Connection| {
            if !row.flag(2) {
                return Ok(db
                    .query(&format!("ALTER TABLE {child} INHERIT {parent}"), &[])
                    .await
                    .map(drop)?);
            } else if !is_plain(bound) {
                return Err(Error::fatal("its bound holds more than plain literals"));
            }
            let required = "SELECT quote_ident(attname) FROM pg_attribute \
                WHERE attrelid = $1::regclass AND attnum > 0 AND attnotnull";
            for column in db.query(required, &[parent]).await? {
                db.query(
                    &format!("ALTER TABLE {child} ALTER {} SET NOT NULL", column.text(0)),
                    &[],
                )
                .await?;
            }
            Ok(db
                .query(&format!("ALTER TABLE {parent} ATTACH PARTITION {child} {bound}"), &[])
                .await
                .map(drop)?)
        };
        if let Some(error) = attempt(db, join).await? {
            tracing::warn!(parent, child, %error, "cannot join a partition to its table");
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bound_may_hold_only_literals() {
        for bound in ["DEFAULT", "FOR VALUES FROM (MINVALUE, 1.5) TO ('-1', 'it''s f()')"] {
            assert!(is_plain(bound));
        }
        for bound in ["FOR VALUES IN (now())", "DEFAULT; SELECT 1", "FOR VALUES IN ('\\'')"] {
            assert!(!is_plain(bound));
        }
    }
}
