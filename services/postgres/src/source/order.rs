//! The order in which a large table is read, which makes its snapshot resumable.
//!
//! It must be computable from a logged change. So it is the order of the replica identity's index
//! or the primary key, and in a table without either, that of a hash of the row.

use std::cmp::Ordering;

use postgres_protocol::escape::escape_identifier;

use super::catalog::Relation;
use super::column::Cell;
use super::state::Cursor;
use crate::connection::Connection;
use crate::error::DbResult;

pub(super) struct SortColumn {
    pub(super) name: String,
    /// The SQL of its type and collation.
    pub(super) cast: String,
    pub(super) type_id: u32,
    pub(super) is_built_in: bool,
}

pub(super) struct Order {
    pub(super) columns: Vec<SortColumn>,
    pub(super) is_hashed: bool,
}

impl Order {
    fn key_of(&self, values: impl Iterator<Item = String>) -> String {
        let list = values.collect::<Vec<_>>().join(", ");
        if self.is_hashed { format!("sha256(convert_to(ROW({list})::text, 'UTF8'))") } else { list }
    }

    fn parameters(&self, first: usize) -> impl Iterator<Item = String> {
        self.columns
            .iter()
            .zip(first..)
            .map(|(column, number)| format!("${number}::{}", column.cast))
    }

    fn names(&self) -> impl Iterator<Item = String> {
        self.columns.iter().map(|it| format!("t.{}", escape_identifier(&it.name)))
    }

    /// The SQL of the sort key of a row of the table `t`.
    pub(super) fn key(&self) -> String {
        self.key_of(self.names())
    }

    /// The operators of an extension's type are outside the search path, but arrays compare their
    /// elements as ORDER BY does.
    fn operand(&self, values: impl Iterator<Item = String>) -> String {
        self.key_of(values.zip(&self.columns).map(|(value, column)| {
            if column.is_built_in || self.is_hashed { value } else { format!("ARRAY[{value}]") }
        }))
    }

    /// The SQL of a cursor's key, in parameters from the number `first` on.
    fn bound(&self, first: usize) -> String {
        if self.is_hashed {
            format!("${first}::bytea")
        } else {
            self.operand(self.parameters(first))
        }
    }

    /// The end of a query for the rows after `cursor`, from its last condition on.
    pub(super) fn after(&self, cursor: &Cursor) -> String {
        let (row, last, key) = (self.operand(self.names()), self.bound(1), self.key());
        let (operator, sent) = if self.is_hashed { (">=", cursor.copies) } else { (">", 0) };
        format!("({row}) {operator} ({last}) ORDER BY {key} OFFSET {sent}")
    }

    pub(super) fn description(&self) -> String {
        self.key_of(self.columns.iter().map(|it| format!("{} {}", it.name, it.cast)))
    }

    /// Compares a logged row with the cursor; `None` if the row lacks a column of the order.
    pub(super) async fn compare(
        &self,
        db: &mut Connection,
        relation: &Relation,
        row: &[Cell],
        cursor: &Cursor,
    ) -> DbResult<Option<Ordering>> {
        let value = |column: &SortColumn| {
            let position = relation.position(&column.name)?;
            relation.attributes.get(position).filter(|it| it.type_id == column.type_id)?;
            let cell = row.get(position)?;
            matches!(cell, Cell::Text(_) | Cell::Null).then(|| cell.text())
        };
        let Some(values) = self.columns.iter().map(value).collect::<Option<Vec<_>>>() else {
            return Ok(None);
        };
        let bound = cursor.key.iter().map(|it| Some(it.as_str()));
        let is_plain =
            |it: &SortColumn| ["smallint", "integer", "bigint", "uuid"].contains(&&*it.cast);
        if !self.is_hashed && self.columns.iter().all(is_plain) {
            return Ok(Some(values.into_iter().map(rank).cmp(bound.map(rank))));
        }
        // Only the server knows how other types and collations sort.
        let (row, last) = (self.operand(self.parameters(1)), self.bound(values.len() + 1));
        let sql = format!("SELECT (({row}) > ({last}))::int - (({row}) < ({last}))::int");
        db.start_query(&sql, values.into_iter().chain(bound))?;
        Ok(db.rows().await?.pop().map(|it| it.number::<i8>(0).cmp(&0)))
    }
}

/// Sorts integers by their value, and UUIDs by their text.
fn rank(text: Option<&str>) -> (Option<i64>, Option<&str>) {
    (text.and_then(|it| it.parse().ok()), text)
}
