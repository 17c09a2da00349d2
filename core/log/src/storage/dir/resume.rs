//! Reuses the logs that an interrupted restore has written.
//!
//! Their files were not synced, and may be from another restore point. So only the leading bytes
//! that the caller recognises are kept, and opening the log rebuilds all other files from them.
//! Until then a log's directory has a name that no partition can have.

use std::io;
use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, TopicPartition};

use super::LogDir;
use crate::storage::error::exists;
use crate::storage::names::{self, FileKind};
use crate::storage::{Disk, OpenMode, StorageError};

/// The name of a log's directory while its contents are unchecked.
pub(super) fn unchecked_name(partition: &TopicPartition) -> String {
    format!("{}+{}", partition.topic, partition.partition)
}

/// A log that an interrupted restore has left. All methods block.
#[derive(Debug)]
pub struct UncheckedLog<'a> {
    disk: &'a dyn Disk,
    path: PathBuf,
    /// The path of the partition's directory.
    destination: PathBuf,
    /// The segments in offset order.
    segments: Vec<SegmentFile>,
    /// The size of the accepted prefix of all segments together.
    accepted: u64,
}

#[derive(Debug)]
struct SegmentFile {
    name: String,
    base: Offset,
    /// The total size of the earlier segments.
    position: u64,
    size: u64,
}

impl LogDir {
    /// Finds what an interrupted restore has written of a partition.
    ///
    /// # Errors
    /// The directory cannot be read.
    pub fn unchecked_log(
        &self,
        partition: &TopicPartition,
    ) -> Result<Option<UncheckedLog<'_>>, StorageError> {
        let disk = &*self.env.disk;
        let path = self.path.join(unchecked_name(partition));
        if !exists(disk, &path)? {
            return Ok(None);
        }
        let segments = segments_in(disk, &path);
        let segments = segments.map_err(|error| StorageError::io("list", &path, error))?;
        self.claim_name(partition)?;
        let destination = self.partition_dir(partition);
        Ok(Some(UncheckedLog { disk, path, destination, segments, accepted: 0 }))
    }
}

fn segments_in(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<SegmentFile>> {
    let mut files = disk.list(dir)?;
    // Base offsets have a fixed number of digits.
    files.sort_by(|a, b| a.name.cmp(&b.name));
    let mut segments = Vec::new();
    let mut position = 0;
    for file in files.into_iter().filter(|file| file.len > 0) {
        if let FileKind::Log(base) = names::classify(&file.name) {
            segments.push(SegmentFile { name: file.name, base, position, size: file.len });
            position += file.len;
        }
    }
    Ok(segments)
}

impl UncheckedLog<'_> {
    /// The base offset of the first segment.
    #[must_use]
    pub fn base_offset(&self) -> Option<Offset> {
        self.segments.first().map(|segment| segment.base)
    }

    /// Accepts the next `length` bytes, if they can be read and pass `is_intact`.
    pub fn accept(&mut self, length: u32, is_intact: impl FnOnce(&[u8]) -> bool) -> bool {
        let is_accepted = self.read_next(length).is_some_and(|bytes| is_intact(&bytes));
        if is_accepted {
            self.accepted += u64::from(length);
        }
        is_accepted
    }

    fn read_next(&self, length: u32) -> Option<Vec<u8>> {
        let first = self.segments.partition_point(|it| it.position + it.size <= self.accepted);
        let mut bytes = vec![0; length as usize];
        let mut filled = 0;
        for segment in self.segments.iter().skip(first) {
            let file = self.disk.open(&self.path.join(&segment.name), OpenMode::Read).ok()?;
            let position = self.accepted.saturating_sub(segment.position);
            filled += file.read_at(bytes.get_mut(filled..)?, position).ok()?;
            if filled == bytes.len() {
                return Some(bytes);
            }
        }
        None
    }

    /// Deletes all but the accepted bytes, and makes those the partition's log.
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn keep_accepted(self) -> Result<(), StorageError> {
        let kept = match self.accepted {
            0 => self.disk.remove_dir_all(&self.path),
            _ => self.truncate().and_then(|()| self.disk.rename(&self.path, &self.destination)),
        };
        kept.map_err(|error| StorageError::io("truncate", &self.path, error))
    }

    fn truncate(&self) -> io::Result<()> {
        for file in self.disk.list(&self.path)? {
            let path = self.path.join(&file.name);
            let index = self.segments.binary_search_by(|it| it.name.cmp(&file.name)).ok();
            match index.and_then(|index| self.segments.get(index)) {
                Some(segment) if segment.position < self.accepted => {
                    let size = segment.size.min(self.accepted - segment.position);
                    self.disk.open(&path, OpenMode::Write)?.set_len(size)?;
                }
                _ => self.disk.remove_file(&path)?,
            }
        }
        Ok(())
    }
}
