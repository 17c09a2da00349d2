//! Why a read model could not be built, or a change could not be made.

use std::fmt;

use ottla_client::ClientError;
use ottla_client::admin::Refusal;

/// The errors of this crate.
#[derive(Debug)]
pub enum Error {
    /// A request failed.
    Client(ClientError),
    /// A broker rejected an item of a request.
    Refused(Refusal),
    /// A broker rejected an ACL request, which Kafka's tool reports in words of its own.
    AclRefused(Refusal),
    /// Something that the caller named does not exist.
    NotFound(String),
    /// The caller asked for something impossible.
    Invalid(String),
    /// The cluster cannot answer in its present state.
    Unavailable(String),
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Client(error) => error.fmt(f),
            Self::Refused(refusal) | Self::AclRefused(refusal) => refusal.fmt(f),
            Self::NotFound(text) | Self::Invalid(text) | Self::Unavailable(text) => {
                f.write_str(text)
            }
        }
    }
}

impl std::error::Error for Error {}

impl From<ClientError> for Error {
    fn from(error: ClientError) -> Self {
        Self::Client(error)
    }
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}
