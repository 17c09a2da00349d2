//! Finds the rows that the stream has not carried.
//!
//! A table's rows are in its *parts*: the table itself, and its partitions if it is published as
//! their root. PostgreSQL sends a part's changes only along a *route* of catalog rows, and the
//! log says nothing when one begins or is interrupted. So the offsets hold the versions of those
//! catalog rows, and one rule applies: a part with a new route gets a snapshot, unless the catalog
//! proves that it is empty or was on that route before its first row. In doubt, rows are repeated.

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use super::publication::{HAS_ROWS, Listed, Publication};
use crate::connection::Connection;
use crate::error::DbResult;

/// Whether the table `c`, whose `ctid` is `created`, was never attached or detached. Both update
/// every column, and nothing updates `ctid`. The command after the creation may store defaults,
/// but no row can precede it.
const IS_UNMOVED: &str = "EXISTS (
    SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0
        AND a.xmin = created.xmin AND a.xmax = 0
        AND a.cmin::text::bigint <= created.cmin::text::bigint + 1)";

/// The parts of the tables `$3`, with their routes. It walks `pg_inherits` itself, because
/// `pg_partition_tree` ignores the transaction's snapshot.
const PARTS: &str = "
    WITH RECURSIVE part AS (
        SELECT id AS top, id, NULL::text AS link FROM unnest($3::oid[]) id
        UNION ALL
        SELECT top, inhrelid, concat_ws(' ', top, i.xmin) FROM part
        JOIN pg_class c ON c.oid = id AND relkind = 'p' JOIN pg_inherits i ON inhparent = id
        WHERE to_jsonb(i) ->> 'inhdetachpending' IS DISTINCT FROM 'true')
    SELECT top, id, coalesce(link, concat_ws(' ', p.xmin, main.xmin, own.oid,
            -- Attaching a table diverts its changes to the root, and updates all its columns.
            CASE WHEN p.pubviaroot THEN (SELECT min(a.xmin::text::bigint) FROM pg_attribute a
                WHERE attrelid = id AND attnum > 0 AND NOT attisdropped) END,
            -- The table is published through an ancestor or a schema.
            CASE WHEN own.oid IS NULL AND NOT p.puballtables THEN (
                SELECT string_agg(concat_ws(' ', i.xmin, home.xmin, ARRAY(
                    SELECT objid FROM pg_depend m JOIN pg_depend t USING (classid, objid)
                    WHERE (m.refclassid, m.refobjid) = (p.tableoid, p.oid)
                        AND t.refclassid IN (c.tableoid, home.refclassid)
                        AND t.refobjid IN (up, home.refobjid) ORDER BY 1)), ',' ORDER BY up)
                FROM (SELECT id AS up UNION SELECT relid FROM pg_partition_ancestors(id)) ups
                LEFT JOIN pg_inherits i ON inhrelid = up AND c.relispartition
                JOIN pg_depend home ON (home.classid, home.objid, home.refclassid)
                    = (c.tableoid, up, 'pg_namespace'::regclass)) END)),
        updates.oid,
        -- A table with an entry of its own cannot become unlogged.
        CASE WHEN own.oid IS NULL THEN relfilenode END,
        CASE WHEN own.oid IS NULL THEN reltoastrelid END,
        relpersistence = 'p' AND relkind <> 'f', id <> top AND {is_unmoved}
    FROM part JOIN pg_class c ON c.oid = id
    JOIN pg_attribute created ON created.attrelid = id AND created.attname = 'ctid'
    JOIN pg_publication main ON main.pubname = $1 JOIN pg_publication p ON p.pubname = $2
    LEFT JOIN pg_publication_rel own ON (own.prpubid, own.prrelid) = (p.oid, id) AND id = top
    LEFT JOIN pg_publication_rel updates
        ON (updates.prpubid, updates.prrelid) = (main.oid, id) AND id = top
    ORDER BY top, id";

