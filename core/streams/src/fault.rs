//! Why processing fails. Only the failure of a record is subject to the error policy.

use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind};

use ottla_codec::CodecError;
use ottla_wire::record::Header;

/// The result of an operator. The error is boxed, so that success fits a register.
pub type Flow<T = ()> = Result<T, Box<Fault>>;

/// A failure inside a task.
#[derive(Debug)]
pub enum Fault {
    /// The current record cannot be processed.
    Record(String),
    /// The local state is damaged, and must be rebuilt from the changelog.
    Damaged(String),
    /// Processing cannot go on, whatever the error policy.
    Fatal(String),
}

impl Fault {
    #[cold]
    pub(crate) fn record(what: &str, error: impl fmt::Display) -> Box<Self> {
        Box::new(Self::Record(format!("{what}: {error}")))
    }

    #[cold]
    pub(crate) fn codec(what: &str, error: CodecError) -> Box<Self> {
        if error.is_fatal() { Self::fatal(error) } else { Self::record(what, error) }
    }

    #[cold]
    pub(crate) fn too_large(what: &str, size: usize, limit: usize) -> Box<Self> {
        Box::new(Self::Record(format!("{what} has {size} bytes, but the limit is {limit}")))
    }

    /// The backend has failed for this reason.
    #[cold]
    #[must_use]
    pub fn damaged(reason: String) -> Box<Self> {
        Box::new(Self::Damaged(reason))
    }

    #[cold]
    pub(crate) fn fatal(reason: impl fmt::Display) -> Box<Self> {
        Box::new(Self::Fatal(reason.to_string()))
    }

    #[cold]
    pub(crate) fn malformed() -> Box<Self> {
        Self::fatal("a changelog has a malformed entry; run ottla streams-application-reset")
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Record(reason) | Self::Fatal(reason) => f.write_str(reason),
            Self::Damaged(reason) => write!(f, "the local state is damaged: {reason}"),
        }
    }
}

/// Why a store operation, a processor or a test driver has failed.
#[derive(Debug)]
pub struct ProcessError(pub(crate) Box<Fault>);

impl ProcessError {
    /// Fails the current record, which then follows the error policy.
    pub fn new(reason: impl fmt::Display) -> Self {
        Self(Box::new(Fault::Record(reason.to_string())))
    }
}

impl fmt::Display for ProcessError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for ProcessError {}

/// A record that could not be processed. Nothing that it wrote has remained.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct FailedRecord {
    /// The input topic; for the result of a window or a timer, the changelog of its step.
    pub topic: String,
    /// The partition.
    pub partition: i32,
    /// The offset; -1 for the result of a window or a timer.
    pub offset: i64,
    /// The timestamp, in milliseconds since the Unix epoch.
    pub timestamp: i64,
    /// The encoded key.
    pub key: Option<Vec<u8>>,
    /// The encoded value.
    pub value: Option<Vec<u8>>,
    /// The headers.
    pub headers: Vec<Header>,
    /// Why it failed.
    pub error: String,
}

impl fmt::Display for FailedRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offset, error, .. } = self;
        if *offset < 0 {
            return write!(f, "a window or timer of {topic}-{partition} failed: {error}");
        }
        write!(f, "the record at offset {offset} of {topic}-{partition} failed: {error}")
    }
}

/// Runs user code, and turns its panic into the failure of the record.
#[inline]
pub(crate) fn guarded<T>(work: impl FnOnce() -> Flow<T>) -> Flow<T> {
    catch_unwind(AssertUnwindSafe(work)).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        Err(Fault::record("panic", text.or(panic.downcast_ref().copied()).unwrap_or("no message")))
    })
}
