//! Finds the rows that have left a table which is published as the root of its partitions.
//!
//! `pgoutput` sends nothing when one partition is truncated, detached or dropped. So the offsets
//! hold the data file of each partition whose rows the topic may have. The catalog cannot prove
//! that a new file comes from `VACUUM FULL` or `CLUSTER` alone, so those count as truncates.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::publication::{Listed, TREE};
use super::route::Part;
use crate::connection::Connection;
use crate::error::DbResult;

/// The partitions of `$1` that the transaction `$2` was the last to alter, with their files.
const TRUNCATED: &str = "
    SELECT leaf.oid, leaf.relfilenode FROM pg_class c JOIN pg_class leaf ON leaf.oid = ANY ({tree})
    WHERE c.oid = $1 AND leaf.oid <> c.oid AND leaf.relkind = 'r' AND leaf.xmin::text = $2";

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Partitions {
    /// By the OIDs of the root and the partition; `None` if only the stream has named it so far.
    files: BTreeMap<u32, BTreeMap<u32, Option<u32>>>,
    #[serde(skip)]
    pub(super) has_changed: bool,
}

fn partitions(table: &Listed) -> impl Iterator<Item = &Part> {
    table.parts.iter().filter(|it| it.oid != table.oid && it.route.file != 0)
}

impl Partitions {
    pub(super) fn forget(&mut self, table: u32) {
        self.has_changed |= self.files.remove(&table).is_some();
    }

    /// Notes that the topic has no rows but those of the present files.
    pub(super) fn restart(&mut self, table: &Listed) {
        if table.is_partitioned {
            let files = partitions(table).map(|it| (it.oid, Some(it.route.file)));
            self.files.insert(table.oid, files.collect());
            self.has_changed = true;
        }
    }

    /// Notes a partition with a change in the stream. The catalog may have lost it already.
    pub(super) fn note_change(&mut self, table: u32, partition: u32) {
        let files = self.files.entry(table).or_default();
        self.has_changed |= !files.contains_key(&partition);
        files.entry(partition).or_default();
    }

    /// Accepts the files of a truncate of the whole table, which the stream does carry.
    pub(super) async fn note_truncate(
        &mut self,
        db: &mut Connection,
        table: u32,
        xid: i64,
    ) -> DbResult<()> {
        let sql = TRUNCATED.replace("{tree}", TREE);
        for row in db.query(&sql, &[&table.to_string(), &xid.to_string()]).await? {
            self.files.entry(table).or_default().insert(row.number(0), Some(row.number(1)));
            self.has_changed = true;
        }
        Ok(())
    }

    /// The partitions that have joined the table since its last review.
    pub(super) fn added(&self, table: &Listed) -> Vec<u32> {
        let Some(files) = self.files.get(&table.oid) else { return Vec::new() };
        let oids = partitions(table).map(|it| it.oid);
        oids.filter(|oid| files.get(oid).is_none_or(Option::is_none)).collect()
    }

    /// Notes new partitions, and says whether a known one has left the table.
    pub(super) fn review(&mut self, table: &Listed) -> bool {
        let Some(files) = self.files.get_mut(&table.oid) else {
            self.restart(table);
            return false;
        };
        for part in partitions(table) {
            let file = files.entry(part.oid).or_default();
            self.has_changed |= file.is_none();
            // A table's first file is named after its OID.
            file.get_or_insert(if part.is_unmoved { part.oid } else { part.route.file });
        }
        let present = BTreeSet::from_iter(partitions(table).map(|it| it.oid));
        let has_lost = files.len() > present.len();
        files.retain(|oid, _| present.contains(oid));
        self.has_changed |= has_lost;
        has_lost
    }

    pub(super) fn has_new_file(&self, table: &Listed) -> bool {
        let known = |part: &Part| *self.files.get(&table.oid)?.get(&part.oid)?;
        partitions(table).any(|part| known(part).is_some_and(|it| it != part.route.file))
    }
}
