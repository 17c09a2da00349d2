//! Finds the quarantined batches that continue another replica's log.
//!
//! After a power loss a log ends at its first lost page, and its later batches are in `.log.aside`
//! files. They are usable again once another replica has supplied all that precedes them.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset};
use ottla_wire::record::BatchHeader;
use parking_lot::Mutex;

use super::names::{self, FileKind};
use super::segment::{MAX_SIZE, Part, ScanStart, SegmentScanner};
use super::{Disk, DiskFile, LogSlice, OpenMode, StorageError};

/// The most files whose scan positions are remembered.
const MAX_BOOKMARKS: usize = 1_024;

/// The end of a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogEnd {
    /// The log end offset.
    pub offset: Offset,
    /// The leader epoch of the last batch; [`LeaderEpoch::NONE`] if the log is empty.
    pub epoch: LeaderEpoch,
}

impl LogEnd {
    /// The end of a log whose last batch has `header`.
    #[must_use]
    pub fn after(header: &BatchHeader) -> Self {
        Self { offset: header.next_offset(), epoch: header.partition_leader_epoch }
    }

    /// As in an election, a later epoch is more recent, and then a higher offset.
    #[must_use]
    pub fn recency(self) -> (LeaderEpoch, Offset) {
        (self.epoch, self.offset)
    }

    /// Whether `batch` was written right after this end. One leader writes each offset once, so
    /// that holds within an epoch. The first batch of an epoch needs its `predecessor` as proof.
    fn is_followed_by(self, batch: &BatchHeader, predecessor: Option<Self>) -> bool {
        batch.base_offset == self.offset
            && (self.epoch == batch.partition_leader_epoch
                || self.epoch == LeaderEpoch::NONE
                || predecessor == Some(self))
    }
}

/// Searches quarantined files. Remembers where it stopped in each, because they have no index and a
/// merge reads them piece by piece.
#[derive(Default)]
pub struct Salvager(Mutex<BTreeMap<(PathBuf, u32), ScanStart>>);

impl Salvager {
    /// Returns consecutive quarantined batches of the partition directory `dir` that follow `end`,
    /// up to `max_bytes` but at least one. Blocks while it reads the files.
    ///
    /// Only files that start beyond `own_end`, where the log in `dir` ends, are behind a lost page.
    /// The others hold records that a leader has overruled, and those must not come back.
    ///
    /// # Errors
    /// The directory or a file cannot be read.
    pub fn find(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        own_end: Offset,
        end: LogEnd,
        max_bytes: u32,
    ) -> Result<Option<LogSlice>, StorageError> {
        let mut found = Vec::new();
        for entry in disk.list(dir).map_err(|error| StorageError::io("list", dir, error))? {
            let FileKind::Aside(base) = names::classify(&entry.name) else { continue };
            if base <= own_end || end.offset < base {
                continue;
            }
            let key = (dir.join(&entry.name), entry.len.min(MAX_SIZE.into()) as u32);
            let (path, size) = &key;
            let bookmark = self.0.lock().remove(&key).filter(|it| it.offset < end.offset);
            let mut start = bookmark.unwrap_or(ScanStart::of_segment(base));
            let file = disk.open(path, OpenMode::Read);
            let run = file.and_then(|file| scan(file, base, *size, &mut start, end, max_bytes));
            found.extend(run.map_err(|error| StorageError::io("read", path, error))?);
            let mut bookmarks = self.0.lock();
            if bookmarks.len() == MAX_BOOKMARKS {
                bookmarks.clear();
            }
            bookmarks.insert(key, start);
        }
        Ok(found.into_iter().max_by_key(|(end, _)| end.recency()).map(|(_, slice)| slice))
    }
}

/// Returns the batches of one file that follow `end`, and the end of the last. Advances `start` to
/// the last batch before `end`.
fn scan(
    file: Arc<dyn DiskFile>,
    base: Offset,
    size: u32,
    start: &mut ScanStart,
    end: LogEnd,
    max_bytes: u32,
) -> std::io::Result<Option<(LogEnd, LogSlice)>> {
    let mut scanner = SegmentScanner::new(Arc::clone(&file), base, *start, size, None);
    let mut slice = LogSlice { file, position: 0, length: 0, segment_base_offset: base };
    let mut previous = None;
    while let Some(part) = scanner.next()? {
        let Part::Batch(batch) = part else { continue };
        let (header, position) = (&batch.header, u64::from(batch.position));
        let bytes = u32::try_from(header.size_in_bytes()).unwrap_or(u32::MAX);
        if !slice.is_empty() {
            let is_adjacent = position == slice.position + u64::from(slice.length)
                && previous.is_some_and(|it: LogEnd| it.offset == header.base_offset);
            if !is_adjacent || slice.length.saturating_add(bytes) > max_bytes {
                break;
            }
            slice.length += bytes;
        } else if end.is_followed_by(header, previous) {
            (slice.position, slice.length) = (position, bytes);
        } else if header.base_offset >= end.offset {
            break;
        } else {
            *start = ScanStart { position: batch.position, offset: header.base_offset };
        }
        previous = Some(LogEnd::after(header));
    }
    Ok(previous.filter(|_| !slice.is_empty()).map(|end| (end, slice)))
}

