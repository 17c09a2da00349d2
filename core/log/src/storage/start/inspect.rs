//! The read-only inspection on which the startup decision is based.

use std::cell::LazyCell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ottla_wire::base::{BrokerId, LeaderEpoch};

use super::{
    DirInventory, FoundLog, ImportHints, Inventory, StartupConflict, StartupSettings,
    choose_metadata_dir, read_dir_locations,
};
use crate::partition::decode_snapshot;
use crate::storage::dir::{
    CLEAN_SHUTDOWN, LOCK, check_not_restoring, has_segments, read_checkpoint, read_move_target,
    read_topic_ids,
};
use crate::storage::error::exists;
use crate::storage::metadata::read_metadata;
use crate::storage::names::{self, DirKind, FileKind, METADATA_LOG_DIR};
use crate::storage::segment::Walk;
use crate::storage::{
    Checkpoint, DirEntry, DirOrigin, Disk, LogDir, MetadataScan, OpenMode, StorageError,
    read_leader_epochs, read_partition_metadata, read_topic_id_mark,
};

/// The file that identifies a log directory.
const META: &str = "meta.properties";
/// The largest producer state snapshot that is read.
const MAX_SNAPSHOT: usize = 256 << 20;

/// Inspects the log directories and the metadata log.
///
/// # Errors
/// Fails if another process has a directory open, the metadata cannot be found or read, or a
/// directory is listed twice.
pub fn inspect(disk: &dyn Disk, settings: &StartupSettings) -> Result<Inventory, StorageError> {
    inspect_dirs(disk, settings, true)
}

/// Like [`inspect`], but also while another process has the directories open.
///
/// # Errors
/// Fails if the metadata cannot be found or read, or a directory is listed twice.
pub fn inspect_in_use(
    disk: &dyn Disk,
    settings: &StartupSettings,
) -> Result<Inventory, StorageError> {
    inspect_dirs(disk, settings, false)
}

fn inspect_dirs(
    disk: &dyn Disk,
    settings: &StartupSettings,
    tests_locks: bool,
) -> Result<Inventory, StorageError> {
    for path in settings.log_dirs.iter().chain(&settings.metadata_dir) {
        check_not_restoring(disk, path)?;
    }
    let mut dirs = Vec::new();
    for path in &settings.log_dirs {
        dirs.push(dir(disk, path, settings, tests_locks)?);
    }
    let metadata_dir = choose_metadata_dir(settings, &dirs, &|dir| has_metadata(disk, dir));
    let metadata_dir = metadata_dir.map_err(|refusal| describe(disk, &dirs, refusal))?;
    let was_closed = dirs.iter().any(|dir| dir.path == metadata_dir && dir.was_closed);
    let metadata = inspect_metadata(disk, &metadata_dir, was_closed)?;
    let files = disk.list(&metadata_dir.join(METADATA_LOG_DIR)).unwrap_or_default();
    let has_snapshot = files.iter().any(|file| file.name.ends_with(".checkpoint"));
    let mut seen =
        Inventory { dirs, metadata_dir, metadata, has_snapshot, dir_locations: Vec::new() };
    for dir in &seen.dirs {
        for note in read_dir_locations(disk, &dir.path) {
            if !seen.dir_locations.iter().any(|known| known.id == note.id) {
                seen.dir_locations.push(note);
            }
        }
    }
    drop_dirs_without_log(disk, BrokerId(settings.node_id), &mut seen);
    drop_moved_logs(disk, &mut seen);
    Ok(seen)
}

/// Reads the metadata log in `dir`, if there is one.
///
/// # Errors
/// Fails if the log cannot be read.
pub(crate) fn inspect_metadata(
    disk: &dyn Disk,
    dir: &Path,
    was_closed: bool,
) -> Result<Option<MetadataScan>, StorageError> {
    read_metadata(disk, &dir.join(METADATA_LOG_DIR), was_closed)
}

fn has_metadata(disk: &dyn Disk, dir: &Path) -> bool {
    let entries = disk.list(&dir.join(METADATA_LOG_DIR)).unwrap_or_default();
    entries.iter().any(|entry| {
        matches!(names::classify(&entry.name), FileKind::Log(_))
            || entry.name.ends_with(".checkpoint")
            || entry.name == "quorum-state"
    })
}

/// Adds each metadata log's topic count to a conflict between several of them.
fn describe(disk: &dyn Disk, dirs: &[DirInventory], refusal: StartupConflict) -> StorageError {
    let StartupConflict::TwoMetadata { found } = refusal else { return refusal.into() };
    let topics = |path: &PathBuf| {
        let was_closed = dirs.iter().any(|dir| dir.path == *path && dir.was_closed);
        let seen = inspect_metadata(disk, path, was_closed).ok().flatten();
        seen.map_or(0, |seen| seen.image.topic_count())
    };
    let found = found.into_iter().map(|(path, _)| (path.clone(), topics(&path))).collect();
    StartupConflict::TwoMetadata { found }.into()
}

