//! The segments that have records in the journal, which must be synced before it is overwritten.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::base::{Offset, TopicPartition};

/// The segments of the older half are all due when this much of the current half is in use. The
/// rest leaves time for their fsyncs.
const ALL_DUE_AT_PERCENT: usize = 75;

/// Segments are synced this many at a time, because a file system commits its own journal once for
/// all files that have been written back.
pub(super) const SYNC_BATCH: usize = 32;

/// A partition, and the base offset of one of its segments.
pub(super) type SegmentId = (TopicPartition, Offset);

#[derive(Debug, Default)]
pub(super) struct JournaledSegments {
    /// The segments with entries in the half that is being filled.
    current: BTreeSet<SegmentId>,
    /// Those with entries in the other half, and whether they have been synced since. A synced one
    /// stays listed until that half is released, because a replay would still apply its entries.
    older: BTreeMap<SegmentId, bool>,
    /// How many fsyncs of `older` have completed.
    synced: usize,
    /// Counts the halves that were filled, so that an fsync is not credited to a later one.
    lap: u64,
}

/// Segments whose fsync is due.
pub(super) struct DueSegments {
    pub(super) segments: Vec<SegmentId>,
    lap: u64,
}

impl JournaledSegments {
    pub(super) fn insert(&mut self, partition: &TopicPartition, base_offset: Offset) {
        self.current.insert((partition.clone(), base_offset));
    }

    /// The journal continues in its other half.
    pub(super) fn on_halves_switched(&mut self) {
        let filled = std::mem::take(&mut self.current);
        let older = filled.into_iter().map(|segment| (segment, false)).collect();
        *self = Self { older, lap: self.lap + 1, ..Self::default() };
    }

    /// The older half has been released.
    pub(super) fn on_released(&mut self) {
        self.older.clear();
    }

    /// The journal has been removed.
    pub(super) fn clear(&mut self) {
        *self = Self { lap: self.lap + 1, ..Self::default() };
    }

    /// How many fsyncs are due. They follow the filling of the current half, because a burst of
    /// them would delay the journal's own.
    pub(super) fn due_count(&self, percent_used: usize) -> usize {
        let wanted = (self.older.len() * percent_used).div_ceil(ALL_DUE_AT_PERCENT);
        wanted.next_multiple_of(SYNC_BATCH).min(self.older.len()).saturating_sub(self.synced)
    }

    pub(super) fn due(&self, percent_used: usize) -> DueSegments {
        let unsynced = self.older.iter().filter(|(_, is_synced)| !**is_synced);
        let due = unsynced.take(self.due_count(percent_used));
        DueSegments { segments: due.map(|(segment, _)| segment.clone()).collect(), lap: self.lap }
    }

    pub(super) fn on_synced(&mut self, due: &DueSegments) {
        for segment in due.segments.iter().filter(|_| due.lap == self.lap) {
            if let Some(is_synced) = self.older.get_mut(segment) {
                *is_synced = true;
                self.synced += 1;
            }
        }
    }

    /// Whether the segments have all records of the older half.
    pub(super) fn is_older_half_synced(&self) -> bool {
        self.older.values().all(|is_synced| *is_synced)
    }

    /// The segments of `partition` that start below an offset.
    pub(super) fn of(&self, partition: &TopicPartition, below: Offset) -> BTreeSet<SegmentId> {
        let range = (partition.clone(), Offset(i64::MIN))..(partition.clone(), below);
        let older = self.older.range(range.clone()).map(|(segment, _)| segment);
        self.current.range(range).chain(older).cloned().collect()
    }

    pub(super) fn all(&self) -> BTreeSet<SegmentId> {
        self.current.iter().chain(self.older.keys()).cloned().collect()
    }

    pub(super) fn remove(&mut self, segments: &BTreeSet<SegmentId>) {
        for segment in segments {
            self.current.remove(segment);
            self.synced -= usize::from(self.older.remove(segment) == Some(true));
        }
    }
}
