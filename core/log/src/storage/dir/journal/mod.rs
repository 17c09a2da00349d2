//! The journal of a log directory, which makes the small flushes of many logs one fsync.
//!
//! A [`JournalJob`] copies what a log has appended since its last flush to `ottla.journal`. The
//! segment stays unsynced, and a start after a crash writes the bytes back (`replay.rs`). The
//! journal is only a shortcut: whatever it refuses, the caller fsyncs in the segment itself.
//!
//! While one half of the file is filled, the segments of the other are synced, and then that half
//! is used again. The file is created once enough flushes could have used it, and a clean shutdown
//! removes it.
//!
//! An entry is valid only while its segment keeps those bytes at that position. So whatever
//! truncates, replaces or recreates a segment first calls [`LogDir::forget_journaled`].

mod file;
mod format;
mod replay;
mod segments;

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use ottla_wire::base::{Bug, Offset, TopicId, TopicPartition, may_block};
use parking_lot::Mutex;
pub(super) use replay::JournalContents;
pub(in crate::storage) use replay::is_journal_intact;

use self::file::{JournalFile, WriteError};
use self::format::{BLOCK, GROUP_HEADER_BYTES, GroupBuilder, Place};
use self::segments::{JournaledSegments, SYNC_BATCH, SegmentId};
use super::{LogDir, layout};
use crate::storage::names::{self, JOURNAL};
use crate::storage::shortage::is_out_of_descriptors;
use crate::storage::{Disk, DiskFile, Flushed, JournalJob, OpenMode, StorageError};

/// The size of the journal, unless the disk is small.
const MAX_BYTES: u64 = 64 << 20;
/// The journal takes at most the size of its disk divided by this.
const DISK_SHARE_DIVISOR: u64 = 64;
/// The size with which each half holds a few groups.
const MIN_BYTES: usize = 16 * BLOCK;
/// A group takes at most the size of the journal divided by this.
const GROUP_SHARE_DIVISOR: usize = 8;
/// Writing this many zeros costs about as much as one fsync of a segment. So the journal is created
/// when the fsyncs that it would have saved have cost as much as it does.
const BYTES_PER_MISS: usize = 512 << 10;

/// The journal of one log directory.
#[derive(Debug)]
pub(super) struct Journal {
    size: usize,
    /// Locked while a group is written. Take it before `segments`.
    file: Mutex<Option<JournalFile>>,
    segments: Mutex<JournaledSegments>,
    /// Whether the next group is likely to be written. Cores read it, who must not wait for `file`.
    has_room: AtomicBool,
    /// The flushes that could not use the journal since it was last maintained.
    misses: AtomicUsize,
    is_closed: AtomicBool,
}

/// The outcome of [`LogDir::write_journal`].
#[derive(Debug)]
pub struct JournalWritten {
    /// The outcome of each job; `None` if its log must be fsynced instead.
    pub flushed: Vec<Option<Flushed>>,
    /// Whether [`LogDir::maintain_journal`] has work.
    pub needs_maintenance: bool,
}

impl Journal {
    pub(super) fn new(disk: &dyn Disk, dir: &Path) -> Self {
        let share = disk.space(dir).map_or(MAX_BYTES, |space| space.total / DISK_SHARE_DIVISOR);
        let size = (share.min(MAX_BYTES) as usize).max(MIN_BYTES);
        Self {
            size: size - size % (2 * BLOCK),
            file: Mutex::default(),
            segments: Mutex::default(),
            has_room: AtomicBool::new(false),
            misses: AtomicUsize::new(0),
            is_closed: AtomicBool::new(false),
        }
    }

    /// Makes room in `file` for a group of `size` bytes, unless that needs fsyncs of segments.
    fn make_room(&self, file: &mut JournalFile, size: usize) -> bool {
        if !file.fits(size) && file.is_other_half_free() {
            file.switch_halves();
            self.segments.lock().on_halves_switched();
        }
        self.has_room.store(file.fits(size), Ordering::Relaxed);
        file.fits(size)
    }

    /// Whether fsyncs of the older half's segments, or its release, are due.
    fn needs_maintenance(&self, file: &JournalFile) -> bool {
        let segments = self.segments.lock();
        !file.is_other_half_free()
            && (segments.due_count(self.percent_used(file)) > 0 || segments.is_older_half_synced())
    }

    /// A half that has refused a group counts as full.
    fn percent_used(&self, file: &JournalFile) -> usize {
        if self.has_room.load(Ordering::Relaxed) { file.percent_used() } else { 100 }
    }
}

impl LogDir {
    /// Whether the journal is likely to take a job now. It is spared on a full disk, where a file
    /// system that copies on write would spend the reserve on it.
    #[must_use]
    pub fn has_journal_room(&self) -> bool {
        self.journal.has_room.load(Ordering::Relaxed) && !self.env.health.is_rejecting()
    }

