//! Errors in decoding and encoding frames.

use std::fmt;

/// Why a request cannot be decoded or a response cannot be encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WireError {
    /// An API key that is not supported.
    UnknownApi(i16),
    /// The request header is malformed.
    Header,
    /// The request body is malformed for its version.
    Body {
        /// The request version.
        version: i16,
    },
    /// A declared count or length is too large for the frame, or the request has too many entries
    /// in total.
    Count {
        /// The declared count or length.
        announced: i64,
        /// The number of bytes remaining in the frame.
        remaining: usize,
    },
    /// A string is longer than [`LONGEST_TEXT`](super::LONGEST_TEXT) bytes.
    Text,
    /// A response has a field set that its version does not have, or is too long.
    Response {
        /// The response version.
        version: i16,
    },
}

impl fmt::Display for WireError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::UnknownApi(key) => match kafka_protocol::messages::ApiKey::try_from(*key) {
                Ok(name) => write!(f, "api {name:?} is not supported"),
                Err(()) => write!(f, "unknown api key {key}"),
            },
            Self::Header => f.write_str("malformed request header"),
            Self::Body { version } => write!(f, "malformed request body for version {version}"),
            Self::Count { announced, remaining } => {
                write!(f, "request has too many entries or too large a length: ")?;
                write!(f, "{announced}, where {remaining} bytes remain")
            }
            Self::Text => f.write_str("request has a string longer than 32767 bytes"),
            Self::Response { version } => {
                write!(f, "cannot encode the response in version {version}")
            }
        }
    }
}

impl std::error::Error for WireError {}