fn dir(
    disk: &dyn Disk,
    path: &Path,
    settings: &StartupSettings,
    tests_lock: bool,
) -> Result<DirInventory, StorageError> {
    let mut seen = DirInventory {
        path: path.to_owned(),
        real: disk.real_path(path).unwrap_or_else(|_| path.to_owned()),
        mounted_at: disk.mounted_at(path),
        ..DirInventory::default()
    };
    let unusable = |error: &dyn std::fmt::Display| Some(error.to_string());
    match disk.stat(path) {
        Ok(None) => {
            seen.nearby_log_dir = find_nearby_log_dir(disk, path, &[], settings);
            seen.awaits_mount = disk.awaits_mount(path);
            return Ok(seen);
        }
        Ok(Some(_)) => seen.exists = true,
        Err(error) => {
            seen.unusable = unusable(&error);
            return Ok(seen);
        }
    }
    let entries = match disk.list(path) {
        Ok(entries) => entries,
        Err(error) => {
            seen.unusable = unusable(&error);
            return Ok(seen);
        }
    };
    if tests_lock && entries.iter().any(|entry| entry.name == LOCK) {
        match disk.lock(&path.join(LOCK)) {
            Ok(Some(_)) => {}
            Ok(None) => return Err(StorageError::Locked { dir: path.to_owned() }),
            Err(error) => seen.unusable = unusable(&error),
        }
    }
    match LogDir::peek(disk, path) {
        Ok(meta) => seen.meta = meta,
        Err(error @ StorageError::Io { .. }) => seen.unusable = unusable(&error),
        Err(error) => return Err(error),
    }
    seen.origin = DirOrigin::of(disk, path);
    seen.was_closed = entries.iter().any(|entry| entry.name == CLEAN_SHUTDOWN);
    seen.has_metadata = has_metadata(disk, path);
    for entry in entries.iter().filter(|entry| entry.is_dir) {
        if let DirKind::Partition(partition) = names::classify_dir(&entry.name) {
            let log = path.join(&entry.name);
            let id = read_partition_metadata(disk, &log).unwrap_or_default();
            seen.partitions.insert(partition, id.or_else(|| read_topic_id_mark(disk, &log)));
        }
    }
    // A malformed checkpoint is ignored, as it is when the directory is opened.
    seen.checkpointed = read_checkpoint(disk, path, Checkpoint::RecoveryPoint).unwrap_or_default();
    seen.checkpointed_topics = read_topic_ids(disk, path, &seen.checkpointed);
    check_linked_logs(disk, &seen, &entries)?;
    if seen.meta.is_none() && !seen.has_metadata {
        let inside: Vec<&str> =
            entries.iter().filter(|e| e.is_dir).map(|entry| entry.name.as_str()).collect();
        seen.nearby_log_dir = find_nearby_log_dir(disk, path, &inside, settings);
        seen.awaits_mount = disk.awaits_mount(path);
    }
    Ok(seen)
}

/// Fails if a log that the directory has had is now a link without a target. It is not missing, and
/// so must not be recreated empty.
fn check_linked_logs(
    disk: &dyn Disk,
    dir: &DirInventory,
    entries: &[DirEntry],
) -> Result<(), StorageError> {
    for entry in entries.iter().filter(|entry| !entry.is_dir) {
        let is_log = match names::classify_dir(&entry.name) {
            DirKind::Partition(partition) => dir.checkpointed.contains_key(&partition),
            _ => entry.name == METADATA_LOG_DIR,
        };
        if is_log {
            exists(disk, &dir.path.join(&entry.name))?;
        }
    }
    Ok(())
}

/// Finds a log directory that is not in `log.dirs`, one level above or below a new one.
fn find_nearby_log_dir(
    disk: &dyn Disk,
    path: &Path,
    inside: &[&str],
    settings: &StartupSettings,
) -> Option<PathBuf> {
    let below = inside.iter().map(|name| path.join(name));
    let above = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    let mut near = below.chain(above.map(Path::to_owned));
    near.find(|dir| {
        !settings.log_dirs.contains(dir) && disk.exists(&dir.join(META)).unwrap_or(false)
    })
}

