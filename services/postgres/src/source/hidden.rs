//! Keeps a hidden column from being sent under a new name.
//!
//! Masks and column lists match names, which `RENAME`, `SET SCHEMA`, `ATTACH` and `DETACH` change.
//! So the offsets hold the name under which each column was hidden. While the settings hide that
//! name better than the present one, the table's next record fails the task.

use std::collections::BTreeMap;

use ottla_connect::Problem;
use serde::{Deserialize, Serialize};

use super::catalog::Relation;
use super::publication::Listed;
use super::route::array;
use super::settings::Settings;
use crate::connection::Connection;
use crate::error::DbResult;

const COLUMNS: &str = "SELECT attrelid, attnum, attname FROM pg_attribute \
    WHERE attrelid = ANY ($1::oid[]) AND attnum > 0 AND NOT attisdropped";

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Hidden {
    /// `SCHEMA.TABLE.COLUMN`, by the OID of a table or partition and the column's number.
    names: BTreeMap<u32, BTreeMap<usize, String>>,
    #[serde(skip)]
    pub(super) has_changed: bool,
}

fn exposure(settings: &Settings, former: &str, name: &str) -> Option<Problem> {
    (settings.secrecy(former) > settings.secrecy(name)).then(|| {
        let message = format!(
            "{name} may hold the hidden values of {former}: hide the new name too, or stop hiding \
             the old one"
        );
        Problem::new("column.*", message)
    })
}

impl Hidden {
    pub(super) fn tables(&self) -> impl Iterator<Item = u32> {
        self.names.keys().copied()
    }

    pub(super) fn forget(&mut self, table: u32) {
        self.has_changed |= self.names.remove(&table).is_some();
    }

    fn note(&mut self, table: u32, number: usize, name: String) {
        let former = self.names.entry(table).or_default().insert(number, name.clone());
        self.has_changed |= former != Some(name);
    }

    /// Notes the hidden columns of the captured `tables` and their parts, and returns an exposure.
    pub(super) async fn review(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        tables: &[Listed],
    ) -> DbResult<Option<Problem>> {
        if !settings.hides_columns() {
            return Ok(None);
        }
        let mut tops = BTreeMap::new();
        for table in tables.iter().filter(|it| it.is_captured) {
            let oids = table.parts.iter().map(|it| it.oid).chain([table.oid]);
            tops.extend(oids.map(|oid| (oid, table)));
        }
        let mut found = None;
        for row in db.query(COLUMNS, &[&array(tops.keys().copied())]).await? {
            let (oid, number): (u32, usize) = (row.number(0), row.number(1));
            let Some(top) = tops.get(&oid) else { continue };
            let name = format!("{}.{}.{}", top.schema, top.name, row.text(2));
            let former = self.names.get(&oid).and_then(|it| it.get(&number));
            if let Some(problem) = former.and_then(|it| exposure(settings, it, &name)) {
                found = Some(problem);
            } else if settings.secrecy(&name) > 0 {
                self.note(oid, number, name);
            }
        }
        Ok(found)
    }

    /// The same for a `relation` of the stream, whose changes are sent as those of `top`. The log
    /// has no column numbers, and the catalog may have lost its names since.
    pub(super) async fn review_logged(
        &mut self,
        db: &mut Connection,
        settings: &Settings,
        relation: &Relation,
        top: &Relation,
    ) -> DbResult<Option<Problem>> {
        let (oid, columns) = (relation.oid, &relation.attributes);
        let rows = db.query(COLUMNS, &[&format!("{{{oid}}}")]).await?;
        let number_of = |name: &str| Some(rows.iter().find(|it| it.text(2) == name)?.number(1));
        let numbers: Vec<Option<usize>> = columns.iter().map(|it| number_of(&it.name)).collect();
        let name = |at: usize| format!("{}.{}.{}", top.schema, top.name, columns[at].name);
        let is_named = |at: usize, former: &str| {
            former.strip_suffix(&columns[at].name).is_some_and(|it| it.ends_with('.'))
        };
        let (all, known) = (0..columns.len(), self.names.get(&oid).cloned().unwrap_or_default());
        for (number, former) in &known {
            let same = all
                .clone()
                .find(|at| numbers[*at] == Some(*number))
                .or_else(|| all.clone().find(|at| numbers[*at].is_none() && is_named(*at, former)));
            // Otherwise it may be any column in the right place whose name the catalog lacks.
            let place = numbers.iter().flatten().filter(|it| *it < number).count()..*number;
            let may_be =
                |at: usize| is_named(at, former) || (numbers[at].is_none() && place.contains(&at));
            let suspects: Vec<_> =
                all.clone().filter(|at| same.map_or_else(|| may_be(*at), |it| it == *at)).collect();
            if let Some(problem) =
                suspects.iter().find_map(|at| exposure(settings, former, &name(*at)))
            {
                return Ok(Some(problem));
            }
            if suspects.is_empty() && !rows.iter().any(|it| it.number::<usize>(1) == *number) {
                // The stream has passed the column's removal.
                self.names.entry(oid).or_default().remove(number);
                self.has_changed = true;
            }
        }
        for at in all.filter(|at| settings.secrecy(&name(*at)) > 0) {
            let number = numbers[at].unwrap_or(at + 1);
            if !known.contains_key(&number) && !known.values().any(|it| is_named(at, it)) {
                self.note(oid, number, name(at));
            }
        }
        Ok(None)
    }
}
