//! Sequential reading of a segment with full checksum verification.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::record::{
    Batch, BatchHeader, CRC_START, MAX_DECOMPRESSED_BYTES, crc32c, legacy, verify_crc,
};

use crate::storage::DiskFile;
use crate::storage::bad_sectors::BadSectors;
use crate::storage::error::Problem;

/// The read size, small enough to stay in the CPU cache between reading and verifying.
const CHUNK: usize = 256 * 1024;
/// The length of a batch's prefix through the magic byte, enough to spot a possible batch start.
pub(super) const PEEK: usize = 17;

/// The result of verifying the next batch of a segment.
pub(super) enum Checked {
    Good(BatchHeader),
    Bad(Problem),
    End,
}

/// Reads a file in chunks and checks one batch after the other.
pub(super) struct Reader {
    file: Arc<dyn DiskFile>,
    position: u64,
    end: u64,
    /// The bytes up to `end` if the file has them in memory, where they are checked without a copy.
    held: Bytes,
    /// Empty until the file is first read.
    chunk: Vec<u8>,
    chunk_size: usize,
    chunk_at: u64,
    chunk_len: usize,
    bad_sectors: BadSectors,
}

impl Reader {
    pub(super) fn new(file: Arc<dyn DiskFile>, start: u32, end: u32) -> Self {
        let size = CHUNK.min((end - start) as usize).max(BatchHeader::SIZE);
        Self {
            held: file.held(start.into(), (end - start) as usize).unwrap_or_default(),
            file,
            position: u64::from(start),
            end: u64::from(end),
            chunk: Vec::new(),
            chunk_size: size,
            chunk_at: 0,
            chunk_len: 0,
            bad_sectors: BadSectors::default(),
        }
    }

    /// The position of the next batch.
    pub(super) fn position(&self) -> u64 {
        self.position
    }

    /// The end position of the segment.
    pub(super) fn end(&self) -> u64 {
        self.end
    }

    /// Whether any of `bytes` could not be read.
    pub(super) fn is_unreadable(&self, bytes: Range<u64>) -> bool {
        self.bad_sectors.overlap(bytes)
    }

    /// A copy of the `count` bytes at `position`, which must fit in a chunk.
    pub(super) fn copy_at(&mut self, position: u64, count: usize) -> io::Result<Vec<u8>> {
        let current = std::mem::replace(&mut self.position, position);
        let copy = self.at_least(count).map(|it| it.get(..count).unwrap_or_default().to_vec());
        self.position = current;
        copy
    }

    /// Moves to `position`, clamped to the end.
    pub(super) fn seek(&mut self, position: u64) {
        self.position = position.min(self.end);
    }

    /// Parses the batch header at `position`, if there is a valid one.
    pub(super) fn header_at(&mut self, position: u64) -> io::Result<Option<BatchHeader>> {
        if position >= self.end {
            return Ok(None);
        }
        self.seek(position);
        Ok(BatchHeader::parse_any(self.front()?).ok())
    }

    /// Whether the range holds only copies of `pattern`, which is shorter than a batch header.
    pub(super) fn repeats(&mut self, bytes: Range<u64>, pattern: &[u8]) -> io::Result<bool> {
        self.seek(bytes.start);
        while self.position < bytes.end && self.front()?.starts_with(pattern) {
            self.position += pattern.len() as u64;
        }
        Ok(self.position == bytes.end)
    }

    /// The bytes at the position: at least a whole header, unless the segment ends sooner.
    fn front(&mut self) -> io::Result<&[u8]> {
        let left = usize::try_from(self.end - self.position).unwrap_or(usize::MAX);
        self.at_least(left.min(BatchHeader::SIZE))
    }

    /// The first position at or after `position` whose bytes satisfy `may_begin`, if any.
    pub(super) fn find(
        &mut self,
        position: u64,
        may_begin: impl Fn(&[u8; PEEK]) -> bool,
    ) -> io::Result<Option<u64>> {
        let mut at = position;
        while at + legacy::MIN_SIZE as u64 <= self.end {
            self.seek(at);
            let bytes = self.front()?;
            let begins = |window: &[u8]| window.first_chunk().is_some_and(&may_begin);
            if let Some(found) = bytes.windows(PEEK).position(begins) {
                return Ok(Some(at + found as u64));
            }
            at += (bytes.len() - PEEK + 1) as u64;
        }
        Ok(None)
    }

    /// Reads and fully verifies the next batch. Does not advance past an invalid batch.
    pub(super) fn next(&mut self) -> io::Result<Checked> {
        let start = self.position;
        let checked = self.check_next();
        // The zeros that stand for a bad sector pass the checksum if the batch had zeros there.
        if self.is_unreadable(start..self.position) {
            self.position = start;
            return Ok(Checked::Bad(Problem::Unreadable));
        }
        checked
    }

