//! Opening a log: quick after an orderly stop, by scanning from the recovery point otherwise.
//!
//! What was synced cannot be torn. So nothing is cut off but bytes at the very end that are no
//! whole batch and lie behind the last sync. Everything else stays where it is: readers go around
//! damage, and over missing segments, as Kafka's do. Only after a loss of power the log must be a
//! prefix of what it was: segments behind one whose end never reached the disk are then set aside,
//! under a name of their own.

use std::collections::{BTreeMap, VecDeque};
use std::path::Path;
use std::sync::Arc;

use ottla_wire::base::{Bug, HashSet, Offset, Tick, TopicPartition};

use super::progress::RecoveryProgress;
use super::{Log, LogEnv, LogState, leftovers, roll};
use crate::storage::index::Place;
use crate::storage::names::{self, FileKind};
use crate::storage::segment::{BatchVisitor, Damage, MAX_SIZE, Scan, Segment};
use crate::storage::{DirEntry, LogConfig, StorageError};

/// What opening a log took.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Recovery {
    /// Segments scanned.
    pub segments: u64,
    /// Batches read.
    pub batches: u64,
    /// Bytes read.
    pub bytes: u64,
    /// Bytes that are no longer in the log, those of segments that were set aside included.
    pub truncated_bytes: u64,
    /// Segments that were set aside.
    pub removed_segments: u64,
    /// Segments whose indexes were missing or wrong and were built anew.
    pub rebuilt_indexes: u64,
}

/// What is needed to open a log.
#[derive(Clone, Debug)]
pub struct OpenLog<'a> {
    /// What the logs of the directory share.
    pub env: LogEnv,
    /// The partition's directory.
    pub dir: &'a Path,
    /// The partition.
    pub partition: TopicPartition,
    /// Its settings.
    pub config: Arc<LogConfig>,
    /// What the log directory's checkpoints say of it.
    pub state: LogState,
    /// Now.
    pub now: Tick,
    /// Counters to keep.
    pub progress: &'a RecoveryProgress,
}

impl Log {
    /// Opens the log in a partition's directory, which may be empty.
    ///
    /// After an orderly stop only file sizes and the end of the last segment are looked at.
    /// Otherwise everything from the recovery point on is read and checked, and a torn end is cut
    /// off. Missing or wrong indexes are built anew in either case. Damage elsewhere is said in the
    /// broker's log and left in the file: reads of what it covers fail, others do not.
    pub fn open(
        open: &OpenLog<'_>,
        visitor: &mut dyn BatchVisitor,
    ) -> Result<(Self, Recovery), StorageError> {
        let files = Self::files(open)?;
        Self::open_listed(open, &files, visitor)
    }

    /// Clears what an interrupted deletion or cleaning left in the directory, which is made if it
    /// is not there, and lists the files that stay.
    pub(crate) fn files(open: &OpenLog<'_>) -> Result<Vec<DirEntry>, StorageError> {
        open.env.health.check()?;
        let disk = &*open.env.disk;
        let made = disk.create_dir_all(open.dir);
        made.map_err(|error| StorageError::io("create directory", open.dir, error))?;
        leftovers::clear(Place { disk, dir: open.dir })
    }

    /// As [`Self::open`], with the directory's files as [`Self::files`] has listed them.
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
        let log = opening.finish()?;
        if recovery.truncated_bytes > 0 || recovery.rebuilt_indexes > 0 {
            tracing::info!(
                partition = %open.partition,
                segments = recovery.segments,
                batches = recovery.batches,
                bytes = recovery.bytes,
                truncated_bytes = recovery.truncated_bytes,
                removed_segments = recovery.removed_segments,
                rebuilt_indexes = recovery.rebuilt_indexes,
                log_end_offset = %log.log_end_offset(),
                "repaired log"
            );
        }
        open.progress.log_is_open(&recovery);
        Ok((log, recovery))
    }
}

/// A log on its way to being open.
struct Opening<'a> {
    open: &'a OpenLog<'a>,
    segments: VecDeque<Segment>,
    /// Base offsets of segments that have batches but lack an index, or have one of odd size.
    unindexed: HashSet<Offset>,
    end: Offset,
    /// Whether the last segment was looked at: its end, timestamps.
    end_is_loaded: bool,
    recovery: Recovery,
}

