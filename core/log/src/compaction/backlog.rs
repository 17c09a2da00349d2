//! Which part of a log may be compacted, and whether it is due (Kafka's `LogCleanerManager`).

use ottla_wire::base::{HashMap, Offset, ProducerId, Tick};

use super::queue_hold::Jobs;
use crate::partition::LastRecord;
use crate::storage::{
    AbortedIndex, CleanerState, PartitionLog, RetentionHold, SegmentInfo, SegmentSnapshot,
    StorageError,
};

/// Why a log needs a pass, in ascending order of urgency.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Due {
    /// A delete horizon has passed. The pass leaves the dirty section alone, because it would set
    /// new horizons there, and each of them would cost another pass.
    DeleteHorizon,
    /// The dirty ratio exceeds `min.cleanable.dirty.ratio`.
    DirtyRatio,
    /// A dirty segment is older than `max.compaction.lag.ms`.
    MaxLag,
}

/// The work that a log has for the cleaner.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// Why the log needs a pass; `None` if it needs none.
    pub due: Option<Due>,
    /// The size of the segments that earlier passes have compacted.
    pub clean_bytes: u64,
    /// The size of the other segments that may be compacted now.
    pub dirty_bytes: u64,
    /// How much older than `max.compaction.lag.ms` the oldest dirty segment is.
    pub overdue_ms: u64,
    first_dirty: Offset,
    /// The end of the last segment that may be compacted.
    end: Offset,
}

impl Backlog {
    /// Assesses a compacted log. Only closed segments wholly below the last stable offset count, up
    /// to the first dirty one that is younger than `min.compaction.lag.ms`.
    ///
    /// # Errors
    /// Fails if the timestamps of a dirty segment are needed and cannot be read.
    pub fn assess(
        log: &mut PartitionLog,
        state: CleanerState,
        high_watermark: Offset,
        now: Tick,
    ) -> Result<Self, StorageError> {
        let (config, start) = (log.log().config().clone(), log.log().log_start_offset());
        let first_dirty = state.first_dirty.map_or(start, |offset| offset.max(start));
        let stable = log.last_stable_offset(high_watermark);
        let decided = |segment: &SegmentInfo| segment.end_offset <= stable;
        let segments: Vec<_> = log.log().closed_segments().take_while(decided).collect();
        let (min_lag, max_lag) = (config.min_compaction_lag_ms, config.max_compaction_lag_ms);
        let mut backlog = Self { first_dirty, ..Self::default() };
        for segment in segments {
            let is_dirty = segment.end_offset > first_dirty;
            if is_dirty && segment.size > 0 && (min_lag > 0 || max_lag < i64::MAX) {
                let timestamps = log.segment_timestamps(segment.base_offset)?;
                if min_lag > 0 && timestamps.largest > now.wall_ms.saturating_sub(min_lag) {
                    break;
                }
                if min_lag > 0 {
                    let cutoff_ms = now.wall_ms.saturating_sub(min_lag);
                    log.verify_largest_timestamp(segment.base_offset, cutoff_ms)?;
                }
                if timestamps.first > 0 {
                    let late = now.wall_ms.saturating_sub(max_lag).saturating_sub(timestamps.first);
                    backlog.overdue_ms = backlog.overdue_ms.max(late.max(0).cast_unsigned());
                }
            }
            let bytes = if is_dirty { &mut backlog.dirty_bytes } else { &mut backlog.clean_bytes };
            *bytes += u64::from(segment.size);
            backlog.end = segment.end_offset;
        }
        // A pass over only a part of the clean section would forget the horizons in the rest.
        let has_expired = state.delete_horizon_ms.is_some_and(|horizon| horizon <= now.wall_ms)
            && (start.plus(1)..=backlog.end).contains(&first_dirty);
        backlog.due = if backlog.overdue_ms > 0 {
            Some(Due::MaxLag)
        } else if backlog.dirty_ratio() > config.min_cleanable_dirty_ratio {
            Some(Due::DirtyRatio)
        } else {
            has_expired.then_some(Due::DeleteHorizon)
        };
        Ok(backlog)
    }

    /// The backlog of a log of `bytes` that could not be assessed. It is due, so that the attempt
    /// to compact it reports the cause.
    #[must_use]
    pub fn unknown(bytes: u64) -> Self {
        Self { due: Some(Due::DirtyRatio), dirty_bytes: bytes, ..Self::default() }
    }

    /// The backlog of a queue's expired segments, which have `bytes` and end at `end`. Its pass
    /// maps no keys.
    pub(super) fn of_queue(kept_bytes: u64, bytes: u64, end: Offset, is_due: bool) -> Self {
        Self {
            due: is_due.then_some(Due::DirtyRatio),
            clean_bytes: kept_bytes,
            dirty_bytes: bytes - kept_bytes,
            overdue_ms: 0,
            first_dirty: end,
            end,
        }
    }

    /// The dirty share of the segments that may be compacted, from 0 to 1.
    #[must_use]
    pub fn dirty_ratio(&self) -> f64 {
        self.dirty_bytes as f64 / (self.clean_bytes + self.dirty_bytes).max(1) as f64
    }
}

/// All that a pass needs to know about a log, taken at one moment by the log's owner. Retention
/// waits for the plan and its pass.
pub struct Plan {
    pub(super) snapshot: SegmentSnapshot,
    pub(super) hold: RetentionHold,
    pub(super) first_dirty: Offset,
    /// The end of the section whose keys are to be mapped.
    pub(super) end: Offset,
    pub(super) aborted: AbortedIndex,
    pub(super) producers: HashMap<ProducerId, LastRecord>,
    pub(super) now_ms: i64,
    /// What stays in the log of a queue, whose records do not supersede each other.
    pub(super) jobs: Option<Jobs>,
    pub(super) dropped_end: Offset,
}

impl Plan {
    /// Plans the pass that `backlog`, just assessed for `log`, calls for; `None` if it is not due.
    ///
    /// # Errors
    /// Fails if a transaction index cannot be read, or on a log directory error.
    pub fn new(
        log: &mut PartitionLog,
        backlog: &Backlog,
        now: Tick,
    ) -> Result<Option<Self>, StorageError> {
        let Some(due) = backlog.due else { return Ok(None) };
        let snapshot = log.log().segment_snapshot();
        let Some(first) = snapshot.segments().first().copied() else { return Ok(None) };
        log.ensure_expired_file()?;
        Ok(Some(Self {
            hold: log.log().hold_retention(),
            first_dirty: backlog.first_dirty,
            end: if due == Due::DeleteHorizon { backlog.first_dirty } else { backlog.end },
            aborted: log.aborted_index(first.base_offset, backlog.end)?,
            producers: log.last_records_of_active_producers(),
            now_ms: now.wall_ms,
            jobs: None,
            dropped_end: log.log().dropped_end(),
            snapshot,
        }))
    }

    /// The segments that the pass works on.
    #[must_use]
    pub fn snapshot(&self) -> &SegmentSnapshot {
        &self.snapshot
    }
}
