//! Writing a new segment beside a log's own, under `.cleaned` names. All of it blocks.

use std::io::{self, IoSlice};
use std::path::PathBuf;
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::SegmentSnapshot;
use crate::storage::index::{Entry, OffsetEntry, TimeEntry};
use crate::storage::names::{self, CLEANED};
use crate::storage::segment::{BatchMeta, MAX_SIZE};
use crate::storage::{DiskFile, OpenMode, StorageError};

/// The dirty bytes that start a write-back, so that the final fsync stalls no other I/O.
const WRITE_BACK_BYTES: u32 = 4 << 20;
/// The bytes of index entries that are buffered per index.
const INDEX_BUFFER: usize = 64 << 10;

/// A complete and synced segment that is not part of a log yet. Dropping it removes its files.
#[derive(Debug)]
pub struct CleanedSegment {
    snapshot: SegmentSnapshot,
    pub(super) base_offset: Offset,
    /// One past the last offset; the base offset if the segment is empty.
    pub(super) end_offset: Offset,
    pub(super) size: u32,
    /// The suffixes of the `.cleaned` files that this value owns.
    pub(super) suffixes: Vec<&'static str>,
}

impl CleanedSegment {
    /// The path of one of the segment's files, with `stage` appended.
    pub(super) fn path(&self, suffix: &str, stage: &str) -> PathBuf {
        self.snapshot.location().path(self.base_offset, &[suffix, stage].concat())
    }

    /// Creates one of the segment's files.
    pub(super) fn create(&mut self, suffix: &'static str) -> Result<Output, StorageError> {
        let path = self.path(suffix, CLEANED);
        let file = self.snapshot.location().disk.open(&path, OpenMode::Truncate);
        let file = file.map_err(|error| StorageError::io("create", &path, error))?;
        self.suffixes.push(suffix);
        Ok(Output { file, path, len: 0, buffer: Vec::new() })
    }
}

impl Drop for CleanedSegment {
    fn drop(&mut self) {
        for suffix in &self.suffixes {
            // The next replacement, or else the next start, removes what is left.
            drop(self.snapshot.location().disk.remove_file(&self.path(suffix, CLEANED)));
        }
    }
}

/// A file that is written from front to back.
#[derive(Debug)]
pub(super) struct Output {
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    len: u64,
    /// The bytes that follow those written.
    buffer: Vec<u8>,
}

impl Output {
    fn write(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let written = self.file.write_at(&[IoSlice::new(bytes)], self.len);
        written.map_err(|error| StorageError::io("write", &self.path, error))?;
        self.len += bytes.len() as u64;
        Ok(())
    }

    /// Writes the buffer if it has more than `limit` bytes.
    fn drain(&mut self, limit: usize) -> Result<(), StorageError> {
        if self.buffer.len() <= limit {
            return Ok(());
        }
        let buffer = std::mem::take(&mut self.buffer);
        self.write(&buffer)
    }
}

/// Writes a new segment and its indexes. After an error it must be dropped, which removes its
/// files. Only a failed write-back or fsync takes the log directory offline.
#[derive(Debug)]
pub struct SegmentWriter {
    log: Output,
    offset_index: Output,
    time_index: Output,
    txn_index: Option<Output>,
    /// The largest timestamp so far, with the first batch that has it.
    largest: TimeEntry,
    /// The timestamp of the last time index entry.
    indexed_timestamp: i64,
    bytes_since_index: u32,
    written_back: u32,
    segment: CleanedSegment,
}

impl SegmentWriter {
    /// Starts a segment at `base_offset` in the directory of the snapshot's log.
    ///
    /// # Errors
    /// Fails if the directory is offline or a file cannot be created.
    pub fn create(snapshot: &SegmentSnapshot, base_offset: Offset) -> Result<Self, StorageError> {
        snapshot.0.env.health.check()?;
        let mut segment = CleanedSegment {
            snapshot: snapshot.clone(),
            base_offset,
            end_offset: base_offset,
            size: 0,
            suffixes: Vec::new(),
        };
        Ok(Self {
            log: segment.create(names::LOG)?,
            offset_index: segment.create(names::INDEX)?,
            time_index: segment.create(names::TIME_INDEX)?,
            txn_index: None,
            largest: TimeEntry { timestamp: -1, relative_offset: 0 },
            indexed_timestamp: -1,
            bytes_since_index: 0,
            written_back: 0,
            segment,
        })
    }

    /// The bytes appended so far.
    #[must_use]
    pub fn size(&self) -> u32 {
        self.segment.size
    }

    /// One past the last offset appended; the base offset if there is none.
    #[must_use]
    pub fn end_offset(&self) -> Offset {
        self.segment.end_offset
    }

    /// Whether the segment format has room for `bytes` more that end at `last_offset`.
    #[must_use]
    pub fn can_hold(&self, bytes: usize, last_offset: Offset) -> bool {
        let size = u64::from(self.segment.size).saturating_add(bytes as u64);
        size <= MAX_SIZE.into() && self.relative(last_offset).is_some()
    }

