//! The error of decoding, encoding and filtering records.

use std::fmt::Display;

use ottla_registry::RegistryError;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why records could not be converted or searched.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}{}", .obstacle.map(|name| format!(" [{name}]")).unwrap_or_default())]
pub struct Error {
    /// As in the registry's errors: an HTTP status, which two more digits may follow.
    pub code: u32,
    /// The cause, for people.
    pub message: String,
    /// The name by which the caller can override it.
    obstacle: Option<&'static str>,
}

impl Error {
    /// An error with any code.
    pub fn new(code: u32, message: impl Display) -> Self {
        Self { code, message: message.to_string(), obstacle: None }
    }

    /// The refusal of a write that would do harm.
    pub(super) fn obstacle(name: &'static str, why: impl Display) -> Self {
        Self { obstacle: Some(name), ..Self::new(409, why) }
    }

    pub(super) fn is_obstacle(&self) -> bool {
        self.obstacle.is_some()
    }

    /// Puts `place` in front of the message.
    pub(super) fn at(self, place: impl Display) -> Self {
        Self { message: format!("{place}: {}", self.message), ..self }
    }

    pub(crate) fn is_server_error(&self) -> bool {
        matches!(self.code, 500..600 | 50_000..60_000)
    }
}

/// The error for input that is at fault.
pub fn invalid(cause: impl Display) -> Error {
    Error::new(422, cause)
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        Self::new(error.code, error.message)
    }
}

impl From<Error> for crate::Error {
    fn from(error: Error) -> Self {
        match error.obstacle {
            Some(name) => Self::Obstacle { name, why: error.message },
            None => Self::Invalid(error.message),
        }
    }
}
