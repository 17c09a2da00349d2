//! Replacing a partition's log with its future replica in another log directory.

use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, Tick, TopicPartition};
use uuid::Uuid;

use super::layout::{read_text, write_atomically};
use super::{Checkpoint, LogDir, base64_uuid, parse_base64_uuid};
use crate::storage::names::{self, MOVED};
use crate::storage::{Disk, Log, StorageError};

/// Reads a partition directory's `ottla.moved` marker file: the id of the log directory whose
/// future replica was about to replace this log.
pub(in crate::storage) fn read_move_target(disk: &dyn Disk, partition_dir: &Path) -> Option<Uuid> {
    let text = read_text(disk, &partition_dir.join(MOVED), 64).ok()?;
    parse_base64_uuid(text.trim())
}

impl LogDir {
    /// Takes the future replicas that an earlier process left in this directory.
    #[must_use]
    pub fn take_futures(&self) -> Vec<(TopicPartition, PathBuf)> {
        std::mem::take(&mut *self.futures.lock())
    }

    /// Stores a future replica for the next call to [`take_futures`](Self::take_futures).
    pub fn keep_future(&self, partition: TopicPartition, path: PathBuf) {
        self.futures.lock().push((partition, path));
    }

    /// Discards a future replica: its directory is renamed now, and removed by the next job that
    /// `take_deletions` returns.
    ///
    /// # Errors
    /// Fails if the directory cannot be renamed.
    pub fn discard_future(
        &self,
        partition: &TopicPartition,
        path: &Path,
        unique: Uuid,
        now: Tick,
    ) -> Result<(), StorageError> {
        self.env.health.check()?;
        let to = self.path.join(names::delete_dir(partition, unique));
        let renamed = self.env.disk.rename(path, &to);
        renamed.map_err(|error| {
            self.env.health.handle_error(StorageError::io("rename", path, error))
        })?;
        self.deletions.lock().push((now.monotonic_ms, to));
        Ok(())
    }

    /// Replaces a partition's log in this directory with the future replica at `path` in `to`. The
    /// future replica must be complete, closed and synced, and neither log may be written to.
    /// Blocks on fsync.
    ///
    /// # Errors
    /// On failure the original log remains current.
    pub(in crate::storage) fn replace_with_future(
        &self,
        to: &Self,
        log: &Log,
        path: &Path,
        high_watermark: Option<Offset>,
    ) -> Result<(), StorageError> {
        let partition = log.partition();
        // Write the checkpoints of the target log directory first, because after a crash they apply
        // to the future replica as soon as it has been renamed.
        to.clear_stale_checkpoints(partition)?;
        to.update_log_checkpoints(log);
        to.update_checkpoint(Checkpoint::HighWatermark, partition, high_watermark);
        // The future replica may have copied some records before they were compacted.
        to.update_checkpoint(Checkpoint::Cleaner, partition, None);
        to.update_checkpoint(Checkpoint::DeleteHorizon, partition, None);
        let home = self.partition_dir(partition);
        let target = base64_uuid(to.meta.directory_id);
        let marked = to.write_checkpoints().and_then(|()| {
            self.env.health.check()?;
            let marked = write_atomically(&*self.env.disk, &home.join(MOVED), target.as_bytes());
            marked.map_err(|error| self.env.health.handle_error(error))
        });
        let moved = marked.and_then(|()| to.rename_future(path, partition));
        if moved.is_err() {
            to.checkpoints.lock().forget(partition);
            self.remove_move_marker(partition)?;
        }
        moved
    }

    /// Like [`Self::delete_log`], for a log that a future replica has replaced, and that its owner
    /// closes later.
    ///
    /// # Errors
    /// Fails if the directory cannot be renamed.
    pub fn delete_replaced_log(
        &self,
        log: &Log,
        unique: Uuid,
        now: Tick,
    ) -> Result<(), StorageError> {
        log.mark_dir_renamed();
        self.delete_unopened(log.partition(), log.config().file_delete_delay_ms, unique, now)
    }

    /// Durably renames a future replica to its partition's name.
    fn rename_future(&self, path: &Path, partition: &TopicPartition) -> Result<(), StorageError> {
        self.claim_name(partition)?;
        let target = self.partition_dir(partition);
        let renamed = self.env.disk.rename(path, &target);
        renamed.map_err(|error| {
            self.env.health.handle_error(StorageError::io("rename", path, error))
        })?;
        self.env.disk.sync_dir(&self.path).map_err(|error| {
            // Try to undo the rename. Ignore an error in doing so, because the sync failure is the
            // one to report.
            drop(self.env.disk.rename(&target, path));
            self.env.health.fail(StorageError::io("sync", &self.path, error))
        })
    }

    /// Removes the `ottla.moved` marker file after a failed move to another log directory, so that
    /// the log in this directory remains current. With the marker present, the next start might
    /// choose the future replica instead.
    fn remove_move_marker(&self, partition: &TopicPartition) -> Result<(), StorageError> {
        let home = self.partition_dir(partition);
        let mark = home.join(MOVED);
        let disk = &self.env.disk;
        let removed = disk.exists(&mark).and_then(|there| match there {
            true => disk.remove_file(&mark).and_then(|()| disk.sync_dir(&home)),
            false => Ok(()),
        });
        removed.map_err(|error| self.env.health.fail(StorageError::io("delete", &mark, error)))
    }
}

/// Completes moves of partitions between log directories that a crash interrupted: deletes each log
/// that a future replica in another of `dirs` has already replaced.
///
/// # Errors
/// Fails if a replaced log cannot be renamed.
pub fn complete_interrupted_moves(
    dirs: &mut [LogDir],
    now: Tick,
    mut unique: impl FnMut() -> Uuid,
) -> Result<(), StorageError> {
    let has = |dir: &LogDir, partition| dir.partitions.binary_search(partition).is_ok();
    let mut old = Vec::new();
    for (at, dir) in dirs.iter().enumerate() {
        for partition in &dir.partitions {
            let mut others = dirs.iter().filter(|it| it.path != dir.path && has(it, partition));
            let target = others
                .clone()
                .next()
                .and_then(|_| read_move_target(&*dir.env.disk, &dir.partition_dir(partition)));
            if others.any(|other| Some(other.meta.directory_id) == target) {
                old.push((at, partition.clone()));
            }
        }
    }
    for (at, partition) in old {
        let Some(dir) = dirs.get_mut(at) else { continue };
        let path = dir.path.display();
        tracing::info!(%partition, from = %path, "deleting a log replaced by its future replica");
        dir.delete_unopened(&partition, 0, unique(), now)?;
        dir.partitions.retain(|found| *found != partition);
    }
    Ok(())
}
