//! Cleans up after an interrupted deletion or log cleaning (`LogLoader`).

use std::io;

use ottla_wire::base::Offset;

use crate::storage::index::LogLocation;
use crate::storage::names::{self, CLEANED, FileKind, SWAP};
use crate::storage::segment::{Part, ScanStart, SegmentScanner};
use crate::storage::{DirEntry, OpenMode, StorageError};

/// Removes `.deleted` and `.cleaned` files, renames finished `.swap` files (cleaned segments) into
/// place, and lists the remaining files.
pub(super) fn clear(location: LogLocation<'_>) -> Result<Vec<DirEntry>, StorageError> {
    let files = list(location)?;
    let leftover = |kind| matches!(kind, FileKind::Deleted | FileKind::Cleaned | FileKind::Swap);
    if !files.iter().any(|file| leftover(names::classify(&file.name))) {
        return Ok(files);
    }
    for file in files.iter().filter(|file| names::classify(&file.name) == FileKind::Deleted) {
        remove(location, &file.name)?;
    }
    discard_unfinished(location)?;
    finish_swaps(location)?;
    list(location)
}

/// Removes the files of a replacement that was not committed: all `.cleaned` files, and the `.swap`
/// files at or above the lowest of them.
pub(super) fn discard_unfinished(location: LogLocation<'_>) -> Result<(), StorageError> {
    let files = list(location)?;
    let of_kind = |kind| files.iter().filter(move |file| names::classify(&file.name) == kind);
    let unfinished = files.iter().filter_map(|file| base_of(&file.name, CLEANED)).min();
    let is_unfinished = |file: &&DirEntry| {
        base_of(&file.name, SWAP).is_none_or(|base| unfinished.is_some_and(|least| base >= least))
    };
    let swaps: Vec<_> = of_kind(FileKind::Swap).filter(is_unfinished).collect();
    swaps.iter().try_for_each(|file| remove(location, &file.name))?;
    if !swaps.is_empty() {
        // Without the `.cleaned` files, a `.swap` file that reappeared would count as committed.
        sync(location)?;
    }
    of_kind(FileKind::Cleaned).try_for_each(|file| remove(location, &file.name))
}

/// Removes the segments that the `.swap` files replace, then renames those into place, in the same
/// order as `replace.rs`, so that this may be interrupted too.
fn finish_swaps(location: LogLocation<'_>) -> Result<(), StorageError> {
    let mut files = list(location)?;
    files.sort_unstable_by(|one, other| one.name.cmp(&other.name));
    let swaps = files.iter().filter(|file| names::classify(&file.name) == FileKind::Swap);
    let (logs, indexes): (Vec<_>, Vec<_>) = swaps.partition(|it| it.name.ends_with(".log.swap"));
    if logs.is_empty() && indexes.is_empty() {
        return Ok(());
    }
    let (mut first, mut end) = (Offset(i64::MAX), Offset(i64::MIN));
    for file in &logs {
        if let Some(base) = base_of(&file.name, SWAP) {
            first = first.min(base);
            // An empty segment still replaces the one with its name.
            end = end.max(end_of(location, file, base)?).max(base.plus(1));
        }
    }
    // An earlier process may not have synced the renames that commit the replacement.
    sync(location)?;
    for file in &files {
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
    for file in logs.iter().chain(&indexes) {
        sync(location)?;
        let from = location.dir.join(&file.name);
        let to = location.dir.join(file.name.trim_end_matches(SWAP));
        let renamed = location.disk.rename(&from, &to);
        renamed.map_err(|error| StorageError::io("rename", &from, error))?;
    }
    let dir = location.dir.display();
    tracing::info!(%dir, segments = logs.len(), "completed a segment swap");
    sync(location)
}

fn sync(location: LogLocation<'_>) -> Result<(), StorageError> {
    let synced = location.disk.sync_dir(location.dir);
    synced.map_err(|error| StorageError::io("sync", location.dir, error))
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
    let size = u32::try_from(file.len).unwrap_or(u32::MAX);
    let mut scanner = SegmentScanner::new(open, base, ScanStart::of_segment(base), size, None);
    let mut end = base;
    // The segments up to this offset are deleted, so only verified batches count.
    while let Some(part) = scanner.next().map_err(|error| StorageError::io("read", &path, error))? {
        if let Part::Batch(batch) = part {
            end = batch.header.next_offset();
        }
    }
    Ok(end)
}

/// Parses the base offset from a segment file name that carries an extra `suffix`.
pub(super) fn base_of(name: &str, suffix: &str) -> Option<Offset> {
    match names::classify(name.strip_suffix(suffix)?) {
        FileKind::Log(base)
        | FileKind::Index(base)
        | FileKind::TimeIndex(base)
        | FileKind::TxnIndex(base)
        | FileKind::Snapshot(base) => Some(base),
        _ => None,
    }
}

/// Lists the files of the partition directory.
pub(super) fn list(location: LogLocation<'_>) -> Result<Vec<DirEntry>, StorageError> {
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
