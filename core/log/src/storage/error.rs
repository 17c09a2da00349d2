//! Storage errors.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, io};

use ottla_wire::base::Offset;

use super::error_class::is_bad_sector;
use super::names::{self, FileKind};
use super::{Disk, DiskSpace, ErrorClass, MetadataFault, StartupConflict};

/// Why an operation on a log, an index or a log directory failed.
#[derive(Debug)]
#[non_exhaustive]
pub enum StorageError {
    /// An I/O error. [`StorageError::trouble`] classifies what it means for the disk.
    Io {
        /// The failed operation, as a verb: `write`, `open` …
        action: &'static str,
        /// The affected file or directory.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// An earlier write or sync failed in this log directory; it rejects writes until it is
    /// reopened.
    Offline {
        /// The log directory.
        dir: PathBuf,
        /// The failure that took the directory offline.
        reason: Arc<str>,
    },
    /// The requested offset is not in the log.
    OffsetOutOfRange {
        /// The requested offset.
        requested: Offset,
        /// The log start offset.
        start: Offset,
        /// The log end offset.
        end: Offset,
    },
    /// A batch's offsets do not follow the log end offset.
    OutOfOrder {
        /// The lowest acceptable base offset.
        expected: Offset,
        /// The batch's base offset.
        got: Offset,
    },
    /// The batch sizes do not add up to the length of the buffer.
    SizeMismatch {
        /// Sum of the batches' sizes.
        batches: u64,
        /// The length of the buffer.
        bytes: u64,
    },
    /// A file has invalid contents.
    Corrupt {
        /// The corrupt file.
        path: PathBuf,
        /// The byte position of the corruption.
        position: u64,
        /// The kind of corruption.
        problem: Problem,
    },
    /// The records at an offset are corrupt; later records can still be read.
    Damaged {
        /// The corrupt file.
        path: PathBuf,
        /// The byte position where the corruption starts.
        position: u64,
        /// The kind of corruption.
        problem: Problem,
        /// The first offset that cannot be read.
        from: Offset,
        /// The first offset after the corrupt range.
        next: Offset,
    },
    /// A segment must be scanned in full before its time index may decide a deletion.
    Unverified {
        /// The segment's file.
        path: PathBuf,
    },
    /// Another process holds the directory's lock.
    Locked {
        /// The log directory.
        dir: PathBuf,
    },
    /// The file system ignores case, and another topic's log has the name of this one.
    NameTaken {
        /// The directory of that log.
        by: PathBuf,
    },
    /// A checkpoint or properties file could not be parsed.
    Malformed {
        /// The malformed file.
        path: PathBuf,
        /// The line number, starting at 1.
        line: usize,
        /// A description of what the line should contain.
        expected: &'static str,
    },
    /// The directory belongs to another node or cluster.
    WrongOwner {
        /// The `meta.properties` file.
        path: PathBuf,
        /// The key that differs.
        key: &'static str,
        /// The value in the file.
        found: String,
        /// This broker's value.
        expected: String,
    },
    /// The metadata log is unusable.
    Metadata(MetadataFault),
    /// Startup was refused because the log directories contradict the cluster metadata; nothing on
    /// disk was changed.
    Refused(Box<StartupConflict>),
}

/// The kind of corruption in a stored batch or index entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The file ends inside a batch.
    Truncated,
    /// The bytes are not a batch header.
    Header,
    /// The checksum does not match.
    Checksum,
    /// The offsets are out of order.
    Offsets,
    /// An offset that does not fit in 32 bits relative to the segment's base offset.
    OffsetOverflow,
    /// Records that cannot be decompressed or decoded.
    Records,
    /// Expected batches are missing.
    Missing,
    /// An index whose size is not a whole number of entries, or whose entries are out of order.
    Index,
    /// The disk cannot read a sector.
    Unreadable,
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Truncated => "the file ends inside a batch",
            Self::Header => "not a batch header",
            Self::Checksum => "checksum mismatch",
            Self::Offsets => "offsets are out of order",
            Self::OffsetOverflow => "offset too far from the segment's base offset",
            Self::Records => "records cannot be decoded",
            Self::Missing => "batches are missing",
            Self::Index => "index entries are out of order",
            Self::Unreadable => "I/O error",
        })
    }
}

impl StorageError {
    /// Wraps an I/O error on `path`.
    pub(crate) fn io(action: &'static str, path: &Path, source: io::Error) -> Self {
        Self::Io { action, path: path.to_owned(), source }
    }

    /// Wraps an error from reading a segment at `position`. A bad sector or a shortened file is
    /// corruption: the scan that follows finds out whether the whole disk has failed.
    pub(crate) fn read(path: &Path, position: u64, source: io::Error) -> Self {
        let problem = match source.kind() {
            io::ErrorKind::UnexpectedEof => Problem::Truncated,
            _ if is_bad_sector(&source) => Problem::Unreadable,
            _ => return Self::io("read", path, source),
        };
        Self::Corrupt { path: path.to_owned(), position, problem }
    }

