//! Flush tracking: what is durable, and what the next flush must cover.

use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, Offset, Tick, may_block};

use super::Log;
use super::generation::Stamp;
use crate::storage::index::LogLocation;
use crate::storage::segment::Segment;
use crate::storage::shortage::is_out_of_descriptors;
use crate::storage::unsynced::Unsynced;
use crate::storage::{DirHealth, Disk, StorageError};

/// How often a log that is flushed continually also syncs its indexes. Syncing them with every
/// flush would take three fsyncs instead of one, and recovery rebuilds them from the records. With
/// `ottla.fsync.enable` they are left to the checkpoints, or the journal would save no fsyncs.
const INDEX_FLUSH_INTERVAL_MS: u64 = 1_000;

/// A byte position in a segment.
#[derive(Clone, Copy, Debug)]
pub(super) struct FilePosition {
    pub(super) base_offset: Offset,
    pub(super) position: u32,
}

/// What a flush makes durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Covered {
    /// A copy of the records in the journal.
    Journal,
    /// The records in their segment.
    Records,
    /// The records and their index entries.
    Indexes,
}

/// A log's flush state.
#[derive(Debug)]
pub(super) struct FlushState {
    /// The offset (exclusive) up to which the records and their index entries are durable.
    recovery_point: Offset,
    /// The offset (exclusive) up to which the records are durable; at least the recovery point.
    flushed: Offset,
    /// Where `flushed` is, if that segment is not empty and its directory entry is durable.
    pub(super) flushed_position: Option<FilePosition>,
    /// The offset that a checkpoint wants the recovery point to reach.
    requested_point: Offset,
    /// The number of records appended since the last flush request.
    pending: u64,
    /// The time of the last flush request.
    last_ms: u64,
    /// The time of the last flush request that covered the active segment's indexes.
    indexes_ms: u64,
    /// Whether files were created since the last flush, so that the partition directory needs a
    /// sync.
    new_files: bool,
    /// Whether the partition directory was created since the last flush, so that its parent needs a
    /// sync.
    new_dir: bool,
    /// Whether a segment got its final index entries since the last flush.
    sealed: bool,
    /// The names of the auxiliary files (such as producer snapshots and the leader epoch
    /// checkpoint) replaced since the last flush.
    aux_files: Vec<Cow<'static, str>>,
    /// The number of [`FlushJob`]s in flight.
    in_flight: u32,
}

impl FlushState {
    pub(super) fn new(recovery_point: Offset, now: Tick) -> Self {
        Self {
            recovery_point,
            flushed: recovery_point,
            flushed_position: None,
            requested_point: Offset::ZERO,
            pending: 0,
            last_ms: now.monotonic_ms,
            indexes_ms: now.monotonic_ms,
            new_files: true,
            new_dir: true,
            sealed: false,
            aux_files: Vec::new(),
            in_flight: 0,
        }
    }

    pub(super) fn appended(&mut self, first: Offset, last: Offset) {
        let count = u64::try_from(last.0 - first.0 + 1)
            .expect("a batch's last offset is not before its first");
        self.pending += count;
    }

    /// Initializes the state of a log loaded from disk. After a clean shutdown all its directory
    /// entries are durable.
    pub(super) fn opened_at(&mut self, recovery_point: Offset, clean: bool) {
        self.recovery_point = recovery_point;
        self.flushed = recovery_point;
        self.new_files = !clean;
        self.new_dir = !clean;
    }

    /// Records a truncation: offsets from `end` on will hold different data.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.recovery_point = self.recovery_point.min(end);
        self.flushed = self.flushed.min(end);
        self.flushed_position = None;
        self.requested_point = self.requested_point.min(end);
    }

    /// Records that an auxiliary file in the partition directory was replaced without a sync.
    pub(super) fn replaced(&mut self, name: impl Into<Cow<'static, str>>) {
        let name = name.into();
        if !self.aux_files.contains(&name) {
            self.aux_files.push(name);
        }
        self.new_files = true;
    }

    /// Records that a file was deleted from the partition directory, or an empty one was created.
    pub(super) fn entries_changed(&mut self) {
        self.new_files = true;
    }

    /// Records that a segment got its final index entries, which need a sync even if its records
    /// have had one.
    pub(super) fn sealed(&mut self) {
        self.sealed = true;
    }

    pub(super) fn rolled(&mut self) {
        self.sealed = true;
        self.new_files = true;
    }

    /// Records that a job for all records has been created.
    pub(super) fn records_taken(&mut self, now: Tick) {
        self.pending = 0;
        self.last_ms = now.monotonic_ms;
    }

    fn is_index_flush_due(&self, now: Tick) -> bool {
        now.monotonic_ms.saturating_sub(self.indexes_ms) >= INDEX_FLUSH_INTERVAL_MS
    }
}

