//! Finds the migrations that change a table's rows without a change in the stream.
//!
//! The offsets hold a few fingerprints for each table, its *shape*, which the catalog's present
//! *definition* must reproduce. A new column of nulls or a longer `varchar` changes no row.

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Deserialize, Serialize};

use super::catalog::Relation;
use super::publication::{Publication, TREE};
use super::route::{array, fingerprint};
use crate::connection::{Connection, Row};
use crate::error::{DbError, DbResult};

/// A [`Definition`] of each of the tables `$2`, as JSON arrays in the order of the fields.
const DEFINITIONS: &str = "
    WITH RECURSIVE enums AS (
        SELECT enumtypid AS id, json_agg(json_build_array(oid::int8, enumlabel) ORDER BY oid) labels
        FROM pg_enum GROUP BY 1
        UNION ALL SELECT t.oid, labels FROM enums
        JOIN pg_type t ON id = CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END),
    tables AS MATERIALIZED (
        SELECT c.oid, {tree} AS parts, {column_list} AS list,
            coalesce(to_jsonb(p) ->> 'pubgencols', '') AS sent
        FROM pg_class c JOIN pg_publication p ON pubname = $1
        LEFT JOIN pg_publication_rel ON (prpubid, prrelid) = (p.oid, c.oid)
        WHERE c.oid = ANY ($2::oid[]))
    SELECT t.oid, json_build_array(
        coalesce(json_agg(json_build_array(attname, atttypid::int8, attnum,
            coalesce((SELECT d.oid::int8 FROM pg_attrdef d
                WHERE (adrelid, adnum) = (a.attrelid, a.attnum)), a.xmin::text::int8),
            atthasmissing OR cardinality(parts) > 1 AND EXISTS (SELECT FROM pg_attribute m
                WHERE m.attrelid = ANY (parts) AND m.attname = a.attname AND m.atthasmissing),
            atthasdef OR attidentity <> '', coalesce(labels, '[]'), atttypmod) ORDER BY attnum)
            FILTER (WHERE attgenerated::text IN ('', sent)), '[]'),
        coalesce(json_agg(attname) FILTER (WHERE attgenerated::text NOT IN ('', sent)), '[]'),
        coalesce((SELECT (array_agg(relfilenode::int8 ORDER BY oid))[1] FROM pg_class
            WHERE oid = ANY (parts) AND relkind = 'r'), 0),
        coalesce((SELECT (array_agg(reltoastrelid::int8 ORDER BY oid))[1] FROM pg_class
            WHERE oid = ANY (parts) AND relkind = 'r'), 0),
        (SELECT min(indkey::text) FROM pg_index WHERE indrelid = t.oid AND indisprimary))
    FROM tables t JOIN pg_attribute a ON attrelid = t.oid AND attnum > 0 AND NOT attisdropped
        AND coalesce(attnum = ANY (list), true)
    LEFT JOIN enums ON id = atttypid GROUP BY t.oid, parts";

#[derive(Deserialize)]
struct Column {
    name: String,
    type_id: u32,
    number: u32,
    /// What a conversion replaces: the OID of its default, or else the transaction that last
    /// altered it. The latter also changes when `VACUUM FULL` clears its missing value.
    version: u32,
    /// Whether the rows that are older than the column have got a constant.
    has_missing_value: bool,
    has_default: bool,
    /// The OIDs and labels of its enum.
    labels: Vec<(u32, String)>,
    modifier: i32,
}

#[derive(Default, Deserialize)]
pub(super) struct Definition {
    /// The columns that changes have.
    columns: Vec<Column>,
    /// The generated columns that changes lack.
    pub(super) unsent: Vec<String>,
    /// The data file of the table or of its oldest partition.
    file: u32,
    /// The TOAST table of the same; 0 if there is none.
    toast: u32,
    /// The numbers of the primary key's columns.
    key: Option<String>,
}

pub(super) async fn definitions(
    db: &mut Connection,
    publication: &Publication,
    tables: impl Iterator<Item = u32>,
) -> DbResult<BTreeMap<u32, Definition>> {
    let list = if db.version >= 150_000 { "prattrs::int2[]" } else { "NULL::int2[]" };
    let sql = DEFINITIONS.replace("{tree}", TREE).replace("{column_list}", list);
    let parse = |row: &Row| -> DbResult<(u32, Definition)> {
        Ok((row.number(0), serde_json::from_str(row.text(1)).map_err(|_| DbError::malformed())?))
    };
    db.query(&sql, &[&publication.inserts(), &array(tables)]).await?.iter().map(parse).collect()
}

