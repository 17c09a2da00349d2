//! Appending as a follower, at the offsets that the leader assigned, and truncating where the log
//! diverges from the leader's.

use std::io::IoSlice;

use ottla_metadata::{EpochStart, LogExtent, is_internal_topic};
use ottla_wire::base::{Bug, LeaderEpoch, Offset, Tick};
use ottla_wire::record::{
    Batch, BatchBuilder, BatchIter, Compression, MAX_DECOMPRESSED_BYTES, Marker, NO_TIMESTAMP,
    RecordError, verify_crc,
};

use super::gather::{NextBatch, PendingWrite};
use super::{AppendInfo, BatchMeta, PartitionLog, StorageError, abort_markers};
use crate::partition::{ProducerBatch, ProducerHistory};
use crate::storage::{LogConfig, LogDir, Truncation};

/// The result of a follower append.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Replicated {
    /// Bytes written.
    pub bytes: u64,
    /// Whether a new segment was rolled, so that the older ones should be flushed.
    pub rolled: bool,
    /// Why the append stopped early: the fetched data was malformed or failed its checksum.
    pub corruption: Option<RecordError>,
}

/// Consecutive batches of a fetch response that are written together.
#[derive(Default)]
struct Run {
    from: usize,
    metas: Vec<BatchMeta>,
    producers: Vec<(ProducerBatch, Option<Marker>)>,
    bytes: usize,
    epoch: LeaderEpoch,
}

impl PartitionLog {
    /// Appends records fetched from the leader, skipping batches already in the log and an
    /// incomplete last batch.
    ///
    /// # Errors
    /// Fails on a log directory error, or if the batches do not follow the log end offset.
    pub fn append_as_follower(
        &mut self,
        now: Tick,
        records: &[u8],
    ) -> Result<Replicated, StorageError> {
        self.append_copied(now, records, Offset::ZERO)
    }

    /// Like [`Self::append_as_follower`], given the source's [`Self::late_writes_start`]. The
    /// producers that have expired there are not revived here.
    ///
    /// # Errors
    /// As for [`Self::append_as_follower`].
    pub fn append_copied(
        &mut self,
        now: Tick,
        records: &[u8],
        late_writes_start: Offset,
    ) -> Result<Replicated, StorageError> {
        self.check_free_space()?;
        let mut done = Replicated::default();
        let mut run = Run::default();
        for batch in BatchIter::new(records) {
            let checked = batch.and_then(|batch| verify_crc(batch.bytes).map(|()| batch));
            let batch = match checked {
                Ok(batch) => batch,
                Err(RecordError::Truncated { .. }) => break,
                Err(damage) => {
                    done.corruption = Some(damage);
                    break;
                }
            };
            // Skip batches that are already in the log, but only while `run` is empty: its batches
            // are written as one contiguous range of the fetched bytes.
            if run.metas.is_empty() && batch.header.last_offset() < self.log.log_end_offset() {
                continue;
            }
            if !self.continues(now, &run, &batch) {
                self.write_run(now, records, late_writes_start, &mut run, &mut done)?;
            }
            run.push(&batch);
        }
        self.write_run(now, records, late_writes_start, &mut run, &mut done)?;
        // This log may be copied in turn, before it has looked for late writes itself.
        let copied_end = late_writes_start.min(self.log.log_end_offset());
        self.late_writes_start = self.late_writes_start.max(copied_end);
        Ok(done)
    }

