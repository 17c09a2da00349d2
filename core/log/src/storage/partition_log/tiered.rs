//! The local tier of a tiered log. It knows only the offsets of the other tier, not the bucket.

use ottla_metadata::TieredRange;
use ottla_wire::base::{Offset, Tick};

use super::replay::Replay;
use super::{PartitionLog, StorageError};
use crate::partition::{LeaderEpochCache, TieredHistory, encode_snapshot};
use crate::storage::{Log, SegmentInfo};

/// What a leader needs to know of its log to move the tiered range.
#[derive(Clone, Debug, Default)]
pub struct LocalTier {
    /// The local log start offset.
    pub start: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The segments in offset order, the active one last.
    pub segments: Vec<SegmentInfo>,
    /// How many of the first segments are older than the total retention. The count ends one step
    /// of retention after the start of the tiered range.
    pub expired_segments: usize,
    /// See [`PartitionLog::copy_lag_start`].
    pub copy_lag_start: Option<Offset>,
    /// The leader epochs.
    pub epochs: LeaderEpochCache,
}

/// The offset from which a log keeps its leader epochs. Consumers validate their positions in both
/// tiers (KIP-320). Local records keep their epochs even below the tiered range, which may start
/// beyond the end of a replica that lags.
pub(super) fn epochs_start(log: &Log) -> Offset {
    let local_start = log.log_start_offset();
    log.config().tiered.map_or(local_start, |range| range.log_start(local_start).min(local_start))
}

impl PartitionLog {
    /// What a replica that starts at `end` cannot learn from the records that it fetches.
    #[must_use]
    pub fn tiered_history(&self, end: Offset) -> TieredHistory {
        let mut epochs = self.epochs.clone();
        epochs.truncate_from_end(end);
        TieredHistory { end, epochs, snapshot: encode_snapshot(&self.producers.below(end)).into() }
    }

    /// Takes over the leader's history, after this log was restarted at its end.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn adopt_tiered_history(
        &mut self,
        now: Tick,
        history: &TieredHistory,
    ) -> Result<(), StorageError> {
        debug_assert_eq!(self.log.log_end_offset(), history.end);
        // The leader sends the history only once, so it is kept even if no file can be written now.
        self.epochs.clone_from(&history.epochs);
        self.epochs_dirty = true;
        let producers = self.producers_in(now.wall_ms, &history.snapshot);
        producers.map_or(Ok(()), |it| self.adopt(Replay::new(now, history.end, it)))?;
        self.log
            .write_snapshot(history.end, &history.snapshot)
            .inspect_err(|_| self.on_checkpoint_lost(now))?;
        self.log.snapshot_unsynced(history.end);
        self.snapshots.insert(history.end);
        self.write_epochs()
    }

    /// Takes over the leader epochs and producers of `original`, whose local records this log has
    /// copied. Those records say nothing about the ones that are only in the bucket.
    pub(crate) fn inherit_tiered_history(&mut self, original: &Self) -> Result<(), StorageError> {
        if original.log.config().tiered.is_none() || self.log.log_start_offset() == Offset::ZERO {
            return Ok(());
        }
        let end = self.log.log_end_offset();
        debug_assert_eq!(end, original.log.log_end_offset());
        self.changed = true;
        self.producers.clone_from(&original.producers);
        if self.snapshots.remove(&end) {
            self.log.delete_snapshot(end)?;
        }
        self.take_snapshot()?;
        self.epochs.clone_from(&original.epochs);
        self.write_epochs()
    }

    /// Describes the log. `retention_ms` is that of both tiers.
    ///
    /// # Errors
    /// Fails if a time index cannot be read.
    pub fn local_tier(
        &mut self,
        now: Tick,
        retention_ms: i64,
        high_watermark: Offset,
    ) -> Result<LocalTier, StorageError> {
        let checked_end = self.log.config().tiered.map_or(Offset::ZERO, |range| range.start);
        let step_end = self.log.retention_step_end(checked_end);
        let limit = step_end.map_or(high_watermark, |end| end.min(high_watermark));
        let (expired_segments, checked) = self.log.count_too_old(now, retention_ms, limit, false);
        checked?;
        Ok(LocalTier {
            start: self.log.log_start_offset(),
            high_watermark,
            segments: self.log.segments().collect(),
            expired_segments,
            copy_lag_start: self.copy_lag_start(now),
            epochs: self.epochs.clone(),
        })
    }

    /// The first segment that is neither old enough nor followed by enough bytes to be copied to
    /// the bucket (KIP-1241); `None` if copies do not lag.
    pub fn copy_lag_start(&mut self, now: Tick) -> Option<Offset> {
        let (lag_ms, lag_bytes) = (self.log.config().copy_lag_ms, self.log.config().copy_lag_bytes);
        if lag_ms == 0 || lag_bytes == 0 {
            return None;
        }
        // A segment whose age cannot be read is due, and its upload reports the cause.
        let (old, checked) = self.log.count_too_old(now, lag_ms, Offset(i64::MAX), true);
        checked.ok()?;
        let mut newer = self.log.size_in_bytes();
        let mut segments = self.log.segments().enumerate();
        let (_, first) = segments.find(|(index, segment)| {
            newer = newer.saturating_sub(segment.size.into());
            *index >= old && !u64::try_from(lag_bytes).is_ok_and(|lag| newer >= lag)
        })?;
        Some(first.base_offset)
    }

    /// The end of the tiered range, if this log ends below it. A leader must then restart its log
    /// there, or local retention would take new records for ones that the bucket has.
    #[must_use]
    pub fn unreached_tiered_end(&self) -> Option<Offset> {
        let end = self.log.config().tiered?.end;
        (self.log.log_end_offset() < end).then_some(end)
    }

    /// Returns the offset up to which local retention may delete. First drops the records that
    /// are no longer read locally, and closes an active segment that is due to be copied.
    pub(super) fn prepare_local_retention(
        &mut self,
        now: Tick,
        range: TieredRange,
        high_watermark: Offset,
    ) -> Result<Offset, StorageError> {
        let limit = range.end.min(high_watermark);
        // The bucket has an intact copy of these ranges, which no replica can repair.
        let lost = self.log.damage().into_iter().filter(|it| !it.awaits_repair);
        let lost_ends = lost.map(|it| it.offsets.end).filter(|end| *end <= limit);
        self.advance_log_start(lost_ends.fold(range.start.min(limit), Offset::max))?;
        let config = self.log.config();
        let max_age_ms = if config.retention_bytes == 0 { 0 } else { config.retention_ms };
        if config.delete && max_age_ms >= 0 {
            let rolled = self.roll_if_older(now, max_age_ms).map(drop);
            rolled.or_else(StorageError::ignore_if_transient)?;
        }
        Ok(limit)
    }
}

#[cfg(test)]
#[path = "tiered_tests.rs"]
mod tests;
