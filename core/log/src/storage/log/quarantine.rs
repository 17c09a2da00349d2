//! Quarantine: saving the records that a truncation removes from the end of a log (its tail),
//! because they may be the last copy.
//!
//! The removed records stay in the partition's directory as `<first offset>.log.aside[.N]`, one
//! file per segment. The segment that contains the truncation point is copied from that point on,
//! and the copy is durable before the log changes. Later segments are not copied: they are synced,
//! and the truncation renames them. So keeping any number of records takes at most the time and
//! space of copying one segment. At every moment, each record is in the log or in an `.aside` file.

use std::io::{self, IoSlice};
use std::path::{Path, PathBuf};

use ottla_wire::base::Offset;

use super::{Log, LogState};
use crate::storage::bad_sectors::BadSectors;
use crate::storage::index::LogLocation;
use crate::storage::names::{self, FileKind};
use crate::storage::runs::runs_from;
use crate::storage::segment::{ScanStart, Segment, unused_quarantine_path};
use crate::storage::{DiskFile, LogEnv, OpenMode, PendingBatches, StorageError, saved_aborts};

/// The buffer size for copying. Only writes this small get space from the reserve file.
const COPY_CHUNK: u64 = 64 << 10;

/// The records that a truncation removes from the log but saves in `.log.aside` files.
#[derive(Debug, Default)]
pub(super) struct KeptTail {
    /// The base offsets of the segments that are to be renamed instead of deleted, ascending.
    pub(super) segments: Vec<Offset>,
    /// The `.log.aside` files written so far for the truncated records, each with its first offset.
    pub(super) files: Vec<KeptFile>,
}

/// A `.log.aside` file, which holds records that were removed from the log but kept.
#[derive(Debug)]
pub(super) struct KeptFile {
    pub(super) first_offset: Offset,
    pub(super) path: PathBuf,
}

/// The bytes to copy into a quarantined file.
pub(super) struct Source<'a> {
    pub(super) file: &'a dyn DiskFile,
    pub(super) path: &'a Path,
    pub(super) bytes: std::ops::Range<u64>,
}

impl Log {
    /// Prepares a truncation that saves the batch containing `from` and all later ones: copies the
    /// rest of that batch's segment to a `.log.aside` file and syncs the later segments. The log is
    /// unchanged, also after an error. Blocks on the copy and on fsync.
    pub(super) fn keep_tail(&mut self, from: Offset) -> Result<KeptTail, StorageError> {
        let env = self.env.clone();
        let first = self.segment_for(from);
        let (location, closed, active) = self.parts();
        let mut segments = closed.iter_mut().chain([active]).skip(first);
        let Some(partial) = segments.next() else { return Ok(KeptTail::default()) };
        let mut kept = KeptTail::default();
        // Sync the later segments before copying the partially truncated one, so that a retry after
        // a failed sync does not make a second copy.
        for whole in segments.filter(|segment| segment.size() > 0) {
            let Some(file) = open_if_present(location, whole.base_offset())? else { continue };
            let path = location.path(whole.base_offset(), names::LOG);
            file.sync_data().map_err(|e| env.health.fail(StorageError::io("sync", &path, e)))?;
            kept.segments.push(whole.base_offset());
        }
        kept.files.extend(copy_tail(&env, location, partial, from)?);
        Ok(kept)
    }

    /// Copies this log's quarantined (`.log.aside`) files to the directory of `future`, the future
    /// replica that is about to replace this log. Blocks on the copies and on fsync.
    pub(crate) fn copy_quarantined_to(&self, future: &Self) -> Result<(), StorageError> {
        let listed = self.env.disk.list(&self.dir);
        for entry in listed.map_err(|error| StorageError::io("list", &self.dir, error))? {
            let path = self.dir.join(&entry.name);
            let (first_offset, ending) = match names::classify(&entry.name) {
                FileKind::Aside(offset) => (offset, names::ASIDE),
                FileKind::Pending(offset) => {
                    (offset, names::pending_ending(names::may_lack_aborts(&path)))
                }
                _ => continue,
            };
            let file = self.env.disk.open(&path, OpenMode::Read);
            let file = file.map_err(|error| StorageError::io("open", &path, error))?;
            let source = Source { file: &*file, path: &path, bytes: 0..entry.len };
            let target = LogLocation { disk: &*future.env.disk, dir: &future.dir };
            check_room(&future.env, &source)?;
            write_quarantined(&future.env, target, first_offset, &source, ending)?;
        }
        Ok(())
    }