/// Files to fsync on a thread that may block. Report completion with [`Log::flushed`].
#[derive(Debug)]
pub struct FlushJob {
    files: Vec<Unsynced>,
    sync_dir: bool,
    sync_parent: bool,
    dir: Arc<Path>,
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
    outcome: Flushed,
}

/// The outcome of a [`FlushJob`] or a [`JournalJob`](super::JournalJob).
#[derive(Debug)]
pub struct Flushed {
    /// The records that the log had before this offset when the job was created are durable.
    pub upto: Offset,
    /// Where the log ended then, if the job covers all of it.
    end: Option<FilePosition>,
    /// The bytes that the log had appended then, as the write-back counts them.
    appended_bytes: u64,
    pub(super) covered: Covered,
    pub(super) stamp: Stamp,
}

impl Flushed {
    /// Whether the records are durable only in the journal.
    pub(in crate::storage) fn is_journaled(&self) -> bool {
        self.covered == Covered::Journal
    }
}

impl FlushJob {
    /// Completes the job without syncing, for a caller that syncs the whole file system instead.
    #[must_use]
    pub fn skip(self) -> Flushed {
        self.outcome
    }

    /// Syncs the files. A failure takes the log directory offline, because the kernel may have
    /// dropped the dirty pages and a retry could report success for lost data. A missing partition
    /// directory is not a failure if the log was deleted meanwhile. If the process is only out of
    /// file descriptors, a thread that may block retries until it gets one.
    pub fn run(self) -> Result<Flushed, StorageError> {
        loop {
            self.health.check()?;
            let Err(error) = self.sync() else { return Ok(self.skip()) };
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            if is_gone && self.outcome.stamp.is_renamed() {
                return Ok(self.skip());
            }
            if !(is_out_of_descriptors(&error) && may_block()) {
                return Err(self.health.fail(StorageError::io("sync", &self.dir, error)));
            }
        }
    }

    fn sync(&self) -> io::Result<()> {
        self.files.iter().try_for_each(|file| file.sync(&*self.disk))?;
        if self.sync_dir {
            self.disk.sync_dir(&self.dir)?;
        }
        match self.dir.parent().filter(|_| self.sync_parent) {
            Some(parent) => self.disk.sync_dir(parent),
            None => Ok(()),
        }
    }
}

