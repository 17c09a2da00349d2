//! Small text files that are read and replaced as a whole.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use ottla_wire::base::TopicId;

use super::meta::{base64_uuid, parse_base64_uuid};
use crate::storage::error_class::is_bad_sector;
use crate::storage::names::{self, FileKind, PARTITION_METADATA, TOPIC_ID_MARK};
use crate::storage::{Disk, OpenMode, StorageError};

/// Replaces a file atomically, so that a reader or a crash sees either the old or the new content:
/// writes a temporary file, syncs it, renames it, and syncs the directory.
pub fn write_atomically(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), StorageError> {
    replace(disk, path, content, true)?;
    let synced = path.parent().map_or(Ok(()), |dir| disk.sync_dir(dir));
    synced.map_err(|error| StorageError::io("sync", path, error))
}

/// Replaces a file by renaming a temporary file over it, but leaves the syncs to a later flush of
/// its directory, because one partition's small file is not worth two fsyncs.
pub(in crate::storage) fn write_unsynced(
    disk: &dyn Disk,
    path: &Path,
    content: &[u8],
) -> Result<(), StorageError> {
    replace(disk, path, content, false)
}

/// Writes a file in place, so a crash may leave it partial. For files that are new or expendable.
pub(super) fn write_new(disk: &dyn Disk, path: &Path, content: &[u8]) -> Result<(), StorageError> {
    let written = disk
        .open(path, OpenMode::Truncate)
        .and_then(|file| file.write_at(&[IoSlice::new(content)], 0));
    written.map_err(|error| StorageError::io("write", path, error))
}

/// Replaces a line of the same length, which needs one fsync and no free space.
pub(super) fn overwrite(disk: &dyn Disk, path: &Path, line: &str) -> Result<(), StorageError> {
    let file = disk.open(path, OpenMode::Create);
    let file = file.map_err(|error| StorageError::io("open", path, error))?;
    let written = file.write_at(&[IoSlice::new(line.as_bytes())], 0);
    written.map_err(|error| StorageError::io("write", path, error))?;
    file.sync_data().map_err(|error| StorageError::io("sync", path, error))
}

/// The file that exists while `path` is being replaced.
pub(super) fn temp_path(path: &Path) -> PathBuf {
    let mut temp = path.as_os_str().to_owned();
    temp.push(".tmp");
    temp.into()
}

fn replace(disk: &dyn Disk, path: &Path, content: &[u8], sync: bool) -> Result<(), StorageError> {
    let temp = temp_path(path);
    let file = disk.open(&temp, OpenMode::Truncate);
    let file = file.map_err(|error| StorageError::io("open", &temp, error))?;
    let written = file.write_at(&[IoSlice::new(content)], 0);
    written.map_err(|error| StorageError::io("write", &temp, error))?;
    if sync {
        file.sync_data().map_err(|error| StorageError::io("sync", &temp, error))?;
    }
    let renamed = disk.rename(&temp, path);
    renamed.map_err(|error| StorageError::io("rename", &temp, error))
}

/// Reads the lines of a text file; empty if there is no file.
pub(super) fn read_lines(
    disk: &dyn Disk,
    path: &Path,
    limit: usize,
) -> Result<Vec<String>, StorageError> {
    Ok(read_text(disk, path, limit)?.lines().map(str::to_owned).collect())
}

/// Reads a text file; empty if there is no file.
pub(in crate::storage) fn read_text(
    disk: &dyn Disk,
    path: &Path,
    limit: usize,
) -> Result<String, StorageError> {
    let content = disk.read_small(path, limit);
    let content = content.map_err(|error| {
        if !is_bad_sector(&error) {
            return StorageError::io("read", path, error);
        }
        // A bad sector has the same outcome as a wrong byte.
        let expected = "text, but the disk reports an I/O error";
        StorageError::Malformed { path: path.to_owned(), line: 1, expected }
    })?;
    String::from_utf8(content.unwrap_or_default()).map_err(|error| {
        let good = error.as_bytes().get(..error.utf8_error().valid_up_to()).unwrap_or_default();
        let line = good.iter().filter(|byte| **byte == b'\n').count() + 1;
        StorageError::Malformed { path: path.to_owned(), line, expected: "UTF-8 text" }
    })
}

