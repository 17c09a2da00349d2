//! The directories that a restore fills.
//!
//! `ottla.restoring` marks each of them from before its first change until all of them are durable.
//! A broker does not start on a marked directory, and the next restore resumes it. The marks are
//! removed one by one, so each lists the ids of all the log directories, one per line.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{Tick, TopicPartition};
use uuid::Uuid;

use super::resume::unchecked_name;
use super::{LOCK, LogDir, Owner, base64_uuid, create_dir_durably, layout};
use crate::storage::error::exists;
use crate::storage::{DirEntry, Disk, StartupConflict, StorageError};

const MARK: &str = "ottla.restoring";
/// The size limit, in bytes, for reading a mark.
const MAX_MARK: usize = 1 << 20;

/// Fails if a restore has begun in `dir` and has not finished.
pub(in crate::storage) fn check_not_restoring(
    disk: &dyn Disk,
    dir: &Path,
) -> Result<(), StartupConflict> {
    // An unreadable directory is reported when it is opened.
    match disk.exists(&dir.join(MARK)) {
        Ok(true) => Err(StartupConflict::UnfinishedRestore { dir: dir.to_owned() }),
        _ => Ok(()),
    }
}

/// The directories of a node that is to be restored. All methods block.
#[derive(Clone, Debug)]
pub struct RestoreTarget {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// `log.dirs`.
    pub log_dirs: Vec<PathBuf>,
    /// The directory for the metadata log, which may be one of them.
    pub metadata_dir: PathBuf,
}

impl RestoreTarget {
    /// All directories. One that is only for the metadata has no id, so it comes last.
    fn dirs(&self) -> impl Iterator<Item = &PathBuf> {
        let separate = Some(&self.metadata_dir).filter(|dir| !self.log_dirs.contains(dir));
        self.log_dirs.iter().chain(separate)
    }

