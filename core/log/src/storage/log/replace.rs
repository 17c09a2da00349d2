//! Replacing a range of closed segments with new ones: the only way in which compaction and repair
//! change a log.
//!
//! The files go through Kafka's names, so either broker completes or discards what the other left
//! (`leftovers.rs`). The directory is synced after each step:
//!
//! ```text
//! 1  the new segments are written as *.cleaned
//! 2  all their files but the first .log are renamed to *.swap
//! 3  the first .log is renamed to *.swap: from here on, a crash completes the replacement
//! 4  the old segments are renamed to *.deleted, in ascending order
//! 5  the new .log files lose their suffix, in ascending order, and then their indexes
//! ```
//!
//! A [`ReplaceJob`] does steps 2 to 5 on a thread that may block. Meanwhile the log takes appends
//! and serves the offsets above the range. It refuses anything else with a transient error.

use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, Retriable, Tick, TopicPartition, may_block};

use super::{CleanedSegment, Log, SegmentInfo, SegmentSnapshot, dropped, leftovers, manifest};
use crate::storage::dir::write_atomically;
use crate::storage::error::exists;
use crate::storage::expired::Removals;
use crate::storage::names::{self, CLEANED, SWAP};
use crate::storage::segment::Segment;
use crate::storage::shortage::is_out_of_descriptors;
use crate::storage::{Expired, LogDir, StorageError};

/// Why segments were not replaced.
#[derive(Debug, thiserror::Error)]
pub enum ReplaceError {
    /// The log has changed since the snapshot, or is no longer open. Nothing was replaced.
    #[error("the log has changed since its segments were read")]
    Stale,
    /// A file operation failed. The log is unchanged, unless its directory is now offline.
    #[error("{0}")]
    Storage(StorageError),
}

impl From<StorageError> for ReplaceError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl Retriable for ReplaceError {
    fn no_response() -> Self {
        Self::Stale
    }
}

/// New segments, and the old ones that they are to replace. Dropping it removes the new files.
#[derive(Debug)]
pub struct Replacement {
    /// The tombstones and markers that only the old segments have.
    pub(crate) expired: Expired,
    /// The end of the records that have decided what the new segments lack.
    pub(crate) cleaned_end: Offset,
    /// The offset after the last job that the pass has dropped so far.
    pub(crate) dropped_end: Offset,
    snapshot: SegmentSnapshot,
    range: Range<Offset>,
    old: Vec<SegmentInfo>,
    new: Vec<CleanedSegment>,
    /// Whether the new segments are repaired ones, which any cleanup policy allows.
    pub(super) is_repair: bool,
}

impl Replacement {
    /// The partition of the log.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        self.snapshot.partition()
    }

    /// The offsets between which the old segments lie.
    pub(crate) fn range(&self) -> Range<Offset> {
        self.range.clone()
    }

    /// The base offsets of the new segments.
    pub(crate) fn bases(&self) -> impl Iterator<Item = Offset> {
        self.new.iter().map(|segment| segment.base_offset)
    }

    /// Whether a new segment starts at `offset`.
    pub(crate) fn has_base(&self, offset: Offset) -> bool {
        self.new.iter().any(|segment| segment.base_offset == offset)
    }
}

