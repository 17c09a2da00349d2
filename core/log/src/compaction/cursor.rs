//! Reads the batches of one segment in chunks. It verifies each batch, also one that will be
//! dropped or copied, so that compaction never acts on corrupt bytes or gives them a new checksum.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use crc_fast::{CrcAlgorithm, Digest};
use ottla_wire::base::Offset;
use ottla_wire::record::{
    Batch, BatchHeader, CRC_START, MAX_DECOMPRESSED_BYTES, RecordError, RecordView, RecordViews,
    UnpackedBatch, legacy, verify_crc,
};

use crate::storage::{DiskFile, Problem, SegmentInfo, SegmentSnapshot, StorageError};

/// The buffer grows beyond this size only for a batch whose checksum has confirmed its length.
const MAX_UNVERIFIED_BYTES: usize = 8 << 20;
/// A chunk ends early once its batches have decompressed to this many bytes.
const MAX_UNPACKED_PER_CHUNK: usize = 4 << 20;

/// The read buffer of a pass.
pub(super) struct ReadBuffer {
    bytes: Vec<u8>,
    chunk_size: usize,
}

impl ReadBuffer {
    pub(super) fn new(chunk_size: usize) -> Self {
        Self { bytes: Vec::new(), chunk_size: chunk_size.max(BatchHeader::SIZE) }
    }

    fn prefix(&mut self, len: usize) -> &mut [u8] {
        if self.bytes.len() < len {
            self.bytes.resize(len, 0);
        }
        &mut self.bytes[..len]
    }
}

/// The bytes at a cursor's position: at least one whole batch, unless the segment has ended.
pub(super) struct Chunk<'a> {
    rest: &'a [u8],
    unpacker: Unpacker,
}

impl Chunk<'_> {
    pub(super) fn unpacker(&mut self) -> &mut Unpacker {
        &mut self.unpacker
    }
}

/// Decompresses the batches of a chunk and counts that work.
pub(super) struct Unpacker {
    unpacked: usize,
}

impl Unpacker {
    pub(super) fn unpack<'a>(&mut self, batch: Batch<'a>) -> Result<UnpackedBatch<'a>, Problem> {
        let unpacked =
            UnpackedBatch::new(batch, MAX_DECOMPRESSED_BYTES).map_err(|_| Problem::Records)?;
        self.unpacked += unpacked.section().len();
        Ok(unpacked)
    }
}

/// The records of a batch, checked for ascending offsets within the batch's range.
pub(super) struct Records<'a> {
    views: RecordViews<'a>,
    lowest: Offset,
    last: Offset,
}

impl<'a> Records<'a> {
    pub(super) fn new(unpacked: &'a UnpackedBatch<'_>, header: &BatchHeader) -> Self {
        Self { views: unpacked.records(), lowest: header.base_offset, last: header.last_offset() }
    }

    #[inline(always)]
    pub(super) fn next_record(&mut self) -> Result<Option<RecordView<'a>>, Problem> {
        let Some(record) = self.views.next() else { return Ok(None) };
        let record = record.map_err(|_| Problem::Records)?;
        if record.offset < self.lowest || record.offset > self.last {
            return Err(Problem::Offsets);
        }
        self.lowest = record.offset.plus(1);
        Ok(Some(record))
    }
}

/// A position in a segment.
pub(super) struct Cursor {
    segment: SegmentInfo,
    file: Arc<dyn DiskFile>,
    path: PathBuf,
    position: usize,
    /// The lowest base offset that the next batch may have.
    next_offset: Offset,
}

impl Cursor {
    pub(super) fn open(
        snapshot: &SegmentSnapshot,
        segment: SegmentInfo,
    ) -> Result<Self, StorageError> {
        Ok(Self {
            segment,
            file: snapshot.open(&segment)?,
            path: snapshot.path(&segment),
            position: 0,
            next_offset: segment.base_offset,
        })
    }

    pub(super) fn segment(&self) -> &SegmentInfo {
        &self.segment
    }

    pub(super) fn position(&self) -> usize {
        self.position
    }

    /// The bytes from the position to the end of the segment.
    pub(super) fn remaining(&self) -> usize {
        self.segment.size as usize - self.position
    }

    pub(super) fn rewind(&mut self) {
        (self.position, self.next_offset) = (0, self.segment.base_offset);
    }

