//! Errors of TLS settings and of handshakes, worded for an operator.

use std::{fmt, io};

use rustls::{AlertDescription, CertificateError, Error, InvalidMessage};

/// Why TLS cannot be set up. It never contains a password or a key.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{key}: {reason}")]
pub struct ConfigError {
    /// The setting to change, with its listener prefix if it has one.
    pub key: String,
    /// What is wrong, in which file, and what to do.
    pub reason: String,
}

impl ConfigError {
    pub(crate) fn new(key: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { key: key.into(), reason: reason.into() }
    }
}

/// Why a handshake failed.
#[derive(Debug)]
pub enum HandshakeError {
    /// The peer closed the connection before it sent anything.
    NoResponse,
    /// The peer closed the connection in the middle of the handshake.
    Closed,
    /// The peer's first bytes were not TLS.
    NotTls,
    /// The peer sent more than any handshake needs.
    TooLong,
    /// One side rejected the other, or the peer broke the protocol.
    Rejected(Error),
    /// The network failed.
    Io(io::Error),
}

impl HandshakeError {
    /// Recognises the failed handshake of a library that uses [`Connector::config`].
    ///
    /// [`Connector::config`]: crate::Connector::config
    #[must_use]
    pub fn of_library(error: &(dyn std::error::Error + 'static)) -> Option<Self> {
        // `source` skips the error that an `io::Error` wraps.
        match error.downcast_ref::<io::Error>() {
            Some(outer) => Self::of_library(outer.get_ref()?),
            None => Some(match error.downcast_ref::<Error>()? {
                Error::InvalidMessage(InvalidMessage::InvalidContentType) => Self::NotTls,
                other => Self::Rejected(other.clone()),
            }),
        }
    }
}

impl From<io::Error> for HandshakeError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

impl fmt::Display for HandshakeError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoResponse => f.write_str(
                "the peer closed the connection without a TLS response: check that its listener \
                 uses SSL or SASL_SSL",
            ),
            Self::Closed => f.write_str(
                "the peer closed the connection during the handshake: check that it trusts this \
                 side's certificate",
            ),
            Self::NotTls => f.write_str(
                "the peer does not use TLS: check that security.protocol matches the listener",
            ),
            Self::TooLong => f.write_str("the peer's handshake messages are too long"),
            Self::Rejected(error) => explain(error, f),
            Self::Io(error) => error.fmt(f),
        }
    }
}

impl std::error::Error for HandshakeError {}

fn explain(error: &Error, f: &mut fmt::Formatter<'_>) -> fmt::Result {
    use AlertDescription::{
        BadCertificate, CertificateExpired, CertificateRequired, CertificateUnknown,
        HandshakeFailure, ProtocolVersion, UnknownCA, UnsupportedCertificate,
    };
    match error {
        Error::InvalidCertificate(CertificateError::Other(reason)) => write!(f, "{}", reason.0),
        Error::InvalidCertificate(CertificateError::BadSignature) => f.write_str(
            "the peer's handshake signature is invalid, or its RSA key has under 2048 bits",
        ),
        Error::NoCertificatesPresented => f.write_str(
            "the peer has no certificate from a trusted CA, and ssl.client.auth is required; a \
             client also withholds one whose key is DSA, Ed448 or RSASSA-PSS",
        ),
        Error::AlertReceived(CertificateRequired) => {
            f.write_str("the peer requires a client certificate: set ssl.keystore.location")
        }
        Error::AlertReceived(
            alert @ (BadCertificate
            | CertificateExpired
            | CertificateUnknown
            | UnknownCA
            | UnsupportedCertificate),
        ) => write!(
            f,
            "the peer rejected this side's certificate ({alert:?}): check the peer's trust \
             store, and the certificate's host names and dates"
        ),
        Error::AlertReceived(HandshakeFailure | ProtocolVersion) | Error::PeerIncompatible(_) => {
            write!(f, "{error}: check ssl.enabled.protocols and ssl.cipher.suites on both sides")
        }
        _ => write!(f, "{error}"),
    }
}