    #[inline]
    fn check_next(&mut self) -> io::Result<Checked> {
        let left = self.end - self.position;
        if left == 0 {
            return Ok(Checked::End);
        }
        let Ok(header) = BatchHeader::parse_any(self.front()?) else {
            let is_short = left < BatchHeader::SIZE as u64;
            return Ok(Checked::Bad(if is_short { Problem::Truncated } else { Problem::Header }));
        };
        let size = header.size_in_bytes();
        if size as u64 > left {
            return Ok(Checked::Bad(Problem::Truncated));
        }
        if header.is_legacy() {
            return self.old_message(header);
        }
        let crc = if size <= CHUNK.max(self.held_rest().len()) {
            self.at_least(size)?.get(CRC_START..size).map(crc32c)
        } else {
            let covered = self.position + CRC_START as u64..self.position + size as u64;
            Some(self.digest(crc_fast::CrcAlgorithm::Crc32Iscsi, covered)?)
        };
        if crc != Some(header.crc) {
            return Ok(Checked::Bad(Problem::Checksum));
        }
        self.position += size as u64;
        Ok(Checked::Good(header))
    }

    /// Verifies a message of format 0 or 1, and finds the first offset of a compressed one.
    fn old_message(&mut self, mut header: BatchHeader) -> io::Result<Checked> {
        let (position, size) = (self.position, header.size_in_bytes());
        let is_intact = if size <= CHUNK {
            verify_crc(self.at_least(size)?).is_ok()
        } else {
            let covered = position + legacy::CRC_START as u64..position + size as u64;
            self.digest(crc_fast::CrcAlgorithm::Crc32IsoHdlc, covered)? == header.crc
        };
        if !is_intact {
            return Ok(Checked::Bad(Problem::Checksum));
        }
        if header.is_wrapper() {
            let mut bytes = vec![0; size];
            self.bad_sectors.read_at(&*self.file, &mut bytes, position)?;
            let batch = Batch { header, position: 0, bytes: &bytes };
            // A message with a valid checksum is not torn, so it stays even if it cannot be read.
            let exact = batch.exact(MAX_DECOMPRESSED_BYTES);
            header = exact.map_or(header, |batch| batch.header);
        }
        self.position += size as u64;
        Ok(Checked::Good(header))
    }

    /// The held bytes from the position on; empty if they do not include it.
    fn held_rest(&self) -> &[u8] {
        let start = self.held.len().checked_sub((self.end - self.position) as usize);
        start.and_then(|start| self.held.get(start..)).unwrap_or_default()
    }

    /// Returns at least `count` bytes at the current position; fails if the file has fewer.
    fn at_least(&mut self, count: usize) -> io::Result<&[u8]> {
        if self.held_rest().len() >= count {
            return Ok(self.held_rest());
        }
        let start =
            self.position.checked_sub(self.chunk_at).and_then(|at| usize::try_from(at).ok());
        let start = match start {
            Some(start) if start + count <= self.chunk_len => start,
            _ => {
                self.fill(self.position)?;
                0
            }
        };
        let bytes = self.chunk.get(start..self.chunk_len).unwrap_or_default();
        if bytes.len() < count {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        Ok(bytes)
    }

    fn fill(&mut self, position: u64) -> io::Result<()> {
        let rest = usize::try_from(self.end - position).unwrap_or(usize::MAX);
        if self.chunk.is_empty() {
            self.chunk = vec![0; self.chunk_size];
        }
        let size = self.chunk.len().min(rest);
        let chunk = self.chunk.get_mut(..size).unwrap_or_default();
        self.chunk_len = self.bad_sectors.read_at(&*self.file, chunk, position)?;
        self.chunk_at = position;
        Ok(())
    }

    /// Computes a checksum over a file range chunk by chunk. The length may be corrupt, so no
    /// buffer is allocated for it.
    fn digest(&mut self, kind: crc_fast::CrcAlgorithm, bytes: Range<u64>) -> io::Result<u32> {
        let mut digest = crc_fast::Digest::new(kind);
        let mut at = bytes.start;
        while at < bytes.end {
            self.fill(at)?;
            let wanted = usize::try_from(bytes.end - at).unwrap_or(usize::MAX).min(self.chunk_len);
            if wanted == 0 {
                return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
            }
            digest.update(self.chunk.get(..wanted).unwrap_or_default());
            at += wanted as u64;
        }
        Ok(u32::try_from(digest.finalize()).unwrap_or(0))
    }
}
