//! Reads the batches of a segment file, in large chunks.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use ottla_wire::record::{Batch, BatchHeader, RecordError, RecordIter};

use super::error::DumpError;

/// The minimum read size.
const CHUNK: u64 = 256 << 10;
/// The size of a batch header up to and including the magic byte. Fewer bytes cannot be a batch.
const UP_TO_MAGIC: u64 = 17;
/// The smallest batch length that Kafka accepts, in any message format.
const MIN_BATCH_LENGTH: i32 = 14;
/// The maximum decompressed size of a batch's records.
const MAX_DECOMPRESSED: usize = 1 << 30;

/// A segment file.
pub(super) struct Segment {
    path: PathBuf,
    file: File,
    /// The position at which reading stops.
    end: u64,
    chunk: Bytes,
    chunk_at: u64,
}

/// A batch header and the batch's bytes.
pub(super) struct SegmentBatch {
    pub(super) header: BatchHeader,
    pub(super) bytes: Bytes,
}

impl SegmentBatch {
    /// Returns an iterator over the records.
    pub(super) fn records(&self) -> Result<RecordIter, RecordError> {
        let batch = Batch { header: self.header, position: 0, bytes: &self.bytes };
        RecordIter::of_batch(&self.bytes, &batch, MAX_DECOMPRESSED)
    }

    /// Returns the batch size in bytes.
    pub(super) fn size(&self) -> u64 {
        self.bytes.len() as u64
    }
}

impl Segment {
    /// Opens a file, of which only the first `max_bytes` bytes are read.
    pub(super) fn open(path: &Path, max_bytes: u64) -> Result<Self, DumpError> {
        let file = File::open(path).map_err(DumpError::read(path))?;
        let length = file.metadata().map_err(DumpError::read(path))?.len();
        let end = length.min(max_bytes);
        Ok(Self { path: path.to_owned(), file, end, chunk: Bytes::new(), chunk_at: 0 })
    }

    /// Returns the number of readable bytes.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Returns the batch at `position`, or `None` if no complete batch fits before `end`.
    pub(super) fn batch_at(
        &mut self,
        position: u64,
        end: u64,
    ) -> Result<Option<SegmentBatch>, DumpError> {
        let end = end.min(self.end);
        let Some(head) = self.bytes(position, UP_TO_MAGIC, end)? else { return Ok(None) };
        let length = head.get(8..).and_then(|rest| rest.first_chunk().copied());
        let length = i32::from_be_bytes(length.unwrap_or_default());
        let wrong = |error| DumpError::Batch { path: self.path.clone(), position, error };
        if length < MIN_BATCH_LENGTH {
            return Err(wrong(RecordError::BatchLength(length)));
        }
        let size = BatchHeader::LOG_OVERHEAD as u64 + u64::from(length.unsigned_abs());
        let path = self.path.clone();
        let Some(bytes) = self.bytes(position, size, end)? else { return Ok(None) };
        let wrong = |error| DumpError::Batch { path, position, error };
        let header = BatchHeader::parse_any(&bytes).map_err(wrong)?;
        Ok(Some(SegmentBatch { header, bytes }))
    }

    /// Returns a function that wraps a record error for the batch at `position`.
    pub(super) fn fault(&self, position: u64) -> impl FnOnce(RecordError) -> DumpError + use<> {
        let path = self.path.clone();
        move |error| DumpError::Batch { path, position, error }
    }

    fn bytes(&mut self, at: u64, size: u64, end: u64) -> Result<Option<Bytes>, DumpError> {
        if at.checked_add(size).is_none_or(|after| after > end) {
            return Ok(None);
        }
        if let Some(found) = self.held(at, size) {
            return Ok(Some(found));
        }
        let wanted = size.max(CHUNK).min(self.end.saturating_sub(at));
        let mut buffer = vec![0; usize::try_from(wanted).unwrap_or(usize::MAX)];
        self.file.read_exact_at(&mut buffer, at).map_err(DumpError::read(&self.path))?;
        self.chunk = Bytes::from(buffer);
        self.chunk_at = at;
        Ok(self.held(at, size))
    }

    fn held(&self, at: u64, size: u64) -> Option<Bytes> {
        let from = usize::try_from(at.checked_sub(self.chunk_at)?).ok()?;
        let to = from.checked_add(usize::try_from(size).ok()?)?;
        (to <= self.chunk.len()).then(|| self.chunk.slice(from..to))
    }
}
