//! One segment: a file of batches and its indexes.
//!
//! ```text
//! 0        8        12       16   17       21
//! +--------+--------+--------+----+--------+-----------------+--------+--------+---
//! | base   | length | leader |ma- | crc    | attributes ...  | base   | length | ...
//! | offset |        | epoch  |gic | 32C    | records         | offset |        |
//! +--------+--------+--------+----+--------+-----------------+--------+--------+---
//! |<------------------ one batch ---------------------------->|<---- the next ----
//! ```
//!
//! There is no padding before, between or after the batches.

mod handles;
mod lost;
mod read;
mod reader;
mod recent;
mod recover;
mod rescan;
mod scanner;
mod time;
mod truncate;
mod verify;
mod walk;

use std::io::{ErrorKind, IoSlice};
use std::sync::Arc;

use ottla_wire::base::{LeaderEpoch, Offset};
pub use recover::BatchVisitor;
pub(crate) use recover::{KeepRest, Scan, read_marker};
pub(crate) use rescan::ScanState;
pub(crate) use scanner::{Corruption, PLACEHOLDER, Part, ScanStart, SegmentScanner, ValidBatch};
pub(crate) use truncate::unused_quarantine_path;
pub(crate) use walk::{Step, Walk};

use self::handles::Handles;
use self::recent::Recent;
use super::index::{IndexFile, LogLocation, OffsetEntry, TimeEntry, TxnIndex};
use super::unsynced::Unsynced;
use super::{DiskFile, OpenMode, Problem, StorageError, names};

/// The maximum position and size of a segment, since Kafka stores both as `int`.
pub(crate) const MAX_SIZE: u32 = i32::MAX as u32;

/// The metadata that a log needs to append a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchMeta {
    /// Bytes of the batch, header included.
    pub size: u32,
    /// Offset of the first record.
    pub base_offset: Offset,
    /// Offset of the last record.
    pub last_offset: Offset,
    /// The largest timestamp in the batch; -1 if it has none.
    pub max_timestamp: i64,
}

/// A timestamp, and the last offset of the first batch that reached it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TimestampOffset {
    /// Milliseconds since the Unix epoch; -1 if unknown.
    pub timestamp: i64,
    /// The last offset of that batch.
    pub offset: Offset,
}

/// One segment of a log.
#[derive(Debug)]
pub(crate) struct Segment {
    base_offset: Offset,
    size: u32,
    file: Option<Arc<dyn DiskFile>>,
    handles: Handles,
    /// The leader epoch of the last batch at the time when the segment's end was loaded.
    loaded_leader_epoch: Option<LeaderEpoch>,
    offset_index: IndexFile<OffsetEntry>,
    time_index: IndexFile<TimeEntry>,
    txn_index: TxnIndex,
    /// The largest timestamp and its batch; `None` until read from the time index.
    largest: Option<TimestampOffset>,
    /// If `largest` came from the time index and has not been checked against the batches, the
    /// offset of that entry.
    timestamps_unverified_from: Option<Offset>,
    /// The largest timestamp of the first batch, from which `segment.ms` is measured.
    first_timestamp: Option<i64>,
    /// The wall-clock time at which the segment was created. For a closed one that was loaded from
    /// the disk, it is the time of the loading.
    created_ms: i64,
    /// The jitter subtracted from `segment.ms` (`segment.jitter.ms`).
    jitter_ms: i64,
    bytes_since_index: u32,
    recent: Option<Box<Recent>>,
    /// The known corrupt ranges, in file order.
    corruptions: Vec<Corruption>,
    /// Whether a full scan is in flight, or when the last one ran.
    scan_state: ScanState,
    /// Whether the file may have unsynced writes.
    dirty: bool,
}

impl Segment {
    /// Creates an empty segment. Its files are created on the first write.
    pub(crate) fn new(base_offset: Offset, created_ms: i64, jitter_ms: i64) -> Self {
        Self {
            base_offset,
            size: 0,
            file: None,
            handles: Handles::default(),
            loaded_leader_epoch: None,
            offset_index: IndexFile::new(),
            time_index: IndexFile::new(),
            txn_index: TxnIndex::default(),
            largest: Some(TimestampOffset { timestamp: -1, offset: base_offset }),
            timestamps_unverified_from: None,
            first_timestamp: None,
            created_ms,
            jitter_ms,
            bytes_since_index: 0,
            recent: None,
            corruptions: Vec::new(),
            scan_state: ScanState::Never,
            dirty: true,
        }
    }

