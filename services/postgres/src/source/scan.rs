//! Prepares the query that reads one table in a snapshot.

use ottla_connect::{Error, Result};
use postgres_protocol::escape::escape_identifier;

use super::catalog::{Attribute, Relation};
use super::order::{Order, SortColumn};
use super::publication::{Listed, Publication};
use super::route::Scope;
use super::state::Cursor;
use super::table::Table;
use super::task::Task;
use crate::connection::{Connection, Row};
use crate::error::DbResult;

/// A smaller table is read as it lies on disk, and committed as a whole.
const RESUMABLE_BYTES: u64 = 2 << 20;

/// TRUNCATE and a rewriting ALTER TABLE make a table look empty to an older snapshot. The catalog's
/// rows are then older than what its functions return.
const STORAGE: &str = "
    SELECT bool_and(relfilenode = coalesce(pg_relation_filenode(oid), 0))
        AND to_regclass($2) = $1::oid, sum(pg_table_size(oid))
    FROM pg_class WHERE oid = ANY ($1::oid || ARRAY(SELECT relid::oid FROM pg_partition_tree($1)))";

/// The columns and the row filter of the table `$2` in the publication `$1`, as the view
/// `pg_publication_tables` has them. From PostgreSQL 16 on, that view locks every published table.
const PUBLISHED: &str = "
    SELECT (SELECT json_agg(attname) FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0
            AND coalesce(attnum = ANY (prattrs),
                attgenerated::text IN ('', to_jsonb(p) ->> 'pubgencols')
                OR current_setting('server_version_num')::int < 160000)),
        pg_get_expr(prqual, c.oid)
    FROM pg_publication p JOIN pg_class c ON c.oid = $2
    LEFT JOIN pg_publication_rel ON (prpubid, prrelid) = (p.oid, c.oid) AND NOT EXISTS (
        SELECT FROM pg_publication_namespace WHERE (pnpubid, pnnspid) = (p.oid, relnamespace))
    WHERE pubname = $1";

pub(super) const ATTRIBUTES: &str = "
    SELECT attname, atttypid, atttypmod, format_type(atttypid, atttypmod)
        || coalesce(' COLLATE ' || nullif(attcollation, 0)::regcollation, ''), attgenerated = '',
        atttypid < 16384, attgenerated = 's'
    FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

pub(super) struct Scan {
    pub(super) table: Table,
    pub(super) order: Order,
    /// Tells this scan from one that reads other rows, or in another order.
    pub(super) description: String,
    bytes: u64,
    pub(super) is_large: bool,
    /// Whether the sort key would reveal a masked or excluded column.
    pub(super) is_secret: bool,
    /// One expression for each of the relation's columns. In an ordered scan, the sort key follows.
    pub(super) columns: Vec<String>,
    from: String,
}

/// `rows` come from [`ATTRIBUTES`].
pub(super) fn attributes(rows: &[Row]) -> Vec<Attribute> {
    let attributes = rows.iter().map(|row| Attribute {
        name: row.text(0).to_owned(),
        type_id: row.number(1),
        modifier: row.number(2),
        is_identity: false,
    });
    attributes.collect()
}

/// The table `listed` with the columns in `rows`, which come from [`ATTRIBUTES`].
pub(super) fn relation(listed: &Listed, rows: &[Row]) -> Relation {
    Relation {
        oid: listed.oid,
        schema: listed.schema.clone(),
        name: listed.name.clone(),
        has_default_identity: false,
        attributes: attributes(rows),
    }
}

