//! The errors of `dump-log`.

use std::path::{Path, PathBuf};
use std::{fmt, io};

use ottla_inspect::internal::decoder::DecodeError;
use ottla_wire::record::RecordError;

/// An error that ends a dump.
#[derive(Debug)]
pub(super) enum DumpError {
    /// A file that cannot be opened or read.
    Read { path: PathBuf, source: io::Error },
    /// The output cannot be written.
    Write(io::Error),
    /// A decoder class that is not one of Kafka's built-in ones.
    Class(String),
    /// A file name that is not a segment file name.
    Name(PathBuf),
    /// Bytes that are not a valid batch.
    Batch { path: PathBuf, position: u64, error: RecordError },
    /// A record that cannot be decoded.
    Decode(DecodeError),
    /// An index failed its sanity check, for the given reason.
    Index(String),
    /// An index entry that points at no batch.
    NoBatch { path: PathBuf, position: u64 },
}

impl DumpError {
    pub(super) fn read(path: &Path) -> impl FnOnce(io::Error) -> Self + '_ {
        |source| Self::Read { path: path.to_owned(), source }
    }
}

impl fmt::Display for DumpError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Read { path, source } => write!(f, "{}: {source}", path.display()),
            Self::Write(source) => write!(f, "cannot write standard output: {source}"),
            Self::Class(name) => write!(
                f,
                "unknown decoder {name}: use StringDecoder, IntegerDecoder, LongDecoder or \
                 DefaultDecoder from org.apache.kafka.tools.api"
            ),
            Self::Name(path) => {
                write!(f, "{}: not a log segment file name", path.display())
            }
            Self::Batch { path, position, error } => {
                write!(f, "{}: invalid batch at position {position}: {error}", path.display())
            }
            Self::Decode(error) => error.fmt(f),
            Self::Index(text) => f.write_str(text),
            Self::NoBatch { path, position } => {
                write!(f, "{} has no whole batch at position {position}", path.display())
            }
        }
    }
}

impl std::error::Error for DumpError {}

impl From<io::Error> for DumpError {
    fn from(source: io::Error) -> Self {
        Self::Write(source)
    }
}

impl From<DecodeError> for DumpError {
    fn from(error: DecodeError) -> Self {
        Self::Decode(error)
    }
}
