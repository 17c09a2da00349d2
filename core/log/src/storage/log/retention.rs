//! Retention: deleting old segments by age, by size and by log start offset.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick};

use super::{Log, SegmentInfo};
use crate::storage::segment::Segment;
use crate::storage::{DirHealth, Disk, StorageError};

/// The most segments with records that one step of retention verifies and renames.
const SEGMENTS_PER_STEP: usize = 64;

/// Renamed files that wait for `file.delete.delay.ms`, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Deletions {
    waiting: VecDeque<(u64, Vec<PathBuf>)>,
    /// The offset at which the log was last emptied. The segments below it skip the delay.
    emptied_at: Offset,
}

/// Why segments were deleted, for logging.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reason {
    LogStart,
    Size,
    Age,
}

/// The segments that retention deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Retired {
    /// The number of segments.
    pub segments: usize,
    /// Their total size in bytes.
    pub bytes: u64,
}

/// Files to remove, to be run on a thread that may block.
#[derive(Debug)]
pub struct DeleteJob {
    files: Vec<PathBuf>,
    dirs: Vec<PathBuf>,
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
}

impl DeleteJob {
    /// A job that removes whole directories.
    pub(crate) fn of_dirs(dirs: Vec<PathBuf>, disk: Arc<dyn Disk>, health: Arc<DirHealth>) -> Self {
        Self { files: Vec::new(), dirs, disk, health }
    }

    /// Removes the files, ignoring any that are already missing.
    pub fn run(self) -> Result<(), StorageError> {
        let gone = |result: io::Result<()>| match result {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            other => other,
        };
        let judged = |path: &PathBuf, result| {
            gone(result).map_err(|e| self.health.handle_error(StorageError::io("delete", path, e)))
        };
        // Continue after a failure to free as much space as possible; the next start removes the
        // rest.
        let files = self.files.iter().map(|file| judged(file, self.disk.remove_file(file)));
        let dirs = self.dirs.iter().map(|dir| judged(dir, self.disk.remove_dir_all(dir)));
        files.chain(dirs).fold(Ok(()), Result::and)
    }
}

impl Log {
    /// Advances the log start offset, which takes effect for reads at once (DeleteRecords).
    /// [`Log::apply_retention`] deletes the segments before it.
    pub fn advance_log_start(&mut self, offset: Offset) -> Result<(), StorageError> {
        if offset > self.next_offset {
            return Err(StorageError::OffsetOutOfRange {
                requested: offset,
                start: self.log_start,
                end: self.next_offset,
            });
        }
        self.log_start = self.log_start.max(offset);
        Ok(())
    }

    /// The value for the log start offset checkpoint; `None` if nothing was ever deleted from the
    /// log.
    ///
    /// Kafka leaves a log out of this checkpoint if its start offset equals its first segment's
    /// base offset. Ottla lists it anyway, because a power loss may undo the deletion of earlier
    /// segments, and their deleted records would then reappear.
    #[must_use]
    pub(crate) fn log_start_to_checkpoint(&self) -> Option<Offset> {
        (self.log_start > Offset::ZERO).then_some(self.log_start)
    }

    /// Deletes the segments outside `retention.ms`, `retention.bytes` or the log start offset,
    /// oldest first, but none at or beyond the high watermark. If all must go, the active segment
    /// is rolled first.
    pub fn apply_retention(
        &mut self,
        now: Tick,
        high_watermark: Offset,
    ) -> Result<Retired, StorageError> {
        self.retain(now, high_watermark, high_watermark)
    }

