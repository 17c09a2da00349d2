//! Writes one restored log. It appends as a follower does, which checks each batch and builds the
//! indexes, the leader epochs and the producer state.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ottla_bucket::{Extent, FormatError};
use ottla_log::storage::{
    Checkpoint, LogDir, LogState, OpenLog, PartitionLog, StorageError, WriteBackJob,
    write_partition_metadata,
};
use ottla_remote::BucketError;
use ottla_runtime::now;
use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::dropped_jobs::end_of_gaps;
use ottla_wire::record::{BatchHeader, BatchIter, Marker};

use super::RestoreError;
use super::connectors::Connectors;
use super::damage::{Gap, LostExtent};
use super::plan::PlannedLog;

/// After this many bytes a write-back starts, so that the fsync finds little left to do.
const WRITE_BACK_BYTES: u64 = 16 << 20;

/// A log that is being restored. Its methods block.
pub(super) struct LogWriter {
    planned: PlannedLog,
    dir: Arc<LogDir>,
    /// The log is opened at its first use, on a worker thread.
    log: Option<PartitionLog>,
    /// The bytes appended since the last write-back.
    dirty_bytes: u64,
    connectors: Connectors,
    gaps: Vec<Gap>,
}

impl LogWriter {
    pub(super) fn new(planned: PlannedLog, dir: Arc<LogDir>) -> Self {
        Self {
            planned,
            dir,
            log: None,
            dirty_bytes: 0,
            connectors: Connectors::default(),
            gaps: Vec::new(),
        }
    }

    /// Appends the `batches` of the next `extent`, and returns the write-back that is due. A batch
    /// that overlaps the log becomes a gap.
    pub(super) fn append(
        &mut self,
        extent: &Extent,
        batches: &[u8],
    ) -> Result<Option<WriteBackJob>, RestoreError> {
        let mut log = self.take_log(batches)?;
        let from = log.log().log_end_offset();
        // The markers of a small gap may have taken the batch's first offsets, or two clusters may
        // have written to one timeline.
        if let Some(end) = end_of_batch_around(batches, from) {
            log.pad_to(now(), end)?;
            let error = FormatError::Malformed("a batch overlaps the previous one".into());
            let cause = BucketError::Damaged { key: extent.batches.pack.key(), error };
            self.add_gap(from..end, None, cause);
        }
        if !self.planned.spec.config.compact {
            let from = log.log().log_end_offset();
            let headers = BatchIter::new(batches).map_while(Result::ok).map(|it| it.header);
            log.inherit_dropped_end(end_of_gaps(from..from, headers), batches)?;
        }
        let appended = log.append_as_follower(now(), batches)?;
        if appended.corruption.is_some()
            || self.planned.stops_connectors && self.connectors.read(batches).is_err()
        {
            return Err(self.mismatch());
        }
        if appended.rolled {
            if let Some(job) = log.take_closed_flush_job(now())? {
                log.flushed(job.run()?);
            }
            log.release_synced_handles();
        }
        self.dirty_bytes += appended.bytes;
        let write_back = (self.dirty_bytes >= WRITE_BACK_BYTES).then(|| {
            self.dirty_bytes = 0;
            log.take_write_back_job(u32::MAX)
        });
        self.log = Some(log);
        Ok(write_back)
    }

    /// Fills the offsets of the next extent with markers for the open transactions, and with empty
    /// batches. The result is the same on all replicas.
    pub(super) fn skip(&mut self, lost: LostExtent) -> Result<(), RestoreError> {
        let mut log = self.take_log(&[])?;
        let from = log.log().log_end_offset();
        let partition_leader_epoch = log.last_epoch().unwrap_or(LeaderEpoch(0));
        let open = log.producers().iter().filter_map(|(producer_id, state)| {
            Some((state.current_txn_first_offset?, (producer_id, state)))
        });
        let open: BTreeMap<_, _> = open.collect();
        let mut markers = Vec::new();
        let mut aborted_from = None;
        for ((first_offset, (producer_id, state)), index) in open.into_iter().zip(0..) {
            let outcome = lost.is_committed(producer_id, first_offset);
            if outcome.is_none() {
                aborted_from.get_or_insert(first_offset);
            }
            let marker = Marker {
                producer_id,
                producer_epoch: state.epoch(),
                coordinator_epoch: state.coordinator_epoch.max(0),
                commit: outcome == Some(true),
            };
            let batch = marker.to_batch(lost.max_timestamp);
            let header = BatchHeader::parse(&batch).expect("the batch was just built");
            // The checksum covers neither the base offset nor the leader epoch.
            let base_offset = from.plus(index);
            markers.extend(BatchHeader { base_offset, partition_leader_epoch, ..header }.encode());
            markers.extend_from_slice(&batch.slice(BatchHeader::SIZE..));
        }
        log.append_as_follower(now(), &markers)?;
        log.pad_to(now(), lost.end)?;
        let end = log.log().log_end_offset();
        self.planned.end = self.planned.end.max(end);
        self.add_gap(from..end, aborted_from, lost.cause);
        self.log = Some(log);
        Ok(())
    }