/// It is stored as an array, because the shapes of all tables share one record.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "[u32; 9]", into = "[u32; 9]")]
pub(super) struct Shape {
    /// The number of columns. The fingerprints cover no later ones.
    count: u32,
    /// The fingerprint of the names and types. A shape from the stream has nothing further.
    names: u32,
    numbers: u32,
    versions: u32,
    file: u32,
    toast: u32,
    key: u32,
    /// The fingerprint of the enums' labels up to the OID `last_label`.
    labels: u32,
    last_label: u32,
}

impl From<[u32; 9]> for Shape {
    fn from(all: [u32; 9]) -> Self {
        let [count, names, numbers, versions, file, toast, key, labels, last_label] = all;
        Self { count, names, numbers, versions, file, toast, key, labels, last_label }
    }
}

impl From<Shape> for [u32; 9] {
    fn from(shape: Shape) -> Self {
        let Shape { count, names, numbers, versions, file, toast, key, labels, last_label } = shape;
        [count, names, numbers, versions, file, toast, key, labels, last_label]
    }
}

fn digest(items: impl Iterator<Item = impl Display>) -> u32 {
    fingerprint(&Vec::from_iter(items.map(|it| it.to_string())).join("\0"))
}

impl Shape {
    pub(super) fn logged(relation: &Relation) -> Self {
        let columns = &relation.attributes;
        let names = digest(columns.iter().map(|it| format!("{} {}", it.name, it.type_id)));
        Self { count: columns.len() as u32, names, ..Self::default() }
    }

    pub(super) fn has_columns_of(self, other: Self) -> bool {
        self.names == other.names
    }
}

/// What has happened to a table's existing rows.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Migration {
    /// A column, a label or the key was dropped, renamed or converted.
    Altered,
    /// New columns have values in them.
    Extended,
}

impl Definition {
    /// Covers what a copy's table must have.
    pub(super) fn fingerprint(&self) -> u32 {
        let Shape { names, key, labels, .. } = self.shape();
        digest(self.columns.iter().map(|it| it.modifier as u32).chain([names, key, labels]))
    }

    pub(super) fn shape(&self) -> Shape {
        let labels = self.columns.iter().flat_map(|it| &it.labels);
        self.shape_within(Shape {
            count: self.columns.len() as u32,
            last_label: labels.map(|(oid, _)| *oid).max().unwrap_or(0),
            ..Shape::default()
        })
    }

    /// The shape without the columns and labels that were added after `known`.
    fn shape_within(&self, known: Shape) -> Shape {
        let columns = || self.columns.iter().take(known.count as usize);
        let labels = columns().flat_map(|it| &it.labels).filter(|it| it.0 <= known.last_label);
        Shape {
            names: digest(columns().map(|it| format!("{} {}", it.name, it.type_id))),
            numbers: digest(columns().map(|it| it.number)),
            versions: digest(columns().map(|it| it.version)),
            file: self.file,
            toast: self.toast,
            key: self.key.as_deref().map_or(0, fingerprint),
            labels: digest(labels.map(|(_, label)| label)),
            ..known
        }
    }

    pub(super) fn migration_since(&self, known: Shape) -> Option<Migration> {
        let now = self.shape_within(known);
        let is_from_catalog = known.numbers != 0;
        let is_rewritten = is_from_catalog && now.file != known.file;
        // `TRUNCATE`, `VACUUM FULL` and `CLUSTER` keep the TOAST table, unlike `ALTER TABLE`.
        let has_same_toast = now.toast != 0 && now.toast == known.toast;
        let details_differ = now.numbers != known.numbers
            || now.labels != known.labels
            || (now.key != known.key && self.key.is_some())
            // `ALTER COLUMN … USING` can keep the type.
            || (is_rewritten && !has_same_toast && now.versions != known.versions);
        if now.names != known.names || (is_from_catalog && details_differ) {
            return Some(Migration::Altered);
        }
        let has_values = |it: &Column| {
            it.has_missing_value || is_rewritten || (it.has_default && !is_from_catalog)
        };
        self.columns
            .iter()
            .skip(known.count as usize)
            .any(has_values)
            .then_some(Migration::Extended)
    }
}
