//! Tells a remounted log directory from a restored snapshot, if the metadata log is elsewhere.
//!
//! The metadata log gives a broker's logs their age in an election. That is wrong for a snapshot of
//! another volume, which may bring back truncated records. So the directory has a generation that
//! rises with each truncation and each checkpoint, and the metadata directory keeps a copy of it.
//! The directory's own file is written first, so only a rollback leaves it behind the copy.
//!
//! ```text
//! kteH49QzS3qKPk6pUjnFVA 00000000000000004711      incarnation id, and generation
//! ```

use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use uuid::Uuid;

use super::{LogDir, base64_uuid, layout, parse_base64_uuid};
use crate::storage::{Disk, StorageError};

const FILE: &str = "ottla.generation";
/// The size limit, in bytes, for reading the file.
const MAX_FILE: usize = 1 << 10;

/// How a log directory compares with the copy of its generation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Age {
    /// One of the files is missing, or is from another run.
    Unknown,
    /// No truncation that the metadata directory has seen is undone.
    Current,
    /// The directory is a snapshot.
    RolledBack,
}

/// The generation of a log directory that does not hold the metadata log.
#[derive(Debug)]
pub(super) struct Generation {
    /// The disk without this directory's reserve, which would be of no use to another volume.
    disk: Arc<dyn Disk>,
    own: PathBuf,
    copy: PathBuf,
    /// The number that this process has last written. It is locked while the files are written.
    number: Mutex<u64>,
}

impl Generation {
    pub(super) fn new(
        disk: &Arc<dyn Disk>,
        dir: &Path,
        directory_id: Uuid,
        metadata_dir: &Path,
    ) -> Self {
        let copy = metadata_dir.join(format!("{FILE}.{}", base64_uuid(directory_id)));
        Self { disk: Arc::clone(disk), own: dir.join(FILE), copy, number: Mutex::new(0) }
    }

    /// Compares the numbers that the process `incarnation` has left.
    pub(super) fn age(&self, incarnation: Uuid) -> Age {
        let read = |path| {
            let text = layout::read_text(&*self.disk, path, MAX_FILE).ok()?;
            let (id, number) = text.strip_suffix('\n')?.split_once(' ')?;
            number.parse::<u64>().ok().filter(|_| parse_base64_uuid(id) == Some(incarnation))
        };
        match read(&self.own).zip(read(&self.copy)) {
            None => Age::Unknown,
            Some((own, copy)) if own < copy => Age::RolledBack,
            Some(_) => Age::Current,
        }
    }
}

impl LogDir {
    /// Raises the generation, once this process has registered. Blocks on fsync.
    pub(super) fn advance_generation(&self) -> Result<(), StorageError> {
        let Some((generation, id)) = self.generation.as_ref().zip(self.incarnation.get()) else {
            return Ok(());
        };
        let mut number = generation.number.lock();
        *number += 1;
        let text = format!("{} {:020}\n", base64_uuid(*id), *number);
        let write = |path: &Path| match *number {
            1 => layout::write_atomically(&*generation.disk, path, text.as_bytes()),
            _ => layout::overwrite(&*generation.disk, path, &text),
        };
        if let Err(error) = write(&generation.own) {
            return self.env.health.handle_error(error).ignore_if_transient();
        }
        // A failure of the metadata directory must not take this one offline.
        if let Err(error) = write(&generation.copy) {
            tracing::warn!(%error, "cannot copy the generation of a log directory");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use ottla_metadata::LogCondition::{self, Incomplete, MaybeRestored, Restored};
    use ottla_wire::base::{Offset, Tick, TopicPartition};

    use super::*;
    use crate::storage::crash::{CrashDisk, Fault, Survival};
    use crate::storage::dir::create_dir_durably;
    use crate::storage::{Checkpoint, Log, Owner, TruncationReason};

    fn open(disk: &CrashDisk) -> LogDir {
        let owner = Owner { node_id: 1, cluster_id: "_kEcQe8aRgTnBkpKyQG8VQ".to_owned() };
        let (data, metadata, id) = (Path::new("/data"), Path::new("/metadata"), Uuid::from_u128(1));
        create_dir_durably(disk, metadata).unwrap();
        LogDir::open_with_metadata_dir(
            Arc::new(disk.clone()),
            data,
            metadata,
            &owner,
            id,
            Tick::at(0),
        )
        .unwrap()
    }

    fn registered(disk: &CrashDisk) -> LogDir {
        let dir = open(disk);
        dir.record_incarnation(Uuid::from_u128(7)).unwrap();
        dir
    }

    fn partition() -> TopicPartition {
        TopicPartition::new("t", 0)
    }

    fn new_log(dir: &LogDir) -> Log {
        let path = dir.partition_dir(&partition());
        Log::create(dir.env().clone(), &path, partition(), Arc::default(), Tick::at(0)).unwrap()
    }

    fn truncate(dir: &LogDir) -> Result<(), StorageError> {
        dir.truncate_fully(
            &mut new_log(dir),
            Tick::at(0),
            Offset(5),
            TruncationReason::Diverged.into(),
        )
    }

    fn replace_log(dir: &LogDir) -> Result<(), StorageError> {
        dir.delete_log(new_log(dir), Uuid::nil(), Tick::at(0))?;
        dir.clear_stale_checkpoints(&partition())
    }

    fn checkpoint(dir: &LogDir) -> Result<(), StorageError> {
        dir.update_checkpoint(Checkpoint::HighWatermark, &partition(), Some(Offset(5)));
        dir.write_checkpoints()
    }

    /// The condition of the logs after a remount, and after a reboot.
    fn conditions(disk: &CrashDisk) -> [LogCondition; 2] {
        let disks =
            [disk.copy(Survival::Written).remount(Survival::Synced), disk.copy(Survival::Synced)];
        disks.map(|disk| open(&disk).trust().condition)
    }

    #[test]
    fn a_snapshot_that_undoes_a_change_is_told_from_a_remount_or_a_power_loss() {
        for change in [truncate, replace_log, checkpoint] {
            let disk = CrashDisk::new();
            let dir = registered(&disk);
            let snapshot = disk.copy(Survival::Written);
            change(&dir).unwrap();
            assert_eq!(conditions(&disk), [Incomplete; 2]);
            let copy = &dir.generation.as_ref().unwrap().copy;
            layout::write_atomically(&snapshot, copy, &disk.content(copy).unwrap()).unwrap();
            assert_eq!(conditions(&snapshot), [Restored; 2]);
        }
    }

    #[test]
    fn no_crash_during_a_checkpoint_looks_like_a_rollback() {
        for call in 0.. {
            let disk = CrashDisk::new();
            let dir = registered(&disk);
            let failed_call = disk.calls() + call;
            disk.fault_at(failed_call, Fault::PowerLoss);
            drop(checkpoint(&dir));
            assert_eq!(conditions(&disk), [Incomplete; 2], "call {call}");
            if disk.calls() <= failed_call {
                break;
            }
        }
    }

    #[test]
    fn the_generation_says_nothing_about_a_run_that_has_not_kept_it() {
        let disk = CrashDisk::new();
        let mut dir = registered(&disk);
        (dir.generation, dir.incarnation) = Default::default();
        dir.record_incarnation(Uuid::from_u128(8)).unwrap();
        assert_eq!(conditions(&disk), [MaybeRestored, Incomplete]);
    }
}