impl<'a> Opening<'a> {
    fn place(&self) -> Place<'a> {
        Place { disk: &*self.open.env.disk, dir: self.open.dir }
    }

    /// Finds the segments; removes indexes without one.
    fn over(open: &'a OpenLog<'a>, files: &[DirEntry]) -> Result<Self, StorageError> {
        let place = Place { disk: &*open.env.disk, dir: open.dir };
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
        let orphans = files.iter().filter(|file| match names::classify(&file.name) {
            FileKind::Index(base) | FileKind::TimeIndex(base) | FileKind::TxnIndex(base) => {
                !logs.contains_key(&base)
            }
            _ => false,
        });
        for orphan in orphans {
            let (dir, file) = (open.dir.display(), &orphan.name);
            tracing::warn!(%dir, file, "index without a log file");
            leftovers::remove(place, &orphan.name)?;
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
        Ok(Self { open, segments, unindexed, end, end_is_loaded: false, recovery })
    }

    /// After an orderly stop: trust everything, look at the last segment's end only.
    fn load_clean(&mut self, visitor: &mut dyn BatchVisitor) -> Result<(), StorageError> {
        let last = self.segments.len().saturating_sub(1);
        self.rebuild_indexes(last)?;
        let place = self.place();
        let Some(segment) = self.segments.back_mut() else { return Ok(()) };
        let base = segment.base_offset();
        if segment.size() == 0 || !self.unindexed.contains(&base) {
            match segment.load_end(place) {
                Ok(end) => {
                    self.end = end;
                    self.end_is_loaded = true;
                    return Ok(());
                }
                Err(StorageError::Corrupt { path, position, problem }) => tracing::warn!(
                    path = %path.display(), position, %problem,
                    "the last segment is not as an orderly stop leaves it"
                ),
                Err(error) => return Err(error),
            }
        }
        self.recovery.rebuilt_indexes += 1;
        self.scan_from(last, Offset::ZERO, visitor)
    }

    /// After anything else: scan from the segment that holds the last record before the recovery
    /// point. Kafka takes the one that holds the recovery point itself, but a segment that was
    /// rolled when all its records were synced already got its last index entries after that.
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

    /// Takes away an empty segment in front of others: the log was to go on there with nothing
    /// before it, and the process ended before the others were gone.
    fn drop_empty_front(&mut self) -> Result<(), StorageError> {
        while self.segments.len() > 1 {
            let Some(mut empty) = self.segments.pop_front_if(|first| first.size() == 0) else {
                break;
            };
            empty.remove_empty(self.place())?;
        }
        Ok(())
    }

    /// Builds the missing or odd indexes of the first `count` segments anew.
    fn rebuild_indexes(&mut self, count: usize) -> Result<(), StorageError> {
        let place = self.place();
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
                "missing or corrupt index: building it anew"
            );
            let found = Segment::look(place, (base, size), limit, interval)?;
            found.refuse_old_format(place, None)?;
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
        let place = self.place();
        let LogState { clean, lost_power, recovery_point: synced, .. } = self.open.state;
        let mut expected = None;
        let mut good = first;
        let mut begun = false;
        let count = |bytes| progress.scanned(bytes);
        for at in first..self.segments.len() {
            let next = self.base_at(at + 1);
            let Some(segment) = self.segments.get_mut(at) else { break };
            let base = segment.base_offset();
            // cleaning may leave a hole on purpose, and somebody may have deleted a segment
            let hole = expected.is_some_and(|end| end != base);
            let lost_end = lost_power && expected >= Some(synced) && !self.open.config.compact;
            // an empty one may be of a truncation that was not finished
            let is_empty = next.is_none() && segment.size() == 0;
            if hole && (lost_end || is_empty || Bug::GapEndsLog.is_planted()) {
                break;
            }
            let start = if begun { Offset::ZERO } else { point };
            let may_be_torn = !clean && (next.is_none() || lost_power);
            let mut begin = Begin { inner: visitor, begun: &mut begun };
            let mut scan = Scan {
                place,
                interval: self.open.config.index_interval_bytes,
                limit: next,
                torn_from: may_be_torn.then_some(synced),
                visitor: &mut begin,
                progress: &count,
            };
            let scanned = segment.recover(&mut scan, start)?;
            // a log may have more segments than this process may open files
            segment.close();
            good += 1;
            expected = Some(scanned.end_offset);
            self.recovery.segments += 1;
            self.recovery.batches += scanned.batches;
            self.recovery.bytes += scanned.bytes;
            self.recovery.truncated_bytes += u64::from(scanned.cut());
            if let Some(torn) = scanned.torn {
                self.say_torn(base, &torn);
            }
        }
        self.end = expected.unwrap_or(self.end);
        self.set_aside_behind(good)
    }

    fn say_torn(&self, base: Offset, torn: &Damage) {
        tracing::warn!(
            partition = %self.open.partition,
            file = %self.place().path(base, names::LOG).display(),
            position = torn.position,
            bytes = torn.end - torn.position,
            log_end_offset = %torn.from,
            problem = %torn.problem,
            "cut off a torn end: it was never synced, and holds no whole batch"
        );
    }

    /// Sets the segments behind the first `keep` aside, from the back.
    fn set_aside_behind(&mut self, keep: usize) -> Result<(), StorageError> {
        let place = self.place();
        while self.segments.len() > keep {
            let Some(mut segment) = self.segments.pop_back() else { break };
            self.recovery.removed_segments += 1;
            if segment.size() == 0 {
                segment.remove_empty(place)?;
                continue;
            }
            self.recovery.truncated_bytes += u64::from(segment.size());
            let base = segment.base_offset();
            let kept = segment.set_aside(place)?;
            tracing::warn!(
                partition = %self.open.partition,
                first_offset = %base,
                bytes = segment.size(),
                kept_as = %kept.display(),
                "set a segment aside: what came before it was lost with the power"
            );
        }
        if self.recovery.removed_segments > 0 {
            // one that came back after a loss of power would continue records written in its place
            let synced = place.disk.sync_dir(place.dir);
            synced.map_err(|error| StorageError::io("sync", place.dir, error))?;
        }
        Ok(())
    }

    fn finish(mut self) -> Result<Log, StorageError> {
        let open = self.open;
        let log_start = open.state.log_start;
        if self.end < log_start && !self.segments.is_empty() {
            tracing::warn!(
                partition = %open.partition,
                log_end_offset = %self.end,
                log_start_offset = %log_start,
                "the log ends before its start offset: setting all its segments aside"
            );
            self.set_aside_behind(0)?;
        }
        let active = match self.segments.pop_back() {
            Some(mut last) => {
                if last.size() > 0 && !self.end_is_loaded {
                    last = self.load_last(last)?;
                } else if last.size() == 0 {
                    let jitter = last.jitter_ms();
                    last = Segment::new(last.base_offset(), open.now.wall_ms, jitter);
                }
                // most logs stay idle: a handle is opened when one is used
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
        if log.go_on_behind(open.now, open.state.end)? {
            // the hole is meant to be there: what is behind it must not pass for a lost end
            if let Some(job) = log.take_flush_job(open.now, log.next_offset)? {
                log.flushed(job.run()?);
            }
        }
        log.say_all_damage();
        Ok(log)
    }
}

impl Opening<'_> {
    /// Where the records end, if the log went on behind those that were lost, and has got no other
    /// since: whoever follows must fetch them.
    fn lost_from(&mut self, active: &Segment) -> Option<Offset> {
        let place = self.place();
        let may_have = active.size() == 0 && !self.open.config.compact;
        let last = self.segments.back_mut().filter(|_| may_have)?;
        // one that cannot be read has lost more than its end
        last.load_end(place).ok().filter(|end| *end < active.base_offset())
    }

    /// Reads what is needed of the last segment before it is written to. The scan may have begun
    /// behind damage at its front.
    fn load_last(&mut self, mut last: Segment) -> Result<Segment, StorageError> {
        let place = self.place();
        match last.load_end(place) {
            Err(StorageError::Corrupt { .. }) => {
                let interval = self.open.config.index_interval_bytes;
                let of = (last.base_offset(), last.size());
                last.adopt(Segment::look(place, of, None, interval)?);
                last.load_end(place)?;
            }
            end => self.end = end?,
        }
        Ok(last)
    }
}

/// Tells a visitor where the scan begins, just before the first batch.
struct Begin<'a> {
    inner: &'a mut dyn BatchVisitor,
    begun: &'a mut bool,
}

impl BatchVisitor for Begin<'_> {
    fn begin(&mut self, from: Offset) {
        self.inner.begin(from);
    }

    fn visit(&mut self, header: &ottla_wire::record::BatchHeader) {
        if !std::mem::replace(self.begun, true) {
            self.inner.begin(header.base_offset);
        }
        self.inner.visit(header);
    }
}