    /// Like [`Self::apply_retention`], but deletion by size or by log start offset only takes
    /// segments that end at or before `settled`. Deletion by age is still bounded only by the high
    /// watermark.
    pub(crate) fn retain(
        &mut self,
        now: Tick,
        high_watermark: Offset,
        settled: Offset,
    ) -> Result<Retired, StorageError> {
        self.env.health.check()?;
        self.check_not_replacing(None)?;
        self.complete_manifest()?;
        self.holds.delays_retention = false;
        let mut retired = Retired::default();
        let before_start = self.count_before_start(settled);
        self.retire_first(now, before_start, Reason::LogStart, &mut retired)?;
        if self.config.delete {
            let too_much = self.count_over_size(settled);
            self.retire_first(now, too_much, Reason::Size, &mut retired)?;
            // Local retention loses no record, so a wrong date must not stop it (KAFKA-20609).
            let ignores_future = self.config.tiered.is_some();
            let limit = self.finished_below(high_watermark);
            let (too_old, checked) =
                self.count_too_old(now, self.age_limit(now), limit, ignores_future);
            self.retire_first(now, too_old, Reason::Age, &mut retired)?;
            checked?;
        }
        Ok(retired)
    }

    /// The `retention.ms` that applies now. Restored records that have expired give way on a full
    /// disk, because the backup still has them.
    fn age_limit(&self, now: Tick) -> i64 {
        let restored_ms = self.config.restored_ms.filter(|_| !self.env.health.is_rejecting());
        crate::storage::age_limit(self.config.retention_ms, restored_ms, now.wall_ms)
    }

    /// The offset at which a step of retention that begins at `from` ends; `None` if one step
    /// covers the rest of the log. Empty segments do not count: they go only with a later one.
    #[must_use]
    pub fn retention_step_end(&self, from: Offset) -> Option<Offset> {
        let mut rest = self.segments().filter(|it| it.size > 0 && it.end_offset > from);
        rest.nth(SEGMENTS_PER_STEP - 1).map(|it| it.end_offset)
    }

    /// Whether retention up to `limit` may have to read or rename files. It touches none itself, so
    /// the answer is only a hint for the choice of a thread.
    #[must_use]
    pub fn may_retire(&self, now: Tick, limit: Offset) -> bool {
        let Some(first) = self.first_with_records(limit) else { return false };
        let start = self.config.tiered.map_or(self.log_start, |it| it.start.max(self.log_start));
        let is_over_size = u64::try_from(self.config.retention_bytes)
            .is_ok_and(|bytes| self.size_in_bytes() - u64::from(first.size) >= bytes);
        first.end_offset <= start
            || self.config.delete
                && (is_over_size || self.may_have_expired(now, self.finished_below(limit)))
    }

    /// Whether the first segment may be past the log's retention, as far as memory shows.
    #[must_use]
    pub fn may_have_expired(&self, now: Tick, limit: Offset) -> bool {
        self.may_be_too_old(now, self.age_limit(now), limit)
    }

    /// The segments that are past the log's retention and end at or before `limit`.
    pub(crate) fn expired_segments(
        &mut self,
        now: Tick,
        limit: Offset,
    ) -> Result<Vec<SegmentInfo>, StorageError> {
        let (count, checked) = self.count_too_old(now, self.age_limit(now), limit, false);
        checked.map(|()| self.segments().take(count).collect())
    }

    /// Whether the first segment may be older than `retention_ms`, as far as memory shows.
    #[must_use]
    pub fn may_be_too_old(&self, now: Tick, retention_ms: i64, limit: Offset) -> bool {
        let first = self.first_with_records(limit).filter(|_| retention_ms >= 0);
        first.is_some_and(|first| {
            let segment = self.closed.get(self.segment_for(first.base_offset));
            let largest = segment.unwrap_or(&self.active).loaded_largest();
            largest.is_none_or(|it| it.timestamp < now.wall_ms.saturating_sub(retention_ms))
        })
    }

    /// The first segment with records, if it ends at or before `limit`.
    fn first_with_records(&self, limit: Offset) -> Option<SegmentInfo> {
        self.segments().find(|it| it.size > 0).filter(|it| it.end_offset <= limit)
    }

    /// Whether a whole segment lies below the log start offset.
    #[must_use]
    pub fn has_segment_below_start(&self) -> bool {
        self.end_of(0) <= self.log_start
    }

    /// The size of the segments that lie wholly below `start`, and the first segment with records
    /// that does not.
    #[must_use]
    pub fn segments_below(&self, start: Offset) -> (u64, Option<SegmentInfo>) {
        let below = self.segments().take_while(|it| it.end_offset <= start);
        let next = self.segments().find(|it| it.end_offset > start && it.size > 0);
        (below.map(|it| u64::from(it.size)).sum(), next)
    }