impl Log {
    /// The offset (exclusive) up to which the records and their index entries are durable: the
    /// value for the recovery point checkpoint.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.flush.recovery_point
    }

    /// The offset (exclusive) up to which the records are durable.
    #[must_use]
    pub fn flushed_offset(&self) -> Offset {
        self.flush.flushed
    }

    /// The number of records appended since the last flush request.
    #[must_use]
    pub fn unflushed_records(&self) -> u64 {
        self.flush.pending
    }

    /// Makes a flush due until the recovery point has reached the current log end offset.
    pub(crate) fn request_recovery_point(&mut self) {
        self.flush.requested_point = self.next_offset;
    }

    /// Whether a checkpoint waits for a flush of the whole log.
    #[must_use]
    pub fn has_unfinished_checkpoint(&self) -> bool {
        self.flush.recovery_point < self.flush.requested_point
    }

    /// Whether flushed records have index entries that a timed flush is to make durable.
    fn has_lagging_indexes(&self) -> bool {
        !self.config.fsync && self.flush.recovery_point < self.flush.flushed
    }

    /// Whether `flush.messages` or `flush.ms` require a flush now.
    #[must_use]
    pub fn are_records_due(&self, now: Tick) -> bool {
        self.flush.pending > 0
            && (self.flush.pending >= self.config.flush_messages
                || now.monotonic_ms.saturating_sub(self.flush.last_ms) >= self.config.flush_ms)
    }

    /// Whether the records, a checkpoint or the indexes of flushed records require a flush now.
    #[must_use]
    pub fn flush_due(&self, now: Tick) -> bool {
        let since_flush_ms = now.monotonic_ms.saturating_sub(self.flush.last_ms);
        // While the records are flushed more often, one of those flushes covers the indexes.
        self.are_records_due(now)
            || self.has_unfinished_checkpoint()
            || self.has_lagging_indexes() && since_flush_ms >= INDEX_FLUSH_INTERVAL_MS
    }

    /// Whether a flush will become due without further appends.
    #[must_use]
    pub fn awaits_timed_flush(&self) -> bool {
        const NEVER: u64 = i64::MAX as u64;
        self.flush.pending > 0 && self.config.flush_ms < NEVER
            || self.has_lagging_indexes()
            || self.has_unfinished_checkpoint()
    }

    /// Returns the job that makes all records durable; `None` if they already are. Unlike
    /// [`Log::take_flush_job`], it usually leaves the indexes and the recovery point as they are.
    pub fn take_records_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let state = &self.flush;
        let has_only_appended = !(state.sealed || state.new_files || state.new_dir)
            && state.recovery_point >= self.active.base_offset();
        let are_indexes_due = !self.config.fsync && state.is_index_flush_due(now);
        if !has_only_appended || self.has_unfinished_checkpoint() || are_indexes_due {
            return self.take_flush_job(now, self.next_offset);
        }
        if state.flushed == self.next_offset {
            return Ok(None);
        }
        self.env.health.check()?;
        let (location, _, active) = self.parts();
        let files = active.take_unsynced_records(location, false).into_iter().collect();
        let outcome = self.outcome_of_flush(self.next_offset, Covered::Records);
        Ok(Some(self.begin_flush(now, outcome, files)))
    }

    /// Makes the next flush job sync what has changed below the recovery point.
    pub(crate) fn require_flush(&mut self) {
        self.flush.sealed();
    }

    /// Returns the job that makes everything before `upto` durable; `None` if it already is. For a
    /// log that has just rolled, `upto` is [`Log::active_base_offset`].
    pub fn take_flush_job(
        &mut self,
        now: Tick,
        upto: Offset,
    ) -> Result<Option<FlushJob>, StorageError> {
        let upto = upto.min(self.next_offset);
        if upto <= self.flush.recovery_point && !self.flush.sealed {
            return Ok(None);
        }
        self.env.health.check()?;
        // Do everything that can fail first. The loop below marks files as clean, and an error
        // after that would leave them out of every flush job.
        let (location, mut segments) = self.segments_before(upto);
        let prepared = segments.try_for_each(|segment| segment.prepare_sync(location));
        drop(segments);
        self.poison(prepared)?;
        let mut files = Vec::new();
        let last = self.active.base_offset();
        // No reply waits for a checkpoint, and like a roll it may find very much to write.
        let is_checkpoint = self.has_unfinished_checkpoint();
        let (location, segments) = self.segments_before(upto);
        for segment in segments {
            let is_paced = is_checkpoint || segment.base_offset() < last;
            segment.take_unsynced(location, is_paced, &mut files);
        }
        // Auxiliary files (producer snapshots, leader epochs) are reopened by path for the sync.
        // Missing a write-back error that way is harmless: a torn or missing one is detected on
        // read and rebuilt from the log.
        let beside = std::mem::take(&mut self.flush.aux_files);
        files.extend(beside.into_iter().map(|name| Unsynced::Closed(self.dir.join(&*name))));
        if upto == self.next_offset {
            self.flush.indexes_ms = now.monotonic_ms;
        }
        let outcome = self.outcome_of_flush(upto, Covered::Indexes);
        Ok(Some(self.begin_flush(now, outcome, files)))
    }

    /// Makes the records that a crashed process has left durable, without their indexes. Blocks.
    pub(crate) fn flush_recovered_records(&mut self) -> Result<(), StorageError> {
        if self.flush.flushed < self.next_offset {
            self.sync_records()?;
            self.flush.flushed = self.next_offset;
            self.flush.flushed_position = self.end_position();
        }
        Ok(())
    }

    /// The end of the active segment, unless that is empty and so may have no file yet.
    pub(super) fn end_position(&self) -> Option<FilePosition> {
        let (base_offset, position) = (self.active.base_offset(), self.active.size());
        (position > 0).then_some(FilePosition { base_offset, position })
    }

    /// What a job that is created now will have achieved.
    pub(super) fn outcome_of_flush(&self, upto: Offset, covered: Covered) -> Flushed {
        Flushed {
            upto,
            end: self.end_position().filter(|_| upto == self.next_offset),
            appended_bytes: self.write_back.appended_bytes(),
            covered,
            stamp: self.generation.stamp(),
        }
    }

    /// Creates the job that syncs `files` and new directory entries, and counts it as in flight.
    fn begin_flush(&mut self, now: Tick, outcome: Flushed, files: Vec<Unsynced>) -> FlushJob {
        let upto = outcome.upto;
        let job = FlushJob {
            files,
            sync_dir: self.flush.new_files,
            sync_parent: self.flush.new_dir,
            dir: Arc::clone(&self.dir),
            disk: Arc::clone(&self.env.disk),
            health: Arc::clone(&self.env.health),
            outcome,
        };
        self.flush.in_flight += 1;
        self.flush.new_dir = false;
        self.flush.sealed = false;
        if upto == self.next_offset {
            // Reset the flush state only if the job covers the whole log. A job that stops before
            // the active segment may run before that segment's file is created, so the directory
            // still needs a later sync.
            self.flush.new_files = false;
            self.flush.records_taken(now);
        }
        job
    }

    /// The segments that start before an offset.
    fn segments_before(
        &mut self,
        upto: Offset,
    ) -> (LogLocation<'_>, impl Iterator<Item = &mut Segment>) {
        let (location, closed, active) = self.parts();
        let all = closed.iter_mut().chain(std::iter::once(active));
        (location, all.take_while(move |segment| segment.base_offset() < upto))
    }

    /// Signals that the partition directory is about to be renamed, so that an in-flight flush does
    /// not mistake its absence for a disk failure.
    pub(crate) fn mark_dir_renamed(&self) {
        self.generation.mark_renamed();
    }

    /// Completes a flush job. One of an earlier generation does not advance the recovery point,
    /// because its offsets may hold other records by now.
    pub fn flushed(&mut self, done: Flushed) {
        if !done.is_journaled() {
            assert!(self.flush.in_flight > 0, "a flush completed that was never started");
            self.flush.in_flight -= 1;
        }
        if self.generation.accepts(&done.stamp) {
            let upto = if Bug::StaleSync.is_planted() { self.next_offset } else { done.upto };
            if let Some(end) = done.end {
                // A journal job may have overtaken a longer flush.
                if done.upto >= self.flush.flushed {
                    self.flush.flushed_position = Some(end);
                }
                if !done.is_journaled() {
                    self.write_back.synced(done.appended_bytes, end);
                }
            }
            self.flush.flushed = self.flush.flushed.max(upto);
            if done.covered == Covered::Indexes {
                self.flush.recovery_point = self.flush.recovery_point.max(upto);
            }
        }
        self.check_offsets();
    }

    /// Whether a flush job is in flight.
    pub(crate) fn is_flushing(&self) -> bool {
        self.flush.in_flight > 0
    }

    /// Asserts the invariants of the log's offsets.
    pub(super) fn check_offsets(&self) {
        let (start, end, synced) = (self.log_start, self.next_offset, self.flush.flushed);
        assert!(start <= end, "log start offset {start} exceeds log end offset {end}");
        assert!(synced <= end, "flushed offset {synced} exceeds log end offset {end}");
        let point = self.flush.recovery_point;
        assert!(point <= synced, "recovery point {point} exceeds flushed offset {synced}");
    }
}
