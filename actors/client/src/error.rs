//! Errors of client requests.

use std::{fmt, io};

use kafka_protocol::error::ResponseError;
use ottla_wire::codec::{WireError, reason};

/// Why a client's request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientError {
    /// The connection could not be established.
    Connect {
        /// The broker address, as `host:port`. If TLS failed, the reason follows it.
        address: String,
        /// The I/O error kind; `NotFound` if the host name cannot be resolved, `InvalidData` if TLS
        /// failed.
        kind: io::ErrorKind,
    },
    /// `bootstrap.servers` contains no usable address.
    NoAddress,
    /// The broker, leader or coordinator is currently unknown.
    NotKnown,
    /// The connection closed before the response arrived.
    Disconnected,
    /// No response arrived within `request.timeout.ms`; the connection is closed.
    TimedOut,
    /// The broker and this client have no version of the request in common.
    Unsupported {
        /// The request's API key.
        key: i16,
        /// The lowest and highest version that the client can use.
        wanted: (i16, i16),
        /// The versions that the broker supports; `None` if it does not support the API.
        offered: Option<(i16, i16)>,
    },
    /// The response could not be decoded, or the request could not be encoded.
    Wire(WireError),
    /// The broker responded with an error code.
    Refused(ResponseError),
    /// The client was closed, or its actor died.
    Closed,
}

impl ClientError {
    /// Converts a response's error code to a `Result`.
    #[doc(hidden)]
    pub fn check(code: i16) -> Result<(), Self> {
        ResponseError::try_from_code(code).map_or(Ok(()), |error| Err(Self::Refused(error)))
    }

    /// The error for a connection to `address` that failed with `error`.
    #[doc(hidden)]
    #[must_use]
    pub fn connect(address: String, error: &io::Error) -> Self {
        match error.kind() {
            kind @ io::ErrorKind::InvalidData => {
                Self::Connect { address: format!("{address}: TLS handshake failed: {error}"), kind }
            }
            kind => Self::Connect { address, kind },
        }
    }

    /// Whether a retry of the same request may succeed.
    #[must_use]
    pub fn is_retriable(&self) -> bool {
        match self {
            Self::Connect { .. } | Self::NotKnown | Self::Disconnected | Self::TimedOut => true,
            Self::NoAddress | Self::Unsupported { .. } | Self::Wire(_) | Self::Closed => false,
            Self::Refused(error) => error.is_retriable(),
        }
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Connect { address, kind: io::ErrorKind::NotFound } => {
                write!(f, "cannot connect to {address}: cannot resolve host")
            }
            Self::Connect { address, kind: io::ErrorKind::InvalidData } => {
                write!(f, "cannot connect to {address}")
            }
            Self::Connect { address, kind } => write!(f, "cannot connect to {address}: {kind}"),
            Self::NoAddress => f.write_str("bootstrap.servers contains no usable host:port"),
            Self::NotKnown => f.write_str("broker is currently unknown"),
            Self::Disconnected => f.write_str("disconnected before the response arrived"),
            Self::TimedOut => f.write_str("request timed out"),
            Self::Unsupported { key, .. } => {
                write!(f, "broker and client support no common version of API key {key}")
            }
            Self::Wire(error) => write!(f, "protocol error: {error}"),
            Self::Refused(error) => f.write_str(&reason(*error)),
            Self::Closed => f.write_str("client is closed"),
        }
    }
}

impl std::error::Error for ClientError {}

impl From<WireError> for ClientError {
    fn from(error: WireError) -> Self {
        Self::Wire(error)
    }
}
