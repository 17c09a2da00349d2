//! An index file of fixed-size ascending entries. The newest entries (the tail) are buffered in
//! memory until they are written.

use std::io::{self, ErrorKind, IoSlice};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::Offset;

use crate::storage::block_cache::BlockCache;
use crate::storage::error::Problem;
use crate::storage::names::{DELETED, segment_file};
use crate::storage::unsynced::Unsynced;
use crate::storage::{Disk, DiskFile, ErrorClass, OpenMode, StorageError};

/// The largest index that is read in full, enough for all the entries a segment can have.
const MAX_FILE: usize = 512 << 20;
/// The number of entries buffered in memory before they are written together.
const TAIL: usize = 64;

/// The location of a log's files.
#[derive(Clone, Copy, Debug)]
pub(crate) struct LogLocation<'a> {
    /// The file system.
    pub(crate) disk: &'a dyn Disk,
    /// The partition's directory.
    pub(crate) dir: &'a Path,
}

impl LogLocation<'_> {
    /// The path of one of a segment's files.
    pub(crate) fn path(&self, base: Offset, suffix: &str) -> PathBuf {
        self.dir.join(segment_file(base, suffix))
    }

    /// Opens one of a segment's files.
    pub(crate) fn open(
        &self,
        base: Offset,
        suffix: &str,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        let path = self.path(base, suffix);
        self.disk.open(&path, mode).map_err(|error| StorageError::io("open", &path, error))
    }

    /// Renames those of a segment's files that exist for deletion. Returns the new paths.
    pub(crate) fn retire(
        &self,
        base: Offset,
        suffixes: &[&str],
    ) -> Result<Vec<PathBuf>, StorageError> {
        let mut renamed = Vec::new();
        for &suffix in suffixes {
            let (from, to) =
                (self.path(base, suffix), self.path(base, &[suffix, DELETED].concat()));
            match self.disk.rename(&from, &to) {
                Ok(()) => renamed.push(to),
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                // The disk is too full even for a rename, so delete the file at once to free space.
                Err(error) if ErrorClass::of(&error) == ErrorClass::Full => {
                    let removed = self.disk.remove_file(&from);
                    removed.map_err(|error| StorageError::io("delete", &from, error))?;
                }
                Err(error) => return Err(StorageError::io("rename", &from, error)),
            }
        }
        Ok(renamed)
    }
}

/// One entry of an index.
pub(crate) trait Entry: Copy + PartialEq + std::fmt::Debug {
    /// The size of an entry on disk, in bytes.
    const SIZE: usize;
    /// The file's suffix.
    const SUFFIX: &'static str;
    /// Appends the encoded entry to `out`.
    fn encode(self, out: &mut Vec<u8>);
    /// Decodes an entry from the start of `bytes`.
    fn decode(bytes: &[u8]) -> Option<Self>;
    /// Whether the entry is all zeros, like the unwritten part of a preallocated file.
    fn is_blank(self) -> bool;
    /// Whether this entry may follow `previous`.
    fn follows(self, previous: Self) -> bool;
    /// Whether the entry's values are in range.
    fn is_sane(self) -> bool;
}

/// An index: entries in the file, followed by entries in memory.
#[derive(Debug)]
pub(crate) struct IndexFile<E> {
    pub(super) map: Option<BlockCache>,
    /// The file handle, kept from the first write until the next sync.
    file: Option<Arc<dyn DiskFile>>,
    /// The number of entries in the file.
    pub(super) written: u32,
    /// The entries not yet written to the file.
    pub(super) tail: Vec<E>,
    last: Option<E>,
    /// Whether `written` and `last` are known. Closed segments' indexes are loaded lazily.
    loaded: bool,
    /// Whether the file may have unsynced writes.
    dirty: bool,
    /// Whether the file was recently written or read, so that its pages are in the page cache.
    warm: bool,
}

impl<E: Entry> IndexFile<E> {
    /// Creates the index of a new segment. Its file is created on the first write.
    pub(crate) fn new() -> Self {
        Self {
            map: None,
            file: None,
            written: 0,
            tail: Vec::new(),
            last: None,
            loaded: true,
            dirty: true,
            warm: true,
        }
    }