    /// What `dir` holds beyond the contents of a new volume, and the file of macOS's Finder.
    fn contents(&self, dir: &Path) -> Result<Vec<DirEntry>, StorageError> {
        let mut entries = match self.disk.list(dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| StorageError::io("list", dir, error))?,
        };
        entries.retain(|entry| {
            ![LOCK, "lost+found", ".DS_Store"].contains(&entry.name.as_str())
                && (entry.is_dir || !entry.name.starts_with(MARK))
                && !self.dirs().any(|other| other.starts_with(dir.join(&entry.name)))
        });
        Ok(entries)
    }

    /// Checks that every directory is empty, or was left by an unfinished restore.
    ///
    /// # Errors
    /// A directory is used, unreadable or not mounted.
    pub fn check(&self) -> Result<(), StorageError> {
        let disk = &*self.disk;
        let marks = self.dirs().map(|dir| layout::read_text(disk, &dir.join(MARK), MAX_MARK));
        let listed = marks.collect::<Result<String, _>>()?;
        for dir in self.dirs().cloned() {
            if let Some(mount) = disk.awaits_mount(&dir) {
                return Err(StartupConflict::Unmounted { dir, mount }.into());
            }
            if exists(disk, &dir.join(MARK))? || self.contents(&dir)?.is_empty() {
                continue;
            }
            let id = LogDir::peek(disk, &dir)?.map(|meta| base64_uuid(meta.directory_id));
            if !listed.lines().any(|line| Some(line) == id.as_deref()) {
                return Err(StartupConflict::RestoreIntoUsed { dir, has_data: id.is_some() }.into());
            }
        }
        Ok(())
    }

    /// Marks and empties the directories, and opens the log directories. The logs of the `wanted`
    /// partitions stay, for [`LogDir::unchecked_log`].
    ///
    /// # Errors
    /// A directory fails the [check](Self::check), is locked, or cannot be written.
    pub fn begin(
        &self,
        owner: &Owner,
        wanted: &[TopicPartition],
        new_id: impl Fn() -> Uuid,
        now: Tick,
    ) -> Result<Vec<LogDir>, StorageError> {
        let disk = &*self.disk;
        let mut locks = Vec::new();
        for dir in self.dirs() {
            let lock = create_dir_durably(disk, dir).and_then(|()| disk.lock(&dir.join(LOCK)));
            let lock = lock.map_err(|error| StorageError::io("create directory", dir, error))?;
            locks.push(lock.ok_or_else(|| StorageError::Locked { dir: dir.clone() })?);
        }
        self.check()?;
        let ids: Vec<Uuid> = self.log_dirs.iter().map(|_| new_id()).collect();
        let mark: String = ids.iter().map(|id| base64_uuid(*id) + "\n").collect();
        // In this order, a directory that has lost its mark gets one before its id is unlisted.
        for dir in self.dirs() {
            layout::write_atomically(disk, &dir.join(MARK), mark.as_bytes())?;
            self.clear(dir, if self.log_dirs.contains(dir) { wanted } else { &[] })?;
        }
        drop(locks);
        let dirs = self.log_dirs.iter().zip(ids);
        dirs.map(|(dir, id)| LogDir::open(Arc::clone(&self.disk), dir, owner, id, now)).collect()
    }

    /// Empties `dir`, except for the logs of the `wanted` partitions, which become unchecked.
    fn clear(&self, dir: &Path, wanted: &[TopicPartition]) -> Result<(), StorageError> {
        let disk = &*self.disk;
        let new_names: BTreeMap<_, _> =
            wanted.iter().map(|it| (it.dir_name(), unchecked_name(it))).collect();
        let unchecked: BTreeSet<_> = new_names.values().collect();
        for entry in self.contents(dir)? {
            let path = dir.join(&entry.name);
            let cleared = match new_names.get(&entry.name).map(|name| dir.join(name)) {
                _ if !entry.is_dir => disk.remove_file(&path),
                None if unchecked.contains(&entry.name) => Ok(()),
                Some(new_path) if !exists(disk, &new_path)? => disk.rename(&path, &new_path),
                _ => disk.remove_dir_all(&path),
            };
            cleared.map_err(|error| StorageError::io("delete", &path, error))?;
        }
        Ok(())
    }

    /// Removes the marks. Everything else must be durable.
    ///
    /// # Errors
    /// A directory cannot be written.
    pub fn finish(&self) -> Result<(), StorageError> {
        self.dirs().try_for_each(|dir| {
            let mark = dir.join(MARK);
            let removed = self.disk.remove_file(&mark).and_then(|()| self.disk.sync_dir(dir));
            removed.map_err(|error| StorageError::io("delete", &mark, error))
        })
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::storage::ScratchDisk;

    #[test]
    #[expect(clippy::disallowed_methods, reason = "the test edits files behind the disk's back")]
    fn only_the_directories_of_an_unfinished_restore_are_emptied() {
        let root = tempfile::tempdir().unwrap();
        let [first, second] = ["a", "b"].map(|name| root.path().join(name));
        let target = RestoreTarget {
            disk: Arc::new(ScratchDisk),
            log_dirs: vec![first.clone(), second.clone()],
            metadata_dir: first.clone(),
        };
        let owner = Owner { node_id: 1, cluster_id: base64_uuid(Uuid::max()) };
        let next_id = Cell::new(1_000);
        let new_id = || Uuid::from_u128(next_id.replace(next_id.get() + 1));
        let begin = || target.begin(&owner, &[], new_id, Tick::default()).map(drop);
        let file = first.join("records");
        std::fs::create_dir(&first).unwrap();
        std::fs::write(first.join(".DS_Store"), "").unwrap();

        // This restore ends between the removals of its two marks.
        begin().unwrap();
        std::fs::write(&file, "").unwrap();
        std::fs::remove_file(first.join(MARK)).unwrap();
        assert!(check_not_restoring(&ScratchDisk, &second).is_err());
        begin().unwrap();
        assert!(!file.exists());

        std::fs::write(&file, "").unwrap();
        target.finish().unwrap();
        assert!(begin().is_err());
        std::fs::write(second.join(MARK), base64_uuid(new_id())).unwrap();
        assert!(begin().is_err(), "another restore's mark says nothing about the first directory");
        assert!(file.exists());
    }
}
