//! The abort journal: a durable copy of the abort markers that a log has not synced.
//!
//! A power loss may take the page with an abort marker and leave the producer's next commit marker,
//! which would then commit the aborted records. So each abort marker is fsynced to `ottla.aborts`
//! before it is appended. That is much cheaper than an fsync of the log, and aborts are rare.

use std::io::{self, IoSlice};
use std::sync::Arc;

use ottla_wire::base::Offset;
use ottla_wire::record::{BatchIter, verify_crc};

use super::Log;
use super::quarantine::{Source, write_quarantined};
use crate::storage::bad_sectors::BadSectors;
use crate::storage::error::exists;
use crate::storage::index::LogLocation;
use crate::storage::names::{self, ABORT_JOURNAL};
use crate::storage::shortage::is_out_of_descriptors;
use crate::storage::{DiskFile, OpenMode, StorageError};

/// The size, about 13,000 markers, at which the log is synced so that the journal can start again.
const MAX_BYTES: u64 = 1 << 20;

/// Journal entries whose append to the log may still fail.
pub(crate) struct JournalEntries {
    file: Arc<dyn DiskFile>,
    position: u64,
}

impl Log {
    /// Durably records `markers`, the abort markers of the next append. Blocks on fsync.
    pub(crate) fn journal_aborts(&self, markers: &[u8]) -> Result<JournalEntries, StorageError> {
        let (disk, path) = (&*self.env.disk, self.dir.join(ABORT_JOURNAL));
        let failed = |action, error| StorageError::io(action, &path, error);
        let found = self.poison(disk.stat(&path).map_err(|error| failed("stat", error)))?;
        let mut position = found.map_or(0, |it| it.len);
        if position >= MAX_BYTES {
            self.clear_abort_journal()?;
            position = 0;
        }
        let file =
            self.poison(disk.open(&path, OpenMode::Create).map_err(|it| failed("open", it)))?;
        if position == 0 {
            self.check_synced(disk.sync_dir(&self.dir))?;
        }
        let entries = JournalEntries { file, position };
        if let Err(error) = entries.file.write_at(&[IoSlice::new(markers)], position) {
            self.withdraw_aborts(&entries)?;
            return self.poison(Err(failed("write", error)));
        }
        self.check_synced(entries.file.sync_data()).map(|()| entries)
    }

    /// Removes `entries` after a failure, because the next batch takes their offsets.
    pub(crate) fn withdraw_aborts(&self, entries: &JournalEntries) -> Result<(), StorageError> {
        let JournalEntries { file, position } = entries;
        self.check_synced(file.set_len(*position).and_then(|()| file.sync_data()))
    }

    /// Syncs the log, and then removes the journal. This must precede any reuse of an offset that
    /// the journal may hold. Blocks on fsync, if there is a journal.
    pub(super) fn clear_abort_journal(&self) -> Result<(), StorageError> {
        let (disk, path) = (&*self.env.disk, self.dir.join(ABORT_JOURNAL));
        if !self.poison(exists(disk, &path))? {
            return Ok(());
        }
        self.sync_records()?;
        self.poison(disk.remove_file(&path).map_err(|it| StorageError::io("delete", &path, it)))?;
        self.check_synced(disk.sync_dir(&self.dir))
    }

    /// Takes the log directory offline if a sync has failed, and not just the `open` before it.
    pub(super) fn check_synced(&self, result: io::Result<()>) -> Result<(), StorageError> {
        let Err(error) = result else { return Ok(()) };
        let may_pass = is_out_of_descriptors(&error);
        let error = StorageError::io("sync", &self.dir, error);
        Err(if may_pass {
            self.env.health.handle_error(error)
        } else {
            self.env.health.fail(error)
        })
    }

    /// Deals with markers that the recovered log lacks. If it `may_have_lost` them, they become
    /// pending batches; otherwise their append never happened.
    pub(super) fn recover_abort_journal(&self, may_have_lost: bool) -> Result<(), StorageError> {
        let (disk, path) = (&*self.env.disk, self.dir.join(ABORT_JOURNAL));
        let failed = |error| StorageError::io("read", &path, error);
        let file = match disk.open(&path, OpenMode::Read) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
            opened => opened.map_err(failed)?,
        };
        let mut journal = vec![0; file.len().map_err(failed)? as usize];
        let read = BadSectors::default().read_at(&*file, &mut journal, 0).map_err(failed)?;
        journal.truncate(read);
        let end = self.lost_tail_start().unwrap_or(self.next_offset);
        let (mut position, mut next) = (0, Offset::ZERO);
        let intact = BatchIter::new(&journal).map_while(Result::ok);
        for batch in intact.take_while(|it| verify_crc(it.bytes).is_ok()) {
            if batch.header.base_offset >= end {
                next = batch.header.base_offset;
                break;
            }
            position += batch.bytes.len();
        }
        if position == journal.len() {
            return Ok(());
        }
        if may_have_lost {
            let bytes = position as u64..journal.len() as u64;
            let (source, location) =
                (Source { file: &*file, path: &path, bytes }, LogLocation { disk, dir: &self.dir });
            write_quarantined(&self.env, location, next.max(end), &source, names::PENDING)?;
        }
        self.clear_abort_journal()
    }
}