    /// The directory has pending files, until [`Self::retire_pending`].
    pub(crate) fn found_pending(&mut self) {
        self.has_pending = true;
    }

    /// Writes a pending file with `records` of another replica, without an fsync.
    pub(crate) fn write_pending(
        &mut self,
        first: Offset,
        records: &[u8],
        may_lack_aborts: bool,
    ) -> Result<PathBuf, StorageError> {
        self.env.health.check()?;
        let location = LogLocation { disk: &*self.env.disk, dir: &self.dir };
        let path = unused_quarantine_path(location, first, names::pending_ending(may_lack_aborts))?;
        let file = location.disk.open(&path, OpenMode::Truncate);
        let written = file.and_then(|file| file.write_at(&[IoSlice::new(records)], 0));
        // Each retry would leave another partial file.
        let written = written.inspect_err(|_| drop(location.disk.remove_file(&path)));
        self.poison(written.map_err(|error| StorageError::io("write", &path, error)))?;
        self.env.health.record_written(records.len());
        self.found_pending();
        Ok(path)
    }

    /// Deletes the files of `pending`, or `keeps` them as `.log.aside` files. Blocks on fsync.
    pub(crate) fn retire_pending(
        &mut self,
        pending: &PendingBatches,
        keeps: bool,
    ) -> Result<(), StorageError> {
        let location = LogLocation { disk: &*self.env.disk, dir: &self.dir };
        if pending.may_lack_aborts() {
            let removed = saved_aborts::remove(location.disk, &self.dir);
            self.poison(removed.map_err(|error| StorageError::io("delete", &self.dir, error)))?;
        }
        for (base, path) in pending.files() {
            let retired = match keeps {
                true => location
                    .disk
                    .rename(path, &unused_quarantine_path(location, *base, names::ASIDE)?),
                false => location.disk.remove_file(path),
            };
            if let Some(error) = retired.err().filter(|it| it.kind() != io::ErrorKind::NotFound) {
                return self.poison(Err(StorageError::io("retire", path, error)));
            }
        }
        self.check_synced(location.disk.sync_dir(&self.dir))?;
        self.has_pending = false;
        Ok(())
    }
}

/// Opens a segment's file; `None` if it was deleted externally, which leaves nothing to keep.
fn open_if_present(
    location: LogLocation<'_>,
    base: Offset,
) -> Result<Option<std::sync::Arc<dyn DiskFile>>, StorageError> {
    match location.open(base, names::LOG, OpenMode::Write) {
        Err(StorageError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            Ok(None)
        }
        opened => opened.map(Some),
    }
}

/// The file name ending for batches that follow lost records.
pub(super) fn ending_behind_hole(state: LogState) -> &'static str {
    if state.lost_power { names::pending_ending(!state.has_abort_journal) } else { names::ASIDE }
}

/// Copies a segment from the batch that contains `from`; `None` if there is no such batch.
fn copy_tail(
    env: &LogEnv,
    location: LogLocation<'_>,
    segment: &mut Segment,
    from: Offset,
) -> Result<Option<KeptFile>, StorageError> {
    let base = segment.base_offset();
    let (first_offset, position) = match segment.find(location, from) {
        Ok(Some(found)) => (found.base_offset, found.position),
        Ok(None) => return Ok(None),
        // The batch cannot be located, so keep the whole segment.
        Err(StorageError::Corrupt { .. }) => (base, 0),
        Err(error) => return Err(error),
    };
    copy_range(env, location, base, position..segment.size(), first_offset, names::ASIDE)
}

/// Copies `bytes` of the segment at `base`, which start with the batch at `first_offset`.
pub(super) fn copy_range(
    env: &LogEnv,
    location: LogLocation<'_>,
    base: Offset,
    bytes: std::ops::Range<u32>,
    first_offset: Offset,
    ending: &str,
) -> Result<Option<KeptFile>, StorageError> {
    let Some(file) = open_if_present(location, base)? else { return Ok(None) };
    let bytes = u64::from(bytes.start)..u64::from(bytes.end);
    let source = Source { file: &*file, path: &location.path(base, names::LOG), bytes };
    check_room(env, &source)?;
    let path = write_quarantined(env, location, first_offset, &source, ending)?;
    Ok(Some(KeptFile { first_offset, path }))
}

