//! Compacts the offsets log: when it has grown far beyond its live records, they are appended again
//! and the log start offset moves up to them.
//!
//! The log rewrite is crash-safe at every point. The live records are appended in parts, and the
//! log start offset only moves once the last part is written; until then the copies merely repeat
//! existing state. Each part is built while no append is in flight and goes ahead of the queued
//! records, so it never overwrites a newer record.

use std::ops::{Bound, Range};
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::foreign::ForeignKey;
use super::{
    AppendFailure, EncodedRecord, GroupCoordinator, GroupId, GroupRecord, OffsetKey, Output,
    Outputs,
};

/// The progress of a log rewrite, which appends the live records again in several parts.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Stage {
    /// No rewrite is running.
    Idle,
    /// The groups after this id remain to be written.
    Groups(Option<GroupId>),
    /// The offsets after this key remain to be written.
    Offsets(Option<OffsetKey>),
    /// The records of unsupported group types after this key remain to be written.
    Foreign(Option<ForeignKey>),
    /// The append with the rewrite's last records is in flight.
    Last,
}

/// The offset range of the log, and the state of any running rewrite.
#[derive(Debug)]
pub(super) struct Rewrite {
    log: Range<i64>,
    stage: Stage,
    /// Whether the in-flight append contains a part of the rewrite.
    in_flight: bool,
    /// The offset of the first record that the rewrite appended; it becomes the log start offset
    /// when the rewrite finishes.
    first: Option<Offset>,
}

impl Default for Rewrite {
    fn default() -> Self {
        Self { log: 0..0, stage: Stage::Idle, in_flight: false, first: None }
    }
}

impl Rewrite {
    pub(super) fn set_log(&mut self, log: Range<i64>) {
        self.log = log;
    }
}

impl GroupCoordinator {
    /// The number of records needed to represent the current state.
    fn live_records(&self) -> usize {
        let groups = self.groups.values().filter(|group| group.stored().is_some());
        groups.count() + self.offsets.len() + self.foreign.len()
    }

    /// Starts a rewrite if the log has grown far beyond its live records.
    pub(super) fn maybe_rewrite(&mut self, out: &mut Outputs) {
        let length = self.rewrite.log.end.saturating_sub(self.rewrite.log.start);
        if self.rewrite.stage != Stage::Idle || length <= self.settings.rewrite_min_records {
            return;
        }
        let live = i64::try_from(self.live_records()).unwrap_or(i64::MAX);
        if live == 0 {
            self.rewrite.log.start = self.rewrite.log.end;
            out.push(Output::TrimLog(Offset(self.rewrite.log.end)));
        } else if length / self.settings.rewrite_ratio.max(1) > live {
            tracing::debug!(records = length, live, "rewriting the offsets log");
            self.rewrite.stage = Stage::Groups(None);
            self.rewrite.first = None;
        }
    }

    /// Returns the next live records that a running log rewrite must append again, up to half of
    /// `append_max_bytes`.
    pub(super) fn rewrite_part(&mut self) -> Vec<EncodedRecord> {
        let mut capacity = self.settings.append_max_bytes / 2;
        let mut part = Vec::new();
        let mut stage = std::mem::replace(&mut self.rewrite.stage, Stage::Idle);
        if let Stage::Groups(after) = stage {
            stage = self.part_of_groups(after, &mut capacity, &mut part);
        }
        if let Stage::Offsets(after) = stage {
            stage = self.part_of_offsets(after, &mut capacity, &mut part);
        }
        if let Stage::Foreign(after) = stage {
            stage = self.part_of_foreign(after, &mut capacity, &mut part);
        }
        self.rewrite.in_flight = !part.is_empty();
        self.rewrite.stage = match (stage, part.is_empty()) {
            // The records left to copy were deleted meanwhile, so no append will finish this
            // rewrite. Abandon it; a new one can start after the next append.
            (Stage::Last, true) => Stage::Idle,
            (stage, _) => stage,
        };
        part
    }

    fn part_of_groups(
        &self,
        after: Option<GroupId>,
        capacity: &mut usize,
        part: &mut Vec<EncodedRecord>,
    ) -> Stage {
        let from = after.as_ref().map_or(Bound::Unbounded, Bound::Excluded);
        let mut last = after.clone();
        for (id, group) in self.groups.range::<GroupId, _>((from, Bound::Unbounded)) {
            if let Some(stored) = group.stored() {
                let record = GroupRecord::Group(Arc::clone(id), Some(stored.clone()));
                if !push(&record, capacity, part) {
                    return Stage::Groups(last);
                }
            }
            last = Some(Arc::clone(id));
        }
        Stage::Offsets(None)
    }

    fn part_of_offsets(
        &self,
        after: Option<OffsetKey>,
        capacity: &mut usize,
        part: &mut Vec<EncodedRecord>,
    ) -> Stage {
        let mut last = after.clone();
        for (key, offset) in self.offsets.after(after.as_ref()) {
            let record = GroupRecord::Offset(key.clone(), Some(offset.clone()));
            if !push(&record, capacity, part) {
                return Stage::Offsets(last);
            }
            last = Some(key);
        }
        Stage::Foreign(None)
    }

    fn part_of_foreign(
        &self,
        after: Option<ForeignKey>,
        capacity: &mut usize,
        part: &mut Vec<EncodedRecord>,
    ) -> Stage {
        let mut last = after.clone();
        for (key, record) in self.foreign.after(after.as_ref()) {
            if !push(&GroupRecord::Unknown(record), capacity, part) {
                return Stage::Foreign(last);
            }
            last = Some(key.clone());
        }
        Stage::Last
    }

    /// Handles a completed append. If the append carried records of a log rewrite, the rewrite
    /// continues, finishes or is aborted.
    pub(super) fn rewrite_appended(
        &mut self,
        result: &Result<(Offset, i64), AppendFailure>,
        out: &mut Outputs,
    ) {
        let had_part = std::mem::replace(&mut self.rewrite.in_flight, false);
        let Ok((base, count)) = result else {
            if had_part {
                self.rewrite.stage = Stage::Idle;
            }
            return;
        };
        self.rewrite.log.end = base.plus(*count).0;
        if !had_part {
            return;
        }
        let first = *self.rewrite.first.get_or_insert(*base);
        if self.rewrite.stage == Stage::Last {
            self.rewrite.stage = Stage::Idle;
            self.rewrite.log.start = first.0;
            out.push(Output::TrimLog(first));
        }
    }
}

/// Adds a record to `part` if it fits in `capacity` or `part` is empty; returns false otherwise. A
/// record that cannot be encoded was never stored, so it is skipped.
fn push(record: &GroupRecord, capacity: &mut usize, part: &mut Vec<EncodedRecord>) -> bool {
    let Ok(encoded) = record.encode() else { return true };
    let size = encoded.size();
    if size > *capacity && !part.is_empty() {
        return false;
    }
    *capacity = capacity.saturating_sub(size);
    part.push(encoded);
    true
}
