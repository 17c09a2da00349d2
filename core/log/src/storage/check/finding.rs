//! What can be wrong with a log directory, and what to do about it.

use std::borrow::Cow;
use std::fmt;
use std::path::PathBuf;

use ottla_wire::base::{Offset, TopicPartition};

use crate::partition::SnapshotError;
use crate::storage::{Problem, StorageError};

/// How bad a finding is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Good to know.
    Note,
    /// A broker deals with it by itself, or it does no harm yet.
    Warning,
    /// Records are lost or cannot be read, or a broker will not start.
    Error,
}

impl Severity {
    /// Its name.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Note => "note",
            Self::Warning => "warning",
            Self::Error => "error",
        }
    }
}

/// Something that is not as it should be.
#[derive(Debug)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// The file or directory.
    pub path: PathBuf,
    /// What it is.
    pub wrong: Wrong,
}

/// What is wrong with a file or directory.
#[derive(Debug)]
pub enum Wrong {
    /// It cannot be read, or is not of its form.
    Storage(StorageError),
    /// A process has the directory open.
    InUse,
    /// The directory was not closed in order.
    Unclean,
    /// There are logs, but nothing says whose they are.
    NoMeta,
    /// A log that no broker's metadata named when it was last started.
    Stray,
    /// Bytes of a segment that are no whole batches.
    Batches {
        /// Of which partition.
        partition: TopicPartition,
        /// Where in the file.
        position: u64,
        /// How many bytes.
        bytes: u64,
        /// What is wrong with the first of them.
        problem: Problem,
        /// The first offset that cannot be read.
        from: Offset,
        /// Where the log goes on; none if this is its end.
        next: Option<Offset>,
        /// Whether it is the end of a log that was being written.
        torn: bool,
    },
    /// The same in more places of the file.
    MorePlaces {
        /// How many.
        count: usize,
    },
    /// Offsets between two segments that neither has.
    Hole {
        /// The first offset that is not there.
        from: Offset,
        /// Where the log goes on.
        next: Offset,
        /// How many such holes there are in the log.
        count: usize,
    },
    /// Batches that a recovery has taken out of the log.
    Aside {
        /// How many bytes.
        bytes: u64,
    },
    /// A segment begins before the one in front of it ends.
    Overlap {
        /// Where the one in front ends.
        expected: Offset,
        /// Where this one begins.
        begins: Offset,
    },
    /// A segment has no index of this kind.
    NoIndex,
    /// An index entry that leads to no batch, or to another one.
    IndexEntry {
        /// Its number, from 0.
        entry: usize,
    },
    /// An index whose segment is gone.
    Orphan,
    /// A snapshot of producers that cannot be read.
    Snapshot(SnapshotError),
    /// A snapshot, or a leader epoch, of an offset that the log does not reach.
    BehindEnd {
        /// The offset.
        offset: Offset,
        /// Where the log ends.
        end: Offset,
    },
    /// Leader epochs that do not rise.
    Epochs,
    /// A checkpoint that says more than there is.
    Checkpoint {
        /// Of which partition.
        partition: TopicPartition,
        /// What it says.
        offset: Offset,
        /// Where the log starts.
        start: Offset,
        /// Where it ends.
        end: Offset,
    },
}