    /// Counts a flush for which the journal had no room. Returns whether
    /// [`Self::maintain_journal`] is now due.
    #[must_use]
    pub fn count_journal_miss(&self) -> bool {
        let misses = self.journal.misses.fetch_add(1, Ordering::Relaxed) + 1;
        misses >= self.journal.size / BYTES_PER_MISS
    }

    /// Makes the records of `jobs`, each of the topic with that id, durable with one fsync. A
    /// failure of that fsync takes the directory offline. Blocks.
    #[must_use]
    pub fn write_journal(&self, jobs: Vec<(TopicId, JournalJob)>) -> JournalWritten {
        let journal = &self.journal;
        let mut flushed: Vec<Option<Flushed>> = jobs.iter().map(|_| None).collect();
        let mut file = journal.file.lock();
        let Some(file) = file.as_mut().filter(|_| !self.env.health.is_offline()) else {
            return JournalWritten { flushed, needs_maintenance: false };
        };
        let mut size = GROUP_HEADER_BYTES;
        let mut taken = Vec::with_capacity(jobs.len());
        for ((topic_id, job), outcome) in jobs.into_iter().zip(&mut flushed) {
            let (partition, base_offset) = (job.partition.clone(), job.base_offset);
            let place = Place { partition, topic_id, base_offset, position: job.bytes.start };
            let with_entry = size + place.entry_size(job.bytes.len());
            if with_entry <= journal.size / GROUP_SHARE_DIVISOR {
                size = with_entry;
                taken.push((place, job, outcome));
            }
        }
        if !taken.is_empty() && journal.make_room(file, size) {
            // A truncation makes the jobs stale and then looks for their segments. So it either
            // finds one and waits for this group, or its job is not read below.
            let mut segments = journal.segments.lock();
            taken
                .iter()
                .for_each(|(place, ..)| segments.insert(&place.partition, place.base_offset));
            drop(segments);
            let mut group = GroupBuilder::with_capacity(size);
            taken.retain(|(place, job, _)| {
                let len = job.bytes.end - job.bytes.start;
                group.add_records(place, len, |records| job.read(records)).is_ok()
            });
            if self.check_written(file.append(group)).is_ok() {
                taken.into_iter().for_each(|(_, job, outcome)| *outcome = Some(job.complete()));
            }
        }
        JournalWritten { flushed, needs_maintenance: journal.needs_maintenance(file) }
    }

    /// Creates the journal, or does the fsyncs that are due before its older half is used again.
    /// `salt` is a random number. Calls must not overlap. Blocks.
    ///
    /// # Errors
    /// Fails on a log directory error. Flushes go on without the journal, unless the directory is
    /// now offline.
    pub fn maintain_journal(&self, salt: i64) -> Result<(), StorageError> {
        self.env.health.check()?;
        let journal = &self.journal;
        journal.misses.store(0, Ordering::Relaxed);
        let Some(percent_used) = journal.file.lock().as_ref().map(|it| journal.percent_used(it))
        else {
            return self.create_journal(salt);
        };
        let due = journal.segments.lock().due(percent_used);
        if !Bug::JournalReusedEarly.is_planted() {
            due.segments.chunks(SYNC_BATCH).try_for_each(|batch| self.sync_batch(batch))?;
        }
        journal.segments.lock().on_synced(&due);
        if !journal.segments.lock().is_older_half_synced() {
            return Ok(());
        }
        let mut file = journal.file.lock();
        let Some(file) = file.as_mut() else { return Ok(()) };
        // The halves may have been switched while the lock was awaited.
        if !file.is_other_half_free() && journal.segments.lock().is_older_half_synced() {
            self.check_written(file.release_other_half())?;
            journal.segments.lock().on_released();
            journal.has_room.store(true, Ordering::Relaxed);
        }
        Ok(())
    }

    fn create_journal(&self, salt: i64) -> Result<(), StorageError> {
        let (journal, disk, health) = (&self.journal, &*self.env.disk, &self.env.health);
        let is_closed = || journal.is_closed.load(Ordering::Acquire);
        if is_closed() || health.is_rejecting() || !health.has_ample_room_for(journal.size as u64) {
            return Ok(());
        }
        let path = self.journal_path();
        let temp = layout::temp_path(&path);
        let created = JournalFile::create(disk, &temp, journal.size, salt, is_closed);
        let mut file = journal.file.lock();
        let placed = created.and_then(|created| {
            let Some(created) = created.filter(|_| !is_closed()) else { return Ok(()) };
            disk.rename(&temp, &path).map_err(|error| StorageError::io("rename", &temp, error))?;
            *file = Some(created);
            self.sync_journal_entry()?;
            health.record_written(journal.size);
            journal.has_room.store(true, Ordering::Relaxed);
            tracing::debug!(path = %path.display(), bytes = journal.size, "created the journal");
            Ok(())
        });
        if file.is_none() {
            // If this fails too, the next start removes the file.
            drop(disk.remove_file(&temp));
        }
        placed
    }