    /// The error for a problem with the batch at the position.
    pub(super) fn corrupt(&self, problem: Problem) -> StorageError {
        StorageError::Corrupt { path: self.path.clone(), position: self.position as u64, problem }
    }

    pub(super) fn read<'a>(&self, buffer: &'a mut ReadBuffer) -> Result<Chunk<'a>, StorageError> {
        let mut len = buffer.chunk_size.min(self.remaining());
        if len > 0 {
            self.read_exact(buffer.prefix(len), 0)?;
            let header = self.parse(buffer.prefix(len))?;
            let size = header.size_in_bytes();
            if size > len {
                let mut filled = len;
                if size > MAX_UNVERIFIED_BYTES {
                    self.verify_in_pieces(&header, buffer.prefix(len))?;
                    filled = 0;
                }
                self.read_exact(&mut buffer.prefix(size)[filled..], filled)?;
                len = size;
            }
        }
        let unpacker = Unpacker { unpacked: 0 };
        Ok(Chunk { rest: buffer.prefix(len), unpacker })
    }

    /// The verified batch at the position; `None` at the end of the chunk.
    pub(super) fn peek<'a>(&self, chunk: &Chunk<'a>) -> Result<Option<Batch<'a>>, StorageError> {
        // The last message of a segment in an old format may be shorter than a batch header.
        let needed = self.remaining().clamp(1, BatchHeader::SIZE);
        if chunk.rest.len() < needed || chunk.unpacker.unpacked > MAX_UNPACKED_PER_CHUNK {
            return Ok(None);
        }
        let header = self.parse(chunk.rest)?;
        let Some(bytes) = chunk.rest.get(..header.size_in_bytes()) else { return Ok(None) };
        verify_crc(bytes).map_err(|_| self.corrupt(Problem::Checksum))?;
        let batch = Batch { header, position: self.position, bytes };
        let batch = batch.exact(MAX_DECOMPRESSED_BYTES);
        let batch = batch.map_err(|_| self.corrupt(Problem::Records))?;
        // The checksum does not cover the base offset.
        let (base, last) = (batch.header.base_offset, batch.header.last_offset());
        if base < self.next_offset || last < base || last >= self.segment.end_offset {
            return Err(self.corrupt(Problem::Offsets));
        }
        Ok(Some(batch))
    }

    /// Moves past `batch`, which [`Self::peek`] returned.
    pub(super) fn advance(&mut self, chunk: &mut Chunk<'_>, batch: &Batch<'_>) {
        chunk.rest = &chunk.rest[batch.bytes.len()..];
        self.position += batch.bytes.len();
        self.next_offset = batch.header.next_offset();
    }

    fn parse(&self, bytes: &[u8]) -> Result<BatchHeader, StorageError> {
        match BatchHeader::parse_any(bytes) {
            Ok(header) if header.size_in_bytes() <= self.remaining() => Ok(header),
            Ok(_) | Err(RecordError::Truncated { .. }) => Err(self.corrupt(Problem::Truncated)),
            Err(_) => Err(self.corrupt(Problem::Header)),
        }
    }

    fn verify_in_pieces(&self, header: &BatchHeader, piece: &mut [u8]) -> Result<(), StorageError> {
        let (algorithm, start) = match header.is_legacy() {
            true => (CrcAlgorithm::Crc32IsoHdlc, legacy::CRC_START),
            false => (CrcAlgorithm::Crc32Iscsi, CRC_START),
        };
        let (mut digest, size) = (Digest::new(algorithm), header.size_in_bytes());
        for from in (start..size).step_by(piece.len()) {
            let len = piece.len().min(size - from);
            self.read_exact(&mut piece[..len], from)?;
            digest.update(&piece[..len]);
        }
        let is_intact = digest.finalize() == u64::from(header.crc);
        if is_intact { Ok(()) } else { Err(self.corrupt(Problem::Checksum)) }
    }

    /// Fills `target` with the bytes that start `skip` bytes after the position.
    fn read_exact(&self, target: &mut [u8], skip: usize) -> Result<(), StorageError> {
        let failed = |error: io::Error| StorageError::read(&self.path, self.position as u64, error);
        let read = self.file.read_at(target, (self.position + skip) as u64).map_err(failed)?;
        if read == target.len() { Ok(()) } else { Err(self.corrupt(Problem::Truncated)) }
    }
}