/// Those of the parts `$3` of the table `$4` that may hold a row which the stream has not carried.
const UNPROVEN: &str = "
    SELECT c.oid FROM pg_class c
    JOIN pg_attribute created ON attrelid = c.oid AND attname = 'ctid'
    JOIN pg_publication main ON main.pubname = $1 JOIN pg_publication p ON p.pubname = $2
    LEFT JOIN pg_publication_rel own ON (own.prpubid, own.prrelid) = (p.oid, c.oid)
    LEFT JOIN pg_publication_rel updates ON (updates.prpubid, updates.prrelid) = (main.oid, c.oid),
    LATERAL (SELECT relfilenode IN (0, c.oid) AS has_first_file, {is_unmoved} AS is_unmoved) facts
    WHERE c.oid = ANY ($3::oid[]) AND CASE
        WHEN c.oid <> $4 THEN is_unmoved AND has_first_file
        WHEN age(created.xmin) >= least(age(p.xmin), age(main.xmin)) THEN false
        WHEN p.pubviaroot AND NOT is_unmoved THEN false
        WHEN p.puballtables THEN has_first_file
        -- It was created below an ancestor, or in a schema, that was published by then.
        WHEN own.oid IS NULL THEN is_unmoved AND has_first_file AND EXISTS (
            SELECT FROM (SELECT c.oid AS up UNION SELECT relid FROM pg_partition_ancestors(c.oid)) u
            JOIN pg_depend home ON (home.classid, home.objid, home.refclassid)
                = (c.tableoid, up, 'pg_namespace'::regclass)
            JOIN pg_depend m ON (m.refclassid, m.refobjid) = (p.tableoid, p.oid)
            JOIN pg_depend t ON (t.classid, t.objid) = (m.classid, m.objid)
            WHERE m.objid < c.oid AND age(m.xmin) > age(created.xmin)
                AND ((t.refclassid, t.refobjid) = (c.tableoid, up)
                    OR (t.refclassid, t.refobjid) = (home.refclassid, home.refobjid)
                    AND (age(home.xmin) > age(created.xmin)
                        OR home.xmin = created.xmin AND home.cmin = created.cmin)))
            AND NOT EXISTS (SELECT FROM pg_partition_ancestors(c.oid)
                JOIN pg_inherits i ON inhrelid = relid
                WHERE relid <> c.oid AND age(i.xmin) <= age(created.xmin))
        -- The trigger makes both entries at once only for an empty table.
        ELSE own.xmin = coalesce(updates.xmin, own.xmin) AND EXISTS (SELECT FROM pg_event_trigger
            WHERE evtname || '_inserts' = p.pubname AND evtenabled = 'A')
        END IS NOT TRUE AND {has_rows}";

/// The condition for the rows of the partitions `$1`, which lets the server skip all others. An
/// expression in a partition key could run another user's function with the connector's rights.
const BOUNDS: &str = "
    SELECT string_agg(CASE WHEN EXISTS (SELECT FROM pg_partition_ancestors(id)
            JOIN pg_partitioned_table ON partrelid = relid WHERE partexprs IS NOT NULL)
        THEN format('t.tableoid IN (SELECT relid FROM pg_partition_tree(%s))', id)
        ELSE coalesce(pg_get_partition_constraintdef(id), 'true') END, ' OR ')
    FROM unnest($1::oid[]) id";