    /// Creates an index for an existing file, which is loaded lazily.
    pub(crate) fn on_disk() -> Self {
        Self { loaded: false, dirty: false, warm: false, ..Self::new() }
    }

    /// Reads the file's entry count and last entry, and sanity-checks them.
    pub(crate) fn load(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        if self.loaded {
            return Ok(());
        }
        let path = location.path(base, E::SUFFIX);
        let unreadable = |error| unreadable(&path, error);
        let file = open::<E>(location, base, OpenMode::Read)?;
        let len = file.len().map_err(unreadable)?;
        let entries = u32::try_from(len / E::SIZE as u64).unwrap_or(u32::MAX);
        if !len.is_multiple_of(E::SIZE as u64) {
            return Err(corrupt(&path, len));
        }
        let last_entry = entries.checked_sub(1).map(|at| read_entry::<E>(&*file, at));
        let (written, last) = match last_entry.transpose().map_err(unreadable)? {
            None => (0, None),
            // An index that Kafka did not close cleanly ends in zeros.
            Some(last) if last.is_blank() && entries > 1 => {
                blank_tail::<E>(&*file, entries).map_err(unreadable)?
            }
            Some(last) => (entries, Some(last)),
        };
        if let Some(last) = last {
            let first = read_entry::<E>(&*file, 0).map_err(unreadable)?;
            let rising = written == 1 || last.follows(first);
            if !first.is_sane() || !last.is_sane() || !rising {
                return Err(corrupt(&path, 0));
            }
        }
        self.written = written;
        self.last = last;
        self.loaded = true;
        Ok(())
    }

