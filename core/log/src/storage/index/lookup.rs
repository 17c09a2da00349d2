//! Index lookups.

use std::sync::Arc;

use ottla_wire::base::Offset;

use super::file::{Entry, IndexFile, LogLocation, corrupt, open, read_exact, unreadable};
use crate::storage::block_cache::BlockCache;
use crate::storage::{DiskFile, OpenMode, StorageError};

/// The read size for scanning a whole index; a multiple of both entry sizes.
const CHUNK: usize = 24 * 2048;

impl<E: Entry> IndexFile<E> {
    /// The last entry that satisfies `holds`, which must be true for a prefix of the entries only.
    pub(crate) fn last_where(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        holds: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        self.load(location, base)?;
        let in_tail = self.tail.partition_point(&holds);
        if let Some(entry) = in_tail.checked_sub(1).and_then(|at| self.tail.get(at)) {
            return Ok(Some(*entry));
        }
        let count = self.count_on_file(location, base, holds)?;
        count.checked_sub(1).map(|at| self.on_file(location, base, at)).transpose()
    }

    /// The first entry that does not satisfy `holds`, or the `nth` entry after it.
    pub(crate) fn beyond(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        nth: usize,
        holds: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        self.load(location, base)?;
        let in_tail = self.tail.partition_point(&holds);
        let written = self.written as usize;
        if in_tail > 0 || written == 0 {
            return Ok(self.tail.get(in_tail + nth).copied());
        }
        let at = self.count_on_file(location, base, holds)? + nth;
        match at.checked_sub(written) {
            None => self.on_file(location, base, at).map(Some),
            Some(in_tail) => Ok(self.tail.get(in_tail).copied()),
        }
    }

    /// The number of leading entries in the file that satisfy `holds`.
    pub(super) fn count_on_file(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        holds: impl Fn(&E) -> bool,
    ) -> Result<usize, StorageError> {
        let (mut low, mut high) = (0, self.written as usize);
        let mut file = None;
        // The first step takes the long way, which checks the cache and marks it as used.
        let mut is_checked = false;
        while low < high {
            let middle = low + (high - low) / 2;
            let map = self.map.as_ref().filter(|_| is_checked);
            let cached = map.and_then(|map| E::decode(map.peek(middle * E::SIZE, E::SIZE)?));
            let entry = match cached.filter(|entry| !entry.is_blank()) {
                Some(entry) => entry,
                None => self.read_cached(location, base, middle, &mut file)?,
            };
            is_checked = true;
            if holds(&entry) {
                low = middle + 1;
            } else {
                high = middle;
            }
        }
        Ok(low)
    }

    /// Reads one entry of the file.
    pub(super) fn on_file(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        at: usize,
    ) -> Result<E, StorageError> {
        self.read_cached(location, base, at, &mut None)
    }

    /// Reads one entry of the file, opening `file` only on a cache miss.
    fn read_cached(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        at: usize,
        file: &mut Option<Arc<dyn DiskFile>>,
    ) -> Result<E, StorageError> {
        let (start, end) = (at * E::SIZE, self.written as usize * E::SIZE);
        let mut read = |bytes: &mut [u8], position| {
            let file = match file {
                Some(file) => file,
                None => {
                    let path = location.path(base, E::SUFFIX);
                    file.insert(location.disk.open(&path, OpenMode::Read)?)
                }
            };
            read_exact(&**file, bytes, position)
        };
        if !self.map.as_ref().is_some_and(|map| map.serves(end)) {
            self.map = None;
            self.map = BlockCache::of(end, E::SIZE);
        }
        let mut alone = [0; 16];
        let found = match &mut self.map {
            Some(map) => map.get(start, end, read),
            None => {
                let bytes = alone.get_mut(..E::SIZE).unwrap_or_default();
                read(bytes, start as u64).map(|()| &*bytes)
            }
        };
        let entry = found.map(E::decode);
        let entry = entry.map_err(|error| unreadable(&location.path(base, E::SUFFIX), error))?;
        // An all-zero entry after the first one means that a write never reached the disk, so
        // report the index as corrupt.
        let whole = entry.filter(|entry| at == 0 || !entry.is_blank());
        whole.ok_or_else(|| corrupt(&location.path(base, E::SUFFIX), start as u64))
    }

    /// The last entry of the longest prefix that is valid, ascending and satisfies `keep`. The scan
    /// is linear, because unsynced entries may hold garbage after an unclean shutdown.
    pub(crate) fn last_trusted(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        keep: impl Fn(&E) -> bool,
    ) -> Result<Option<E>, StorageError> {
        Ok(self.trusted(location, base, keep)?.1)
    }

    /// Truncates the index after [`IndexFile::last_trusted`].
    pub(crate) fn keep_trusted(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        keep: impl Fn(&E) -> bool,
    ) -> Result<(), StorageError> {
        let (entries, last) = self.trusted(location, base, keep)?;
        self.keep_first(location, base, entries, last)
    }

    /// The number of leading entries in the file that are valid, ascending and satisfy `keep`, and
    /// the last of them.
    fn trusted(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        keep: impl Fn(&E) -> bool,
    ) -> Result<(usize, Option<E>), StorageError> {
        self.load(location, base)?;
        let (mut count, mut previous): (_, Option<E>) = (0, None);
        let end = self.written as usize * E::SIZE;
        if end == 0 {
            return Ok((0, None));
        }
        let file = open::<E>(location, base, OpenMode::Read)?;
        let mut chunk = vec![0; CHUNK.min(end)];
        for start in (0..end).step_by(CHUNK) {
            let bytes = chunk.get_mut(..CHUNK.min(end - start)).unwrap_or_default();
            let read = read_exact(&*file, bytes, start as u64);
            read.map_err(|error| unreadable(&location.path(base, E::SUFFIX), error))?;
            for entry in bytes.chunks_exact(E::SIZE).filter_map(E::decode) {
                let rises = previous.is_none_or(|previous| entry.follows(previous));
                if !rises || !entry.is_sane() || !keep(&entry) {
                    return Ok((count, previous));
                }
                previous = Some(entry);
                count += 1;
            }
        }
        Ok((count, previous))
    }
}