/// Removes from the inventory the directories that are named like a partition but hold no log,
/// unless the metadata has a use for them. A foreign one, such as `backup-2024`, is left alone. The
/// remnant of a deleted log is listed apart, because the next log of that name would inherit its
/// checkpoints and files.
fn drop_dirs_without_log(disk: &dyn Disk, broker: BrokerId, seen: &mut Inventory) {
    let image = seen.metadata.as_ref().map(|metadata| &metadata.image);
    for DirInventory { path, partitions, remnants, .. } in &mut seen.dirs {
        // The files are written separately, so only one of them may list a log.
        let checkpoints = LazyCell::new(|| {
            Checkpoint::ALL.map(|which| read_checkpoint(disk, path, which).unwrap_or_default())
        });
        partitions.retain(|partition, id| {
            let known = image.and_then(|it| it.partition(&partition.topic, partition.partition));
            if id.is_some() || known.is_some_and(|it| it.replicas.contains(&broker)) {
                return true;
            }
            let home = path.join(partition.dir_name());
            let is_checkpointed = || checkpoints.iter().any(|it| it.contains_key(partition));
            match has_segments(disk, &home) {
                Ok(true) => true,
                Ok(false) if is_checkpointed() || has_log_state(disk, &home) => {
                    remnants.push(partition.clone());
                    false
                }
                Ok(false) | Err(_) => known.is_some(),
            }
        });
    }
}

/// Whether a directory has a file from which a log would load state.
fn has_log_state(disk: &dyn Disk, dir: &Path) -> bool {
    let named = [names::LEADER_EPOCH_CHECKPOINT, names::MANIFEST, names::ABORT_JOURNAL];
    disk.list(dir).unwrap_or_default().iter().any(|file| {
        named.contains(&file.name.as_str())
            || matches!(names::classify(&file.name), FileKind::Snapshot(_) | FileKind::TxnIndex(_))
    })
}

/// Removes from the inventory the logs that a future replica in another log directory has already
/// replaced.
fn drop_moved_logs(disk: &dyn Disk, seen: &mut Inventory) {
    let mut moved = Vec::new();
    for dir in &seen.dirs {
        for partition in dir.partitions.keys() {
            let is_other = |other: &&DirInventory| {
                other.path != dir.path && other.partitions.contains_key(partition)
            };
            let mut others = seen.dirs.iter().filter(is_other).peekable();
            // Only read the `ottla.moved` marker file if the partition also exists in another log
            // directory.
            let target = others
                .peek()
                .and_then(|_| read_move_target(disk, &dir.path.join(partition.dir_name())));
            if target.is_some() && others.any(|other| other.id() == target) {
                moved.push((dir.path.clone(), partition.clone()));
            }
        }
    }
    for (path, partition) in moved {
        let dir = seen.dirs.iter_mut().find(|dir| dir.path == path);
        dir.and_then(|dir| dir.partitions.remove(&partition));
    }
}

impl FoundLog {
    /// Reads this log's last leader epoch and highest producer id. Once the log is imported as a
    /// topic, new leader epochs and producer ids must not start below them.
    #[must_use]
    pub fn traces(&self, disk: &dyn Disk) -> ImportHints {
        let dir = self.dir.join(self.partition.dir_name());
        let epochs = read_leader_epochs(disk, &dir).unwrap_or_default();
        let (mut snapshots, mut segments) = (BTreeMap::new(), BTreeMap::new());
        for file in disk.list(&dir).unwrap_or_default() {
            match names::classify(&file.name) {
                FileKind::Snapshot(offset) => snapshots.insert(offset, file.name),
                FileKind::Log(offset) if file.len > 0 => segments.insert(offset, file.name),
                _ => None,
            };
        }
        let newest = snapshots.last_key_value().and_then(|(_, name)| {
            let content = disk.read_small(&dir.join(name), MAX_SNAPSHOT).ok()??;
            decode_snapshot(&content).ok()?.into_iter().map(|(id, _)| id).max()
        });
        let of_batches = || last_batch_epoch(disk, &dir.join(segments.last_key_value()?.1));
        let epoch = epochs.last().map(|last| last.epoch).or_else(of_batches);
        ImportHints { epoch: epoch.unwrap_or(LeaderEpoch(0)), producer_id: newest }
    }
}

/// The leader epoch at the end of a segment, for a log without its checkpoint. Followers refuse the
/// batches of an epoch above their leader's.
fn last_batch_epoch(disk: &dyn Disk, segment: &Path) -> Option<LeaderEpoch> {
    let file = disk.open(segment, OpenMode::Read).ok()?;
    let mut walk = Walk::new(&*file, 0, u32::try_from(file.len().ok()?).unwrap_or(u32::MAX));
    let last = std::iter::from_fn(|| walk.next().ok()?).last()?;
    Some(last.leader_epoch).filter(|epoch| epoch.0 >= 0)
}
