//! What the catalog knows about a table's columns. `pgoutput` sends their names and type OIDs, but
//! no nullability, defaults or key order.

use serde::Serialize;

use crate::connection::{Connection, Row};
use crate::error::DbResult;

/// Resolves each given type through domains and arrays. A type that has been dropped since the
/// change was logged counts as text.
const COLUMNS: &str = "
    WITH RECURSIVE given AS (
        SELECT * FROM ROWS FROM (json_to_recordset($2) AS (name text, type_id oid, modifier int))
        WITH ORDINALITY),
    chain AS (
        SELECT ordinality, 0 AS depth, type_id AS id, modifier, NULL::text AS delimiter,
            false AS required FROM given
        UNION ALL
        SELECT ordinality, depth + 1, CASE typtype WHEN 'd' THEN typbasetype ELSE typelem END,
            greatest(modifier, typtypmod),
            CASE typtype WHEN 'd' THEN delimiter ELSE typdelim::text END,
            required OR (typnotnull AND depth = 0)
        FROM chain JOIN pg_type t ON t.oid = id
        WHERE typtype = 'd' OR (typinput = 'array_in'::regproc AND delimiter IS NULL))
    SELECT DISTINCT ON (ordinality)
        CASE t.typtype WHEN 'c' THEN 'record' ELSE coalesce(t.typname, 'text') END,
        chain.modifier, delimiter,
        (SELECT json_agg(enumlabel ORDER BY enumsortorder) FROM pg_enum WHERE enumtypid = t.oid),
        (SELECT typname FROM pg_type WHERE oid = type_id), attnotnull OR required,
        (SELECT pg_get_expr(adbin, 0) FROM pg_attrdef
         WHERE (adrelid, adnum, atttypid, attgenerated) = (attrelid, attnum, type_id, '')),
        scale(0::money::numeric)
    FROM given JOIN chain USING (ordinality) LEFT JOIN pg_type t ON t.oid = id
    LEFT JOIN pg_attribute ON attrelid = $1 AND attname = given.name
    ORDER BY ordinality, depth DESC";

/// A deferrable key is not unique between changes, and a generated one is not in them. Several
/// rows may have a null, which only `$2` allows.
const UNIQUE_INDEXES: &str = "
    SELECT indisprimary, indisreplident, (
        SELECT json_agg(attname ORDER BY n) FROM unnest(indkey) WITH ORDINALITY AS k(number, n)
        JOIN pg_attribute ON (attrelid, attnum) = (indrelid, number) WHERE n <= indnkeyatts)
    FROM pg_index WHERE indrelid = $1 AND indisunique AND indisvalid AND indpred IS NULL
        AND indexprs IS NULL AND indimmediate AND NOT EXISTS (SELECT FROM pg_attribute
            WHERE attrelid = indrelid AND attnum = ANY (indkey[0:indnkeyatts - 1])
                AND (attgenerated <> '' OR NOT (attnotnull OR $2)))
    ORDER BY indisprimary DESC, indisreplident DESC, indexrelid::regclass::text";

/// A table as it was when its rows were logged or read.
pub(super) struct Relation {
    pub(super) oid: u32,
    pub(super) schema: String,
    pub(super) name: String,
    /// Whether the replica identity is the primary key, or nothing for lack of one.
    pub(super) has_default_identity: bool,
    pub(super) attributes: Vec<Attribute>,
}

#[derive(Serialize)]
pub(super) struct Attribute {
    pub(super) name: String,
    pub(super) type_id: u32,
    pub(super) modifier: i32,
    /// Whether updates and deletes log the column's old value.
    pub(super) is_identity: bool,
}

/// A column's type, or that of its elements, without domains.
pub(super) struct ColumnType {
    pub(super) name: String,
    pub(super) modifier: i32,
    pub(super) array_delimiter: Option<char>,
    /// The values of an enum.
    pub(super) labels: Option<Vec<String>>,
    /// The type's name in the table's definition.
    pub(super) declared: String,
    pub(super) is_required: bool,
    /// An SQL expression.
    pub(super) default: Option<String>,
    /// The digits after the point that the server's `lc_monetary` gives to `money`.
    pub(super) money_digits: i64,
}

impl ColumnType {
    /// The most characters, bits or decimal digits.
    pub(super) fn length(&self) -> i32 {
        match (&*self.name, self.modifier) {
            ("varchar" | "bpchar", 4..) => self.modifier - 4,
            ("numeric", 4..) => (self.modifier - 4) >> 16,
            ("bit" | "varbit", 0..) => self.modifier,
            _ => i32::MAX,
        }
    }

    /// The declared scale of a `numeric`: eleven bits with a sign.
    pub(super) fn scale(&self) -> Option<i64> {
        let is_declared = self.name == "numeric" && self.modifier >= 4;
        is_declared.then(|| i64::from(((self.modifier - 4) << 21) >> 21))
    }

    /// The digits of a time after the point.
    pub(super) fn digits(&self) -> usize {
        usize::try_from(self.modifier).unwrap_or(6).min(6)
    }
}

pub(super) struct UniqueIndex {
    pub(super) is_primary: bool,
    pub(super) is_identity: bool,
    /// Positions in the relation.
    pub(super) columns: Vec<usize>,
}

impl Relation {
    pub(super) fn position(&self, column: &str) -> Option<usize> {
        self.attributes.iter().position(|it| it.name == column)
    }

    pub(super) async fn types(&self, db: &mut Connection) -> DbResult<Vec<ColumnType>> {
        let given = serde_json::json!(self.attributes).to_string();
        let rows = db.query(COLUMNS, &[&self.oid.to_string(), &given]).await?;
        let column = |row: &Row| ColumnType {
            name: row.text(0).to_owned(),
            modifier: row.number(1),
            array_delimiter: row.text(2).chars().next(),
            labels: row.get(3).map(|_| row.list(3)),
            declared: row.text(4).to_owned(),
            is_required: row.flag(5),
            default: row.get(6).map(str::to_owned),
            money_digits: row.number(7),
        };
        Ok(rows.iter().map(column).collect())
    }

    /// The indexes whose columns are all in this relation, with the primary key first.
    pub(super) async fn unique_indexes(
        &self,
        db: &mut Connection,
        allows_nulls: bool,
    ) -> DbResult<Vec<UniqueIndex>> {
        let rows =
            db.query(UNIQUE_INDEXES, &[&self.oid.to_string(), &allows_nulls.to_string()]).await?;
        let index = |row: &Row| {
            let columns = row.list(2).iter().map(|it| self.position(it)).collect::<Option<_>>()?;
            Some(UniqueIndex { is_primary: row.flag(0), is_identity: row.flag(1), columns })
        };
        Ok(rows.iter().filter_map(index).collect())
    }
}
