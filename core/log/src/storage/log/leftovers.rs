//! Cleans up after an interrupted deletion or log cleaning (`LogLoader`).

use std::io;

use ottla_wire::base::{HashMap, Offset};

use crate::storage::index::LogLocation;
use crate::storage::names::{self, CLEANED, FileKind, SWAP};
use crate::storage::segment::Walk;
use crate::storage::{DirEntry, OpenMode, StorageError};

/// Removes `.deleted` and `.cleaned` files, renames finished `.swap` files (cleaned segments) into
/// place, and lists the remaining files.
pub(super) fn clear(location: LogLocation<'_>) -> Result<Vec<DirEntry>, StorageError> {
    let files = list(location)?;
    let leftover = |kind| matches!(kind, FileKind::Deleted | FileKind::Cleaned | FileKind::Swap);
    if !files.iter().any(|file| leftover(names::classify(&file.name))) {
        return Ok(files);
    }
    // A `.swap` file whose base offset is at or above that of a `.cleaned` file belongs to an
    // unfinished segment split, so it is removed instead of being renamed into place.
    let unfinished = files
        .iter()
        .filter(|file| file.name.ends_with(CLEANED))
        .filter_map(|file| base_of(&file.name, CLEANED))
        .min();
    let mut swaps = HashMap::default();
    for file in &files {
        match names::classify(&file.name) {
            FileKind::Deleted | FileKind::Cleaned => remove(location, &file.name)?,
            FileKind::Swap => {
                let base = base_of(&file.name, SWAP);
                if base.is_none() || unfinished.is_some_and(|least| base >= Some(least)) {
                    remove(location, &file.name)?;
                } else {
                    swaps.insert(file.name.clone(), base);
                }
            }
            _ => {}
        }
    }
    if !swaps.is_empty() {
        finish_swaps(location, &files, &swaps)?;
    }
    list(location)
}

/// Removes the segments that a cleaned segment replaces, then renames the cleaned one into place.
fn finish_swaps(
    location: LogLocation<'_>,
    files: &[DirEntry],
    swaps: &HashMap<String, Option<Offset>>,
) -> Result<(), StorageError> {
    let (mut first, mut end) = (Offset(i64::MAX), Offset(i64::MIN));
    let logs = files.iter().filter(|file| swaps.contains_key(&file.name));
    for file in logs.filter(|file| file.name.ends_with(".log.swap")) {
        if let Some(base) = base_of(&file.name, SWAP) {
            first = first.min(base);
            end = end.max(end_of(location, file, base)?);
        }
    }
    for file in files {
        let replaced = match names::classify(&file.name) {
            FileKind::Log(base)
            | FileKind::Index(base)
            | FileKind::TimeIndex(base)
            | FileKind::TxnIndex(base) => base >= first && base < end,
            _ => false,
        };
        if replaced {
            remove(location, &file.name)?;
        }
    }
    for name in swaps.keys() {
        let from = location.dir.join(name);
        let to = location.dir.join(name.trim_end_matches(SWAP));
        let renamed = location.disk.rename(&from, &to);
        renamed.map_err(|error| StorageError::io("rename", &from, error))?;
    }
    tracing::info!(dir = %location.dir.display(), files = swaps.len(), "completed a segment swap");
    Ok(())
}

/// One past the last offset of a cleaned segment.
fn end_of(
    location: LogLocation<'_>,
    file: &DirEntry,
    base: Offset,
) -> Result<Offset, StorageError> {
    let path = location.dir.join(&file.name);
    let open = location.disk.open(&path, OpenMode::Read);
    let open = open.map_err(|error| StorageError::io("open", &path, error))?;
    let mut walk = Walk::new(&*open, 0, u32::try_from(file.len).unwrap_or(u32::MAX));
    let mut end = base;
    // A bad batch ends the walk; recovery deals with it.
    while let Ok(Some(step)) = walk.next() {
        end = step.last_offset.plus(1);
    }
    Ok(end)
}

/// Parses the base offset from a segment file name that carries an extra `suffix`.
fn base_of(name: &str, suffix: &str) -> Option<Offset> {
    match names::classify(name.strip_suffix(suffix)?) {
        FileKind::Log(base)
        | FileKind::Index(base)
        | FileKind::TimeIndex(base)
        | FileKind::TxnIndex(base)
        | FileKind::Snapshot(base) => Some(base),
        _ => None,
    }
}

fn list(location: LogLocation<'_>) -> Result<Vec<DirEntry>, StorageError> {
    let entries = location.disk.list(location.dir);
    let mut entries = entries.map_err(|error| StorageError::io("list", location.dir, error))?;
    entries.retain(|entry| !entry.is_dir);
    Ok(entries)
}

/// Removes a file from the partition directory, ignoring a missing file.
pub(super) fn remove(location: LogLocation<'_>, name: &str) -> Result<(), StorageError> {
    let path = location.dir.join(name);
    match location.disk.remove_file(&path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(StorageError::io("delete", &path, error))
        }
        _ => Ok(()),
    }
}