/// Without this check, every retry of a copy that cannot fit would fill the disk and fail the other
/// logs' writes.
fn check_room(env: &LogEnv, source: &Source<'_>) -> Result<(), StorageError> {
    let bytes = source.bytes.end.saturating_sub(source.bytes.start);
    if env.health.has_room_for(bytes) {
        return Ok(());
    }
    let why = format!(
        "the disk has no room for a copy of {bytes} bytes whose records may exist nowhere else. \
         This log stays as it is until you delete other data or grow the disk"
    );
    let full = io::Error::new(io::ErrorKind::StorageFull, why);
    Err(StorageError::io("keep the tail of", source.path, full))
}

/// Moves the batches of a file, from `first` on, to one pending file per run. The file shrinks from
/// its end as they become durable, so this needs space for one run, and so does their merge.
pub(super) fn move_to_pending(
    env: &LogEnv,
    location: LogLocation<'_>,
    path: &Path,
    first: ScanStart,
) -> Result<(), StorageError> {
    let failed = |action, error| StorageError::io(action, path, error);
    let runs = runs_from(location.disk, &path.into(), first).map_err(|it| failed("read", it))?;
    let file = location.disk.open(path, OpenMode::Write).map_err(|it| failed("open", it))?;
    for run in runs.iter().rev() {
        let bytes = run.position.into()..u64::from(run.position + run.bytes);
        let source = Source { file: &*file, path, bytes };
        write_quarantined(env, location, run.range.start, &source, names::PENDING)?;
        file.set_len(run.position.into()).map_err(|it| failed("truncate", it))?;
        file.sync_data().map_err(|it| env.health.fail(failed("sync", it)))?;
    }
    Ok(())
}

/// Durably writes a new quarantined file. It gets its name only when it is complete.
pub(super) fn write_quarantined(
    env: &LogEnv,
    location: LogLocation<'_>,
    first_offset: Offset,
    source: &Source<'_>,
    ending: &str,
) -> Result<PathBuf, StorageError> {
    // Write the copy under a `.deleted` name until it is complete. Opening a log removes such
    // files, so a crash leaves no partial copy behind.
    let suffix = [names::LOG, names::ASIDE, names::DELETED].concat();
    let partial = location.path(first_offset, &suffix);
    let written = copy(env, source, &partial).and_then(|()| {
        let path = unused_quarantine_path(location, first_offset, ending)?;
        let renamed = env.disk.rename(&partial, &path);
        renamed.map_err(|error| StorageError::io("rename", &partial, error))?;
        Ok(path)
    });
    // On failure, remove the partial copy. If the removal fails too, the next attempt overwrites
    // the file.
    let path = written.inspect_err(|_| drop(env.disk.remove_file(&partial)))?;
    let synced = env.disk.sync_dir(location.dir);
    synced.map_err(|error| env.health.fail(StorageError::io("sync", location.dir, error)))?;
    Ok(path)
}

fn copy(env: &LogEnv, source: &Source<'_>, to: &Path) -> Result<(), StorageError> {
    let target = env.disk.open(to, OpenMode::Truncate);
    let target = target.map_err(|error| StorageError::io("create", to, error))?;
    let mut buffer = Vec::new();
    let mut bad_sectors = BadSectors::default();
    let mut position = source.bytes.start;
    while position < source.bytes.end {
        buffer.resize((source.bytes.end - position).min(COPY_CHUNK) as usize, 0);
        let read = bad_sectors.read_at(source.file, &mut buffer, position);
        buffer.truncate(read.map_err(|error| StorageError::io("read", source.path, error))?);
        if buffer.is_empty() {
            // The file was shortened externally.
            break;
        }
        let written = target.write_at(&[IoSlice::new(&buffer)], position - source.bytes.start);
        written.map_err(|error| StorageError::io("write", to, error))?;
        env.health.record_written(buffer.len());
        env.health.record_progress(buffer.len());
        position += buffer.len() as u64;
    }
    target.sync_data().map_err(|error| env.health.fail(StorageError::io("sync", to, error)))
}