    fn add_gap(
        &mut self,
        offsets: Range<Offset>,
        aborted_from: Option<Offset>,
        cause: BucketError,
    ) {
        match self.gaps.last_mut().filter(|gap| gap.offsets.end == offsets.start) {
            Some(adjacent) => {
                adjacent.offsets.end = offsets.end;
                adjacent.aborted_from = adjacent.aborted_from.or(aborted_from);
            }
            None => self.gaps.push(Gap {
                partition: self.planned.spec.partition.clone(),
                offsets: offsets.start.max(self.planned.start)..offsets.end,
                aborted_from,
                cause,
            }),
        }
    }

    /// The offsets that were skipped so far.
    pub(super) fn gaps(&self) -> &[Gap] {
        &self.gaps
    }

    /// Closes the log with all its records committed. It is durable afterwards, unless the caller
    /// `syncs_file_system`.
    pub(super) fn close(mut self, syncs_file_system: bool) -> Result<(), RestoreError> {
        let mut log = self.take_log(&[])?;
        // Compaction may have removed the last batches, whose offsets must not be used again.
        log.pad_to(now(), self.planned.end)?;
        if log.log().log_end_offset() != self.planned.end {
            return Err(self.mismatch());
        }
        let epoch = log.last_epoch().unwrap_or(LeaderEpoch(0));
        log.append_as_follower(now(), &self.connectors.stop_all(self.planned.end, epoch))?;
        log.set_expired(self.planned.saved.expired)?;
        log.advance_log_start(self.planned.start)?;
        if let Some(job) = log.close(now())? {
            log.flushed(if syncs_file_system { job.skip() } else { job.run()? });
        }
        let partition = &self.planned.spec.partition;
        let end = log.log().log_end_offset();
        self.dir.update_log_checkpoints(log.log());
        self.dir.update_checkpoint(Checkpoint::HighWatermark, partition, Some(end));
        self.dir.confirm_high_watermark(partition);
        Ok(())
    }

    /// Takes the log, or opens it for `batches`. That recovers what an interrupted restore left.
    fn take_log(&mut self, batches: &[u8]) -> Result<PartitionLog, StorageError> {
        if let Some(log) = self.log.take() {
            return Ok(log);
        }
        let spec = &self.planned.spec;
        let base = self.planned.base_offset();
        let first = BatchIter::new(batches).next().and_then(Result::ok);
        let log_start = first.map_or(base, |batch| batch.header.base_offset.min(base));
        self.dir.claim_name(&spec.partition)?;
        let path = self.dir.partition_dir(&spec.partition);
        let open = OpenLog {
            env: self.dir.env().clone(),
            dir: &path,
            partition: spec.partition.clone(),
            config: Arc::clone(&spec.config),
            state: LogState { log_start, ..LogState::default() },
            now: now(),
            progress: self.dir.progress(),
        };
        let (log, _) = PartitionLog::open(&open, spec.rules.clone())?;
        write_partition_metadata(&*open.env.disk, &path, spec.topic_id)?;
        Ok(log)
    }

    fn mismatch(&self) -> RestoreError {
        RestoreError::Batches(self.planned.spec.partition.clone())
    }
}

/// The end of the batch that has offsets both below `offset` and from there on.
fn end_of_batch_around(batches: &[u8], offset: Offset) -> Option<Offset> {
    let mut headers = BatchIter::new(batches).map_while(Result::ok).map(|batch| batch.header);
    let header = headers.find(|header| header.last_offset() >= offset)?;
    (header.base_offset < offset).then(|| header.next_offset())
}