    /// Reads all entries in the file and verifies their order, for read-only checks.
    pub(crate) fn read_all(
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<Vec<E>, StorageError> {
        let mut index = Self::on_disk();
        index.load(location, base)?;
        let path = location.path(base, E::SUFFIX);
        let bytes = location.disk.read_small(&path, MAX_FILE);
        let bytes = bytes.map_err(|error| StorageError::io("read", &path, error))?;
        let bytes = bytes.unwrap_or_default();
        let each = bytes.chunks_exact(E::SIZE).filter_map(E::decode);
        let entries: Vec<E> = each.take(index.written as usize).collect();
        for (at, pair) in entries.windows(2).enumerate() {
            let [previous, entry] = pair else { continue };
            if !entry.follows(*previous) || !entry.is_sane() {
                let position = (at as u64 + 1) * E::SIZE as u64;
                return Err(StorageError::Corrupt { path, position, problem: Problem::Index });
            }
        }
        Ok(entries)
    }

    /// The number of entries. Only valid once loaded.
    pub(crate) fn entries(&self) -> u32 {
        self.written.saturating_add(u32::try_from(self.tail.len()).unwrap_or(u32::MAX))
    }

    /// The last entry. Only valid once loaded.
    pub(crate) fn last(&self) -> Option<E> {
        self.last
    }

    /// Appends an entry. Out-of-order entries are dropped, since lookups work without any
    /// particular entry.
    pub(crate) fn push(&mut self, entry: E) {
        if !entry.is_sane() || self.last.is_some_and(|last| !entry.follows(last)) {
            return;
        }
        self.tail.push(entry);
        self.last = Some(entry);
        self.dirty = true;
    }

    /// Whether enough entries are buffered in memory that they should be written to the file before
    /// more are added.
    pub(crate) fn tail_is_full(&self) -> bool {
        self.tail.len() >= TAIL
    }

    /// Appends the entries buffered in memory to the file. The file exists afterwards even if the
    /// index is empty.
    pub(crate) fn write_tail(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        if !self.loaded || (self.tail.is_empty() && self.written > 0) {
            return Ok(());
        }
        let file = self.writable(location, base, OpenMode::Create)?;
        if self.tail.is_empty() {
            return Ok(());
        }
        let mut bytes = Vec::with_capacity(self.tail.len() * E::SIZE);
        self.tail.iter().for_each(|entry| entry.encode(&mut bytes));
        let end = self.written as usize * E::SIZE;
        file.write_at(&[IoSlice::new(&bytes)], end as u64)
            .map_err(|error| StorageError::io("write", &location.path(base, E::SUFFIX), error))?;
        if let Some(map) = &mut self.map {
            map.invalidate_tail(end);
        }
        self.written = self.entries();
        self.tail.clear();
        self.tail.shrink_to(TAIL);
        Ok(())
    }

    /// Replaces the file with a new one that holds the in-memory entries. Open handles keep reading
    /// the old file.
    pub(crate) fn replace_file(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        let path = location.path(base, E::SUFFIX);
        // Opening a log removes `.deleted` files. The `.cleaned` names are the cleaner's.
        let temp = location.path(base, &[E::SUFFIX, ".new", DELETED].concat());
        let mut bytes = Vec::with_capacity(self.tail.len() * E::SIZE);
        self.tail.iter().for_each(|entry| entry.encode(&mut bytes));
        let written = location.disk.open(&temp, OpenMode::Truncate).and_then(|file| {
            file.write_at(&[IoSlice::new(&bytes)], 0)?;
            file.sync_data()?;
            location.disk.rename(&temp, &path)
        });
        written.map_err(|error| StorageError::io("write", &temp, error))?;
        self.map = None;
        self.file = None;
        self.written = u32::try_from(self.tail.len()).unwrap_or(u32::MAX);
        self.tail = Vec::new();
        self.dirty = false;
        Ok(())
    }

    /// Keeps the entries in memory, because the file could not be written and cannot be trusted.
    pub(crate) fn keep_in_memory(&mut self) {
        self.dirty = false;
    }

    /// Returns the file for writing. It stays open until it is synced.
    fn writable(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        mode: OpenMode,
    ) -> Result<Arc<dyn DiskFile>, StorageError> {
        if let Some(file) = &self.file {
            return Ok(Arc::clone(file));
        }
        let file = open::<E>(location, base, mode)?;
        self.file = Some(Arc::clone(&file));
        Ok(file)
    }

    /// Frees the lookup cache, the entry buffer and the file handle; buffered entries must already
    /// be written. A file with unsynced writes stays open, so that its sync can report write-back
    /// errors.
    pub(crate) fn release(&mut self) {
        if self.tail.is_empty() {
            self.tail = Vec::new();
        }
        self.map = None;
        self.warm = false;
        if !self.dirty {
            self.file = None;
        }
    }

    /// Closes the file, even if it has unsynced writes.
    pub(crate) fn close(&mut self) {
        self.release();
        self.file = None;
    }

    /// Frees the lookup cache if it has been unused since the previous call.
    pub(crate) fn evict_if_idle(&mut self) {
        if self.map.as_mut().is_some_and(BlockCache::check_idle) {
            self.map = None;
        }
    }

    /// Returns the file if a lookup might block on reading its pages, and `None` otherwise.
    pub(crate) fn cold_file(
        &self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<Option<Arc<dyn DiskFile>>, StorageError> {
        if self.warm || (self.loaded && self.written == 0) {
            return Ok(None);
        }
        open::<E>(location, base, OpenMode::Read).map(Some)
    }

    /// Records that the file's pages are now in the page cache.
    pub(crate) fn warmed(&mut self) {
        self.warm = true;
    }

    /// Writes the buffered entries to the file, so that the next sync covers them. Call it before
    /// [`Self::take_unsynced`], which marks the file clean and so must not fail.
    pub(crate) fn prepare_sync(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        if self.dirty && self.loaded {
            self.write_tail(location, base)?;
            // Most logs are idle most of the time, so free the buffer.
            self.tail = Vec::new();
        }
        Ok(())
    }

    /// Syncs and closes the file if it is open. Entries in memory stay there.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if let Some(file) = self.file.take() {
            file.sync_data()?;
            self.dirty = !self.tail.is_empty();
        }
        Ok(())
    }

