//! One partition's log: an ordered list of segments, of which the last is the active one.
//!
//! A `Log` is owned by one actor and is not shared. On that actor's thread it writes batches and
//! reads only small headers; slow work is returned as job values, such as `FlushJob`, to run on
//! another thread. Each concern has its own file: [`append`](self), read, roll, flush, retention,
//! truncate, replace, recovery.
//!
//! Data that is not in the page cache is loaded on a thread that may block, normally with direct
//! I/O into reused buffers. It goes through the page cache instead if another reader has just read
//! it, the segment was appended to in the last second, the range is long, or the file system lacks
//! direct I/O. While the log's CPU core is also serving appends, such a read from the disk is
//! limited to 256 KB or one batch, so that producers never wait long behind it.
//!
//! A read that meets corruption changes no segment file. Instead, a thread that may block scans the
//! whole segment and builds new indexes next to the old ones. Later reads skip the corrupt range,
//! and a fetch inside that range fails until it is repaired from another replica (`repair`).

mod abort_journal;
mod aborted;
mod append;
mod close;
mod cold;
mod compacted;
mod corruption_scan;
mod dropped;
mod flush;
mod fsync_mark;
mod generation;
mod headers;
mod hold;
mod journal_job;
mod leftovers;
mod manifest;
mod progress;
mod quarantine;
mod read;
mod recovery;
pub(super) mod repair;
mod replace;
mod retention;
mod roll;
mod segment_snapshot;
mod segment_writer;
mod snapshots;
mod times;
mod truncate;
mod truncation;
mod txn_checksums;
mod validate;
mod write_back;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

pub use append::Appended;
pub use cold::{AppendActivity, ColdRange, ColdVerification, NextRead};
pub use corruption_scan::{ScanDecision, ScanJob, ScanResult};
pub use flush::{FlushJob, Flushed};
pub(crate) use hold::RetentionHold;
pub use journal_job::JournalJob;
use ottla_wire::base::{Offset, Tick, TopicPartition};
pub use progress::RecoveryProgress;
pub use recovery::{OpenLog, Recovery};
pub use replace::{ReplaceError, ReplaceJob, Replaced, Replacement};
pub use retention::{DeleteJob, Retired};
pub use segment_snapshot::{SegmentInfo, SegmentSnapshot, SegmentTimestamps};
pub use segment_writer::{CleanedSegment, SegmentWriter};
pub use truncation::{Truncation, TruncationReason};
pub(crate) use txn_checksums::TxnChecksums;
pub use write_back::WriteBackJob;

use super::index::LogLocation;
use super::log_ends::EndSlot;
use super::segment::Segment;
use super::{DirHealth, Disk, LogConfig, StorageError};

/// The environment shared by all logs of a log directory.
#[derive(Clone, Debug)]
pub struct LogEnv {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The log directory's health, which decides whether it accepts writes.
    pub health: Arc<DirHealth>,
}

/// What is known about a log before it is opened, from the log directory's checkpoints.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogState {
    /// The offset (exclusive) up to which the log was known to be flushed.
    pub recovery_point: Offset,
    /// The log start offset; earlier records were deleted.
    pub log_start: Offset,
    /// Whether a clean shutdown is known to have recorded the log start offset. Kafka omits it if
    /// the first segment starts there.
    pub is_start_recorded: bool,
    /// The offset up to which the log was compacted.
    pub first_dirty: Offset,
    /// Whether the directory was shut down cleanly, so that no recovery scan is needed.
    pub clean: bool,
    /// Whether the machine has rebooted since the directory was last used, so that any unsynced
    /// data may be missing. A process crash alone loses nothing.
    pub lost_power: bool,
    /// Whether the process that wrote the log kept an abort journal. Without one, a lost page
    /// may hold the only copy of an abort marker.
    pub has_abort_journal: bool,
    /// The highest offset that the log is known to have reached.
    pub end: Offset,
}

impl Default for LogState {
    fn default() -> Self {
        Self {
            recovery_point: Offset::ZERO,
            log_start: Offset::ZERO,
            first_dirty: Offset::ZERO,
            is_start_recorded: false,
            clean: false,
            lost_power: false,
            has_abort_journal: false,
            end: Offset::ZERO,
        }
    }
}

