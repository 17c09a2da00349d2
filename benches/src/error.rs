//! Benchmark errors.

use std::{fmt, io};

use kafka_protocol::ResponseError;

/// An error that prevents a benchmark from producing a result.
#[derive(Debug)]
pub enum BenchError {
    /// Connecting to the address failed.
    Unreachable {
        /// The `HOST:PORT` as given.
        address: String,
        /// The OS error.
        source: io::Error,
    },
    /// A connection failed during the benchmark.
    ConnectionLost {
        /// The purpose of the connection.
        what: &'static str,
        /// The OS error.
        source: io::Error,
    },
    /// The broker closed a connection during the benchmark.
    Closed {
        /// The purpose of the connection.
        what: &'static str,
    },
    /// A response is malformed or unexpected.
    Malformed {
        /// The API's name.
        api: &'static str,
    },
    /// The broker and the bench actors have no version of an API in common.
    Version {
        /// The API's name.
        api: &'static str,
        /// The version range that the bench actors support.
        ours: (i16, i16),
        /// The broker's version range, if it supports the API at all.
        theirs: Option<(i16, i16)>,
    },
    /// The broker rejected a request.
    Rejected {
        /// The rejected request.
        what: String,
        /// Kafka's error code.
        code: i16,
    },
    /// The client library reported an error.
    ServerError {
        /// The rejected request.
        what: String,
        /// The error message.
        reason: String,
    },
    /// An operation timed out.
    TimedOut {
        /// The awaited response or event.
        what: String,
    },
    /// Records are missing, duplicated, corrupt or out of order.
    DataMismatch {
        /// The description of the mismatch.
        what: String,
    },
    /// Options conflict, or a value is invalid.
    Options {
        /// The error message, with advice.
        what: String,
    },
    /// A local file, process or socket operation failed.
    System {
        /// The failed operation.
        what: String,
        /// The OS error.
        source: io::Error,
    },
    /// Ctrl-C interrupted the benchmark before it had a result.
    Interrupted,
}

impl BenchError {
    /// Returns a function that wraps a local I/O error.
    pub(crate) fn system(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| Self::System { what, source }
    }

    /// Creates an error for an invalid option.
    pub(crate) fn options(what: impl Into<String>) -> Self {
        Self::Options { what: what.into() }
    }

    /// Turns a nonzero Kafka error code into an error.
    pub(crate) fn check(what: impl FnOnce() -> String, code: i16) -> Result<(), Self> {
        if code == 0 { Ok(()) } else { Err(Self::Rejected { what: what(), code }) }
    }
}

/// Kafka's name for an error code.
pub(crate) fn code_name(code: i16) -> String {
    match ResponseError::try_from_code(code) {
        Some(error) => format!("{error:?} ({code})"),
        None => format!("error code {code}"),
    }
}

impl fmt::Display for BenchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unreachable { address, source } => {
                write!(f, "cannot connect to {address}: {source}; is a broker listening there?")
            }
            Self::ConnectionLost { what, source } => write!(f, "{what}: connection lost: {source}"),
            Self::Closed { what } => write!(f, "{what}: the broker closed the connection"),
            Self::Malformed { api } => {
                write!(f, "malformed or unexpected {api} response from the broker")
            }
            Self::Version { api, theirs: None, .. } => {
                write!(f, "the broker does not support {api}")
            }
            Self::Version { api, ours, theirs: Some(theirs) } => write!(
                f,
                "{api}: no common version: broker supports {} to {}, benchmark {} to {}",
                theirs.0, theirs.1, ours.0, ours.1
            ),
            Self::Rejected { what, code } => write!(f, "{what}: {}", code_name(*code)),
            Self::ServerError { what, reason } => write!(f, "{what}: {reason}"),
            Self::TimedOut { what } => write!(f, "timed out waiting for {what}"),
            Self::DataMismatch { what } | Self::Options { what } => f.write_str(what),
            Self::System { what, source } => write!(f, "{what}: {source}"),
            Self::Interrupted => f.write_str("interrupted before a result was available"),
        }
    }
}

impl std::error::Error for BenchError {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_are_one_line_that_names_the_place() {
        let refused = io::Error::from(rustix::io::Errno::CONNREFUSED);
        let error = BenchError::Unreachable { address: "h:1".into(), source: refused };
        let text = error.to_string();
        assert!(text.starts_with("cannot connect to h:1: Connection refused"), "{text}");
        assert!(!text.contains('\n'));
        let refused = BenchError::check(|| "CreateTopics t".into(), 37).unwrap_err().to_string();
        assert_eq!(refused, "CreateTopics t: InvalidPartitions (37)");
        assert!(BenchError::check(String::new, 0).is_ok());
    }
}