    /// The segment's base offset, if this error reports a corrupt transaction index.
    #[must_use]
    pub fn corrupt_txn_index(&self) -> Option<Offset> {
        let Self::Corrupt { path, .. } = self else { return None };
        match names::classify(path.file_name()?.to_str()?) {
            FileKind::TxnIndex(base) => Some(base),
            _ => None,
        }
    }

    /// The error for a broker that cannot start on `dir` because the disk is full.
    #[must_use]
    pub fn no_start(dir: &Path, space: DiskSpace) -> Self {
        let why = format!(
            "disk full, {space}. Free some space and start again; do not remove files in the \
             directory"
        );
        Self::io("start on", dir, io::Error::new(io::ErrorKind::StorageFull, why))
    }

    /// The class of the underlying I/O error; `None` if this is not an I/O error.
    #[must_use]
    pub fn trouble(&self) -> Option<ErrorClass> {
        match self {
            Self::Io { source, .. } => Some(ErrorClass::of(source)),
            _ => None,
        }
    }

    /// Whether the error is transient, so that an identical retry may succeed later.
    #[must_use]
    pub fn may_pass(&self) -> bool {
        matches!(self.trouble(), Some(ErrorClass::Shortage | ErrorClass::Full))
            || matches!(self, Self::Unverified { .. })
    }

    /// Ignores a transient error, for work that can be retried later.
    pub(crate) fn ignore_if_transient(self) -> Result<(), Self> {
        if self.may_pass() { Ok(()) } else { Err(self) }
    }

    /// Copies the error, so that one failure can be reported to several callers (`io::Error` is not
    /// `Clone`).
    pub(crate) fn duplicate(&self) -> Self {
        match self {
            Self::Io { action, path, source } => {
                let source = match source.raw_os_error() {
                    Some(number) => io::Error::from_raw_os_error(number),
                    None => io::Error::new(source.kind(), source.to_string()),
                };
                Self::Io { action, path: path.clone(), source }
            }
            Self::Offline { dir, reason } => {
                Self::Offline { dir: dir.clone(), reason: Arc::clone(reason) }
            }
            other => Self::io("write", Path::new(""), io::Error::other(other.to_string())),
        }
    }
}

impl fmt::Display for StorageError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Io { action, path, source } => {
                write!(f, "cannot {action} {}: {source}", path.display())
            }
            Self::Offline { dir, reason } => {
                write!(f, "log directory {} is offline: {reason}", dir.display())
            }
            Self::OffsetOutOfRange { requested, start, end } => {
                write!(f, "offset {requested} is out of range: the log spans {start} to {end}")
            }
            Self::OutOfOrder { expected, got } => {
                write!(f, "batch with base offset {got} cannot follow offset {expected}")
            }
            Self::SizeMismatch { batches, bytes } => {
                write!(f, "batch sizes add up to {batches} bytes, but the buffer has {bytes} bytes")
            }
            Self::Corrupt { path, position, problem } => {
                write!(f, "{} is corrupt at byte {position}: {problem}", path.display())
            }
            Self::Damaged { path, position, problem, from, next } => write!(
                f,
                "offsets {from} to {} cannot be read: {} is corrupt at byte {position}: {problem}",
                next.0 - 1,
                path.display()
            ),
            Self::Unverified { path } => {
                write!(f, "the time index of {} has not been checked yet", path.display())
            }
            Self::Locked { dir } => {
                write!(f, "{} is in use by another process (.lock)", dir.display())
            }
            Self::NameTaken { by } => write!(
                f,
                "this disk ignores case, and {} is the log of another topic: delete one of the \
                 two topics, or use another disk",
                by.display()
            ),
            Self::Malformed { path, line, expected } => {
                write!(f, "{} line {line}: expected {expected}", path.display())
            }
            Self::WrongOwner { path, key, found, expected } => write!(
                f,
                "{} has {key}={found}, but this broker has {expected}: \
                 wrong log directory, or a wrong setting",
                path.display()
            ),
            Self::Metadata(fault) => fault.fmt(f),
            Self::Refused(refusal) => refusal.fmt(f),
        }
    }
}

impl std::error::Error for StorageError {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self {
            Self::Io { source, .. } => Some(source),
            _ => None,
        }
    }
}

/// Whether a file exists. An error must not pass for its absence, which would disable a check.
pub(super) fn exists(disk: &dyn Disk, path: &Path) -> Result<bool, StorageError> {
    disk.exists(path).map_err(|error| StorageError::io("stat", path, error))
}