pub(super) fn fingerprint(text: &str) -> u32 {
    u128::from_be_bytes(Md5::digest(text).into()) as u32
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
#[serde(from = "[u32; 4]", into = "[u32; 4]")]
pub(super) struct Route {
    /// A fingerprint of the catalog rows that link the part to the publication.
    path: u32,
    /// The entry that publishes updates and deletes; 0 if the part has none.
    entry: u32,
    /// The data file and the TOAST table, both of which `SET LOGGED` replaces.
    pub(super) file: u32,
    toast: u32,
}

impl From<[u32; 4]> for Route {
    fn from([path, entry, file, toast]: [u32; 4]) -> Self {
        Self { path, entry, file, toast }
    }
}

impl From<Route> for [u32; 4] {
    fn from(route: Route) -> Self {
        [route.path, route.entry, route.file, route.toast]
    }
}

impl Route {
    /// Whether this is still the route `known`. A snapshot cannot help a table that has lost its
    /// entry, until it has another. `TRUNCATE`, `VACUUM FULL` and `CLUSTER` keep the TOAST table.
    pub(super) fn continues(self, known: Self) -> bool {
        self.has_links_of(known)
            && (self.file == known.file || (self.toast != 0 && self.toast == known.toast))
    }

    /// Whether the part has stayed in the publication since `known`.
    pub(super) fn has_links_of(self, known: Self) -> bool {
        self.path == known.path && (self.entry == known.entry || self.entry == 0)
    }
}

pub(super) struct Part {
    pub(super) oid: u32,
    pub(super) route: Route,
    /// False for an unlogged or foreign partition.
    pub(super) is_logged: bool,
    /// Whether it was created as a partition, and has stayed one.
    pub(super) is_unmoved: bool,
}

pub(super) fn array(oids: impl Iterator<Item = u32>) -> String {
    format!("{{{}}}", oids.map(|it| it.to_string()).collect::<Vec<_>>().join(","))
}

/// Fills in the parts of the tables that are captured and published.
pub(super) async fn load(
    db: &mut Connection,
    publication: &Publication,
    tables: &mut [Listed],
) -> DbResult<()> {
    let oids = array(tables.iter().filter(|it| it.is_captured && it.is_published).map(|it| it.oid));
    let sql = PARTS.replace("{is_unmoved}", IS_UNMOVED);
    let rows = db.query(&sql, &[&publication.name, &publication.inserts(), &oids]).await?;
    for table in tables {
        let first = rows.partition_point(|row| row.number::<u32>(0) < table.oid);
        let own = rows.iter().skip(first).take_while(|row| row.number::<u32>(0) == table.oid);
        table.parts.extend(own.map(|row| Part {
            oid: row.number(1),
            route: [fingerprint(row.text(2)), row.number(3), row.number(4), row.number(5)].into(),
            is_logged: row.flag(6),
            is_unmoved: row.flag(7),
        }));
    }
    Ok(())
}

/// The OIDs of those `parts` of `table` that need a snapshot on a new route.
pub(super) async fn unproven(
    db: &mut Connection,
    publication: &Publication,
    table: &Listed,
    parts: &[&Part],
) -> DbResult<Vec<u32>> {
    let sql = UNPROVEN.replace("{has_rows}", HAS_ROWS).replace("{is_unmoved}", IS_UNMOVED);
    let oids = parts.iter().map(|it| it.oid);
    let parameters =
        [&*publication.name, &publication.inserts(), &array(oids), &table.oid.to_string()];
    Ok(db.query(&sql, &parameters).await?.iter().map(|row| row.number(0)).collect())
}

/// The rows that one snapshot of a table reads.
pub(super) struct Scope {
    /// SQL about a row of the table `t`.
    pub(super) condition: String,
    /// A fingerprint of the parts' routes. With another one, the snapshot cannot resume.
    pub(super) routes: u32,
}

impl Scope {
    pub(super) async fn of(db: &mut Connection, table: &Listed, parts: &[&Part]) -> DbResult<Self> {
        let oids = array(parts.iter().map(|it| it.oid));
        let routes: Vec<[u32; 4]> = parts.iter().map(|it| it.route.into()).collect();
        let bounds = match parts.iter().any(|it| it.oid == table.oid) {
            true => None,
            false => db.query_row(BOUNDS, &[&oids]).await?.get(0).map(str::to_owned),
        };
        let condition = bounds.unwrap_or_else(|| "true".to_owned());
        Ok(Self { condition, routes: fingerprint(&format!("{oids}{routes:?}")) })
    }
}
