//! What is on disk, and what a sync would have to cover.

use std::borrow::Cow;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ottla_wire::base::{Bug, Offset, Tick, may_block};

use super::Log;
use super::reserve::Excess;
use crate::storage::index::Place;
use crate::storage::patience::no_descriptor;
use crate::storage::segment::Segment;
use crate::storage::unsynced::Unsynced;
use crate::storage::{DirHealth, Disk, StorageError};

/// What a log knows about syncs.
#[derive(Debug)]
pub(super) struct FlushState {
    /// Up to here (exclusive) everything is on disk.
    recovery_point: Offset,
    /// Records appended since a sync was last asked for.
    pending: u64,
    /// When a sync was last asked for.
    last_ms: u64,
    /// Whether a segment was started since: its name in the partition's directory needs a sync too.
    new_files: bool,
    /// Whether the partition's directory was made since: its name needs one as well.
    new_dir: bool,
    /// Whether a segment got its last index entries since.
    sealed: bool,
    /// Small files beside the segments that were replaced since.
    beside: Vec<Cow<'static, str>>,
    /// Whether the partition's directory is no longer there under its name; jobs share it.
    moved: Arc<AtomicBool>,
    /// Jobs that have not come back.
    out: u32,
    /// Of those, the ones from before the log was last cut, and where it ended then: what is behind
    /// that now, they have not synced.
    stale: (u32, Offset),
}

impl FlushState {
    pub(super) fn new(recovery_point: Offset, now: Tick) -> Self {
        Self {
            recovery_point,
            pending: 0,
            last_ms: now.monotonic_ms,
            new_files: true,
            new_dir: true,
            sealed: false,
            beside: Vec::new(),
            moved: Arc::default(),
            out: 0,
            stale: (0, Offset::ZERO),
        }
    }

    pub(super) fn appended(&mut self, first: Offset, last: Offset) {
        let count = u64::try_from(last.0 - first.0 + 1).expect("a batch ends behind its begin");
        self.pending += count;
    }

    /// The log was found on disk; after an orderly stop all its names are durable.
    pub(super) fn opened_at(&mut self, recovery_point: Offset, clean: bool) {
        self.recovery_point = recovery_point;
        self.new_files = !clean;
        self.new_dir = !clean;
    }

    /// The log was cut: what comes after `end` will be other bytes.
    pub(super) fn truncated(&mut self, end: Offset) {
        self.recovery_point = self.recovery_point.min(end);
        let (older, lowest) = self.stale;
        self.stale = (self.out, if older > 0 { lowest.min(end) } else { end });
    }

    /// A job has come back: up to where it vouches for what the log has now.
    fn come_back(&mut self, upto: Offset) -> Offset {
        assert!(self.out > 0, "a sync comes back that was never handed out");
        self.out -= 1;
        match &mut self.stale {
            (0, _) => upto,
            (older, end) => {
                *older -= 1;
                upto.min(*end)
            }
        }
    }

    /// A small file in the partition's directory was replaced and not synced.
    pub(super) fn replaced(&mut self, name: impl Into<Cow<'static, str>>) {
        let name = name.into();
        if !self.beside.contains(&name) {
            self.beside.push(name);
        }
        self.new_files = true;
    }

    /// A segment got its last index entries: they need a sync even if its records have had one.
    pub(super) fn sealed(&mut self) {
        self.sealed = true;
    }

    pub(super) fn rolled(&mut self) {
        self.sealed = true;
        self.new_files = true;
    }
}

/// Files to sync, to be run on a thread that may block. Tell the log with [`Log::flushed`].
#[derive(Debug)]
pub struct FlushJob {
    files: Vec<Unsynced>,
    excess: Vec<Excess>,
    sync_dir: bool,
    sync_parent: bool,
    dir: Arc<Path>,
    moved: Arc<AtomicBool>,
    disk: Arc<dyn Disk>,
    health: Arc<DirHealth>,
    /// Everything before this offset is on disk when the job is done.
    pub upto: Offset,
}

impl FlushJob {
    /// Syncs. A failure takes the log directory offline: what the kernel then still has of the file
    /// is not known, so trying again would prove nothing. That the directory is not found is no
    /// failure if the log was deleted meanwhile. Where only a descriptor is missing to begin with,
    /// a thread that may wait does so until it gets one.
    pub fn run(self) -> Result<Offset, StorageError> {
        loop {
            self.health.check()?;
            let Err(error) = self.sync() else { return Ok(self.upto) };
            let is_gone = error.kind() == io::ErrorKind::NotFound;
            if is_gone && self.moved.load(Ordering::Acquire) {
                return Ok(self.upto);
            }
            if !(no_descriptor(&error) && may_block()) {
                return Err(self.health.fail(StorageError::io("sync", &self.dir, error)));
            }
        }
    }

