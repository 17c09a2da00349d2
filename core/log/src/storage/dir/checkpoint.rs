//! The log directory's checkpoint files: an offset for each partition.
//!
//! ```text
//! 0                     version
//! 2                     number of entries
//! orders 0 4711         topic partition offset
//! orders 1 0
//! ```

use std::collections::BTreeMap;
use std::fmt::{Display, Write as _};
use std::path::{Path, PathBuf};

use ottla_wire::base::{Offset, TopicPartition};

use super::layout;
use crate::storage::{Disk, StorageError};

/// The largest checkpoint file that is read: well over 200,000 partitions.
const MAX_FILE: usize = 64 << 20;

/// A second copy of the log start offsets. Kafka's format has no checksum, and an offset that is
/// too high would make every replica delete records.
const LOG_START_COPY: &str = "ottla.log-start-offsets";

/// Identifies a checkpoint file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Checkpoint {
    /// `recovery-point-offset-checkpoint`: the offset up to which a log is flushed.
    RecoveryPoint,
    /// `log-start-offset-checkpoint`: the log start offset, if not 0.
    LogStart,
    /// `replication-offset-checkpoint`: the high watermark.
    HighWatermark,
    /// `cleaner-offset-checkpoint`: the first offset that has not been compacted.
    Cleaner,
    /// `ottla.delete-horizons`: not an offset, but the time in milliseconds since the Unix epoch at
    /// which a compacted log has tombstones to remove.
    DeleteHorizon,
}

impl Checkpoint {
    /// All checkpoint files, in the order of their indexes.
    pub(crate) const ALL: [Self; 5] = [
        Self::RecoveryPoint,
        Self::LogStart,
        Self::HighWatermark,
        Self::Cleaner,
        Self::DeleteHorizon,
    ];
    pub(super) const COUNT: usize = Self::ALL.len();

    pub(super) fn index(self) -> usize {
        match self {
            Self::RecoveryPoint => 0,
            Self::LogStart => 1,
            Self::HighWatermark => 2,
            Self::Cleaner => 3,
            Self::DeleteHorizon => 4,
        }
    }

    /// The file's name.
    #[must_use]
    pub(crate) fn file_name(self) -> &'static str {
        match self {
            Self::RecoveryPoint => "recovery-point-offset-checkpoint",
            Self::LogStart => "log-start-offset-checkpoint",
            Self::HighWatermark => "replication-offset-checkpoint",
            Self::Cleaner => "cleaner-offset-checkpoint",
            Self::DeleteHorizon => "ottla.delete-horizons",
        }
    }

    /// Describes the consequence of ignoring the file.
    fn fall_back(self) -> &'static str {
        match self {
            Self::RecoveryPoint => "every log that was not shut down cleanly is scanned in full",
            Self::LogStart => "each log starts at its first segment; deleted records may reappear",
            Self::HighWatermark => "high watermarks start at each log's start offset",
            Self::Cleaner => "compacted logs are cleaned from their start again",
            Self::DeleteHorizon => "tombstones stay until their log is next cleaned",
        }
    }
}

/// Reads a checkpoint file. A missing file counts as empty; a malformed one is ignored with a
/// warning that states the consequence.
pub(super) fn read_or_warn(
    disk: &dyn Disk,
    dir: &Path,
    which: Checkpoint,
) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
    match read(disk, dir, which) {
        Err(error @ StorageError::Malformed { .. }) => {
            tracing::warn!(%error, "ignoring a malformed checkpoint file: {}", which.fall_back());
            Ok(BTreeMap::new())
        }
        other => other,
    }
}

/// Reads a checkpoint file. A missing file counts as empty.
pub(in crate::storage) fn read(
    disk: &dyn Disk,
    dir: &Path,
    which: Checkpoint,
) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
    read_file(disk, &dir.join(which.file_name()))
}

/// Compares the log start offsets with their copy, and returns whether the two differ. If the copy
/// `is_current`, the lower offset counts, which the partition's leader corrects if need be.
pub(super) fn reconcile_log_starts(
    disk: &dyn Disk,
    dir: &Path,
    starts: &mut BTreeMap<TopicPartition, Offset>,
    is_current: bool,
) -> bool {
    let path = dir.join(LOG_START_COPY);
    let Ok(copy) = read_file(disk, &path) else { return true };
    let differs = copy != *starts;
    if differs && is_current && disk.exists(&path).unwrap_or(true) {
        let file = path.display();
        tracing::warn!(%file, "the log start offsets differ from their copy: using the lower ones");
        starts.retain(|partition, start| {
            *start = copy.get(partition).copied().unwrap_or(Offset::ZERO).min(*start);
            *start > Offset::ZERO
        });
    }
    differs
}

fn read_file(
    disk: &dyn Disk,
    path: &Path,
) -> Result<BTreeMap<TopicPartition, Offset>, StorageError> {
    read_entries(disk, path, |text| text.parse().ok().filter(|offset| *offset >= 0).map(Offset))
}

pub(super) fn read_entries<T>(
    disk: &dyn Disk,
    path: &Path,
    parse: fn(&str) -> Option<T>,
) -> Result<BTreeMap<TopicPartition, T>, StorageError> {
    let lines = layout::read_lines(disk, path, MAX_FILE)?;
    let mut entries = BTreeMap::new();
    for (line, text) in layout::checkpoint_entries(path, &lines)? {
        let malformed = || StorageError::Malformed {
            path: path.to_owned(),
            line,
            expected: "topic, partition and offset",
        };
        let mut fields = text.split_ascii_whitespace();
        let (Some(topic), Some(partition), Some(value), None) =
            (fields.next(), fields.next(), fields.next(), fields.next())
        else {
            return Err(malformed());
        };
        let partition = partition.parse().map_err(|_| malformed())?;
        entries.insert(TopicPartition::new(topic, partition), parse(value).ok_or_else(malformed)?);
    }
    Ok(entries)
}

pub(super) fn write(
    disk: &dyn Disk,
    dir: &Path,
    which: Checkpoint,
    entries: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), StorageError> {
    let text = encode(entries.iter());
    if which == Checkpoint::LogStart {
        layout::write_atomically(disk, &dir.join(LOG_START_COPY), text.as_bytes())?;
    }
    let path: PathBuf = dir.join(which.file_name());
    layout::write_atomically(disk, &path, text.as_bytes())
}

pub(super) fn encode<'a>(
    entries: impl ExactSizeIterator<Item = (&'a TopicPartition, impl Display)>,
) -> String {
    let mut text = format!("0\n{}\n", entries.len());
    for (partition, value) in entries {
        // writing to a String cannot fail
        let _ = writeln!(text, "{} {} {value}", partition.topic, partition.partition);
    }
    text
}