#[cfg(test)]
mod tests {
    use std::io::IoSlice;

    use ottla_wire::record::{BatchBuilder, BatchIter, Compression};

    use super::*;
    use crate::storage::crash::CrashDisk;

    const LOST: i32 = -1;

    /// Writes a file with one record per batch from `base` on, each in the given epoch.
    fn write(disk: &CrashDisk, base: i64, suffix: &str, epochs: &[i32]) {
        let mut bytes = Vec::new();
        for (offset, epoch) in (base..).zip(epochs) {
            let mut builder = BatchBuilder::new();
            builder.push(0, None, Some(b"value"), &[]);
            let batch = builder.build(Offset(offset), LeaderEpoch(*epoch), Compression::None);
            bytes.extend(batch.iter().map(|byte| if *epoch == LOST { 0 } else { *byte }));
        }
        let path = Path::new("/t-0").join(format!("{base:020}.log{suffix}"));
        disk.create_dir_all(Path::new("/t-0")).unwrap();
        disk.open(&path, OpenMode::Truncate).unwrap().write_at(&[IoSlice::new(&bytes)], 0).unwrap();
    }

    /// The offsets and epochs of the batches that continue a log.
    fn continuation(disk: &CrashDisk, offset: i64, epoch: i32, max_bytes: u32) -> Vec<(i64, i32)> {
        let end = LogEnd { offset: Offset(offset), epoch: LeaderEpoch(epoch) };
        let find = |it: &Salvager| it.find(disk, Path::new("/t-0"), Offset(4), end, max_bytes);
        let salvager = Salvager::default();
        let (first, slice) = (find(&salvager).unwrap(), find(&salvager).unwrap());
        let range = |it: &LogSlice| (it.position, it.length);
        assert_eq!(first.as_ref().map(range), slice.as_ref().map(range), "from the bookmark");
        let bytes = slice.map(|it| it.read_to_vec().unwrap()).unwrap_or_default();
        let headers = BatchIter::new(&bytes).map(|batch| batch.unwrap().header);
        headers.map(|it| (it.base_offset.0, it.partition_leader_epoch.0)).collect()
    }

    #[test]
    fn a_continuation_starts_at_the_log_end_and_stops_at_the_next_lost_page() {
        let disk = CrashDisk::new();
        write(&disk, 5, ".aside", &[1, 1, 1, LOST, 1]);
        assert_eq!(continuation(&disk, 4, 1, 1_000), []);
        assert_eq!(continuation(&disk, 6, 1, 1_000), [(6, 1), (7, 1)]);
        assert_eq!(continuation(&disk, 6, 1, 1), [(6, 1)]);
        assert_eq!(continuation(&disk, 8, 1, 1_000), []);
        assert_eq!(continuation(&disk, 9, 1, 1_000), [(9, 1)]);
        assert_eq!(continuation(&disk, 5, -1, 1), [(5, 1)], "an empty log");
    }

    #[test]
    fn a_batch_of_another_epoch_needs_its_predecessor() {
        let disk = CrashDisk::new();
        write(&disk, 5, ".aside", &[1, 3, LOST, 4]);
        assert_eq!(continuation(&disk, 6, 1, 1_000), [(6, 3)]);
        assert_eq!(continuation(&disk, 6, 2, 1_000), [], "the logs diverge before the end");
        assert_eq!(continuation(&disk, 8, 3, 1_000), [], "epoch 4 may have begun earlier");
    }

    #[test]
    fn a_tail_that_was_truncated_for_a_leader_does_not_come_back() {
        let disk = CrashDisk::new();
        write(&disk, 4, ".aside", &[1, 1]);
        assert_eq!(continuation(&disk, 4, 1, 1_000), []);
    }

    #[test]
    fn the_most_recent_of_diverging_files_continues_the_log() {
        let disk = CrashDisk::new();
        write(&disk, 5, ".aside", &[1, 1, 1, 1]);
        write(&disk, 5, ".aside.1", &[1, 2]);
        write(&disk, 5, "", &[1, 3]);
        assert_eq!(continuation(&disk, 5, 1, 1_000), [(5, 1), (6, 2)]);
    }
}
