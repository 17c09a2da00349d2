//! A segment's `.txnindex`: the aborted transactions whose markers are in that segment.
//!
//! The entries ascend by marker offset and have no checksum, so a torn file is recognised by an
//! incomplete, impossible or unordered entry. Only a summary is kept in memory, which tells most
//! reads that they need not open the file.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::Offset;

use super::LogLocation;
use crate::partition::AbortedTxn;
use crate::storage::unsynced::Unsynced;
use crate::storage::{Disk, DiskFile, OpenMode, Problem, StorageError, names};

const ENTRY: u64 = AbortedTxn::SIZE as u64;
/// The number of entries read at once.
const CHUNK: usize = 120;

/// A summary of the valid entries at the start of a file.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TxnSummary {
    pub(crate) exists: bool,
    /// Whether invalid bytes follow the valid entries.
    pub(crate) is_torn: bool,
    entries: u64,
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
        self.entries += 1;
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
        match self.stored {
            Some(stored) => Ok(stored),
            None => Ok(*self.stored.insert(summarize(location, base, |_| true)?)),
        }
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
        let written = write_entries(&*file, stored.entries, &self.tail);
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
                let cut = file.set_len(kept.entries * ENTRY);
                cut.map_err(|error| StorageError::io("truncate", &path, error))?;
            }
            self.stored = Some(TxnSummary { is_torn: false, ..kept });
        }
        self.extend(missing);
        Ok(!missing.is_empty() || self.stored.is_some_and(|now| now.entries != before.entries))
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
            return Err(corrupt(&path(), stored.entries));
        }
        view.unwritten.extend_from_slice(&self.tail);
        let Some((first, last)) = stored.span else { return Ok(ControlFlow::Continue(())) };
        if last.last_offset >= offsets.start && first < offsets.end {
            let (entries, last_offset) = (stored.entries, last.last_offset);
            view.files.push(IndexedFile { path: path(), entries, last_offset });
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
    entries: u64,
    last_offset: Offset,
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
        for indexed in self.files.iter().filter(|file| file.last_offset >= from) {
            let IndexedFile { path, entries, .. } = indexed;
            let failed = |error| StorageError::io("read", path, error);
            let file =
                self.disk.open(path, OpenMode::Read).map_err(|error| match error.kind() {
                    // A file that was deleted by hand says nothing about the disk's health.
                    ErrorKind::NotFound => corrupt(path, 0),
                    _ => failed(error),
                })?;
            let start = first_from(&*file, *entries, from).map_err(failed)?;
            let mut is_complete = false;
            let end = read_entries(&*file, start..*entries, |txn| {
                found.extend(txn.overlaps(from, upto).then_some(txn));
                is_complete = txn.last_stable_offset >= upto;
                !is_complete
            });
            match end.map_err(failed)? {
                _ if is_complete => return Ok(found),
                end if end < *entries => return Err(corrupt(path, end)),
                _ => {}
            }
        }
        found.extend(self.unwritten.iter().filter(|txn| txn.overlaps(from, upto)));
        Ok(found)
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
    summary.is_torn = read.map_err(failed)? * ENTRY < size;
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
        let read = file.read_at(&mut chunk, at * ENTRY)?;
        let mut entries = chunk.get(..read).unwrap_or_default().chunks(AbortedTxn::SIZE);
        for _ in 0..(range.end - at).min(CHUNK as u64) {
            if !entries.next().and_then(AbortedTxn::decode).is_some_and(&mut each) {
                return Ok(at);
            }
            at += 1;
        }
    }
    Ok(at)
}

/// The number of the first entry whose marker is at or after `from`, give or take one chunk before
/// it. An invalid entry counts as such a one, so that the caller meets it.
fn first_from(file: &dyn DiskFile, entries: u64, from: Offset) -> io::Result<u64> {
    let (mut low, mut high) = (0, entries);
    while high - low > CHUNK as u64 {
        let middle = low.midpoint(high);
        let mut bytes = [0; AbortedTxn::SIZE];
        file.read_at(&mut bytes, middle * ENTRY)?;
        match AbortedTxn::decode(&bytes) {
            Some(txn) if txn.last_offset < from => low = middle + 1,
            _ => high = middle,
        }
    }
    Ok(low)
}

fn write_entries(file: &dyn DiskFile, first: u64, entries: &[AbortedTxn]) -> io::Result<()> {
    if entries.is_empty() {
        return Ok(());
    }
    let bytes: Vec<u8> = entries.iter().flat_map(AbortedTxn::encode).collect();
    file.write_at(&[IoSlice::new(&bytes)], first * ENTRY)
}