/// One partition's log.
#[derive(Debug)]
pub struct Log {
    env: LogEnv,
    dir: Arc<Path>,
    partition: TopicPartition,
    config: Arc<LogConfig>,
    closed: VecDeque<Segment>,
    active: Segment,
    /// Base offsets of closed segments whose files are open, least recently used first.
    open_files: VecDeque<Offset>,
    log_start: Offset,
    next_offset: Offset,
    /// If the log's newest records were lost and the log end offset was moved past their offsets,
    /// the offset at which the surviving records end. Any append or truncation clears it.
    lost_from: Option<Offset>,
    /// Where the log end offset is recorded for the start after a crash.
    end_slot: Option<EndSlot>,
    /// Whether the manifest has to be written again.
    is_manifest_behind: bool,
    /// The CRC of the file with the checksums of the transaction indexes, if there is one.
    saved_txn_checksums: Option<u32>,
    /// The time of the last append since the log was opened.
    appended_ms: Option<u64>,
    flush: flush::FlushState,
    has_fsync_mark: bool,
    /// Whether the directory has pending files.
    has_pending: bool,
    write_back: write_back::WriteBack,
    deletions: retention::Deletions,
    damage: repair::DamageState,
    generation: generation::Generation,
    holds: hold::Holds,
    /// The offset below which an earlier cleanup policy may have left gaps.
    once_compacted_end: Offset,
    dropped_end: Offset,
    /// The offsets whose segments are being replaced on another thread.
    replacing: Option<Range<Offset>>,
    direct_reads: Option<Box<cold::DirectReads>>,
}

impl Log {
    /// Creates the log of a new partition in `dir`, which is created too and must not hold a log.
    pub(crate) fn create(
        env: LogEnv,
        dir: &Path,
        partition: TopicPartition,
        config: Arc<LogConfig>,
        now: Tick,
    ) -> Result<Self, StorageError> {
        env.health.check()?;
        let made = env.disk.create_dir_all(dir);
        made.map_err(|e| env.health.handle_error(StorageError::io("create directory", dir, e)))?;
        let jitter = roll::jitter(&config, &partition, Offset::ZERO);
        let active = Segment::new(Offset::ZERO, now.wall_ms, jitter);
        Ok(Self::assemble(env, dir, partition, config, VecDeque::new(), active, now))
    }

    fn assemble(
        env: LogEnv,
        dir: &Path,
        partition: TopicPartition,
        config: Arc<LogConfig>,
        closed: VecDeque<Segment>,
        active: Segment,
        now: Tick,
    ) -> Self {
        let first = closed.front().unwrap_or(&active).base_offset();
        let next_offset = active.base_offset();
        let write_back = write_back::WriteBack::new(next_offset, active.size());
        Self {
            env,
            dir: Arc::from(dir),
            partition,
            config,
            closed,
            active,
            open_files: VecDeque::new(),
            log_start: first,
            next_offset,
            lost_from: None,
            end_slot: None,
            is_manifest_behind: false,
            saved_txn_checksums: None,
            appended_ms: None,
            flush: flush::FlushState::new(next_offset, now),
            has_fsync_mark: false,
            has_pending: false,
            write_back,
            deletions: retention::Deletions::default(),
            damage: repair::DamageState::default(),
            generation: generation::Generation::default(),
            holds: hold::Holds::default(),
            once_compacted_end: Offset::ZERO,
            dropped_end: Offset::ZERO,
            replacing: None,
            direct_reads: None,
        }
    }

    /// Sets the offsets of a log loaded from disk.
    fn opened_at(&mut self, end: Offset, recovery_point: Offset, state: LogState) {
        self.next_offset = end;
        self.log_start = self.log_start.max(state.log_start);
        self.flush.opened_at(recovery_point, state.clean && end > Offset::ZERO);
        self.flush.flushed_position = self.end_position().filter(|_| state.clean);
    }

