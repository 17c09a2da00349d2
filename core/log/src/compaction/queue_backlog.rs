//! Whether the log of a queue is due for a pass.
//!
//! Retention deletes only from the start of a log, so one job that is due next year would keep a
//! year of finished ones. The cleaner therefore drops the finished jobs from expired segments.

use std::sync::Arc;

use ottla_wire::base::{Offset, Tick};

use super::queue_hold::Jobs;
use super::unfinished::share;
use super::{Backlog, Plan, QueueHold};
use crate::storage::{PartitionLog, SegmentInfo, StorageError};

/// The work that the log of a queue has for the cleaner.
#[derive(Default)]
pub struct QueueBacklog {
    /// The finished jobs count as dirty, and the unfinished ones as clean.
    pub backlog: Backlog,
    /// Whether the active segment has expired, and must be closed before it can be cleaned.
    pub must_roll: bool,
    jobs: Option<Jobs>,
}

impl QueueBacklog {
    /// Measures the expired segments that queues keep, and updates [`QueueHold::kept_bytes`]. A
    /// compacted log is only measured, because its passes go by keys.
    ///
    /// # Errors
    /// Fails if the timestamps of a segment cannot be read, or on a log directory error.
    pub fn assess(
        log: &mut PartitionLog,
        hold: &Arc<QueueHold>,
        high_watermark: Offset,
        now: Tick,
    ) -> Result<Self, StorageError> {
        let Some((jobs, last_pass)) = hold.jobs() else { return Ok(Self::default()) };
        let unfinished = &jobs.unfinished;
        let size = |segment: &SegmentInfo| u64::from(segment.size);
        let kept = |it: &SegmentInfo| unfinished.share_of(it.base_offset..it.end_offset, size(it));

        let mut closed = log.expired_segments(now, log.last_stable_offset(high_watermark))?;
        closed.retain(|segment| segment.end_offset > unfinished.first());
        let active = closed.pop_if(|it| it.base_offset == log.log().active_base_offset());
        let (clean, dirty) =
            closed.split_at(closed.partition_point(|it| it.end_offset <= last_pass.end));
        let clean_bytes = clean.iter().map(size).sum();
        let still_unfinished = unfinished.count(Offset::ZERO..last_pass.end);
        let kept_bytes = share(clean_bytes, still_unfinished, last_pass.unfinished)
            + dirty.iter().map(kept).sum::<u64>();
        hold.set_kept_bytes(kept_bytes + active.as_ref().map_or(0, kept));

        let config = log.log().config();
        if config.compact || config.max_expired_bytes.is_none() {
            return Ok(Self::default());
        }
        let ratio = config.min_cleanable_dirty_ratio;
        let is_due = |kept: u64, size: u64| (size - kept) as f64 > size as f64 * ratio;
        let must_roll = active.is_some_and(|it| is_due(kept(&it), size(&it)));
        let bytes = closed.iter().map(size).sum();
        // Jobs below the dropped end go only with a later one, because that end must rise for them.
        let from = log.log().dropped_end();
        let has_later = |end: Offset| unfinished.count(from.min(end)..end) < end.0 - from.0;
        let Some(last) = closed.last().filter(|it| kept_bytes < bytes && has_later(it.end_offset))
        else {
            return Ok(Self { must_roll, ..Self::default() });
        };
        log.allow_gaps_below(last.end_offset)?;
        let backlog =
            Backlog::of_queue(kept_bytes, bytes, last.end_offset, is_due(kept_bytes, bytes));
        Ok(Self { backlog, must_roll, jobs: Some(jobs) })
    }

    /// Plans the pass that drops the finished jobs; `None` if it is not due.
    ///
    /// # Errors
    /// As [`Plan::new`].
    pub fn plan(self, log: &mut PartitionLog, now: Tick) -> Result<Option<Plan>, StorageError> {
        Ok(Plan::new(log, &self.backlog, now)?.map(|plan| Plan { jobs: self.jobs, ..plan }))
    }
}
