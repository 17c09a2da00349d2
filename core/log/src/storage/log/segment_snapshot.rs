//! A list of a log's closed segments that a worker thread can read while the log keeps changing.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_wire::base::{Offset, TopicPartition};
use parking_lot::Mutex;

use super::generation::Stamp;
use super::{Log, LogEnv};
use crate::storage::index::LogLocation;
use crate::storage::{DiskFile, LogConfig, OpenMode, StorageError, names};

/// A closed segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentInfo {
    /// The lowest offset that the segment may hold.
    pub base_offset: Offset,
    /// The base offset of the next segment.
    pub end_offset: Offset,
    /// The size in bytes.
    pub size: u32,
}

/// The timestamps of a segment, in milliseconds since the Unix epoch; -1 if it has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentTimestamps {
    /// The largest timestamp of the first batch.
    pub first: i64,
    /// The largest timestamp of all batches.
    pub largest: i64,
}

/// The closed segments that a log had at one moment. It holds no files, so a segment may be gone by
/// the time it is read: see [`Self::holds`].
#[derive(Clone, Debug)]
pub struct SegmentSnapshot(pub(super) Arc<Listed>);

#[derive(Debug)]
pub(super) struct Listed {
    pub(super) env: LogEnv,
    dir: Arc<Path>,
    partition: TopicPartition,
    config: Arc<LogConfig>,
    log_start: Offset,
    segments: Vec<SegmentInfo>,
    pub(super) progress: Mutex<Progress>,
}

/// What a snapshot's own replacements change. They raise the generation without making the rest of
/// the snapshot stale.
#[derive(Debug)]
pub(super) struct Progress {
    pub(super) stamp: Stamp,
    /// The end of the last range replaced.
    pub(super) replaced_upto: Offset,
}

impl SegmentSnapshot {
    /// The log's partition.
    #[must_use]
    pub fn partition(&self) -> &TopicPartition {
        &self.0.partition
    }

    /// The log's settings.
    #[must_use]
    pub fn config(&self) -> &Arc<LogConfig> {
        &self.0.config
    }

    /// The log start offset.
    #[must_use]
    pub fn log_start_offset(&self) -> Offset {
        self.0.log_start
    }

    /// The segments, in offset order.
    #[must_use]
    pub fn segments(&self) -> &[SegmentInfo] {
        &self.0.segments
    }

    /// The partition's directory.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// False once the log has been truncated, closed, deleted or moved, or has had segments
    /// replaced through another snapshot.
    #[must_use]
    pub fn is_current(&self) -> bool {
        self.0.progress.lock().stamp.is_current()
    }

    /// Whether `segment` is still part of the log. If not, an error in reading it means nothing.
    #[must_use]
    pub fn holds(&self, segment: &SegmentInfo) -> bool {
        let Progress { stamp, replaced_upto } = &*self.0.progress.lock();
        let base = segment.base_offset;
        stamp.is_current() && stamp.is_retained(base) && base >= *replaced_upto
    }

    /// Opens a segment's `.log` file for reading. Blocks.
    ///
    /// # Errors
    /// Fails if the file cannot be opened.
    pub fn open(&self, segment: &SegmentInfo) -> Result<Arc<dyn DiskFile>, StorageError> {
        self.location().open(segment.base_offset, names::LOG, OpenMode::Read)
    }

    /// The path of a segment's `.log` file.
    #[must_use]
    pub fn path(&self, segment: &SegmentInfo) -> PathBuf {
        self.location().path(segment.base_offset, names::LOG)
    }

    pub(super) fn location(&self) -> LogLocation<'_> {
        LogLocation { disk: &*self.0.env.disk, dir: &self.0.dir }
    }
}

impl Log {
    /// The closed segments that may be replaced: those below the recovery point. Above it, recovery
    /// after a power loss takes an offset gap between segments for lost records.
    pub fn closed_segments(&self) -> impl Iterator<Item = SegmentInfo> {
        let all = self.closed.iter().enumerate().map(|(at, segment)| SegmentInfo {
            base_offset: segment.base_offset(),
            end_offset: self.end_of(at),
            size: segment.size(),
        });
        all.take_while(|segment| segment.end_offset <= self.recovery_point())
    }

    /// A snapshot of [`Self::closed_segments`].
    #[must_use]
    pub fn segment_snapshot(&self) -> SegmentSnapshot {
        let progress = Progress { stamp: self.generation.stamp(), replaced_upto: Offset::ZERO };
        SegmentSnapshot(Arc::new(Listed {
            env: self.env.clone(),
            dir: Arc::clone(&self.dir),
            partition: self.partition.clone(),
            config: Arc::clone(&self.config),
            log_start: self.log_start,
            segments: self.closed_segments().collect(),
            progress: Mutex::new(progress),
        }))
    }

    /// The timestamps of the segment that contains `offset`.
    pub(crate) fn segment_timestamps(
        &mut self,
        offset: Offset,
    ) -> Result<SegmentTimestamps, StorageError> {
        self.with_segment(self.segment_for(offset), |location, segment| {
            let first = segment.first_timestamp(location)?;
            Ok(SegmentTimestamps { first, largest: segment.largest(location)?.timestamp })
        })
    }
}
