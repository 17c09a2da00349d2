//! Writes one restored log. It appends as a follower does, which checks each batch and builds the
//! indexes, the leader epochs and the producer state.

use std::sync::Arc;

use ottla_log::storage::{
    Checkpoint, LogDir, LogState, OpenLog, PartitionLog, StorageError, WriteBackJob,
    write_partition_metadata,
};
use ottla_runtime::now;
use ottla_wire::base::LeaderEpoch;
use ottla_wire::record::BatchIter;

use super::RestoreError;
use super::connectors::Connectors;
use super::plan::PlannedLog;

/// After this many bytes a write-back starts, so that the fsync finds little left to do.
const WRITE_BACK_BYTES: u64 = 16 << 20;

/// A log that is being restored. Its methods block.
pub(super) struct LogWriter {
    planned: PlannedLog,
    dir: Arc<LogDir>,
    /// The log is created with its first batch, which may begin below the log start offset.
    log: Option<PartitionLog>,
    /// The bytes appended since the last write-back.
    dirty_bytes: u64,
    connectors: Connectors,
}

impl LogWriter {
    pub(super) fn new(planned: PlannedLog, dir: Arc<LogDir>) -> Self {
        Self { planned, dir, log: None, dirty_bytes: 0, connectors: Connectors::default() }
    }

    /// Appends the batches of the next extent, and returns the write-back that is due.
    pub(super) fn append(&mut self, batches: &[u8]) -> Result<Option<WriteBackJob>, RestoreError> {
        let mut log = self.take_log(batches)?;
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
        log.set_expired(self.planned.expired)?;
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

    /// Takes the log, or creates it for `batches`.
    fn take_log(&mut self, batches: &[u8]) -> Result<PartitionLog, StorageError> {
        if let Some(log) = self.log.take() {
            return Ok(log);
        }
        let PlannedLog { spec, start, .. } = &self.planned;
        let mut headers = BatchIter::new(batches).map_while(Result::ok).map(|batch| batch.header);
        let first = headers.find(|header| header.last_offset() >= *start);
        let log_start = first.map_or(*start, |header| header.base_offset.min(*start));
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
