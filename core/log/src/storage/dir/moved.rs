//! A partition's log whose copy in another log directory takes its place.

use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, Tick, TopicPartition};
use uuid::Uuid;

use super::layout::{read_text, write_atomically};
use super::{Checkpoint, LogDir, base64_uuid, parse_base64_uuid};
use crate::storage::names::{self, MOVED};
use crate::storage::{Disk, Log, StorageError};

/// The log directory in which a copy was about to take the place of a partition's log.
pub(in crate::storage) fn where_to(disk: &dyn Disk, partition_dir: &Path) -> Option<Uuid> {
    let text = read_text(disk, &partition_dir.join(MOVED), 64).ok()?;
    parse_base64_uuid(text.trim())
}

impl LogDir {
    /// The copies that an earlier process was making in this directory, once.
    #[must_use]
    pub fn take_futures(&self) -> Vec<(TopicPartition, PathBuf)> {
        std::mem::take(&mut *self.futures.lock())
    }

    /// Keeps a copy for the next time that [`take_futures`](Self::take_futures) is asked.
    pub fn keep_future(&self, partition: TopicPartition, path: PathBuf) {
        self.futures.lock().push((partition, path));
    }

    /// Gives a copy up: its directory is renamed, and removed with the next deletions.
    ///
    /// # Errors
    /// When it cannot be renamed.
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
        renamed.map_err(|error| self.env.health.judge(StorageError::io("rename", path, error)))?;
        self.deletions.lock().push((now.monotonic_ms, to));
        Ok(())
    }

    /// Lets the copy in `path`, a directory of `to`, take the place of a partition's log in this
    /// one. The copy is whole, closed and on its disk, and nobody writes to either. Blocks on
    /// syncs.
    ///
    /// # Errors
    /// When it cannot; the log is then what it was.
    pub(in crate::storage) fn hand_over(
        &self,
        to: &Self,
        copy: (&Log, &Path),
        high_watermark: Option<Offset>,
    ) -> Result<(), StorageError> {
        let (log, path) = copy;
        let partition = log.partition();
        // what they say counts from the moment when the copy has its name
        to.begin_anew(partition)?;
        to.note_log(log);
        to.note(Checkpoint::HighWatermark, partition, high_watermark);
        let home = self.partition_dir(partition);
        let target = base64_uuid(to.meta.directory_id);
        let marked = to.write_checkpoints().and_then(|()| {
            self.env.health.check()?;
            let marked = write_atomically(&*self.env.disk, &home.join(MOVED), target.as_bytes());
            marked.map_err(|error| self.env.health.judge(error))
        });
        let moved = marked.and_then(|()| to.take_in(path, partition));
        if moved.is_err() {
            Checkpoint::ALL.into_iter().for_each(|which| to.note(which, partition, None));
            self.unmark(partition)?;
        }
        moved
    }

    /// Gives a copy the name of its partition, durably.
    fn take_in(&self, path: &Path, partition: &TopicPartition) -> Result<(), StorageError> {
        let place = self.partition_dir(partition);
        let renamed = self.env.disk.rename(path, &place);
        renamed.map_err(|error| self.env.health.judge(StorageError::io("rename", path, error)))?;
        self.env.disk.sync_dir(&self.path).map_err(|error| {
            // what is said of the failure matters more than whether this helps
            drop(self.env.disk.rename(&place, path));
            self.env.health.fail(StorageError::io("sync", &self.path, error))
        })
    }

    /// A partition's log in this directory is the one that counts, whatever was planned. Were the
    /// mark still there at the next start, the copy might be taken for it.
    fn unmark(&self, partition: &TopicPartition) -> Result<(), StorageError> {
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

/// Finishes what a process that ended was about to do: where the copy of a log has taken its place
/// in another of these directories, the log itself goes.
///
/// # Errors
/// When it cannot be renamed.
pub fn settle_moves(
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
                .and_then(|_| where_to(&*dir.env.disk, &dir.partition_dir(partition)));
            if others.any(|other| Some(other.meta.directory_id) == target) {
                old.push((at, partition.clone()));
            }
        }
    }
    for (at, partition) in old {
        let Some(dir) = dirs.get_mut(at) else { continue };
        let path = dir.path.display();
        tracing::info!(%partition, from = %path, "its copy in another log directory counts");
        dir.delete_unopened(&partition, 0, unique(), now)?;
        dir.partitions.retain(|found| *found != partition);
    }
    Ok(())
}
