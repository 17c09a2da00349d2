//! Takes away damaged entries that a snapshot holds as well.

use std::io::IoSlice;
use std::path::Path;

use ottla_wire::base::Offset;

use super::pieces::{Piece, pieces};
use super::read::{Files, fault_of, read_file};
use crate::storage::names::{self, FileKind};
use crate::storage::{Disk, OpenMode, StorageError};

/// Makes a metadata log ready to be opened, which cuts a log at its first bad batch: where that one
/// is in the snapshot as well, the good entries behind the snapshot get a segment of their own, and
/// the segments before it go. Returns whether that was so.
///
/// A crash in between leaves both, of which the newer segment counts; the next call finishes it.
///
/// # Errors
/// The log is damaged where it is needed, or a file cannot be read or written.
pub fn shed_covered(disk: &dyn Disk, dir: &Path) -> Result<bool, StorageError> {
    let Some(files) = Files::list(disk, dir)? else { return Ok(false) };
    if let Some(fault) = fault_of(disk, &files)? {
        return Err(fault.into());
    }
    let needed = files.needed_from();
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
                Piece::Whole { header, bytes, .. } => {
                    let offset = header.base_offset;
                    if offset >= needed && bound.is_none_or(|bound| offset < bound) {
                        kept.extend_from_slice(bytes);
                    }
                }
                // the end of a log that a crash has torn is cut off when it is opened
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
        "damaged entries of the metadata log were taken away: its snapshot holds them all"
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
    let draft = path.with_extension("tmp");
    let written = disk.open(&draft, OpenMode::Truncate).and_then(|file| {
        file.write_at(&[IoSlice::new(bytes)], 0)?;
        file.sync_data()?;
        disk.rename(&draft, &path)?;
        disk.sync_dir(dir)
    });
    written.map_err(|error| StorageError::io("write", &path, error))
}

/// Removes the files of all segments before `needed`, the oldest first, so that no gap is left by a
/// crash in between.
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
