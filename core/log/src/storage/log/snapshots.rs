//! A partition's auxiliary files: producer state snapshots (`%020d.snapshot`, opaque bytes here),
//! leader epochs and the topic id.

use std::io::{self, IoSlice};
use std::path::PathBuf;

use ottla_wire::base::Offset;

use super::{Log, SegmentInfo, SegmentSnapshot};
use crate::storage::bad_sectors::read_derived;
use crate::storage::dir::{self, EpochStart};
use crate::storage::expired::Removals;
use crate::storage::names::{self, segment_file};
use crate::storage::{OpenMode, StorageError};

/// The largest snapshot that is read back: some 900,000 producers.
const MAX_SNAPSHOT: usize = 64 << 20;

impl SegmentSnapshot {
    /// Reads the producer snapshot at the base offset of `segment`; `None` if there is none.
    pub(crate) fn producers_before(
        &self,
        segment: &SegmentInfo,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let location = self.location();
        let path = location.path(segment.base_offset, names::SNAPSHOT);
        read_derived(location.disk, &path, MAX_SNAPSHOT)
    }
}

impl Log {
    /// Writes the snapshot of the state before `offset`, replacing an existing one.
    ///
    /// The file is not synced: the checksum detects a torn snapshot, and an older snapshot plus a
    /// longer replay gives the same state.
    pub(crate) fn write_snapshot(
        &self,
        offset: Offset,
        content: &[u8],
    ) -> Result<(), StorageError> {
        self.env.health.check()?;
        let path = self.snapshot_path(offset);
        let written = self
            .env
            .disk
            .open(&path, OpenMode::Truncate)
            .and_then(|file| file.write_at(&[IoSlice::new(content)], 0));
        self.poison(written.map_err(|error| StorageError::io("write", &path, error)))
    }

    /// Reads the snapshot at `offset`; `None` if there is none.
    pub(crate) fn read_snapshot(&self, offset: Offset) -> Result<Option<Vec<u8>>, StorageError> {
        read_derived(&*self.env.disk, &self.snapshot_path(offset), MAX_SNAPSHOT)
    }

    /// Deletes the snapshot at `offset`, if there is one.
    pub(crate) fn delete_snapshot(&self, offset: Offset) -> Result<(), StorageError> {
        let path = self.snapshot_path(offset);
        match self.env.disk.remove_file(&path) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => {
                self.poison(Err(StorageError::io("delete", &path, error)))
            }
            _ => Ok(()),
        }
    }

    /// Marks the snapshot at `offset` as unsynced, so that the next [`FlushJob`] syncs it even if
    /// there is nothing else to flush.
    ///
    /// [`FlushJob`]: crate::storage::FlushJob
    pub(crate) fn snapshot_unsynced(&mut self, offset: Offset) {
        self.flush.replaced(segment_file(offset, names::SNAPSHOT));
        self.flush.sealed();
    }

    /// Makes the next flush sync the deletion of a snapshot whose records were truncated. If a
    /// power loss brought it back, it could pass for a snapshot of the records that replace them.
    pub(crate) fn snapshot_deletion_unsynced(&mut self) {
        self.flush.entries_changed();
    }

    /// Replaces the partition's leader epoch checkpoint. The next [`FlushJob`] makes it durable; if
    /// it is lost before that, recovery rebuilds it from the scanned batches.
    ///
    /// [`FlushJob`]: crate::storage::FlushJob
    pub(crate) fn write_leader_epochs(
        &mut self,
        epochs: &[EpochStart],
    ) -> Result<(), StorageError> {
        self.env.health.check()?;
        let written = dir::write_leader_epochs(&*self.env.disk, &self.dir, epochs);
        self.flush.replaced(names::LEADER_EPOCH_CHECKPOINT);
        self.poison(written)
    }

    /// Removes the leader epoch checkpoint, which needs neither space nor a file descriptor.
    pub(crate) fn delete_leader_epochs(&mut self) -> Result<(), StorageError> {
        let removed = super::leftovers::remove(self.parts().0, names::LEADER_EPOCH_CHECKPOINT);
        self.poison(removed)
    }

    /// Marks the leader epoch checkpoint as unsynced, because an earlier process wrote it and it
    /// may not be durable. The next [`FlushJob`] syncs it.
    ///
    /// [`FlushJob`]: crate::storage::FlushJob
    pub(crate) fn leader_epochs_unsynced(&mut self) {
        self.flush.replaced(names::LEADER_EPOCH_CHECKPOINT);
    }

    /// Durably replaces the record of what compaction has removed.
    pub(crate) fn write_removals(&self, removals: Removals) -> Result<(), StorageError> {
        self.env.health.check()?;
        self.poison(removals.storable(&self.config).write(&*self.env.disk, &self.dir))
    }

    /// Replaces a small file whose loss is safe, and leaves its sync to the next flush. A transient
    /// failure counts as such a loss.
    pub(crate) fn write_hint(
        &mut self,
        name: &'static str,
        text: &str,
    ) -> Result<(), StorageError> {
        self.env.health.check()?;
        let written = dir::write_unsynced(&*self.env.disk, &self.dir.join(name), text.as_bytes());
        if written.is_ok() {
            self.flush.replaced(name);
            self.flush.sealed();
        }
        self.poison(written).or_else(StorageError::ignore_if_transient)
    }

    /// Reads the record of what compaction has removed; `None` if it is missing or malformed.
    pub(crate) fn read_removals(&self) -> Result<Option<Removals>, StorageError> {
        Removals::read(&*self.env.disk, &self.dir)
    }

    fn snapshot_path(&self, offset: Offset) -> PathBuf {
        self.dir.join(segment_file(offset, names::SNAPSHOT))
    }

    /// The path of the `.log` file of the segment at `base`.
    pub(super) fn segment_path(&self, base: Offset) -> PathBuf {
        self.dir.join(segment_file(base, names::LOG))
    }
}