impl Wrong {
    /// What to do.
    #[must_use]
    pub fn advice(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Storage(StorageError::Io { .. }) => {
                "look at the disk and at who owns the file; the broker needs to read and write it"
            }
            Self::Storage(StorageError::Malformed { .. }) => {
                "compare the file with a good one, or move it away: the broker writes it anew"
            }
            Self::Storage(StorageError::Corrupt { problem: Problem::Index, .. })
            | Self::IndexEntry { .. } => {
                "stop the broker and delete the index: it is built anew from the segment"
            }
            Self::Storage(_) => "see the message",
            Self::InUse => "check the broker with --bootstrap-server, or stop it for a full check",
            Self::Unclean => "no action needed: the broker recovers the logs when it starts",
            Self::NoMeta => {
                "start the broker with the node.id of these logs, or put meta.properties back"
            }
            Self::Stray => "delete it when you are sure that its records are not needed",
            Self::Batches { torn: true, .. } => {
                "no action needed: the broker cuts the end off when it recovers the log"
            }
            Self::Batches { problem: Problem::OldFormat, .. } => {
                "start Kafka 3 on the directory once to rewrite it"
            }
            Self::Batches { partition, .. } if partition.topic.starts_with("__") => {
                "bring the segment back from a replica or a backup; the broker goes on behind it"
            }
            Self::Batches { partition, next: Some(next), .. } => {
                return Cow::Owned(format!(
                    "bring the segment back from a replica or a backup, or let each group GROUP go \
                     on behind it: ottla consumer-groups --bootstrap-server HOST:PORT \
                     --group GROUP --topic {}:{} --reset-offsets --to-offset {next} --execute",
                    partition.topic, partition.partition
                ));
            }
            Self::Batches { .. } => {
                "bring the segment back from a replica or a backup; new records go behind it"
            }
            Self::MorePlaces { .. } => "bring the segment back from a replica or a backup",
            Self::Hole { .. } => {
                "no action needed if the topic is or was compacted, or if you deleted segments: \
                 consumers go on behind it"
            }
            Self::Aside { .. } => {
                "see what is in it with ottla dump-log; delete it when nobody needs that"
            }
            Self::Overlap { .. } => "keep the segment with more batches and move the other away",
            Self::NoIndex => "no action needed: the broker builds it again when it opens the log",
            Self::Orphan => "no action needed: the broker deletes it when it opens the log",
            Self::Snapshot(_) | Self::BehindEnd { .. } => {
                "stop the broker and delete the file: the state is built anew from the segments"
            }
            Self::Epochs => "stop the broker and bring the file back from a replica",
            Self::Checkpoint { .. } => {
                "find out whether segments were deleted by hand; bring them back, or move the \
                 checkpoint file away"
            }
        })
    }
}

impl fmt::Display for Wrong {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Storage(error) => error.fmt(f),
            Self::InUse => f.write_str("a broker has the directory open"),
            Self::Unclean => f.write_str("the directory was not closed cleanly"),
            Self::NoMeta => f.write_str("there are logs, but no meta.properties"),
            Self::Stray => f.write_str("a log that belongs to no topic"),
            Self::Batches { position, problem, bytes, torn: true, .. } => {
                write!(f, "{problem} at byte {position}; {bytes} bytes from there to the end")
            }
            Self::Batches { position, problem, bytes, from, next, .. } => {
                write!(f, "{problem} at byte {position}; {bytes} bytes are damaged, and ")?;
                match next {
                    Some(next) if next <= from => f.write_str("no record is lost"),
                    Some(next) => write!(f, "offsets {from} to {} cannot be read", next.0 - 1),
                    None => write!(f, "nothing from offset {from} on can be read"),
                }
            }
            Self::MorePlaces { count } => write!(f, "damaged in {count} more places"),
            Self::Hole { from, next, count } => {
                write!(f, "no offsets {from} to {}", next.0 - 1)?;
                if *count > 1 { write!(f, ", and {} more such holes", count - 1) } else { Ok(()) }
            }
            Self::Aside { bytes } => {
                write!(f, "{bytes} bytes that a recovery set aside: they are not in the log")
            }
            Self::Overlap { expected, begins } => {
                write!(f, "begins at offset {begins}, but the segment in front ends at {expected}")
            }
            Self::NoIndex => f.write_str("the index is missing"),
            Self::IndexEntry { entry } => write!(f, "entry {entry} does not lead to its batch"),
            Self::Orphan => f.write_str("an index without its segment"),
            Self::Snapshot(error) => error.fmt(f),
            Self::BehindEnd { offset, end } => {
                write!(f, "is about offset {offset}, but the log ends at {end}")
            }
            Self::Epochs => f.write_str("leader epochs do not rise"),
            Self::Checkpoint { partition, offset, start, end } => {
                write!(f, "says {offset} of {partition}, whose log has {start} to {end}")
            }
        }
    }
}