    /// Returns the file if it may have unsynced writes, and marks it clean.
    pub(crate) fn take_unsynced(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Option<Unsynced> {
        if !self.dirty || !self.loaded {
            return None;
        }
        self.dirty = false;
        let closed = || Unsynced::Closed(location.path(base, E::SUFFIX));
        Some(self.file.take().map_or_else(closed, Unsynced::Open))
    }

    /// Truncates the index to the leading entries that satisfy `keep`.
    pub(crate) fn truncate(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        keep: impl Fn(&E) -> bool,
    ) -> Result<(), StorageError> {
        self.load(location, base)?;
        let kept_tail = self.tail.partition_point(&keep);
        if kept_tail == 0 {
            let kept = u32::try_from(self.count_on_file(location, base, keep)?).unwrap_or(0);
            if kept < self.written {
                self.truncate_file(location, base, kept)?;
            }
        }
        self.tail.truncate(kept_tail);
        self.last = match (self.tail.last(), self.written.checked_sub(1)) {
            (Some(last), _) => Some(*last),
            (None, Some(at)) => Some(self.on_file(location, base, at as usize)?),
            (None, None) => None,
        };
        Ok(())
    }

    /// Clears the index for a rebuild, truncating any existing file.
    pub(crate) fn reset(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        *self = Self::new();
        let path = location.path(base, E::SUFFIX);
        let stat = location.disk.stat(&path).map_err(|e| StorageError::io("stat", &path, e))?;
        match stat {
            Some(stat) if stat.len > 0 => self.truncate_file(location, base, 0),
            _ => Ok(()),
        }
    }

    /// Truncates the file to `entries` entries.
    pub(super) fn truncate_file(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        entries: u32,
    ) -> Result<(), StorageError> {
        self.map = None;
        let file = self.writable(location, base, OpenMode::Write)?;
        let len = u64::from(entries) * E::SIZE as u64;
        file.set_len(len).map_err(|error| {
            StorageError::io("truncate", &location.path(base, E::SUFFIX), error)
        })?;
        self.written = entries;
        self.dirty = true;
        Ok(())
    }

    /// Truncates the index to the first `entries` entries in the file, of which `last` is the last.
    pub(super) fn keep_first(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        entries: usize,
        last: Option<E>,
    ) -> Result<(), StorageError> {
        self.truncate_file(location, base, u32::try_from(entries).unwrap_or(0))?;
        self.last = last;
        Ok(())
    }
}

/// Opens an index file. A missing file is reported as corrupt, so that it gets rebuilt.
pub(super) fn open<E: Entry>(
    location: LogLocation<'_>,
    base: Offset,
    mode: OpenMode,
) -> Result<Arc<dyn DiskFile>, StorageError> {
    let path = location.path(base, E::SUFFIX);
    location.disk.open(&path, mode).map_err(|error| match error.kind() {
        ErrorKind::NotFound => {
            StorageError::Corrupt { path, position: 0, problem: Problem::Missing }
        }
        _ if mode == OpenMode::Read => unreadable(&path, error),
        _ => StorageError::io("open", &path, error),
    })
}

/// The error for a corrupt index, which is then rebuilt from the segment.
pub(super) fn corrupt(path: &Path, position: u64) -> StorageError {
    StorageError::Corrupt { path: path.to_owned(), position, problem: Problem::Index }
}

/// Converts an error from reading an index file. A disk failure such as a bad sector is reported
/// only as index corruption, since the index can be rebuilt from the segment. Transient errors stay
/// I/O errors.
pub(super) fn unreadable(path: &Path, error: io::Error) -> StorageError {
    if ErrorClass::of(&error) != ErrorClass::Damage {
        return StorageError::io("read", path, error);
    }
    tracing::warn!(path = %path.display(), %error, "cannot read an index file");
    corrupt(path, 0)
}

pub(super) fn read_entry<E: Entry>(file: &dyn DiskFile, at: u32) -> io::Result<E> {
    let mut bytes = [0; 16];
    let bytes = bytes.get_mut(..E::SIZE).unwrap_or_default();
    read_exact(file, bytes, u64::from(at) * E::SIZE as u64)?;
    E::decode(bytes).ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Fills `bytes` completely; fails if the file ends first.
pub(super) fn read_exact(file: &dyn DiskFile, bytes: &mut [u8], position: u64) -> io::Result<()> {
    if file.read_at(bytes, position)? < bytes.len() {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(())
}

/// Finds the entry count and the last entry of a file with trailing zeros.
fn blank_tail<E: Entry>(file: &dyn DiskFile, entries: u32) -> io::Result<(u32, Option<E>)> {
    let (mut low, mut high) = (0, entries);
    while low < high {
        let middle = low + (high - low) / 2;
        if read_entry::<E>(file, middle)?.is_blank() {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    let last = low.checked_sub(1).map(|at| read_entry(file, at)).transpose()?;
    Ok((low, last))
}
