//! The copy itself: a log in a directory of its own, which follows another log.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset, Tick, TopicId, TopicPartition};
use uuid::Uuid;

use super::Change;
use crate::storage::{
    LogConfig, LogDir, LogRead, LogState, OpenLog, PartitionLog, PartitionLogRules,
    RecoveryProgress, StorageError, names, read_partition_metadata, write_partition_metadata,
};

/// So much is read at a time when the copy takes the log's place.
const PIECE: u32 = 1 << 20;

/// A copy of a partition's log, in another log directory. All of its work blocks.
#[derive(Debug)]
pub struct LogCopy {
    log: PartitionLog,
    path: PathBuf,
    dir: Arc<LogDir>,
}

impl LogCopy {
    /// Begins a copy in `dir`; or goes on with the one in `found`, unless it is another topic's.
    ///
    /// # Errors
    /// When the directory fails.
    pub fn open(
        dir: &Arc<LogDir>,
        (partition, topic_id): (&TopicPartition, TopicId),
        (config, rules): (Arc<LogConfig>, PartitionLogRules),
        found: Option<PathBuf>,
        (now, unique): (Tick, Uuid),
    ) -> Result<Self, StorageError> {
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
            // left behind by a topic of the same name, where the copy is to go
            dir.set_aside(partition, Uuid::from_u128(unique.as_u128() ^ 2))?;
        }
        let is_new = found.is_none();
        let fresh = || dir.path().join(names::future_dir(partition, unique));
        let path = found.unwrap_or_else(fresh);
        let open = OpenLog {
            env: dir.env().clone(),
            dir: &path,
            partition: partition.clone(),
            config,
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
        Ok(Self { log, path, dir: Arc::clone(dir) })
    }

    /// Where it ends.
    #[must_use]
    pub fn end(&self) -> Offset {
        self.log.log().log_end_offset()
    }

    /// The epoch of its last record; -1 if it has none.
    #[must_use]
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.log.last_epoch().unwrap_or(LeaderEpoch::NONE)
    }

    /// Its bytes.
    #[must_use]
    pub fn bytes(&self) -> u64 {
        self.log.log().size_in_bytes()
    }

    /// The directory that it lies in, below its log directory.
    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Does what follows from a read of the log, whose `records` are those behind the copy's end.
    ///
    /// # Errors
    /// When the directory fails, or has no room, or the records are damaged.
    pub fn change(
        &mut self,
        now: Tick,
        change: Change,
        records: &[u8],
    ) -> Result<(), StorageError> {
        match change {
            Change::Append => self.append(now, records),
            Change::Cut(epoch, end) => {
                let common = self.log.common_end(epoch, end);
                self.log.truncate_in(&self.dir, now, common).map(drop)
            }
            Change::Restart(start) => self.log.restart_at(&self.dir, now, start),
        }
    }

    fn append(&mut self, now: Tick, records: &[u8]) -> Result<(), StorageError> {
        if let Some(at) = self.log.begins_inside(records) {
            self.log.restart_at(&self.dir, now, at)?;
        }
        let done = self.log.append_as_follower(now, records)?;
        match done.damage {
            None => Ok(()),
            Some(damage) => {
                let source = std::io::Error::new(std::io::ErrorKind::InvalidData, damage);
                Err(StorageError::Io { action: "copy to", path: self.path.clone(), source })
            }
        }
    }

    /// Brings what it has to its disk.
    ///
    /// # Errors
    /// When that fails; the directory is offline then.
    pub fn sync(&mut self, now: Tick) -> Result<(), StorageError> {
        if let Some(job) = self.log.take_flush_job(now)? {
            let upto = job.run()?;
            self.log.flushed(upto);
        }
        Ok(())
    }

    /// Gives it up.
    ///
    /// # Errors
    /// When its directory cannot be renamed.
    pub fn discard(self, now: Tick, unique: Uuid) -> Result<(), StorageError> {
        let Self { log, path, dir } = self;
        let partition = log.log().partition().clone();
        drop(log);
        dir.discard_future(&partition, &path, unique, now)
    }

    /// Takes over what is left of `log`, which lies in `from`, and then its place. Nobody appends
    /// meanwhile. The partition's log is then the one in the copy's log directory, to be opened
    /// there, and the old one is to be deleted.
    ///
    /// # Errors
    /// When one of the directories fails; the log is then what it was.
    pub fn take_place(
        mut self,
        log: &mut PartitionLog,
        from: &LogDir,
        high_watermark: Option<Offset>,
        now: Tick,
    ) -> Result<(), StorageError> {
        while self.end() != log.log().log_end_offset() {
            let (end, epoch) = (self.end(), self.last_epoch());
            let change = match log.read_after(end, epoch, PIECE, Offset(i64::MAX)) {
                Ok(LogRead::Records(slice)) => {
                    let records = slice.read_to_vec();
                    let records = records.map_err(|error| {
                        StorageError::io("read", &from.partition_dir(log.log().partition()), error)
                    })?;
                    self.change(now, Change::Append, &records)?;
                    // what does not grow does not get there
                    if self.end() == end {
                        let got = end;
                        let expected = log.log().log_end_offset();
                        return Err(StorageError::OutOfOrder { expected, got });
                    }
                    continue;
                }
                Ok(LogRead::Diverging { epoch, end_offset }) => Change::Cut(epoch, end_offset),
                Err(StorageError::OffsetOutOfRange { start, .. }) => Change::Restart(start),
                Err(error) => return Err(error),
            };
            self.change(now, change, &[])?;
        }
        self.log.advance_log_start(log.log().log_start_offset())?;
        if let Some(job) = self.log.close(now)? {
            let upto = job.run()?;
            self.log.flushed(upto);
        }
        from.hand_over(&self.dir, (self.log.log(), &self.path), high_watermark)
    }
}

#[cfg(test)]
#[path = "copy_tests.rs"]
mod tests;