impl SegmentSnapshot {
    /// Prepares to replace `old`, a contiguous run of this snapshot's segments, with `new`. Blocks.
    ///
    /// # Errors
    /// Fails on an I/O error.
    ///
    /// # Panics
    /// Unless `new` starts at the base offset of `old`, ascends, and stays within its offsets.
    pub fn replacement(
        &self,
        old: &[SegmentInfo],
        mut new: Vec<CleanedSegment>,
    ) -> Result<Replacement, StorageError> {
        let (first, last) = old.first().zip(old.last()).expect("a segment is replaced");
        let range = first.base_offset..last.end_offset;
        let follows = |a: &CleanedSegment, b: &CleanedSegment| {
            a.base_offset < b.base_offset && a.end_offset <= b.base_offset
        };
        let is_inside =
            |it: &CleanedSegment| it.base_offset < range.end && it.end_offset <= range.end;
        assert!(
            new.first().is_some_and(|it| it.base_offset == range.start)
                && new.is_sorted_by(follows)
                && new.iter().all(is_inside),
            "the new segments of {} do not fit {range:?}",
            self.partition()
        );
        // In a log with markers every segment has a transaction index, so that a lost one shows.
        if self.has_txn_index(old)? {
            for segment in new.iter_mut().filter(|it| !it.suffixes.contains(&names::TXN_INDEX)) {
                segment.create(names::TXN_INDEX)?;
            }
        }
        Ok(Replacement {
            expired: Expired::default(),
            cleaned_end: Offset::ZERO,
            dropped_end: Offset::ZERO,
            snapshot: self.clone(),
            range,
            old: old.to_vec(),
            new,
            is_repair: false,
        })
    }