    fn relative(&self, offset: Offset) -> Option<u32> {
        let relative = offset.0.checked_sub(self.segment.base_offset.0)?;
        u32::try_from(i32::try_from(relative).ok()?).ok()
    }

    /// Appends `bytes`, the concatenation of `batches`.
    ///
    /// # Errors
    /// Fails if the batches are out of order or do not fit, on an I/O error, and with a full disk
    /// before the directory would have to reject its clients' records.
    pub fn append(&mut self, bytes: &[u8], batches: &[BatchMeta]) -> Result<(), StorageError> {
        let total: u64 = batches.iter().map(|batch| u64::from(batch.size)).sum();
        if total != bytes.len() as u64 {
            return Err(StorageError::SizeMismatch { batches: total, bytes: bytes.len() as u64 });
        }
        let health = Arc::clone(&self.segment.snapshot.0.env.health);
        health.check()?;
        if total > 0 && !health.has_room_for(total) {
            let full = io::Error::new(io::ErrorKind::StorageFull, "too little free disk space");
            return Err(StorageError::io("write", &self.log.path, full));
        }
        batches.iter().try_for_each(|batch| self.index(batch))?;
        self.log.write(bytes)?;
        health.record_written(bytes.len());
        self.offset_index.drain(INDEX_BUFFER)?;
        self.time_index.drain(INDEX_BUFFER)?;
        let dirty = self.segment.size - self.written_back;
        if dirty >= WRITE_BACK_BYTES {
            let written = self.log.file.write_back(self.written_back.into(), dirty.into());
            written.map_err(|e| health.fail(StorageError::io("write", &self.log.path, e)))?;
            self.written_back = self.segment.size;
        }
        Ok(())
    }

    /// The lowest offset that the segment may hold.
    pub(super) fn base_offset(&self) -> Offset {
        self.segment.base_offset
    }

    /// Appends bytes that are not valid batches.
    pub(super) fn append_corrupt(&mut self, bytes: &[u8]) -> Result<(), StorageError> {
        let size = u32::try_from(self.log.len + bytes.len() as u64).ok();
        let full = || StorageError::io("write", &self.log.path, io::ErrorKind::FileTooLarge.into());
        self.segment.size = size.filter(|size| *size <= MAX_SIZE).ok_or_else(full)?;
        self.log.write(bytes)
    }

    /// Accounts for a batch, with the index entries that an append to a log would make.
    fn index(&mut self, batch: &BatchMeta) -> Result<(), StorageError> {
        let (expected, got) = (self.segment.end_offset, batch.base_offset);
        if got < expected || batch.last_offset < got {
            return Err(StorageError::OutOfOrder { expected, got });
        }
        let fits = self.can_hold(batch.size as usize, batch.last_offset);
        let Some(relative_offset) = self.relative(batch.last_offset).filter(|_| fits) else {
            let why = io::Error::new(io::ErrorKind::FileTooLarge, "the segment is full");
            return Err(StorageError::io("write", &self.log.path, why));
        };
        if batch.max_timestamp > self.largest.timestamp {
            self.largest = TimeEntry { timestamp: batch.max_timestamp, relative_offset };
        }
        if self.bytes_since_index > self.segment.snapshot.config().index_interval_bytes {
            let entry = OffsetEntry { relative_offset, position: self.segment.size };
            entry.encode(&mut self.offset_index.buffer);
            self.index_largest();
            self.bytes_since_index = 0;
        }
        self.bytes_since_index += batch.size;
        self.segment.size += batch.size;
        self.segment.end_offset = batch.last_offset.plus(1);
        Ok(())
    }

    fn index_largest(&mut self) {
        if self.largest.timestamp > self.indexed_timestamp {
            self.largest.encode(&mut self.time_index.buffer);
            self.indexed_timestamp = self.largest.timestamp;
        }
    }

    /// Appends encoded entries to the index of aborted transactions, in the order of their markers.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn append_aborted(&mut self, entries: &[u8]) -> Result<(), StorageError> {
        let index = match self.txn_index.take() {
            Some(index) => index,
            None => self.segment.create(names::TXN_INDEX)?,
        };
        let index = self.txn_index.insert(index);
        index.buffer.extend_from_slice(entries);
        index.drain(INDEX_BUFFER)
    }

    /// Completes the indexes and syncs all files.
    ///
    /// # Errors
    /// Fails on an I/O error.
    pub fn finish(mut self) -> Result<CleanedSegment, StorageError> {
        self.index_largest();
        let Self { log, offset_index, time_index, txn_index, segment, .. } = self;
        let health = &segment.snapshot.0.env.health;
        for mut output in [log, offset_index, time_index].into_iter().chain(txn_index) {
            output.drain(0)?;
            let synced = output.file.sync_data();
            synced.map_err(|error| health.fail(StorageError::io("sync", &output.path, error)))?;
        }
        Ok(segment)
    }
}