/// Validates the two header lines of a checkpoint file (`CheckpointFile`) and returns the entries
/// with their line numbers. An empty file, which Kafka creates at startup, has no entries.
pub(super) fn checkpoint_entries<'a>(
    path: &Path,
    lines: &'a [String],
) -> Result<Vec<(usize, &'a str)>, StorageError> {
    let malformed =
        |line, expected| StorageError::Malformed { path: path.to_owned(), line, expected };
    let mut rest = lines.iter();
    match rest.next() {
        None => return Ok(Vec::new()),
        Some(version) if version.trim() == "0" => {}
        Some(_) => return Err(malformed(1, "version 0")),
    }
    let count = rest.next().and_then(|line| line.trim().parse::<usize>().ok());
    let count = count.ok_or_else(|| malformed(2, "the number of entries"))?;
    let entries: Vec<_> = rest.enumerate().map(|(at, line)| (at + 3, line.as_str())).collect();
    if entries.len() == count {
        Ok(entries)
    } else {
        Err(malformed(2, "a count that matches the number of entries"))
    }
}

/// Writes `partition.metadata`, which holds the id of the topic that the directory belongs to.
///
/// ```text
/// version: 0
/// topic_id: kteH49QzS3qKPk6pUjnFVA
/// ```
///
/// A later topic of the same name would adopt records that outlast the id, but an fsync here would
/// make the creation of a partition many times slower. So the name of an empty file repeats the id:
/// a directory's entries reach the disk in order, and the segments are created later.
pub fn write_partition_metadata(
    disk: &dyn Disk,
    partition_dir: &Path,
    topic: TopicId,
) -> Result<(), StorageError> {
    let id = base64_uuid(topic);
    let text = format!("version: 0\ntopic_id: {id}");
    // A torn file fails to parse and is treated as missing.
    write_new(disk, &partition_dir.join(PARTITION_METADATA), text.as_bytes())?;
    let mark = partition_dir.join(format!("{TOPIC_ID_MARK}{id}"));
    let created = disk.open(&mark, OpenMode::Create);
    created.map(drop).map_err(|error| StorageError::io("create", &mark, error))
}

/// The topic id of a log whose `partition.metadata` has lost its contents. The mark does not count
/// without that file, which an operator deletes to give the log to another topic.
#[must_use]
pub fn read_topic_id_mark(disk: &dyn Disk, partition_dir: &Path) -> Option<TopicId> {
    let files = disk.list(partition_dir).ok()?;
    let has_file = files.iter().any(|file| file.name == PARTITION_METADATA);
    let mut ids = files.iter().filter_map(|file| file.name.strip_prefix(TOPIC_ID_MARK));
    ids.next().filter(|_| has_file && ids.next().is_none()).and_then(parse_base64_uuid)
}

/// Reads the topic id from a partition's `partition.metadata`; `None` if the file is missing or
/// malformed. Neither is an error, because the file is not synced on creation and the metadata log
/// also has the id.
pub fn read_partition_metadata(
    disk: &dyn Disk,
    partition_dir: &Path,
) -> Result<Option<TopicId>, StorageError> {
    let path = partition_dir.join(PARTITION_METADATA);
    let lines = match read_lines(disk, &path, 4096) {
        Err(StorageError::Malformed { .. }) => Vec::new(),
        other => other?,
    };
    let version = lines.first().filter(|line| line.trim() == "version: 0");
    let id = lines.get(1).and_then(|line| line.strip_prefix("topic_id:"));
    let id = version.and(id).and_then(|id| parse_base64_uuid(id.trim()));
    if id.is_none() && !lines.is_empty() {
        tracing::warn!(path = %path.display(), "ignoring a file without a valid topic id");
    }
    Ok(id)
}

/// Whether a directory has a segment file, counting those whose batches may return to the log.
pub(in crate::storage) fn has_segments(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    let files = disk.list(dir)?;
    let mut kinds = files.iter().map(|file| names::classify(&file.name));
    Ok(kinds.any(|kind| matches!(kind, FileKind::Log(_) | FileKind::Pending(_))))
}

/// Whether a directory is certainly no log, although it is named like a partition, as
/// `backup-2024` is. The broker neither opens nor removes such a directory.
pub(super) fn is_foreign_dir(disk: &dyn Disk, dir: &Path) -> bool {
    matches!(has_segments(disk, dir), Ok(false))
        && matches!(read_partition_metadata(disk, dir), Ok(None))
}