    fn has_txn_index(&self, segments: &[SegmentInfo]) -> Result<bool, StorageError> {
        let location = self.location();
        for segment in segments {
            let path = location.path(segment.base_offset, names::TXN_INDEX);
            if exists(location.disk, &path)? {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// The renames of a replacement, to run on a thread that may block.
#[derive(Debug)]
pub struct ReplaceJob {
    /// What the log lacks after the replacement, unless its file says so already.
    pub(crate) removals: Option<Removals>,
    /// The log's dropped end after the replacement.
    dropped_end: Offset,
    replacement: Replacement,
    manifests: manifest::Transition,
    /// The offsets of the producer snapshots that go with the old segments.
    producer_snapshots: Vec<Offset>,
}

/// The outcome of a [`ReplaceJob`], to be passed to its log.
#[derive(Debug)]
pub struct Replaced {
    pub(crate) cleaned_end: Offset,
    dropped_end: Offset,
    new: Vec<Segment>,
    pub(crate) producer_snapshots: Vec<Offset>,
    /// The files that were renamed for deletion.
    deleted: Result<Vec<PathBuf>, StorageError>,
}

impl ReplaceJob {
    /// Durably replaces the files. `dir` is the log's directory; without it, the caller must have
    /// checkpointed the log's recovery point.
    #[must_use]
    pub fn run(mut self, dir: Option<&LogDir>) -> Replaced {
        let deleted = self.replace(dir);
        let load = |it: &CleanedSegment| Segment::on_disk(it.base_offset, it.size, 0, 0);
        let new = self.replacement.new.iter().map(load).collect();
        let cleaned_end = self.replacement.cleaned_end;
        let Self { dropped_end, producer_snapshots, .. } = self;
        Replaced { cleaned_end, dropped_end, new, producer_snapshots, deleted }
    }

    fn replace(&mut self, dir: Option<&LogDir>) -> Result<Vec<PathBuf>, StorageError> {
        let (snapshot, end) = (self.replacement.snapshot.clone(), self.replacement.range.end);
        let health = &snapshot.0.env.health;
        health.check()?;
        if let Some(dir) = dir {
            dir.forget_journaled(snapshot.partition(), end)?;
            // No recovery may end the log before the records that supersede the removed ones.
            let needed_end = end.max(self.replacement.cleaned_end);
            dir.checkpoint_recovery_point(snapshot.partition(), needed_end)?;
        }
        if let Some(removals) = self.removals {
            removals.write(snapshot.location().disk, snapshot.dir())?;
        }
        if self.replacement.dropped_end > Offset::ZERO {
            let (path, text) =
                (snapshot.dir().join(dropped::FILE), dropped::file_content(self.dropped_end));
            write_atomically(snapshot.location().disk, &path, text.as_bytes())?;
        }
        manifest::write(&snapshot, &self.manifests.during)?;
        self.remove_strays()?;
        self.sync_dir()?;
        // The segments must not remove their `.cleaned` files while a `.swap` file exists, because
        // a start would then take the rest for a complete replacement.
        let owned = self.replacement.new.iter_mut().map(|it| std::mem::take(&mut it.suffixes));
        let suffixes: Vec<_> = owned.collect();
        if let Err(error) = self.commit(&suffixes) {
            health.check()?;
            let undone = leftovers::discard_unfinished(snapshot.location());
            undone.map_err(|error| health.fail(error))?;
            return Err(error);
        }
        let stamp = snapshot.0.progress.lock().stamp.clone().raise();
        let mut progress = snapshot.0.progress.lock();
        (progress.stamp, progress.replaced_upto) = (stamp, end);
        drop(progress);
        // Only the next start can complete a replacement that fails half way.
        let deleted = self.swap(&suffixes).map_err(|error| health.fail(error))?;
        let listed = manifest::write(&snapshot, &self.manifests.after);
        listed.or_else(StorageError::ignore_if_transient).map_err(|error| health.fail(error))?;
        Ok(deleted)
    }

    /// Removes the files of earlier attempts that a start would confuse with this one.
    fn remove_strays(&self) -> Result<(), StorageError> {
        let Replacement { snapshot, range, new, .. } = &self.replacement;
        let is_own = |path: PathBuf| {
            new.iter().any(|it| it.suffixes.iter().any(|suffix| it.path(suffix, CLEANED) == path))
        };
        for file in leftovers::list(snapshot.location())? {
            let is_below = leftovers::base_of(&file.name, CLEANED).is_some_and(|it| it < range.end);
            if is_below && !is_own(snapshot.dir().join(&file.name)) {
                leftovers::remove(snapshot.location(), &file.name)?;
            }
        }
        Ok(())
    }

    /// Steps 2 and 3, without the last sync. A failed rename leaves the first `.log.cleaned`.
    fn commit(&self, suffixes: &[Vec<&'static str>]) -> Result<(), StorageError> {
        let files = self.replacement.new.iter().zip(suffixes);
        let mut files = files.flat_map(|(segment, all)| all.iter().map(move |it| (segment, *it)));
        let to_swap = |(segment, suffix): (&CleanedSegment, &str)| {
            self.rename(&segment.path(suffix, CLEANED), &segment.path(suffix, SWAP))
        };
        let first_log = files.next().expect("a new segment, whose first file is its .log");
        files.rev().try_for_each(to_swap)?;
        self.sync_dir()?;
        to_swap(first_log)
    }

    /// Steps 4 and 5.
    fn swap(&self, suffixes: &[Vec<&'static str>]) -> Result<Vec<PathBuf>, StorageError> {
        let Replacement { snapshot, old, new, .. } = &self.replacement;
        self.sync_dir()?;
        let (location, mut deleted) = (snapshot.location(), Vec::new());
        for segment in old {
            deleted.extend(location.retire(segment.base_offset, &names::SEGMENT_FILES)?);
        }
        for offset in &self.producer_snapshots {
            deleted.extend(location.retire(*offset, &[names::SNAPSHOT])?);
        }
        self.sync_dir()?;
        // A start deletes every file in the range of the remaining `.log.swap` files, so nothing
        // in that range may have its final name.
        for segment in new {
            self.rename(&segment.path(names::LOG, SWAP), &segment.path(names::LOG, ""))?;
            self.sync_dir()?;
        }
        for (segment, suffixes) in new.iter().zip(suffixes) {
            for suffix in suffixes.iter().filter(|suffix| **suffix != names::LOG) {
                self.rename(&segment.path(suffix, SWAP), &segment.path(suffix, ""))?;
            }
        }
        self.sync_dir()?;
        Ok(deleted)
    }

    fn rename(&self, from: &Path, to: &Path) -> Result<(), StorageError> {
        let renamed = self.replacement.snapshot.location().disk.rename(from, to);
        renamed.map_err(|error| StorageError::io("rename", from, error))
    }

    /// Syncs the partition directory. Like a flush, it waits out a shortage of file descriptors.
    fn sync_dir(&self) -> Result<(), StorageError> {
        let snapshot = &self.replacement.snapshot;
        let (env, dir) = (&snapshot.0.env, snapshot.dir());
        loop {
            env.health.check()?;
            match env.disk.sync_dir(dir) {
                Ok(()) => return Ok(()),
                Err(error) if is_out_of_descriptors(&error) && may_block() => {}
                Err(error) => return Err(env.health.fail(StorageError::io("sync", dir, error))),
            }
        }
    }
}

impl Log {
    /// Whether the log is still cleaned by the same rule, and the old segments of `replacement` are
    /// exactly as they were read.
    #[must_use]
    pub fn can_replace(&self, replacement: &Replacement) -> bool {
        let Replacement { snapshot, range, old, .. } = replacement;
        let present = self.closed_segments().filter(|it| range.contains(&it.base_offset));
        let is_cleaned = snapshot.config().compact == self.config.compact
            && (self.config.compact || self.config.max_expired_bytes.is_some());
        (is_cleaned || replacement.is_repair)
            && self.replacing.is_none()
            && self.generation.accepts(&snapshot.0.progress.lock().stamp)
            && old.iter().all(|segment| snapshot.holds(segment))
            && present.eq(old.iter().copied())
    }

    /// The offsets whose segments a [`ReplaceJob`] is replacing.
    #[must_use]
    pub fn replacing(&self) -> Option<&Range<Offset>> {
        self.replacing.as_ref()
    }

    /// Starts a replacement, which deletes the producer snapshots at the given offsets too.
    pub(crate) fn begin_replace(
        &mut self,
        replacement: Replacement,
        producer_snapshots: Vec<Offset>,
    ) -> Result<ReplaceJob, ReplaceError> {
        if !self.can_replace(&replacement) {
            return Err(ReplaceError::Stale);
        }
        let range = replacement.range();
        let manifests = self.manifest_transition(&range, &replacement.new);
        self.open_files.retain(|base| !range.contains(base));
        // Forget all state of the old segments, so that no flush touches their files.
        for segment in self.closed.iter_mut().filter(|it| range.contains(&it.base_offset())) {
            segment.unload();
        }
        self.replacing = Some(range);
        let dropped_end = self.dropped_end.max(replacement.dropped_end);
        self.dropped_end = dropped_end;
        Ok(ReplaceJob { removals: None, dropped_end, replacement, manifests, producer_snapshots })
    }

    /// Ends a replacement: the new segments take the place of the old ones, if the job succeeded.
    pub(crate) fn complete_replace(
        &mut self,
        now: Tick,
        done: Replaced,
    ) -> Result<(), ReplaceError> {
        let range = self.replacing.take().expect("a replacement has begun");
        self.is_manifest_behind |= done.deleted.is_err();
        let deleted = done.deleted?;
        let first = self.closed.partition_point(|it| it.base_offset() < range.start);
        let end = self.closed.partition_point(|it| it.base_offset() < range.end);
        let (partition, old, new) = (&self.partition, end - first, done.new.len());
        let (from, to) = (range.start, range.end);
        tracing::debug!(%partition, %from, %to, old, new, "replaced segments");
        let later = self.closed.split_off(end);
        self.closed.truncate(first);
        self.closed.extend(done.new.into_iter().chain(later));
        self.delete_later(now, deleted);
        // The job has overwritten the lines of any roll since it began.
        self.list_segments(range.start..)?;
        if self.dropped_end != done.dropped_end {
            self.write_dropped_end()?;
        }
        self.validate();
        Ok(())
    }

    /// Fails with a transient error if the segment at `base`, or with `None` any segment, is being
    /// replaced. The log's owner avoids that by waiting for the replacement.
    pub(super) fn check_not_replacing(&self, base: Option<Offset>) -> Result<(), StorageError> {
        match &self.replacing {
            Some(range) if base.is_none_or(|base| range.contains(&base)) => {
                let why =
                    io::Error::new(io::ErrorKind::ResourceBusy, "segments are being replaced");
                Err(StorageError::io("use", &self.dir, why))
            }
            _ => Ok(()),
        }
    }
}