    /// Creates a segment for existing files. Its indexes are loaded lazily.
    pub(crate) fn on_disk(base_offset: Offset, size: u32, created_ms: i64, jitter_ms: i64) -> Self {
        Self {
            size,
            offset_index: IndexFile::on_disk(),
            time_index: IndexFile::on_disk(),
            largest: None,
            dirty: false,
            ..Self::new(base_offset, created_ms, jitter_ms)
        }
    }

    /// The lowest offset that the segment may hold, which also names its files.
    pub(crate) fn base_offset(&self) -> Offset {
        self.base_offset
    }

    /// The index of aborted transactions.
    pub(crate) fn txn_index(&mut self) -> &mut TxnIndex {
        &mut self.txn_index
    }

    /// The segment's size in bytes.
    pub(crate) fn size(&self) -> u32 {
        self.size
    }

    /// The leader epoch of the last batch at the time when the segment's end was loaded.
    pub(crate) fn loaded_leader_epoch(&self) -> Option<LeaderEpoch> {
        self.loaded_leader_epoch
    }

    /// Whether `offset` fits in 32 bits relative to the base offset.
    pub(crate) fn can_hold(&self, offset: Offset) -> bool {
        let relative = offset.0.saturating_sub(self.base_offset.0);
        (0..=i64::from(i32::MAX)).contains(&relative)
    }