    /// Prepares to append `records` from a log with this [dropped end](ottla_wire::dropped_jobs).
    /// This log lacks the same jobs, unless it has copied them before they were dropped.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn inherit_dropped_end(&mut self, end: Offset, records: &[u8]) -> Result<(), StorageError> {
        if end <= self.log.log_end_offset() {
            return Ok(());
        }
        let Some(last) = BatchIter::new(records).map_while(Result::ok).last() else {
            return Ok(());
        };
        self.log.set_dropped_end(end.min(last.header.next_offset()).max(self.log.dropped_end()))
    }

    /// Checks that the directory accepts replicated records for this log. Internal topics are still
    /// replicated while client records are rejected, and pending batches are still restored.
    ///
    /// # Errors
    /// Fails if the directory is offline or low on space.
    pub fn check_free_space(&self) -> Result<(), StorageError> {
        let health = self.log.health();
        let is_urgent = is_internal_topic(&self.log.partition().topic) || self.pending.is_some();
        if is_urgent && !health.is_full() { health.check() } else { health.check_free_space() }
    }

    /// The base offset of the first fetched batch, if this log ends inside that batch. The log
    /// must be truncated there before the batch can be appended.
    #[must_use]
    pub fn ends_inside(&self, records: &[u8]) -> Option<Offset> {
        let end = self.log.log_end_offset();
        let first = BatchIter::new(records).next()?.ok()?;
        let first = first.exact(MAX_DECOMPRESSED_BYTES).ok()?;
        let (base, last) = (first.header.base_offset, first.header.last_offset());
        (base < end && end <= last && verify_crc(first.bytes).is_ok()).then_some(base)
    }

    /// The base offset of the first fetched batch, if this log is empty and starts inside it. That
    /// happens when the leader's records were deleted up to the middle of a batch.
    #[must_use]
    pub fn begins_inside(&self, records: &[u8]) -> Option<Offset> {
        let is_empty = self.log.log_start_offset() == self.log.log_end_offset();
        is_empty.then(|| self.ends_inside(records))?
    }

    /// Whether a batch can share a segment and a write with the preceding ones.
    fn continues(&self, now: Tick, run: &Run, batch: &Batch<'_>) -> bool {
        let (header, size) = (&batch.header, batch.bytes.len());
        let before = PendingWrite { count: run.metas.len(), bytes: run.bytes, epoch: run.epoch };
        let (epoch, max_timestamp) = (header.partition_leader_epoch, header.max_timestamp);
        let next = NextBatch { size, epoch, max_timestamp, last_offset: header.last_offset() };
        run.metas.is_empty() || self.can_coalesce(now, &before, &next)
    }

    fn write_run(
        &mut self,
        now: Tick,
        records: &[u8],
        late_writes_start: Offset,
        run: &mut Run,
        done: &mut Replicated,
    ) -> Result<(), StorageError> {
        let Run { from, metas, producers, bytes, epoch } = std::mem::take(run);
        let Some(batches) = records.get(from..from + bytes).filter(|_| !metas.is_empty()) else {
            return Ok(());
        };
        // Compaction or a power loss may have removed the first batches of the epoch. If it started
        // too late here, a replica with older records in the gap would never be told to truncate.
        let start = self.log.log_end_offset();
        let has_abort = producers.iter().any(|(_, marker)| marker.is_some_and(|it| !it.commit));
        let aborts =
            abort_markers(if has_abort { batches } else { &[] }).collect::<Vec<_>>().concat();
        let write =
            |log: &mut Self| log.write_batches(now, &[IoSlice::new(batches)], &metas, epoch, start);
        let written = self.with_journal(&aborts, write)?;
        if !Bug::FollowerSkipsProducerState.is_planted() {
            let mut aborted = Vec::new();
            for ((batch, marker), meta) in producers.iter().zip(&metas) {
                self.history.record(&self.producers, batch, meta.size);
                match marker {
                    Some(marker) => _ = self.apply_marker(batch, marker, &mut aborted),
                    None => {
                        self.producers.apply(batch);
                        if batch.last_offset() < late_writes_start {
                            self.producers.remove_if_expired(batch.producer_id, now.wall_ms);
                        } else {
                            self.producers.note_write_time(batch, now.wall_ms);
                        }
                    }
                }
            }
            self.index_aborted(&aborted)?;
        }
        done.bytes += bytes as u64;
        done.rolled |= written.rolled.is_some();
        Ok(())
    }

    /// Starts a leader epoch at the log end offset when this broker becomes leader, so that
    /// followers and consumers can look up the end of every earlier epoch, even before this one has
    /// any record. An older epoch, which only stale metadata can name, changes nothing.
    ///
    /// If the partition `is_replicated`, the epoch includes the offsets of a lost tail, so that a
    /// replica that returns with records there truncates them.
    pub fn begin_epoch(&mut self, epoch: LeaderEpoch, is_replicated: bool) {
        self.is_mirrored = false;
        if self.epochs.latest_epoch().is_none_or(|latest| latest < epoch) {
            let start = self.log.lost_tail_start().filter(|_| is_replicated);
            self.epochs_dirty |=
                self.epochs.assign(epoch, start.unwrap_or(self.log.log_end_offset()));
        }
    }

    /// Appends an empty batch if the log end offset was moved past lost records and nothing has
    /// been appended since. Followers can only cross that offset gap by fetching a batch beyond it,
    /// and until they have caught up the leader may have to reject every further write.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn mark_lost_tail(
        &mut self,
        now: Tick,
        epoch: LeaderEpoch,
        high_watermark: Option<Offset>,
    ) -> Result<Option<AppendInfo>, StorageError> {
        let Some(lost_from) = self.log.lost_tail_start() else { return Ok(None) };
        let at = self.log.log_end_offset();
        let bytes = BatchBuilder::new().build(at, epoch, Compression::None);
        let size = u32::try_from(bytes.len()).unwrap_or(u32::MAX);
        let meta =
            BatchMeta { size, base_offset: at, last_offset: at, max_timestamp: NO_TIMESTAMP };
        let written = self.write_batches(now, &[IoSlice::new(&bytes)], &[meta], epoch, at)?;
        // The lost offsets now belong to this epoch, so no other replica's records fit there.
        self.log.abandon_tail(lost_from, high_watermark);
        Ok(Some(AppendInfo {
            first_offset: at,
            last_offset: at,
            log_append_time: NO_TIMESTAMP,
            log_start: self.log.log_start_offset(),
            log_end: self.log.log_end_offset(),
            bytes: u64::from(size),
            duplicate: false,
            rolled: written.rolled.is_some(),
            transactions: self.open_transactions(),
        }))
    }

    /// The leader epoch of the last record; `None` for an empty log. An epoch in which this broker
    /// led without writing does not count, since no follower has seen it.
    #[must_use]
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        let last = self.log.log_end_offset().plus(-1);
        (last >= self.log.log_start_offset()).then(|| self.epochs.epoch_for_offset(last)).flatten()
    }

    /// Whether the last record is in an old message format, which has no leader epoch.
    #[must_use]
    pub fn ends_without_epoch(&self) -> bool {
        self.log.log_end_offset() > self.log.log_start_offset() && self.last_epoch().is_none()
    }

    /// The records that this log really has, for comparing it with other replicas. Offsets that
    /// were skipped because their records are lost do not count.
    #[must_use]
    pub fn extent(&self, high_watermark: Offset) -> LogExtent {
        let end = self.log.lost_tail_start().unwrap_or(self.log.log_end_offset());
        let start = self.log.log_start_offset().min(end);
        let mut local_epochs = self.epochs.clone();
        local_epochs.truncate_from_start(start);
        let entries = local_epochs.entries().iter().rev();
        let entries = entries.filter(|it| start < end && it.start_offset < end);
        let newest = entries.take(LogExtent::MAX_EPOCHS);
        let mut epochs: Vec<_> =
            newest.map(|it| EpochStart { epoch: it.epoch, start: it.start_offset }).collect();
        epochs.reverse();
        let high_watermark = high_watermark.min(end);
        let mut extent = LogExtent { start, end, high_watermark, epochs, ..LogExtent::default() };
        if let Some(pending) = &self.pending {
            extent.pending = pending.ranges(&extent);
            extent.may_lack_aborts = pending.may_lack_aborts() && !extent.pending.is_empty();
        }
        extent
    }

    /// The offset up to which this log may match the leader's. `epoch` is the leader's largest
    /// epoch not above this log's last one, and `end` is its end offset on the leader (KIP-101,
    /// KIP-279).
    ///
    /// # Errors
    /// Fails if the batches at that offset cannot be read.
    pub fn truncation_offset(
        &mut self,
        epoch: LeaderEpoch,
        end: Offset,
    ) -> Result<Offset, StorageError> {
        let own_end = self.log.log_end_offset();
        let common = |log: &Self| {
            let own = log.epochs.end_offset_for(epoch, own_end);
            own.map_or(own_end, |(_, own_until)| own_until).min(end).min(own_end)
        };
        self.check_epochs_at(common(self))?;
        Ok(common(self))
    }

    /// Checks that a follower whose log starts at `start` lacks no record that this log still has
    /// to keep. It may lack those that are in tiered storage, or that retention may delete: the
    /// segments of replicas end at different offsets, so a former leader may have deleted more.
    ///
    /// # Errors
    /// Fails with `OffsetOutOfRange` if it lacks others, or if a file cannot be read.
    pub fn check_follower_start(&mut self, now: Tick, start: Offset) -> Result<(), StorageError> {
        let own_start = self.log.log_start_offset();
        if start <= own_start {
            return Ok(());
        }
        match self.may_delete_below(now, start) {
            // The follower could not copy a damaged range either.
            Ok(true) | Err(StorageError::Damaged { .. }) => Ok(()),
            Ok(false) => {
                tracing::warn!(
                    partition = %self.log.partition(), log_start_offset = %own_start,
                    follower_log_start_offset = %start,
                    "a follower lacks the first records of the log, so it has to copy the log again"
                );
                let end = self.log.log_end_offset();
                Err(StorageError::OffsetOutOfRange { requested: start, start: own_start, end })
            }
            Err(error) => Err(error),
        }
    }

    fn may_delete_below(&mut self, now: Tick, offset: Offset) -> Result<bool, StorageError> {
        let LogConfig { tiered, delete, retention_ms, retention_bytes, .. } = *self.log.config();
        if let Some(range) = tiered {
            return Ok(offset <= range.end);
        }
        if delete && retention_ms >= 0 {
            let cutoff_ms = now.wall_ms.saturating_sub(retention_ms).max(0);
            let first_kept = self.log.offset_for_timestamp(cutoff_ms)?;
            if first_kept.is_none_or(|hit| hit.offset >= offset) {
                return Ok(true);
            }
        }
        if delete && let Ok(limit) = u64::try_from(retention_bytes) {
            let bytes = self.bytes_below(self.log.log_end_offset())?;
            if bytes.saturating_sub(self.bytes_below(offset)?) >= limit {
                return Ok(true);
            }
        }
        // Compaction may have left no batch there.
        Ok(self.log.batch_from(Offset::ZERO)?.is_none_or(|first| first.base_offset >= offset))
    }

    /// Like `truncate_to`, but first lowers the checkpoints of `dir`, so that
    /// recovery does not skip the records written next. Blocks on fsync, and on copying removed
    /// records that may be committed to a `.log.aside` file.
    ///
    /// # Errors
    /// Fails on a log directory error. If the removed records have to be saved and cannot be, the
    /// log is unchanged.
    pub fn truncate_in(
        &mut self,
        dir: &LogDir,
        now: Tick,
        offset: Offset,
        cause: impl Into<Truncation>,
    ) -> Result<bool, StorageError> {
        // The epochs that are removed may be the only sign that the last one left is wrong.
        self.check_epochs_at(offset)?;
        let truncated = dir.truncate(&mut self.log, now, offset, cause.into())?;
        if truncated {
            self.on_truncated(now)?;
            self.limit_cleaned_end()?;
        }
        Ok(truncated)
    }

    /// Empties the log and restarts it at `offset`, where the leader's log starts. Blocks like
    /// [`Self::truncate_in`].
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn truncate_fully_and_start_at(
        &mut self,
        dir: &LogDir,
        now: Tick,
        offset: Offset,
        cause: impl Into<Truncation>,
    ) -> Result<(), StorageError> {
        self.store_cleaned_end()?;
        dir.truncate_fully(&mut self.log, now, offset, cause.into())?;
        self.history = ProducerHistory::default();
        self.epochs_dirty |= self.epochs.truncate_from_end(Offset::ZERO);
        self.truncate_unchecked_epochs(Offset::ZERO);
        for snapshot in std::mem::take(&mut self.snapshots) {
            self.log.fail_dir_on_io_error(self.log.delete_snapshot(snapshot))?;
        }
        self.on_truncated(now)?;
        self.limit_cleaned_end()
    }
}

impl Run {
    fn push(&mut self, batch: &Batch<'_>) {
        if self.metas.is_empty() {
            (self.from, self.epoch) = (batch.position, batch.header.partition_leader_epoch);
        }
        self.bytes += batch.bytes.len();
        self.metas.push(BatchMeta {
            size: u32::try_from(batch.bytes.len()).unwrap_or(u32::MAX),
            base_offset: batch.header.base_offset,
            last_offset: batch.header.last_offset(),
            max_timestamp: batch.header.max_timestamp,
        });
        self.producers.push((ProducerBatch::from(&batch.header), Marker::parse(batch)));
    }
}

#[cfg(test)]
#[path = "follow_tests.rs"]
pub(super) mod tests;
