//! Opening a log: quickly after a clean shutdown, otherwise by scanning from the recovery point.
//!
//! A power loss may take any unsynced page, and the recovered log must be a prefix of what was
//! written, because a lost batch may be the marker that gives later ones their meaning. So the log
//! then ends at the first invalid or missing batch above the recovery point, and the valid ones
//! after it become [pending](crate::storage::PendingBatches). The crash of a process can only tear
//! the last write. Any other defect is damage to data that was complete: it stays in place, to be
//! repaired.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, HashSet, Offset, Tick, TopicPartition};
use ottla_wire::record::{BatchHeader, Marker};

use super::progress::RecoveryProgress;
use super::quarantine::{KeptFile, copy_range, ending_behind_hole, move_to_pending};
use super::truncation::{Truncated, TruncationReason};
use super::{Log, LogEnv, LogState, leftovers, manifest, roll};
use crate::storage::index::LogLocation;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{
    BatchVisitor, Corruption, KeepRest, MAX_SIZE, Scan, ScanStart, Segment,
};
use crate::storage::{DirEntry, LogConfig, StorageError};

/// Statistics on opening a log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Segments scanned.
    pub segments: u64,
    /// Batches read.
    pub batches: u64,
    /// Bytes read.
    pub bytes: u64,
    /// The bytes removed from the log, including those of quarantined segments.
    pub truncated_bytes: u64,
    /// The number of segments quarantined.
    pub removed_segments: u64,
    /// The number of segments whose missing or corrupt indexes were rebuilt.
    pub rebuilt_indexes: u64,
}

/// The parameters for opening a log.
#[derive(Clone, Debug)]
pub struct OpenLog<'a> {
    /// The environment shared by the directory's logs.
    pub env: LogEnv,
    /// The partition's directory.
    pub dir: &'a Path,
    /// The partition.
    pub partition: TopicPartition,
    /// The log's settings.
    pub config: Arc<LogConfig>,
    /// The log's state according to the log directory's checkpoints.
    pub state: LogState,
    /// The current time.
    pub now: Tick,
    /// The recovery counters to update.
    pub progress: &'a RecoveryProgress,
}

impl Log {
    /// Opens the log in a partition's directory, which may be empty.
    ///
    /// After a clean shutdown only the file sizes and the end of the last segment are read.
    /// Otherwise everything from the recovery point on is validated, and a torn tail is truncated.
    /// Missing or corrupt indexes are rebuilt in either case. Other corruption is logged and left
    /// in place: only reads of the corrupt range fail.
    pub fn open(
        open: &OpenLog<'_>,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(Self, Recovery), StorageError> {
        let files = Self::files(open)?;
        Self::open_listed(open, &files, visitor)
    }

    /// Creates the directory if needed, removes leftovers of an interrupted deletion or cleaning,
    /// and lists the remaining files.
    pub(crate) fn files(open: &OpenLog<'_>) -> Result<Vec<DirEntry>, StorageError> {
        open.env.health.check()?;
        let disk = &*open.env.disk;
        let made = disk.create_dir_all(open.dir);
        made.map_err(|error| StorageError::io("create directory", open.dir, error))?;
        leftovers::clear(LogLocation { disk, dir: open.dir })
    }

    /// Like [`Self::open`], with the file list that [`Self::files`] returned.
    pub(crate) fn open_listed(
        open: &OpenLog<'_>,
        files: &[DirEntry],
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(Self, Recovery), StorageError> {
        let mut opening = Opening::over(open, files)?;
        if open.state.clean {
            opening.load_clean(visitor)?;
        } else {
            opening.recover(visitor)?;
        }
        let recovery = opening.recovery;
        let mut log = opening.finish()?;
        log.has_fsync_mark = files.iter().any(|file| file.name == names::FSYNC_MARK);
        if recovery.truncated_bytes > 0 || recovery.rebuilt_indexes > 0 {
            tracing::info!(
                partition = %open.partition,
                segments = recovery.segments,
                batches = recovery.batches,
                bytes = recovery.bytes,
                removed_bytes = recovery.truncated_bytes,
                removed_segments = recovery.removed_segments,
                rebuilt_indexes = recovery.rebuilt_indexes,
                log_end_offset = %log.log_end_offset(),
                "repaired log during recovery: removed an invalid tail or rebuilt indexes"
            );
        }
        open.progress.log_is_open(&log, &recovery);
        Ok((log, recovery))
    }
}

/// The state of a log while it is being opened.
struct Opening<'a> {
    open: &'a OpenLog<'a>,
    segments: VecDeque<Segment>,
    /// The base offsets of non-empty segments with an index that is missing or has an invalid size.
    unindexed: HashSet<Offset>,
    /// The contents of the manifest.
    listed: manifest::Listed,
    end: Offset,
    /// Whether the last segment's end offset and timestamps have been loaded.
    end_is_loaded: bool,
    recovery: Recovery,
}