    /// Returns the file, opening it if necessary.
    pub(crate) fn file(
        &mut self,
        location: LogLocation<'_>,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        // Do not recreate a non-empty segment as an empty file if it was deleted externally.
        let mode = if self.size == 0 { OpenMode::Create } else { OpenMode::Write };
        let file = match location.open(self.base_offset, names::LOG, mode) {
            Err(StorageError::Io { path, source, .. }) if source.kind() == ErrorKind::NotFound => {
                let problem = Problem::Missing;
                return Err(StorageError::Corrupt { path, position: 0, problem });
            }
            other => self.handles.track(other?),
        };
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Replaces the file handle and returns the previous one.
    pub(crate) fn replace_file(
        &mut self,
        file: Option<Arc<dyn DiskFile>>,
    ) -> Option<Arc<dyn DiskFile>> {
        std::mem::replace(&mut self.file, file)
    }

    /// Appends `parts`, the concatenation of `batches`, to the segment.
    ///
    /// After a failed write the file is truncated to its last whole batch. If that fails too, the
    /// error counts as a disk failure regardless of the original error.
    pub(crate) fn append(
        &mut self,
        location: LogLocation<'_>,
        parts: &[IoSlice<'_>],
        batches: &[BatchMeta],
        index_interval: u32,
    ) -> Result<u32, StorageError> {
        // Write any full buffer of index entries first, so that a full disk fails the append before
        // the batch is written.
        if self.offset_index.tail_is_full() || self.time_index.tail_is_full() {
            self.write_indexes(location)?;
        }
        let largest = self.largest(location)?;
        let file = self.file(location)?;
        let position = self.size;
        self.dirty = true;
        if let Err(error) = file.write_at(parts, u64::from(position)) {
            // Cut off whatever was partially written, so that neither readers nor the next start
            // find a torn batch at the end.
            let cut = file.set_len(u64::from(position));
            let error = match cut {
                Ok(()) => error,
                Err(cut) => std::io::Error::other(format!(
                    "{error}, and truncating the partial write failed: {cut}"
                )),
            };
            let path = location.path(self.base_offset, names::LOG);
            return Err(StorageError::io("write", &path, error));
        }
        if position == 0 {
            self.first_timestamp = batches.iter().map(|batch| batch.max_timestamp).max();
        }
        self.note(batches, largest, index_interval);
        Ok(position)
    }

    /// Updates the size, largest timestamp and indexes for batches just written.
    fn note(&mut self, batches: &[BatchMeta], mut largest: TimestampOffset, interval: u32) {
        let recent = self.recent.get_or_insert_default();
        for batch in batches {
            if batch.max_timestamp > largest.timestamp {
                largest =
                    TimestampOffset { timestamp: batch.max_timestamp, offset: batch.last_offset };
            }
            if self.bytes_since_index > interval {
                let relative = relative(self.base_offset, batch.last_offset);
                self.offset_index
                    .push(OffsetEntry { relative_offset: relative, position: self.size });
                self.time_index.maybe_push(time_entry(self.base_offset, largest));
                self.bytes_since_index = 0;
            }
            recent.push(batch, self.size);
            self.bytes_since_index = self.bytes_since_index.saturating_add(batch.size);
            let size = self.size.checked_add(batch.size);
            self.size = size.expect("a segment is rolled before it has 4 GiB");
        }
        self.largest = Some(largest);
    }

    /// The largest timestamp and its batch, from the time index if not known yet.
    pub(crate) fn largest(
        &mut self,
        location: LogLocation<'_>,
    ) -> Result<TimestampOffset, StorageError> {
        if let Some(largest) = self.largest {
            return Ok(largest);
        }
        self.time_index.load(location, self.base_offset)?;
        let largest = self.time_index.last().map_or(
            TimestampOffset { timestamp: -1, offset: self.base_offset },
            |last| TimestampOffset {
                timestamp: last.timestamp,
                offset: self.base_offset.plus(i64::from(last.relative_offset)),
            },
        );
        self.largest = Some(largest);
        let earlier = self.timestamps_unverified_from.unwrap_or(largest.offset);
        self.timestamps_unverified_from = Some(earlier.min(largest.offset));
        Ok(largest)
    }

    /// Whether either index is full (`segment.index.bytes`). The time index keeps one slot for the
    /// entry added when the segment is rolled.
    pub(crate) fn index_is_full(&self, max_bytes: u32) -> bool {
        self.offset_index.entries() >= max_bytes / 8
            || self.time_index.entries() >= (max_bytes / 12).saturating_sub(1)
    }

    /// Writes the buffered entries of both indexes.
    pub(crate) fn write_indexes(&mut self, location: LogLocation<'_>) -> Result<(), StorageError> {
        self.offset_index.write_tail(location, self.base_offset)?;
        self.time_index.write_tail(location, self.base_offset)
    }

    /// Adds the final time index entry and writes both indexes, as needed when the segment is
    /// rolled or its log is closed (`LogSegment.onBecomeInactiveSegment`). If this or the roll
    /// fails, the segment remains writable.
    pub(crate) fn seal(&mut self, location: LogLocation<'_>) -> Result<(), StorageError> {
        self.txn_index.write_tail(location, self.base_offset)?;
        if self.is_untouched() {
            return Ok(());
        }
        if let Some(largest) = self.largest.filter(|largest| largest.timestamp >= 0) {
            self.time_index.load(location, self.base_offset)?;
            self.time_index.maybe_push(time_entry(self.base_offset, largest));
        }
        // An empty segment needs a log file too.
        self.file(location)?;
        self.write_indexes(location)
    }

    /// Marks the segment as sealed, meaning that it takes no more appends, and frees the resources
    /// that only appends need.
    pub(crate) fn sealed(&mut self) {
        if !self.is_untouched() {
            self.recent = None;
            self.release_indexes();
        }
    }

    /// Whether the segment was loaded from disk and has not been used since.
    fn is_untouched(&self) -> bool {
        self.file.is_none() && self.recent.is_none() && self.size > 0
    }

    /// Closes the files, except those with unsynced writes; they are reopened on demand. Any
    /// `LogSlice` already returned keeps its own file handle.
    pub(crate) fn release(&mut self) {
        self.recent = None;
        self.release_files();
    }

    /// Like [`Self::release`], for the active segment: keeps the in-memory positions of the last
    /// few batches, which serve reads at the log's end.
    pub(crate) fn release_files(&mut self) {
        if !self.dirty {
            self.file = None;
        }
        self.release_indexes();
    }

    /// Closes the files even if they are unsynced, because they are being deleted or were just
    /// scanned.
    pub(crate) fn close(&mut self) {
        self.recent = None;
        self.file = None;
        self.offset_index.close();
        self.time_index.close();
    }

    fn release_indexes(&mut self) {
        self.offset_index.release();
        self.time_index.release();
    }

    /// Frees the index caches if they have been unused since the previous call.
    pub(crate) fn evict_idle_indexes(&mut self) {
        self.offset_index.evict_if_idle();
        self.time_index.evict_if_idle();
    }

    /// Whether the file is open.
    pub(crate) fn is_open(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the segment has unsynced writes.
    pub(crate) fn is_unsynced(&self) -> bool {
        self.dirty
    }

    /// Creates missing files and writes buffered index entries, so that the next sync covers them.
    /// Call it before [`Self::take_unsynced`], which marks the files clean and so must not fail.
    pub(crate) fn prepare_sync(&mut self, location: LogLocation<'_>) -> Result<(), StorageError> {
        if self.dirty && self.size == 0 {
            match self.file(location) {
                // This call creates a new segment's file, which may not exist yet. `Corrupt` means
                // that the file was deleted externally; the next read reports that.
                Ok(_) | Err(StorageError::Corrupt { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        self.offset_index.prepare_sync(location, self.base_offset)?;
        self.time_index.prepare_sync(location, self.base_offset)?;
        self.txn_index.write_tail(location, self.base_offset)?;
        if self.file.is_none() {
            // The segment's own file is closed, so close its index files too. After a crash there
            // can be more unsynced segments than the process has file descriptors.
            self.offset_index.close();
            self.time_index.close();
        }
        Ok(())
    }

    /// Syncs the open files so that they can be closed. Opens no file.
    pub(crate) fn sync(&mut self, location: LogLocation<'_>) -> Result<(), StorageError> {
        let own = match self.file.as_ref().filter(|_| self.dirty) {
            Some(file) => file.sync_data().map(|()| self.dirty = false),
            None => Ok(()),
        };
        let synced = own.and_then(|()| self.offset_index.sync());
        let synced = synced.and_then(|()| self.time_index.sync());
        synced
            .map_err(|e| StorageError::io("sync", &location.path(self.base_offset, names::LOG), e))
    }

    /// Adds the files that need a sync to `files` and marks them clean. With `is_paced`, the
    /// records are written back in chunks first.
    pub(crate) fn take_unsynced(
        &mut self,
        location: LogLocation<'_>,
        is_paced: bool,
        files: &mut Vec<Unsynced>,
    ) {
        let base = self.base_offset;
        files.extend(self.take_unsynced_records(location, is_paced));
        files.extend(self.offset_index.take_unsynced(location, base));
        files.extend(self.time_index.take_unsynced(location, base));
        files.extend(self.txn_index.take_unsynced(location, base));
    }

    /// Like [`Self::take_unsynced`], without the indexes.
    pub(crate) fn take_unsynced_records(
        &mut self,
        location: LogLocation<'_>,
        is_paced: bool,
    ) -> Option<Unsynced> {
        std::mem::take(&mut self.dirty).then(|| match self.file.clone() {
            Some(file) if is_paced => Unsynced::Paced(file, self.size),
            Some(file) => Unsynced::Open(file),
            None => Unsynced::Closed(location.path(self.base_offset, names::LOG)),
        })
    }

    /// The age in milliseconds that counts against `segment.ms`: from the first batch's timestamp
    /// to the new batch's, or by the wall clock if there is no first timestamp
    /// (`LogSegment.timeWaitedForRoll`).
    pub(crate) fn time_waited(&self, now_ms: i64, timestamp: i64) -> i64 {
        match self.first_timestamp {
            Some(first) if first >= 0 => timestamp.saturating_sub(first),
            _ => now_ms.saturating_sub(self.created_ms),
        }
    }

    /// The jitter subtracted from `segment.ms`.
    pub(crate) fn jitter_ms(&self) -> i64 {
        self.jitter_ms
    }
}

fn relative(base: Offset, offset: Offset) -> u32 {
    u32::try_from(offset.0.saturating_sub(base.0)).unwrap_or(u32::MAX)
}

fn time_entry(base: Offset, largest: TimestampOffset) -> TimeEntry {
    TimeEntry { timestamp: largest.timestamp, relative_offset: relative(base, largest.offset) }
}
