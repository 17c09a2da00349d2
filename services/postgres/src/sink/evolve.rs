//! The DDL that creates a table and makes it follow the records' schemas.
//!
//! A table with rows only gains columns and wider types, so a late record of an older schema
//! destroys nothing. Other migrations cause a repeated snapshot, which starts with an empty table.

use ottla_connect::{ErrorKind, Result, Schema, View};
use postgres_protocol::escape::escape_literal;
use serde_json::json;

use super::change::Cell;
use super::partitions;
use super::render::{Encoding, Family, Target, column_type};
use super::settings::Settings;
use super::table::{Column, PENDING_TRIGGERS, Table, attempt, blame};
use crate::connection::Connection;

/// Each captured type if this database has it, and otherwise the type for its values' schema.
const TYPES: &str = "
    SELECT format_type(coalesce(id, fallback::regtype), CASE WHEN id IS NULL THEN -1 ELSE size END),
        format_type(coalesce(id, fallback::regtype), -1), size
    FROM ROWS FROM (json_to_recordset($1) AS (captured text, size int, fallback text))
        WITH ORDINALITY, to_regtype(quote_ident(captured)) AS id
    ORDER BY ordinality";

const PRIMARY_KEY: &str = "
    SELECT quote_ident(conname), (SELECT json_agg(attname) FROM pg_attribute
        WHERE attrelid = conrelid AND attnum = ANY (conkey))
    FROM pg_constraint WHERE conrelid = $1 AND contype = 'p'";

/// The highest table from which `$1` inherits the column `$2`, or else `$1`.
const OWNER: &str = "
    WITH RECURSIVE up AS (SELECT $1::oid AS id, 0 AS depth
        UNION ALL SELECT inhparent, depth + 1 FROM up JOIN pg_inherits ON inhrelid = id
        JOIN pg_attribute ON attrelid = inhparent AND attname = $2)
    SELECT id::regclass FROM up ORDER BY depth DESC LIMIT 1";
const ROOT: &str = "SELECT coalesce(pg_partition_root($1::oid), $1::oid::regclass)";
const OWN_PARENTS: &str = "SELECT inhparent::regclass FROM pg_inherits \
    WHERE inhrelid = $1 AND obj_description(inhparent, 'pg_class') = $2";

/// In each list, a type holds every value of those before it.
const WIDENINGS: [&[&str]; 5] = [
    &["smallint", "integer", "bigint", "numeric"],
    &["smallint", "integer", "double precision"],
    &["smallint", "real", "double precision"],
    &["date", "timestamp without time zone"],
    &["date", "timestamp with time zone"],
];

/// The type that a field asks for.
struct Wanted {
    declared: String,
    /// The type without its length.
    base: String,
    modifier: i32,
}

impl Wanted {
    fn is_wider(&self, column: &Column, mirrors: bool) -> bool {
        let current = column.target.modifier;
        if self.base == column.cast || (&*column.cast, &*self.base) == ("character varying", "text")
        {
            // The low half of a numeric's modifier is its scale.
            let keeps_scale =
                column.target.family != Family::Numeric || self.modifier as u16 == current as u16;
            let is_longer = self.modifier < 0 || (self.modifier > current && keeps_scale);
            return mirrors && current >= 0 && is_longer;
        }
        WIDENINGS.iter().any(|types| {
            let mut wider =
                types.iter().skip_while(|it| **it != column.cast.trim_end_matches("[]"));
            wider.any(|it| *it == self.base.trim_end_matches("[]"))
        }) && self.base.ends_with("[]") == column.target.is_array
    }
}