    /// Gives back the room that sealed segments did not use: [`FlushJob::run`] without the syncs,
    /// for whoever syncs in another way.
    ///
    /// # Errors
    /// As [`FlushJob::run`].
    pub fn give_back(&self) -> Result<(), StorageError> {
        let given = self.excess.iter().try_for_each(Excess::give_back);
        given.map_err(|e| self.health.judge(StorageError::io("truncate", &self.dir, e)))
    }

    fn sync(&self) -> io::Result<()> {
        self.excess.iter().try_for_each(Excess::give_back)?;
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
    /// Up to here (exclusive) everything is on disk: what the recovery point checkpoint should say.
    #[must_use]
    pub fn recovery_point(&self) -> Offset {
        self.flush.recovery_point
    }

    /// Records appended since a sync was last asked for.
    #[must_use]
    pub fn unflushed_records(&self) -> u64 {
        self.flush.pending
    }

    /// Whether `flush.messages` or `flush.ms` ask for a sync now.
    #[must_use]
    pub fn flush_due(&self, now: Tick) -> bool {
        self.flush.pending > 0
            && (self.flush.pending >= self.config.flush_messages
                || now.monotonic_ms.saturating_sub(self.flush.last_ms) >= self.config.flush_ms)
    }

    /// Whether there are records that `flush.ms` will ask to sync one day.
    #[must_use]
    pub fn awaits_timed_flush(&self) -> bool {
        const NEVER: u64 = i64::MAX as u64;
        self.flush.pending > 0 && self.config.flush_ms < NEVER
    }

    /// What has to be synced so that everything before `upto` is on disk; `None` if that is so.
    /// For a log that has just rolled, `upto` is [`Log::active_base_offset`].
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
        // first what may fail, for a file that was taken must get into a job
        let (place, mut segments) = self.segments_before(upto);
        let prepared = segments.try_for_each(|segment| segment.prepare_sync(place));
        drop(segments);
        self.poison(prepared)?;
        let (mut files, mut excess) = (Vec::new(), Vec::new());
        let last = self.active.base_offset();
        let (place, segments) = self.segments_before(upto);
        for segment in segments {
            excess.extend(segment.take_excess());
            let is_closed = segment.base_offset() < last;
            segment.take_unsynced(place, is_closed, &mut files);
        }
        // what is torn or missing of these is noticed when they are read, and found in the log
        let beside = std::mem::take(&mut self.flush.beside);
        files.extend(beside.into_iter().map(|name| Unsynced::Closed(self.dir.join(&*name))));
        let job = FlushJob {
            files,
            excess,
            sync_dir: self.flush.new_files,
            sync_parent: self.flush.new_dir,
            dir: Arc::clone(&self.dir),
            moved: Arc::clone(&self.flush.moved),
            disk: Arc::clone(&self.env.disk),
            health: Arc::clone(&self.env.health),
            upto,
        };
        self.flush.out += 1;
        self.flush.new_dir = false;
        self.flush.sealed = false;
        if upto == self.next_offset {
            // a job that stops at the active segment may run before that segment's file is made
            self.flush.new_files = false;
            self.flush.pending = 0;
            self.flush.last_ms = now.monotonic_ms;
        }
        Ok(Some(job))
    }

    /// The segments that begin before an offset.
    fn segments_before(&mut self, upto: Offset) -> (Place<'_>, impl Iterator<Item = &mut Segment>) {
        let (place, closed, active) = self.parts();
        let all = closed.iter_mut().chain(std::iter::once(active));
        (place, all.take_while(move |segment| segment.base_offset() < upto))
    }

    /// The partition's directory is about to get another name: a sync that is under way on another
    /// thread must not take its absence for a failing disk.
    pub(crate) fn dir_moves(&self) {
        self.flush.moved.store(true, Ordering::Release);
    }

    /// A job is done: everything before `upto` is on disk.
    pub fn flushed(&mut self, upto: Offset) {
        let upto = if Bug::StaleSync.is_planted() { self.next_offset } else { upto };
        let upto = self.flush.come_back(upto).min(self.next_offset);
        self.flush.recovery_point = self.flush.recovery_point.max(upto);
        self.check_offsets();
    }

    /// Whether a job has not come back yet.
    pub(crate) fn is_flushing(&self) -> bool {
        self.flush.out > 0
    }

    /// What holds of a log's offsets whatever happens.
    pub(super) fn check_offsets(&self) {
        let (start, end, synced) = (self.log_start, self.next_offset, self.flush.recovery_point);
        assert!(start <= end, "a log begins at {start} and ends at {end}");
        assert!(synced <= end, "a log that ends at {end} is synced up to {synced}");
    }
}
