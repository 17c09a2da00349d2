//! The problems that a log directory can have, and their remedies.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;
use std::path::PathBuf;

use ottla_metadata::CLUSTER_METADATA;
use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::SnapshotError;
use crate::storage::{Problem, StorageError, names};

/// The severity of a finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Informational only.
    Note,
    /// The broker repairs the problem by itself, or it is harmless so far.
    Warning,
    /// Records are lost or cannot be read, or a broker will not start.
    Error,
}

impl Severity {
    /// The severity's display name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// A problem found by the check.
#[derive(Debug)]
pub struct Finding {
    /// The severity of the problem.
    pub severity: Severity,
    /// The affected file or directory.
    pub path: PathBuf,
    /// The kind of problem.
    pub kind: FindingKind,
}

/// The kind of problem with a file or directory.
#[derive(Debug)]
pub enum FindingKind {
    /// The file is unreadable or malformed.
    Storage(StorageError),
    /// A process has the directory open.
    InUse,
    /// The directory was not shut down cleanly.
    Unclean,
    /// A journal holds records that the segments may lack until the next start.
    Journal,
    /// The journal cannot be replayed in full.
    DamagedJournal,
    /// The directory has logs but no `meta.properties`.
    NoMeta,
    /// The directory of a log that was set aside as stray, because the broker's metadata did not
    /// list it at startup.
    Stray,
    /// A range of a segment that does not consist of valid batches.
    Batches {
        /// The affected partition.
        partition: TopicPartition,
        /// The byte position in the file.
        position: u64,
        /// The length of the range in bytes.
        bytes: u64,
        /// The problem at the start of the range.
        problem: Problem,
        /// The first offset that cannot be read.
        from: Offset,
        /// The next readable offset; `None` at the end of the log.
        next: Option<Offset>,
        /// Whether this is the torn tail of a log that was being written, or a lost unsynced page.
        torn: bool,
    },
    /// The file has more corrupt ranges than are reported.
    MoreCorruption {
        /// The number of unreported ranges.
        count: usize,
    },
    /// A gap in the offsets between two segments.
    OffsetGap {
        /// The first missing offset.
        from: Offset,
        /// The first offset after the gap.
        next: Offset,
        /// The number of such gaps in the log.
        count: usize,
    },
    /// Records that recovery or a truncation removed from the log, but kept.
    Quarantined {
        /// The file that holds them.
        file: PathBuf,
        /// The file's size in bytes.
        bytes: u64,
        /// The first and last offset; `None` if the file does not start with a valid batch.
        offsets: Option<RangeInclusive<Offset>>,
    },
    /// A segment starts before the previous one ends.
    Overlap {
        /// The end offset of the previous segment.
        expected: Offset,
        /// The base offset of this segment.
        begins: Offset,
    },
    /// A segment has no index of this kind.
    NoIndex,
    /// An index entry that points to no batch or to the wrong batch.
    IndexEntry {
        /// The entry's number, starting at 0.
        entry: usize,
    },
    /// An index without a segment file.
    Orphan,
    /// An unreadable producer state snapshot.
    Snapshot(SnapshotError),
    /// A snapshot or leader epoch whose offset is beyond the log end offset.
    BeyondLogEnd {
        /// The offset of the snapshot or epoch.
        offset: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// The leader epochs are not increasing.
    Epochs,
    /// A checkpointed offset is beyond the log end offset.
    Checkpoint {
        /// The affected partition.
        partition: TopicPartition,
        /// The checkpointed offset.
        offset: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
}

impl FindingKind {
    /// The recommended action for the operator.
    #[must_use]
    pub fn advice(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Storage(StorageError::Io { .. }) => {
                "check the disk and the file's owner; the broker needs to read and write it"
            }
            Self::Storage(StorageError::Malformed { .. }) => {
                "compare the file with a good one, or move it away: the broker rewrites it"
            }
            Self::Storage(StorageError::Corrupt { problem: Problem::Index, .. })
            | Self::IndexEntry { .. } => {
                "stop the broker and delete the index: it is rebuilt from the segment"
            }
            Self::Storage(_) => "see the message",
            Self::InUse => "check the broker with --bootstrap-server, or stop it for a full check",
            Self::Unclean => "no action needed: the broker recovers the logs when it starts",
            Self::DamagedJournal => {
                "start the broker, which replays the rest. Without other replicas, have the \
                 producers send their last records again"
            }
            Self::Journal => {
                "keep the file, and start the broker before you read or copy single segments"
            }
            Self::NoMeta => {
                "start the broker with the node.id of these logs, or restore meta.properties"
            }
            Self::Stray => "delete it when you are sure that its records are not needed",
            Self::Batches { torn: true, next: Some(_), .. } => {
                "start all replicas: this range was not synced before a power loss, and recovery \
                 keeps every record that any of them has"
            }
            Self::Batches { torn: true, .. } => {
                "no action needed: the broker truncates the torn tail during recovery"
            }
            Self::Batches { partition, .. } if &*partition.topic == CLUSTER_METADATA => {
                "a node copies the metadata from another controller when it starts. \
                 Without one, restore __cluster_metadata-0 from a backup"
            }
            Self::Batches { partition, .. } if partition.topic.starts_with("__") => {
                "ottla scrub repairs it from another replica. Without one, \
                 restore the segment from a backup; the broker skips the corrupt range"
            }
            Self::Batches { partition, next: Some(next), .. } => {
                return Cow::Owned(format!(
                    "ottla scrub repairs it from another replica. Without one, \
                 restore the segment from a backup, or move each group GROUP \
                     past the corrupt range: ottla consumer-groups --bootstrap-server HOST:PORT \
                     --group GROUP --topic {}:{} --reset-offsets --to-offset {next} --execute",
                    partition.topic, partition.partition
                ));
            }
            Self::Batches { .. } => {
                "ottla scrub repairs it from another replica. Without one, \
                 restore the segment from a backup; new records are appended after it"
            }
            Self::MoreCorruption { .. } => {
                "ottla scrub repairs it from another replica. Without one, \
                 restore the segment from a backup"
            }
            Self::OffsetGap { .. } => {
                "no action needed if the topic is or was compacted, or if you deleted segments: \
                 consumers skip the gap"
            }
            Self::Quarantined { file, .. } if file.to_string_lossy().contains(names::PENDING) => {
                "keep the file and start all replicas: the broker puts these records back into \
                 the log, or fetches them from the leader"
            }
            Self::Quarantined { file, .. } => {
                return Cow::Owned(format!(
                    "this may be the only copy. Produce again what the topic lacks, unless it was \
                     overwritten, deleted or aborted, then delete the file; it is also deleted \
                     with this replica. Read it with: ottla dump-log --print-data-log --files {}",
                    file.display()
                ));
            }
            Self::Overlap { .. } => "keep the segment with more batches and move the other away",
            Self::NoIndex => "no action needed: the broker rebuilds it when it opens the log",
            Self::Orphan => "no action needed: the broker deletes it when it opens the log",
            Self::Snapshot(_) | Self::BeyondLogEnd { .. } => {
                "stop the broker and delete the file: the state is rebuilt from the segments"
            }
            Self::Epochs => "stop the broker and restore the file from a replica",
            Self::Checkpoint { .. } => {
                "check whether segments were deleted manually; restore them, or move the \
                 checkpoint file away"
            }
        })
    }
}

impl fmt::Display for FindingKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage(error) => error.fmt(f),
            Self::InUse => f.write_str("a broker has the directory open"),
            Self::Unclean => f.write_str("the directory was not shut down cleanly"),
            Self::DamagedJournal => f.write_str(
                "the journal is damaged, so after a power loss the logs may lack acknowledged \
                 records",
            ),
            Self::Journal => f.write_str(
                "after a power loss, the newest records are only in this journal until a start",
            ),
            Self::NoMeta => f.write_str("there are logs, but no meta.properties"),
            Self::Stray => f.write_str("a stray log that belongs to no topic"),
            Self::Batches { position, problem, bytes, torn: true, next: None, .. } => {
                write!(f, "{problem} at byte {position}; {bytes} bytes from there to the end")
            }
            Self::Batches { position, problem, bytes, from, next, .. } => {
                write!(f, "{problem} at byte {position}; {bytes} bytes are corrupt, and ")?;
                match next {
                    Some(next) if next <= from => f.write_str("no record is lost"),
                    Some(next) => write!(f, "offsets {from} to {} cannot be read", next.0 - 1),
                    None => write!(f, "nothing from offset {from} on can be read"),
                }
            }
            Self::MoreCorruption { count } => write!(f, "corrupt in {count} more places"),
            Self::OffsetGap { from, next, count } => {
                write!(f, "offsets {from} to {} are missing", next.0 - 1)?;
                if *count > 1 { write!(f, ", and {} more gaps", count - 1) } else { Ok(()) }
            }
            Self::Quarantined { bytes, offsets, .. } => {
                match offsets {
                    Some(it) => write!(f, "offsets {} to {} ({bytes} bytes)", it.start(), it.end()),
                    None => write!(f, "{bytes} bytes"),
                }?;
                f.write_str(" were truncated from the log and kept, as they may be committed")
            }
            Self::Overlap { expected, begins } => {
                write!(f, "starts at offset {begins}, but the previous segment ends at {expected}")
            }
            Self::NoIndex => f.write_str("the index is missing"),
            Self::IndexEntry { entry } => write!(f, "entry {entry} does not point to its batch"),
            Self::Orphan => f.write_str("an index without its segment"),
            Self::Snapshot(error) => error.fmt(f),
            Self::BeyondLogEnd { offset, end } => {
                write!(f, "refers to offset {offset}, but the log ends at {end}")
            }
            Self::Epochs => f.write_str("leader epochs are not increasing"),
            Self::Checkpoint { partition, offset, start, end } => {
                write!(f, "has offset {offset} for {partition}, whose log spans {start} to {end}")
            }
        }
    }
}
