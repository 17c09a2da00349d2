//! The SQL for a group of rows. Values are never part of it: they travel as `COPY` data, or as one
//! array parameter for each column.

use super::batch::{Shape, Verb};
use super::table::{Column, Table};

pub(super) struct Statement<'a> {
    pub(super) table: &'a Table,
    pub(super) shape: &'a Shape,
}

fn value(index: usize, column: &Column) -> String {
    format!("s.c{index}::{}", column.cast)
}

impl Statement<'_> {
    fn join(
        &self,
        range: impl IntoIterator<Item = usize>,
        separator: &str,
        part: fn(usize, &Column) -> String,
    ) -> String {
        let parts = range
            .into_iter()
            .map(|index| part(index, &self.table.columns[self.shape.columns[index]]));
        parts.collect::<Vec<_>>().join(separator)
    }

    fn all(&self, part: fn(usize, &Column) -> String) -> String {
        self.join(0..self.shape.columns.len(), ", ", part)
    }

    fn rows(&self) -> String {
        let arrays = self.all(|index, _| format!("${}::text[]", index + 1));
        format!("unnest({arrays}) AS s({})", self.all(|index, _| format!("c{index}")))
    }

    fn same_key(&self) -> String {
        self.join(0..self.shape.keys, " AND ", |at, it| {
            format!("t.{} = {}", it.quoted, value(at, it))
        })
    }

    pub(super) fn copy(&self) -> String {
        format!("COPY {} ({}) FROM STDIN", self.table.quoted, self.all(|_, it| it.quoted.clone()))
    }

    /// Reads all columns of the rows that have the group's keys.
    pub(super) fn select(&self) -> String {
        let names: Vec<_> =
            self.table.columns.iter().map(|it| format!("t.{}", it.quoted)).collect();
        let (names, table) = (names.join(", "), &self.table.quoted);
        format!("SELECT {names} FROM {table} t, {} WHERE {}", self.rows(), self.same_key())
    }

    pub(super) fn write(&self) -> String {
        let (table, rows, same_key) = (&self.table.quoted, self.rows(), self.same_key());
        let is_updatable = |at: &usize| !self.table.columns[self.shape.columns[*at]].is_identity;
        let others: Vec<_> =
            (self.shape.keys..self.shape.columns.len()).filter(is_updatable).collect();
        let (names, values) = (self.all(|_, it| it.quoted.clone()), self.all(value));
        let insert = format!(
            "INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE SELECT {values} FROM {rows}"
        );
        let set =
            self.join(others.clone(), ", ", |at, it| format!("{} = {}", it.quoted, value(at, it)));
        let update = match others.is_empty() {
            true => format!("SELECT FROM {rows} LIMIT 0"),
            false => format!("UPDATE {table} t SET {set} FROM {rows} WHERE {same_key}"),
        };
        let key = self.join(0..self.shape.keys, ", ", |_, it| it.quoted.clone());
        match self.shape.verb {
            Verb::Insert => insert,
            Verb::Upsert if others.is_empty() => format!("{insert} ON CONFLICT ({key}) DO NOTHING"),
            Verb::Upsert => {
                let set = self.join(others, ", ", |_, it| format!("{0} = excluded.{0}", it.quoted));
                format!("{insert} ON CONFLICT ({key}) DO UPDATE SET {set}")
            }
            Verb::Merge => format!(
                "WITH ottla_updated AS ({update}) {insert} \
                 WHERE NOT EXISTS (SELECT FROM {table} t WHERE {same_key})"
            ),
            Verb::Update => update,
            Verb::Delete => format!("DELETE FROM {table} t USING {rows} WHERE {same_key}"),
            Verb::DeleteOne => {
                // Some types, such as json and point, have no equality of their own.
                let equal = self.join(0..self.shape.columns.len(), " AND ", |at, it| {
                    let (stored, given) = (&it.quoted, value(at, it));
                    format!("to_jsonb(t.{stored}) IS NOT DISTINCT FROM to_jsonb({given})")
                });
                format!(
                    "DELETE FROM {table} WHERE (tableoid, ctid) = \
                     (SELECT t.tableoid, t.ctid FROM {table} t, {rows} WHERE {equal} LIMIT 1) \
                     RETURNING 1"
                )
            }
            Verb::Truncate => format!("TRUNCATE {table}"),
        }
    }
}
