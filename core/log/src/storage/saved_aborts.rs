//! Copies of the `.txnindex` files of a log that has lost power without an abort journal.
//!
//! Recovery truncates the indexes with the log, but their entries for later offsets may show how a
//! transaction ended in a lost page. So they are kept for as long as the pending batches. They were
//! never fsynced, and prove nothing beyond their last entry.

use std::io::{self, IoSlice};
use std::path::Path;

use ottla_wire::base::{Offset, ProducerId};

use super::names::{self, FileKind};
use super::{DirEntry, Disk, OpenLog, OpenMode};
use crate::partition::AbortedTxn;

/// The first entries of one segment's index.
pub(super) struct SavedIndex {
    base: Offset,
    entries: Vec<AbortedTxn>,
    /// The last entry whose marker is in the log. Later ones may belong to truncated records.
    confirmed: Option<AbortedTxn>,
}

impl SavedIndex {
    fn read(disk: &dyn Disk, path: &Path, base: Offset) -> io::Result<Self> {
        let bytes = disk.read_small(path, usize::MAX)?.unwrap_or_default();
        let mut next = base;
        let is_ordered = |it: &AbortedTxn| {
            std::mem::replace(&mut next, it.last_offset.plus(1)) <= it.last_offset
        };
        let entries = bytes.chunks(AbortedTxn::SIZE).map_while(AbortedTxn::decode);
        Ok(Self { base, entries: entries.take_while(is_ordered).collect(), confirmed: None })
    }

    /// The log has an abort marker of `producer` at `offset`.
    pub(super) fn confirm(&mut self, producer: ProducerId, offset: Offset) {
        let at = self.entries.binary_search_by_key(&offset, |it| it.last_offset);
        let entry = at.ok().and_then(|at| self.entries.get(at)).copied();
        self.confirmed = entry.filter(|it| it.producer_id == producer).or(self.confirmed);
    }

    /// Whether the transaction with the record at `offset` has ended without an entry. If it is
    /// known to have ended, `last_abort_offset` bounds the offset that its abort marker would have.
    pub(super) fn shows_commit(
        &self,
        producer: ProducerId,
        offset: Offset,
        last_abort_offset: Option<Offset>,
    ) -> bool {
        // Kafka's followers can record a last stable offset beyond a transaction that is open.
        let follows_end = |last: AbortedTxn| {
            offset < last.last_stable_offset.min(last.last_offset)
                || last_abort_offset.is_some_and(|it| it <= last.last_offset)
        };
        self.base <= offset.plus(1)
            && self.confirmed.is_some_and(follows_end)
            && !self.shows_abort(producer, offset)
    }

    /// Whether the transaction with the record at `offset` has an entry.
    pub(super) fn shows_abort(&self, producer: ProducerId, offset: Offset) -> bool {
        self.entries.iter().any(|it| {
            it.producer_id == producer && (it.first_offset..it.last_offset).contains(&offset)
        })
    }
}

/// Reads the indexes among `files` that the recovery of the log may truncate or delete.
pub(super) fn before_recovery(
    open: &OpenLog<'_>,
    files: &[DirEntry],
) -> io::Result<Vec<SavedIndex>> {
    if !open.state.lost_power || open.state.has_abort_journal {
        return Ok(Vec::new());
    }
    let mut indexes = Vec::new();
    for file in files.iter().filter(|file| file.len > 0) {
        if let FileKind::TxnIndex(base) = names::classify(&file.name) {
            let index = SavedIndex::read(&*open.env.disk, &open.dir.join(&file.name), base)?;
            let last = index.entries.last().map(|it| it.last_offset);
            indexes.extend((last >= Some(open.state.recovery_point)).then_some(index));
        }
    }
    Ok(indexes)
}

/// Writes the copies of `indexes`, unless an earlier recovery has.
pub(super) fn write(disk: &dyn Disk, dir: &Path, indexes: &[SavedIndex]) -> io::Result<()> {
    for SavedIndex { base, entries, .. } in indexes {
        let path = dir.join(names::segment_file(*base, names::SAVED_TXN_INDEX));
        if !disk.exists(&path)? {
            let bytes: Vec<u8> = entries.iter().flat_map(AbortedTxn::encode).collect();
            disk.open(&path, OpenMode::Create)?.write_at(&[IoSlice::new(&bytes)], 0)?;
        }
    }
    Ok(())
}

/// Reads the copies in `dir`.
pub(super) fn read(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<SavedIndex>> {
    let read = |(base, name): (_, String)| SavedIndex::read(disk, &dir.join(name), base);
    list(disk, dir)?.map(read).collect()
}

/// Deletes the copies in `dir`.
pub(super) fn remove(disk: &dyn Disk, dir: &Path) -> io::Result<()> {
    list(disk, dir)?.try_for_each(|(_, name)| disk.remove_file(&dir.join(name)))
}

fn list(disk: &dyn Disk, dir: &Path) -> io::Result<impl Iterator<Item = (Offset, String)>> {
    Ok(disk.list(dir)?.into_iter().filter_map(|file| match names::classify(&file.name) {
        FileKind::SavedTxnIndex(base) => Some((base, file.name)),
        _ => None,
    }))
}
