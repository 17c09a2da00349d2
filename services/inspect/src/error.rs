//! Why a read model could not be built, or a change could not be made.

use ottla_client::ClientError;
use ottla_client::admin::Refusal;

/// Ends the message of a confirmation that needs a new preview. HTTP clients look for it too.
pub const OUTDATED: &str = "since the preview";

/// The errors of this crate.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request failed.
    #[error("{0}")]
    Client(ClientError),
    /// A broker rejected an item of a request.
    #[error("{0}")]
    Refused(Refusal),
    /// A broker rejected an ACL request, which Kafka's tool reports in words of its own.
    #[error("{0}")]
    AclRefused(Refusal),
    /// Something that the caller named does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The caller asked for something impossible.
    #[error("{0}")]
    Invalid(String),
    /// The present state forbids the action, or is no longer that of its preview.
    #[error("{0}")]
    Conflict(String),
    /// The cluster cannot answer in its present state.
    #[error("{0}")]
    Unavailable(String),
    /// An action was not begun, because it would do harm. The caller can override that by name.
    #[error("{why} [{name}]")]
    Obstacle {
        /// The name that overrides it.
        name: &'static str,
        /// What would happen, and what to do instead.
        why: String,
    },
}

impl Error {
    /// Fails with the obstacle `name`, unless that is among `ignored`.
    pub(crate) fn obstacle(name: &'static str, why: String, ignored: &[&str]) -> Result<(), Self> {
        if ignored.contains(&name) { Ok(()) } else { Err(Self::Obstacle { name, why }) }
    }

    /// The error of a confirmation whose preview no longer holds.
    pub(crate) fn outdated(change: impl std::fmt::Display) -> Self {
        Self::Conflict(format!("nothing was changed, because {change} {OUTDATED}"))
    }

    /// An error with this message that keeps a broker's error code, which decides the HTTP status.
    pub(crate) fn reworded(cause: &ClientError, message: String) -> Self {
        match *cause {
            ClientError::Refused(error) => Refusal { error, message: Some(message) }.into(),
            _ => Self::Unavailable(message),
        }
    }
}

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
