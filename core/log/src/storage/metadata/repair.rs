//! Removes corrupt metadata log entries that a snapshot covers, or that were never acknowledged.

use std::io::IoSlice;
use std::path::Path;

use ottla_wire::base::Offset;

use super::pieces::{Piece, hole_in_last_write, pieces};
use super::read::{Files, fault_of, read_file};
use crate::storage::names::{self, FileKind};
use crate::storage::{Disk, OpenMode, StorageError};

/// Repairs a metadata log before it is opened, since opening stops at the first corrupt batch. If a
/// snapshot covers the corrupt entries, the valid entries after the snapshot are copied to a new
/// segment and the earlier segments are deleted. Returns whether that happened.
///
/// A crash midway leaves both the new segment and the old ones. The new segment takes precedence,
/// and the next call completes the repair.
///
/// # Errors
/// Fails if required entries are corrupt, or if a file cannot be read or written.
pub fn drop_corrupt_prefix(disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
    let Some(files) = Files::list(disk, dir)? else { return Ok(false) };
    if let Some(fault) = fault_of(disk, &files)? {
        return Err(fault.into());
    }
    let needed = files.needed_from();
    if let Some((base, path)) = files.segments.last()
        && let Some(position) = hole_in_last_write(&read_file(disk, path)?, *base, needed)
    {
        let file = disk.open(path, OpenMode::Write);
        let cut = file.and_then(|it| it.set_len(position as u64).and_then(|()| it.sync_data()));
        cut.map_err(|error| StorageError::io("truncate", path, error))?;
        let file = path.display();
        tracing::warn!(%file, position, "truncated the metadata log: its last write was torn");
    }
    let bounds = files.segments.iter().skip(1).map(|(base, _)| *base).map(Some).chain([None]);
    let mut damaged = false;
    let mut kept = Vec::new();
    for ((base, path), bound) in files.segments.iter().zip(bounds) {
        if *base >= needed {
            break;
        }
        let bytes = read_file(disk, path)?;
        for piece in pieces(&bytes, *base) {
            match piece {
                Piece::Valid { header, bytes, .. } => {
                    let offset = header.base_offset;
                    if offset >= needed && bound.is_none_or(|bound| offset < bound) {
                        kept.extend_from_slice(bytes);
                    }
                }
                // A tail torn by a crash is truncated when the log is opened.
                Piece::Bad { torn, .. } => damaged |= !torn || bound.is_some(),
            }
        }
    }
    if !damaged {
        return Ok(false);
    }
    if !files.segments.iter().any(|(base, _)| *base == needed) {
        write_segment(disk, dir, needed, &kept)?;
    }
    remove_before(disk, dir, needed)?;
    tracing::warn!(
        dir = %dir.display(),
        next = %needed,
        "truncated the metadata log prefix before offset next: it had corrupt entries, all \
         covered by the snapshot"
    );
    Ok(true)
}

fn write_segment(
    disk: &dyn Disk,
    dir: &Path,
    base: Offset,
    bytes: &[u8],
) -> Result<(), StorageError> {
    let path = dir.join(names::segment_file(base, names::LOG));
    let temp = path.with_extension("tmp");
    let written = disk.open(&temp, OpenMode::Truncate).and_then(|file| {
        file.write_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()?;
        disk.rename(&temp, &path)?;
        disk.sync_dir(dir)
    });
    written.map_err(|error| StorageError::io("write", &path, error))
}

/// Deletes the files of all segments before `needed`, oldest first, so that a crash midway leaves
/// no gap.
fn remove_before(disk: &dyn Disk, dir: &Path, needed: Offset) -> Result<(), StorageError> {
    let entries = disk.list(dir).map_err(|error| StorageError::io("list", dir, error))?;
    let mut old: Vec<String> = entries
        .into_iter()
        .filter(|entry| match names::classify(&entry.name) {
            FileKind::Log(base) | FileKind::Index(base) | FileKind::TimeIndex(base) => {
                base < needed
            }
            _ => false,
        })
        .map(|entry| entry.name)
        .collect();
    old.sort_unstable();
    for name in old {
        let path = dir.join(name);
        let removed = disk.remove_file(&path);
        removed.map_err(|error| StorageError::io("delete", &path, error))?;
    }
    disk.sync_dir(dir).map_err(|error| StorageError::io("sync", dir, error))
}
