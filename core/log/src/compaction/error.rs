//! Why a pass of the cleaner ended early.

use std::io;

use ottla_wire::base::Offset;

use crate::storage::{ErrorClass, ReplaceError, StorageError};

/// Why a pass ended early. The replacements that it has already made remain valid.
#[derive(Debug, thiserror::Error)]
pub enum CleanError {
    /// The log was truncated, deleted, moved or closed, its cleanup policy changed, or retention
    /// deleted a segment in use to free a full disk.
    #[error("the log changed while it was being compacted")]
    Stale,
    /// A file is corrupt, or cannot be read or written.
    #[error("{0}")]
    Storage(StorageError),
    /// The key map cannot be allocated.
    #[error("cannot allocate the key map: {0}; lower log.cleaner.dedupe.buffer.size")]
    KeyMap(io::Error),
    /// The transaction index lacks the transaction that the marker at this offset aborts. Its
    /// records would count as committed and supersede committed ones.
    #[error("the transaction that is aborted at offset {0} is missing from the transaction index")]
    AbortNotIndexed(Offset),
}

impl CleanError {
    /// Whether the cause is a lack of disk space or another resource, and not the log's content.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        match self {
            Self::Stale => true,
            Self::Storage(error) => error.may_pass(),
            Self::KeyMap(error) => ErrorClass::of(error) == ErrorClass::Shortage,
            Self::AbortNotIndexed(_) => false,
        }
    }
}

impl From<StorageError> for CleanError {
    fn from(error: StorageError) -> Self {
        Self::Storage(error)
    }
}

impl From<ReplaceError> for CleanError {
    fn from(error: ReplaceError) -> Self {
        match error {
            ReplaceError::Stale => Self::Stale,
            ReplaceError::Storage(error) => Self::Storage(error),
        }
    }
}