    /// If all records lie below the log start offset, rolls the active segment, so that retention
    /// can delete them. Their files then do not wait for `file.delete.delay.ms`.
    pub(crate) fn roll_if_emptied(&mut self, now: Tick) -> Result<(), StorageError> {
        if self.log_start < self.next_offset {
            return Ok(());
        }
        self.deletions.emptied_at = self.log_start;
        if self.active.size() == 0 {
            return Ok(());
        }
        self.roll(now).map(drop).or_else(StorageError::ignore_if_transient)
    }

    /// Every segment with the next one's base offset, and whether it is the active one.
    fn spans(&self) -> impl Iterator<Item = (&Segment, Offset, bool)> {
        let all = || self.closed.iter().chain(std::iter::once(&self.active));
        let ends = all().skip(1).map(Segment::base_offset);
        let ends = ends.chain(std::iter::once(self.next_offset));
        let last = self.closed.len();
        all().zip(ends).enumerate().map(move |(at, (segment, end))| (segment, end, at == last))
    }

    /// Counts the segments before the log start offset. The active one is only included when disk
    /// space is needed.
    fn count_before_start(&self, high_watermark: Offset) -> usize {
        let lacks_space = self.env.health.is_rejecting();
        self.spans()
            .take_while(|(segment, end, active)| {
                let goes = *end <= self.log_start
                    || Bug::DeleteTooMuch.is_planted() && segment.base_offset() < self.log_start;
                let may_go = !active || lacks_space && segment.size() > 0;
                may_go && *end <= high_watermark && goes
            })
            .count()
    }

    fn count_over_size(&self, high_watermark: Offset) -> usize {
        let Ok(limit) = u64::try_from(self.config.retention_bytes) else { return 0 };
        let Some(mut excess) = self.size_in_bytes().checked_sub(limit) else { return 0 };
        if Bug::RetainTooLittle.is_planted() {
            excess += u64::from(self.active.size());
        }
        self.spans()
            .take_while(|(segment, end, active)| {
                let size = u64::from(segment.size());
                let goes = *end <= high_watermark && excess >= size && !(*active && size == 0);
                excess = excess.saturating_sub(if goes { size } else { 0 });
                goes
            })
            .count()
    }

    /// All segments, the active one last.
    pub(crate) fn segments(&self) -> impl Iterator<Item = SegmentInfo> {
        self.spans().map(|(segment, end_offset, _)| SegmentInfo {
            base_offset: segment.base_offset(),
            end_offset,
            size: segment.size(),
        })
    }

    /// Counts the first segments whose records are all older than `retention` milliseconds. With
    /// `ignores_future`, a segment with a timestamp in the future is as old as its last write.
    ///
    /// Also returns the error at which the count has stopped, if any.
    pub(crate) fn count_too_old(
        &mut self,
        now: Tick,
        retention: i64,
        high_watermark: Offset,
        ignores_future: bool,
    ) -> (usize, Result<(), StorageError>) {
        if retention < 0 {
            return (0, Ok(()));
        }
        let cutoff_ms = now.wall_ms.saturating_sub(retention);
        let future_ms = if ignores_future { now.wall_ms } else { i64::MAX };
        let limit = high_watermark.min(self.first_of_unknown_age());
        let mut count = 0;
        for at in 0..self.segment_count() {
            let end = self.end_of(at);
            if end > limit {
                break;
            }
            // A segment that compaction has emptied has no age. It goes with the next expired one.
            if self.closed.get(at).unwrap_or(&self.active).size() == 0 {
                continue;
            }
            match self.with_segment(at, |location, segment| {
                segment.is_too_old(location, cutoff_ms, future_ms, end)
            }) {
                Ok(true) => count = at + 1,
                Ok(false) => break,
                Err(error) => return (count, Err(error)),
            }
        }
        (count, Ok(()))
    }

