//! The error of decoding, encoding and filtering records.

use std::fmt::Display;

use ottla_registry::RegistryError;

pub(super) type Result<T, E = Error> = std::result::Result<T, E>;

/// Why records could not be converted or searched.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    /// As in the registry's errors: an HTTP status, which two more digits may follow.
    pub code: u32,
    /// The cause, for people.
    pub message: String,
}

impl Error {
    /// An error with any code.
    pub fn new(code: u32, message: impl Display) -> Self {
        Self { code, message: message.to_string() }
    }

    /// Puts `place` in front of the message.
    pub(super) fn at(self, place: impl Display) -> Self {
        Self::new(self.code, format_args!("{place}: {self}"))
    }

    pub(super) fn is_server_error(&self) -> bool {
        matches!(self.code, 500..600 | 50_000..60_000)
    }
}

/// The error for input that is at fault.
pub fn invalid(cause: impl Display) -> Error {
    Error::new(422, cause)
}

impl From<RegistryError> for Error {
    fn from(error: RegistryError) -> Self {
        Self { code: error.code, message: error.message }
    }
}