/// The name and modifier of a captured column's type, from `column.propagate.source.type`.
fn captured_type(schema: &Schema) -> Option<(String, i32)> {
    let parameter = |name: &str| schema.parameter(&format!("__debezium.source.column.{name}"));
    let number = |name| parameter(name)?.parse::<i32>().ok();
    let name = parameter("type").filter(|_| schema.parameter("masked").is_none())?.to_lowercase();
    let modifier = match (name.trim_start_matches('_'), number("length"), number("scale")) {
        ("varchar" | "bpchar", Some(length @ 1..=10_485_760), _) => length + 4,
        ("bit" | "varbit", Some(length @ 1..=83_886_080), _) => length,
        ("numeric", Some(digits @ 1..=1000), Some(scale)) => ((digits << 16) | (scale & 0x7ff)) + 4,
        ("time" | "timetz" | "timestamp" | "timestamptz", _, Some(digits @ 0..6)) => digits,
        _ => -1,
    };
    Some((name, modifier))
}

async fn types(
    db: &mut Connection,
    settings: &Settings,
    cells: &[Cell<'_>],
    keys: usize,
) -> Result<Vec<Wanted>> {
    let describe = |(index, cell): (usize, &Cell<'_>)| {
        let mut fallback = column_type(cell.view, index < keys);
        let captured = cell.view.schema.filter(|_| settings.mirrors).and_then(captured_type);
        // The name of an array type starts with an underscore.
        if fallback == "text"
            && captured.as_ref().is_some_and(|it| it.0.starts_with('_'))
            && cell.view.schema.is_some_and(|it| it.name().is_none())
        {
            fallback += "[]";
        }
        // A structure, such as that of a polygon, is written as JSON.
        let fits = |it: &(String, i32)| fallback != "jsonb" || Family::of(&it.0) != Family::Other;
        let (name, size) = captured.filter(fits).unzip();
        json!({ "captured": name, "size": size.unwrap_or(-1), "fallback": fallback })
    };
    let given: serde_json::Value = cells.iter().enumerate().map(describe).collect();
    let rows = db.query(TYPES, &[&given.to_string()]).await?;
    let wanted = rows.iter().map(|row| Wanted {
        declared: row.text(0).to_owned(),
        base: row.text(1).to_owned(),
        modifier: row.number(2),
    });
    Ok(wanted.collect())
}

impl Table {
    /// Creates the table. The first `keys` cells become its primary key.
    pub(super) async fn create(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        cells: &[Cell<'_>],
        keys: usize,
    ) -> Result<()> {
        let mut parts = Vec::new();
        for (cell, wanted) in cells.iter().zip(types(db, settings, cells, keys).await?) {
            if self.lacks(cell, 0) {
                parts.push(format!("{} {}", self.column_name(cell)?, wanted.declared));
            }
        }
        parts.extend(self.primary_key(&cells[..keys])?);
        if let Some(schema) = &self.schema
            && db.query_row("SELECT to_regnamespace($1) IS NULL", &[schema]).await?.flag(0)
        {
            db.query(&format!("CREATE SCHEMA IF NOT EXISTS {schema}"), &[]).await?;
        }
        self.define(db, format!("CREATE TABLE {} ({})", self.quoted, parts.join(", "))).await
    }

    fn primary_key(&self, key: &[Cell<'_>]) -> Result<Option<String>> {
        let names = key.iter().map(|it| self.column_name(it)).collect::<Result<Vec<_>>>()?;
        Ok((!key.is_empty()).then(|| format!("PRIMARY KEY ({})", names.join(", "))))
    }

    /// Adds a column. The default in a change event's schema is not what the captured table's
    /// older rows hold, so only that of another record fills the existing rows.
    pub(super) async fn add_column(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        cell: &Cell<'_>,
        is_event: bool,
    ) -> Result<()> {
        let kind: String =
            types(db, settings, &[*cell], 0).await?.into_iter().map(|it| it.declared).collect();
        let mut action = format!("ADD COLUMN IF NOT EXISTS {} {kind}", self.column_name(cell)?);
        let default = cell.view.schema.and_then(|it| it.default_value());
        if let Some(default) = default.filter(|it| !it.is_null() && !is_event) {
            let family = Family::of(column_type(cell.view, false).trim_end_matches("[]"));
            let target = Target { family, is_array: kind.ends_with("[]"), modifier: -1 };
            let mut text = String::new();
            target.render(View::new(cell.view.schema, default), Encoding::default(), &mut text)?;
            action += &format!(" DEFAULT {}", escape_literal(&text.replace('\0', "")));
        }
        // A partition can gain a column only through its root.
        let root = db.query_row(ROOT, &[&self.oid.to_string()]).await?;
        self.define(db, format!("ALTER TABLE {} {action}", root.text(0))).await
    }

    /// Adds the columns that a definition has and the table lacks.
    pub(super) async fn add_missing(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        cells: &[Cell<'_>],
    ) -> Result<()> {
        for cell in cells {
            if self.lacks(cell, 0) {
                self.add_column(db, settings, cell, true).await?;
            }
        }
        Ok(())
    }

    pub(super) fn missing_columns(&self, cells: &[Cell<'_>]) -> Vec<String> {
        let missing = cells.iter().filter(|it| self.lacks(it, 0));
        missing.map(|it| format!("the copy lacks the column {}", it.name)).collect()
    }

    /// How the table differs from one that [`Self::create`] would make. It may have more columns.
    pub(super) async fn differences(
        &self,
        db: &mut Connection,
        settings: &Settings,
        cells: &[Cell<'_>],
        keys: usize,
    ) -> Result<Vec<String>> {
        let mut found = self.missing_columns(cells);
        for (cell, wanted) in cells.iter().zip(types(db, settings, cells, keys).await?) {
            let column = self.position(cell.name, 0).map(|it| &self.columns[it]);
            // `types` finds no type whose name needs a schema or quotes, but it can be right.
            let differs = |it: &&Column| {
                it.declared != wanted.declared
                    && !it.is_generated
                    && !it.declared.contains(['.', '"'])
            };
            found.extend(column.filter(differs).map(|it| {
                format!(
                    "the column {} is {} in the copy, not {}",
                    it.name, it.declared, wanted.declared
                )
            }));
        }
        let present = db.query_row(PRIMARY_KEY, &[&self.oid.to_string()]).await?.list(1);
        let key = Vec::from_iter(cells[..keys].iter().map(|it| it.name));
        let is_present = |name: &&str| present.iter().any(|it| it.eq_ignore_ascii_case(name));
        if keys > 0 && !(present.len() == keys && key.iter().all(is_present)) {
            found.push(format!("the copy lacks the primary key ({})", key.join(", ")));
        }
        Ok(found)
    }

    /// Adapts the existing columns to `cells`, which are a whole row. A plain row only widens
    /// numbers and dates.
    pub(super) async fn follow(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        cells: &[Cell<'_>],
        keys: usize,
        is_event: bool,
    ) -> Result<()> {
        let mirrors = settings.mirrors && is_event;
        let redefines = mirrors && self.lock_if_empty(db).await?;
        if redefines {
            self.match_names(db, settings, cells).await?;
        }
        for (cell, wanted) in cells.iter().zip(types(db, settings, cells, keys).await?) {
            // Another partition may have widened the column further since it was read.
            if self.position(cell.name, 0).is_some_and(|it| {
                wanted.declared != self.columns[it].declared
                    && wanted.is_wider(&self.columns[it], mirrors)
            }) {
                self.load(db).await?;
            }
            let Some(column) = self.position(cell.name, 0).map(|it| &self.columns[it]) else {
                continue;
            };
            let is_typed = cell.view.schema.is_some() && !column.is_generated;
            if !is_typed || wanted.declared == column.declared {
                continue;
            }
            let action = format!("ALTER {} TYPE {}", column.quoted, wanted.declared);
            if wanted.is_wider(column, mirrors) {
                let owner = db.query_row(OWNER, &[&self.oid.to_string(), &column.name]).await?;
                let sql = format!("ALTER TABLE {} {action}", owner.text(0));
                match attempt(db, async |db| self.define(db, sql).await).await? {
                    None => {}
                    // A child of two parents, as after one was renamed, must leave them instead.
                    Some(_) if is_event => self.alter(db, &action).await?,
                    // A view may use the column. The values may fit, and each is checked.
                    Some(error) if error.kind() == ErrorKind::Fatal => {
                        tracing::warn!(%error, "cannot widen a column to the type of its field");
                        self.keeps_types = true;
                    }
                    Some(error) => return Err(error),
                }
            } else if redefines {
                self.alter(db, &format!("{action} USING NULL")).await?;
            }
        }
        if redefines {
            self.match_key(db, &cells[..keys]).await?;
        }
        Ok(())
    }

    async fn lock_if_empty(&mut self, db: &mut Connection) -> Result<bool> {
        if !self.is_empty(db).await? {
            return Ok(false);
        }
        db.run(&format!("LOCK TABLE {} IN EXCLUSIVE MODE", self.quoted)).await?;
        self.load(db).await?;
        self.is_empty(db).await
    }

    async fn match_names(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        cells: &[Cell<'_>],
    ) -> Result<()> {
        let used = Vec::from_iter(cells.iter().filter_map(|it| self.position(it.name, 0)));
        let unused = self
            .columns
            .iter()
            .enumerate()
            .filter(|(at, it)| !used.contains(at) && !it.is_generated);
        let unused = Vec::from_iter(unused.map(|(_, it)| it.quoted.clone()));
        let new = Vec::from_iter(cells.iter().filter(|it| self.lacks(it, 0)));
        // Renaming keeps the column's place, and the indexes and views on it.
        if let ([old], [new]) = (&unused[..], &new[..]) {
            let action = format!("RENAME {old} TO {}", self.column_name(new)?);
            return self.alter(db, &action).await;
        }
        for name in unused {
            self.alter(db, &format!("DROP {name}")).await?;
        }
        for cell in new {
            self.add_column(db, settings, cell, true).await?;
        }
        Ok(())
    }

    async fn match_key(&mut self, db: &mut Connection, key: &[Cell<'_>]) -> Result<()> {
        let row = db.query_row(PRIMARY_KEY, &[&self.oid.to_string()]).await?;
        let current = Vec::from_iter(row.list(1).iter().filter_map(|it| self.position(it, 0)));
        let is_in_key =
            |cell: &Cell<'_>| self.position(cell.name, 0).is_some_and(|it| current.contains(&it));
        if current.len() == key.len() && key.iter().all(is_in_key) {
            return Ok(());
        }
        let mut actions = Vec::from_iter(row.get(0).map(|name| format!("DROP CONSTRAINT {name}")));
        actions.extend(
            current.iter().map(|it| format!("ALTER {} DROP NOT NULL", self.columns[*it].quoted)),
        );
        actions.extend(self.primary_key(key)?.map(|key| format!("ADD {key}")));
        for action in actions {
            self.alter(db, &action).await?;
        }
        Ok(())
    }

    async fn alter(&mut self, db: &mut Connection, action: &str) -> Result<()> {
        // An inherited column cannot change. `partitions` joins the table again.
        for parent in db.query(OWN_PARENTS, &[&self.oid.to_string(), partitions::COMMENT]).await? {
            self.define(db, format!("ALTER TABLE {} NO INHERIT {}", self.quoted, parent.text(0)))
                .await?;
        }
        self.define(db, format!("ALTER TABLE {} {action}", self.quoted)).await
    }

    async fn define(&mut self, db: &mut Connection, sql: String) -> Result<()> {
        // A race with another task's DDL is no fault of the record.
        db.query(&sql, &[]).await.map_err(|error| {
            match error.is_transient() && !error.is(&[PENDING_TRIGGERS]) {
                true => error.into(),
                false => blame(&self.quoted, error),
            }
        })?;
        self.was_altered = true;
        tracing::info!(statement = ?sql, "changing a table to fit a record");
        self.load(db).await
    }
}
