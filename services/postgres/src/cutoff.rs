//! Which records of a captured table still count after its repeated snapshots and truncates.
//!
//! Both end all earlier rows at once, but a reader meets them at another time in each partition.

use ottla_connect::{Data, Record, View};
use serde::{Deserialize, Serialize};

use crate::placeholder::{GENERATION, STALE};

pub(crate) fn header<'a>(record: &'a Record, name: &str) -> Option<&'a Data> {
    record.headers.iter().find(|it| &*it.0 == name).map(|it| &it.1)
}

/// A record's place in the history of its table.
#[derive(Clone, Copy, Default)]
pub(crate) struct Stamp {
    /// When the last repeated snapshot began, in milliseconds; 0 before the first.
    pub(crate) generation: i64,
    /// Tombstones and unwrapped rows have none.
    pub(crate) lsn: Option<i64>,
    /// Whether a snapshot will bring the row.
    pub(crate) is_stale: bool,
    /// Whether it is a row of a snapshot, or the truncate that starts one.
    pub(crate) is_snapshot: bool,
    timestamp: i64,
}

impl Stamp {
    /// `source` is that block of a change event.
    pub(crate) fn of(record: &Record, source: Option<View<'_>>) -> Self {
        let field = |name| Some(source?.field(name)?.value);
        let generation = header(record, GENERATION).and_then(|it| it.value.as_str()?.parse().ok());
        Self {
            generation: generation.unwrap_or(0),
            lsn: field("lsn").and_then(|it| it.as_i64()),
            is_stale: header(record, STALE).is_some(),
            is_snapshot: field("snapshot")
                .and_then(|it| it.as_str())
                .is_some_and(|it| it != "false"),
            timestamp: record.timestamp.unwrap_or(i64::MAX),
        }
    }
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
struct Truncate {
    lsn: i64,
    /// After a restore, later changes can have lower LSNs.
    timestamp: i64,
}

/// The latest point at which a table started empty.
#[derive(Clone, Copy, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Cutoff {
    pub(crate) generation: i64,
    truncate: Option<Truncate>,
}

impl Cutoff {
    pub(crate) fn of_generation(generation: i64) -> Self {
        Self { generation, truncate: None }
    }

    pub(crate) fn truncate(&mut self, stamp: Stamp) {
        self.truncate = stamp.lsn.map(|lsn| Truncate { lsn, timestamp: stamp.timestamp });
    }

    /// Whether a snapshot or a truncate replaces what the record says.
    pub(crate) fn supersedes(&self, stamp: Stamp) -> bool {
        let is_older = match stamp.generation {
            // A connector that was created again starts without a generation.
            0 => stamp.timestamp < self.generation,
            generation => generation < self.generation,
        };
        stamp.is_stale || is_older || self.has_truncated(stamp)
    }

    /// Whether the record is older than the latest truncate.
    pub(crate) fn has_truncated(&self, stamp: Stamp) -> bool {
        let is_truncated =
            |it: Truncate| stamp.lsn <= Some(it.lsn) && stamp.timestamp <= it.timestamp;
        stamp.generation <= self.generation && self.truncate.is_some_and(is_truncated)
    }
}
