//! The future replica: a log in its own directory that follows the current log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId, TopicPartition};
use uuid::Uuid;

use super::Change;
use crate::storage::TruncationReason::{FutureReplica, StartsInsideBatch};
use crate::storage::{
    DeleteJob, Expired, LogConfig, LogDir, LogRead, LogState, OpenLog, PartitionLog,
    PartitionLogRules, RecoveryProgress, StorageError, names, read_partition_metadata,
    write_partition_metadata,
};

/// The read size for copying the last records just before the future replica replaces the current
/// log.
const READ_CHUNK: u32 = 1 << 20;

/// The future replica of a partition's log in another log directory. All its operations block.
#[derive(Debug)]
pub struct FutureLog {
    log: PartitionLog,
    late_writes_start: Offset,
    path: PathBuf,
    dir: Arc<LogDir>,
}

/// The identity and settings of the log that a future replica copies.
#[derive(Debug)]
pub struct FutureLogSpec<'a> {
    /// The partition.
    pub partition: &'a TopicPartition,
    /// The id of its topic.
    pub topic_id: TopicId,
    /// The segment and retention settings.
    pub config: Arc<LogConfig>,
    /// The record validation and producer settings.
    pub rules: PartitionLogRules,
}

impl FutureLog {
    /// Creates a future replica in `dir`, or resumes the one in `found` unless it belongs to
    /// another topic.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn open(
        dir: &Arc<LogDir>,
        spec: FutureLogSpec<'_>,
        found: Option<PathBuf>,
        now: Tick,
        unique: Uuid,
    ) -> Result<Self, StorageError> {
        let FutureLogSpec { partition, topic_id, config, rules } = spec;
        let disk = &*dir.env().disk;
        let is_ours = |path: &PathBuf| {
            read_partition_metadata(disk, path).is_ok_and(|id| id == Some(topic_id))
        };
        let (found, other) = match found {
            Some(path) if is_ours(&path) => (Some(path), None),
            other => (None, other),
        };
        if let Some(other) = other {
            dir.discard_future(partition, &other, Uuid::from_u128(unique.as_u128() ^ 1), now)?;
        }
        if dir.has_partition_dir(partition)? {
            // An earlier topic of the same name left a directory at the path that the future
            // replica will be renamed to, so set it aside.
            dir.mark_stray(partition, Uuid::from_u128(unique.as_u128() ^ 2))?;
        }
        let is_new = found.is_none();
        let fresh = || dir.path().join(names::future_dir(partition, unique));
        let path = found.unwrap_or_else(fresh);
        // Only the current log knows what the bucket has by now, and nobody reads this one's files.
        let config = LogConfig { tiered: None, file_delete_delay_ms: 0, ..(*config).clone() };
        let open = OpenLog {
            env: dir.env().clone(),
            dir: &path,
            partition: partition.clone(),
            config: Arc::new(config),
            state: LogState { lost_power: dir.lost_power(), ..LogState::default() },
            now,
            progress: &RecoveryProgress::default(),
        };
        let log = if is_new {
            let log = PartitionLog::create(&open, rules)?;
            write_partition_metadata(disk, &path, topic_id)?;
            log
        } else {
            PartitionLog::open(&open, rules)?.0
        };
        Ok(Self { log, late_writes_start: Offset::ZERO, path, dir: Arc::clone(dir) })
    }

    /// The future replica's log end offset.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.log.log().log_end_offset()
    }

    /// The number of offsets from the future replica's end to `end`.
    #[must_use]
    pub fn lag(&self, end: Offset) -> u64 {
        u64::try_from(end.0 - self.end().0).unwrap_or(0)
    }

    /// Whether the future replica lacks the first records of a log that starts at `start`, and has
    /// to begin again. A power loss or a truncation can lower a log start offset that it followed.
    #[must_use]
    pub fn starts_after(&self, start: Offset) -> bool {
        self.log.log().log_start_offset() > start
    }

    /// Follows the current log's start offset. The next [`Self::sync`] deletes the segments below.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn follow_log_start(&mut self, start: Offset) -> Result<(), StorageError> {
        self.log.advance_log_start(start.min(self.end())).map(drop)
    }

    /// The leader epoch of the last record; -1 if there is none.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.log.last_epoch().unwrap_or(LeaderEpoch::NONE)
    }

    /// The future replica's size in bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.log.log().size_in_bytes()
    }

    /// The future replica's own directory inside its log directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Applies the outcome of a read of the current log. `records` are those after the future
    /// replica's log end offset.
    ///
    /// # Errors
    /// Fails on a log directory error, a full disk or corrupt records.
    pub fn change(
        &mut self,
        now: Tick,
        change: Change,
        records: &[u8],
    ) -> Result<(), StorageError> {
        match change {
            Change::Append => self.append(now, records),
            Change::Truncate(epoch, end) => {
                let common = self.log.truncation_offset(epoch, end)?;
                self.log.truncate_in(&self.dir, now, common, FutureReplica).map(drop)
            }
            Change::TruncateFully(start) => {
                self.log.truncate_fully_and_start_at(&self.dir, now, start, FutureReplica)
            }
        }
    }

    /// Prepares for records from a current log that lacks `missed`. Returns false if the future
    /// replica had to start again, so that they no longer follow its end.
    ///
    /// # Errors
    /// Fails on a log directory error.
    pub fn accepts(&mut self, now: Tick, missed: Option<Expired>) -> Result<bool, StorageError> {
        self.log.switch_source(&self.dir, now, missed, FutureReplica.into())
    }

    /// Takes note of the current log's [`PartitionLog::late_writes_start`], for the next records.
    pub fn set_late_writes_start(&mut self, start: Option<Offset>) {
        self.late_writes_start = start.unwrap_or(Offset::ZERO);
    }

    fn append(&mut self, now: Tick, records: &[u8]) -> Result<(), StorageError> {
        if let Some(at) = self.log.begins_inside(records) {
            self.log.truncate_fully_and_start_at(&self.dir, now, at, StartsInsideBatch)?;
        } else if let Some(at) = self.log.ends_inside(records) {
            self.log.truncate_in(&self.dir, now, at, FutureReplica)?;
        }
        let done = self.log.append_copied(now, records, self.late_writes_start)?;
        match done.corruption {
            None => Ok(()),
            Some(damage) => {
                let source = std::io::Error::new(std::io::ErrorKind::InvalidData, damage);
                Err(StorageError::Io { action: "copy to", path: self.path.clone(), source })
            }
        }
    }

    /// Flushes the future replica, and deletes its segments below the log start offset. That has to
    /// wait for a flush, which makes the state of their producers durable.
    ///
    /// # Errors
    /// Fails on a log directory error. A failed flush takes the directory offline.
    pub fn sync(&mut self, now: Tick) -> Result<(), StorageError> {
        if let Some(job) = self.log.take_flush_job(now)? {
            let upto = job.run()?;
            self.log.flushed(upto);
        }
        // With this limit, the retention settings delete nothing that the current log still has.
        self.log.apply_retention(now, self.log.log().log_start_offset())?;
        self.log.take_deletions(now).map_or(Ok(()), DeleteJob::run)
    }

    /// Makes this future replica the partition's current log: copies the remaining records from
    /// `log`, which is in the log directory `from`, and then replaces `log`. There must be no
    /// concurrent appends. Afterwards the caller opens the partition's log in the new log directory
    /// and deletes the old log.
    ///
    /// # Errors
    /// Fails on an error in either directory; the original log then remains current.
    pub fn promote(
        mut self,
        log: &mut PartitionLog,
        from: &LogDir,
        high_watermark: Option<Offset>,
        now: Tick,
    ) -> Result<(), StorageError> {
        let start = log.log().log_start_offset();
        if self.starts_after(start) {
            self.change(now, Change::TruncateFully(start), &[])?;
        }
        // Read at least once: a log that was truncated may have grown to the same end again.
        let mut has_read = false;
        while !has_read || self.end() != log.log().log_end_offset() {
            has_read = true;
            self.accepts(now, log.expired().missed_from(self.end()))?;
            let (end, epoch) = (self.end(), self.last_epoch());
            let change = match log.read_after(end, epoch, READ_CHUNK, Offset(i64::MAX)) {
                Ok(LogRead::Records(_)) if end == log.log().log_end_offset() => break,
                Ok(LogRead::Records(slice)) => {
                    let records = slice.read_to_vec();
                    let records = records.map_err(|error| {
                        StorageError::io("read", &from.partition_dir(log.log().partition()), error)
                    })?;
                    self.change(now, Change::Append, &records)?;
                    // Without progress the loop would never end.
                    if self.end() == end {
                        let got = end;
                        let expected = log.log().log_end_offset();
                        return Err(StorageError::OutOfOrder { expected, got });
                    }
                    continue;
                }
                Ok(LogRead::Diverging { epoch, end_offset }) => Change::Truncate(epoch, end_offset),
                Err(StorageError::OffsetOutOfRange { start, .. }) => Change::TruncateFully(start),
                Err(error) => return Err(error),
            };
            self.change(now, change, &[])?;
        }
        let own_start = self.log.advance_log_start(start)?;
        assert_eq!(own_start, start, "a future replica starts where the log that it replaces does");
        self.log.inherit_compacted_end(log)?;
        self.log.inherit_tiered_history(log)?;
        if let Some(job) = self.log.close(now)? {
            let upto = job.run()?;
            self.log.flushed(upto);
        }
        // Copy the quarantined `.log.aside` files too: the old partition directory is about to be
        // deleted, and they may hold the last copy of some records.
        log.log().copy_quarantined_to(self.log.log())?;
        from.replace_with_future(&self.dir, self.log.log(), &self.path, high_watermark)
    }
}

#[cfg(test)]
#[path = "future_log_tests.rs"]
mod tests;
