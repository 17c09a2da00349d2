//! What the offsets know about each topic that has records.
//!
//! A snapshot cannot say which rows have vanished. So when a table is read again, its topic starts
//! a *generation*, which replaces all earlier rows. Each record names its generation, because
//! partitions have no common order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Not;

use serde::{Deserialize, Serialize};

use super::publication::Listed;

/// How many names without a table are kept, in case a table takes one of them.
const MAX_FORMER_NAMES: usize = 1000;

#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Topic {
    /// The OID of the table whose rows it has.
    pub(super) table: u32,
    /// When the generation began, so that it also rises over a reset of the offsets; 0 at first.
    pub(super) generation: i64,
    /// Whether the generation has no record yet, so that no consumer knows of it.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) is_empty: bool,
    /// Whether rows may have changed or left the table without an event.
    #[serde(skip_serializing_if = "Not::not")]
    pub(super) has_gap: bool,
}

#[derive(Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Topics {
    by_label: BTreeMap<u32, Topic>,
    #[serde(skip)]
    pub(super) has_changed: bool,
}

impl Topics {
    pub(super) fn get(&self, label: u32) -> Option<Topic> {
        self.by_label.get(&label).copied()
    }

    /// Notes that the topic has a record of `table`, and returns its generation.
    pub(super) fn note_record(&mut self, label: u32, table: u32) -> i64 {
        let topic = self.by_label.entry(label).or_default();
        self.has_changed |= topic.table != table || topic.is_empty;
        topic.table = table;
        topic.is_empty = false;
        topic.generation
    }

    /// Starts a generation if the topic has records, and says whether it has.
    pub(super) fn start_generation(&mut self, label: u32, table: u32, now_ms: i64) -> bool {
        let Some(topic) = self.by_label.get_mut(&label) else { return false };
        let generation = now_ms.max(topic.generation + 1);
        *topic = Topic { table, generation, is_empty: true, has_gap: false };
        self.has_changed = true;
        true
    }

    pub(super) fn note_gap(&mut self, label: u32) {
        if let Some(topic) = self.by_label.get_mut(&label) {
            self.has_changed |= !std::mem::replace(&mut topic.has_gap, true);
        }
    }

    /// Forgets the oldest of the names that none of `tables` has.
    pub(super) fn prune(&mut self, tables: &[Listed]) {
        let present = BTreeSet::from_iter(tables.iter().map(Listed::label));
        let former = self.by_label.iter().filter(|(label, _)| !present.contains(*label));
        let former = BTreeSet::from_iter(former.map(|(label, topic)| (topic.table, *label)));
        for (_, label) in former.iter().rev().skip(MAX_FORMER_NAMES) {
            self.has_changed |= self.by_label.remove(label).is_some();
        }
    }
}