    /// The first offset whose record awaits a repair. It may be the newest of its segment, so
    /// deletion by age waits for it, unless the disk is full.
    fn first_of_unknown_age(&self) -> Offset {
        let awaited = self.damage().into_iter().find(|it| it.awaits_repair);
        match awaited {
            Some(damage) if !self.env.health.is_rejecting() => damage.offsets.start,
            _ => Offset(i64::MAX),
        }
    }

    /// Confirms the largest timestamp of the segment that holds `offset`, before a decision relies
    /// on its being before `cutoff_ms`.
    pub(crate) fn verify_largest_timestamp(
        &mut self,
        offset: Offset,
        cutoff_ms: i64,
    ) -> Result<(), StorageError> {
        let at = self.segment_for(offset);
        let end = self.end_of(at);
        self.with_segment(at, |location, segment| segment.verify_largest(location, cutoff_ms, end))
    }

    fn retire_first(
        &mut self,
        now: Tick,
        count: usize,
        reason: Reason,
        retired: &mut Retired,
    ) -> Result<(), StorageError> {
        let count = self.count_unheld(count);
        if count > self.closed.len() {
            // All segments are to be deleted, but a log always needs an active one, so roll a new
            // segment first. If the disk is too full for that, delete only the closed segments.
            let rolled = self.roll_at(now, self.next_offset).map(drop);
            rolled.or_else(StorageError::ignore_if_transient)?;
        }
        let count = count.min(self.closed.len());
        if count > 0 {
            self.unlist_segments(..self.end_of(count - 1))?;
        }
        for _ in 0..count {
            let next_base = self.closed.get(1).unwrap_or(&self.active).base_offset();
            let Some(mut segment) = self.closed.pop_front() else { break };
            // Advance the log start offset first, so that no read reaches a file being deleted.
            self.log_start = self.log_start.max(next_base);
            self.generation.retain_from(next_base);
            if let Err(error) = self.retire(now, &mut segment) {
                // The next retention pass deletes what is left of the segment.
                self.closed.push_front(segment);
                return Err(error);
            }
            retired.segments += 1;
            retired.bytes += u64::from(segment.size());
        }
        if count > 0 {
            if self.first_base_offset() <= self.deletions.emptied_at {
                self.deletions.waiting.iter_mut().for_each(|(due, _)| *due = 0);
            }
            self.check_offsets();
            self.validate();
            tracing::debug!(
                partition = %self.partition,
                segments = count,
                log_start_offset = %self.log_start,
                ?reason,
                "retention deleted old segments"
            );
        }
        Ok(())
    }

    /// Renames a segment's files and schedules their deletion.
    pub(super) fn retire(&mut self, now: Tick, segment: &mut Segment) -> Result<(), StorageError> {
        self.open_files.retain(|base| *base != segment.base_offset());
        let (location, _, _) = self.parts();
        let renamed = segment.retire(location);
        let files = self.poison(renamed)?;
        self.delete_later(now, files);
        Ok(())
    }

    /// Schedules the deletion of renamed files.
    pub(super) fn delete_later(&mut self, now: Tick, files: Vec<PathBuf>) {
        let due = now.monotonic_ms.saturating_add(self.config.file_delete_delay_ms);
        self.deletions.waiting.push_back((due, files));
    }

    /// The monotonic time at which the next renamed files may be deleted.
    #[must_use]
    pub(crate) fn next_deletion_ms(&self) -> Option<u64> {
        self.deletions.waiting.front().map(|(due, _)| *due)
    }

    /// Returns a job that deletes the files whose `file.delete.delay.ms` has elapsed.
    pub fn take_deletions(&mut self, now: Tick) -> Option<DeleteJob> {
        let mut files = Vec::new();
        while self.next_deletion_ms().is_some_and(|due| due <= now.monotonic_ms) {
            files.extend(
                self.deletions.waiting.pop_front().map(|(_, paths)| paths).unwrap_or_default(),
            );
        }
        (!files.is_empty()).then(|| DeleteJob {
            files,
            dirs: Vec::new(),
            disk: Arc::clone(&self.env.disk),
            health: Arc::clone(&self.env.health),
        })
    }
}
