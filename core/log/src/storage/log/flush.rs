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
/// flush would take three fsyncs instead of one, and recovery rebuilds them from the records.
const INDEX_FLUSH_INTERVAL_MS: u64 = 1_000;

/// A log's flush state.
#[derive(Debug)]
pub(super) struct FlushState {
    /// The offset (exclusive) up to which the records and their index entries are durable.
    recovery_point: Offset,
    /// The offset (exclusive) up to which the records are durable; at least the recovery point.
    flushed: Offset,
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
    /// The number of flush jobs in flight.
    in_flight: u32,
}

impl FlushState {
    pub(super) fn new(recovery_point: Offset, now: Tick) -> Self {
        Self {
            recovery_point,
            flushed: recovery_point,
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

    /// Whether flushed records have index entries that may not be durable.
    fn has_lagging_indexes(&self) -> bool {
        self.recovery_point < self.flushed
    }

    fn has_unfinished_checkpoint(&self) -> bool {
        self.recovery_point < self.requested_point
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
    covers_indexes: bool,
    dir: Arc<Path>,
    stamp: Stamp,
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
    /// The records before this offset are durable once the job completes.
    pub upto: Offset,
}

/// The outcome of a [`FlushJob`].
#[derive(Debug)]
pub struct Flushed {
    /// The records that the log had before this offset when the job was created are durable.
    pub upto: Offset,
    covers_indexes: bool,
    stamp: Stamp,
}

impl FlushJob {
    /// Completes the job without syncing, for a caller that syncs the whole file system instead.
    #[must_use]
    pub fn skip(self) -> Flushed {
        Flushed { upto: self.upto, covers_indexes: self.covers_indexes, stamp: self.stamp }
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
            if is_gone && self.stamp.is_renamed() {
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

    /// Whether `flush.messages` or `flush.ms` require a flush now, or a checkpoint or the indexes
    /// of flushed records do.
    #[must_use]
    pub fn flush_due(&self, now: Tick) -> bool {
        let since_flush_ms = now.monotonic_ms.saturating_sub(self.flush.last_ms);
        let are_records_due = self.flush.pending > 0
            && (self.flush.pending >= self.config.flush_messages
                || since_flush_ms >= self.config.flush_ms);
        // While the records are flushed more often, one of those flushes covers the indexes.
        are_records_due
            || self.flush.has_unfinished_checkpoint()
            || self.flush.has_lagging_indexes() && since_flush_ms >= INDEX_FLUSH_INTERVAL_MS
    }

    /// Whether a flush will become due without further appends.
    #[must_use]
    pub fn awaits_timed_flush(&self) -> bool {
        const NEVER: u64 = i64::MAX as u64;
        self.flush.pending > 0 && self.config.flush_ms < NEVER
            || self.flush.has_lagging_indexes()
            || self.flush.has_unfinished_checkpoint()
    }

    /// Returns the job that makes all records durable; `None` if they already are. Unlike
    /// [`Log::take_flush_job`], it usually leaves the indexes and the recovery point as they are.
    pub fn take_records_flush_job(&mut self, now: Tick) -> Result<Option<FlushJob>, StorageError> {
        let state = &self.flush;
        let has_only_appended = !(state.sealed || state.new_files || state.new_dir)
            && state.recovery_point >= self.active.base_offset();
        if !has_only_appended || state.has_unfinished_checkpoint() || state.is_index_flush_due(now)
        {
            return self.take_flush_job(now, self.next_offset);
        }
        if state.flushed == self.next_offset {
            return Ok(None);
        }
        self.env.health.check()?;
        let (location, _, active) = self.parts();
        let files = active.take_unsynced_records(location, false).into_iter().collect();
        Ok(Some(FlushJob {
            covers_indexes: false,
            ..self.begin_flush(now, self.next_offset, files)
        }))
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
        let is_checkpoint = self.flush.has_unfinished_checkpoint();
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
        Ok(Some(self.begin_flush(now, upto, files)))
    }

    /// Creates the job that syncs `files` and new directory entries, and counts it as in flight.
    fn begin_flush(&mut self, now: Tick, upto: Offset, files: Vec<Unsynced>) -> FlushJob {
        let job = FlushJob {
            files,
            sync_dir: self.flush.new_files,
            sync_parent: self.flush.new_dir,
            covers_indexes: true,
            dir: Arc::clone(&self.dir),
            stamp: self.generation.stamp(),
            disk: Arc::clone(&self.env.disk),
            health: Arc::clone(&self.env.health),
            upto,
        };
        self.flush.in_flight += 1;
        self.flush.new_dir = false;
        self.flush.sealed = false;
        if upto == self.next_offset {
            // Reset the flush state only if the job covers the whole log. A job that stops before
            // the active segment may run before that segment's file is created, so the directory
            // still needs a later sync.
            self.flush.new_files = false;
            self.flush.pending = 0;
            self.flush.last_ms = now.monotonic_ms;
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
        assert!(self.flush.in_flight > 0, "a flush completed that was never started");
        self.flush.in_flight -= 1;
        if self.generation.accepts(&done.stamp) {
            let upto = if Bug::StaleSync.is_planted() { self.next_offset } else { done.upto };
            self.flush.flushed = self.flush.flushed.max(upto);
            if done.covers_indexes {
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