/// The published columns of `listed`, as rows of [`ATTRIBUTES`], and the SQL of its row filter.
pub(super) async fn published(
    db: &mut Connection,
    publication: &Publication,
    listed: &Listed,
) -> DbResult<(Vec<Row>, String)> {
    let oid = listed.oid.to_string();
    // Column lists and row filters exist from PostgreSQL 15 on.
    let entry = match db.version {
        ..150_000 => Row::default(),
        _ => db.query_row(PUBLISHED, &[&publication.inserts(), &oid]).await?,
    };
    let names = entry.list(0);
    let mut columns = db.query(ATTRIBUTES, &[&oid]).await?;
    columns.retain(|row| names.is_empty() || names.iter().any(|it| it == row.text(0)));
    Ok((columns, entry.get(1).unwrap_or("true").to_owned()))
}

impl Scan {
    /// Locks the table against DDL, and describes it as the snapshot sees it.
    pub(super) async fn prepare(
        db: &mut Connection,
        task: &Task<'_>,
        listed: &Listed,
    ) -> Result<Self> {
        let (oid, quoted) = (listed.oid.to_string(), &listed.quoted);
        let from = format!("FROM {} {quoted} t", if listed.is_partitioned { "" } else { "ONLY" });
        db.query(&format!("SELECT {from} LIMIT 0"), &[]).await?;
        let storage = db.query_row(STORAGE, &[&oid, quoted]).await?;
        if !storage.flag(0) {
            return Err(Error::retriable(format!("{quoted} was rewritten during the snapshot")));
        }
        let Scope { condition, routes } = Scope::of(db, listed, &task.state.due(listed)).await?;
        let (rows, filter) = published(db, &task.publication, listed).await?;
        let relation = relation(listed, &rows);
        let table = Table::load(db, &relation, task.settings).await?;
        let mut indexes = relation.unique_indexes(db, false).await?.into_iter();
        let key = indexes.rfind(|it| it.is_identity || it.is_primary).map(|it| it.columns);
        // Logged changes lack generated columns.
        let is_logged = |position: &usize| rows.get(*position).is_some_and(|row| row.flag(4));
        let is_hashed = key.is_none();
        let key = key.unwrap_or_else(|| (0..rows.len()).filter(|it| table.reads(*it)).collect());
        let is_secret = key.iter().any(|it| table.hidden.contains(it));
        let sorted = key.into_iter().filter(is_logged).filter_map(|it| rows.get(it));
        let sorted = sorted.map(|row| SortColumn {
            name: row.text(0).into(),
            cast: row.text(3).into(),
            type_id: row.number(1),
            is_built_in: row.flag(5),
        });
        // The role may lack the right to read an excluded column.
        let columns = rows.iter().enumerate().map(|(position, row)| match table.reads(position) {
            true => escape_identifier(row.text(0)),
            false => "NULL".to_owned(),
        });
        let order = Order { columns: sorted.collect(), is_hashed };
        Ok(Self {
            description: format!("{} {routes}", order.description()),
            order,
            bytes: storage.number(1),
            is_large: storage.number::<u64>(1) >= RESUMABLE_BYTES,
            is_secret,
            columns: columns.collect(),
            from: format!("{from} WHERE ({filter}) AND ({condition})"),
            table,
        })
    }

    /// The rows of a chunk of about `wanted` rows; `None` if the scan cannot be interrupted.
    pub(super) fn chunk(&self, wanted: u64) -> Option<u64> {
        // Without an index each chunk reads the whole table, so there must be few.
        let least = if self.order.is_hashed { self.bytes / 1000 } else { 1 };
        (self.is_large && !self.is_secret).then_some(wanted.max(least))
    }

    /// The query. Its parameters are the cursor's key.
    pub(super) fn sql(&self, cursor: Option<&Cursor>) -> String {
        let (from, key) = (&self.from, self.order.key());
        let select = format!(
            "SELECT {} {from}",
            [&self.columns[..], std::slice::from_ref(&key)].concat().join(", ")
        );
        match cursor {
            Some(cursor) => format!("{select} AND {}", self.order.after(cursor)),
            None if self.is_large && !self.is_secret => format!("{select} ORDER BY {key}"),
            None => format!("SELECT {} {from}", self.columns.join(", ")),
        }
    }
}