    /// Syncs the segments of `partition` that start below an offset, and durably voids their
    /// entries. No job for them may be current any more. Blocks, if there are such entries.
    pub(in crate::storage) fn forget_journaled(
        &self,
        partition: &TopicPartition,
        below: Offset,
    ) -> Result<(), StorageError> {
        let journal = &self.journal;
        let segments = journal.segments.lock().of(partition, below);
        if segments.is_empty() {
            return Ok(());
        }
        self.env.health.check()?;
        self.sync_segments(&segments)?;
        let mut file = journal.file.lock();
        let Some(open) = file.as_mut() else { return Ok(()) };
        let mut group = GroupBuilder::with_capacity(BLOCK);
        group.add_forget(partition, below);
        if journal.make_room(open, BLOCK) && self.check_written(open.append(group)).is_ok() {
            journal.segments.lock().remove(&segments);
            return Ok(());
        }
        self.remove_journal(&mut file)
    }

    /// Removes the journal for a clean shutdown. Blocks.
    pub(super) fn close_journal(&self) -> Result<(), StorageError> {
        self.journal.is_closed.store(true, Ordering::Release);
        let mut file = self.journal.file.lock();
        if file.is_some() { self.remove_journal(&mut file) } else { Ok(()) }
    }

    /// Syncs all journaled segments and removes the journal, which needs no free space.
    fn remove_journal(&self, file: &mut Option<JournalFile>) -> Result<(), StorageError> {
        self.env.health.check()?;
        let segments = self.journal.segments.lock().all();
        self.sync_segments(&segments)?;
        self.delete_journal_file()?;
        self.journal.has_room.store(false, Ordering::Relaxed);
        self.journal.segments.lock().clear();
        *file = None;
        Ok(())
    }

    fn delete_journal_file(&self) -> Result<(), StorageError> {
        let (disk, path) = (&*self.env.disk, self.journal_path());
        let removed = disk.remove_file(&path);
        removed
            .map_err(|it| self.env.health.handle_error(StorageError::io("delete", &path, it)))?;
        self.sync_journal_entry()
    }

    fn sync_segments(&self, segments: &BTreeSet<SegmentId>) -> Result<(), StorageError> {
        if self.prefers_syncfs(segments.len()) {
            return self.sync_file_system();
        }
        segments.iter().try_for_each(|segment| self.on_segment(segment, |file| file.sync_data()))
    }

    /// Writes all segments back before it syncs the first, so that one commit of the file system's
    /// journal covers them.
    fn sync_batch(&self, segments: &[SegmentId]) -> Result<(), StorageError> {
        for segment in segments {
            self.on_segment(segment, |file| file.write_back(0, u32::MAX.into()))?;
        }
        segments.iter().try_for_each(|segment| self.on_segment(segment, |file| file.sync_data()))
    }

    /// Runs `sync` on a new handle of a segment, so that the log's handle still gets any error. One
    /// that is gone needs no records: it has expired, moved, or been deleted with its replica.
    fn on_segment(
        &self,
        (partition, base_offset): &SegmentId,
        sync: impl FnOnce(&dyn DiskFile) -> io::Result<()>,
    ) -> Result<(), StorageError> {
        let (health, path) = (&self.env.health, self.segment_path(partition, *base_offset));
        let failed = |error| StorageError::io("sync", &path, error);
        match self.env.disk.open(&path, OpenMode::Write) {
            Ok(file) => sync(&*file).map_err(|error| health.fail(failed(error)))?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(health.handle_error(failed(error))),
        }
        // Linux does not tell a new handle of an error that the log's handle has already received.
        health.check()
    }

    /// Syncs the journal's directory entry, and like a flush waits out a shortage of descriptors.
    fn sync_journal_entry(&self) -> Result<(), StorageError> {
        loop {
            match self.env.disk.sync_dir(&self.path) {
                Ok(()) => return Ok(()),
                Err(error) if is_out_of_descriptors(&error) && may_block() => {}
                Err(error) => {
                    return Err(self.env.health.fail(StorageError::io("sync", &self.path, error)));
                }
            }
        }
    }

    fn check_written(&self, written: Result<(), WriteError>) -> Result<(), StorageError> {
        let health = &self.env.health;
        written.map_err(|error| match error {
            WriteError::Write(error) => {
                health.handle_error(StorageError::io("write", &self.journal_path(), error))
            }
            WriteError::Sync(error) => {
                health.fail(StorageError::io("sync", &self.journal_path(), error))
            }
        })
    }

    fn journal_path(&self) -> PathBuf {
        self.path.join(JOURNAL)
    }

    fn segment_path(&self, partition: &TopicPartition, base_offset: Offset) -> PathBuf {
        self.partition_dir(partition).join(names::segment_file(base_offset, names::LOG))
    }
}

#[cfg(test)]
mod tests;
