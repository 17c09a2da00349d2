//! A table's definition on its way to a copy, which needs it also when no row comes.
//!
//! It is an event with the `op` `m` in the table's own topic, so it keeps its place among the rows,
//! and other sinks pass over it. The event's schema has the columns, and a header has the rest.

use ottla_connect::Record;
use serde::{Deserialize, Serialize};

use crate::cutoff::header;

pub(crate) const HEADER: &str = "__ottla.definition";

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct TableDefinition {
    /// Set if the event comes ahead of a change, which itself says what the columns are.
    pub(crate) has_only_enums: bool,
    pub(crate) enums: Vec<Enum>,
    /// The fields of the key.
    pub(crate) key: Vec<String>,
    /// Set for a partitioned table whose rows are in the topics of these tables.
    pub(crate) partitions: Option<Vec<Partition>>,
}

/// The enum type of a field, or of its items.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Enum {
    pub(crate) field: String,
    pub(crate) name: String,
    pub(crate) labels: Vec<String>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Partition {
    pub(crate) topic: String,
    pub(crate) schema: String,
    pub(crate) name: String,
    /// `FOR VALUES …` or `DEFAULT`.
    pub(crate) bound: String,
}

impl TableDefinition {
    pub(crate) fn of(record: &Record) -> Option<Self> {
        serde_json::from_str(header(record, HEADER)?.value.as_str()?).ok()
    }
}

/// A table that a source is going to capture, for the review of the sink's database.
#[derive(Serialize, Deserialize)]
pub(crate) struct PlannedTable {
    pub(crate) topic: String,
    /// The table, its schema and its database.
    pub(crate) origin: [String; 3],
    /// Objects with a `name`, a `type` and a `modifier`.
    pub(crate) columns: Vec<serde_json::Value>,
}
