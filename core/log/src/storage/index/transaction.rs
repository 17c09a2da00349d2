//! A segment's `.txnindex`: the aborted transactions whose markers are in that segment.
//!
//! The entries ascend by marker offset. A torn file is recognised by an incomplete, impossible or
//! unordered entry. Only a summary is kept in memory, which tells most reads that they need not
//! open the file. It also has the checksums that the file lacks, and every read checks them.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::LogLocation;
use crate::partition::AbortedTxn;
use crate::storage::error_class::is_bad_sector;
use crate::storage::unsynced::Unsynced;
use crate::storage::{Disk, DiskFile, OpenMode, Problem, StorageError, names};

const ENTRY: u64 = AbortedTxn::SIZE as u64;
/// The number of entries read at once.
const CHUNK: usize = 120;

/// The checksum of the first entries of an index.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct TxnChecksum {
    /// The number of entries.
    pub(crate) entries: u64,
    pub(crate) value: u64,
}

impl TxnChecksum {
    /// Adds an entry. Each step is reversible, so a change of any one field changes the value.
    fn add(&mut self, txn: &AbortedTxn) {
        const ODD_FACTOR: u64 = 0x9e37_79b9_7f4a_7c15;
        let AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset } = txn;
        for field in [producer_id.0, first_offset.0, last_offset.0, last_stable_offset.0] {
            let mixed = (self.value ^ field.cast_unsigned()).wrapping_mul(ODD_FACTOR);
            self.value = mixed.rotate_left(29);
        }
        self.entries += 1;
    }
}

/// The end of a full chunk of entries.
#[derive(Clone, Copy, Debug)]
struct ChunkEnd {
    /// The offset of the chunk's last marker.
    last_offset: Offset,
    /// The checksum of all entries up to there.
    checksum: TxnChecksum,
}

/// A summary of the valid entries at the start of a file.
#[derive(Clone, Debug, Default)]
pub(crate) struct TxnSummary {
    pub(crate) exists: bool,
    /// Whether invalid or unreadable bytes follow the valid entries.
    pub(crate) is_torn: bool,
    checksum: TxnChecksum,
    chunks: Arc<Vec<ChunkEnd>>,
    /// The lowest first offset of any entry, and the last entry.
    span: Option<(Offset, AbortedTxn)>,
}

impl TxnSummary {
    /// The offset of the last marker.
    pub(crate) fn last_offset(&self) -> Option<Offset> {
        self.span.map(|(_, last)| last.last_offset)
    }

    fn add(&mut self, txn: AbortedTxn) {
        let first = self.span.map_or(txn.first_offset, |(first, _)| first.min(txn.first_offset));
        self.span = Some((first, txn));
        self.checksum.add(&txn);
        if self.entries().is_multiple_of(CHUNK as u64) {
            let end = ChunkEnd { last_offset: txn.last_offset, checksum: self.checksum };
            Arc::make_mut(&mut self.chunks).push(end);
        }
    }

    fn entries(&self) -> u64 {
        self.checksum.entries
    }
}

/// The transaction index of one segment.
#[derive(Debug, Default)]
pub(crate) struct TxnIndex {
    /// `None` until the file has been read.
    stored: Option<TxnSummary>,
    /// Entries that are not in the file yet; empty unless a write has failed.
    tail: Vec<AbortedTxn>,
    is_unsynced: bool,
}