impl<'a> Opening<'a> {
    fn location(&self) -> LogLocation<'a> {
        LogLocation { disk: &*self.open.env.disk, dir: self.open.dir }
    }

    /// Finds the segments and removes orphaned indexes.
    fn over(open: &'a OpenLog<'a>, files: &[DirEntry]) -> Result<Self, StorageError> {
        let location = LogLocation { disk: &*open.env.disk, dir: open.dir };
        let mut logs = BTreeMap::new();
        let (mut indexes, mut time_indexes) = (BTreeMap::new(), BTreeMap::new());
        for file in files {
            match names::classify(&file.name) {
                FileKind::Log(base) => logs.insert(base, file.len),
                FileKind::Index(base) => indexes.insert(base, file.len),
                FileKind::TimeIndex(base) => time_indexes.insert(base, file.len),
                _ => None,
            };
        }
        let listed = manifest::read(open, files)?;
        let settled = logs.keys().last().copied().min(Some(open.state.recovery_point));
        let orphans = files.iter().filter(|file| match names::classify(&file.name) {
            // The markers of a missing segment may have aborted records of earlier ones.
            FileKind::TxnIndex(base) if listed.contains_key(&base) && Some(base) < settled => false,
            FileKind::Index(base) | FileKind::TimeIndex(base) | FileKind::TxnIndex(base) => {
                !logs.contains_key(&base)
            }
            _ => false,
        });
        for orphan in orphans {
            let (dir, file) = (open.dir.display(), &orphan.name);
            tracing::warn!(%dir, file, "deleting an orphaned index without a log file");
            leftovers::remove(location, &orphan.name)?;
        }
        let mut segments = VecDeque::new();
        let mut unindexed = HashSet::default();
        for (base, len) in logs {
            let size = u32::try_from(len).unwrap_or(u32::MAX).min(MAX_SIZE);
            let whole = indexes.get(&base).is_some_and(|len| len % 8 == 0)
                && time_indexes.get(&base).is_some_and(|len| len % 12 == 0);
            if size > 0 && !whole {
                unindexed.insert(base);
            }
            let jitter = roll::jitter(&open.config, &open.partition, base);
            segments.push_back(Segment::on_disk(base, size, open.now.wall_ms, jitter));
        }
        let recovery = Recovery::default();
        let end = open.state.log_start;
        Ok(Self { open, segments, unindexed, listed, end, end_is_loaded: false, recovery })
    }

    /// Loads the log after a clean shutdown: trusts everything and reads only the end of the last
    /// segment.
    fn load_clean(&mut self, visitor: &mut dyn BatchVisitor) -> Result<(), StorageError> {
        let last = self.segments.len().saturating_sub(1);
        self.rebuild_indexes(last)?;
        let location = self.location();
        let Some(segment) = self.segments.back_mut() else { return Ok(()) };
        let base = segment.base_offset();
        if segment.size() == 0 || !self.unindexed.contains(&base) {
            // A clean shutdown has checkpointed the log end offset as the recovery point.
            let point = self.open.state.recovery_point;
            match segment.load_end(location) {
                // Either the checkpoint is wrong, or the file's size or a header.
                Ok(end) if end != point && base < point && segment.size() > 0 => {
                    return self.scan_from(last, point.min(end), visitor);
                }
                Ok(end) => {
                    self.end = end;
                    self.end_is_loaded = true;
                    return Ok(());
                }
                Err(StorageError::Corrupt { path, position, problem }) => tracing::warn!(
                    path = %path.display(), position, %problem,
                    "the last segment is corrupt despite a clean shutdown: recovering it"
                ),
                Err(error) => return Err(error),
            }
        }
        self.recovery.rebuilt_indexes += 1;
        self.scan_from(last, Offset::ZERO, visitor)
    }

    /// Recovers after an unclean shutdown, scanning from the segment that holds the last record
    /// before the recovery point. Kafka starts at the segment that holds the recovery point itself,
    /// which may be the next one. That would skip a segment whose records were all synced, but
    /// whose final index entries, written later when it was rolled, were not.
    fn recover(&mut self, visitor: &mut dyn BatchVisitor) -> Result<(), StorageError> {
        if !self.open.state.lost_power {
            self.drop_empty_front()?;
        }
        let point = self.open.state.recovery_point;
        let behind = self.segments.partition_point(|segment| segment.base_offset() < point);
        let first = behind.saturating_sub(1);
        self.rebuild_indexes(first)?;
        self.scan_from(first, point, visitor)
    }

    /// Removes empty leading segments. They remain when a process died during a full truncation,
    /// after creating the new segment and before deleting the others. That truncation has reset the
    /// recovery point, so an empty segment below it comes from compaction and keeps the log start
    /// offset.
    fn drop_empty_front(&mut self) -> Result<(), StorageError> {
        while self.base_at(1) > Some(self.open.state.recovery_point) {
            let Some(mut empty) = self.segments.pop_front_if(|first| first.size() == 0) else {
                break;
            };
            empty.remove_empty(self.location())?;
        }
        Ok(())
    }

    /// Rebuilds the missing or wrongly sized indexes of the first `count` segments.
    fn rebuild_indexes(&mut self, count: usize) -> Result<(), StorageError> {
        let location = self.location();
        let interval = self.open.config.index_interval_bytes;
        for at in 0..count {
            let limit = self.base_at(at + 1);
            let Some(segment) = self.segments.get_mut(at) else { break };
            let (base, size) = (segment.base_offset(), segment.size());
            if !self.unindexed.contains(&base) {
                continue;
            }
            tracing::warn!(
                partition = %self.open.partition, base_offset = %base,
                "rebuilding a missing or corrupt index"
            );
            let found = Segment::rescan(location, base, size, limit, interval)?;
            segment.adopt(found);
            segment.close();
            self.recovery.rebuilt_indexes += 1;
            self.recovery.bytes += u64::from(size);
        }
        Ok(())
    }

    fn base_at(&self, at: usize) -> Option<Offset> {
        self.segments.get(at).map(Segment::base_offset)
    }

    fn scan_from(
        &mut self,
        first: usize,
        point: Offset,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(), StorageError> {
        let total: u64 = self.segments.iter().skip(first).map(|s| u64::from(s.size())).sum();
        let progress = self.open.progress;
        progress.will_scan(total);
        let location = self.location();
        let LogState { clean, lost_power, recovery_point: synced, .. } = self.open.state;
        let mut expected = None;
        let mut good = first;
        let mut begun = false;
        let count = |bytes| progress.scanned(bytes);
        for at in first..self.segments.len() {
            let next = self.base_at(at + 1);
            let Some(segment) = self.segments.get_mut(at) else { break };
            let base = segment.base_offset();
            // An offset gap between segments does not by itself end the log: compaction leaves
            // gaps, and a segment may have been deleted by hand.
            let hole = expected.is_some_and(|end| end != base);
            // Only segments below the checkpointed recovery point are compacted.
            let lost_end = lost_power && expected >= Some(synced);
            // An empty last segment after a gap may be left over from an unfinished truncation, so
            // the scan stops before it.
            let is_empty = next.is_none() && segment.size() == 0;
            if hole && (lost_end || is_empty || Bug::GapEndsLog.is_planted()) {
                break;
            }
            let start = if begun { Offset::ZERO } else { point };
            let may_be_torn = !clean && (next.is_none() || lost_power);
            let mut begin = Begin { inner: visitor, begun: &mut begun };
            let (open, size) = (self.open, segment.size());
            let keep_rest: KeepRest<'_> = &|hole| keep_after(open, base, size, hole);
            let mut scan = Scan {
                location,
                interval: self.open.config.index_interval_bytes,
                limit: next,
                recovery_point: next.is_none().then_some(synced),
                torn_from: may_be_torn.then_some(synced),
                keep_rest: (lost_power && !Bug::HoleStaysInLog.is_planted()).then_some(keep_rest),
                visitor: &mut begin,
                progress: &count,
            };
            let scanned = segment.recover(&mut scan, start)?;
            // Close each segment after its scan, because a log may have more segments than this
            // process may open files.
            segment.close();
            good += 1;
            expected = Some(scanned.end_offset);
            self.recovery.segments += 1;
            self.recovery.batches += scanned.batches;
            self.recovery.bytes += scanned.bytes;
            self.recovery.truncated_bytes += u64::from(scanned.truncated_bytes());
            if let Some(torn) = scanned.torn {
                self.log_torn_tail(base, &torn);
            }
        }
        self.end = expected.unwrap_or(self.end);
        self.quarantine_after(good, TruncationReason::RecordsLost)
    }

    fn log_torn_tail(&self, base: Offset, torn: &Corruption) {
        tracing::warn!(
            partition = %self.open.partition,
            file = %self.location().path(base, names::LOG).display(),
            position = torn.position,
            bytes = torn.end - torn.position,
            new_log_end_offset = %torn.from,
            problem = %torn.problem,
            "truncated the log: its unsynced tail was torn, so the old log end offset is unknown"
        );
    }

    /// Quarantines all segments after the first `keep`, starting from the last.
    fn quarantine_after(
        &mut self,
        keep: usize,
        reason: TruncationReason,
    ) -> Result<(), StorageError> {
        let location = self.location();
        let (mut kept, mut old_end) = (Vec::new(), None);
        while self.segments.len() > keep {
            let Some(mut segment) = self.segments.pop_back() else { break };
            self.recovery.removed_segments += 1;
            if segment.size() == 0 {
                segment.remove_empty(location)?;
                continue;
            }
            self.recovery.truncated_bytes += u64::from(segment.size());
            let first_offset = segment.base_offset();
            if old_end.is_none() {
                old_end = Some(segment.readable_end(location));
            }
            let ending = match reason {
                TruncationReason::RecordsLost => ending_behind_hole(self.open.state),
                _ => names::ASIDE,
            };
            if moves_in_pieces(self.open, ending, segment.size()) {
                let path = location.path(first_offset, names::LOG);
                let first = ScanStart::of_segment(first_offset);
                move_to_pending(&self.open.env, location, &path, first)?;
            }
            kept.push(KeptFile { first_offset, path: segment.quarantine(location, ending)? });
        }
        if let Some(old_end) = old_end {
            let (partition, cause) = (&self.open.partition, reason.into());
            let new_end = self.end.max(self.open.state.log_start);
            Truncated { partition, cause, old_end, new_end, kept }.log();
        }
        if self.recovery.removed_segments > 0 {
            // Make the removals durable. Otherwise a power loss could bring a removed segment back,
            // behind new records written at its offsets.
            let synced = location.disk.sync_dir(location.dir);
            synced.map_err(|error| StorageError::io("sync", location.dir, error))?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Log, StorageError> {
        let open = self.open;
        let log_start = open.state.log_start;
        if self.end < log_start && !self.segments.is_empty() {
            self.quarantine_after(0, TruncationReason::BelowLogStart)?;
        }
        let active = match self.segments.pop_back() {
            Some(mut last) => {
                if last.size() > 0 && !self.end_is_loaded {
                    last = self.load_last(last)?;
                } else if last.size() == 0 {
                    let jitter = last.jitter_ms();
                    last = Segment::new(last.base_offset(), open.now.wall_ms, jitter);
                }
                if last.size() > 0 {
                    last.restore_age(self.location(), open.now.wall_ms)?;
                }
                // Most logs stay idle, so file handles are opened on demand.
                last.close();
                last
            }
            None => {
                self.end = log_start;
                let jitter = roll::jitter(&open.config, &open.partition, log_start);
                Segment::new(log_start, open.now.wall_ms, jitter)
            }
        };
        let point =
            if open.state.clean { self.end } else { open.state.recovery_point.min(self.end) };
        manifest::mark_losses(open, &self.listed, &mut self.segments, active.base_offset())?;
        let lost_from = self.lost_from(&active);
        self.segments.iter_mut().for_each(Segment::close);
        let mut log = Log::assemble(
            open.env.clone(),
            open.dir,
            open.partition.clone(),
            Arc::clone(&open.config),
            self.segments,
            active,
            open.now,
        );
        log.opened_at(self.end, point, open.state);
        log.lost_from = lost_from;
        log.adopt_manifest(&self.listed)?;
        if log.skip_lost_tail(open.now, open.state.end)? {
            // The log end offset was just moved past lost records, which leaves an offset gap.
            // Flush now, so that the next recovery does not mistake that gap for a new loss and
            // remove the segments after it.
            if let Some(job) = log.take_flush_job(open.now, log.next_offset)? {
                log.flushed(job.run()?);
            }
        }
        if !open.state.clean {
            log.recover_abort_journal(open.state.lost_power && open.state.has_abort_journal)?;
        }
        log.validate();
        log.log_all_corruption();
        Ok(log)
    }
}

impl Opening<'_> {
    /// The offset at which the surviving records end, if the log end offset was moved past lost
    /// records and nothing has been appended since. Followers still have to fetch past that gap.
    fn lost_from(&mut self, active: &Segment) -> Option<Offset> {
        let location = self.location();
        // This holds for a compacted log too: a cleaner keeps the last batch that it has seen.
        let last = self.segments.back_mut().filter(|it| active.size() == 0 && !it.ends_short())?;
        // Report no gap if the last closed segment cannot be read, because it has then lost more
        // than its newest records.
        last.load_end(location).ok().filter(|end| *end < active.base_offset())
    }

    /// Loads the state needed to append to the last segment. That reads the segment's front, where
    /// the recovery scan may have missed corruption because it started later; the segment is then
    /// scanned in full.
    fn load_last(&mut self, mut last: Segment) -> Result<Segment, StorageError> {
        let location = self.location();
        match last.load_end(location) {
            Err(StorageError::Corrupt { .. }) => {
                let interval = self.open.config.index_interval_bytes;
                let (base, size) = (last.base_offset(), last.size());
                last.adopt(Segment::rescan(location, base, size, None, interval)?);
                last.load_end(location)?;
            }
            end => self.end = end?,
        }
        Ok(last)
    }
}

/// Whether `bytes` of pending batches do not fit on the disk twice. Without an abort journal they
/// have to, because an interrupted merge needs all their files to find the lost markers again.
fn moves_in_pieces(open: &OpenLog<'_>, ending: &str, bytes: u32) -> bool {
    ending == names::PENDING && !open.env.health.has_room_for(bytes.into())
}

/// Quarantines the batches that follow `hole` in the segment of `size` bytes at `base`.
fn keep_after(
    open: &OpenLog<'_>,
    base: Offset,
    size: u32,
    hole: &Corruption,
) -> Result<(), StorageError> {
    let Some(next) = hole.next else { return Ok(()) };
    let location = LogLocation { disk: &*open.env.disk, dir: open.dir };
    let ending = ending_behind_hole(open.state);
    let kept = if moves_in_pieces(open, ending, size - hole.end) {
        let first = ScanStart { position: hole.end, offset: next };
        move_to_pending(&open.env, location, &location.path(base, names::LOG), first)?;
        Some(open.dir.join(format!("*{ending}")))
    } else {
        copy_range(&open.env, location, base, hole.end..size, next, ending)?.map(|kept| kept.path)
    };
    if let Some(kept) = kept {
        tracing::warn!(
            partition = %open.partition,
            file = %kept.display(),
            "this replica lost the unsynced offsets {} to {} with the power, so its log ends there \
             for now; the later records were kept in a file",
            hole.from, next.plus(-1)
        );
    }
    Ok(())
}

/// Wraps a visitor to announce the scan's start offset just before the first batch.
struct Begin<'a> {
    inner: &'a mut dyn BatchVisitor,
    begun: &'a mut bool,
}

impl BatchVisitor for Begin<'_> {
    fn begin(&mut self, from: Offset) {
        self.inner.begin(from);
    }

    fn visit(&mut self, header: &BatchHeader) {
        if !std::mem::replace(self.begun, true) {
            self.inner.begin(header.base_offset);
        }
        self.inner.visit(header);
    }

    fn marker(&mut self, header: &BatchHeader, marker: Marker) {
        self.inner.marker(header, marker);
    }
}
