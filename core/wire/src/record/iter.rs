//! Iteration over the batches in a buffer.

use super::{BatchHeader, RecordError, legacy};

/// One complete batch of a buffer.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    /// The parsed header.
    pub header: BatchHeader,
    /// The position of the batch in the buffer.
    pub position: usize,
    /// The bytes of the batch, including the header.
    pub bytes: &'a [u8],
}

impl<'a> Batch<'a> {
    /// The record section of a batch of format 2: everything after the header, still compressed.
    #[must_use]
    pub fn payload(&self) -> &'a [u8] {
        self.bytes.get(BatchHeader::SIZE..).unwrap_or_default()
    }

    /// The batch with its real base offset and record count. Finding those of a compressed message
    /// of format 0 or 1 means decompressing it, to at most `limit` bytes.
    #[inline]
    pub fn exact(self, limit: usize) -> Result<Self, RecordError> {
        if !self.header.is_wrapper() {
            return Ok(self);
        }
        Ok(Self { header: legacy::exact_header(&self, limit)?, ..self })
    }
}

/// Yields the batches of a buffer in order, in any message format. A truncated or unreadable batch
/// yields one error and ends the iteration; [`BatchIter::position`] then returns its start.
#[derive(Clone, Debug)]
pub struct BatchIter<'a> {
    buffer: &'a [u8],
    position: usize,
    failed: bool,
}

impl<'a> BatchIter<'a> {
    /// Starts at the first byte of `buffer`.
    #[must_use]
    pub fn new(buffer: &'a [u8]) -> Self {
        Self { buffer, position: 0, failed: false }
    }

    /// The total size of the complete batches yielded so far.
    #[must_use]
    pub fn position(&self) -> usize {
        self.position
    }

    fn step(&self) -> Result<Batch<'a>, RecordError> {
        let rest = self.buffer.get(self.position..).unwrap_or_default();
        let header = BatchHeader::parse_any(rest)?;
        let size = header.size_in_bytes();
        match rest.get(..size) {
            Some(bytes) => Ok(Batch { header, position: self.position, bytes }),
            None => Err(RecordError::Truncated { needed: size, available: rest.len() }),
        }
    }
}

impl<'a> Iterator for BatchIter<'a> {
    type Item = Result<Batch<'a>, RecordError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.position >= self.buffer.len() {
            return None;
        }
        let step = self.step();
        match &step {
            Ok(batch) => self.position += batch.bytes.len(),
            Err(_) => self.failed = true,
        }
        Some(step)
    }
}