    /// Records the log end offset in `slot`, now and whenever it changes.
    pub(super) fn record_end_in(&mut self, slot: EndSlot) {
        self.end_slot = Some(slot);
        self.record_end(self.lost_tail_start().unwrap_or(self.next_offset));
    }

    fn record_end(&self, end: Offset) {
        if let Some(slot) = &self.end_slot {
            slot.set(end);
        }
    }

    /// The index of the segment that may contain an offset. The active segment comes after the
    /// closed ones.
    fn segment_for(&self, offset: Offset) -> usize {
        if offset >= self.active.base_offset() {
            return self.closed.len();
        }
        let behind = self.closed.partition_point(|segment| segment.base_offset() <= offset);
        behind.saturating_sub(1)
    }

    /// The offset at which the surviving records end, if the log's newest records were lost and
    /// nothing has been appended since.
    #[must_use]
    pub fn lost_tail_start(&self) -> Option<Offset> {
        self.lost_from.filter(|from| *from < self.next_offset)
    }

    /// The partition that this log belongs to.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.partition
    }

    /// The partition's directory.
    pub(crate) fn dir(&self) -> &Path {
        &self.dir
    }

    /// The effective settings.
    #[must_use]
    pub fn config(&self) -> &LogConfig {
        &self.config
    }

    /// Replaces the effective settings.
    pub(crate) fn set_config(&mut self, config: Arc<LogConfig>) {
        let old = std::mem::replace(&mut self.config, config);
        self.note_policy_change(&old);
    }

    /// The log start offset: the first readable offset.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.log_start
    }

    /// The log end offset: the offset that the next record will get.
    #[must_use]
    pub fn log_end_offset(&self) -> Offset {
        self.next_offset
    }

    /// The base offset of the segment that contains, or will contain, an offset.
    #[must_use]
    pub fn segment_base(&self, offset: Offset) -> Offset {
        let closed = self.closed.get(self.segment_for(offset));
        closed.map_or(self.active.base_offset(), Segment::base_offset)
    }

    /// The base offset of the active segment.
    #[must_use]
    pub fn active_base_offset(&self) -> Offset {
        self.active.base_offset()
    }

    /// Base offset of the first segment.
    #[must_use]
    pub(crate) fn first_base_offset(&self) -> Offset {
        self.closed.front().unwrap_or(&self.active).base_offset()
    }

    /// The base offsets of all segments, in ascending order.
    pub(crate) fn base_offsets(&self) -> impl Iterator<Item = Offset> {
        self.closed.iter().chain(std::iter::once(&self.active)).map(Segment::base_offset)
    }

    /// The number of segments.
    #[must_use]
    pub(crate) fn segment_count(&self) -> usize {
        self.closed.len() + 1
    }

    /// The total size of all segments.
    #[must_use]
    pub fn size_in_bytes(&self) -> u64 {
        let closed: u64 = self.closed.iter().map(|segment| u64::from(segment.size())).sum();
        closed + u64::from(self.active.size())
    }

    /// The file system that holds the log.
    pub(crate) fn disk(&self) -> &Arc<dyn Disk> {
        &self.env.disk
    }

    /// The log directory's health, shared by its logs.
    #[must_use]
    pub fn health(&self) -> &Arc<DirHealth> {
        &self.env.health
    }

    /// Splits the borrow, so that a segment can be borrowed mutably together with the location of
    /// its files.
    fn parts(&mut self) -> (LogLocation<'_>, &mut VecDeque<Segment>, &mut Segment) {
        (LogLocation { disk: &*self.env.disk, dir: &self.dir }, &mut self.closed, &mut self.active)
    }

    /// Takes the log directory offline if `result` indicates a disk failure. As after any other
    /// error, the log is unchanged.
    fn poison<T>(&self, result: Result<T, StorageError>) -> Result<T, StorageError> {
        result.map_err(|error| self.env.health.handle_error(error))
    }
}

#[cfg(test)]
#[path = "log_tests.rs"]
mod tests;

#[cfg(test)]
mod damage_tests;

#[cfg(test)]
mod power_tests;

#[cfg(test)]
mod quarantine_tests;

#[cfg(test)]
mod recovery_tests;

#[cfg(test)]
mod retention_tests;
