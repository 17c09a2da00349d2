//! A range of a segment file to send over the network.

use std::io;
use std::os::fd::BorrowedFd;
use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::base::Offset;

use super::DiskFile;

/// Whole batches in a segment file, as returned by a fetch. They are sent from the file or, if they
/// had to be read from the disk or were just written, from a buffer.
///
/// The slice keeps the file open, so retention or topic deletion cannot invalidate it. A truncation
/// does: the removed part cannot be read, even after other batches have taken its place.
#[derive(Clone, Debug)]
pub struct LogSlice {
    /// The segment's file.
    pub file: Arc<dyn DiskFile>,
    /// The byte position of the first batch.
    pub position: u64,
    /// The length in bytes, covering whole batches; 0 if there is nothing to read.
    pub length: u32,
    /// The base offset of the segment that contains the slice.
    pub segment_base_offset: Offset,
}

impl LogSlice {
    /// A slice of batches that are in memory, the first of which begins at `base_offset`.
    #[must_use]
    pub fn in_memory(batches: Bytes, base_offset: Offset) -> Self {
        let length = u32::try_from(batches.len()).unwrap_or(u32::MAX);
        let file = Arc::new(MemoryFile(batches));
        Self { file, position: 0, length, segment_base_offset: base_offset }
    }

    /// Whether there is nothing to read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.length == 0
    }

    /// The file descriptor for `sendfile`; `None` for a simulated file.
    #[must_use]
    pub fn fd(&self) -> Option<BorrowedFd<'_>> {
        self.file.fd()
    }

    /// Fails like a read if the log has been truncated within the slice. Whoever uses [`Self::fd`]
    /// must check that.
    pub fn check_not_truncated(&self) -> io::Result<()> {
        if self.position + u64::from(self.length) > self.file.readable_len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        Ok(())
    }

    /// The bytes, if they are buffered in this process's memory.
    #[must_use]
    pub fn held(&self) -> Option<Bytes> {
        self.file.held(self.position, usize::try_from(self.length).ok()?)
    }

    /// Copies the bytes out, for when `sendfile` cannot be used (TLS, tests).
    pub fn read_to_vec(&self) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(self.length).unwrap_or(0)];
        self.read_into(&mut bytes)?;
        Ok(bytes)
    }

    /// Fills `buf`, which must not be longer than the slice, from the start of the slice.
    pub fn read_into(&self, buf: &mut [u8]) -> io::Result<()> {
        if self.file.read_at(buf, self.position)? < buf.len() {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof));
        }
        Ok(())
    }
}

/// A read-only file that is not on any disk.
#[derive(Debug)]
struct MemoryFile(Bytes);

impl DiskFile for MemoryFile {
    fn read_at(&self, buf: &mut [u8], position: u64) -> io::Result<usize> {
        let rest = usize::try_from(position).ok().and_then(|at| self.0.get(at..));
        io::Read::read(&mut rest.unwrap_or_default(), buf)
    }

    fn write_at(&self, _: &[io::IoSlice<'_>], _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn set_len(&self, _: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn fd(&self) -> Option<BorrowedFd<'_>> {
        None
    }

    fn held(&self, position: u64, len: usize) -> Option<Bytes> {
        let at = usize::try_from(position).ok()?;
        let end = at.checked_add(len)?;
        (end <= self.0.len()).then(|| self.0.slice(at..end))
    }
}
