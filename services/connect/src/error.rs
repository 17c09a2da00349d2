//! The error of a connector, whose kind tells the runtime how to react.

use std::time::Duration;
use std::{fmt, io};

/// The result of a connector's work.
pub type Result<T, E = Error> = std::result::Result<T, E>;

/// How the runtime reacts to an [`Error`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ErrorKind {
    /// The task starts again from its committed offsets, with backoff.
    Retriable,
    /// The connector's `errors.tolerance` decides.
    BadRecord,
    /// The task fails until it is restarted.
    Fatal,
}

/// Why a connector cannot continue.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    kind: ErrorKind,
    message: String,
    pub(crate) delay: Duration,
    /// How often a sink's write is retried; `None` for no limit.
    pub(crate) max_retries: Option<u32>,
    /// Whether the sink's own settings allow passing over the records.
    pub(crate) is_tolerated: bool,
    pub(crate) needs_snapshot: bool,
}

impl Error {
    fn new(kind: ErrorKind, message: &dyn fmt::Display) -> Self {
        Self {
            kind,
            message: message.to_string(),
            delay: Duration::ZERO,
            max_retries: None,
            is_tolerated: false,
            needs_snapshot: false,
        }
    }

    /// An outage.
    pub fn retriable(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Retriable, &message)
    }

    /// A record that would fail again.
    pub fn bad_record(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::BadRecord, &message)
    }

    /// A failure that needs an operator.
    pub fn fatal(message: impl fmt::Display) -> Self {
        Self::new(ErrorKind::Fatal, &message)
    }

    /// Sets the shortest wait before the retry.
    #[must_use]
    pub fn retry_after(self, delay: Duration) -> Self {
        Self { delay, ..self }
    }

    /// A failure of a source that a request for a snapshot ends.
    #[doc(hidden)]
    pub fn needing_snapshot(message: impl fmt::Display) -> Self {
        Self { needs_snapshot: true, ..Self::fatal(message) }
    }

    /// How the runtime reacts.
    #[must_use]
    pub fn kind(&self) -> ErrorKind {
        self.kind
    }

    /// What an outage becomes when its retries are used up.
    pub(crate) fn exhausted(self) -> Self {
        let kind = if self.is_tolerated { ErrorKind::BadRecord } else { ErrorKind::Fatal };
        Self { kind, message: format!("{}; max.retries is used up", self.message), ..self }
    }

    /// Names what has failed, in front of the message.
    pub(crate) fn within(self, subject: impl fmt::Display) -> Self {
        Self { message: format!("{subject}: {}", self.message), ..self }
    }

    pub(crate) fn of_client(error: impl Into<ottla_client::Error>) -> Self {
        error.into().into()
    }
}

impl From<io::Error> for Error {
    fn from(error: io::Error) -> Self {
        Self::retriable(error)
    }
}

impl From<ottla_client::Error> for Error {
    fn from(error: ottla_client::Error) -> Self {
        // A broker that has just started may not know a topic yet.
        if error.is_retriable() || matches!(error, ottla_client::Error::UnknownTopic(_)) {
            Self::retriable(error)
        } else {
            Self::fatal(error)
        }
    }
}

/// A setting that cannot be used.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Problem {
    /// The name of the setting.
    pub key: String,
    /// What is wrong, and how to correct it.
    pub message: String,
}

impl Problem {
    /// A problem with the setting `key`.
    pub fn new(key: impl Into<String>, message: impl fmt::Display) -> Self {
        Self { key: key.into(), message: message.to_string() }
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.key, self.message)
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::fatal(problem)
    }
}
