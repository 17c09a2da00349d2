//! The errors of `dump-log`.

use std::io;
use std::path::{Path, PathBuf};

use ottla_inspect::internal::decoder::DecodeError;
use ottla_wire::record::RecordError;

/// An error that ends a dump.
#[derive(Debug, thiserror::Error)]
pub(super) enum DumpError {
    /// A file that cannot be opened or read.
    #[error("{path}: {error}")]
    Read { path: PathBuf, error: io::Error },
    /// The output cannot be written.
    #[error("cannot write standard output: {0}")]
    Write(io::Error),
    /// A decoder class that is not one of Kafka's built-in ones.
    #[error(
        "unknown decoder {0}: use StringDecoder, IntegerDecoder, LongDecoder or DefaultDecoder \
         from org.apache.kafka.tools.api"
    )]
    Class(String),
    /// A file name that is not a segment file name.
    #[error("{0}: not a log segment file name")]
    Name(PathBuf),
    /// Bytes that are not a valid batch.
    #[error("{path}: invalid batch at position {position}: {error}")]
    Batch { path: PathBuf, position: u64, error: RecordError },
    /// A record that cannot be decoded.
    #[error("{0}")]
    Decode(DecodeError),
    /// An index failed its sanity check, for the given reason.
    #[error("{0}")]
    Index(String),
    /// An index entry that points at no batch.
    #[error("{path} has no whole batch at position {position}")]
    NoBatch { path: PathBuf, position: u64 },
}

impl DumpError {
    pub(super) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        |error| Self::Read { path: path.to_owned(), error }
    }
}

impl From<io::Error> for DumpError {
    fn from(error: io::Error) -> Self {
        Self::Write(error)
    }
}

impl From<DecodeError> for DumpError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}