impl TxnIndex {
    /// Reads and checks the file, unless that has been done.
    pub(crate) fn load(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<TxnSummary, StorageError> {
        match &self.stored {
            Some(stored) => Ok(stored.clone()),
            None => Ok(self.stored.insert(summarize(location, base, |_| true)?).clone()),
        }
    }

    /// The checksum of the file; `None` if it has no entries, or has not been read.
    pub(crate) fn checksum(&self) -> Option<TxnChecksum> {
        let intact = self.stored.as_ref().filter(|it| !it.is_torn && it.entries() > 0);
        intact.map(|it| it.checksum)
    }

    /// Whether the first entries of the file have the checksum `expected`.
    pub(crate) fn starts_with(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        expected: TxnChecksum,
    ) -> Result<bool, StorageError> {
        let stored = self.load(location, base)?;
        if stored.entries() <= expected.entries {
            return Ok(stored.checksum == expected);
        }
        let mut wanted = 0..expected.entries;
        Ok(summarize(location, base, |_| wanted.next().is_some())?.checksum == expected)
    }

    /// Adds entries, which [`Self::write_tail`] writes.
    pub(crate) fn extend(&mut self, aborted: &[AbortedTxn]) {
        self.tail.extend_from_slice(aborted);
    }

    /// Writes the added entries. After an error they stay in memory, where reads find them.
    pub(crate) fn write_tail(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        if self.tail.is_empty() { Ok(()) } else { self.write(location, base) }
    }

    /// Like [`Self::write_tail`], but creates the file even if it stays empty.
    pub(crate) fn write(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Result<(), StorageError> {
        let mut stored = self.load(location, base)?;
        let file = location.open(base, names::TXN_INDEX, OpenMode::Create)?;
        self.is_unsynced = true;
        let written = write_entries(&*file, stored.entries(), &self.tail);
        let path = location.path(base, names::TXN_INDEX);
        written.map_err(|error| StorageError::io("write", &path, error))?;
        stored.exists = true;
        std::mem::take(&mut self.tail).into_iter().for_each(|txn| stored.add(txn));
        self.stored = Some(stored);
        Ok(())
    }

    /// Makes `aborted` the entries from marker offset `from` on; [`Self::write_tail`] completes
    /// that. Entries that are already right stay in place. Returns whether anything differed.
    pub(crate) fn replace_from(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        from: Offset,
        aborted: &[AbortedTxn],
    ) -> Result<bool, StorageError> {
        let before = self.load(location, base)?;
        // An earlier process may have written the file without syncing it.
        self.is_unsynced |= before.exists;
        self.tail.retain(|txn| txn.last_offset < from);
        let mut missing = aborted;
        if before.last_offset() >= Some(from) {
            if summarize(location, base, |_| true)?.checksum != before.checksum {
                return Err(corrupt(&location.path(base, names::TXN_INDEX), 0));
            }
            let kept = summarize(location, base, |txn| match missing.split_first() {
                Some((first, rest)) if first == txn => {
                    missing = rest;
                    true
                }
                _ => txn.last_offset < from,
            })?;
            if kept.is_torn {
                let file = location.open(base, names::TXN_INDEX, OpenMode::Write)?;
                let path = location.path(base, names::TXN_INDEX);
                let cut = file.set_len(kept.entries() * ENTRY);
                cut.map_err(|error| StorageError::io("truncate", &path, error))?;
            }
            self.stored = Some(TxnSummary { is_torn: false, ..kept });
        }
        self.extend(missing);
        let is_cut = self.stored.as_ref().is_some_and(|now| now.entries() != before.entries());
        Ok(!missing.is_empty() || is_cut)
    }

    /// Replaces the whole file atomically, since a partly written one would look complete. Blocks
    /// on an fsync.
    pub(crate) fn rewrite(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
        aborted: &[AbortedTxn],
    ) -> Result<(), StorageError> {
        let path = location.path(base, names::TXN_INDEX);
        let temporary = location.path(base, &[names::TXN_INDEX, names::CLEANED].concat());
        let written = location.disk.open(&temporary, OpenMode::Truncate).and_then(|file| {
            write_entries(&*file, 0, aborted)?;
            if !aborted.is_empty() {
                file.sync_data()?;
            }
            location.disk.rename(&temporary, &path)
        });
        written.map_err(|error| StorageError::io("write", &path, error))?;
        *self = Self::default();
        self.load(location, base).map(drop)
    }

    /// Returns the file if it needs a sync, and marks it clean.
    pub(crate) fn take_unsynced(
        &mut self,
        location: LogLocation<'_>,
        base: Offset,
    ) -> Option<Unsynced> {
        std::mem::take(&mut self.is_unsynced)
            .then(|| Unsynced::Closed(location.path(base, names::TXN_INDEX)))
    }

    /// Adds this index to `view` if it may have transactions that overlap `from..upto`. Breaks if
    /// no later segment has any.
    pub(crate) fn add_to(
        &mut self,
        view: &mut AbortedIndex,
        location: LogLocation<'_>,
        base: Offset,
        offsets: &std::ops::Range<Offset>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let stored = self.load(location, base)?;
        let path = || location.path(base, names::TXN_INDEX);
        if stored.is_torn {
            return Err(corrupt(&path(), stored.entries()));
        }
        view.unwritten.extend_from_slice(&self.tail);
        let Some((first, last)) = stored.span else { return Ok(ControlFlow::Continue(())) };
        if last.last_offset >= offsets.start && first < offsets.end {
            view.files.push(IndexedFile { path: path(), summary: stored });
        }
        let is_complete = last.last_stable_offset >= offsets.end;
        Ok(if is_complete { ControlFlow::Break(()) } else { ControlFlow::Continue(()) })
    }
}

/// The transaction indexes that cover a range of a log. It holds no open file and can be read on
/// any thread.
#[derive(Clone, Debug)]
pub struct AbortedIndex {
    disk: Arc<dyn Disk>,
    files: Vec<IndexedFile>,
    /// The entries of the active segment that are not in its file.
    unwritten: Vec<AbortedTxn>,
}

#[derive(Clone, Debug)]
struct IndexedFile {
    path: PathBuf,
    summary: TxnSummary,
}

impl AbortedIndex {
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, files: Vec::new(), unwritten: Vec::new() }
    }

    /// The aborted transactions that overlap the offsets `from..upto`, ascending by marker offset.
    /// The files of segments that end at or before `from` are not opened.
    ///
    /// # Errors
    /// Fails if a file cannot be read, or has changed.
    pub fn collect(&self, from: Offset, upto: Offset) -> Result<Vec<AbortedTxn>, StorageError> {
        let mut found = Vec::new();
        for indexed in self.files.iter().filter(|file| file.summary.last_offset() >= Some(from)) {
            if indexed.collect(&*self.disk, from, upto, &mut found)?.is_break() {
                return Ok(found);
            }
        }
        found.extend(self.unwritten.iter().filter(|txn| txn.overlaps(from, upto)));
        Ok(found)
    }
}

impl IndexedFile {
    /// Adds the transactions that overlap `from..upto` to `found`. Breaks if no later one does.
    fn collect(
        &self,
        disk: &dyn Disk,
        from: Offset,
        upto: Offset,
        found: &mut Vec<AbortedTxn>,
    ) -> Result<ControlFlow<()>, StorageError> {
        let Self { path, summary } = self;
        let file = disk.open(path, OpenMode::Read).map_err(|error| match error.kind() {
            // A file that was deleted by hand says nothing about the disk's health.
            ErrorKind::NotFound => corrupt(path, 0),
            _ => StorageError::io("read", path, error),
        })?;
        let skipped = summary.chunks.partition_point(|chunk| chunk.last_offset < from);
        let (earlier, later) = summary.chunks.split_at(skipped);
        let mut checksum = earlier.last().map(|chunk| chunk.checksum).unwrap_or_default();
        let mut is_complete = false;
        for expected in later.iter().map(|chunk| chunk.checksum).chain([summary.checksum]) {
            let start = checksum.entries;
            let read = read_entries(&*file, start..expected.entries, |txn| {
                checksum.add(&txn);
                found.extend(txn.overlaps(from, upto).then_some(txn));
                is_complete |= txn.last_stable_offset >= upto;
                true
            });
            read.map_err(|error| StorageError::read(path, start * ENTRY, error))?;
            if checksum != expected {
                return Err(corrupt(path, start));
            }
            if is_complete {
                return Ok(ControlFlow::Break(()));
            }
        }
        Ok(ControlFlow::Continue(()))
    }
}

fn corrupt(path: &Path, entry: u64) -> StorageError {
    StorageError::Corrupt { path: path.into(), position: entry * ENTRY, problem: Problem::Index }
}

/// Summarizes the entries of a segment's file up to the first that is invalid or not `wanted`.
fn summarize(
    location: LogLocation<'_>,
    base: Offset,
    mut wanted: impl FnMut(&AbortedTxn) -> bool,
) -> Result<TxnSummary, StorageError> {
    let path = location.path(base, names::TXN_INDEX);
    let failed = |error| StorageError::io("read", &path, error);
    let file = match location.disk.open(&path, OpenMode::Read) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(TxnSummary::default()),
        opened => opened.map_err(failed)?,
    };
    let size = file.len().map_err(failed)?;
    let mut summary = TxnSummary { exists: true, ..TxnSummary::default() };
    let read = read_entries(&*file, 0..size / ENTRY, |txn| {
        let is_ordered = txn.last_offset >= base && Some(txn.last_offset) > summary.last_offset();
        let is_kept = is_ordered && wanted(&txn);
        if is_kept {
            summary.add(txn);
        }
        is_kept
    });
    summary.is_torn = match read {
        Err(error) if is_bad_sector(&error) => true,
        read => read.map_err(failed)? * ENTRY < size,
    };
    Ok(summary)
}

/// Passes the entries in `range` to `each`, until one is invalid or `each` returns false. Returns
/// the number of that entry, or the end of the range.
fn read_entries(
    file: &dyn DiskFile,
    range: std::ops::Range<u64>,
    mut each: impl FnMut(AbortedTxn) -> bool,
) -> io::Result<u64> {
    let mut chunk = [0; CHUNK * AbortedTxn::SIZE];
    let mut at = range.start;
    while at < range.end {
        let count = (range.end - at).min(CHUNK as u64);
        let wanted = chunk.get_mut(..(count * ENTRY) as usize).unwrap_or_default();
        let read = file.read_at(wanted, at * ENTRY)?;
        let mut entries = chunk.get(..read).unwrap_or_default().chunks(AbortedTxn::SIZE);
        for _ in 0..count {
            if !entries.next().and_then(AbortedTxn::decode).is_some_and(&mut each) {
                return Ok(at);
            }
            at += 1;
        }
    }
    Ok(at)
}

fn write_entries(file: &dyn DiskFile, first: u64, entries: &[AbortedTxn]) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let bytes: Vec<u8> = entries.iter().flat_map(AbortedTxn::encode).collect();
    file.write_at(&[IoSlice::new(&bytes)], first * ENTRY)
}
